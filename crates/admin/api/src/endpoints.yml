# Every call of the API. One that is not listed here is not served.
# `cargo xtask reference` generates schemas/openapi.json from this file and the Rust types that it names.
#
#   body         The type of the request
#   json, page   The type of the response, or of the items of a paginated list
#   media        The media type of any other response
#   status       The status of a success. Default: 200
#   parameters   Names from `parameters` below
#   anonymous    Documents that an action or an editor call needs no credentials
endpoints:
  GET /api/version:
    summary: Get the version
    json: VersionView
  GET /api/openapi.json:
    summary: Get this document
    json: Object
  GET /api/permissions:
    summary: Get the caller's role, and what a limited editor may act on
    json: PermissionsView
  GET /api/overview:
    summary: Count objects and list providers
    json: OverviewView
  GET /api/rawdata:
    summary: Get all routers, services and middlewares
    json: RawData
  GET /api/support-dump:
    summary: Download the redacted configuration
    media: application/gzip
  GET /api/diagnostics:
    summary: List findings
    page: diagnostics::FindingView
    parameters: [search, status, name, node]
  GET /api/diagnostics/{code}:
    summary: Explain a finding code
    json: FindingHelpView
  GET /api/address-lists:
    summary: List the address lists of this node
    json: Vec<AddressListStatus>
  POST /api/explain:
    summary: Trace how a request is routed
    body: ExplainRequest
    json: Explanation
    anonymous: true
  GET /api/events:
    summary: Stream server-sent events
    media: text/event-stream
    parameters: [Last-Event-ID]
  GET /api/journal:
    summary: List recent events
    page: journal::EventView
    parameters: [search, event]
  GET /api/search:
    summary: Search all objects
    json: Vec<views::SearchResult>
    parameters: [search]
  GET /api/nodes:
    summary: List the nodes of the cluster
    json: Vec<NodeDetails>
    parameters: [details]
  POST /api/nodes/{name}:
    summary: Drain or undrain a node
    body: NodeRequest
    json: NodeRequest
  GET /api/machines:
    summary: List the upstream machines that have a drain
    json: Vec<MachineStatus>
  GET /api/machines/{name}:
    summary: Get an upstream machine and its remaining clients
    json: MachineStatus
  POST /api/machines/{name}:
    summary: Drain or resume an upstream machine in all services
    body: MachineChange
    json: MachineStatus
  GET /api/sites:
    summary: List sites
    page: SiteView
    parameters: [search, status, sortBy, direction, node]
  GET /api/sites/{hostname}:
    summary: Get a site
    json: SiteView
    parameters: [node]
  POST /api/sites/{hostname}/check:
    summary: Check a site now
    body: Empty
    json: SiteView
  POST /api/sites/{hostname}/check-settings:
    summary: Set the path and the expected status of a site's check
    body: CheckSettingsRequest
    json: Empty
  POST /api/sites/{hostname}/mute:
    summary: Mute the alerts of a site for a time
    body: MuteRequest
    json: Empty
  POST /api/sites/{hostname}/dismiss:
    summary: End the alert of a site that is gone
    body: Empty
    json: Empty
  GET /api/sites/{hostname}/outages:
    summary: List the outages of a site
    json: Vec<OutageView>
  GET /api/alerts:
    summary: List current runtime problems
    page: views::AlertView
    parameters: [search, status, node]
  GET /api/notifications:
    summary: Get the stored alerts and their deliveries
    json: NotificationsView
  POST /api/notifications/{name}/test:
    summary: Send a test message to a destination
    body: Empty
    json: Empty
  GET /api/status:
    summary: Tell whether anything needs attention on any node
    json: OverallStatusView
    parameters: [node]
  GET /api/status/routers:
    summary: List the status of HTTP routers
    page: ObjectStatusView
    parameters: [status, name, node]
  GET /api/status/services:
    summary: List the status of HTTP services
    page: ObjectStatusView
    parameters: [status, name, node]
  GET /api/status/middlewares:
    summary: List the status of HTTP middlewares
    page: ObjectStatusView
    parameters: [status, name]
  GET /api/entrypoints:
    summary: List entry points
    page: EntryPointView
  GET /api/entrypoints/{name}:
    summary: Get an entry point
    json: EntryPointView
  GET /api/http/routers:
    summary: List HTTP routers
    page: routers::RouterView
    parameters: [search, status, sortBy, direction, health, serviceName, middlewareName, parentName]
  GET /api/http/routers/{name}:
    summary: Get an HTTP router
    json: routers::RouterView
  GET /api/http/routers/{name}/source:
    summary: Locate the definition of an HTTP router
    json: SourceView
  GET /api/http/services:
    summary: List HTTP services
    page: services::ServiceView
    parameters: [search, status, sortBy, direction, health]
  GET /api/http/services/{name}:
    summary: Get an HTTP service
    json: services::ServiceView
  GET /api/http/services/{name}/source:
    summary: Locate the definition of an HTTP service
    json: SourceView
  GET /api/http/middlewares:
    summary: List HTTP middlewares
    page: middlewares::MiddlewareView
    parameters: [search, status, sortBy, direction, health]
  GET /api/http/middlewares/{name}:
    summary: Get an HTTP middleware
    json: middlewares::MiddlewareView
  GET /api/http/middlewares/{name}/source:
    summary: Locate the definition of an HTTP middleware
    json: SourceView
  GET /api/http/servers:
    summary: List the servers of all HTTP services
    page: ServerListItem
    parameters: [search, status, health, node]
  GET /api/http/services/{name}/servers:
    summary: List the servers of an HTTP service
    json: Vec<servers::ServerView>
  GET /api/tcp/routers:
    summary: List TCP routers
    page: TcpRouterView
    parameters: [search, status, sortBy, direction, serviceName, middlewareName]
  GET /api/tcp/routers/{name}:
    summary: Get a TCP router
    json: TcpRouterView
  GET /api/tcp/routers/{name}/source:
    summary: Locate the definition of a TCP router
    json: SourceView
  GET /api/tcp/services:
    summary: List TCP services
    page: TcpServiceView
    parameters: [search, status, sortBy, direction]
  GET /api/tcp/services/{name}:
    summary: Get a TCP service
    json: TcpServiceView
  GET /api/tcp/services/{name}/source:
    summary: Locate the definition of a TCP service
    json: SourceView
  GET /api/tcp/middlewares:
    summary: List TCP middlewares
    page: TcpMiddlewareView
    parameters: [search, status, sortBy, direction]
  GET /api/tcp/middlewares/{name}:
    summary: Get a TCP middleware
    json: TcpMiddlewareView
  GET /api/tcp/middlewares/{name}/source:
    summary: Locate the definition of a TCP middleware
    json: SourceView
  GET /api/tcp/servers:
    summary: List the servers of all TCP services
    page: Layer4ServerListItem
    parameters: [search, status, health, node]
  GET /api/tcp/services/{name}/servers:
    summary: List the servers of a TCP service
    json: Vec<Layer4ServerView>
  GET /api/udp/routers:
    summary: List UDP routers
    page: UdpRouterView
    parameters: [search, status, sortBy, direction, serviceName]
  GET /api/udp/routers/{name}:
    summary: Get a UDP router
    json: UdpRouterView
  GET /api/udp/routers/{name}/source:
    summary: Locate the definition of a UDP router
    json: SourceView
  GET /api/udp/services:
    summary: List UDP services
    page: UdpServiceView
    parameters: [search, status, sortBy, direction]
  GET /api/udp/services/{name}:
    summary: Get a UDP service
    json: UdpServiceView
  GET /api/udp/services/{name}/source:
    summary: Locate the definition of a UDP service
    json: SourceView
  GET /api/udp/servers:
    summary: List the servers of all UDP services
    page: Layer4ServerListItem
    parameters: [search, status, health, node]
  GET /api/udp/services/{name}/servers:
    summary: List the servers of a UDP service
    json: Vec<Layer4ServerView>
  GET /api/http/services/{name}/servers/{url}:
    summary: Get a server
    json: servers::ServerView
  POST /api/http/services/{name}/servers:
    summary: Drain the server that the body names, or change its weight
    body: OverrideRequest
    json: Vec<servers::ServerView>
  POST /api/http/services/{name}/servers/{url}:
    summary: Drain a server, or change its weight
    body: OverrideRequest
    json: Vec<servers::ServerView>
  POST /api/http/middlewares/{name}/purge:
    summary: Purge a cache
    body: api::PurgeRequest
    json: PurgeResponse
  GET /api/certificates:
    summary: List certificates
    page: CertificateView
    parameters: [search, status, sortBy, direction]
  GET /api/certificates/{fingerprint}:
    summary: Get a certificate
    json: CertificateView
  GET /api/certificates/demands:
    summary: Summarize on-demand certificates
    json: OnDemandSummary
  GET /api/certificates/orders:
    summary: List ACME orders
    page: OrderView
    parameters: [domain, name, sortBy]
  POST /api/certificates/orders:
    summary: Order an on-demand certificate
    body: CertificateOrderRequest
    status: 202
    json: ManagedCertificateStatus
  DELETE /api/certificates/orders:
    summary: Delete the on-demand state of a domain
    parameters: [domain]
    status: 204
  POST /api/certificates/renew:
    summary: Retry or renew an order
    body: CertificateOrderRequest
    status: 202
    json: ManagedCertificateStatus
  GET /api/local-ca:
    summary: List the roots of the local CA
    json: LocalRoots
  GET /api/local-ca/{resolver}/root:
    summary: Export the active root certificate
    media: application/x-pem-file
  GET /api/requests:
    summary: Search recent requests
    json: requests::SearchView
    parameters: [site, responseStatus, client, id, path, exactPath, entryPoint, router, service, requestServer, minDuration, reason, waf,
      from, to, requestOrder, limit, node]
  GET /api/traffic:
    summary: Get ten minutes of traffic
    json: traffic::TrafficView
    parameters: [steps, node]
  GET /api/traffic/history:
    summary: Get up to 24 hours of traffic
    json: TrafficHistory
    parameters: [hours, days, since, sites, entryPoint, router, service, node]
  GET /api/traffic/entrypoints:
    summary: List the last minute of each entry point
    page: RatesView
    parameters: [name, node]
  GET /api/traffic/entrypoints/{name}:
    summary: Get the traffic of one entry point
    json: ObjectTrafficView
    parameters: [steps, node]
  GET /api/traffic/routers:
    summary: List the last minute of each router
    page: RatesView
    parameters: [name, node]
  GET /api/traffic/routers/{name}:
    summary: Get the traffic of one router
    json: ObjectTrafficView
    parameters: [steps, node]
  GET /api/traffic/services:
    summary: List the last minute of each service
    page: RatesView
    parameters: [name, node]
  GET /api/traffic/services/{name}:
    summary: Get the traffic of one service
    json: ObjectTrafficView
    parameters: [steps, node]
  PUT /api/providers/rest:
    summary: Replace the REST provider's dynamic configuration (served by rest@internal)
    body: Object
    json: dynamic::Configuration
    anonymous: true
  GET /debug/vars:
    summary: Get process information (needs api.debug)
    json: debug::Variables
  GET /debug/pprof/{profile}:
    summary: Get the profile cmdline; all others return 501 (needs api.debug)
    media: text/plain

  # The editor.
  GET /api/edit/first:
    summary: Get what the setup form needs
    json: SetupState
    anonymous: true
  POST /api/edit/first:
    summary: Create the first owner, with the key of the setup link
    body: SetupRequest
    json: Caller
    anonymous: true
  POST /api/edit/login:
    summary: Log in
    body: editor::LoginRequest
    json: Caller
    anonymous: true
  POST /api/edit/logout:
    summary: Log out
    body: Empty
    json: Empty
    anonymous: true
  GET /api/edit/me:
    summary: Get the caller
    json: CallerDetails
  POST /api/edit/password:
    summary: Change the caller's password
    body: PasswordChangeRequest
    json: Caller
  GET /api/edit/factor:
    summary: Get the caller's two-factor state
    json: TwoFactorState
  POST /api/edit/factor:
    summary: Start, confirm or remove two-factor authentication
    body: TotpRequest
    json: TwoFactorState | TwoFactorSecret
  GET /api/edit/users:
    summary: List users (owners only)
    json: Vec<EditorUser>
  POST /api/edit/users:
    summary: Add, change or remove a user (owners only)
    body: UserUpdateRequest
    json: Vec<EditorUser>
  GET /api/edit/user-changes:
    summary: List the latest changes to accounts, newest first (owners only)
    json: Vec<UserChange>
  GET /api/edit/acme-contact:
    summary: Get the contact address for CAs (owners only)
    json: AcmeContact
  POST /api/edit/acme-contact:
    summary: Set the contact address for CAs (owners only)
    body: ContactRequest
    json: AcmeContact
  GET /api/edit/settings/{section}:
    summary: List the entries of a section of the Settings page, without secrets (owners only)
    json: SettingsSection
  POST /api/edit/settings/{section}:
    summary: Add, change or remove an entry (owners only)
    body: settings::EntryChange
    json: SettingsSection
  POST /api/edit/settings/{section}/{name}/test:
    summary: Test an entry (owners only)
    body: Empty
    json: Empty
  POST /api/edit/backup:
    summary: Download a backup (owners only)
    body: BackupRequest
    media: application/gzip
  GET /api/edit/schema:
    summary: List the dynamic options, for forms
    json: FormOptions
  GET /api/edit/files:
    summary: List the files, or get one with its content
    json: Vec<EditorFile> | EditorFile
    parameters: [file, siteRouter]
  GET /api/edit/site-form:
    summary: Get the caller's address and properties of middlewares, for the site form
    json: SiteFormFacts
  POST /api/edit/upstream-certificate:
    summary: Fetch the certificate of an HTTPS upstream, to pin it
    body: UpstreamCertificateRequest
    json: UpstreamCertificate
  POST /api/edit/hash:
    summary: Hash a password for basicAuth
    body: editor::LoginRequest
    json: HashedUser
  POST /api/edit/preview:
    summary: Validate changes without saving them
    body: EditRequest
    json: EditResult
  POST /api/edit/apply:
    summary: Save and activate changes
    body: EditRequest
    json: EditResult
    parameters: [If-Match]
  GET /api/edit/history:
    summary: List changes
    json: Vec<HistoryItem>
  POST /api/edit/history/{id}/preview:
    summary: Show what undoing a change would do
    body: UndoPreviewRequest
    json: EditResult
  POST /api/edit/history/{id}/undo:
    summary: Undo a change
    body: UndoRequest
    json: EditResult
  POST /api/edit/history/{id}/keep:
    summary: Confirm a change that would otherwise be undone
    body: Empty
    json: HistoryItem
  GET /api/edit/sync:
    summary: List the files and users that differ between nodes (owners only)
    json: NodeDifferences
  POST /api/edit/sync:
    summary: Choose one node's version for all, or dismiss conflicts (owners only)
    body: ChoiceRequest
    json: EditResult | Vec<EditorUser> | NodeDifferences

