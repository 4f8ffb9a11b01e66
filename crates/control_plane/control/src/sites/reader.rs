//! Finds the objects of a site.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, RejectedObject, WrittenAccess};
use config::dynamic::{Configuration, HttpConfiguration, Middleware, Router, Service};
use routing::compile::RuntimeStatus;
use routing::qualify;

use super::address::arguments;
use super::roles::{FILE, STAGING, STAGING_SERVERS, SiteRole, site_names};
use super::{SiteAddress, SiteDefinition, SiteFeature, SitePath, SiteRouters, SiteStaging};
use crate::ControlPlaneState;

/// Reads the sites among some objects of the file provider.
#[derive(Default)]
pub struct SiteReader {
    pub(super) http: HttpConfiguration,
    /// The objects with errors, of which `http` has at most a part.
    pub(super) rejected: Vec<(ConfigObjectKind, String)>,
    /// Has the middlewares of other files and providers.
    runtime: Arc<RuntimeStatus>,
    /// The children of each router, and the top-level routers that may be its paths. Sorted.
    members: HashMap<String, Vec<String>>,
}

impl SiteReader {
    /// Of a rejected object, it reads the valid part.
    pub fn new(
        http: &HttpConfiguration,
        rejected: &[RejectedObject],
        state: &ControlPlaneState,
    ) -> Self {
        let mut objects = Configuration { http: http.clone(), ..Configuration::default() };
        for RejectedObject { kind, name, valid_part, access, .. } in rejected {
            if let (_, WrittenAccess::Readable(part)) | (Some(part), _) = (valid_part, access) {
                objects.copy_object(part, *kind, name);
            }
        }
        let mut members: HashMap<String, Vec<String>> = HashMap::new();
        for (name, router) in &objects.http.routers {
            let owners = match parents(router) {
                parents if parents.is_empty() => site_names(name).collect(),
                parents => parents,
            };
            for owner in owners {
                members.entry(owner.to_owned()).or_default().push(name.clone());
            }
        }
        let rejected = rejected.iter().map(|it| (it.kind, it.name.clone())).collect();
        Self { http: objects.http, rejected, runtime: Arc::clone(&state.runtime), members }
    }

    /// Reads the active files.
    pub fn active(state: &ControlPlaneState) -> Self {
        let update = state.updates.iter().find(|update| *update.provider == *"file");
        update.map_or_else(Self::default, |update| {
            Self::new(&update.configuration.http, &update.rejected_objects, state)
        })
    }

    /// Returns the site to which a router belongs. A router that the form would not have written
    /// for another one is a site of its own.
    pub fn site_of(&self, router: &str) -> Option<SiteDefinition> {
        let router = local_name(router);
        let mut owners = Vec::from_iter(router.strip_suffix(REDIRECT_SUFFIX));
        if SiteRole::in_form(router, self.router(router)?).is_some() {
            owners.extend(self.ancestors(router).into_iter().rev().chain(site_names(router)));
        }
        let mut sites = owners.into_iter().filter_map(|owner| self.read(owner));
        sites.find(|site| site.known_routers().any(|it| it == router)).or_else(|| self.read(router))
    }

    /// Returns the first parent of a router, then its first parent, and so on.
    pub(super) fn ancestors(&self, router: &str) -> Vec<&str> {
        let parent = |name: &str| Some(local_name(self.router(name)?.parent_refs.first()?));
        std::iter::successors(parent(router), |name| parent(name)).take(LAYERS_MAX).collect()
    }

    pub(super) fn router(&self, name: &str) -> Option<&Router> {
        self.http.routers.get(name).map(|router| &**router)
    }

    fn read(&self, name: &str) -> Option<SiteDefinition> {
        let root = self.router(name)?;
        let gates = self.pair([SiteRole::Login, SiteRole::Exemption], &[name]);
        let entrances = gates.map_or(vec![name], Vec::from);
        let limits = self.pair([SiteRole::Limited, SiteRole::Unlimited], &entrances);
        let parents = limits.map_or(entrances, Vec::from);
        let fallback = self.child(SiteRole::Fallback, &parents);
        let testers = fallback.and(self.child(SiteRole::Staging, &parents));

        let main = fallback.and_then(|it| self.router(it)).unwrap_or(root);
        let route = [Some(name), gates.map(|it| it[0]), fallback].into_iter().flatten();
        let listed = route.filter_map(|it| self.router(it)).flat_map(|it| &it.middlewares);
        let mut seen = BTreeSet::new();
        let middlewares = listed.map(|it| local_name(it)).filter(|it| seen.insert(*it));
        let middlewares = Vec::from_iter(middlewares.map(str::to_owned));
        let mut features = BTreeMap::new();
        for name in &middlewares {
            if let Some(feature) = self.middleware(name).and_then(SiteFeature::of) {
                features.entry(feature).or_insert_with(|| name.clone());
            }
        }
        let (service, staging) = self.sides(local_name(&main.service), testers);
        let mut site = SiteDefinition {
            router: name.to_owned(),
            address: SiteAddress::parse(&root.rule),
            routers: SiteRouters {
                redirect: self.redirect(name, root),
                login: gates.map(|it| it[0].to_owned()),
                exempt: gates.map(|it| it[1].to_owned()),
                limited: limits.map(|it| it[0].to_owned()),
                unlimited: limits.map(|it| it[1].to_owned()),
                staging: testers.map(str::to_owned),
                fallback: fallback.map(str::to_owned),
                custom: Vec::new(),
            },
            service: service.to_owned(),
            paths: self.paths(name, root, &parents),
            middlewares,
            features,
            staging,
        };
        let layers = [name].into_iter().chain(gates.into_iter().chain(limits).flatten());
        site.routers.custom = self.custom_children(&site, &Vec::from_iter(layers));
        Some(site)
    }

