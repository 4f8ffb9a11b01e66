//! The objects of all files, as references reach them once the conflicts are resolved.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Configuration;
use config::protection::{Definition, Protection, ProtectionModel, RouterView};
use util::url::{UrlParts, split_host_port};

use super::definitions::find_rejected;
use super::protocol::{HTTP, Protocol};
use super::references::{local_name, references};
use super::resolution::Resolution;

/// One file's view of all objects. It records the names that it looks up.
#[derive(Clone, Copy)]
pub(super) struct ResolvedFile<'r, 'a> {
    pub(super) resolution: &'r Resolution<'a>,
    pub(super) consulted: &'r RefCell<HashSet<(Kind, String)>>,
    pub(super) source: usize,
}

/// Where the requests of a service go.
#[derive(Default)]
pub(super) struct Destinations {
    pub(super) known: BTreeSet<Destination>,
    /// Whether a missing or unreadable service hides some.
    pub(super) is_incomplete: bool,
}

impl Destinations {
    /// Returns `true` for `noop@internal`. With access control, such a router blocks requests that
    /// would otherwise reach its site's servers.
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Destination {
    Server(String),
    /// A service with the file that defines it. The servers of another provider are not known here.
    Service(String, Option<usize>),
}

impl<'a> ResolvedFile<'_, 'a> {
    /// Returns the file whose definition a name of this provider means.
    pub(super) fn owner(&self, kind: Kind, name: &str) -> Option<usize> {
        self.consulted.borrow_mut().insert((kind, name.to_owned()));
        match self.resolution.edits[self.source].renames.get(kind, name) {
            Some(_) => Some(self.source),
            None => self.resolution.definitions.first_source(kind, name),
        }
    }

    /// Returns a router of this file, as far as it can be read.
    pub(super) fn router(&self, protocol: Protocol, name: &str) -> RouterView<'a> {
        RouterView::find(self.objects(protocol.router, name), protocol.router, name).unwrap_or_else(
            || protocol.router_view(self.resolution.definitions.states[self.source], name),
        )
    }

    /// Returns the guards and filters of a router of this file, without those of its parents.
    pub(super) fn protection_of(&self, protocol: Protocol, name: &str) -> Protection {
        let definitions = &self.resolution.definitions;
        let qualified = definitions.scope(self.source).qualify(name);
        let mut protection = self.router_protection(&qualified, self.router(protocol, name));
        // Neither an unknown service nor the built-in TLS options are a sign of a guard.
        protection.checks.retain(|check| match check.kind {
            Kind::Service if !check.is_resolved() => false,
            Kind::TlsOptions if check.name == DEFAULT_OPTIONS => {
                self.owner(check.kind, DEFAULT_OPTIONS).is_some()
            }
            _ => true,
        });
        protection
    }

    pub(super) fn destinations(&self, protocol: Protocol, service: &'a str) -> Destinations {
        let (kind, mut found) = (protocol.service, Destinations::default());
        let mut pending = vec![(*self, service)];
        while let Some((user, reference)) = pending.pop() {
            let name = local_name(reference, self.resolution.definitions.provider);
            let owner = name.and_then(|name| user.owner(kind, name));
            let name = name.unwrap_or(reference);
            if reference == NO_SERVICE
                || !found.known.insert(Destination::Service(name.to_owned(), owner))
                || name.contains('@')
            {
                continue;
            }
            let file = owner.map(|source| Self { source, ..*self });
            let file = file.map(|file| (file, file.objects(kind, name)));
            let Some((file, objects)) = file.filter(|(_, it)| it.contains(kind, name)) else {
                found.is_incomplete = true;
                continue;
            };
            let servers = server_addresses(objects, protocol, name);
            let mut children = references(objects, kind, name).unwrap_or_default();
            children.retain(|(child_kind, _)| *child_kind == kind);
            let state = self.resolution.definitions.states[file.source];
            found.is_incomplete |= find_rejected(state, kind, name).is_some() && servers.is_empty();
            found.known.extend(servers.into_iter().map(Destination::Server));
            pending.extend(children.into_iter().map(|(_, child)| (file, child.as_str())));
        }
        found
    }

    /// Returns the objects that hold this file's definition of a name, which may be invalid.
    fn objects(&self, kind: Kind, name: &str) -> &'a Configuration {
        let definitions = &self.resolution.definitions;
        let rejected = find_rejected(definitions.states[self.source], kind, name);
        rejected.and_then(|it| it.access.readable()).unwrap_or(definitions.objects(self.source))
    }
}

impl ProtectionModel for ResolvedFile<'_, '_> {
    fn find<'a>(
        &'a self,
        kind: Kind,
        name: &'a str,
        scope: Option<usize>,
    ) -> Option<Definition<'a>> {
        let key = local_name(name, self.resolution.definitions.provider)?;
        let user = Self { source: scope.unwrap_or(self.source), ..*self };
        let owner = Self { source: user.owner(kind, key)?, ..*self };
        Some(Definition { objects: owner.objects(kind, key), key, scope: Some(owner.source) })
    }
}

/// Returns the host and port of each server of a load balancer, or the URL of its Unix socket.
fn server_addresses(objects: &Configuration, protocol: Protocol, service: &str) -> Vec<String> {
    let urls: Vec<&String> = if protocol == HTTP {
        let balancer = objects.http.services.get(service).and_then(|it| it.load_balancer.as_ref());
        balancer.iter().flat_map(|it| &it.servers).map(|server| &server.url).collect()
    } else {
        let balancer = objects.tcp.services.get(service).and_then(|it| it.load_balancer.as_ref());
        balancer.iter().flat_map(|it| &it.servers).map(|server| &server.address).collect()
    };
    let address = |url: &String| {
        let parts = UrlParts::split(url);
        let Some(scheme) = parts.scheme.filter(|_| !parts.authority.is_empty()) else {
            return url.to_lowercase();
        };
        let (host, port) = split_host_port(parts.host_port());
        let default_port = if scheme.eq_ignore_ascii_case("https") { "443" } else { "80" };
        format!("{}:{}", host.to_lowercase(), port.unwrap_or(default_port))
    };
    urls.into_iter().map(address).collect()
}

const DEFAULT_OPTIONS: &str = "default";
const NO_SERVICE: &str = "noop@internal";
