//! Suspends a site's staging while its service is missing, or lacks protection that production has.
//!
//! The site form divides users with a marked `weighted` service, whose first child is production.
//! A client can choose its cookie, so that cookie must not lead around a check.

use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{ObjectChange, ObjectMap, Router, Service};
use config::protection::ProtectionModel;
use routing::qualify;

use super::site_paths::ProtectionGap;
use super::{MergedConfig, StaticInputs};
use crate::sites::roles::{FILE, STAGING, is_staging_router};

#[derive(Clone, Default)]
pub(super) struct StagingSplits {
    /// The input of the last run, and the marked `weighted` services in it.
    configured: ObjectMap<Arc<Service>>,
    splits: ObjectMap<Arc<Service>>,
}

impl StagingSplits {
    /// Points the routers of each suspended split at production.
    pub(super) fn protect(
        &mut self,
        routers: &mut ObjectMap<Arc<Router>>,
        merged: &MergedConfig,
        inputs: &StaticInputs<'_>,
    ) -> Vec<ProtectionGap> {
        let services = &merged.configuration.http.services;
        let before = std::mem::replace(&mut self.configured, services.clone());
        for ObjectChange { name, new, .. } in before.diff(services, Arc::ptr_eq) {
            let split = new.filter(|it| it.weighted.is_some() && is_marked(name, it));
            if split.is_some() || self.splits.get(name).is_some() {
                self.splits.set(name, split.cloned());
            }
        }
        let mut gaps = Vec::new();
        for (split, settings) in &self.splits {
            let model = inputs.compile_input(&merged.configuration).protection_model();
            let protection = |name: &str| model.protection(ConfigObjectKind::Service, name);
            let mut sides =
                settings.children().filter_map(|it| main_services(merged, it, split).pop());
            let Some(production) = sides.next() else { continue };
            let wanted = protection(&production);
            // A stopped container must not take production down with it.
            let is_missing = |name: &str| services.get(name).is_none();
            let Some(staging) =
                sides.find(|it| is_missing(it) || !protection(it).includes(&wanted))
            else {
                continue;
            };
            for (name, router) in &routers.clone() {
                if *qualify(&router.service, name) != **split {
                    continue;
                }
                let mut router = Router::clone(router);
                router.service.clone_from(&production);
                router.middlewares.extend(merged.flatten_chain(split, &settings.middlewares));
                routers.insert(name.clone(), router.into());
                if is_missing(&staging) {
                    continue;
                }
                gaps.push(staging_gap(name, &production, &staging));
            }
        }
        gaps
    }
}

/// Points the router of listed addresses at production, if that has a check which a router cannot
/// inherit: one below its top service, or in an `nginx` block.
pub(super) fn suspend_router(
    name: &str,
    router: &mut Router,
    main: &Router,
    merged: &MergedConfig,
    inputs: &StaticInputs<'_>,
) -> Option<ProtectionGap> {
    if !is_staging_router(router) {
        return None;
    }
    let production = main_services(merged, &main.service, FILE).pop()?;
    let staging = main_services(merged, &router.service, name).pop()?;
    let settings = merged.configuration.http.services.get(&*production)?;
    let model = inputs.compile_input(&merged.configuration).protection_model();
    let protection = |name: &str| model.protection(ConfigObjectKind::Service, name);
    if settings.load_balancer.is_some() || protection(&staging).includes(&protection(&production)) {
        return None;
    }
    router.service.clone_from(&production);
    Some(staging_gap(name, &production, &staging))
}

fn staging_gap(router: &str, production: &str, staging: &str) -> ProtectionGap {
    ProtectionGap {
        site: router.to_owned(),
        path: router.to_owned(),
        setting: format!("the access control of the service {production:?}"),
        staging: Some(staging.to_owned()),
        is_enforced: true,
    }
}

/// Returns the qualified name of a service. For a marked one, its first child follows.
pub(super) fn main_services(merged: &MergedConfig, service: &str, owner: &str) -> Vec<String> {
    let name = qualify(service, owner).into_owned();
    let marked = merged.configuration.http.services.get(&*name).filter(|it| is_marked(&name, it));
    let child = marked.and_then(|it| it.children().next()).map(|it| qualify(it, FILE).into_owned());
    std::iter::once(name).chain(child).collect()
}

fn is_marked(name: &str, service: &Service) -> bool {
    name.ends_with(FILE) && service.description.starts_with(STAGING)
}
