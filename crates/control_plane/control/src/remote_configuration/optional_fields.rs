//! Fields that travel outside their objects, in a provider's `optional` list.
//!
//! A data node closes the routers of an object with an unknown field, but only reports an unknown
//! entry of this list. So a provider can set a new field for a resource that has not changed, and
//! the resource stays in service during a rolling upgrade.
//!
//! Control nodes hash the list and vote on it, so a field cannot move back into its object.

use serde_json::{Value, json};

/// The field of a provider that lists the moved fields, each as its path and value.
pub(super) const OPTIONAL_FIELDS_KEY: &str = "optional";

/// Moves the optional fields out of the objects that [`super::encode_providers`] wrote.
pub fn detach_optional_fields(providers: &mut [Value]) {
    for provider in providers {
        let mut detached = Vec::new();
        for pattern in PATTERNS {
            let pattern: Vec<&str> = pattern.split('.').collect();
            detach(&mut provider["configuration"], &pattern, &mut Vec::new(), &mut detached);
        }
        if !detached.is_empty() {
            provider[OPTIONAL_FIELDS_KEY] = detached.into();
        }
    }
}

/// Gives the routers of a provider a [flat priority](super::flat_priorities). Their own ones become
/// optional fields.
pub(super) fn substitute_priority(provider: &mut Value, priority: i64) {
    let mut fields = provider[OPTIONAL_FIELDS_KEY].as_array().cloned().unwrap_or_default();
    let routers =
        provider.pointer_mut("/configuration/http/routers").and_then(Value::as_object_mut);
    for (name, router) in routers.into_iter().flatten() {
        let own = std::mem::replace(&mut router["priority"], priority.into());
        fields.push(json!([["http", "routers", name, "priority"], own.as_i64().unwrap_or(0)]));
    }
    provider[OPTIONAL_FIELDS_KEY] = fields.into();
}

fn detach(value: &mut Value, pattern: &[&str], path: &mut Vec<String>, found: &mut Vec<Value>) {
    let children: Vec<(String, &mut Value)> = match (pattern, value) {
        ([field], Value::Object(fields)) => {
            if let Some(value) = fields.remove(*field) {
                let path = [path.as_slice(), &[(*field).to_owned()]].concat();
                found.push(json!([path, value]));
            }
            return;
        }
        (["*", ..], Value::Object(named)) => {
            named.iter_mut().map(|(name, it)| (name.clone(), it)).collect()
        }
        (["*", ..], Value::Array(items)) => {
            items.iter_mut().enumerate().map(|(index, it)| (index.to_string(), it)).collect()
        }
        ([field, ..], value) => {
            value.get_mut(*field).map(|it| ((*field).to_owned(), it)).into_iter().collect()
        }
        ([], _) => return,
    };
    for (key, child) in children {
        path.push(key);
        detach(child, &pattern[1..], path, found);
        path.pop();
    }
}

/// Puts the fields back. Returns the paths of those that only a later release knows.
pub(super) fn attach(configuration: &mut Value, fields: Vec<(Vec<String>, Value)>) -> Vec<String> {
    let mut unknown = Vec::new();
    for (mut path, value) in fields {
        let is_match = |pattern: &&str| {
            pattern.split('.').count() == path.len()
                && pattern.split('.').zip(&path).all(|(wanted, key)| wanted == "*" || wanted == key)
        };
        if !PATTERNS.iter().chain([&PRIORITY_PATTERN]).any(is_match) {
            unknown.push(path.join("."));
            continue;
        }
        let field = path.pop().unwrap_or_default();
        let owner = path.iter().try_fold(&mut *configuration, |value, key| match value {
            Value::Array(items) => items.get_mut(key.parse::<usize>().ok()?),
            other => other.get_mut(key.as_str()),
        });
        if let Some(Value::Object(owner)) = owner {
            owner.insert(field, value);
        }
    }
    unknown
}

/// A new entry must not decide access, because a data node that does not know it serves the object
/// without it. Every supported release knows `hostRank`, `hostNamespace` and `ownPriority`, which
/// carry the [order of routes](super::flat_priorities).
const PATTERNS: &[&str] = &[
    "http.middlewares.*.inFlightReq.limitGroup",
    "http.middlewares.*.rateLimit.limitGroup",
    "http.middlewares.*.retry.intervalIsMinimum",
    "http.middlewares.*.retry.retryUnanswered",
    "http.middlewares.*.*.collectionScope",
    "http.routers.*.hostNamespace",
    "http.routers.*.hostRank",
    "http.routers.*.ownPriority",
    "http.routers.*.respondingTimeouts",
    "http.serversTransports.*.forwardingTimeouts.attemptTimeout",
    "http.serversTransports.*.forwardingTimeouts.readTimeout",
    "http.serversTransports.*.forwardingTimeouts.writeTimeout",
    "http.services.*.loadBalancer.servers.*.isTerminating",
    "http.services.*.loadBalancer.servers.*.zone",
    "http.services.*.loadBalancer.sticky.cookie.maxLife",
    "http.services.*.mirroring.mirrors.*.fraction",
    "http.services.*.weighted.sticky.cookie.maxLife",
    "tcp.services.*.loadBalancer.servers.*.zone",
    "udp.services.*.loadBalancer.servers.*.zone",
];

