//! The options and address forms that an editor or a Docker host with a hostname limit may write.
//! Everything else is denied, so a new option stays denied until it is added here.
//!
//! An option belongs here only if it names no file, directory, variable, socket or transport, sizes
//! no memory, and shares no state or key with other sites.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::LazyLock;

use serde_json::Value;

use crate::Duration;
use crate::decode_dynamic::ConfigObjectKind;

/// Finds the first key of an object, as written, that is not allowlisted.
fn find_denied_option(kind: ConfigObjectKind, raw_settings: &Value) -> Option<String> {
    flatten_options(raw_settings)
        .into_iter()
        .map(|(option, _)| option)
        .find(|it| !is_option_allowed(kind, it))
}

/// As `find_denied_option`, but the unlisted options that an owner wrote may stay. They must all
/// be unchanged, and the object must get no new address: a transport may hold a client certificate.
pub fn find_denied_change(
    kind: ConfigObjectKind,
    before: Option<&Value>,
    raw_settings: &Value,
) -> Option<String> {
    let unlisted = |object| {
        let mut options = flatten_options(object);
        options.retain(|(option, _)| !is_option_allowed(kind, option));
        options
    };
    let is_unchanged = before.is_some_and(|before| {
        unlisted(before) == unlisted(raw_settings)
            && egress_values(raw_settings).is_subset(&egress_values(before))
    });
    find_denied_option(kind, raw_settings).filter(|_| !is_unchanged)
}

/// As `find_denied_option` for decoded settings, which also have the options that were left
/// unset.
pub fn is_allowlisted(kind: ConfigObjectKind, settings: &Value) -> bool {
    non_empty_options(settings).all(|(option, _)| is_option_allowed(kind, &option))
        && find_invalid_value(settings).is_none()
}

/// Finds an invalid value in decoded settings and describes the allowed form.
pub fn find_invalid_value(settings: &Value) -> Option<String> {
    flatten_options(settings).into_iter().find_map(|(option, value)| {
        let (name, form) =
            VALUE_CONSTRAINTS.iter().find(|(name, _)| name.eq_ignore_ascii_case(&option))?;
        let (is_valid, expected) = match form {
            _ if value.is_null() => return None,
            ValueConstraint::Address => (
                value.as_str().is_some_and(is_tcp_url),
                "http://, https:// or h2c:// with a host".to_owned(),
            ),
            ValueConstraint::Interval => {
                let interval = value.as_str().and_then(|text| Duration::parse(text).ok());
                (interval.is_some_and(|it| it.as_std().as_secs() >= 1), "1s or more".to_owned())
            }
            ValueConstraint::AtMost(max) => {
                (value.as_u64().is_some_and(|it| it <= *max), format!("at most {max}"))
            }
        };
        (!is_valid).then(|| format!("{name} must be {expected}"))
    })
}

/// Returns `true` if any site may use the middleware: it is stateless or counts per router, and
/// passes nothing upstream.
pub fn is_shareable(settings: &Value) -> bool {
    let is_shareable = |option: &str| {
        let kind = option.split('.').next().unwrap_or_default();
        SHAREABLE_MIDDLEWARES.iter().any(|it| it.eq_ignore_ascii_case(kind))
            && !option.contains("requestheaders")
    };
    is_allowlisted(ConfigObjectKind::Middleware, settings)
        && non_empty_options(settings).all(|(it, _)| is_shareable(&it))
}

/// Returns the values through which a request header can leave its route: addresses, and templates
/// that may echo it.
pub fn egress_values(settings: &Value) -> BTreeSet<(String, String)> {
    let is_outlet = |(option, value): &(String, &Value)| {
        let is_template = value.as_str().is_some_and(|text| text.contains('{')) && option != "rule";
        is_template || EGRESS_OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(option))
    };
    non_empty_options(settings)
        .filter(is_outlet)
        .map(|(option, value)| (option, value.to_string()))
        .collect()
}

fn is_tcp_url(url: &str) -> bool {
    let rest = ["http://", "https://", "h2c://"].iter().find_map(|it| url.strip_prefix(it));
    let Some(authority) = rest.and_then(|rest| rest.split(['/', '?', '#']).next()) else {
        return false;
    };
    let address = authority.rsplit('@').next().unwrap_or_default();
    let is_port =
        |port: &str| port.bytes().all(|it| it.is_ascii_digit()) && port.parse::<u16>().is_ok();
    let host =
        address.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(address, |it| it.0);
    let is_host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => {
            !host.is_empty()
                && host.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it))
        }
    };
    // In nginx syntax, `unix:` is followed by a socket path.
    let is_socket = authority.split(':').next().is_some_and(|it| it.eq_ignore_ascii_case("unix"));
    is_host && !is_socket && url.chars().all(|it| it.is_ascii_graphic())
}

