//! Values that generators write. `cargo xtask mutations` shows how Traefik reads them.

use crate::decode::decode;
use crate::decode_dynamic::{DecodedConfig, decode_dynamic};
use crate::parse::{FileFormat, parse};
use crate::static_config::StaticConfiguration;

/// Decodes a file with `value` at a dotted path.
fn decode_at(path: &str, value: &str) -> DecodedConfig {
    let text = path.rsplit('.').fold(value.to_owned(), |inner, key| format!("{{{key}: {inner}}}"));
    decode_dynamic(parse(&text, "f", FileFormat::Yaml).expect("YAML"))
}

fn check(path: &str, written: &[&str], meaning: &str) {
    let expected = decode_at(path, meaning).configuration;
    for value in written {
        let decoded = decode_at(path, value);
        assert_eq!(decoded.diagnostics, [], "{path}: {value}");
        assert_eq!(decoded.configuration, expected, "{path}: {value}");
    }
}

const EMPTY: &[&str] = &["{}", "[]", "''"];

#[test]
fn an_empty_value_of_any_type_keeps_the_default() {
    check("http.services.a.loadBalancer.servers", EMPTY, "null");
    check("http.services.a.loadBalancer.serversTransport", EMPTY, "null");
    check("http.routers.a.middlewares", EMPTY, "null");
    check("http.routers.a.observability.traceVerbosity", EMPTY, "null");
    check("http.middlewares.a.compress.encodings", EMPTY, "null");
    check("udp.services.a.loadBalancer.servers", EMPTY, "null");
    check("tls.certificates", EMPTY, "null");
    check("tls.options.a.alpnProtocols", &["{}", "[]"], "null");
}

#[test]
fn empty_list_clears_passive_statuses_and_exempt_crawlers() {
    let decoded = decode_at("http.services.a.loadBalancer.passiveHealthCheck.status", "[]");
    let balancer = decoded.configuration.http.services["a"].load_balancer.as_ref();
    let passive = balancer.and_then(|it| it.passive_health_check.as_ref());
    assert_eq!(passive.expect("a passive check").status, Some(Vec::new()));

    let decoded = decode_at("http.middlewares.a.browserCheck.allow", "[]");
    let browser_check = decoded.configuration.http.middlewares["a"].browser_check.as_ref();
    assert_eq!(browser_check.expect("a browser check").allow, [""; 0]);
}

#[test]
fn empty_value_for_tls_compress_or_sticky_cookie_decodes_like_true() {
    check("http.routers.a.tls", EMPTY, "true");
    check("tcp.routers.a.tls", EMPTY, "true");
    check("http.middlewares.a.compress", EMPTY, "true");
    check("http.services.a.loadBalancer.sticky.cookie", EMPTY, "true");
    check("http.serversTransports.a", &["[]"], "{}");
}

#[test]
fn float_zero_decodes_as_false() {
    check("http.services.a.loadBalancer.passHostHeader", &["0.0"], "false");
}

#[test]
fn tls_domains_of_the_wrong_yaml_type_are_ignored_with_a_warning() {
    for value in ["a.test", "[a.test]", "{main: a.test}"] {
        let decoded = decode_at("http.routers.a.tls.domains", value);
        assert_eq!(decoded.configuration, decode_at("http.routers.a.tls", "{}").configuration);
        assert_eq!(decoded.diagnostics.len(), 1, "{value}");
    }
}

#[test]
fn mistyped_access_control_is_rejected() {
    for (path, value) in [
        ("http.routers.a.middlewares", "{login}"),
        ("http.routers.a.middlewares", "[{}]"),
        ("http.routers.a.tls.options", "{}"),
        ("http.middlewares.a.ipAllowList.ipStrategy", "''"),
        ("http.middlewares.a.ipAllowList.ipStrategy.excludedIPs", "{}"),
        ("http.middlewares.a.jwt.claims", "{}"),
        ("http.middlewares.a.waf", "''"),
        ("tls.options.a", "''"),
        ("tls.options.a.clientAuth.caFiles", "{}"),
        ("tls.options.a.clientAuth.clientAuthType", "{}"),
    ] {
        assert_eq!(decode_at(path, value).rejected.len(), 1, "{path}: {value}");
    }
    for text in ["api: {token: {}}", "api: {editor: ''}", "providers: {docker: {constraints: {}}}"]
    {
        let root = parse(text, "f", FileFormat::Yaml).expect("YAML");
        assert!(decode::<StaticConfiguration>(&root, None, "").has_errors(), "{text}");
    }
}
