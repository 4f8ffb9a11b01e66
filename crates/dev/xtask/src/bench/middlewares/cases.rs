//! The benchmarked middlewares, each configured to let the request pass.

use crate::compared_proxies::{BenchRequest, HOST};

/// One middleware alone on a route.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::bench) struct Case {
    /// Its name in the table and in the configuration.
    pub(in crate::bench) name: &'static str,
    /// A description of the measured work.
    pub(in crate::bench) description: &'static str,
    /// The settings, as one line of YAML.
    pub(in crate::bench) settings: &'static str,
    /// Extra request header lines. The baseline route gets the same ones.
    pub(in crate::bench) extra_headers: &'static str,
    pub(in crate::bench) kind: Kind,
}

/// Whether Ferrovia implements the middleware as asynchronous.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::bench) enum Kind {
    Sync,
    Async,
}

impl Case {
    /// Returns the baseline case without middlewares.
    pub(in crate::bench) fn baseline(extra_headers: &'static str) -> Self {
        Self { name: "none", description: "", settings: "", extra_headers, kind: Kind::Sync }
    }

    /// Returns the route's hostname. All have the same length, because length affects the count.
    pub(in crate::bench) fn host(&self) -> String {
        let index = CASES.iter().position(|case| case.name == self.name).map_or(0, |it| it + 1);
        format!("m{index:02}.{HOST}")
    }

    pub(in crate::bench) fn request(&self) -> BenchRequest {
        BenchRequest { host: self.host(), path: "/shop/page".to_owned() }
    }
}

const fn sync_case(name: &'static str, description: &'static str, settings: &'static str) -> Case {
    Case { name, description, settings, extra_headers: "", kind: Kind::Sync }
}

pub(in crate::bench) const fn async_case(
    name: &'static str,
    description: &'static str,
    settings: &'static str,
) -> Case {
    Case { name, description, settings, extra_headers: "", kind: Kind::Async }
}

