//! Who can reach a router.
//!
//! A stranger has no credentials and comes from any address on the internet, but chooses the whole
//! request. So a secret path or header restricts nothing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use rule_language::{RuleMatcher, SyntaxTree};

use super::passage::{self, Passage, PathHandling};
use super::search::CheckSearch;
use super::{AccessCheck, Protection, ProtectionModel, RouterView};
use crate::decode_dynamic::ConfigObjectKind;
use crate::dynamic::Middleware;
use crate::qualified_names::qualify;

/// Who a router admits, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Audience {
    NoOne,
    /// Clients with credentials, or from listed addresses. `forwardAuth` counts as this.
    OnlySome,
    /// Nothing is known to deny strangers, but one of these may:
    ///
    /// - a rule that does not parse, or a parent that is missing;
    /// - a check whose [`Admission`](super::Admission) is unknown;
    /// - a guard on a child of the router's service.
    Unknown,
    Anyone,
}

/// Who a router admits, and why.
#[derive(Clone, Debug)]
pub struct Reach {
    /// Outside of the public paths.
    pub audience: Audience,
    /// The checks of the router, its service and its ancestors.
    pub protection: Protection,
    /// The requests for which strangers need nothing, or may need nothing.
    pub openings: BTreeSet<Opening>,
    /// The middlewares that may rewrite the path, so that public paths are not those of the client
    /// or of the service.
    pub path_rewrites: Vec<Arc<Middleware>>,
}

/// Requests with which a stranger gets through.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Opening {
    /// `Anyone` or `Unknown`.
    pub audience: Audience,
    /// A guard's public path prefix, or an empty string for all paths that the rule matches.
    pub public_path: String,
    /// What the rule asks of these requests. Each is a rule in the router's syntax.
    pub conditions: Vec<String>,
    /// As the top-level router lists them.
    pub entry_points: Vec<String>,
}

pub(super) fn find(model: &impl ProtectionModel, name: &str, router: RouterView<'_>) -> Reach {
    let mut search = ReachSearch {
        model,
        checks: Vec::new(),
        path_rewrites: Vec::new(),
        parents: HashMap::new(),
    };
    let passages = search.through_router(name, router, 0);
    let general = passages.iter().filter(|passage| passage.public_path.is_empty());
    let audience = general.map(Passage::audience).max().unwrap_or(Audience::NoOne);
    let openings = passages.into_iter().filter(|it| it.audience() >= Audience::Unknown);
    let openings = openings.map(|passage| Opening {
        audience: passage.audience(),
        public_path: passage.public_path,
        conditions: passage.conditions,
        entry_points: passage.entry_points,
    });
    Reach {
        audience,
        protection: Protection { checks: search.checks },
        openings: openings.collect(),
        path_rewrites: search.path_rewrites,
    }
}

struct ReachSearch<'a, M> {
    model: &'a M,
    checks: Vec<AccessCheck>,
    path_rewrites: Vec<Arc<Middleware>>,
    /// The ways through each visited parent. A cycle finds none.
    parents: HashMap<String, Vec<Passage>>,
}

impl<M: ProtectionModel> ReachSearch<'_, M> {
    fn through_router(&mut self, name: &str, router: RouterView<'_>, depth: usize) -> Vec<Passage> {
        let mut arrivals = Vec::new();
        for parent in router.parents {
            arrivals.extend(self.through_parent(&qualify(parent, name), &router, depth + 1));
        }
        if router.parents.is_empty() {
            let mut arrival = Passage::open();
            arrival.entry_points = router.entry_points.to_vec();
            arrivals.push(arrival);
        }
        let matches = match SyntaxTree::parse(router.rule) {
            Some(rule) => Passage::through_rule(&rule, false),
            None => vec![Passage::limited_to(Audience::Unknown)],
        };
        let (protection, path_rewrites) = CheckSearch::new(self.model).search_route(name, &router);
        self.path_rewrites.extend(path_rewrites);
        let paths = match self.path_rewrites.is_empty() {
            true => PathHandling::Unchanged,
            false => PathHandling::Rewritten,
        };
        let mut passages = passage::intersect(&passage::limit_count(arrivals), &matches, paths);
        for check in &protection.checks {
            let own = match check.applies_to_all_requests() {
                true => Passage::through_check(&check.admission),
                false if check.admission.may_deny_strangers() => {
                    vec![Passage::limited_to(Audience::Unknown)]
                }
                false => continue,
            };
            passages = passage::intersect(&passages, &own, paths);
        }
        self.checks.extend(protection.checks);
        passages.retain(|passage| self.is_usable(passage, &router));
        passages
    }

    fn through_parent(&mut self, name: &str, child: &RouterView<'_>, depth: usize) -> Vec<Passage> {
        let (model, kind) = (self.model, ConfigObjectKind::Router);
        let definition = model.find(kind, name, None).filter(|_| depth <= DEPTH_MAX);
        let Some(parent) = definition.and_then(|it| RouterView::find(it.objects, kind, it.key))
        else {
            return vec![Passage::limited_to(Audience::Unknown)];
        };
        if !self.parents.contains_key(name) {
            self.parents.insert(name.to_owned(), Vec::new());
            let parent = RouterView { service: "", ..parent };
            let passages = self.through_router(name, parent, depth);
            self.parents.insert(name.to_owned(), passages);
        }
        let mut passages = self.parents[name].clone();
        // Middlewares may change what the child sees, and one rule cannot mix both syntaxes.
        if !parent.middlewares.is_empty() || parent.rule_syntax != child.rule_syntax {
            passages.iter_mut().for_each(|passage| passage.conditions.clear());
        }
        passages
    }

    /// Returns `false` if the conditions contradict each other, or exclude the public path.
    fn is_usable(&self, passage: &Passage, router: &RouterView<'_>) -> bool {
        let path = &passage.public_path;
        // Guards compare the path as it was sent, and rules after decoding.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
        let is_comparable =
            self.path_rewrites.is_empty() && !path.is_empty() && path.bytes().all(is_plain);
        let prefix =
            RuleMatcher { name: "pathprefix".to_owned(), arguments: vec![path.clone().into()] };
        let mut conditions = passage.conditions.clone();
        conditions.extend(is_comparable.then(|| prefix.to_string()));
        let all = BTreeSet::from_iter(&conditions);
        let has_opposites = all.iter().any(|condition| all.contains(&format!("!{condition}")));
        !has_opposites
            && (router.is_tcp || self.model.may_match(&conditions.join(" && "), router.rule_syntax))
    }
}

/// Deeper than any routers that can be built.
const DEPTH_MAX: usize = 66;
