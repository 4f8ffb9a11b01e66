//! Says in an operator's words what a change does to sites. It reveals no value but their names.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::Router;

use super::reader::local_name;
use super::references::{Id, active_references, changed_objects, reachable, routers_using};
use super::roles::FILE;
use super::{SiteAddress, SiteDefinition, SiteFeature, SiteReader, is_marked_monitored};
use crate::ControlPlaneState;

/// What a change does to one site.
#[derive(Debug)]
pub struct SiteEdit {
    /// The site's own router.
    pub router: String,
    pub address: SiteAddress,
    /// Each goes before the site's name: `added a password to`.
    pub phrases: Vec<&'static str>,
    /// Unset if the site has other changes, for which there is no phrase.
    pub is_complete: bool,
    /// The changed objects that the phrases stand for.
    objects: Vec<(Kind, String)>,
    /// The site's routers, before and after.
    routers: [Vec<String>; 2],
}

/// Returns the changed sites, apart from those with a custom rule. A change of invalid objects, or
/// of very many, has none.
pub fn compare(old: &SiteReader, new: &SiteReader) -> Vec<SiteEdit> {
    let changed = changed_objects(&old.http, &new.http);
    let mut rejected = old.rejected.iter().chain(&new.rejected);
    if !(1..=OBJECTS_MAX).contains(&changed.len())
        || rejected.any(|(kind, name)| changed.contains(&(*kind, name.as_str())))
    {
        return Vec::new();
    }
    let mut roots = BTreeSet::new();
    for reader in [old, new] {
        let users = routers_using(&reader.http, changed.clone());
        if users.len() > OBJECTS_MAX {
            return Vec::new();
        }
        let tops = users.into_iter().map(|it| reader.ancestors(it).pop().unwrap_or(it));
        let sites = BTreeSet::from_iter(tops).into_iter().filter_map(|it| reader.site_of(it));
        roots.extend(sites.map(|site| site.router));
    }
    let comparison = Comparison { readers: [old, new], changed };
    roots.into_iter().filter_map(|root| comparison.edit(root)).collect()
}

/// Returns the changed objects of which the edits say everything: no other router uses them.
pub fn explained_objects(
    edits: &[SiteEdit],
    readers: [&SiteReader; 2],
    state: &ControlPlaneState,
) -> BTreeSet<(Kind, String)> {
    let mut explained = BTreeSet::from_iter(edits.iter().flat_map(|it| it.objects.clone()));
    if explained.is_empty() {
        return explained;
    }
    let described = [0, 1].map(|side| {
        BTreeSet::from_iter(edits.iter().flat_map(|it| &it.routers[side]).map(String::as_str))
    });
    let is_described = |router: &str| {
        let name = state.locator.configured_name(router).strip_suffix(FILE);
        name.is_some_and(|name| described.iter().any(|side| side.contains(name)))
    };
    for (reader, described) in readers.iter().zip(&described) {
        let others = reader.http.routers.keys().filter(|name| !described.contains(name.as_str()));
        let others = others.map(|name| (Kind::Router, name.as_str()));
        let used = others.chain(active_references(&state.runtime, is_described));
        let used = reachable(&reader.http, used);
        explained.retain(|(kind, name)| !used.contains(&(*kind, name.as_str())));
    }
    explained
}

struct Comparison<'a> {
    readers: [&'a SiteReader; 2],
    changed: BTreeSet<Id<'a>>,
}

