//! The table of all ingress-nginx annotations, with their support level and migration hints.

use config::suggest::nearest;

use crate::object_store::Object;

/// The prefix of all annotation names.
pub(super) const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// An ingress-nginx annotation.
pub(super) struct AnnotationInfo {
    pub(super) name: &'static str,
    pub(super) support: Support,
}

/// The support level of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Support {
    Served(AnnotationType),
    /// Has no effect because it is unnecessary. Holds the reason.
    NotNeeded(&'static str),
    /// Ferrovia always behaves as with one value. Holds that value, and a hint for the others.
    Fixed(&'static str, &'static str),
    /// Not supported. Holds a hint on what to use instead.
    Missing(&'static str),
}

/// The value type of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnnotationType {
    Text,
    /// `"true"` or `"false"`
    Flag,
    Number,
    /// `8m`
    Size,
    /// `HTTPS`
    Protocol,
}

/// A diagnostic about an annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AnnotationDiagnostic {
    pub(super) code: &'static str,
    pub(super) annotation: String,
    pub(super) message: String,
    pub(super) hint: String,
}

impl Object {
    /// Returns the value of an ingress-nginx annotation, unless it is empty.
    pub(super) fn nginx_annotation(&self, name: &str) -> Option<&str> {
        // Each path asks for many names, and few are set. A scan avoids building each key.
        let (_, value) =
            self.annotations.iter().find(|(key, _)| key.strip_prefix(PREFIX) == Some(name))?;
        Some(value.trim()).filter(|text| !text.is_empty())
    }

    /// Returns a boolean annotation. An invalid value is treated as unset:
    /// `enable-global-auth: "yes"` must not disable authentication.
    pub(super) fn nginx_flag(&self, name: &str) -> Option<bool> {
        parse_bool(self.nginx_annotation(name)?)
    }

    pub(super) fn nginx_number(&self, name: &str) -> Option<i64> {
        self.nginx_annotation(name)?.parse().ok()
    }

    /// Returns a size annotation, in bytes.
    pub(super) fn nginx_size(&self, name: &str) -> Option<i64> {
        parse_size(self.nginx_annotation(name)?)
    }

    /// Returns a comma-separated list annotation.
    pub(super) fn nginx_list(&self, name: &str) -> Option<Vec<String>> {
        let words = self.nginx_annotation(name)?.split(',').map(str::trim);
        Some(words.filter(|word| !word.is_empty()).map(str::to_owned).collect())
    }
}

/// Reports unsupported, misspelled and invalid annotations.
pub(super) fn check_annotations(ingress: &Object) -> Vec<AnnotationDiagnostic> {
    let names = ingress.annotations.iter();
    let names = names.filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value)));
    let problems = names.filter_map(|(name, value)| check_annotation(name, value));
    problems.chain(check_cors_credentials(ingress)).collect()
}

fn check_cors_credentials(ingress: &Object) -> Option<AnnotationDiagnostic> {
    let name = "cors-allow-credentials";
    let is_wanted = ["enable-cors", name].iter().all(|it| ingress.nginx_flag(it) == Some(true));
    let origins = ingress.nginx_list("cors-allow-origin");
    let allows_all = origins.is_none_or(|origins| origins.iter().any(|it| it == "*"));
    (is_wanted && allows_all).then(|| AnnotationDiagnostic {
        code: "invalid-value",
        annotation: name.to_owned(),
        message: format!("{PREFIX}{name} has no effect, because browsers send no credentials for the origin \"*\""),
        hint: "list only your origins in cors-allow-origin".to_owned(),
    })
}

