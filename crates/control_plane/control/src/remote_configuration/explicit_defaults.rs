//! Defaults that an exported object spells out.
//!
//! Control nodes hash these bytes and vote on them, so nodes of all supported releases must write the
//! same, even where every reader would choose that default itself.

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Compress, Crowdsec, GeoblockFile, Ldap, ServersTransport};
use config::wire_format::objects_mut;
use serde::Deserialize;
use serde_json::{Map, Value};

/// Adds these defaults to the objects for data nodes.
pub fn write_explicit_defaults(providers: &mut [Value]) {
    for transport in all_objects_mut(providers, ConfigObjectKind::ServersTransport) {
        transport.entry(MAX_IDLE_FIELD).or_insert(ServersTransport::DEFAULT_IDLE_CONNS_MAX.into());
    }
    write_encodings(providers);
    write_enabled(providers);
    write_ldap_allowlists(providers);
}

/// Writes these options in the form in which control nodes compare them for drift.
pub(super) fn normalize(providers: &mut [Value]) {
    for transport in all_objects_mut(providers, ConfigObjectKind::ServersTransport) {
        transport.retain(|option, value| option != MAX_IDLE_FIELD || *value != 0);
    }
    write_encodings(providers);
    write_enabled(providers);
    write_ldap_allowlists(providers);
}

fn write_encodings(providers: &mut [Value]) {
    for middleware in all_objects_mut(providers, ConfigObjectKind::Middleware) {
        if let Some(Value::Object(options)) = middleware.get_mut("compress") {
            options.entry("encodings").or_insert_with(|| Value::from_iter(Compress::ENCODINGS));
        }
    }
}

/// Writes whether a filter runs, which otherwise follows from its other options.
fn write_enabled(providers: &mut [Value]) {
    for middleware in all_objects_mut(providers, ConfigObjectKind::Middleware) {
        for (kind, options) in middleware {
            let is_enabled = match kind.as_str() {
                "crowdsec" => Crowdsec::deserialize(&*options).map(|it| it.is_enabled()),
                "geoblockFile" => GeoblockFile::deserialize(&*options).map(|it| it.is_enabled()),
                _ => continue,
            };
            if let (Ok(is_enabled), Value::Object(options)) = (is_enabled, options) {
                options.entry("enabled").or_insert(is_enabled.into());
            }
        }
    }
}

/// Writes an unset list as `[]`.
fn write_ldap_allowlists(providers: &mut [Value]) {
    for middleware in all_objects_mut(providers, ConfigObjectKind::Middleware) {
        if let Some(Value::Object(options)) = middleware.get_mut("ldap") {
            for name in Ldap::ALLOWLISTS {
                options.entry(name).or_insert(Value::Array(Vec::new()));
            }
        }
    }
}

fn all_objects_mut(
    providers: &mut [Value],
    kind: ConfigObjectKind,
) -> impl Iterator<Item = &mut Map<String, Value>> {
    let sections = providers.iter_mut().filter_map(move |provider| objects_mut(provider, kind));
    sections.flat_map(|named| named.values_mut()).filter_map(Value::as_object_mut)
}

const MAX_IDLE_FIELD: &str = "maxIdleConnsPerHost";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[track_caller]
    fn check(rewrite: fn(&mut [Value]), section: &str, object: Value, expected: Value) {
        let providers = |it: Value| [json!({"configuration": {"http": {section: {"a": it}}}})];
        let mut written = providers(object);
        rewrite(&mut written);
        assert_eq!(written, providers(expected));
    }

    #[test]
    fn exported_transport_defaults_to_200_max_idle_connections_unless_set() {
        let check =
            |it, expected| check(write_explicit_defaults, "serversTransports", it, expected);
        check(json!({}), json!({MAX_IDLE_FIELD: 200}));
        check(json!({MAX_IDLE_FIELD: 0}), json!({MAX_IDLE_FIELD: 0}));
    }

    #[test]
    fn exported_compress_middleware_lists_gzip_br_zstd_if_encodings_are_unset() {
        let listed = json!({"compress": {"encodings": ["gzip", "br", "zstd"]}});
        check(write_explicit_defaults, "middlewares", json!({"compress": {}}), listed);
    }

    #[test]
    fn exported_crowdsec_says_whether_it_is_enabled() {
        let check = |it, expected| check(write_explicit_defaults, "middlewares", it, expected);
        check(json!({"crowdsec": {}}), json!({"crowdsec": {"enabled": false}}));
        let enabled = json!({"crowdsec": {"crowdsecLapiKey": "a", "enabled": true}});
        check(json!({"crowdsec": {"crowdsecLapiKey": "a"}}), enabled);
    }

    #[test]
    fn unset_ldap_allowlists_are_written_as_empty_lists() {
        let listed = json!({"ldap": {"allowedGroups": [], "allowedUsers": []}});
        check(normalize, "middlewares", json!({"ldap": {}}), listed.clone());
        check(write_explicit_defaults, "middlewares", json!({"ldap": {}}), listed);
    }

    #[test]
    fn normalize_drops_zero_max_idle_conns_and_fills_in_default_compress_encodings() {
        check(normalize, "serversTransports", json!({MAX_IDLE_FIELD: 0}), json!({}));
        check(
            normalize,
            "serversTransports",
            json!({MAX_IDLE_FIELD: 3}),
            json!({MAX_IDLE_FIELD: 3}),
        );
        let listed = json!({"compress": {"encodings": ["gzip", "br", "zstd"]}});
        check(normalize, "middlewares", json!({"compress": {}}), listed);
    }
}
