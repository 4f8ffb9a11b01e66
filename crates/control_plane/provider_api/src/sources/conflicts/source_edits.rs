//! Applies the resolution of conflicts to one source.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::{ConfigObjectKind as Kind, RejectedObject, WrittenAccess};
use config::dynamic::{Configuration, Middleware, Respond, TcpIpAllowList, TcpMiddleware};

use super::definitions::content;
use super::protocol::{Protocol, RouterMatch};
use super::references::{local_name, references, references_mut};
use crate::sources::SourceState;

/// The changes to a source. Objects are listed by the names that it has written.
#[derive(Default)]
pub(super) struct SourceEdits<'a> {
    /// The generated names of its objects. Its own references follow them.
    pub(super) renames: NameMap,
    /// The HTTP routers among those that it loses altogether.
    pub(super) omitted_routers: Vec<&'a str>,
    /// The routers that lead to another service than their reference would.
    pub(super) router_services: NameMap,
    /// The services that it defines under a further name too.
    pub(super) copies: Vec<(Kind, &'a str, String)>,
    /// The middleware names under which it gets a definition that denies all requests.
    pub(super) denials: Vec<(Kind, &'a str)>,
    /// The HTTP services that take another source's list of middlewares.
    pub(super) service_middlewares: Vec<(&'a str, Vec<String>)>,
    /// The services that lose their servers.
    pub(super) withheld: Vec<(Protocol, &'a str)>,
    pub(super) matches: Vec<(Protocol, &'a str, RouterMatch)>,
    /// The invalid routers that no last known good version may replace.
    pub(super) closed: Vec<(Kind, &'a str)>,
    /// The renamed routers that fail closed, because an earlier file may be meant to override them,
    /// or because they may be stale copies.
    pub(super) doubtful_routers: Vec<(Kind, &'a str)>,
    pub(super) diagnostics: Vec<Diagnostic>,
}

impl SourceEdits<'_> {
    /// Returns `None` if nothing changes. Objects that stay the same keep their allocation.
    pub(super) fn apply(&self, state: &SourceState, provider: &str) -> Option<SourceState> {
        // Every other change comes with one of these.
        if self.renames.0.is_empty()
            && self.copies.is_empty()
            && self.service_middlewares.is_empty()
            && self.withheld.is_empty()
        {
            return None;
        }
        let mut content = content(state).clone();
        let mut state = state.clone();
        self.edit_objects(&mut content.configuration, provider);
        for rejected in content.rejected.iter_mut().chain(&mut state.hidden_objects) {
            self.edit_rejected(rejected, provider);
        }
        for diagnostic in &mut content.diagnostics {
            if let Some((kind, name)) = diagnostic.dynamic_object()
                && let Some(new) = self.renames.get(kind, name)
            {
                diagnostic.object = Some((kind, new).into());
            }
        }
        for &(kind, name) in &self.doubtful_routers {
            content.fail_closed(kind, self.renames.get(kind, name).unwrap_or(name));
        }
        for &(kind, name) in &self.denials {
            insert_denial(&mut content.configuration, kind, name);
        }
        content.diagnostics.extend_from_slice(&self.diagnostics);
        state.last_good = state.last_good.as_ref().map(|_| Arc::new(content));
        Some(state)
    }

    /// Returns the name that a reference of the object `owner` gets, unless it stays as written.
    pub(super) fn new_target(
        &self,
        (owner_kind, owner): (Kind, &str),
        (kind, reference): (Kind, &str),
        provider: &str,
    ) -> Option<&str> {
        let name = local_name(reference, provider)?;
        let dedicated = self.router_services.get(owner_kind, owner);
        let dedicated = dedicated.filter(|_| Protocol::of_service(kind).is_some());
        dedicated.or_else(|| self.renames.get(kind, name))
    }

    /// Points an object's references at the generated names.
    pub(super) fn rebind(&self, objects: &mut Configuration, owner: (Kind, &str), provider: &str) {
        let written = references(objects, owner.0, owner.1).unwrap_or_default();
        let targets =
            written.iter().map(|(kind, it)| self.new_target(owner, (*kind, it), provider));
        let targets = Vec::from_iter(targets);
        if targets.iter().all(Option::is_none) {
            return;
        }
        let written = references_mut(objects, owner.0, owner.1).unwrap_or_default();
        for ((_, reference), target) in written.into_iter().zip(targets) {
            if let Some(target) = target {
                target.clone_into(reference);
            }
        }
    }

    fn edit_rejected(&self, rejected: &mut RejectedObject, provider: &str) {
        if self.closed.contains(&(rejected.kind, rejected.name.as_str())) {
            rejected.access = WrittenAccess::Invalid;
        }
        if let Some(valid_part) = &mut rejected.valid_part {
            self.edit_objects(Arc::make_mut(valid_part), provider);
        }
        if let WrittenAccess::Readable(object) = &mut rejected.access {
            self.edit_objects(Arc::make_mut(object), provider);
        }
        if let Some(new) = self.renames.get(rejected.kind, &rejected.name) {
            new.clone_into(&mut rejected.name);
        }
    }

    fn edit_objects(&self, objects: &mut Configuration, provider: &str) {
        for kind in Kind::ALL {
            for name in Vec::from_iter(objects.names(kind).into_iter().cloned()) {
                self.rebind(objects, (kind, &name), provider);
            }
        }
        for (name, listed) in &self.service_middlewares {
            if let Some(service) = objects.http.services.get_mut(name) {
                Arc::make_mut(service).middlewares.clone_from(listed);
            }
        }
        for &(protocol, service) in &self.withheld {
            protocol.remove_servers(objects, service);
        }
        for (protocol, router, new) in &self.matches {
            protocol.set_match(objects, router, new);
        }
        for router in &self.omitted_routers {
            objects.remove(Kind::Router, router);
        }
        let written = objects.clone();
        for (&kind, renames) in &self.renames.0 {
            for (old, new) in renames {
                objects.remove(kind, old);
                copy_as(objects, new, &written, (kind, old));
            }
        }
        for (kind, old, new) in &self.copies {
            copy_as(objects, new, &written, (*kind, old));
        }
    }
}

/// A name for each of some objects.
#[derive(Default)]
pub(super) struct NameMap(BTreeMap<Kind, HashMap<String, String>>);

impl NameMap {
    pub(super) fn get(&self, kind: Kind, object: &str) -> Option<&str> {
        self.0.get(&kind)?.get(object).map(String::as_str)
    }

    pub(super) fn insert(&mut self, kind: Kind, object: &str, name: String) {
        self.0.entry(kind).or_default().insert(object.to_owned(), name);
    }
}

/// Returns the name that a source has written for an object with a generated name.
pub(in crate::sources) fn written_name(generated: &str) -> &str {
    generated.split_once('~').map_or(generated, |(written, _)| written)
}

/// Copies an object of `from`, if it is there, under a new name.
fn copy_as(into: &mut Configuration, new: &str, from: &Configuration, (kind, old): (Kind, &str)) {
    macro_rules! copy_in {
        ($section:ident.$map:ident) => {
            if let Some(object) = from.$section.$map.get(old) {
                into.$section.$map.insert(new.to_owned(), object.clone());
            }
        };
    }
    match kind {
        Kind::Router => copy_in!(http.routers),
        Kind::Service => copy_in!(http.services),
        Kind::Middleware => copy_in!(http.middlewares),
        Kind::ServersTransport => copy_in!(http.servers_transports),
        Kind::TcpRouter => copy_in!(tcp.routers),
        Kind::TcpService => copy_in!(tcp.services),
        Kind::TcpMiddleware => copy_in!(tcp.middlewares),
        Kind::TcpServersTransport => copy_in!(tcp.servers_transports),
        Kind::UdpRouter => copy_in!(udp.routers),
        Kind::UdpService => copy_in!(udp.services),
        Kind::TlsOptions => copy_in!(tls.options),
        Kind::TlsStore | Kind::Certificate => {}
    }
}

/// Adds a middleware that denies all requests. It is valid on purpose: a node would replace a
/// missing or invalid one with its last known good version, which is one of those in conflict.
fn insert_denial(objects: &mut Configuration, kind: Kind, name: &str) {
    if kind == Kind::Middleware {
        let body = "404 page not found\n".to_owned();
        let respond = Some(Respond { status: 404, body, ..Respond::default() });
        let denial = Middleware { respond, ..Middleware::default() };
        objects.http.middlewares.insert(name.to_owned(), Arc::new(denial));
    } else {
        // No connection comes from the broadcast address.
        let ip_allow_list = Some(TcpIpAllowList {
            source_range: vec!["255.255.255.255".into()],
            ..Default::default()
        });
        let denial = TcpMiddleware { ip_allow_list, ..TcpMiddleware::default() };
        objects.tcp.middlewares.insert(name.to_owned(), denial);
    }
}
