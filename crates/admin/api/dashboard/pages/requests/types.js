// @ts-check
// The types of /api/requests. Durations are milliseconds.

/**
 * @typedef {Record<string, string>} Filter The query parameters that are set.
 * @typedef {{ server: ?string, reason: string, duration: number, detail: string }} Attempt
 * @typedef {{
 *   number: number, time: string, id: ?string, client: ?string, method: string, scheme: string,
 *   protocol: string, site: string, path: ?string, status: number, grpcStatus: ?number,
 *   error: boolean, reason: ?string, entryPoint: string, routers: string[], middleware: ?string,
 *   service: ?string, server: ?string, duration: number, failedAttempts: Attempt[],
 *   upstream: ?{ start: number, duration: number, status: number }, requestBytes: number,
 *   responseBytes: number, wafRules: number[], wafFinding: boolean, node?: string,
 * }} LoggedRequest
 * @typedef {{
 *   age: number, client: ?string, method: string, site: string, path: ?string, router: string,
 *   service: string, server?: ?string, status: ?number, node?: string,
 * }} InFlightRequest
 * @typedef {{
 *   count: number, site?: string, path?: string, client?: string, status?: number, reason?: ?string,
 * }} TopItem Its fields other than `count` are also filters.
 * @typedef {{ counted: number, since: ?string, items: TopItem[] }} TopList
 * @typedef {{ count: number, errors: number, total: number, longest: number,
 *   medianHead?: ?number, longestHead?: ?number }} Timing
 * @typedef {{
 *   started: string, dropped: number, matched: number, requests: LoggedRequest[],
 *   topPaths: ?TopList, topClients: ?TopList, topErrors: TopList, inFlight?: InFlightRequest[],
 *   slowestPaths: ?(Timing & { path: string })[], slowestServers: (Timing & { server: string })[],
 *   timedSeconds: ?number, isInFlightKnown: boolean, missingNodes?: { node: string }[],
 *   reasons: Record<string, { cause: string, fix: string }>,
 * }} SearchResult
 */

export {};
