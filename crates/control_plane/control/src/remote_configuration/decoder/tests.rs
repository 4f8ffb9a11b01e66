//! Tests for messages from newer and older releases, from JSON to compiled routers.

use cluster::legacy_formats::{TYPES, downgrade, remove_unknown, upgrade};
use config::decode::json::decode_strict;
use provider_api::MergedProviderConfig;
use routing::compile::ObjectStatus;
use serde_json::json;

use super::*;
use crate::evaluate::{EvaluatedConfig, EvaluationHistory, FailClosedPolicy, evaluate_with_policy};
use crate::remote_configuration::encode_providers;
use crate::testing::{built_in_services, parse_static_config};

fn site() -> Value {
    let router = |host: &str, more: Value| {
        let mut router = json!({"rule": format!("Host(`{host}`)"), "service": "plain"});
        router.as_object_mut().expect("a map").extend(more.as_object().cloned().expect("a map"));
        router
    };
    let servers = json!([{"url": "http://127.0.0.1:1"}]);
    let balancer = json!({"loadBalancer": {"servers": [{"address": "127.0.0.1:1"}]}});
    json!({
        "http": {
            "routers": {
                "other": router("other", json!({})),
                "chained": router("chained", json!({"middlewares": ["chain"]})),
                "weighted": router("weighted", json!({"service": "weighted"})),
                "secure": router("secure", json!({"tls": {"options": "modern"}})),
                "usual": router("usual", json!({"tls": {}})),
                "parent": {"rule": "Host(`parent`)"},
                "middle": {"rule": "PathPrefix(`/`)", "parentRefs": ["parent"]},
                "leaf": router("parent", json!({"parentRefs": ["middle"]})),
            },
            "middlewares": {"chain": {"chain": {"middlewares": ["m"]}}, "m": {"compress": {}}},
            "services": {
                "plain": {"loadBalancer": {"servers": servers}},
                "weighted": {"weighted": {"services": [{"name": "s", "weight": 1}]}},
                "s": {"loadBalancer": {"servers": servers, "serversTransport": "t"}},
            },
            "serversTransports": {"t": {}},
        },
        "tcp": {
            "routers": {"tcp": {"rule": "HostSNI(`tcp`)", "service": "s", "tls": {"passthrough": true}}},
            "services": {"s": balancer},
        },
        "udp": {"routers": {"udp": {"service": "s"}}, "services": {"s": balancer}},
        "tls": {"options": {"default": {}, "modern": {"minVersion": "VersionTLS13"}}},
    })
}

fn with(mut configuration: Value, path: &str, value: Value) -> Value {
    *path.split('.').fold(&mut configuration, |place, key| &mut place[key]) = value;
    configuration
}

fn message(configuration: Value) -> Value {
    json!([{"provider": "file", "configuration": configuration}])
}

fn evaluate(all: &[ExportedProviderConfig], before: Option<&EvaluatedConfig>) -> EvaluatedConfig {
    let settings =
        parse_static_config("entryPoints: {web: {address: ':80'}, dns: {address: ':53/udp'}}");
    let updates: Vec<MergedProviderConfig> =
        all.iter().map(ExportedProviderConfig::to_update).collect();
    let updates: Vec<&MergedProviderConfig> = updates.iter().collect();
    let history = EvaluationHistory { previous: before, restored: None };
    evaluate_with_policy(
        &settings,
        &updates,
        &built_in_services(),
        history,
        None,
        1,
        &FailClosedPolicy::new(all),
    )
}

fn serve(configuration: Value, before: Option<&EvaluatedConfig>) -> EvaluatedConfig {
    evaluate(
        &decode_providers(message(configuration), WireFormatVersion::CURRENT, None)
            .expect("a list"),
        before,
    )
}

/// The routers that serve nothing. Those of HTTP must still take their requests.
fn closed(evaluated: &EvaluatedConfig) -> Vec<&str> {
    let runtime = &evaluated.runtime;
    let http = runtime.routers.iter().filter(|(_, info)| info.fails_closed).map(|(name, _)| name);
    let tcp = runtime.tcp_routers.iter().filter(|(_, info)| info.status == ObjectStatus::Disabled);
    let udp = runtime.udp_routers.iter().filter(|(_, info)| info.status == ObjectStatus::Disabled);
    let all = http.chain(tcp.map(|(name, _)| name)).chain(udp.map(|(name, _)| name));
    all.map(|name| split_name(name).0).collect()
}