# A description, or the keys of an OpenAPI parameter. The default is a string in the query.
parameters:
  page: {description: "Page number, from 1.", schema: {type: integer, minimum: 1}}
  per_page: {description: Page size., schema: {type: integer, minimum: 1, default: 100}}
  total: {description: Adds the header X-Total-Count., schema: {type: boolean}}
  search: Filters by a substring.
  status: Filters by status or severity.
  health: Filters by runtime state, such as error.
  name: {description: Filters by exact name., schema: {type: array, items: {type: string}}}
  sortBy: The column to sort by.
  direction: {description: Sort order., schema: {type: string, enum: [asc, desc]}}
  serviceName: Filters by service.
  middlewareName: Filters by middleware.
  parentName: Filters by parent router.
  event: Filters by the kind of event.
  domain: A domain that the certificate covers.
  node: Selects one node of a cluster. `_local` is the node that gets the request.
  details: {description: Adds findings and traffic., schema: {type: boolean}}
  steps: {description: The number of most recent steps., schema: {type: integer, minimum: 1}}
  hours: {description: The length of the period., schema: {type: integer, minimum: 1, maximum: 24}}
  days: {description: Returns daily totals. Needs `site`., schema: {type: integer, minimum: 1, maximum: 30}}
  since: {description: "Leaves out earlier requests. Exact for the start of a staging trial, otherwise to five minutes.", schema: {type: string, format: date-time}}
  sites: {name: site, description: "Up to 100 hostnames, separated by commas."}
  entryPoint: Selects an entry point.
  router: Selects a router.
  service: Selects a service.
  site: Selects a hostname.
  responseStatus: {name: status, description: "A code such as 404, a class such as 5xx, or `errors`."}
  client: An IP address or a CIDR range.
  id: A request ID.
  path: Filters by path.
  exactPath: Filters by the whole path.
  requestServer: {name: server, description: "A server's host, host and port, or URL."}
  minDuration: A duration such as `500ms`.
  requestOrder: {name: sortBy, description: The order of the requests., schema: {type: string, enum: [time, duration, server]}}
  reason: A reason code.
  waf: {description: Whether the WAF has a finding., schema: {type: boolean}}
  from: {description: The earliest time., schema: {type: string, format: date-time}}
  to: {description: The latest time., schema: {type: string, format: date-time}}
  limit: {description: The number of requests., schema: {type: integer, maximum: 1000, default: 100}}
  file: The name of a file.
  siteRouter: {name: site, description: "A router of that file, whose site is returned too."}
  Last-Event-ID: {in: header, description: Resumes after this event.}
  If-Match: {in: header, required: true, description: "The quoted hashes of the changed files, or `*`."}
  X-Ferrovia-Edit: {in: header, required: true, description: CSRF protection., schema: {type: string, enum: ["1"]}}

