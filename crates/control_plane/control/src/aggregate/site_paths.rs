//! Gives a site's paths the protection that they do not get from a parent router.
//!
//! The site form writes paths as children of the site's router, beside a fallback with the main
//! service. Protection that is added to the fallback or its service would miss the paths. So would
//! any protection in a file whose paths are top-level routers. Likewise, the protection of a login
//! router would miss its siblings, although only the exemption may skip anything, and only the
//! login. Routers that the form did not write are only reported, and behave as in Traefik.

use std::collections::HashMap;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{ObjectChange, ObjectMap, Router};
use config::protection::ProtectionModel;
use routing::compile::effective_priority;
use routing::qualify;

use super::site_staging::{StagingSplits, main_services, suspend_router};
use super::{MergedConfig, StaticInputs};
use crate::sites::roles::{FILE, SiteRole, is_from_form, parse_rule, site_by_name, site_names};

/// The protection that the paths of sites lack.
#[derive(Clone, Default)]
pub(crate) struct SitePaths {
    pub(crate) gaps: Vec<ProtectionGap>,
    /// The input of the last run, and the children and top-level paths in it.
    configured: ObjectMap<Arc<Router>>,
    candidates: ObjectMap<Arc<Router>>,
    staging: StagingSplits,
}

/// A restriction that a site has, and one of its paths does not.
#[derive(Clone)]
pub(crate) struct ProtectionGap {
    pub(crate) site: String,
    pub(crate) path: String,
    /// For display.
    pub(crate) setting: String,
    /// The staging service, if that lacks the restriction instead of the router `path`.
    pub(crate) staging: Option<String>,
    pub(crate) is_enforced: bool,
}

impl SitePaths {
    /// Returns the routers of `merged`, with the missing protection added to paths.
    pub(super) fn protect(
        &mut self,
        merged: &MergedConfig,
        inputs: &StaticInputs<'_>,
    ) -> ObjectMap<Arc<Router>> {
        let mut routers = merged.routers.clone();
        let before = std::mem::replace(&mut self.configured, routers.clone());
        for ObjectChange { name, new, .. } in before.diff(&merged.routers, Arc::ptr_eq) {
            let candidate = new.filter(|router| {
                !router.parent_refs.is_empty() || SiteRole::of(name, router).is_some()
            });
            if candidate.is_some() || self.candidates.get(name).is_some() {
                self.candidates.set(name, candidate.cloned());
            }
        }
        let mut by_role = HashMap::new();
        for (name, router) in &self.candidates {
            if let Some(role) = SiteRole::of(name, router) {
                by_role.insert((role, parents(name, router)), router);
            }
        }
        self.gaps.clear();
        for (name, path) in &self.candidates {
            let role = SiteRole::of(name, path);
            let parents = parents(name, path);
            let sibling = |role, parents: &[String]| {
                by_role.get(&(role, parents.to_vec())).map(|main| (parents[0].clone(), *main))
            };
            let mut mains = Vec::from_iter(match role {
                Some(SiteRole::Login) => continue,
                Some(SiteRole::Path) if parents.is_empty() => {
                    site_by_name(&merged.routers, name, path)
                }
                Some(SiteRole::Path) => sibling(SiteRole::Fallback, &parents),
                _ => None,
            });
            mains.extend(parents.chunks(1).filter_map(|parent| sibling(SiteRole::Login, parent)));
            for (site, main) in mains {
                let mut protected = Router::clone(routers.get(name).unwrap_or(path));
                self.gaps.extend(suspend_router(name, &mut protected, main, merged, inputs));
                let mut settings = inherit_middlewares(name, &mut protected, main, merged, inputs);
                settings.extend(
                    inherit_conditions(&mut protected, main, inputs).into_iter().map(str::to_owned),
                );
                let is_enforced = is_from_form(path, main);
                if is_enforced && protected != **path {
                    routers.insert(name.clone(), protected.into());
                }
                let gap = |setting| ProtectionGap {
                    site: site.clone(),
                    path: name.clone(),
                    setting,
                    staging: None,
                    is_enforced,
                };
                self.gaps.extend(settings.into_iter().map(gap));
            }
        }
        self.gaps.extend(self.staging.protect(&mut routers, merged, inputs));
        routers
    }
}

/// Returns `true` if `path` gets the protection of `main`. Both are top-level routers, or siblings.
pub(crate) fn inherits_protection(
    name: &str,
    path: &Router,
    main_name: &str,
    main: &Router,
) -> bool {
    let is_related = match (SiteRole::of(name, path), SiteRole::of(main_name, main)) {
        (Some(SiteRole::Path), _) if path.parent_refs.is_empty() => {
            site_names(name).any(|site| main_name.strip_suffix(FILE) == Some(site))
        }
        (Some(SiteRole::Path), Some(SiteRole::Fallback)) | (_, Some(SiteRole::Login)) => true,
        _ => false,
    };
    is_related && is_from_form(path, main)
}