/// Sets one value, with and without an earlier version of the site in service.
#[track_caller]
fn check(path: &str, value: Value, named: &str, expected: &[&str]) {
    let good = serve(site(), None);
    assert_eq!(closed(&good), [""; 0], "{:?}", good.diagnostics);
    for before in [None, Some(&good)] {
        let evaluated = serve(with(site(), path, value.clone()), before);
        let found = &evaluated.diagnostics;
        assert_eq!(closed(&evaluated), expected, "{path}: {found:?}");
        assert!(found.iter().any(|it| it.message.contains(named)), "{path}: {found:?}");
        assert_eq!(closed(&serve(site(), Some(&evaluated))), [""; 0], "{path}");
    }
}

#[test]
fn unknown_field_fails_dependent_routers_closed() {
    let check = |path: &str, expected: &[&str]| {
        check(&format!("{path}.future"), json!(false), "future", expected);
    };
    check("http.routers.chained", &["chained"]);
    check("http.routers.secure.tls", &["secure"]);
    check("http.routers.middle", &["middle"]);
    check("http.middlewares.m", &["chained"]);
    check("http.middlewares.m.compress", &["chained"]);
    check("http.services.s.loadBalancer", &["weighted"]);
    check("http.serversTransports.t", &["weighted"]);
    check("tls.options.modern.clientAuth", &["secure"]);
    check("tls.options.default", &["usual"]);
    check("tcp.routers.tcp", &["tcp"]);
    check("tcp.services.s", &["tcp"]);
    check("udp.routers.udp", &["udp"]);
    check("udp.services.s.loadBalancer", &["udp"]);
    check("tls.stores.default", &[]);
    check("http", &[]);
}

#[test]
fn unknown_value_fails_dependent_routers_closed() {
    let step = json!({"ingressNGINX": {"step": {"future": {}}}});
    check("http.middlewares.m", step, "future", &["chained"]);
    check("http.middlewares.m", json!({"Compress": {}}), "Compress", &["chained"]);
    check("http.middlewares.m.compress", json!([]), "compress", &["chained"]);
    check("http.services.s.loadBalancer.strategy", json!("future"), "future", &["weighted"]);
    check("tls.options.modern.clientAuth.clientAuthType", json!("Future"), "Future", &["secure"]);
    check("tcp.services.s.loadBalancer.strategy", json!("future"), "future", &["tcp"]);
    let verbosity = "http.routers.other.observability.traceVerbosity";
    check(verbosity, json!("future"), "future", &["other"]);
    check("http.routers.other.priority", json!("high"), "priority", &["other"]);
    check("http.routers.other.rule", json!("Host(`other`) && Future(`x`)"), "Future", &["other"]);
}

#[test]
fn any_reference_to_unsupported_object_fails_router_closed() {
    let check = |path: &str, value: Value| {
        let site = with(site(), "http.routers.other.service", json!("user"));
        let site = with(
            site,
            "http.services.user",
            json!({"weighted": {"services": [{"name": "plain"}]}}),
        );
        let site = with(
            site,
            "http.middlewares.pages",
            json!({"errors": {"status": ["500"], "service": "s"}}),
        );
        let site = with(site, path, value);
        let good = serve(site.clone(), None);
        assert_eq!(closed(&good), [""; 0], "{:?}", good.diagnostics);
        let site = with(site, "http.services.s.future", json!(1));
        for before in [None, Some(&good)] {
            assert_eq!(closed(&serve(site.clone(), before)), ["other", "weighted"], "{site}");
        }
    };
    let service = "http.services.user";
    check(service, json!({"mirroring": {"service": "plain", "mirrors": [{"name": "s"}]}}));
    check(
        service,
        json!({"weighted": {"services": [{"name": "plain"}, {"name": "s", "weight": 0}]}}),
    );
    let errors = json!({"status": ["500"]});
    check(service, json!({"failover": {"service": "plain", "fallback": "s", "errors": errors}}));
    check("http.services.user.middlewares", json!(["pages"]));
    check("http.routers.other.middlewares", json!(["pages"]));
}

#[test]
fn unknown_required_feature_fails_all_routers_closed() {
    let all =
        decode_providers(message(site()), WireFormatVersion(4), Some("future")).expect("a list");
    assert_eq!(closed(&evaluate(&all, Some(&serve(site(), None)))).len(), 10);
}

#[test]
fn data_node_adds_no_deny_route_for_broken_router_that_control_node_disabled() {
    let mut list = message(with(site(), "http.routers.other.service", json!("gone")));
    let is_closed = |list: &Value, format| {
        let all = decode_providers(list.clone(), format, None).expect("a list");
        !closed(&evaluate(&all, None)).is_empty()
    };
    assert!(
        is_closed(&list, WireFormatVersion::CURRENT)
            && !is_closed(&list, WireFormatVersion::SECOND)
    );
    list[0]["disabled"] = json!({"http": ["other"]});
    assert!(!is_closed(&list, WireFormatVersion::CURRENT));
}

