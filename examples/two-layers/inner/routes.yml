http:
  routers:
    portal: {entryPoints: [https], rule: "Host(`portal.example.org`) || Host(`portal.example.net`)", service: portal}
    notebooks: {entryPoints: [https], rule: "Host(`notebooks.example.org`)", service: notebooks}
  middlewares:
    hsts: {headers: {stsSeconds: 63072000}}
    per-client: {rateLimit: {average: 20, period: 1s, burst: 200}}
  services:
    portal:
      loadBalancer:
        strategy: leastconn
        servers: [{url: "http://apps_portal:8080", resolve: {}}]
        healthCheck: &check {method: HEAD, path: /health, interval: 500ms, timeout: 1s, fall: 2}
        sticky: {cookie: {name: JSESSIONID, mode: prefix, dynamicKey: portal}}
    notebooks:
      loadBalancer:
        strategy: leastconn
        servers: [{url: "http://apps_notebooks:8080", resolve: {}}]
        healthCheck: *check
        sticky: {source: {size: 2097152, expire: 180m}}
