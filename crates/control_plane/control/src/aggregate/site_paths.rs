//! Gives a site's paths the protection that they do not get from a parent router.
//!
//! The site form writes paths as children of the site's router, beside a child `<site>-other-paths`
//! with the main service. Protection that is added to that child or its service would miss the
//! paths. So would any protection in a file whose paths are top-level routers. Routers that the form
//! did not write are only reported, and behave as in Traefik.

use std::collections::HashMap;
use std::sync::Arc;

use config::dynamic::{ObjectChange, ObjectMap, Router};
use routing::compile::effective_priority;
use routing::qualify;
use routing::rule::{Rule, RuleSyntax};

use super::{MergedConfig, StaticInputs};

/// The routers that are named like a site's paths, and the protection that they lack.
#[derive(Clone, Default)]
pub(crate) struct SitePaths {
    pub(crate) gaps: Vec<ProtectionGap>,
    /// The input of the last run, and the routers with such names in it.
    configured: ObjectMap<Arc<Router>>,
    candidates: ObjectMap<Arc<Router>>,
}

/// A restriction that a site has, and one of its paths does not.
#[derive(Clone)]
pub(crate) struct ProtectionGap {
    pub(crate) site: String,
    pub(crate) path: String,
    /// For display.
    pub(crate) setting: String,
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
            if name.ends_with(FILE) && (name.contains(PATH) || name.contains(FALLBACK)) {
                self.candidates.set(name, new.cloned());
            }
        }
        let fallbacks = self
            .candidates
            .iter()
            .filter(|it| it.0.contains(FALLBACK) && split_rule(it.1).is_none());
        let fallbacks: HashMap<_, _> =
            fallbacks.filter_map(|(_, it)| Some((only_parent(it)?, it))).collect();
        self.gaps.clear();
        for (name, path) in
            self.candidates.iter().filter(|it| it.0.contains(PATH) && split_rule(it.1).is_some())
        {
            let found = match only_parent(path) {
                Some(site) => fallbacks.get(&site).map(|main| (site, *main)),
                None => name.match_indices(PATH).find_map(|(at, _)| {
                    let site = [&name[..at], FILE].concat();
                    let main = merged.routers.get(&site)?;
                    may_share_hostname(main, path).then_some((site, main))
                }),
            };
            let Some((site, main)) = found else { continue };
            let mut protected = Router::clone(path);
            let mut settings = inherit_middlewares(&mut protected, main, merged, inputs);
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
                is_enforced,
            };
            self.gaps.extend(settings.into_iter().map(gap));
        }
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
    let is_main = |main_name: &str| match path.parent_refs.is_empty() {
        true => name.strip_prefix(main_name).is_some_and(|it| it.starts_with(PATH)),
        false => name.contains(PATH) && main_name.contains(FALLBACK),
    };
    name.ends_with(FILE)
        && main_name.strip_suffix(FILE).is_some_and(is_main)
        && split_rule(path).is_some()
        && is_from_form(path, main)
}

/// Adds the access checks of the main router and its service, and describes the added ones.
fn inherit_middlewares(
    path: &mut Router,
    main: &Router,
    merged: &MergedConfig,
    inputs: &StaticInputs<'_>,
) -> Vec<String> {
    let [present, wanted] = [&*path, main].map(|router| {
        let name = qualify(&router.service, FILE);
        let service = merged.configuration.http.services.get(&*name);
        let mut names = merged.flatten_chain(FILE, &router.middlewares);
        names.extend(
            service.into_iter().flat_map(|it| merged.flatten_chain(&name, &it.middlewares)),
        );
        names
    });
    let model = inputs.compile_input(&merged.configuration).protection_model();
    let is_missing =
        |name: &&String| !present.contains(name) && model.middleware_restricts_access(name);
    let missing = Vec::from_iter(wanted.iter().filter(is_missing));
    if !missing.is_empty() {
        path.middlewares = merged.flatten_chain(FILE, &path.middlewares);
        // A check may depend on an earlier middleware, such as one that finds the client's address.
        let at =
            path.middlewares.iter().zip(&wanted).take_while(|(one, other)| one == other).count();
        path.middlewares.splice(at..at, missing.iter().copied().cloned());
    }
    missing.iter().map(|name| format!("the middleware {name:?}")).collect()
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
        path.priority = effective_priority(path);
        path.rule = format!("({}) && ({})", main.rule, path.rule);
        path.rule_syntax.clone_from(&main.rule_syntax);
        added.push("the rule conditions");
    }
    added
}

/// Recognizes the form's output by a description, which Traefik lacks, or else by the priority that
/// the form derives from the site's and the length of the path.
fn is_from_form(path: &Router, main: &Router) -> bool {
    if !path.parent_refs.is_empty() {
        return !main.description.is_empty();
    }
    let Some((hosts, prefix)) = split_rule(path) else { return false };
    let hosts = hosts.trim_end_matches(" && ");
    let hosts = hosts.strip_prefix('(').and_then(|it| it.strip_suffix(')')).unwrap_or(hosts);
    let length = |text: &str| i64::try_from(text.encode_utf16().count()).unwrap_or(i64::MAX);
    let base = path.priority.saturating_sub(length(" && PathPrefix(``)") + length(prefix));
    main.description.starts_with("Monitored site")
        || base > 0 && base == main.priority
        || hosts.split(" || ").chain([hosts]).any(|it| base > 0 && base == length(it))
}

/// For a rule as the form writes it for a path, returns the text before the path, and the path.
fn split_rule(router: &Router) -> Option<(&str, &str)> {
    let (start, rest) = router.rule.split_once("`) || PathPrefix(`")?;
    let (hosts, path) = start.rsplit_once("Path(`")?;
    rest.strip_prefix(path)?.starts_with("/`)").then(|| (hosts.trim_end_matches('('), path))
}

fn only_parent(router: &Router) -> Option<String> {
    let [parent] = &router.parent_refs[..] else { return None };
    Some(qualify(parent, FILE).into_owned())
}

fn tls_options(router: &Router) -> Option<String> {
    let options = router.tls.as_ref()?.options.as_str();
    Some(qualify(if options.is_empty() { "default" } else { options }, FILE).into_owned())
}

fn may_share_hostname(site: &Router, path: &Router) -> bool {
    let hostnames = parse_rule(path).map(|it| it.certificate_names()).unwrap_or_default();
    let rule = parse_rule(site);
    let is_shared = |rule: &Rule, host: &String| {
        rule.host_arguments().contains(host) || rule.may_match_host(host)
    };
    hostnames.iter().any(|host| rule.as_ref().is_none_or(|it| is_shared(it, host)))
}

fn parse_rule(router: &Router) -> Option<Rule> {
    Rule::parse(&router.rule, RuleSyntax::from_name(&router.rule_syntax)).ok()
}

const FILE: &str = "@file";
const PATH: &str = "-path-";
const FALLBACK: &str = "-other-paths";