fn check_annotation(name: &str, value: &str) -> Option<AnnotationDiagnostic> {
    let problem = |code, words: &str, hint: String| {
        let (annotation, words) = (name.to_owned(), format!("{PREFIX}{name} {words}"));
        Some(AnnotationDiagnostic { code, annotation, message: words, hint })
    };
    let Some(known) = ANNOTATIONS.iter().find(|known| known.name == name) else {
        let names = ANNOTATIONS.iter().map(|known| known.name);
        let hint = match nearest(name, names) {
            Some(nearest) => format!("did you mean {nearest:?}?"),
            None => "ingress-nginx has no such annotation; remove it".to_owned(),
        };
        return problem("unknown-key", "is unknown and has no effect", hint);
    };
    let wanted = match known.support {
        Support::NotNeeded(why) => {
            return problem("not-supported-yet", "has no effect", format!("remove it: {why}"));
        }
        Support::Fixed(fixed, _) if value.trim().eq_ignore_ascii_case(fixed) => return None,
        Support::Missing(hint) | Support::Fixed(_, hint) => {
            return problem("not-supported-yet", "has no effect", hint.to_owned());
        }
        Support::Served(value) => value,
    };
    let value = value.trim();
    let (is_good, wanted) = match wanted {
        AnnotationType::Text => (true, ""),
        AnnotationType::Flag => (parse_bool(value).is_some(), "use \"true\" or \"false\""),
        AnnotationType::Number => (value.parse::<i64>().is_ok(), "use an integer without a unit"),
        AnnotationType::Size => (parse_size(value).is_some(), "use a size such as \"8m\""),
        AnnotationType::Protocol => {
            let is_served = PROTOCOLS.iter().any(|word| value.eq_ignore_ascii_case(word));
            (is_served, "use HTTP, HTTPS, GRPC or GRPCS; falling back to HTTP")
        }
    };
    match is_good || value.is_empty() {
        true => None,
        false => problem("invalid-value", &format!("cannot be {value:?}"), wanted.to_owned()),
    }
}

/// Parses a boolean as ingress-nginx does.
fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// Parses an nginx size: `1024`, `16k`, `8m`, `1g`.
pub(super) fn parse_size(text: &str) -> Option<i64> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = match text.get(digits.len()..)?.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        _ => return None,
    };
    let number: i64 = digits.trim().parse().ok()?;
    number.checked_mul(unit).filter(|size| *size >= 0)
}

const PROTOCOLS: [&str; 4] = ["HTTP", "HTTPS", "GRPC", "GRPCS"];

const TEXT: Support = Support::Served(AnnotationType::Text);
const FLAG: Support = Support::Served(AnnotationType::Flag);
const NUMBER: Support = Support::Served(AnnotationType::Number);
const SIZE: Support = Support::Served(AnnotationType::Size);
const PROTOCOL: Support = Support::Served(AnnotationType::Protocol);
const fn not_needed(why: &'static str) -> Support {
    Support::NotNeeded(why)
}
const fn unsupported(instead: &'static str) -> Support {
    Support::Missing(instead)
}

macro_rules! known {
    ($($name:literal $support:expr,)*) => {
        &[$(AnnotationInfo { name: $name, support: $support },)*]
    };
}

const TRACING_HINT: &str = "enable \"tracing\" for all routes in the static configuration";
const CONFIGMAP_ONLY_HINT: &str =
    "ingress-nginx only supports it in its ConfigMap; see the static configuration";
const INFLUX_HINT: &str = "set \"metrics.influxDB2\" in the static configuration";
const GLOBAL_LIMIT_HINT: &str =
    "use limit-rps, or a rateLimit middleware with \"redis\" on a kubernetesIngress Ingress";
const MIRROR_HINT: &str = "use a mirroring TraefikService of the kubernetesCRD provider";