/// Lists the leaves of a value by their dotted paths, in lowercase and without list indices.
fn flatten_options(value: &Value) -> Vec<(String, &Value)> {
    fn collect_leaves<'v>(value: &'v Value, path: &str, leaves: &mut Vec<(String, &'v Value)>) {
        match value {
            Value::Array(items) if !items.is_empty() => {
                items.iter().for_each(|it| collect_leaves(it, path, leaves))
            }
            Value::Object(entries) if !entries.is_empty() => {
                let dot = if path.is_empty() { "" } else { "." };
                for (key, value) in entries {
                    collect_leaves(
                        value,
                        &format!("{path}{dot}{}", key.to_ascii_lowercase()),
                        leaves,
                    );
                }
            }
            _ => leaves.push((path.to_owned(), value)),
        }
    }
    let mut found = Vec::new();
    collect_leaves(value, "", &mut found);
    found
}

fn non_empty_options(settings: &Value) -> impl Iterator<Item = (String, &Value)> {
    let is_unset =
        |value: &Value| value.is_null() || *value == false || *value == 0 || *value == "";
    flatten_options(settings).into_iter().filter(move |(_, value)| !is_unset(value))
}

/// Returns `true` if an option is listed. Its path is in lowercase and has no list indices.
pub fn is_option_allowed(kind: ConfigObjectKind, option: &str) -> bool {
    static ALLOWLIST: LazyLock<BTreeSet<(ConfigObjectKind, String)>> =
        LazyLock::new(build_allowlist);
    let has = |option: String| ALLOWLIST.contains(&(kind, option));
    has(option.to_owned())
        || option.match_indices('.').any(|(dot, _)| has(format!("{}.*", &option[..dot])))
}

/// Returns all options in the tables, plus their parent sections, which may be empty.
fn build_allowlist() -> BTreeSet<(ConfigObjectKind, String)> {
    let mut listed = BTreeSet::new();
    for (kind, table) in [
        (ConfigObjectKind::Router, ROUTER_OPTIONS),
        (ConfigObjectKind::Service, SERVICE_OPTIONS),
        (ConfigObjectKind::Middleware, MIDDLEWARE_OPTIONS),
    ] {
        let rows = table
            .iter()
            .flat_map(|(sections, names)| sections.split(' ').map(move |it| (it, names)));
        for (section, names) in rows {
            for name in names.split_whitespace() {
                let option =
                    format!("{section}.{name}").trim_start_matches('.').to_ascii_lowercase();
                let sections = option.match_indices('.').map(|(dot, _)| option[..dot].to_owned());
                listed.extend(sections.chain([option.clone()]).map(|it| (kind, it)));
            }
        }
    }
    listed
}

enum ValueConstraint {
    /// A URL that is reached over TCP.
    Address,
    Interval,
    AtMost(u64),
}

const VALUE_CONSTRAINTS: [(&str, ValueConstraint); 11] = [
    ("loadBalancer.servers.url", ValueConstraint::Address),
    ("forwardAuth.address", ValueConstraint::Address),
    ("loadBalancer.healthCheck.interval", ValueConstraint::Interval),
    ("loadBalancer.healthCheck.unhealthyInterval", ValueConstraint::Interval),
    ("loadBalancer.healthCheck.transitionInterval", ValueConstraint::Interval),
    ("loadBalancer.servers.healthCheck.interval", ValueConstraint::Interval),
    ("loadBalancer.servers.healthCheck.unhealthyInterval", ValueConstraint::Interval),
    ("loadBalancer.servers.healthCheck.transitionInterval", ValueConstraint::Interval),
    ("loadBalancer.servers.resolve.max", ValueConstraint::AtMost(256)),
    ("retry.attempts", ValueConstraint::AtMost(100)),
    ("waf.bodyLimits.maxBytes", ValueConstraint::AtMost(13_107_200)),
];

const EGRESS_OPTIONS: [&str; 10] = [
    "loadBalancer.servers.url",
    "loadBalancer.servers.useClientPort",
    "loadBalancer.healthCheck.port",
    "loadBalancer.healthCheck.path",
    "loadBalancer.servers.healthCheck.address",
    "loadBalancer.servers.healthCheck.port",
    "forwardAuth.address",
    "mirroring.service",
    "failover.service",
    "errors.service",
];