pub(in crate::bench) const CASES: &[Case] = &[
    sync_case("addPrefix", "a prefix", "{addPrefix: {prefix: /v1}}"),
    sync_case(
        "stripPrefix",
        "the second of two prefixes",
        "{stripPrefix: {prefixes: [/api, /shop]}}",
    ),
    sync_case("stripPrefixRegex", "one regex", "{stripPrefixRegex: {regex: ['/[a-z]+']}}"),
    sync_case("replacePath", "a path", "{replacePath: {path: /index}}"),
    sync_case(
        "URLRewrite",
        "host and path",
        "{URLRewrite: {hostname: a.b, path: /new, pathPrefix: /shop}}",
    ),
    sync_case(
        "requestHeaderModifier",
        "one header set",
        "{requestHeaderModifier: {set: {X-A: b}}}",
    ),
    sync_case(
        "responseHeaderModifier",
        "one header set",
        "{responseHeaderModifier: {set: {X-A: b}}}",
    ),
    sync_case(
        "replacePathRegex",
        "a prefix",
        "{replacePathRegex: {regex: '^/shop/(.*)', replacement: /new/$1}}",
    ),
    sync_case(
        "replacePathRegex-groups",
        "two groups",
        "{replacePathRegex: {regex: '^/([a-z]+)/(.*)', replacement: /$2/$1}}",
    ),
    sync_case(
        "ipAllowList",
        "the second of two ranges",
        "{ipAllowList: {sourceRange: [10.0.0.0/8, 127.0.0.0/8]}}",
    ),
    sync_case(
        "headers",
        "two headers set, one removed",
        "{headers: {customRequestHeaders: {X-One: one, X-Gone: ''}, \
         customResponseHeaders: {X-Two: two}}}",
    ),
    sync_case(
        "headers-security",
        "five security headers",
        "{headers: {frameDeny: true, contentTypeNosniff: true, browserXssFilter: true, \
         referrerPolicy: same-origin, contentSecurityPolicy: \"default-src 'self'\"}}",
    ),
    Case {
        name: "headers-cors",
        description: "an allowed origin",
        settings: "{headers: {accessControlAllowOriginList: ['https://app.example.org'], \
                   accessControlAllowMethods: [GET], addVaryHeader: true}}",
        extra_headers: "Origin: https://app.example.org\r\n",
        kind: Kind::Sync,
    },
    sync_case(
        "encodedCharacters",
        "a plain path",
        "{encodedCharacters: {allowEncodedSlash: true}}",
    ),
    sync_case(
        "redirectRegex",
        "a regex that does not match",
        "{redirectRegex: {regex: '^http://old[.]example[.]org/(.*)', replacement: 'https://example.org/$1'}}",
    ),
    sync_case("redirectScheme", "scheme already matches", "{redirectScheme: {scheme: http}}"),
    sync_case("bandwidthLimit", "by client, below the limit", "{bandwidthLimit: {download: 10G}}"),
    sync_case("inFlightReq", "by host", "{inFlightReq: {amount: 100}}"),
    sync_case(
        "circuitBreaker",
        "closed, tracking latency and errors",
        // A long check period, because periodic checks would add up during a slow valgrind run.
        "{circuitBreaker: {expression: 'NetworkErrorRatio() > 0.3 || LatencyAtQuantileMS(50.0) > 1000', \
         checkPeriod: 1h}}",
    ),
    Case {
        name: "compress",
        description: "a response that is too short",
        settings: "{compress: {}}",
        extra_headers: "Accept-Encoding: gzip\r\n",
        kind: Kind::Sync,
    },
    sync_case("passTLSClientCert", "no certificate", "{passTLSClientCert: {pem: true}}"),
    sync_case("grpcWeb", "not a gRPC-Web request", "{grpcWeb: {allowOrigins: ['*']}}"),
    async_case("rateLimit", "by IP address", "{rateLimit: {average: 1000000, burst: 1000000}}"),
    async_case("retry", "no retry needed", "{retry: {attempts: 3}}"),
    async_case("contentType", "header already set", "{contentType: {}}"),
    async_case(
        "errors",
        "status does not match",
        "{errors: {status: ['500-599'], service: bench, query: /error}}",
    ),
    async_case("buffering", "20 bytes", "{buffering: {maxResponseBodyBytes: 100000}}"),
    async_case(
        "waf",
        "one rule, no match",
        "{waf: {rules: '', directives: ['SecRule ARGS \"@contains x\" \"id:1,phase:2,deny\"']}}",
    ),
    Case {
        name: "basicAuth",
        description: "SHA-1, a known user",
        // Password `secret`.
        settings: "{basicAuth: {users: ['ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=']}}",
        extra_headers: "Authorization: Basic YW5uOnNlY3JldA==\r\n",
        kind: Kind::Async,
    },
    Case {
        name: "jwt",
        description: "a cached token",
        settings: "{jwt: {signingSecret: 0123456789abcdef0123456789abcdef}}",
        extra_headers: "Authorization: Bearer eyJhbGciOiJIUzI1NiJ9.\
                eyJzdWIiOiJhbm4iLCJncm91cHMiOlsic3RhZmYiXSwiZXhwIjo0MTAyNDQ0ODAwfQ.\
                vR1SLjIcX92OMw8XcdCLPq0tEAOWpXg1xv8RLyLOS8c\r\n",
        kind: Kind::Async,
    },
    Case {
        name: "browserCheck",
        description: "a valid cookie",
        settings: "{browserCheck: {when: always, secret: 0123456789abcdef0123456789abcdef}}",
        // For this host, and 127.0.0.0/24.
        extra_headers: "Cookie: ferrovia_check=4102444800-4-ufOZmo30LzLgwt5FvR-Bfw\r\n",
        kind: Kind::Sync,
    },
];

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn case_hostnames_are_unique_and_equally_long() {
        let mut hosts: HashSet<String> = CASES.iter().map(Case::host).collect();
        hosts.insert(Case::baseline("").host());
        assert_eq!(hosts.len(), CASES.len() + 1);
        assert!(hosts.iter().all(|host| host.len() == Case::baseline("").host().len()));
    }
}