# JSON without a derived `Serialize`. A key that ends in `?` is optional, and `..` includes a type's fields.
types:
  Duration: String
  IpAddr: String
  Code: String
  NonZeroU32: u32
  LatencyBuckets: Vec<Vec<u32>>
  Object: Map<Value>
  Empty: {}
  Error: {message: String, "reason?": String}
  PeerCertSan: String | Map<String>
  Details: {"domains?": [String]}
  DiagnosticObject: {object: String, "objectRef?": RemoteObject}
  TcpRouterView: {..: Layer4ListItem<RawLayer4Router<dynamic::TcpRouter>>}
  TcpServiceView: {..: Layer4ListItem<RawLayer4Object<dynamic::TcpService>>}
  TcpMiddlewareView: {..: Layer4ListItem<RawLayer4Object<dynamic::TcpMiddleware>>}
  UdpRouterView: {..: Layer4ListItem<RawLayer4Router<dynamic::UdpRouter>>}
  UdpServiceView: {..: Layer4ListItem<RawLayer4Object<dynamic::UdpService>>}
  RawData:
    routers?: Map<RawRouter>
    services?: Map<RawService>
    middlewares?: Map<RawMiddleware>
    tcpRouters?: Map<RawLayer4Router<dynamic::TcpRouter>>
    tcpServices?: Map<RawLayer4Object<dynamic::TcpService>>
    tcpMiddlewares?: Map<RawLayer4Object<dynamic::TcpMiddleware>>
    udpRouters?: Map<RawLayer4Router<dynamic::UdpRouter>>
    udpServices?: Map<RawLayer4Object<dynamic::UdpService>>
  NodeDetails:
    ..: cluster::NodeInfo
    isLocal?: bool
    findings?: {errors: u64, warnings: u64}
    traffic?: MinuteView
    missing?: String
  TrafficHistory: {..: SeriesView, step: u64, end: String, now: String, "sites?": Map<SeriesView>}
  LocalRoots: {roots: [acme::LocalRootSummary]}
  SetupState: {needsEmail: bool}
  Caller: {name: String, role: editor::Role, hosts: Option<Vec<String>>, by: editor::AuthMethod}
  CallerDetails:
    ..: Caller
    resolvers: [String]
    dnsResolvers: [String]
    localResolvers?: [String]
    caResolvers: [String]
    hasWafRules: bool
    file: String
    node?: String
  TwoFactorState: {factor: bool}
  TwoFactorSecret: {secret: String, uri: String}
  EditorUser: {name: String, role: editor::Role, hosts: Option<Vec<String>>, factor: bool, unconfirmed?: bool}
  UserChange: {time: String, who: String, from: Option<String>, user: String, change: String}
  AcmeContact: {email: Option<String>}
  SettingsSection:
    kinds: [settings::EntryKind]
    entries: [{..: settings::Entry, secrets: [String], status: Value, hasConflict: bool}]
  SiteFormFacts:
    clientAddress: String
    time: String
    publicResolvers: [String]
    perPathKinds: [String]
    perPathMiddlewares: [String]
    identityHeaders: Map<Vec<String>>
    features: Map<SiteFeature>
    marks: Map<String>
  UpstreamCertificateRequest: {url: String}
  UpstreamCertificate:
    names: [String]
    issuer: String
    notAfter: String
    fingerprint: String
    isTrusted: bool
    pem: String
    identity: String
  HashedUser: {user: String}
  UndoPreviewRequest: {"runHealthChecks?": bool}
  UndoRequest: {"confirmOpenApi?": bool, "hashes?": [String]}
  EditorFile:
    file: String
    hash: Option<String>
    reason: Option<String>
    text?: String
    value?: Value
    site?: Option<SiteDefinition>
  FormOptions:
    options:
      - path: String
        type: String
        text: String
        default: Option<String>
        example: Option<String>
        secret: bool
        defaultText?: String
        mayBeEmpty?: bool
        values?: [String]
  EditResult:
    number: Option<u64>
    summary: String
    files: [{file: String, hash: String, text: String}]
    findings: [RenderedDiagnostic]
    routes:
      changes: [RoutingChange]
      withoutEffect: [String]
      lostGuards?: [GuardLoss]
    headline?: String
    id?: String
    lines?: String
    inStore?: bool
    keepBefore?: String
    missingOn?: [{node: String, reason: String, message: String}]
    certificates?: [{names: [String], issuer: String, notAfter: String}]
    opensApi?: [String]
    closesWay?: bool
    hasOtherNodes?: bool
    refusingUpstreams?: [String]
    untriedHealthChecks?: u64
    failingHealthChecks?: [{service: String, server: String, error: String}]
    brokenRedirects?: [{url: String, end: String, reason: String}]
  HistoryItem:
    number: u64
    time: String
    who: Option<String>
    from: Option<String>
    summary: String
    files: [{file: String, before: Option<String>, after: Option<String>}]
    description: String
    headline: String
    lines: String
    undoes: Option<u64>
    id?: String
    node?: String
    undoesId?: String
    keepBefore?: String
    lost?: bool
  NodeDifferences:
    node: Option<String>
    revision?: String
    files:
      - file: String
        latestEdit: Option<String>
        versions: [{node: String, hash: Option<String>}]
        problems: [String]
    users: [{name: String, isConflict: bool, versions: [{node: String, account: Option<EditorUser>}]}]
    conflicts?: [{id: String, file: String, message: String, discardsAccessControl: bool}]
    lost?: [{id: String, number: u64, node: String, objects: [String]}]