const SHAREABLE_MIDDLEWARES: [&str; 22] = [
    "addPrefix",
    "bandwidthLimit",
    "buffering",
    "chain",
    "compress",
    "contentType",
    "encodedCharacters",
    "grpcWeb",
    "headers",
    "inFlightReq",
    "ipAllowList",
    "ipWhiteList",
    "rateLimit",
    "redirectRegex",
    "redirectScheme",
    "replacePath",
    "replacePathRegex",
    "requestRedirect",
    "responseHeaderModifier",
    "retry",
    "stripPrefix",
    "stripPrefixRegex",
];

/// Sections and their options. `*` matches any key of a string map.
type Table = &'static [(&'static str, &'static str)];

/// `respondingTimeouts` is not listed, because a long `readTimeout` lets slow clients hold
/// connections of the whole entry point.
const ROUTER_OPTIONS: Table = &[
    ("", "description entryPoints middlewares service rule ruleSyntax priority parentRefs"),
    ("tls", "options certResolver domains.main domains.sans"),
    ("observability", "accessLogs metrics tracing traceVerbosity"),
];

const SERVICE_OPTIONS: Table = &[
    ("", "description middlewares"),
    ("answer", "status body headers.*"),
    (
        "loadBalancer",
        "strategy passHostHeader slowStart queueTimeout closeConnectionsWhenDown responseForwarding.flushInterval \
         allBackups closeConnectionsOnFailback maxQueueLength hash.by hash.name retryBudget.percent \
         retryBudget.minRetries connectRetries holdTimeout disableAvoidance",
    ),
    (
        "loadBalancer.outlierDetection",
        "errorPercent minRequests window ejectionTime maxEjectionPercent",
    ),
    (
        "loadBalancer.servers",
        "url weight preservePath maxConnections backup zone useClientPort resolve.max",
    ),
    (
        "loadBalancer.healthCheck",
        "scheme mode path method status port interval unhealthyInterval timeout hostname followRedirects headers.* \
         body transitionInterval rise fall allowStandby expect.status expect.body expect.bodyRegex",
    ),
    // Steps and `proxyProtocol` could speak any protocol to an internal address, or forge a client.
    (
        "loadBalancer.servers.healthCheck",
        "disabled address port interval unhealthyInterval transitionInterval timeout rise fall",
    ),
    ("loadBalancer.passiveHealthCheck", "failureWindow maxFailedAttempts status"),
    (
        "loadBalancer.sticky weighted.sticky",
        "cookie.name cookie.secure cookie.httpOnly cookie.sameSite cookie.maxAge cookie.path cookie.domain \
         cookie.maxLife cookie.mode cookie.dynamicKey source.expire",
    ),
    ("weighted highestRandomWeight", "services.name services.weight healthCheck"),
    ("mirroring", "service mirrorBody mirrors.name mirrors.percent healthCheck"),
    ("mirroring.mirrors.fraction", "numerator denominator"),
    ("failover", "service fallback healthCheck errors.status"),
];

