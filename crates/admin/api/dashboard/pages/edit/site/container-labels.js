// @ts-check
// A new site as the labels of its container.

import { compose, labels } from "../labels.js";
import { fullName } from "./catalog.js";

/** @param {import("./draft.js").Draft} draft */
export function containerLabels({ created }) {
  /** @param {string} name */
  const reference = (name) =>
    created.some((one) => one.kind === "middlewares" && one.name === name) ? name : fullName(name);
  const pairs = created.flatMap(({ kind, name, value }) => {
    const path = ["traefik", "http", kind, name];
    if (!value.loadBalancer)
      return labels(path, { ...value, middlewares: value.middlewares?.map(reference) });
    // The provider knows the container's address.
    const url = new URL(value.loadBalancer.servers[0].url);
    const scheme = url.protocol.slice(0, -1);
    const port = url.port || (scheme === "https" ? 443 : 80);
    return labels([...path, "loadbalancer"], {
      server: { port, scheme: scheme === "http" ? null : scheme },
      healthcheck: value.loadBalancer.healthCheck,
    });
  });
  return compose([["traefik.enable", "true"], ...pairs]);
}
