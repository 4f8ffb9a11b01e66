//! Translates `header` and `request_header`.

use config::dynamic::{HeaderRewrite, RewriteHeaders};
use go_compat::go_regex::GoRegex;

use crate::caddy::Reader;
use crate::caddy::directives::BlockContext;
use crate::caddy::parse::Directive;
use crate::caddy::subdirective_allowlist::has_placeholder;
use crate::condition::is_forwarded_header;
use crate::middleware_steps::{self, HeaderAction, HeaderChange, HeaderTarget, MiddlewareStep};
use crate::string_template::{RequestVariable, StringTemplate};

impl Reader<'_> {
    pub(super) fn headers(
        &mut self,
        line: &Directive,

        side: HeaderTarget,
        context: &BlockContext,
    ) -> Vec<MiddlewareStep> {
        let mut steps = self.header(line, &line.arguments(), side, &context.site);
        for inner in line.lines().iter().filter(|it| it.name() != "match") {
            let words = [vec![inner.name()], inner.arguments()].concat();
            steps.extend(self.header(inner, &words, side, &context.site));
        }
        steps
    }

    /// Translates `+Name value`, `-Name`, `?Name value` and `>Name value`.
    pub(super) fn header(
        &mut self,
        line: &Directive,
        words: &[&str],
        side: HeaderTarget,
        owner: &str,
    ) -> Vec<MiddlewareStep> {
        let Some(first) = words.first() else { return Vec::new() };
        let span = &line.span;
        self.report.same(span, &["http.middlewares.*.headers"]);
        if *first == "defer" {
            return Vec::new();
        }
        let name = first.trim_start_matches(['+', '-', '?', '>']).trim_end_matches(':');
        // Other forms run before the upstream's headers exist.
        let is_deferred = line.name() == "header_down" || first.starts_with('>');
        if let Some(options) =
            replacement(name, words).filter(|_| is_deferred && side != HeaderTarget::Request)
        {
            return vec![MiddlewareStep::new(
                &format!("{owner}-{}", name.to_lowercase()),
                options,
                span,
            )];
        }
        if words.len() > 2 {
            let reason = match side {
                HeaderTarget::Request => {
                    "the header is removed: search and replace is not supported"
                }
                _ => "the value is unchanged: search and replace is not supported",
            };
            self.report.missing(span, reason, "");
            let change = HeaderChange {
                owner: owner.to_owned(),
                side,
                action: HeaderAction::Remove,
                name: name.to_owned(),
                value: StringTemplate::default(),
                span: span.clone(),
            };
            return if side == HeaderTarget::Request {
                vec![MiddlewareStep::Header(change)]
            } else {
                Vec::new()
            };
        }
        let text = words.get(1).copied().unwrap_or_default();
        let mut value = self.value(text);
        let mut action = match first.chars().next() {
            Some('-') => HeaderAction::Remove,
            Some('+') => HeaderAction::Add,
            _ => HeaderAction::Set,
        };
        if name.contains('*') {
            if side != HeaderTarget::Request {
                self.report.missing(span, "headers can only be removed by exact name", "");
                return Vec::new();
            }
            self.report.close(span, middleware_steps::UNUSUAL_REASON);
            let is_meant = |header: &str| is_meant(header, name);
            let mut steps = vec![MiddlewareStep::usual_headers(is_meant, span)];
            if self.trusts_proxies() {
                steps.extend(MiddlewareStep::own_headers(is_meant, owner, span));
            }
            return steps;
        }
        if first.starts_with('?') {
            self.report.close(span, "overrides the upstream's header");
        }
        // Ferrovia would pass on a trusted proxy's value.
        let is_passed_on = self.trusts_proxies() && is_forwarded_header(name);
        if side == HeaderTarget::Request
            && !is_passed_on
            && is_sent(name, &value)
            && action != HeaderAction::Remove
        {
            return Vec::new();
        }
        if let Some(unknown) = value.unknown_part() {
            let reason = format!("the header is omitted: Ferrovia has no variable for {unknown}");
            self.report.missing(span, &reason, "");
            (action, value) = (HeaderAction::Remove, StringTemplate::unknown(name));
        }
        let (owner, name) = (owner.to_owned(), name.to_owned());
        vec![MiddlewareStep::Header(HeaderChange {
            owner,
            side,
            action,
            name,
            value,
            span: span.clone(),
        })]
    }
}

/// Translates `Name regex replacement`.
fn replacement(name: &str, words: &[&str]) -> Option<RewriteHeaders> {
    let [_, regex, replacement] = *words else { return None };
    if name.contains('*') || has_placeholder(regex) || has_placeholder(replacement) {
        return None;
    }
    GoRegex::new(regex).ok()?;
    let [header, regex, replacement] = [name, regex, replacement].map(str::to_owned);
    Some(RewriteHeaders { rewrites: vec![HeaderRewrite { header, regex, replacement }] })
}

/// Returns `true` if a name with leading or trailing wildcards matches a header.
fn is_meant(header: &str, name: &str) -> bool {
    let text = name.trim_matches('*').to_lowercase();
    match (name.starts_with('*'), name.ends_with('*')) {
        (true, true) => header.contains(&text),
        (true, false) => header.ends_with(&text),
        _ => header.starts_with(&text),
    }
}

/// Returns `true` if Ferrovia sends the header by default.
fn is_sent(name: &str, value: &StringTemplate) -> bool {
    match name.to_lowercase().as_str() {
        "x-real-ip" | "x-forwarded-for" => value.is(&RequestVariable::Client),
        "x-forwarded-host" | "host" => value.is(&RequestVariable::Host),
        "x-forwarded-proto" => value.is(&RequestVariable::Scheme),
        "x-forwarded-port" => value.is(&RequestVariable::Port),
        "connection" | "upgrade" => true,
        _ => false,
    }
}