const PRIORITY_PATTERN: &str = "http.routers.*.priority";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{WireFormatVersion, decode_providers};

    fn providers(http: Value) -> Vec<Value> {
        vec![json!({"provider": "gateway", "configuration": {"http": http}})]
    }

    fn with_every_optional_field() -> Vec<Value> {
        let sticky = json!({"sticky": {"cookie": {"maxLife": "1h"}}});
        let mirror = json!({"name": "a", "fraction": {"numerator": 1, "denominator": 1000}});
        let timeouts = json!({"attemptTimeout": "1s", "readTimeout": "2s", "writeTimeout": "3s"});
        let zoned = json!({"loadBalancer": {"servers": [{"zone": "east"}]}});
        let mut all = providers(json!({
            "routers": {"a.b/~": {"rule": "Path(`/`)", "respondingTimeouts": {"writeTimeout": "1s"}, "hostRank": 1, "hostNamespace": "shop", "ownPriority": 1}},
            "middlewares": {
                "m": {"retry": {"intervalIsMinimum": true, "retryUnanswered": true}},
                "n": {"inFlightReq": {"limitGroup": "a"}},
                "o": {"rateLimit": {"limitGroup": "b"}},
                "p": {"waf": {"collectionScope": {"name": "shop"}}},
            },
            "serversTransports": {"t": {"forwardingTimeouts": timeouts}},
            "services": {
                "a": {"loadBalancer": sticky},
                "b": {"weighted": sticky},
                "c": {"mirroring": {"mirrors": [mirror]}},
                "d": zoned,
                "e": {"loadBalancer": {"servers": [{"isTerminating": true}]}},
            },
        }));
        for protocol in ["tcp", "udp"] {
            all[0]["configuration"][protocol] = json!({"services": {"d": zoned}});
        }
        all
    }

    #[test]
    fn detached_fields_are_restored_by_the_decoder() {
        let mut detached = with_every_optional_field();
        detach_optional_fields(&mut detached);
        assert_eq!(detached[0][OPTIONAL_FIELDS_KEY].as_array().map(Vec::len), Some(PATTERNS.len()));
        let read = |all: Vec<Value>| decode_providers(all.into(), WireFormatVersion::CURRENT, None);
        let whole = read(with_every_optional_field()).expect("a list");
        assert!(whole[0].diagnostics.is_empty(), "{:?}", whole[0].diagnostics);
        assert_eq!(read(detached), Ok(whole));
    }

    #[test]
    fn substituted_priority_is_undone_by_the_decoder() {
        let own = providers(json!({"routers": {"a": {"rule": "Path(`/`)", "hostRank": 255}}}));
        let mut sent = own.clone();
        detach_optional_fields(&mut sent);
        substitute_priority(&mut sent[0], 70);
        assert_eq!(sent[0]["configuration"]["http"]["routers"]["a"]["priority"], 70);
        let read = |all: Vec<Value>| decode_providers(all.into(), WireFormatVersion::CURRENT, None);
        assert_eq!(read(sent), read(own));
    }

    #[test]
    fn unknown_optional_field_warns_without_failing_closed() {
        let mut all = providers(json!({"routers": {"a": {"rule": "Path(`/`)"}}}));
        all[0][OPTIONAL_FIELDS_KEY] = json!([[["http", "routers", "a", "later"], 1]]);
        let read = decode_providers(all.into(), WireFormatVersion::CURRENT, None).expect("a list");
        assert_eq!((read[0].diagnostics.len(), read[0].unsupported.len()), (1, 0));
    }

    #[test]
    fn access_restrictions_are_never_optional_fields() {
        let options = json!({"options": {"default": {"clientAuth": {"crls": ["revoked"]}}}});
        let mut all = vec![json!({"provider": "file", "configuration": {"tls": options}})];
        let before = all.clone();
        detach_optional_fields(&mut all);
        assert_eq!(all, before);
    }
}