const MIDDLEWARE_OPTIONS: Table = &[
    ("addPrefix", "prefix"),
    ("apiKey", "secretNonBase64Encoded secretValues"),
    ("apiKey.keySource jwt.tokenSource", "header headerAuthScheme query cookie"),
    ("basicAuth digestAuth", "users realm removeHeader headerField"),
    ("blockpath stripPrefixRegex", "regex"),
    ("buffering", "maxRequestBodyBytes maxResponseBodyBytes retryExpression"),
    ("chain", "middlewares"),
    ("circuitBreaker", "expression checkPeriod fallbackDuration recoveryDuration responseCode"),
    (
        "compress",
        "excludedContentTypes includedContentTypes minResponseBodyBytes encodings defaultEncoding",
    ),
    ("contentType", "autoDetect"),
    ("denyip", "ipDenyList sourceLists"),
    (
        "encodedCharacters",
        "allowEncodedSlash allowEncodedBackSlash allowEncodedNullCharacter allowEncodedSemicolon \
         allowEncodedPercent allowEncodedQuestionMark allowEncodedHash",
    ),
    ("errors", "status statusRewrites.* service query errorRequestHeaders"),
    ("filterRequest", "dropAliases dropHeaders keptHeaders dropBody maxBodyBytes"),
    (
        "forwardAuth",
        "address tls.insecureSkipVerify trustForwardHeader trustForwardedRequest authResponseHeaders \
         authResponseHeadersRegex authRequestHeaders addAuthCookiesToResponse headerField preserveLocationHeader \
         preserveRequestMethod authSigninURL",
    ),
    ("grpcWeb", "allowOrigins"),
    (
        "headers",
        "customRequestHeaders.* customResponseHeaders.* setRequestHeaders.* addRequestHeaders.* \
         setResponseHeaders.* addResponseHeaders.* onSuccessOnly expires accessControlAllowCredentials \
         accessControlAllowHeaders accessControlAllowMethods accessControlAllowOriginList \
         accessControlAllowOriginListRegex accessControlExposeHeaders accessControlMaxAge addVaryHeader \
         accessControlOnlyForAllowed allowedHosts hostsProxyHeaders sslProxyHeaders.* stsSeconds \
         stsIncludeSubdomains stsPreload forceSTSHeader frameDeny customFrameOptionsValue contentTypeNosniff \
         browserXssFilter customBrowserXSSValue contentSecurityPolicy contentSecurityPolicyReportOnly publicKey \
         referrerPolicy permissionsPolicy isDevelopment featurePolicy sslRedirect sslTemporaryRedirect sslHost \
         sslForceHost",
    ),
    ("hmac", "keys.id keys.key validateDigest enforcedHeaders"),
    (
        "httpCache",
        "maxTtl maxStale excludedResponseCodes disableCacheStatusHeader standardStatusHeader defaultTtl \
         defaultTtlByCode.* staleWhileRevalidate staleIfError ignoreRequestDirectives \
         ignoreQueryParameters purgeFrom",
    ),
    ("bandwidthLimit", "download upload burst per"),
    (
        "bandwidthLimit.sourceCriterion",
        "requestHeaderName requestHost ipStrategy.depth ipStrategy.excludedIPs ipStrategy.ipv6Subnet",
    ),
    ("inFlightReq", "amount reportOnly"),
    ("inFlightReq.sourceCriterion rateLimit.sourceCriterion", "requestHeaderName requestHost"),
    (
        "inFlightReq.sourceCriterion rateLimit.sourceCriterion ipAllowList ipWhiteList",
        "ipStrategy.depth ipStrategy.excludedIPs ipStrategy.ipv6Subnet",
    ),
    ("ipAllowList", "sourceRange sourceLists rejectStatusCode"),
    ("ipWhiteList", "sourceRange"),
    (
        "jwt",
        "signingSecret signingSecretBase64Encoded publicKey forwardAuthorization tokenKey claims usernameClaim \
         forwardHeaders.* optional allowUnverifiedEmail",
    ),
    (
        "passTLSClientCert",
        "pem info.notAfter info.notBefore info.sans info.serialNumber info.subject.organizationalUnit",
    ),
    (
        "passTLSClientCert.info.subject passTLSClientCert.info.issuer",
        "country province locality organization commonName serialNumber domainComponent",
    ),
    ("rateLimit", "average period burst reportOnly"),
    ("redirectRegex", "regex replacement permanent"),
    ("redirectScheme", "scheme port permanent"),
    ("replacePath", "path"),
    ("replacePathRegex", "regex replacement"),
    ("requestHeaderModifier responseHeaderModifier", "set.* add.* remove"),
    ("requestRedirect", "scheme hostname port path pathPrefix statusCode"),
    ("respond", "status body contentType headers.* close"),
    (
        "retry",
        "attempts timeout initialInterval status disableRetryOnNetworkError retryNonIdempotentMethod",
    ),
    ("rewriteLocation", "rules.prefix rules.regex rules.replacement"),
    ("stripPrefix", "prefixes forceSlash"),
    ("URLRewrite", "hostname path pathPrefix"),
    ("waf.bodyLimits", "path maxBytes action"),
    (
        "waf",
        "mode paranoia threshold applications allow.id allow.in allow.path allow.pathPattern \
         allow.method allow.contentType allow.tag",
    ),
];

#[cfg(test)]
mod tests {
    use crate::decode::schema::{self, OptionInfo};
    use crate::dynamic::{Middleware, Router, Service};
    use crate::secret_resource_refs::StringOptionKind;
    use serde_json::json;

    use super::*;

