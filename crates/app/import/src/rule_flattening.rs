//! Flattens sequential conditions and actions, as HAProxy and Caddy run them, into first-match
//! rules.
//!
//! Each condition forks the current branch. The branch where it holds is written first, so the
//! other branch needs no negated condition.

use std::borrow::Cow;

use crate::condition::Condition;
use crate::header_order::{append, sort_response_steps};
use crate::middleware_steps::{HeaderTarget, MiddlewareStep};
use crate::model::{ConfigModel, RuleDraft};
use crate::path_rewrite::{PathRewrite, QueryRewrite};
use crate::source_files::SourceSpan;
use crate::yaml::YamlValue;

/// A conditional action.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FlowItem {
    pub(crate) condition: Condition,
    pub(crate) effect: FlowEffect,
    pub(crate) span: SourceSpan,
    /// The name for the resulting rules.
    pub(crate) name: Option<String>,
    /// Among sibling items of the same group, only the first match applies.
    pub(crate) group: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FlowEffect {
    /// Applies the steps and continues.
    Steps(Vec<MiddlewareStep>),
    /// Applies the steps, the last of which responds.
    Answer(Vec<MiddlewareStep>),
    /// Forwards to a service.
    Serve(String),
    /// Rewrites the path for the following items.
    Path(MiddlewareStep, PathRewrite),
    /// Rewrites the query for the following conditions.
    Query(QueryRewrite),
    /// Denies the request if a following condition tests more than a prefix of its path, because
    /// the source proxy may have cut the path short.
    UncertainPathEnd,
    /// Runs nested items, then continues.
    Enter(Vec<FlowItem>),
    /// Skips this many of the following items.
    Skip(usize),
}

/// The site and listeners that rules are generated for.
#[derive(Clone, Copy)]
pub(crate) struct RuleFlattener<'a> {
    pub(crate) site: &'a str,
    pub(crate) listener_indexes: &'a [usize],
    /// The rules' TLS settings, if they differ from the entry point's.
    pub(crate) tls: Option<&'a YamlValue>,
}

/// A partial path through the items.
#[derive(Clone)]
pub(crate) struct FlowBranch {
    pub(crate) condition: Condition,
    pub(crate) steps: Vec<MiddlewareStep>,
    pub(crate) name: String,
    pub(crate) span: SourceSpan,
    pub(crate) path_rewrite: PathRewrite,
    query_rewrites: Vec<QueryRewrite>,
}

/// A completed branch and its service.
type CompletedBranch = (FlowBranch, String);

/// All completed branches of a flow.
struct CompletedBranches {
    branches: Vec<CompletedBranch>,
    /// The number of branches at which there are too many combinations.
    max_branches: usize,
}

impl CompletedBranches {
    /// Returns the branches, without those whose requests all match a nearby earlier one.
    fn into_reachable(self) -> Vec<CompletedBranch> {
        let mut kept: Vec<CompletedBranch> = Vec::new();
        for branch in self.branches {
            let mut earlier = kept.iter().rev().take(SHADOWING_DISTANCE_MAX);
            if !earlier.any(|it| branch.0.condition.implies(&it.0.condition)) {
                kept.push(branch);
            }
        }
        kept
    }

    fn is_at_limit(&self) -> bool {
        self.branches.len() >= self.max_branches
    }
}

impl FlowBranch {
    pub(crate) fn new(condition: Condition, name: &str, span: &SourceSpan) -> Self {
        let (name, span) = (name.to_owned(), span.clone());
        let (steps, path_rewrite) = (Vec::new(), PathRewrite::Same);
        Self { condition, steps, name, span, path_rewrite, query_rewrites: Vec::new() }
    }
}

impl FlowItem {
    pub(crate) fn new(condition: Condition, effect: FlowEffect, span: &SourceSpan) -> Self {
        Self { condition, effect, span: span.clone(), name: None, group: None }
    }

    /// Returns an item that responds to the same requests with 403.
    fn to_denial(&self) -> Self {
        let effect = FlowEffect::Answer(vec![MiddlewareStep::respond(403, &self.span)]);
        Self { effect, ..self.clone() }
    }