impl Comparison<'_> {
    fn edit(&self, router: String) -> Option<SiteEdit> {
        let sites = self.readers.map(|it| it.site_of(&router).filter(|it| it.router == router));
        let address = sites.iter().flatten().next_back()?.address.clone()?;
        if !self.are_plain(&sites) {
            return None;
        }
        let phrases = match &sites {
            [Some(old), Some(new)] => self.phrases([old, new]),
            // Another router may have served the same requests, or still does.
            _ if self.has_twin(&router) => return None,
            [None, _] => vec!["created"],
            [_, None] => vec!["deleted"],
        };
        let routers = sites.each_ref().map(|site| {
            Vec::from_iter(site.iter().flat_map(SiteDefinition::known_routers).map(str::to_owned))
        });
        let (mut changed, mut listed) = (BTreeSet::new(), BTreeSet::new());
        for (reader, routers) in self.readers.iter().zip(&routers) {
            let used = reachable(&reader.http, routers.iter().map(|it| (Kind::Router, &**it)));
            changed.extend(used.into_iter().filter(|id| self.changed.contains(id)));
            let lists = routers.iter().filter_map(|it| Some(&reader.router(it)?.middlewares));
            listed.extend(lists.flatten().map(|it| local_name(it)));
        }
        let explained = changed.iter().filter(|id| self.has_phrase(**id, &router, &listed));
        let objects = Vec::from_iter(explained.map(|(kind, name)| (*kind, (*name).to_owned())));
        let is_complete = objects.len() == changed.len();
        (!changed.is_empty()).then_some(SiteEdit {
            router,
            address,
            phrases,
            is_complete,
            objects,
            routers,
        })
    }

    /// The phrases could be false for a custom rule, a parent, or a chain, which may hold a feature.
    fn are_plain(&self, sites: &[Option<SiteDefinition>; 2]) -> bool {
        let [old, new] = sites.each_ref().map(|site| site.as_ref().map(|it| &it.middlewares));
        let has_other_list = old.zip(new).is_some_and(|(old, new)| old != new);
        self.readers.iter().zip(sites).all(|(reader, site)| {
            let Some(site) = site else { return true };
            let mut middlewares = site.middlewares.iter().filter_map(|it| reader.middleware(it));
            site.address.is_some()
                && reader.ancestors(&site.router).is_empty()
                && !(has_other_list && middlewares.any(|it| it.chain_members().is_some()))
        })
    }

    /// Returns `false` if an object's change is of a kind that the site form does not make.
    fn has_phrase(&self, (kind, name): Id<'_>, root: &str, listed: &BTreeSet<&str>) -> bool {
        let [old, new] = self.readers.map(|it| &it.http);
        match kind {
            Kind::Router => old.routers.get(name).zip(new.routers.get(name)).is_none_or(|pair| {
                // The priority follows the rule, and the other routers follow the site's own.
                let follows = self.readers.map(|it| it.router(root).map(|it| &it.entry_points));
                other_options(pair.0) == other_options(pair.1)
                    && (pair.0.priority == pair.1.priority || pair.0.rule != pair.1.rule)
                    && (pair.0.entry_points == pair.1.entry_points || follows[0] != follows[1])
            }),
            Kind::Service => (old.services.get(name).zip(new.services.get(name)))
                .is_none_or(|(old, new)| old.all_middlewares().eq(new.all_middlewares())),
            Kind::Middleware => {
                listed.contains(name)
                    || old.middlewares.contains_key(name) != new.middlewares.contains_key(name)
            }
            _ => true,
        }
    }

    fn has_twin(&self, router: &str) -> bool {
        self.readers.iter().zip(self.readers.iter().rev()).any(|(own, other)| {
            let rule = own.router(router).map(|it| &it.rule);
            other.http.routers.values().any(|it| Some(&it.rule) == rule)
        })
    }

    fn phrases(&self, sites: [&SiteDefinition; 2]) -> Vec<&'static str> {
        let [old, new] = sites;
        let is_promoted = new.staging.is_none()
            && old.staging.as_ref().is_some_and(|it| it.service == new.service);
        let mut phrases = match is_promoted {
            true => vec!["promoted staging of"],
            false => Vec::from_iter(self.staging(sites).into_iter().chain(self.upstream(sites))),
        };
        for feature in BTreeSet::from_iter(old.features.keys().chain(new.features.keys())) {
            let names = sites.map(|site| site.features.get(feature));
            let differs = self.differ(Kind::Middleware, names.map(Vec::from_iter));
            phrases.extend(pick(wording(*feature), names, differs));
        }
        let [exempt, limited] = [
            sites.map(|it| it.routers.exempt.as_ref()),
            sites.map(|it| it.routers.limited.as_ref()),
        ];
        phrases.extend(pick(EXEMPTIONS, exempt, self.option_differs(exempt, |it| &it.rule)));
        let differs = self.option_differs(limited, |it| &it.rule)
            || self.differ(Kind::Middleware, self.own_middlewares(sites, limited));
        phrases.extend(pick(RATE_LIMIT, limited, differs));
        phrases.extend(self.paths(sites));
        let roots = sites.map(|site| Some(&site.router));
        let has_other_https = self.option_differs(roots, |it| &it.tls)
            || old.routers.redirect.is_some() != new.routers.redirect.is_some();
        let others = sites.map(|site| {
            let is_feature = |name: &String| site.features.values().any(|it| it == name);
            Vec::from_iter(site.middlewares.iter().filter(|name| !is_feature(name)))
        });
        let has_other_entry_points = self.option_differs(roots, |it| &it.entry_points);
        let flags = [
            (old.address != new.address, "changed the domain names of"),
            (has_other_https, "changed the HTTPS settings of"),
            (has_other_entry_points && !has_other_https, "changed the entry points of"),
            (self.differ(Kind::Middleware, others), "changed the middlewares of"),
        ];
        phrases.extend(flags.into_iter().filter_map(|(differs, phrase)| differs.then_some(phrase)));
        if phrases.is_empty() {
            // Disabling a site pauses its monitoring too, which needs no mention.
            phrases.push(match self.routers(roots).map(|it| it.is_some_and(is_marked_monitored)) {
                [false, true] => "turned on monitoring of",
                [true, false] => "turned off monitoring of",
                _ => "changed the settings of",
            });
        }
        phrases
    }

    fn staging(&self, sites: [&SiteDefinition; 2]) -> Option<&'static str> {
        let sides = sites.map(|site| site.staging.as_ref());
        let services = sides.map(|side| Vec::from_iter(side.map(|it| &it.service)));
        pick(STAGING, sides, sides[0] != sides[1] || self.differ(Kind::Service, services))
    }

    fn upstream(&self, sites: [&SiteDefinition; 2]) -> Option<&'static str> {
        if !self.differ(Kind::Service, sites.map(|site| vec![&site.service])) {
            return None;
        }
        let balancers = [0, 1].map(|side| {
            self.readers[side].http.services.get(&sites[side].service)?.load_balancer.as_ref()
        });
        let [Some(old), Some(new)] = balancers else { return Some("changed the upstream of") };
        let [before, after] = [old, new].map(|balancer| {
            let weights = balancer.servers.iter().map(|it| (&it.url, it.weight.unwrap_or(1)));
            BTreeMap::from_iter(weights)
        });
        let is_drained = |(url, weight): (&&String, &i64)| *weight <= 0 && before[url] > 0;
        let has_added = after.keys().any(|url| !before.contains_key(url));
        let has_removed = before.keys().any(|url| !after.contains_key(url));
        Some(if has_added && has_removed {
            "changed the upstream of"
        } else if has_added {
            "added an upstream to"
        } else if has_removed {
            "removed an upstream from"
        } else if after.iter().any(is_drained) {
            "drained an upstream of"
        } else if before != after {
            "changed the upstream weights of"
        } else if old.health_check != new.health_check {
            "changed the health check of"
        } else {
            "changed the upstream settings of"
        })
    }

    fn paths(&self, sites: [&SiteDefinition; 2]) -> BTreeSet<&'static str> {
        let all = sites.iter().flat_map(|site| &site.paths).map(|it| &it.path);
        let phrase = |path: &String| {
            let found = sites.map(|site| site.paths.iter().find(|it| it.path == *path));
            let services = found.map(|path| Vec::from_iter(path.map(|it| &it.service)));
            let middlewares = self.own_middlewares(sites, found.map(|it| Some(&it?.router)));
            let differs =
                self.differ(Kind::Service, services) || self.differ(Kind::Middleware, middlewares);
            pick(PATHS, found, differs)
        };
        all.filter_map(phrase).collect()
    }

    fn routers(&self, names: [Option<&String>; 2]) -> [Option<&Router>; 2] {
        [0, 1].map(|side| self.readers[side].router(names[side]?))
    }

    fn option_differs<T: PartialEq>(
        &self,
        routers: [Option<&String>; 2],
        option: fn(&Router) -> &T,
    ) -> bool {
        let [old, new] = self.routers(routers);
        old.map(option) != new.map(option)
    }

    /// Returns the middlewares of a child router that the whole site does not have.
    fn own_middlewares(
        &self,
        sites: [&SiteDefinition; 2],
        routers: [Option<&String>; 2],
    ) -> [Vec<&String>; 2] {
        let routers = self.routers(routers);
        [0, 1].map(|side| {
            let names = routers[side].into_iter().flat_map(|it| &it.middlewares);
            let is_shared = |name: &str| sites[side].middlewares.iter().any(|it| it == name);
            names.filter(|name| !is_shared(local_name(name))).collect()
        })
    }

    /// Returns `true` if the lists differ, or if anything that they lead to has changed.
    fn differ(&self, kind: Kind, [old, new]: [Vec<&String>; 2]) -> bool {
        let objects = new.iter().map(|name| (kind, local_name(name)));
        old != new
            || reachable(&self.readers[1].http, objects).iter().any(|id| self.changed.contains(id))
    }
}

