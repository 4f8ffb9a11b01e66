//! hot path
//!
//! Cache of serialized JSON members that many requests share: route, entry point and host.

use std::sync::Arc;

use http::Version;

use super::AccessLogFieldSet;
use super::field_format::split_host_port;
use super::json_fields::JsonFieldWriter;
use crate::{AccessRecord, ClientRecord, RouteRecord};

/// Direct-mapped cache of recently seen routes.
pub(super) struct RouteCache {
    slots: Box<[CachedRoute]>,
    /// Scratch slot for uncacheable routes.
    scratch: CachedRoute,
}

/// The serialized members of a route.
#[derive(Default)]
pub(super) struct CachedRoute {
    key: Key,
    /// The members from `RequestProtocol` to `ServiceURL`.
    pub(super) route_json: Vec<u8>,
    /// The entry point and the constant members that follow it.
    pub(super) entry_point_json: Vec<u8>,
    /// Host of the last request. Most routes have only one.
    pub(super) host: CachedHost,
}

/// The serialized members of a host. Empty if there is no host.
#[derive(Default)]
pub(super) struct CachedHost {
    /// The host as sent by the client.
    authority: Vec<u8>,
    pub(super) address_json: Vec<u8>,
    pub(super) name_json: Vec<u8>,
    pub(super) port_json: Vec<u8>,
}

/// Cache key of a route. Names are compared by pointer, which is sound because the key holds
/// references to them.
#[derive(Default)]
struct Key {
    version: Version,
    is_secure: bool,
    /// Entry point, router, service and server.
    names: [Option<Arc<str>>; 4],
}

impl Default for RouteCache {
    fn default() -> Self {
        Self {
            slots: (0..SLOT_COUNT).map(|_| CachedRoute::default()).collect(),
            scratch: CachedRoute::default(),
        }
    }
}

impl RouteCache {
    /// Returns the serialized members for a request's route and host.
    #[inline]
    pub(super) fn get_or_insert(
        &mut self,
        client: &ClientRecord<'_>,
        record: &AccessRecord,
        fields: AccessLogFieldSet,
    ) -> &CachedRoute {
        let host = record.request.host.as_ref().map_or(&b""[..], |host| host.as_bytes());
        let is_cacheable = record.retry_count == 0
            && record.route.child_routers.is_empty()
            && host.len() <= HOST_BYTES_MAX;
        let route = match is_cacheable {
            true => &mut self.slots[slot_index(record)],
            false => &mut self.scratch,
        };
        if !is_cacheable || !route.key.matches(client, record) {
            route.rebuild(client, record, fields);
        }
        if route.host.authority != host {
            route.host.rebuild(host, fields);
        }
        route
    }
}

impl CachedRoute {
    fn rebuild(
        &mut self,
        client: &ClientRecord<'_>,
        record: &AccessRecord,
        fields: AccessLogFieldSet,
    ) {
        let Self { key, route_json, entry_point_json, .. } = self;
        *key = Key {
            version: record.request.version,
            is_secure: client.tls.is_some(),
            names: route_names(client, record).map(Option::<&Arc<str>>::cloned),
        };
        route_json.clear();
        JsonFieldWriter { out: route_json, fields }.route(client, record);
        entry_point_json.clear();
        JsonFieldWriter { out: entry_point_json, fields }.entry_point(client);
        entry_point_json.extend_from_slice(b",\"level\":\"info\",\"msg\":\"\"");
    }
}

impl CachedHost {
    fn rebuild(&mut self, host: &[u8], fields: AccessLogFieldSet) {
        if self.authority.len() > HOST_BYTES_MAX {
            *self = Self::default();
        }
        let Self { authority, address_json, name_json, port_json } = self;
        authority.clear();
        authority.extend_from_slice(host);
        address_json.clear();
        name_json.clear();
        port_json.clear();
        if !host.is_empty() {
            let parts = split_host_port(host);
            JsonFieldWriter { out: address_json, fields }.host_address(host);
            JsonFieldWriter { out: name_json, fields }.host_name(parts.0);
            JsonFieldWriter { out: port_json, fields }.host_port(parts.1);
        }
    }
}