    /// Returns `true` if the item or any nested item restricts access.
    pub(crate) fn contains_restriction(&self) -> bool {
        match &self.effect {
            FlowEffect::Enter(inner) => inner.iter().any(Self::contains_restriction),
            _ => self.restricts_access(),
        }
    }

    /// Returns `true` if the item or any nested item has one of these matchers.
    fn has_matcher(&self, names: &[&str]) -> bool {
        self.has_condition(&|condition| condition.has_matcher(names))
    }

    fn has_condition(&self, test: &dyn Fn(&Condition) -> bool) -> bool {
        test(&self.condition)
            || matches!(&self.effect, FlowEffect::Enter(inner) if inner.iter().any(|it| it.has_condition(test)))
    }

    /// Returns `true` if the item or any nested item changes the path or host.
    fn rewrites_target(&self) -> bool {
        match &self.effect {
            FlowEffect::Enter(inner) => inner.iter().any(Self::rewrites_target),
            FlowEffect::Steps(steps) => {
                steps.iter().any(|it| it.changes_host() || it.changes_path())
            }
            effect => matches!(effect, FlowEffect::Path(..)),
        }
    }

    /// Returns `true` if the item itself restricts access.
    pub(crate) fn restricts_access(&self) -> bool {
        let asks = |step: &MiddlewareStep| matches!(step, MiddlewareStep::Other(middleware) if middleware.restricts_access());
        match &self.effect {
            FlowEffect::Steps(steps) | FlowEffect::Answer(steps) => steps.iter().any(asks),
            _ => false,
        }
    }
}

