//! Translates a server in the exact subset to ordinary routers.
//!
//! `subset.rs` decides whether a server qualifies. Such a server has no internal redirect and reads
//! no file, so nothing here predicts what nginx would decide at request time.

mod access;
mod headers;
mod proxy_pass;
mod return_directive;
mod subset;

use std::cmp::Reverse;

use util::CompactSort;

pub(super) use self::subset::SubsetParser;
use self::subset::{Content, ExactLocation, ExactServer};
use crate::condition::Condition;
use crate::middleware_steps::MiddlewareStep;
use crate::model::sanitize_name;
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::nginx::site_context::SiteContext;
use crate::nginx::{Reader, respond_item, steps_item};
use crate::rule_flattening::{FlowEffect, FlowItem};

/// The match type of a location, in nginx's order of precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LocationRank {
    Exact,
    /// `^~`
    FinalPrefix(Reverse<usize>),
    Regex,
    Prefix(Reverse<usize>),
}

impl Reader<'_> {
    /// Returns the first-match rules of a server.
    pub(super) fn translate_exact_server(
        &mut self,
        server: ExactServer<'_>,
        context: &SiteContext,
    ) -> Vec<FlowItem> {
        let mut items = Vec::new();
        for (condition, block, steps) in server.early_returns {
            self.report.mark_equivalent(&block.span, &["http.routers.*.rule"]);
            block
                .children()
                .iter()
                .for_each(|it| self.report.mark_equivalent(&it.span, &["http.middlewares"]));
            items.push(FlowItem::new(condition, FlowEffect::Answer(steps), &block.span));
        }
        let mut ranked = Vec::new();
        for location in &server.locations {
            let span = &location.directive.span;
            self.report.mark_equivalent(span, &["http.routers.*.rule"]);
            let name = (location.path != "/").then(|| format!("{}-{}", self.site, location.path));
            self.location = sanitize_name(name.as_ref().unwrap_or(&self.site));
            let (rank, condition) = location_matcher(location, &server.locations);
            let content = FlowEffect::Enter(self.translate_location(location, context));
            ranked.push((rank, FlowItem { name, ..FlowItem::new(condition, content, span) }));
            let redirect = self.build_slash_redirect(location, &server.locations);
            ranked.extend(redirect.map(|it| (LocationRank::Exact, it)));
        }
        ranked.compact_sort_by_key(|(rank, _)| *rank);
        items.extend(ranked.into_iter().map(|(_, item)| item));
        items
    }

    fn translate_location(
        &mut self,
        location: &ExactLocation<'_>,
        context: &SiteContext,
    ) -> Vec<FlowItem> {
        let (scope, span) = (&location.scope, &location.directive.span);
        self.report_equivalent(
            scope,
            "add_header",
            "http.middlewares.*.headers.addResponseHeaders",
        );
        self.report_equivalent(
            scope,
            "proxy_hide_header",
            "http.middlewares.*.headers.customResponseHeaders",
        );
        self.report_equivalent(scope, "set", "http.services.*.loadBalancer.servers");
        let mut items = vec![steps_item(location.response_headers.clone(), span)];
        match &location.content {
            // nginx returns before it checks access.
            Content::Return(line, step) => {
                self.report.mark_equivalent(&line.span, &["http.middlewares"]);
                let effect = FlowEffect::Answer(vec![step.clone()]);
                items.push(FlowItem::new(Condition::Always, effect, &line.span));
            }
            Content::Proxy(pass, headers) => {
                items.extend(self.translate_access(scope, context));
                let (middlewares, service) = self.translate_proxy_pass(pass, headers, scope);
                items.push(steps_item(middlewares, span));
                items.push(FlowItem::new(
                    Condition::Always,
                    FlowEffect::Serve(service),
                    &pass.line.span,
                ));
            }
            Content::NotFound => {
                items.extend(self.translate_access(scope, context));
                items.push(respond_item(404, span));
            }
        }
        items
    }

    /// Redirects `/api` to a proxied `/api/`, unless it has a location of its own.
    fn build_slash_redirect(
        &self,
        location: &ExactLocation<'_>,
        all: &[ExactLocation<'_>],
    ) -> Option<FlowItem> {
        let is_literal = |it: &ExactLocation<'_>| !it.modifier.starts_with('~');
        let path = location.path.strip_suffix('/').filter(|it| !it.is_empty())?;
        let is_proxied = is_literal(location) && matches!(location.content, Content::Proxy(..));
        if !is_proxied || all.iter().any(|it| is_literal(it) && it.path == path) {
            return None;
        }
        let (mut steps, span) = (location.response_headers.clone(), &location.directive.span);
        steps.push(MiddlewareStep::redirect_regex(
            "with-slash",
            r"^([^?]+)(\?.*)?$",
            "$1/$2",
            true,
            span,
        ));
        let name = Some(format!("{}-{}-slash", self.site, path.trim_matches('/')));
        Some(FlowItem {
            name,
            ..FlowItem::new(Condition::from_matcher("Path", path), FlowEffect::Answer(steps), span)
        })
    }

    /// Reports the effective lines of a directive as equivalent to an option.
    fn report_equivalent(&mut self, scope: &DirectiveScope<'_>, directive: &str, option: &str) {
        scope
            .get_all(&[directive])
            .iter()
            .for_each(|line| self.report.mark_equivalent(&line.span, &[option]));
    }
}

fn location_matcher(
    location: &ExactLocation<'_>,
    all: &[ExactLocation<'_>],
) -> (LocationRank, Condition) {
    let (path, length) = (location.path, Reverse(location.path.len()));
    let prefix = |it: &str| {
        if it == "/" { Condition::Always } else { Condition::from_matcher("PathPrefix", it) }
    };
    match location.modifier {
        "=" => (LocationRank::Exact, Condition::from_matcher("Path", path)),
        "~" => (LocationRank::Regex, Condition::from_matcher("PathRegexp", path)),
        "~*" => (LocationRank::Regex, Condition::from_matcher("PathRegexp", format!("(?i){path}"))),
        "^~" => {
            // A longer prefix without `^~` defers to the regexes.
            let longer =
                all.iter().filter(|it| it.modifier.is_empty() && it.path.starts_with(path));
            let parts = [prefix(path)].into_iter().chain(longer.map(|it| prefix(it.path).negate()));
            (LocationRank::FinalPrefix(length), Condition::all(parts))
        }
        _ => (LocationRank::Prefix(length), prefix(path)),
    }
}