impl Key {
    fn matches(&self, client: &ClientRecord<'_>, record: &AccessRecord) -> bool {
        let is_same = |(cached, name): (&Option<Arc<str>>, _)| {
            name_pointer(cached.as_ref()) == name_pointer(name)
        };
        self.version == record.request.version
            && self.is_secure == client.tls.is_some()
            && self.names.iter().zip(route_names(client, record)).all(is_same)
    }
}

fn route_names<'a>(
    client: &ClientRecord<'a>,
    record: &'a AccessRecord,
) -> [Option<&'a Arc<str>>; 4] {
    let RouteRecord { router, service, server, .. } = &record.route;
    let router = router.as_ref().map(|router| &router.name);
    [Some(client.entry_point), router, service.as_ref(), server.as_ref()]
}

fn name_pointer(name: Option<&Arc<str>>) -> usize {
    name.map_or(0, |name| name.as_ptr().addr())
}

/// Returns the cache slot of a route.
fn slot_index(record: &AccessRecord) -> usize {
    let router = record.route.router.as_ref().map(|router| &router.name);
    let (router, server) = (name_pointer(router), name_pointer(record.route.server.as_ref()));
    let mixed = (router ^ server.rotate_left(16)) as u64;
    (mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_COUNT.ilog2())) as usize
}

/// Longer hosts are not cached, because clients control them and may send a megabyte. DNS names
/// have at most 253 bytes.
const HOST_BYTES_MAX: usize = 300;
/// Number of cache slots. Must be a power of two.
const SLOT_COUNT: usize = 32;

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::MatchedRouterRecord;
    use crate::access_log::tests::{Client, record};

    #[test]
    fn long_hostnames_are_not_retained_in_cache() {
        let mut routes = RouteCache::default();
        let client = Client::default();
        for host in ["a".repeat(1 << 20), "b".repeat(1 << 20), "short".to_owned()] {
            for retries in [0, 1] {
                let mut record = record();
                record.request.host = Some(HeaderValue::try_from(&host).expect("a value"));
                record.retry_count = retries;
                let route =
                    routes.get_or_insert(&client.record(), &record, AccessLogFieldSet::new(true));
                assert!(route.host.address_json.ends_with(&[host.as_bytes(), b"\""].concat()));
            }
        }
        let held = |route: &CachedRoute| {
            route.host.authority.capacity() + route.host.address_json.capacity()
        };
        let held: usize = routes.slots.iter().chain([&routes.scratch]).map(held).sum();
        assert!(held < 10_000, "{held} bytes are held");
    }

    #[test]
    fn cached_json_fields_are_correct_per_route() {
        let mut routes = RouteCache::default();
        let client = Client::default();
        let mut check = |names: [&Arc<str>; 3], host: &'static str, retries, expected: String| {
            let mut record = record();
            let [name, service, server] = names.map(Arc::clone);
            let router = Some(MatchedRouterRecord { name, service: Arc::clone(&service) });
            let (service, server) = (Some(service), Some(server));
            record.route = RouteRecord { router, child_routers: Vec::new(), service, server };
            record.request.host = Some(HeaderValue::from_static(host));
            record.retry_count = retries;
            let route =
                routes.get_or_insert(&client.record(), &record, AccessLogFieldSet::new(true));
            let written =
                [&route.host.address_json, &route.route_json].map(|it| String::from_utf8_lossy(it));
            assert_eq!(written.concat(), expected);
        };
        // More than there are places.
        let names: Vec<Arc<str>> =
            (0..SLOT_COUNT * 2).map(|name| name.to_string().into()).collect();
        for _ in 0..2 {
            for (at, name) in names.iter().enumerate() {
                let next = &names[(at + 1) % names.len()];
                for (host, retries) in [("a", 0), ("b", 0), ("b", 2), ("", 0)] {
                    let address = match host {
                        "" => String::new(),
                        host => format!(",\"RequestAddr\":\"{host}\""),
                    };
                    let expected = format!(
                        "{address},\"RequestProtocol\":\"HTTP/1.1\",\"RequestScheme\":\"http\",\
                         \"RetryAttempts\":{retries},\"RouterName\":\"{name}\",\
                         \"ServiceAddr\":\"{next}\",\"ServiceName\":\"{name}\",\
                         \"ServiceURL\":\"{next}\""
                    );
                    check([name, name, next], host, retries, expected);
                }
            }
        }
    }
}
