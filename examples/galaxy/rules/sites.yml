{{- define "subdomain" }}
    site-{{ . }}:
      entryPoints: [websecure]
      rule: 'HostRegexp(`^(.+\.)?{{ . }}\.galaxy\.example\.org$`)'
      service: galaxy
      tls:
        certResolver: dns
        domains:
          - main: {{ . }}.galaxy.example.org
            sans: ["*.{{ . }}.galaxy.example.org", "*.tools.{{ . }}.galaxy.example.org"]
{{- end }}
http:
  services:
    galaxy:
      loadBalancer:
        servers:
          - {url: "http://head1.example.org:8080", weight: 3}
          - {url: "http://head2.example.org:8080", weight: 1}
        sticky: {cookie: {name: head, secure: true, httpOnly: true}}
        healthCheck: {path: /api/version, interval: 500ms, timeout: 1s, fall: 2}
    staging:
      loadBalancer:
        servers: [{url: "http://staging.example.org:8080"}]

  middlewares:
    prometheus-only: {ipAllowList: {sourceRange: [192.0.2.30]}}

  routers:
    metrics:
      entryPoints: [ping]
      rule: Path(`/metrics`)
      middlewares: [prometheus-only]
      service: prometheus@internal
    ping:
      entryPoints: [ping]
      rule: Path(`/ping`)
      service: ping@internal
    galaxy:
      entryPoints: [websecure]
      rule: Host(`galaxy.example.org`)
      service: galaxy
      tls: {certResolver: dns}
    # Clients in the developers' network get the staging server, on every site. This router has none
    # of a site's middlewares: if you add access control to a site, repeat it here.
    staging:
      entryPoints: [websecure]
      rule: 'ClientIP(`192.0.2.128/28`) && HostRegexp(`^(.+\.)?galaxy\.example\.org$`) && !Host(`proxy.galaxy.example.org`)'
      priority: 1000
      service: staging
      tls: {}

    # One line per subdomain.
{{ template "subdomain" "climate" }}
{{ template "subdomain" "imaging" }}