    fn known_options() -> Vec<(ConfigObjectKind, OptionInfo)> {
        let of = |kind, options: Vec<OptionInfo>| options.into_iter().map(move |it| (kind, it));
        let routers = of(ConfigObjectKind::Router, schema::list_options::<Router>());
        let services = of(ConfigObjectKind::Service, schema::list_options::<Service>());
        routers
            .chain(services)
            .chain(of(ConfigObjectKind::Middleware, schema::list_options::<Middleware>()))
            .collect()
    }

    fn dotted(option: &OptionInfo) -> String {
        option.path.to_ascii_lowercase().replace("[n]", "").replace("<name>", "*")
    }

    #[test]
    fn every_allowlisted_option_is_a_known_config_option() {
        let known: BTreeSet<_> =
            known_options().iter().map(|(kind, it)| (*kind, dotted(it))).collect();
        assert_eq!(
            build_allowlist().difference(&known).collect::<Vec<_>>(),
            Vec::<&(ConfigObjectKind, String)>::new()
        );
    }

    #[test]
    fn no_allowed_option_references_a_local_resource() {
        let is_plain = |role| {
            matches!(
                role,
                StringOptionKind::None
                    | StringOptionKind::Text
                    | StringOptionKind::Secret
                    | StringOptionKind::Account
            )
        };
        let mut wrong = known_options();
        wrong.retain(|(kind, it)| is_option_allowed(*kind, &dotted(it)) && !is_plain(it.role));
        assert_eq!(wrong, []);
    }

    #[test]
    fn health_check_target_change_is_denied_for_a_service_with_a_servers_transport() {
        let service = |check: Value| json!({"loadBalancer": {"serversTransport": "t", "servers": [{"healthCheck": check}]}});
        let before = service(json!({"fall": 2}));
        let denied =
            |check| find_denied_change(ConfigObjectKind::Service, Some(&before), &service(check));
        assert_eq!(denied(json!({"fall": 3})), None);
        for check in
            [json!({"address": "a"}), json!({"port": 1}), json!({"steps": [{"send": "a"}]})]
        {
            assert!(denied(check).is_some());
        }
    }

    #[test]
    fn options_outside_the_allowlist_are_denied_case_insensitively() {
        let unlisted = |written: Value| find_denied_option(ConfigObjectKind::Service, &written);
        assert_eq!(
            unlisted(json!({"LOADBALANCER": {"servers": [{"URL": "a"}], "sticky": {}}})),
            None
        );
        assert_eq!(unlisted(json!({"Nginx": {}})).as_deref(), Some("nginx"));
        assert_eq!(unlisted(json!({"Files": {}})).as_deref(), Some("files"));
        assert_eq!(unlisted(json!({"answer": {"new": null}})).as_deref(), Some("answer.new"));
        let redirect = json!({"loadBalancer": {"accelRedirect": [{"service": "a"}]}});
        assert_eq!(unlisted(redirect).as_deref(), Some("loadbalancer.accelredirect.service"));
        let transport = json!({"loadBalancer": {"ServersTransport": ["a"]}});
        assert_eq!(unlisted(transport).as_deref(), Some("loadbalancer.serverstransport"));
    }

    #[test]
    fn enabling_use_client_port_is_denied_for_a_service_with_a_servers_transport() {
        let service = |option: &str| {
            let servers = [json!({"url": "http://a", option: true})];
            json!({"loadBalancer": {"serversTransport": "t", "servers": servers}})
        };
        let before = service("preservePath");
        let denied =
            |option| find_denied_change(ConfigObjectKind::Service, Some(&before), &service(option));
        assert_eq!(denied("backup"), None);
        assert!(denied("useClientPort").is_some());
    }

    #[test]
    fn is_tcp_url_rejects_unix_socket_fastcgi_uwsgi_and_malformed_urls() {
        for url in [
            "http://a",
            "https://u:p@a.org:8443/x?y",
            "h2c://[::1]:80",
            "http://[::1]",
            "http://a/unix:/b",
        ] {
            assert!(is_tcp_url(url), "{url}");
        }
        for url in [
            "unix:/a",
            "unix+h2c:///a",
            "http+unix:/a",
            "http://unix:/a:/",
            "h2c://UNIX:/a",
            "http://unix:a@b",
            "http://unix",
            " http://a",
            "HTTP://unix:/a",
            "http://",
            "http:///a",
            "http://a:/b",
            "fastcgi://a",
            "uwsgi://a",
            "a:80",
            "http://%2Fa",
            "http://a\t",
        ] {
            assert!(!is_tcp_url(url), "{url}");
        }
    }
}