#[test]
fn unset_mirroring_limits_round_trip() {
    let service = json!({"mirroring": {"service": "plain"}});
    let list = message(with(site(), "http.services.copy", service));
    let all = decode_providers(list, WireFormatVersion::CURRENT, None).expect("a list");
    assert_eq!(
        decode_providers(encode_providers(&all).into(), WireFormatVersion::CURRENT, None),
        Ok(all)
    );
}

/// Objects with one field each, for every field below a type that a format has.
fn samples(holds: &str, format: WireFormatVersion) -> Vec<Value> {
    let Some(fields) = TYPES.get(holds.trim_matches(['{', '}', '[', ']'])) else {
        return vec![Value::Null];
    };
    let fields = fields.iter().filter(|(_, it)| it.only_format.is_none_or(|only| only == format));
    let objects = fields.flat_map(|(name, field)| {
        samples(field.nested_type, format).into_iter().map(move |value| json!({*name: value}))
    });
    let wrap = |object| match holds.chars().next() {
        Some('[') => json!([object]),
        Some('{') => json!({"a": object}),
        _ => object,
    };
    objects.map(wrap).collect()
}

fn decode_earlier(mut list: Value, format: WireFormatVersion) -> Vec<ExportedProviderConfig> {
    list.as_array_mut().expect("a list").iter_mut().for_each(|it| upgrade(it, format));
    decode_providers(list, format, None).expect("a list")
}

#[test]
fn every_field_of_earlier_formats_is_still_known_or_migrated() {
    for format in [WireFormatVersion::FIRST, WireFormatVersion::SECOND] {
        let samples = samples("Configuration", format);
        assert!(samples.len() > 700, "{}", samples.len());
        for sample in samples {
            let all = decode_earlier(message(sample.clone()), format);
            // The samples have no valid values.
            let is_known = |it: &Diagnostic| it.message.starts_with("invalid value");
            assert!(all[0].diagnostics.iter().all(is_known), "{sample}: {:?}", all[0].diagnostics);
        }
    }
}

fn nginx(step: Value) -> Value {
    json!({"ingressNGINX": {"step": step}})
}

#[test]
fn first_format_nginx_access_checks_are_migrated() {
    let check = |old: Value, expected: Value| {
        let list = |middlewares| message(json!({"http": {"middlewares": middlewares}}));
        let migrated = decode_earlier(list(json!({"m": nginx(old)})), WireFormatVersion::FIRST);
        let expected =
            decode_providers(list(expected), WireFormatVersion::CURRENT, None).expect("a list");
        assert_eq!(expected[0].diagnostics, []);
        assert_eq!(migrated, expected);
    };
    let chain = json!({"chain": {"middlewares": ["m~1", "m~2"]}});
    let auth = json!({"url": "http://a/", "signin": "http://b/"});
    check(json!({"snippet": {"auth": auth}}), json!({"m": nginx(json!({"auth": auth}))}));
    check(
        json!({"snippet": {"server": "deny all;", "auth": auth}}),
        json!({
            "m": chain,
            "m~1": nginx(json!({"snippet": {"server": "deny all;"}})),
            "m~2": nginx(json!({"auth": auth})),
        }),
    );
    let terms = json!({"certificate": {"isRequired": true}});
    check(json!({"guard": terms}), json!({"m": nginx(json!({"access": terms}))}));
    check(
        json!({"guard": {"denied": ["::1"], "ipStrategy": {"depth": 1}, "bodyBytesMax": 5}}),
        json!({
            "m": chain,
            "m~1": {"ingressNGINX": {
                "location": {"ipStrategy": {"depth": 1}}, "step": {"access": {"denied": ["::1"]}},
            }},
            "m~2": nginx(json!({"guard": {"bodyBytesMax": 5, "keepsUnderscores": true}})),
        }),
    );
    let passes = nginx(json!({"clientCertificate": {"passes": true}}));
    check(json!({"clientCertificate": {}}), json!({"m": passes}));
}

/// Sets one value, and checks what a data node of `format` gets.
#[track_caller]
fn check_downgrade(path: &str, value: Value, format: WireFormatVersion, expected: &[&str]) {
    let Value::Array(providers) = message(with(site(), path, value)) else { panic!("a list") };
    let written = downgrade(&providers, format);
    let names = written.closed_objects.iter().filter_map(|it| it.split('"').nth(1));
    assert_eq!(names.map(|name| split_name(name).0).collect::<Vec<_>>(), expected, "{path}");
    let all = decode_earlier(written.providers.into(), format);
    let evaluated = evaluate(&all, None);
    assert!(evaluated.broken_objects().is_empty(), "{path}: {:?}", evaluated.diagnostics);
}