impl RuleFlattener<'_> {
    /// Generates a rule for each branch. If there are too many, denies the remaining requests and
    /// returns `false`.
    pub(crate) fn flatten(
        &self,
        model: &mut ConfigModel,
        items: &[FlowItem],
        branch: FlowBranch,
    ) -> bool {
        // Scale the limit: a thousand sites on one address are not a combinatorial explosion.
        let mut found =
            CompletedBranches { branches: Vec::new(), max_branches: RULES_MAX + 4 * items.len() };
        self.collect_branches(model, items, branch.clone(), &mut found);
        if found.is_at_limit() {
            // Serving ordinary requests matters more than conditional extras such as headers.
            found.branches.clear();
            let items = drop_optional_steps(items, &mut model.over_limit_lines);
            self.collect_branches(model, &items, branch.clone(), &mut found);
        }
        let is_whole = !found.is_at_limit();
        let mut found = found.into_reachable();
        if !is_whole {
            let steps = vec![MiddlewareStep::respond(403, &branch.span)];
            found.push((FlowBranch { steps, ..branch }, NOOP_SERVICE.to_owned()));
        }
        // Unhandled requests get an empty response instead of falling through to a later rule.
        let conditions: Vec<Condition> = found.iter().map(|it| it.0.condition.clone()).collect();
        for (at, (branch, service)) in found.iter_mut().enumerate().filter(|it| it.1.1.is_empty()) {
            if conditions[at + 1..].iter().any(|later| !later.is_disjoint(&branch.condition)) {
                branch.steps.retain(|step| {
                    step.as_header_change().is_some_and(|it| it.phase != HeaderTarget::Request)
                });
                branch.steps.push(MiddlewareStep::respond(200, &branch.span));
                NOOP_SERVICE.clone_into(service);
            }
        }
        found.retain(|(_, service)| !service.is_empty());
        for (FlowBranch { condition, steps, name, span, .. }, service) in found {
            let (site, listener_indexes, tls) = (self.site, self.listener_indexes, self.tls);
            let draft =
                RuleDraft { site, name: &name, span: &span, listener_indexes, condition, tls };
            let steps = sort_response_steps(steps, model.response_origin(&service));
            model.add_rule(draft, &steps, &service);
        }
        is_whole
    }

    /// Collects every completed branch with its service.
    fn collect_branches(
        &self,
        model: &mut ConfigModel,
        items: &[FlowItem],
        mut branch: FlowBranch,
        completed: &mut CompletedBranches,
    ) {
        for (index, item) in items.iter().enumerate() {
            let rest = &items[index + 1..];
            for (seen, item) in split_by_certainty(model, (item, rest), &branch) {
                if self.follow_branch(model, (&seen, &item), rest, &mut branch, completed) {
                    return;
                }
            }
        }
        completed.branches.push((branch, String::new()));
    }

    /// Continues a branch after a rewrite. Without `/api`, the path `/apiadmin` reaches the upstream
    /// as `/admin`, so later conditions must see that too.
    fn follow_rewrite(
        &self,
        model: &mut ConfigModel,
        rewrite: &PathRewrite,
        rest: &[FlowItem],
        mut branch: FlowBranch,
        completed: &mut CompletedBranches,
    ) {
        let mut rewrite = rewrite.clone();
        if let Some((has_slash, others)) = rewrite.split_by_leading_slash()
            && rest.iter().any(|it| it.has_matcher(&["Path", "PathPrefix", "PathRegexp"]))
        {
            let has_slash = has_slash.map_to_original_path(&branch.path_rewrite);
            if !has_slash.is_translatable() {
                rewrite = PathRewrite::Unknown;
            } else if !branch.condition.implies(&has_slash) {
                let condition = branch.condition.and(&has_slash);
                let path_rewrite = branch.path_rewrite.compose(&rewrite);
                let with_slash = FlowBranch { condition, path_rewrite, ..branch.clone() };
                self.collect_branches(model, rest, with_slash, completed);
                rewrite = others;
            }
        }
        branch.path_rewrite = branch.path_rewrite.compose(&rewrite);
        self.collect_branches(model, rest, branch, completed);
    }

    /// Follows the branch where a condition holds. Returns `true` if it holds for all remaining
    /// requests.
    fn follow_branch(
        &self,
        model: &mut ConfigModel,
        (seen, item): (&Condition, &FlowItem),
        rest: &[FlowItem],
        branch: &mut FlowBranch,
        completed: &mut CompletedBranches,
    ) -> bool {
        let condition = branch.condition.and(seen);
        if condition == Condition::Never
            || branch.condition.is_disjoint(seen)
            || completed.is_at_limit()
        {
            return false;
        }
        let is_certain = condition == branch.condition;
        let mut taken = FlowBranch { condition, ..branch.clone() };
        if let Some(name) = &item.name {
            taken.name.clone_from(name);
        }
        match &item.effect {
            FlowEffect::Steps(steps) => {
                steps.iter().for_each(|step| append(&mut taken.steps, step));
                if is_certain || taken.steps.len() == branch.steps.len() {
                    branch.steps = taken.steps;
                    return false;
                }
                self.collect_branches(model, rest, taken, completed);
            }
            FlowEffect::Path(step, view) => {
                // Paths that the rewrite does not match continue unchanged.
                let changed = step.rewritten_paths().map_to_original_path(&branch.path_rewrite);
                let is_for_all = taken.condition.implies(&changed);
                if !is_for_all && changed.is_translatable() {
                    taken.condition = taken.condition.and(&changed);
                }
                if taken.condition == Condition::Never {
                    return false;
                }
                taken.steps.push(step.clone());
                let view = if changed.is_translatable() { view } else { &PathRewrite::Unknown };
                self.follow_rewrite(model, view, rest, taken, completed);
                if !is_for_all && changed.is_translatable() {
                    return false;
                }
            }
            FlowEffect::Query(rewrite) => {
                if !rest.iter().any(|it| it.has_matcher(&["Query", "QueryRegexp", "URIRegexp"])) {
                    return false;
                }
                taken.query_rewrites.push(rewrite.clone());
                self.collect_branches(model, rest, taken, completed);
            }
            FlowEffect::Answer(steps) => {
                taken.span = item.span.clone();
                let needs_path = steps.iter().any(MiddlewareStep::redirects_with_rewritten_path);
                taken.steps.retain(|step| match step {
                    _ if needs_path && step.changes_path() => true,
                    MiddlewareStep::Header(it) => it.phase > HeaderTarget::Upstream,
                    MiddlewareStep::Other(middleware) => !middleware.is_upstream_only(),
                });
                match needs_path && taken.steps.iter().any(MiddlewareStep::changes_path) {
                    true => taken.steps.extend(steps.iter().map(MiddlewareStep::force_redirect)),
                    false => taken.steps.extend(steps.iter().cloned()),
                }
                completed.branches.push((taken, NOOP_SERVICE.to_owned()));
            }
            FlowEffect::UncertainPathEnd => {
                if !rest.iter().any(|it| it.has_condition(&Condition::tests_path_end)) {
                    return false;
                }
                model.uncertain_path_lines.push(item.span.clone());
                return self.follow_branch(
                    model,
                    (seen, &item.to_denial()),
                    rest,
                    branch,
                    completed,
                );
            }
            FlowEffect::Serve(service) => {
                taken.span = item.span.clone();
                completed.branches.push((taken, service.clone()));
            }
            // No request leaves this block, so the rest can be skipped.
            FlowEffect::Enter(inner) if is_terminal(inner) => {
                self.collect_branches(model, inner, taken, completed)
            }
            FlowEffect::Enter(inner) => {
                let others =
                    rest.iter().filter(|it| item.group.is_none() || it.group != item.group);
                let all: Vec<FlowItem> = inner.iter().chain(others).cloned().collect();
                self.collect_branches(model, &all, taken, completed);
            }
            FlowEffect::Skip(count) => {
                self.collect_branches(
                    model,
                    rest.get(*count..).unwrap_or_default(),
                    taken,
                    completed,
                );
            }
        }
        is_certain
    }
}

