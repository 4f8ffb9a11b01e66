//! Collects the routers whose requests compilation cannot claim, because their match is broken.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind as Kind, DecodedConfig, RejectedObject, StrayRule};
use config::dynamic::{Router, TcpRouter};
use config::protection::{ProtectionModel, RouterView};
use config::{SourceLocation, suggest};
use provider_api::{MergedProviderConfig, UnloadedFile};
use routing::compile::ObjectStatus;
use routing::{provider_of, qualify, split_name};
use rule_language::ConnectionRule;

use super::ClaimInput;
use crate::aggregate::{Claimant, MergedConfig, ObjectId};
use crate::broken_text::{find_rules, is_tcp_rule, scan_rule, without_comments, words};
use crate::evaluate::rule_typos::is_typo_of;
use crate::evaluate::written_objects::WrittenObjects;

/// What the text of an HTTP or TCP router says about its requests.
pub(super) struct WrittenRouter<'a> {
    pub(super) claimant: Claimant,
    /// The qualified name after which its claims are named.
    pub(super) name: String,
    pub(super) is_tcp: bool,
    /// Its match. The entry points and parents are existing ones.
    pub(super) router: Router,
    pub(super) has_valid_rule: bool,
    /// The values of "is TLS" that it may mean.
    pub(super) schemes: Vec<bool>,
    /// The entry points that give TLS to every HTTP router.
    pub(super) tls_entry_points: Vec<String>,
    /// Whether its text has priorities, but does not say which is its own.
    pub(super) has_lost_priority: bool,
    /// Whether its text lists TLS options, or a middleware that may deny a client.
    pub(super) lists_checks: bool,
    pub(super) source: Option<&'a DecodedConfig>,
    /// The host matchers in its file, if that does not parse.
    pub(super) file_hosts: Arc<[String]>,
}

pub(super) fn collect<'a>(input: &ClaimInput<'a>) -> Vec<WrittenRouter<'a>> {
    let rejected = input.updates.iter().flat_map(|update| {
        let with_id = |it: &'a RejectedObject| {
            (ObjectId::for_provider(it.kind, &it.name, &update.provider), it)
        };
        update.rejected_objects.iter().map(with_id)
    });
    let rejected: HashMap<ObjectId, &RejectedObject> = rejected.collect();
    let mut routers = Vec::new();
    for id in &(input.broken | &routers_with_unknown_entry_points(input)) {
        let Some(router) = match_of(input.merged, id) else { continue };
        let has_doubtful_scheme = rejected.get(id).is_some_and(|it| it.has_doubtful_scheme);
        let written = WrittenRouter::of_object(input, id, router.clone());
        routers.extend(written.and_then(|it| it.unclaimed_part(&router, has_doubtful_scheme)));
    }
    for update in input.updates {
        for source in &update.locations.sources {
            for StrayRule { text, context, place } in source.stray_rules() {
                let context = TextContext::new(input, &context, 1);
                let router = WrittenRouter::of_text(input, update, &text, &context, place);
                routers.push(WrittenRouter { source: Some(source), ..router });
            }
        }
        for file in &update.unloaded_files {
            routers.extend(routers_in_file(input, update, file));
        }
    }
    routers
}

impl<'a> WrittenRouter<'a> {
    /// Returns `None` if the router names no entry point or parent, not even nearly.
    pub(super) fn of_object(input: &ClaimInput<'a>, id: &ObjectId, router: Router) -> Option<Self> {
        let (name, provider) = split_name(&id.name);
        let update = input.updates.iter().find(|update| *update.provider == *provider)?;
        let is_tcp = id.kind == Kind::TcpRouter;
        let (mut entry_points, mut parent_refs) = (Vec::new(), Vec::new());
        if router.parent_refs.is_empty() {
            let written = input.inputs.models.entry_points(&router).iter();
            let intended =
                written.filter_map(|it| intended_name(it, input.inputs.entry_point_names()));
            entry_points.extend(BTreeSet::from_iter(intended));
        } else {
            let written = router.parent_refs.iter().map(|it| qualify(it, &id.name));
            let intended = written.filter_map(|parent| intended_parent(input, &parent));
            parent_refs.extend(intended.filter(|parent| *parent != id.name));
        }
        if entry_points.is_empty() && parent_refs.is_empty() {
            return None;
        }
        let has_valid_rule =
            input.inputs.can_parse_rule(&RouterView { is_tcp, ..(&router).into() });
        let needs_tls = is_tcp && names_server(input, &router);
        Some(Self {
            claimant: Claimant::Router(id.clone()),
            name: id.name.clone(),
            is_tcp,
            has_valid_rule,
            schemes: vec![needs_tls || router.tls.is_some() && parent_refs.is_empty()],
            tls_entry_points: tls_entry_points(input, is_tcp),
            has_lost_priority: false,
            lists_checks: lists_checks(input, id, RouterView::from(&router))
                || input.merged.router(id).is_some_and(|it| lists_checks(input, id, it)),
            source: update.locations.source_of(id.kind, name),
            file_hosts: Arc::default(),
            router: Router { entry_points, parent_refs, observability: None, ..router },
        })
    }

