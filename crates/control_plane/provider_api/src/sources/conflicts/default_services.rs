//! Splits a default service that containers on different hosts share only by chance.
//!
//! Such a service is named after its container. If a router of one container would bypass the access
//! control of another, each router gets a service with only the containers that define that router.
//! The shared service stays, for references from elsewhere.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::DecodedConfig;
use config::dynamic::Configuration;

use super::definitions::Definitions;
use super::protocol::{HTTP, Protocol, TCP};
use super::source_edits::rename;
use super::source_scope::RouterDefinition;

/// Returns the new content of the sources that change.
pub(super) fn split(
    definitions: &Definitions<'_>,
    hosts: &HashMap<Arc<str>, String>,
) -> BTreeMap<usize, DecodedConfig> {
    let mut changed = BTreeMap::new();
    for protocol in [HTTP, TCP] {
        for (service, sources) in definitions.shared_names(protocol.service) {
            let member =
                |&source: &usize| Member::new(definitions, hosts, source, protocol, service);
            let members: Vec<_> = sources.iter().map(member).collect();
            let bypass = members.iter().find_map(|from| {
                members.iter().find_map(|target| Some((from.bypassing_router(target)?, target)))
            });
            let Some((bypassing, target)) = bypass else { continue };
            for member in &members {
                let original = definitions.content(member.source);
                let content = changed.entry(member.source).or_insert_with(|| original.clone());
                for router in member.routers.keys() {
                    dedicate_service(content, protocol, service, router);
                }
                if member.source == target.source {
                    let location = original.location(protocol.service, service, "");
                    let finding = split_finding(service, bypassing).with_location(location);
                    content.diagnostics.push(finding.with_object((protocol.service, service)));
                }
            }
        }
    }
    changed
}

/// A container in a shared service.
struct Member<'a> {
    source: usize,
    host: Option<&'a String>,
    has_default_name: bool,
    /// Its routers that may lead to the service.
    routers: BTreeMap<&'a str, RouterDefinition<'a>>,
}

impl<'a> Member<'a> {
    fn new(
        definitions: &Definitions<'a>,
        hosts: &'a HashMap<Arc<str>, String>,
        source: usize,
        protocol: Protocol,
        service: &str,
    ) -> Self {
        let names = definitions.names(source, protocol.router).into_iter();
        let mut routers: BTreeMap<_, _> =
            names.map(|name| (name, definitions.scope(source).router(protocol, name))).collect();
        routers.retain(|_, RouterDefinition { router, .. }| {
            router.is_unreadable || definitions.local_name(router.service) == Some(service)
        });
        let defaults = &definitions.content(source).default_services;
        Self {
            source,
            host: hosts.get(&definitions.instances[source].state.name),
            has_default_name: defaults.contains(&(protocol.service, service.to_owned())),
            routers,
        }
    }

    /// Returns a router that `target` does not have, and that lacks some of its access control.
    fn bypassing_router(&self, target: &Self) -> Option<&'a str> {
        if self.host == target.host || !(self.has_default_name || target.has_default_name) {
            return None;
        }
        let others = || target.routers.values();
        let mut own = self.routers.iter().filter(|(name, _)| !target.routers.contains_key(*name));
        let found = own.find(|(_, own)| {
            let is_renamed = others()
                .any(|other| own.router.has_same_requests(&other.router) && own.protects(other));
            !is_renamed && others().any(|other| !own.protects(other))
        });
        found.map(|(name, _)| *name)
    }
}

/// Gives a router its own copy of a service.
fn dedicate_service(content: &mut DecodedConfig, protocol: Protocol, service: &str, router: &str) {
    let name = format!("{service}~{router}");
    let mut copy = Configuration::default();
    copy.copy_object(&content.configuration, protocol.service, service);
    rename(&mut copy, protocol.service, service, &name);
    content.configuration.copy_object(&copy, protocol.service, &name);
    if let Some(location) = content.location(protocol.service, service, "") {
        content.record_location(protocol.service, &name, &location);
    }
    if content.configuration.contains(protocol.router, router) {
        protocol.set_service(&mut content.configuration, router, name);
    } else {
        // Its last known good version may lead to the shared service.
        content.fail_closed(protocol.router, router);
    }
}

fn split_finding(service: &str, bypassing: &str) -> Diagnostic {
    let message = format!(
        "is shared with a container on another host, whose router {bypassing:?} lacks this one's \
         access control; each router gets its own containers as \"{service}~ROUTER\", and other \
         references reach all"
    );
    Diagnostic::warning("duplicate-name", message)
        .with_hint("name the services in labels, or rename one container")
}