/// Returns `true` if these items handle every request that enters them.
fn is_terminal(items: &[FlowItem]) -> bool {
    let Some((last, before)) = items.split_last() else { return false };
    let skips = |item: &FlowItem| match &item.effect {
        FlowEffect::Skip(_) => true,
        // A request that enters it skips the rest of its group.
        FlowEffect::Enter(inner) => {
            item.group.is_some() && item.group == last.group && !is_terminal(inner)
        }
        _ => false,
    };
    last.condition == Condition::Always
        && !before.iter().any(skips)
        && match &last.effect {
            FlowEffect::Serve(_) | FlowEffect::Answer(_) => true,
            FlowEffect::Enter(inner) => is_terminal(inner),
            _ => false,
        }
}

/// Splits an item into known conditions with their effects. Requests for which the condition is
/// uncertain fail closed.
fn split_by_certainty<'a>(
    model: &mut ConfigModel,
    (item, rest): (&'a FlowItem, &[FlowItem]),
    branch: &FlowBranch,
) -> Vec<(Condition, Cow<'a, FlowItem>)> {
    let seen = item
        .condition
        .map_to_original_path(&branch.path_rewrite)
        .after_query_rewrites(&branch.query_rewrites)
        .evaluate_after_steps(&branch.steps);
    if seen.is_translatable() {
        return vec![(seen, Cow::Borrowed(item))];
    }
    let with = |effect| Cow::Owned(FlowItem { effect, ..item.clone() });
    let sure = (seen.under_approximate(), Cow::Borrowed(item));
    // Only plain steps may be omitted: anything else determines which upstream or file responds.
    match &item.effect {
        FlowEffect::Steps(steps)
            if !item.contains_restriction() && !steps.iter().any(MiddlewareStep::changes_host) =>
        {
            model.unevaluable_lines.push(item.span.clone());
            // A header change that earlier steps already made does not depend on the condition.
            let changes = steps.iter().filter(|step| !step.is_redundant_after(&branch.steps));
            let removed: Vec<MiddlewareStep> =
                changes.filter_map(MiddlewareStep::to_header_removal).collect();
            match removed.is_empty() {
                true => vec![sure],
                false => vec![(seen.over_approximate(), with(FlowEffect::Steps(removed)))],
            }
        }
        FlowEffect::Query(_) => vec![(seen.over_approximate(), Cow::Borrowed(item))],
        // After an unknown rewrite, the following conditions on the path fail closed themselves.
        FlowEffect::UncertainPathEnd => vec![sure],
        // Requests that are not exempted pass all following items, unless those rewrite the path or
        // host.
        FlowEffect::Skip(count) if !rest.iter().take(*count).any(FlowItem::rewrites_target) => {
            let responds = |it: &FlowItem| {
                it.contains_restriction() || matches!(it.effect, FlowEffect::Answer(_))
            };
            model
                .narrowed_allows
                .extend(rest.iter().take(*count).any(responds).then(|| item.span.clone()));
            vec![sure]
        }
        _ => {
            model.widened_denials.push(item.span.clone());
            vec![sure, (seen.over_approximate(), Cow::Owned(item.to_denial()))]
        }
    }
}