    /// Removes what the closed router itself claims. Returns `None` if that is all.
    fn unclaimed_part(mut self, written: &Router, has_doubtful_scheme: bool) -> Option<Self> {
        let has_own_scheme =
            self.schemes == [written.tls.is_some()] || !written.parent_refs.is_empty();
        let is_scheme_open = has_doubtful_scheme && written.parent_refs.is_empty();
        if is_scheme_open {
            self.schemes = vec![false, true];
        }
        if !self.has_valid_rule || !has_own_scheme {
            return Some(self);
        }
        let name = &self.name;
        let Router { entry_points, parent_refs, .. } = &mut self.router;
        let is_misspelled =
            |it: &String| !written.entry_points.is_empty() && !written.entry_points.contains(it);
        parent_refs
            .retain(|parent| written.parent_refs.iter().all(|it| qualify(it, name) != *parent));
        if !is_scheme_open {
            entry_points.retain(is_misspelled);
        } else if !entry_points.iter().any(is_misspelled) {
            self.schemes = vec![written.tls.is_none()];
        }
        (!entry_points.is_empty() || !parent_refs.is_empty()).then_some(self)
    }

    fn of_text(
        input: &ClaimInput<'a>,
        update: &MergedProviderConfig,
        rule: &str,
        context: &TextContext,
        place: SourceLocation,
    ) -> Self {
        let is_tcp = is_tcp_rule(rule);
        // With a guard, the router would take its paths from a site whose rule is longer.
        let guard = context.lists_checks.then(|| MergedConfig::UNREADABLE_GUARD.to_owned());
        let router = Router {
            rule: rule.to_owned(),
            middlewares: Vec::from_iter(guard),
            entry_points: context.entry_points.clone(),
            priority: context.lowest_priority,
            ..Router::default()
        };
        Self {
            claimant: Claimant::Text(place),
            name: format!("unreadable@{}", update.provider),
            is_tcp,
            has_valid_rule: false,
            schemes: if is_tcp && names_server(input, &router) {
                vec![true]
            } else {
                vec![false, true]
            },
            router,
            tls_entry_points: tls_entry_points(input, is_tcp),
            has_lost_priority: context.has_priority,
            lists_checks: context.lists_checks,
            source: None,
            file_hosts: Arc::default(),
        }
    }
}

/// What the words around some rules say about their routers.
struct TextContext {
    entry_points: Vec<String>,
    has_priority: bool,
    /// The lowest written priority, or 0 if some router has none.
    lowest_priority: i64,
    lists_checks: bool,
}

impl TextContext {
    fn new(input: &ClaimInput<'_>, text: &str, rule_count: usize) -> Self {
        let count = |key: &str| words(text).filter(|word| word.eq_ignore_ascii_case(key)).count();
        let named =
            input.inputs.entry_point_names().filter(|name| words(text).any(|word| word == *name));
        let mut entry_points: BTreeSet<String> = named.map(str::to_owned).collect();
        // Some router lists no entry point.
        if count("entryPoints") < rule_count {
            entry_points.extend(input.inputs.models.default_entry_points.iter().cloned());
        }
        let all = Vec::from_iter(words(text).filter(|word| !word.is_empty()));
        let values = all.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case("priority"));
        let priorities = values.map(|pair| pair[1].parse().unwrap_or(-Router::PRIORITY_MAX));
        let has_each_a_priority = count("priority") >= rule_count;
        Self {
            entry_points: entry_points.into_iter().collect(),
            has_priority: count("priority") > 0,
            lowest_priority: priorities.min().filter(|_| has_each_a_priority).unwrap_or(0),
            lists_checks: count("middlewares") + count("options") > 0,
        }
    }
}

fn routers_in_file<'a>(
    input: &ClaimInput<'a>,
    update: &MergedProviderConfig,
    file: &UnloadedFile,
) -> Vec<WrittenRouter<'a>> {
    let code = without_comments(&file.text);
    let rules = find_rules(&code);
    let context = TextContext::new(input, &code, rules.len());
    let alternatives = rules.iter().flat_map(|rule| scan_rule(rule, false).alternatives);
    let file_hosts: Arc<[String]> = alternatives.filter_map(|it| it.host).collect();
    let place = SourceLocation::without_line(Arc::clone(&file.name));
    let routers = rules
        .iter()
        .map(|rule| WrittenRouter::of_text(input, update, rule, &context, place.clone()));
    routers.map(|router| WrittenRouter { file_hosts: Arc::clone(&file_hosts), ..router }).collect()
}