/// Returns a router without the options for which there are phrases.
fn other_options(router: &Router) -> Router {
    Router {
        rule_syntax: router.rule_syntax.clone(),
        observability: router.observability.clone(),
        responding_timeouts: router.responding_timeouts,
        ..Router::default()
    }
}

/// The phrases for a part that was added, removed and changed.
type Wording = [&'static str; 3];

fn pick<T>(wording: Wording, sides: [Option<T>; 2], differs: bool) -> Option<&'static str> {
    let [added, removed, changed] = wording;
    match sides {
        [None, Some(_)] => Some(added),
        [Some(_), None] => Some(removed),
        _ => differs.then_some(changed),
    }
}

fn wording(feature: SiteFeature) -> Wording {
    match feature {
        SiteFeature::Hsts => {
            ["turned on HSTS for", "turned off HSTS for", "changed the HSTS settings of"]
        }
        SiteFeature::Disabled => ["disabled", "enabled", "changed the notice of"],
        SiteFeature::Denied => [
            "added an access denied page to",
            "removed the access denied page from",
            "changed the access denied page of",
        ],
        SiteFeature::Blocked => [
            "blocked addresses from",
            "unblocked all addresses for",
            "changed the blocked addresses of",
        ],
        SiteFeature::From => [
            "added an IP allowlist to",
            "removed the IP allowlist from",
            "changed the IP allowlist of",
        ],
        SiteFeature::Maintenance => {
            ["started maintenance of", "ended maintenance of", "changed the maintenance notice of"]
        }
        SiteFeature::Outage => [
            "added an outage page to",
            "removed the outage page from",
            "changed the outage page of",
        ],
        SiteFeature::Bandwidth => [
            "added a bandwidth limit to",
            "removed the bandwidth limit from",
            "changed the bandwidth limit of",
        ],
        SiteFeature::Login => {
            ["added a password to", "removed the password from", "changed the password settings of"]
        }
        SiteFeature::Sso => {
            ["added single sign-on to", "removed single sign-on from", "changed single sign-on for"]
        }
        SiteFeature::Challenge => [
            "added a bot challenge to",
            "removed the bot challenge from",
            "changed the bot challenge of",
        ],
        SiteFeature::Waf => ["added a WAF to", "removed the WAF from", "changed the WAF of"],
        SiteFeature::Headers => [
            "added custom headers to",
            "removed the custom headers from",
            "changed the custom headers of",
        ],
        SiteFeature::Cache => {
            ["added a cache to", "removed the cache from", "changed the cache of"]
        }
    }
}

const STAGING: Wording = ["started staging of", "ended staging of", "changed staging of"];
const PATHS: Wording = ["added a path to", "removed a path from", "changed a path of"];
const RATE_LIMIT: Wording =
    ["added a rate limit to", "removed the rate limit from", "changed the rate limit of"];
const EXEMPTIONS: Wording = [
    "added login exemptions to",
    "removed the login exemptions from",
    "changed the login exemptions of",
];
/// A larger change is not an operator's edit.
const OBJECTS_MAX: usize = 200;