    fn members(&self, owner: &str) -> impl Iterator<Item = (&str, &Router)> + use<'_> {
        let names = self.members.get(owner).into_iter().flatten();
        names.filter_map(|name| Some((name.as_str(), self.router(name)?)))
    }

    /// Returns the first router with a role that has exactly these parents.
    fn child(&self, role: SiteRole, wanted: &[&str]) -> Option<&str> {
        let is_match = |(name, router): &(&str, &Router)| {
            SiteRole::in_form(name, router) == Some(role) && is_below(router, wanted)
        };
        Some(self.members(wanted[0]).find(is_match)?.0)
    }

    fn pair(&self, [first, second]: [SiteRole; 2], parents: &[&str]) -> Option<[&str; 2]> {
        Some([self.child(first, parents)?, self.child(second, parents)?])
    }

    /// A path is a child of `parents`, or a top-level router for one of the site's hostnames.
    fn paths(&self, site: &str, root: &Router, parents: &[&str]) -> Vec<SitePath> {
        let own_rule = root.rule.to_lowercase();
        let is_own = |hostname: &String| own_rule.contains(&format!("`{hostname}`"));
        let path = |(name, router): (&str, &Router)| {
            let SiteAddress { hostnames, path } = SiteAddress::parse_path(&router.rule)?;
            let is_member = match router.parent_refs.is_empty() {
                true => hostnames.iter().any(is_own),
                false => hostnames.is_empty() && is_below(router, parents),
            };
            let service = local_name(&router.service).to_owned();
            (is_member && SiteRole::in_form(name, router) == Some(SiteRole::Path))
                .then(|| SitePath { path, router: name.to_owned(), service })
        };
        let members = BTreeMap::from_iter(self.members(site).chain(self.members(parents[0])));
        members.into_iter().filter_map(path).collect()
    }

    fn custom_children(&self, site: &SiteDefinition, layers: &[&str]) -> Vec<String> {
        let known = BTreeSet::from_iter(site.known_routers());
        let children = layers.iter().flat_map(|layer| self.members(layer)).filter(|(name, it)| {
            let parents = parents(it);
            !parents.is_empty()
                && parents.iter().all(|parent| layers.contains(parent))
                && !known.contains(name)
        });
        BTreeSet::from_iter(children.map(|(name, _)| name.to_owned())).into_iter().collect()
    }

    fn redirect(&self, site: &str, root: &Router) -> Option<String> {
        let name = format!("{site}{REDIRECT_SUFFIX}");
        let router = self.router(&name).filter(|it| it.rule == root.rule)?;
        let first = self.middleware(local_name(router.middlewares.first()?))?;
        first.redirects_to_https().then_some(name)
    }

    /// Returns the service of production, and staging.
    fn sides<'a>(&'a self, main: &'a str, testers: Option<&str>) -> (&'a str, Option<SiteStaging>) {
        let split = self.marked_service(main, STAGING).and_then(|service| {
            let [production, staging] = &service.weighted.as_ref()?.services[..] else {
                return None;
            };
            Some((service, [production, staging]))
        });
        let testers = testers.and_then(|name| self.router(name));
        let (production, side, description) = match (split, testers) {
            (Some((service, [production, staging])), _) => {
                (local_name(&production.name), &staging.name, &service.description)
            }
            (None, Some(router)) if !router.service.is_empty() => {
                (main, &router.service, &router.description)
            }
            _ => return (main, None),
        };
        let side = local_name(side);
        let failover = self.marked_service(side, STAGING).and_then(|it| it.failover.as_ref());
        let service = failover.map_or(side, |it| local_name(&it.service));
        let addresses = testers.into_iter().flat_map(|router| arguments(&router.rule));
        let staging = SiteStaging {
            service: service.to_owned(),
            has_own_service: self.marked_service(service, STAGING_SERVERS).is_some(),
            failover: failover.map(|_| side.to_owned()),
            split: split.map(|_| main.to_owned()),
            weights: split.iter().flat_map(|it| it.1).map(|it| it.weight.unwrap_or(1)).collect(),
            addresses: addresses.map(str::to_owned).collect(),
            since: trial_start(description).map(str::to_owned),
        };
        (production, Some(staging))
    }

    fn marked_service(&self, name: &str, mark: &str) -> Option<&Service> {
        Some(&**self.http.services.get(name).filter(|it| it.description.starts_with(mark))?)
    }

    pub(super) fn middleware(&self, name: &str) -> Option<&Middleware> {
        let active = || Some(&self.runtime.middlewares.get(&*qualify(name, FILE))?.middleware);
        self.http.middlewares.get(name).or_else(active).map(|it| &**it)
    }
}

/// Returns the time at which a trial of staging began, from the description that the form writes.
pub fn trial_start(description: &str) -> Option<&str> {
    description.split_once(" Since ")?.1.split(' ').next()
}

/// Returns a name as a file writes it.
pub(super) fn local_name(name: &str) -> &str {
    name.strip_suffix(FILE).or_else(|| name.strip_suffix("@traefikee")).unwrap_or(name)
}

fn parents(router: &Router) -> BTreeSet<&str> {
    router.parent_refs.iter().map(|name| local_name(name)).collect()
}

fn is_below(router: &Router, wanted: &[&str]) -> bool {
    parents(router) == wanted.iter().copied().collect()
}

const REDIRECT_SUFFIX: &str = "-http";
/// The site's router, the login and the rate limit can be above a path.
const LAYERS_MAX: usize = 3;
