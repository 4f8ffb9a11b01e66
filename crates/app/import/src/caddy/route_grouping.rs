//! Groups sibling directives into routes as Caddy does.
//!
//! Among several `handle` directives, and among several `rewrite` directives, only the first match
//! applies. Adjacent directives with the same matcher form one route. Its matcher is evaluated
//! once, so the second directive applies even if the first changes the path or headers.

use crate::caddy::parse::Directive;
use crate::condition::Condition;
use crate::middleware_steps::{HeaderTarget, MiddlewareStep};
use crate::rule_flattening::{FlowEffect, FlowItem};

/// The routes of one block, in execution order.
pub(super) struct Routes {
    has_several_handles: bool,
    has_several_rewrites: bool,
    routes: Vec<Route>,
}

struct Route {
    matcher: Condition,
    group: Option<&'static str>,
    items: Vec<FlowItem>,
}

impl Routes {
    pub(super) fn new(lines: &[Directive]) -> Self {
        let are_several =
            |group| lines.iter().filter(|it| exclusive_group(it.name()) == Some(group)).count() > 1;
        Self {
            has_several_handles: are_several(HANDLE),
            has_several_rewrites: are_several(REWRITE),
            routes: Vec::new(),
        }
    }

    /// Adds the items of the next directive.
    pub(super) fn add(&mut self, name: &str, matcher: &Condition, items: Vec<FlowItem>) {
        let group =
            exclusive_group(name).filter(|group| *group != HANDLE || self.has_several_handles);
        let is_same = |last: &&mut Route| last.group == group && last.matcher == *matcher;
        match self.routes.last_mut().filter(is_same).filter(|_| matcher.is_translatable()) {
            Some(last) => last.items.extend(items),
            None => self.routes.push(Route { matcher: matcher.clone(), group, items }),
        }
    }

    pub(super) fn into_items(self) -> Vec<FlowItem> {
        let excludes = |group: &&str| *group != REWRITE || self.has_several_rewrites;
        let items =
            |route: Route| Route { group: route.group.filter(excludes), ..route }.into_items();
        self.routes.into_iter().flat_map(items).collect()
    }
}

impl Route {
    fn into_items(self) -> Vec<FlowItem> {
        let Self { matcher, group, mut items } = self;
        let Some((_, earlier)) = items.split_last() else { return items };
        let is_asked_once = matcher != Condition::Always && earlier.iter().any(changes_request);
        if group.is_none() && !is_asked_once {
            return items;
        }
        if let [only @ FlowItem { effect: FlowEffect::Enter(_), .. }] = &mut items[..] {
            only.group = group;
            return items;
        }
        // A denial may have been widened beyond its matcher. It is then evaluated separately,
        // before the other items change the request.
        let (own, mut all): (Vec<FlowItem>, Vec<FlowItem>) =
            items.into_iter().partition(|item| item.condition == matcher);
        if let Some(FlowItem { span, name, .. }) = own.first().cloned() {
            let within = |item: FlowItem| FlowItem { condition: Condition::Always, ..item };
            let effect = FlowEffect::Enter(own.into_iter().map(within).collect());
            all.push(FlowItem { condition: matcher, effect, span, name, group });
        }
        all
    }
}

/// Returns `true` if an item changes the request in a way that can affect later matchers.
fn changes_request(item: &FlowItem) -> bool {
    let changes = |step: &MiddlewareStep| match step {
        MiddlewareStep::Header(change) => change.phase == HeaderTarget::Request,
        MiddlewareStep::Other(it) => {
            it.config.forward_auth.is_some() || it.config.filter_request.is_some()
        }
    };
    match &item.effect {
        FlowEffect::Steps(steps) => steps.iter().any(changes),
        FlowEffect::Enter(inner) => inner.iter().any(changes_request),
        FlowEffect::Path(..) | FlowEffect::Query(_) => true,
        FlowEffect::Answer(_)
        | FlowEffect::Serve(_)
        | FlowEffect::Skip(_)
        | FlowEffect::UncertainPathEnd => false,
    }
}

fn exclusive_group(directive: &str) -> Option<&'static str> {
    match directive {
        "handle" | "handle_path" => Some(HANDLE),
        "rewrite" => Some(REWRITE),
        _ => None,
    }
}

const HANDLE: &str = "handle";
const REWRITE: &str = "rewrite";