# The rest of the OpenAPI document.
document:
  openapi: 3.1.0
  info:
    title: Ferrovia API
    version: "1"
    description: >-
      Paths are relative to `api.basePath`. Those under `/api/edit/` need `api.editor`. Reads need credentials with
      `api.editor.requireLogin`. Later versions may add fields to any response.
  servers:
    - url: "{base}"
      variables: {base: {default: "http://127.0.0.1:8080"}}
  security: [{}, {bearer: []}, {token: []}, {session: []}]
  components:
    securitySchemes:
      bearer: {type: http, scheme: bearer, description: The value of `api.token`.}
      token: {type: apiKey, in: header, name: X-Api-Token, description: The value of `api.token`.}
      session:
        type: apiKey
        in: cookie
        name: ferrovia-editor
        description: "Set by a login. Actions also need the header `X-Ferrovia-Edit: 1`."
    headers:
      X-Next-Page: {description: "The next page, or 1 on the last.", schema: {type: integer}}
      X-Total-Count: {description: "The length of the list, with `total=true`.", schema: {type: integer}}
    responses:
      Error:
        description: A failure. As in Traefik, calls outside the editor send their JSON message as text/plain.
        content:
          application/json: {schema: {$ref: "#/components/schemas/Error"}}
          text/plain: {schema: {type: string}}