/// Returns the match of an HTTP or TCP router as that of an HTTP router.
pub(super) fn match_of(merged: &MergedConfig, id: &ObjectId) -> Option<Router> {
    match id.kind {
        Kind::Router => merged.routers.get(&id.name).map(|router| Router::clone(router)),
        Kind::TcpRouter => merged.configuration.tcp.routers.get(&id.name).map(match_of_tcp),
        _ => None,
    }
}

pub(super) fn match_of_tcp(router: &TcpRouter) -> Router {
    let TcpRouter { entry_points, rule, rule_syntax, priority, tls, .. } = router.clone();
    let tls = tls.map(|_| Default::default());
    Router { entry_points, rule, rule_syntax, priority, tls, ..Router::default() }
}

/// A middleware that does not resolve counts, and so does a filter such as a denylist: the site would
/// admit the clients that it denies.
fn lists_checks(input: &ClaimInput<'_>, id: &ObjectId, router: RouterView<'_>) -> bool {
    let may_deny = || {
        let readable = RouterView { is_unreadable: false, tls_options: None, ..router };
        let objects = WrittenObjects::new(input.merged, input.inputs);
        objects.router_protection(&id.name, readable).restricts_access()
    };
    router.tls_options.is_some_and(|options| !options.is_empty())
        || !router.middlewares.is_empty() && may_deny()
}

/// Such a router works on its other entry points.
fn routers_with_unknown_entry_points(input: &ClaimInput<'_>) -> BTreeSet<ObjectId> {
    let is_affected = |status, errors: &[routing::compile::CompileError]| {
        status == ObjectStatus::Warning && errors.iter().any(|it| it.code == "unknown-entry-point")
    };
    let http = input.runtime.routers.iter().filter(|(_, it)| is_affected(it.status, &it.errors));
    let http =
        http.map(|(name, _)| ObjectId::new(Kind::Router, input.merged.configured_name(name)));
    let tcp = input.runtime.tcp_routers.iter().filter(|(_, it)| is_affected(it.status, &it.errors));
    http.chain(tcp.map(|(name, _)| ObjectId::new(Kind::TcpRouter, name))).collect()
}

/// Returns the qualified name of the parent that a written one is, or nearly spells.
fn intended_parent(input: &ClaimInput<'_>, written: &str) -> Option<String> {
    // A child would break a router that has a service.
    let can_be_parent = |router: &Router| router.service.is_empty() && !router.is_unreadable;
    let routers = &input.merged.routers;
    if let Some(router) = routers.get(written) {
        return can_be_parent(router).then(|| written.to_owned());
    }
    let parents = input.possible_parents.get_or_init(|| {
        routers.iter().filter(|(_, it)| can_be_parent(it)).map(|(name, _)| name.clone()).collect()
    });
    let (name, provider) = split_name(written);
    let names = parents.iter().filter(|it| provider_of(it) == provider);
    let intended = intended_name(name, names.map(|it| split_name(it).0))?;
    Some(format!("{intended}@{provider}"))
}

/// Returns the existing name that a written one is, or nearly spells.
fn intended_name<'n>(written: &str, existing: impl Iterator<Item = &'n str>) -> Option<String> {
    let existing: Vec<&str> = existing.collect();
    let exact = existing.iter().copied().find(|name| *name == written);
    let written = written.to_lowercase();
    // `internal` and `external` are two names, and so are `web1` and `web2`.
    let is_typo = |name: &&str| {
        let name = name.to_lowercase();
        let is_pair = |pair: &[&str; 2]| pair.contains(&&*written) && pair.contains(&&*name);
        is_typo_of(&written, &name) && (written == name || !NAME_PAIRS.iter().any(is_pair))
    };
    exact.or_else(|| suggest::nearest(&written, existing).filter(is_typo)).map(str::to_owned)
}

/// Returns `true` if a TCP rule names a server, which only a TLS client sends.
fn names_server(input: &ClaimInput<'_>, router: &Router) -> bool {
    match ConnectionRule::parse(&router.rule, input.inputs.rule_syntax(&router.rule_syntax)) {
        Ok(rule) => rule.server_names().first().is_some_and(|name| name != "*"),
        Err(_) => {
            let mut hosts =
                scan_rule(&router.rule, true).alternatives.into_iter().filter_map(|it| it.host);
            hosts.any(|host| host != "HostSNI(`*`)")
        }
    }
}

fn tls_entry_points(input: &ClaimInput<'_>, is_tcp: bool) -> Vec<String> {
    let models = input.inputs.models.by_entry_point.iter();
    models
        .filter(|(_, model)| !is_tcp && model.tls.is_some())
        .map(|(name, _)| name.clone())
        .collect()
}

/// Common names of entry points that differ by one letter.
const NAME_PAIRS: [[&str; 2]; 2] = [["http", "https"], ["lan", "wan"]];