/// Adds the access checks of the main router and its service, and describes the added ones.
fn inherit_middlewares(
    path_name: &str,
    path: &mut Router,
    main: &Router,
    merged: &MergedConfig,
    inputs: &StaticInputs<'_>,
) -> Vec<String> {
    let [present, wanted] = [(path_name, &*path), (FILE, main)].map(|(owner, router)| {
        let mut names = merged.flatten_chain(owner, &router.middlewares);
        for name in main_services(merged, &router.service, owner) {
            let service = merged.configuration.http.services.get(&*name);
            names.extend(
                service.into_iter().flat_map(|it| merged.flatten_chain(&name, &it.middlewares)),
            );
        }
        names
    });
    let model = inputs.compile_input(&merged.configuration).protection_model();
    let is_missing = |name: &&String| {
        !present.contains(name)
            && model.protection(ConfigObjectKind::Middleware, name).restricts_access()
    };
    let is_exemption = SiteRole::of(path_name, path) == Some(SiteRole::Exemption);
    let forgeable = |name: &str| {
        let middlewares = &merged.configuration.http.middlewares;
        let login = middlewares.get(name).filter(|_| is_exemption)?;
        let route = present.iter().filter_map(|name| middlewares.get(name));
        login.forgeable_headers(&Vec::from_iter(route.map(|settings| &**settings)))
    };
    let mut missing = Vec::from_iter(wanted.iter().filter(is_missing));
    missing.retain(|name| forgeable(name).is_none_or(|headers| !headers.is_empty()));
    if !missing.is_empty() {
        path.middlewares = merged.flatten_chain(path_name, &path.middlewares);
        // A check may depend on an earlier middleware, such as one that finds the client's address.
        let at =
            path.middlewares.iter().zip(&wanted).take_while(|(one, other)| one == other).count();
        path.middlewares.splice(at..at, missing.iter().copied().cloned());
    }
    let describe = |name: &&String| match forgeable(name) {
        Some(headers) => {
            format!("the removal of {}, and so needs the login {name:?}", headers.join(", "))
        }
        None => format!("the middleware {name:?}"),
    };
    missing.iter().map(describe).collect()
}

/// Limits a path to the requests that the main router would get, and describes the added limits.
fn inherit_conditions(
    path: &mut Router,
    main: &Router,
    inputs: &StaticInputs<'_>,
) -> Vec<&'static str> {
    let mut added = Vec::new();
    path.is_unreadable |= main.is_unreadable;
    if path.parent_refs.is_empty() && !main.parent_refs.is_empty() {
        path.parent_refs.clone_from(&main.parent_refs);
        (path.tls, path.observability, path.entry_points) = Default::default();
        added.push("the parent routers");
    }
    let lacks_tls = match [main, &*path].map(tls_options) {
        [Some(wanted), Some(actual)] => wanted != actual && wanted != "default@file",
        [wanted, _] => wanted.is_some(),
    };
    if lacks_tls {
        path.tls.clone_from(&main.tls);
        added.push("the TLS settings");
    }
    let (allowed, used) = (inputs.models.entry_points(main), inputs.models.entry_points(path));
    if used.is_empty() != allowed.is_empty() || used.iter().any(|it| !allowed.contains(it)) {
        let shared = Vec::from_iter(used.iter().filter(|it| allowed.contains(it)).cloned());
        path.entry_points = if shared.is_empty() { allowed.to_vec() } else { shared };
        added.push("the entry point limits");
    }
    let is_covered = main.rule == "PathPrefix(`/`)"
        || parse_rule(main).zip(parse_rule(path)).is_some_and(|(main, path)| main.covers(&path));
    if !is_covered {
        path.pin_priority(effective_priority(path));
        path.rule = format!("({}) && ({})", main.rule, path.rule);
        path.rule_syntax.clone_from(&main.rule_syntax);
        added.push("the rule conditions");
    }
    added
}

/// Returns the qualified names of a router's parents, sorted.
fn parents(name: &str, router: &Router) -> Vec<String> {
    let names = router.parent_refs.iter().map(|parent| qualify(parent, name).into_owned());
    let mut names = Vec::from_iter(names);
    names.sort_unstable();
    names
}

fn tls_options(router: &Router) -> Option<String> {
    let options = router.tls.as_ref()?.options.as_str();
    Some(qualify(if options.is_empty() { "default" } else { options }, FILE).into_owned())
}