#[test]
fn export_downgrades_only_objects_that_an_older_data_node_cannot_use() {
    let first =
        |path, value, expected| check_downgrade(path, value, WireFormatVersion::FIRST, expected);
    first("http.middlewares.m", json!({"waf": {}}), &["m"]);
    first("http.middlewares.m", json!({"forwardAuth": {"refusal": "status"}}), &["m"]);
    first("http.middlewares.chain.chain.middlewares", json!(["gone"]), &["chain"]);
    first("http.services.s", json!({"files": {"root": "/", "hide": ["*.bak"]}}), &["s"]);
    first("http.services.s.loadBalancer.servers", json!([{"url": "uwsgi://a"}]), &["s"]);
    first("http.routers.other.rule", json!("Host(`a`) && peerip(`::1`)"), &["other"]);
    first("http.routers.middle.isUnreadable", json!(true), &["middle"]);
    first("tcp.routers.tcp.isUnreadable", json!(true), &["tcp"]);
    first("http.routers.usual.tls.listener", json!({"hostname": "a"}), &[]);
    first("http.routers.secure.tls.listener", json!({"hostname": "a"}), &["secure"]);
    let second =
        |path, expected| check_downgrade(path, json!(1), WireFormatVersion::SECOND, expected);
    second("http.serversTransports.t.future", &["t", "s"]);
    second("tls.options.default.future", &["default", "usual"]);
    second("tcp.services.s.future", &["s"]);
    second("udp.routers.udp.future", &["udp"]);
}

#[test]
fn new_field_at_default_value_does_not_fail_closed() {
    let closed = |introspection: bool| {
        let mut oidc = json!({"oidc": {"introspection": introspection}});
        let list = message(json!({"http": {"middlewares": {"m": oidc}}}));
        assert_eq!(
            remove_unknown(&mut oidc, ConfigObjectKind::Middleware, WireFormatVersion::FIRST).len(),
            1
        );
        downgrade(list.as_array().expect("a list"), WireFormatVersion::FIRST).closed_objects
    };
    assert_eq!(closed(false), [""; 0]);
    assert_eq!(closed(true), [r#"middleware "m@file": unknown field "oidc.introspection""#]);
}

#[test]
fn peer_cert_sans_round_trip_and_typed_sans_are_removed_for_older_format() {
    let typed = json!({"type": "URI", "value": "spiffe://org/web"});
    for (sans, is_known) in [(json!(["a.org"]), true), (json!(["a.org", typed]), false)] {
        let mut transport = json!({"peerCertSANs": sans});
        let decoded: config::dynamic::ServersTransport =
            decode_strict(&transport).expect("a transport");
        assert_eq!(json!(decoded), transport);
        let kind = ConfigObjectKind::ServersTransport;
        let removed = remove_unknown(&mut transport, kind, WireFormatVersion::SECOND);
        assert_eq!(removed.is_empty(), is_known);
    }
    let misspelled = json!([{"type": "URI", "future": "a"}]);
    check("http.serversTransports.t.peerCertSANs", misspelled, "future", &["weighted"]);
}

#[test]
fn new_balancing_options_fail_closed_on_older_data_nodes() {
    let check = |protocol: &str, option: &str, value: Value, closed_count: usize| {
        let path = format!("{protocol}.services.s.loadBalancer.{option}");
        let decode =
            |list| decode_providers(list, WireFormatVersion::CURRENT, None).expect("a list");
        let all = decode(message(with(site(), &path, value)));
        assert_eq!(all[0].diagnostics, [], "{path}");
        let written = encode_providers(&all);
        for format in [WireFormatVersion::FIRST, WireFormatVersion::SECOND] {
            assert_eq!(downgrade(&written, format).closed_objects.len(), closed_count, "{path}");
        }
        assert_eq!(decode(written.into()), all, "{path}");
    };
    for (protocol, key, scheme) in [("http", "url", "http://"), ("tcp", "address", "")] {
        let (host, srv) = (format!("{scheme}a:1"), format!("{scheme}_a._tcp.b:1"));
        check(protocol, "servers", json!([{key: host, "backup": false, "resolve": {}}]), 0);
        check(protocol, "servers", json!([{key: host, "backup": true}]), 1);
        check(protocol, "servers", json!([{key: host, "useClientPort": true}]), 1);
        check(protocol, "servers", json!([{key: host}, {key: srv, "resolve": {}}]), 1);
        check(protocol, "strategy", json!("first"), 1);
    }
    check("http", "outlierDetection", json!({}), 1);
    check("tcp", "servers", json!([{"address": "a:1", "weight": 0}]), 1);
    check("tcp", "sticky", json!({"destination": {}}), 1);
}
