//! Follows the references between the HTTP objects of the file provider.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::{HttpConfiguration, Middleware, ObjectMap, Router, Service};
use routing::compile::RuntimeStatus;

use super::reader::local_name;
use super::roles::FILE;

/// The kind of an object, and its name as a file writes it.
pub(super) type Id<'a> = (Kind, &'a str);

pub(super) fn changed_objects<'a>(
    old: &'a HttpConfiguration,
    new: &'a HttpConfiguration,
) -> BTreeSet<Id<'a>> {
    fn changed<'a, T: PartialEq>(
        kind: Kind,
        old: &'a ObjectMap<Arc<T>>,
        new: &'a ObjectMap<Arc<T>>,
    ) -> impl Iterator<Item = Id<'a>> {
        let changes = old.diff(new, |old, new| Arc::ptr_eq(old, new) || old == new);
        changes.into_iter().map(move |change| (kind, change.name.as_str()))
    }
    let (before, after) = (&old.servers_transports, &new.servers_transports);
    let transports = before.keys().chain(after.keys());
    let transports = transports.filter(|name| before.get(*name) != after.get(*name));
    changed(Kind::Router, &old.routers, &new.routers)
        .chain(changed(Kind::Service, &old.services, &new.services))
        .chain(changed(Kind::Middleware, &old.middlewares, &new.middlewares))
        .chain(transports.map(|name| (Kind::ServersTransport, name.as_str())))
        .collect()
}

/// Returns `objects` and everything that they lead to.
pub(super) fn reachable<'a>(
    http: &'a HttpConfiguration,
    objects: impl Iterator<Item = Id<'a>>,
) -> BTreeSet<Id<'a>> {
    let (mut pending, mut found) = (Vec::from_iter(objects), BTreeSet::new());
    while let Some((kind, name)) = pending.pop() {
        match kind {
            _ if !found.insert((kind, name)) => {}
            Kind::Router => pending.extend(http.routers.get(name).into_iter().flat_map(of_router)),
            Kind::Service => {
                pending.extend(http.services.get(name).into_iter().flat_map(of_service));
            }
            Kind::Middleware => {
                pending.extend(http.middlewares.get(name).into_iter().flat_map(of_middleware));
            }
            _ => {}
        }
    }
    found
}

/// Returns the routers that are among `objects`, or lead to one of them.
pub(super) fn routers_using<'a>(
    http: &'a HttpConfiguration,
    mut objects: BTreeSet<Id<'a>>,
) -> Vec<&'a str> {
    for _ in 0..DEPTH_MAX {
        let count = objects.len();
        for (name, service) in &http.services {
            if of_service(service).any(|id| objects.contains(&id)) {
                objects.insert((Kind::Service, name));
            }
        }
        for (name, middleware) in &http.middlewares {
            if of_middleware(middleware).any(|id| objects.contains(&id)) {
                objects.insert((Kind::Middleware, name));
            }
        }
        if objects.len() == count {
            break;
        }
    }
    let users = http.routers.iter().filter(|(name, router)| {
        of_router(router).chain([(Kind::Router, name.as_str())]).any(|id| objects.contains(&id))
    });
    users.map(|(name, _)| name.as_str()).collect()
}

/// Returns what the active routers refer to, unless they are skipped, and the objects of other
/// providers. An active router also has the middlewares of its entry points.
pub(super) fn active_references(
    runtime: &RuntimeStatus,
    is_skipped: impl Fn(&str) -> bool,
) -> impl Iterator<Item = Id<'_>> {
    let routers = runtime.routers.iter().filter(move |(name, _)| !is_skipped(name));
    let services = runtime.services.iter().filter(|(name, _)| !name.ends_with(FILE));
    let middlewares = runtime.middlewares.iter().filter(|(name, _)| !name.ends_with(FILE));
    (routers.flat_map(|(_, it)| of_router(&it.router)))
        .chain(services.flat_map(|(_, it)| of_service(&it.service)))
        .chain(middlewares.flat_map(|(_, it)| of_middleware(&it.middleware)))
}

fn of_router(router: &Arc<Router>) -> impl Iterator<Item = Id<'_>> {
    let middlewares = ids(Kind::Middleware, router.middlewares.iter().map(String::as_str));
    ids(Kind::Service, [router.service.as_str()]).chain(middlewares)
}

fn of_service(service: &Arc<Service>) -> impl Iterator<Item = Id<'_>> {
    let transport = service.load_balancer.as_ref().map(|it| it.servers_transport.as_str());
    ids(Kind::Service, service.children())
        .chain(ids(Kind::Middleware, service.all_middlewares()))
        .chain(ids(Kind::ServersTransport, transport))
}

fn of_middleware(middleware: &Arc<Middleware>) -> impl Iterator<Item = Id<'_>> {
    let members = middleware.chain_members().unwrap_or_default().iter().map(String::as_str);
    ids(Kind::Service, middleware.referenced_service()).chain(ids(Kind::Middleware, members))
}

fn ids<'a>(kind: Kind, names: impl IntoIterator<Item = &'a str>) -> impl Iterator<Item = Id<'a>> {
    names.into_iter().map(move |name| (kind, local_name(name)))
}

/// Each level takes a pass over all objects. Those of a site are at most four deep.
const DEPTH_MAX: usize = 6;