/// Drops conditional steps, except those that restrict access.
fn drop_optional_steps(items: &[FlowItem], dropped: &mut Vec<SourceSpan>) -> Vec<FlowItem> {
    let mut items = items.to_vec();
    for item in &mut items {
        let protects = item.restricts_access();
        match &mut item.effect {
            FlowEffect::Enter(inner) => *inner = drop_optional_steps(inner, dropped),
            FlowEffect::Steps(steps) if item.condition != Condition::Always && !protects => {
                dropped.push(item.span.clone());
                // A header that is removed for some clients is removed for all. The item stays in
                // place because `Skip` counts items.
                *steps = steps.iter().filter_map(MiddlewareStep::to_header_removal).collect();
                item.condition =
                    if steps.is_empty() { Condition::Never } else { Condition::Always };
            }
            _ => {}
        }
    }
    items
}

/// The service for rules whose middlewares generate the response.
pub(crate) const NOOP_SERVICE: &str = "noop@internal";

/// Limit on generated rules, because each conditional step doubles them.
const RULES_MAX: usize = 2000;
/// Keeps the search for unreachable rules linear.
const SHADOWING_DISTANCE_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_denial_is_widened_to_every_request_that_an_opaque_rewrite_changes() {
        let span = SourceSpan::new(&"f".into(), 1, 1);
        let step = MiddlewareStep::replace_path("^/(.)x(.*)$", "/$2$1", &span);
        let refused = FlowItem::new(
            Condition::Always,
            FlowEffect::Answer(vec![MiddlewareStep::respond(403, &span)]),
            &span,
        );
        let items = [
            FlowItem::new(
                Condition::from_matcher("PathPrefix", "/a"),
                FlowEffect::Path(step, PathRewrite::Unknown),
                &span,
            ),
            FlowItem::new(
                Condition::from_matcher("PathPrefix", "/staff"),
                FlowEffect::Enter(vec![refused]),
                &span,
            ),
            FlowItem::new(Condition::Always, FlowEffect::Serve("shop".to_owned()), &span),
        ];
        let flow = RuleFlattener { site: "f", listener_indexes: &[0], tls: None };
        let mut model = ConfigModel::default();
        assert!(flow.flatten(&mut model, &items, FlowBranch::new(Condition::Always, "f", &span)));
        let services: Vec<&str> = model.rules.iter().map(|it| it.service.as_str()).collect();
        assert_eq!(services, [NOOP_SERVICE, NOOP_SERVICE, "shop"]);
        assert_eq!(model.widened_denials, [span]);
    }

    #[test]
    fn too_many_conditional_middlewares_are_dropped_and_their_lines_reported() {
        let span = SourceSpan::new(&"f".into(), 1, 1);
        let extra = |number: i64| {
            let options =
                config::dynamic::Compress { min_response_body_bytes: number, ..Default::default() };
            let steps = vec![MiddlewareStep::new(&format!("m{number}"), options, &span)];
            let condition = Condition::from_matcher("Method", format!("M{number}")).negate();
            FlowItem::new(condition, FlowEffect::Steps(steps), &span)
        };
        let mut items: Vec<FlowItem> = (0..12).map(extra).collect();
        items.push(FlowItem::new(Condition::Always, FlowEffect::Serve("shop".to_owned()), &span));
        let flow = RuleFlattener { site: "f", listener_indexes: &[0], tls: None };
        let mut model = ConfigModel::default();
        assert!(flow.flatten(&mut model, &items, FlowBranch::new(Condition::Always, "f", &span)));
        assert_eq!((model.rules.len(), model.over_limit_lines.len()), (1, 12));
        assert_eq!(model.rules[0].condition, Condition::Always);
    }
}
