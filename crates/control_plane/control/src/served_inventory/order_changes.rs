//! What the order of routes and the limits on namespaces take from the requests that a process of
//! version 0.2 serves.

use config::Cause;
use config::decode_dynamic::ConfigObjectKind as Kind;
use config::protection::ProtectionModel;

use crate::ControlPlaneState;
use crate::aggregate::ObjectId;
use crate::router_summary::is_kubernetes;

/// Describes each request that would skip a guard, each path that would stop being a regex, and each
/// backend that would be denied.
pub(super) fn describe_losses(next: &ControlPlaneState) -> Vec<String> {
    let evaluated = next.evaluated.0.iter();
    let skipped = evaluated.flat_map(|it| it.find_skipped_guards(&next.static_configuration));
    let guards = skipped
        .filter(|skipped| skipped.was_applied_before)
        .map(|skipped| format!("router {:?}: {}", skipped.router, skipped.message));
    // Only the ingress-nginx provider reports this code itself, for such a path.
    let updates = next.updates.iter().filter(|update| is_kubernetes(&update.provider));
    let findings = updates
        .flat_map(|it| &it.diagnostics)
        .filter(|it| it.code == "shadowed-router" || it.cause() == Some(&Cause::DeniedBackend));
    guards.chain(findings.map(ToString::to_string)).collect()
}

/// Describes each second definition in a file that comes alive, and lacks a guard of the first.
pub(super) fn describe_weaker_duplicates(next: &ControlPlaneState) -> Vec<String> {
    let Some(evaluated) = &next.evaluated.0 else { return Vec::new() };
    let model = evaluated.protection_model(&next.static_configuration);
    let mut losses = Vec::new();
    for kind in [Kind::Middleware, Kind::TcpMiddleware, Kind::Service, Kind::TlsOptions] {
        for name in evaluated.configuration().names(kind) {
            let Some(first) = first_definition(name) else { continue };
            if !model.protection(kind, name).includes(&model.protection(kind, &first)) {
                losses.push(format!(
                    "{kind} {name:?} would now replace {first:?} for its own file, and lacks its \
                     access control; delete or rename it"
                ));
            }
        }
    }
    // A backup without the login is closed if it has the same servers, but it may name them otherwise.
    let merged = evaluated.merged();
    let http = merged.routers.keys().map(|name| (Kind::Router, name));
    let tcp = merged.configuration.tcp.routers.keys().map(|name| (Kind::TcpRouter, name));
    for (kind, name) in http.chain(tcp) {
        let Some(first) = first_definition(name) else { continue };
        let protection = |name: &str| {
            let router = merged.router(&ObjectId::new(kind, name))?;
            (!router.is_unreadable).then(|| model.router_protection(name, router))
        };
        if protection(name).zip(protection(&first)).is_some_and(|(own, it)| !own.includes(&it)) {
            losses.push(format!(
                "{kind} {name:?} would now serve beside {first:?}, and lacks its access control; \
                 delete or rename it"
            ));
        }
    }
    losses
}

/// Returns the object that keeps its name, if `name` was generated for a later file's definition.
fn first_definition(name: &str) -> Option<String> {
    let (written, _) = name.strip_suffix("@file")?.split_once('~')?;
    Some(format!("{written}@file"))
}