/// Every annotation, sorted by name. A test checks that docs/reference/ingress-nginx.md matches
/// this table.
pub(super) const ANNOTATIONS: &[AnnotationInfo] = known! {
    "affinity" TEXT,
    "affinity-canary-behavior" Support::Fixed("sticky", "canaries are always sticky; remove it"),
    "affinity-mode" TEXT,
    "allowlist-source-range" TEXT,
    "app-root" TEXT,
    "auth-always-set-cookie" FLAG,
    "auth-cache-duration" unsupported("responses are not cached; keep the authentication server fast"),
    "auth-cache-key" unsupported("responses are not cached; keep the authentication server fast"),
    "auth-keepalive" not_needed("keep-alive is always on"),
    "auth-keepalive-requests" not_needed("keep-alive is always on"),
    "auth-keepalive-share-vars" not_needed("keep-alive is always on"),
    "auth-keepalive-timeout" not_needed("keep-alive is always on"),
    "auth-method" TEXT,
    "auth-proxy-set-headers" TEXT,
    "auth-realm" TEXT,
    "auth-request-redirect" TEXT,
    "auth-response-headers" TEXT,
    "auth-secret" TEXT,
    "auth-secret-type" TEXT,
    "auth-signin" TEXT,
    "auth-signin-redirect-param" TEXT,
    "auth-snippet" TEXT,
    "auth-tls-error-page" TEXT,
    "auth-tls-match-cn" TEXT,
    "auth-tls-pass-certificate-to-upstream" FLAG,
    "auth-tls-secret" TEXT,
    "auth-tls-verify-client" TEXT,
    "auth-tls-verify-depth" NUMBER,
    "auth-type" TEXT,
    "auth-url" TEXT,
    "backend-protocol" PROTOCOL,
    "canary" FLAG,
    "canary-by-cookie" TEXT,
    "canary-by-header" TEXT,
    "canary-by-header-pattern" TEXT,
    "canary-by-header-value" TEXT,
    "canary-weight" NUMBER,
    "canary-weight-total" NUMBER,
    "client-body-buffer-size" SIZE,
    "configuration-snippet" TEXT,
    "connection-proxy-header" not_needed("Ferrovia sets the Connection header itself"),
    "cors-allow-credentials" FLAG,
    "cors-allow-headers" TEXT,
    "cors-allow-methods" TEXT,
    "cors-allow-origin" TEXT,
    "cors-expose-headers" TEXT,
    "cors-max-age" NUMBER,
    "custom-headers" TEXT,
    "custom-http-errors" TEXT,
    "default-backend" TEXT,
    "denylist-source-range" TEXT,
    "disable-proxy-intercept-errors" unsupported("list only the statuses that need an error page in custom-http-errors"),
    "enable-access-log" FLAG,
    "enable-cors" FLAG,
    "enable-global-auth" FLAG,
    "enable-influxdb" unsupported(INFLUX_HINT),
    "enable-modsecurity" FLAG,
    "enable-opentelemetry" unsupported(TRACING_HINT),
    "enable-opentracing" unsupported(TRACING_HINT),
    "enable-owasp-core-rules" FLAG,
    "enable-rewrite-log" unsupported("run \"ferrovia explain URL\" to trace a request"),
    "enable-websockets" not_needed("WebSockets always work"),
    "force-ssl-redirect" FLAG,
    "from-to-www-redirect" FLAG,
    "global-rate-limit" unsupported(GLOBAL_LIMIT_HINT),
    "global-rate-limit-ignored-cidrs" unsupported(GLOBAL_LIMIT_HINT),
    "global-rate-limit-key" unsupported(GLOBAL_LIMIT_HINT),
    "global-rate-limit-window" unsupported(GLOBAL_LIMIT_HINT),
    "http2-push-preload" not_needed("browsers no longer support server push"),
    "influxdb-host" unsupported(INFLUX_HINT),
    "influxdb-measurement" unsupported(INFLUX_HINT),
    "influxdb-port" unsupported(INFLUX_HINT),
    "influxdb-server-name" unsupported(INFLUX_HINT),
    "large-client-header-buffers" unsupported(CONFIGMAP_ONLY_HINT),
    "limit-allowlist" unsupported("move those clients' paths to an Ingress without limits"),
    "limit-burst-multiplier" NUMBER,
    "limit-connections" NUMBER,
    "limit-rate" unsupported("use a bandwidthLimit middleware on a kubernetesIngress Ingress"),
    "limit-rate-after" unsupported("use a bandwidthLimit middleware on a kubernetesIngress Ingress"),
    "limit-rpm" NUMBER,
    "limit-rps" NUMBER,
    "limit-whitelist" unsupported("move those clients' paths to an Ingress without limits"),
    "load-balance" unsupported("round robin is used; set upstream-hash-by for affinity"),
    "mirror-host" unsupported(MIRROR_HINT),
    "mirror-request-body" unsupported(MIRROR_HINT),
    "mirror-target" unsupported(MIRROR_HINT),
    "modsecurity-snippet" TEXT,
    "modsecurity-transaction-id" Support::Fixed("$request_id", "the request ID identifies a transaction in the access log and on the block page"),
    "opentelemetry-operation-name" unsupported(TRACING_HINT),
    "opentelemetry-trust-incoming-span" unsupported(TRACING_HINT),
    "opentracing-trust-incoming-span" unsupported(TRACING_HINT),
    "permanent-redirect" TEXT,
    "permanent-redirect-code" NUMBER,
    "preserve-trailing-slash" not_needed("paths are never changed"),
    "proxy-body-size" SIZE,
    "proxy-buffer-size" SIZE,
    "proxy-buffering" TEXT,
    "proxy-buffers-number" NUMBER,
    "proxy-busy-buffers-size" not_needed("memory is allocated on demand"),
    "proxy-connect-timeout" NUMBER,
    "proxy-cookie-domain" unsupported("set the cookie domain in the application"),
    "proxy-cookie-path" unsupported("set the cookie path in the application"),
    "proxy-http-version" TEXT,
    "proxy-max-temp-file-size" not_needed("responses that exceed the memory buffer are streamed"),
    "proxy-next-upstream" TEXT,
    "proxy-next-upstream-timeout" NUMBER,
    "proxy-next-upstream-tries" NUMBER,
    "proxy-read-timeout" NUMBER,
    "proxy-redirect-from" unsupported("make the application redirect to the requested host"),
    "proxy-redirect-to" unsupported("make the application redirect to the requested host"),
    "proxy-request-buffering" TEXT,
    "proxy-send-timeout" NUMBER,
    "proxy-ssl-ciphers" not_needed("only secure ciphers are used"),
    "proxy-ssl-name" TEXT,
    "proxy-ssl-protocols" not_needed("TLS 1.2 and 1.3 are used"),
    "proxy-ssl-secret" TEXT,
    "proxy-ssl-server-name" Support::Fixed("on", "SNI is sent whenever proxy-ssl-name is set"),
    "proxy-ssl-verify" TEXT,
    "proxy-ssl-verify-depth" not_needed("chain length is not limited"),
    "relative-redirects" not_needed("the application's redirects are not rewritten"),
    "rewrite-target" TEXT,
    "satisfy" unsupported("all access checks must pass; give trusted IP addresses a separate host"),
    "secure-backends" unsupported("use backend-protocol: \"HTTPS\""),
    "server-alias" TEXT,
    "server-snippet" TEXT,
    "service-upstream" FLAG,
    "session-cookie-change-on-failure" not_needed("a client whose pod is gone gets a new cookie"),
    "session-cookie-conditional-samesite-none" unsupported("only browsers from 2019 need it; remove it"),
    "session-cookie-domain" TEXT,
    "session-cookie-expires" NUMBER,
    "session-cookie-hash" not_needed("ingress-nginx has ignored it since 0.23"),
    "session-cookie-max-age" NUMBER,
    "session-cookie-name" TEXT,
    "session-cookie-path" TEXT,
    "session-cookie-samesite" TEXT,
    "session-cookie-secure" FLAG,
    "ssl-ciphers" not_needed("only secure ciphers are used"),
    "ssl-passthrough" FLAG,
    "ssl-prefer-server-ciphers" not_needed("only secure ciphers are used"),
    "ssl-protocols" TEXT,
    "ssl-redirect" FLAG,
    "stream-snippet" unsupported("use an IngressRouteTCP of the kubernetesCRD provider"),
    "temporal-redirect" TEXT,
    "temporal-redirect-code" NUMBER,
    "upstream-hash-by" TEXT,
    "upstream-hash-by-subset" unsupported("upstream-hash-by selects one pod; remove it"),
    "upstream-hash-by-subset-size" unsupported("upstream-hash-by selects one pod; remove it"),
    "upstream-vhost" TEXT,
    "use-port-in-redirects" unsupported("redirects have no port; put the full URL in permanent-redirect"),
    "use-regex" FLAG,
    "whitelist-source-range" TEXT,
    "x-forwarded-prefix" TEXT,
};

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, value: &str, expected: Option<&str>) {
        let found = check_annotation(name, value);
        let found = found.map(|it| format!("{}: {}; {}", it.code, it.message, it.hint));
        assert_eq!(found.as_deref(), expected);
    }

    #[test]
    fn invalid_and_unsupported_annotations_warn_with_a_hint() {
        check("proxy-body-size", "8m", None);
        check(
            "proxy-buffer-size",
            "lots",
            Some(
                "invalid-value: nginx.ingress.kubernetes.io/proxy-buffer-size cannot be \"lots\"; use a size such as \"8m\"",
            ),
        );
        check(
            "proxy-bodysize",
            "8m",
            Some(
                "unknown-key: nginx.ingress.kubernetes.io/proxy-bodysize is unknown and has no effect; \
             did you mean \"proxy-body-size\"?",
            ),
        );
        check(
            "secure-backends",
            "true",
            Some(
                "not-supported-yet: nginx.ingress.kubernetes.io/secure-backends has no effect; use backend-protocol: \"HTTPS\"",
            ),
        );
        assert!(check_annotation("session-cookie-hash", "sha1").is_some());
        check("affinity-canary-behavior", "sticky", None);
        check("modsecurity-transaction-id", "$request_id", None);
        assert!(check_annotation("proxy-ssl-server-name", "off").is_some());
        check("backend-protocol", "grpcs", None);
        check(
            "backend-protocol",
            "FCGI",
            Some(
                "invalid-value: nginx.ingress.kubernetes.io/backend-protocol cannot be \"FCGI\"; use HTTP, HTTPS, GRPC or GRPCS; falling back to HTTP",
            ),
        );
    }

    #[test]
    fn sizes_parse_as_in_nginx() {
        let check = |text, expected| assert_eq!(parse_size(text), expected, "{text}");
        check("1024", Some(1024));
        check("8m", Some(8 << 20));
        check("1K", Some(1024));
        check("0", Some(0));
        check("-1", None);
        check("1t", None);
        check("m", None);
        check("9999999999999g", None);
    }

    /// What the page says of an annotation is what the table says.
    #[test]
    fn every_annotation_is_documented() {
        let page = include_str!("../../../../../docs/reference/ingress-nginx.md");
        let row = |name: &str| {
            let mut rows = page.lines().filter(|line| line.starts_with('|'));
            rows.find(|row| row.contains(&format!("`{name}`")))
        };
        let is_told = |known: &&AnnotationInfo| match (row(known.name), known.support) {
            (None, _) => false,
            (Some(row), Support::Served(_)) => !row.contains("not needed"),
            (Some(row), Support::Missing(hint) | Support::Fixed(_, hint)) => row.contains(hint),
            (Some(row), Support::NotNeeded(why)) => row.contains(why),
        };
        let missing: Vec<&str> =
            ANNOTATIONS.iter().filter(|it| !is_told(it)).map(|known| known.name).collect();
        assert!(missing.is_empty(), "not on the page as in the table: {missing:?}");
    }
}
