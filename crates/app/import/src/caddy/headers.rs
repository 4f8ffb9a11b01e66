//! Translates `header` and `request_header`.

use config::dynamic::{HeaderRewrite, RewriteHeaders};
use go_compat::go_regex::GoRegex;
use util::CompactSort;

use crate::caddy::Reader;
use crate::caddy::directives::BlockContext;
use crate::caddy::parse::Directive;
use crate::caddy::subdirective_allowlist::has_placeholder;
use crate::condition::is_forwarded_header;
use crate::directive_support::is_security_header;
use crate::header_order::canonical_name;
use crate::middleware_steps::{self, HeaderAction, HeaderChange, HeaderTarget, MiddlewareStep};
use crate::source_files::SourceSpan;
use crate::string_template::{RequestVariable, StringTemplate};

/// A line, with its words from the header name on.
pub(super) type HeaderLine<'a> = (&'a Directive, Vec<&'a str>);

impl Reader<'_> {
    pub(super) fn translate_headers(
        &mut self,
        line: &Directive,
        context: &BlockContext,
    ) -> Vec<MiddlewareStep> {
        let mut lines = vec![(line, line.consume_arguments())];
        for inner in line.lines().iter().filter(|it| it.name() != "match") {
            lines.push((inner, [vec![inner.name()], inner.consume_arguments()].concat()));
        }
        lines.retain(|(_, words)| !words.is_empty());
        if line.name() == "request_header" {
            return self.translate_header_block(lines, HeaderTarget::Request, &context.site);
        }
        // Default values form a second handler, which is always deferred.
        let (defaults, lines): (Vec<_>, Vec<_>) =
            lines.into_iter().partition(|(_, words)| words[0].starts_with('?'));
        let is_deferred = line.find_line("match").is_some()
            || lines
                .iter()
                .any(|(_, words)| words[0] == "defer" || words[0].starts_with(['-', '>']));
        let phase = if is_deferred { HeaderTarget::Response } else { HeaderTarget::Preset };
        let mut steps = self.translate_header_block(lines, phase, &context.site);
        steps.extend(self.translate_header_block(defaults, HeaderTarget::Response, &context.site));
        steps
    }

    /// Translates the operations of one handler, which Caddy runs by kind instead of in file order.
    pub(super) fn translate_header_block(
        &mut self,
        mut lines: Vec<HeaderLine<'_>>,
        phase: HeaderTarget,
        owner: &str,
    ) -> Vec<MiddlewareStep> {
        lines.compact_sort_by_key(|(_, words)| match words[..] {
            // Its approximation would also remove unrelated headers that the handler sets.
            [name] if name.contains('*') => 0,
            [name, ..] if name.starts_with('+') => 1,
            [name, ..] if name.starts_with('-') => 3,
            [_, _, _] => 4,
            _ => 2,
        });
        let mut steps: Vec<MiddlewareStep> = Vec::new();
        let deleted = lines.iter().filter_map(|(_, words)| words.first()?.strip_prefix('-'));
        let patterns: Vec<&str> = deleted.filter(|it| it.contains('*') && *it != "*").collect();
        for mut step in
            lines.iter().flat_map(|(line, words)| self.translate_header(line, words, phase, owner))
        {
            if let MiddlewareStep::Header(change) = &mut step
                && lines.iter().any(|(line, words)| line.span == change.span && words.len() > 1)
                && patterns.iter().any(|it| matches_wildcard(&change.name.to_lowercase(), it))
            {
                change.action = HeaderAction::Remove;
            }
            // Placeholders see the request as it reached the handler.
            let at = step.as_header_change().filter(|it| it.is_request()).and_then(|change| {
                let is_barrier = |it: &MiddlewareStep| {
                    it.as_header_change().is_none_or(|it| it.has_name(&change.name))
                };
                let start = steps.iter().rposition(is_barrier).map_or(0, |at| at + 1);
                (start..steps.len()).find(|at| {
                    steps[*at].as_header_change().is_some_and(|it| change.depends_on(it))
                })
            });
            steps.insert(at.unwrap_or(steps.len()), step);
        }
        if matches!(phase, HeaderTarget::Upstream | HeaderTarget::Response) {
            steps.reverse();
        }
        steps
    }

    /// Returns the headers that `reverse_proxy` sets between `request_header` and `header_up`.
    pub(super) fn forwarded_header_steps(
        &self,
        owner: &str,
        span: &SourceSpan,
    ) -> Vec<MiddlewareStep> {
        let step = |action, name: &str, variable| {
            MiddlewareStep::Header(HeaderChange {
                owner: owner.to_owned(),
                phase: HeaderTarget::Request,
                action,
                name: name.to_owned(),
                value: StringTemplate::from_variable(variable),
                span: span.clone(),
            })
        };
        if self.trusts_proxies() {
            return vec![step(HeaderAction::AddDefault, "X-Forwarded-For", RequestVariable::Peer)];
        }
        vec![
            step(HeaderAction::SetDefault, "X-Forwarded-For", RequestVariable::Peer),
            step(HeaderAction::SetDefault, "X-Forwarded-Host", RequestVariable::Host),
            step(HeaderAction::SetDefault, "X-Forwarded-Proto", RequestVariable::Scheme),
        ]
    }

    /// Translates `+Name value`, `-Name`, `?Name value` and `>Name value`, in execution order.
    fn translate_header(
        &mut self,
        line: &Directive,
        words: &[&str],
        phase: HeaderTarget,
        owner: &str,
    ) -> Vec<MiddlewareStep> {
        let Some(first) = words.first() else { return Vec::new() };
        let span = &line.span;
        self.report.mark_equivalent(span, &["http.middlewares.*.headers"]);
        if *first == "defer" {
            return Vec::new();
        }
        let name = first.trim_start_matches(['+', '-', '?', '>']).trim_end_matches(':');
        let is_deferred = matches!(phase, HeaderTarget::Upstream | HeaderTarget::Response);
        if let Some(options) = translate_replacement(name, words).filter(|_| is_deferred) {
            let desired_name = format!("{owner}-{}", name.to_lowercase());
            return vec![
                MiddlewareStep::new(&desired_name, options, span).with_response_header(phase, name),
            ];
        }
        let step = |action, value| {
            let (owner, name) = (owner.to_owned(), canonical_name(name).to_owned());
            MiddlewareStep::Header(HeaderChange {
                owner,
                phase,
                action,
                name,
                value,
                span: span.clone(),
            })
        };
        if words.len() > 2 {
            let reason = match phase {
                HeaderTarget::Request => {
                    "the header is removed: search and replace is not supported"
                }
                _ => "the value is unchanged: search and replace is not supported",
            };
            self.report.mark_missing(span, reason, "");
            let removal = step(HeaderAction::Remove, StringTemplate::unsupported(name));
            return if phase == HeaderTarget::Request { vec![removal] } else { Vec::new() };
        }
        let text = words.get(1).copied().unwrap_or_default();
        let mut value = self.parse_template(text);
        let mut action = match first.chars().next() {
            Some('-') => HeaderAction::Remove,
            Some('+') => HeaderAction::Add,
            _ => HeaderAction::Set,
        };
        if name.contains('*') {
            if phase != HeaderTarget::Request {
                self.report.mark_missing(span, "headers can only be removed by exact name", "");
                return Vec::new();
            }
            self.report.mark_approximate(span, middleware_steps::COMMON_HEADERS_REASON);
            let is_meant = |header: &str| matches_wildcard(header, name);
            let mut steps = vec![MiddlewareStep::keep_common_headers(is_meant, span)];
            if self.trusts_proxies() {
                steps.extend(MiddlewareStep::reset_forwarded_headers(is_meant, owner, span));
            }
            return steps;
        }
        if first.starts_with('?')
            && phase == HeaderTarget::Response
            && value.unsupported_part().is_none()
        {
            self.report.mark_approximate(
                span,
                "if the response repeats this header, only the first is kept",
            );
            let first_value =
                StringTemplate::from_variable(RequestVariable::ResponseHeader(name.to_owned()));
            return vec![step(HeaderAction::Add, value), step(HeaderAction::Set, first_value)];
        }
        // Ferrovia would pass on a trusted proxy's value.
        let is_passed_on = self.trusts_proxies() && is_forwarded_header(name);
        if phase == HeaderTarget::Request
            && !is_passed_on
            && is_sent_by_default(name, &value)
            && action != HeaderAction::Remove
        {
            action = match action {
                _ if !is_forwarded_header(name) => return Vec::new(),
                HeaderAction::Add => HeaderAction::AddDefault,
                _ => HeaderAction::SetDefault,
            };
        }
        if let Some(unknown) = value.unsupported_part() {
            let reason = format!("the header is omitted: Ferrovia has no variable for {unknown}");
            match is_security_header(name) {
                true => self.report.mark_broken(span, &reason, ""),
                false => self.report.mark_missing(span, &reason, ""),
            }
            (action, value) = (HeaderAction::Remove, StringTemplate::unsupported(name));
        }
        vec![step(action, value)]
    }
}

/// Translates `Name regex replacement`.
fn translate_replacement(name: &str, words: &[&str]) -> Option<RewriteHeaders> {
    let [_, regex, replacement] = *words else { return None };
    if name.contains('*') || has_placeholder(regex) || has_placeholder(replacement) {
        return None;
    }
    GoRegex::new(regex).ok()?;
    let [header, regex, replacement] = [name, regex, replacement].map(str::to_owned);
    Some(RewriteHeaders { rewrites: vec![HeaderRewrite { header, regex, replacement }] })
}

/// Returns `true` if a name with leading or trailing wildcards matches a header.
fn matches_wildcard(header: &str, name: &str) -> bool {
    let text = name.trim_matches('*').to_lowercase();
    match (name.starts_with('*'), name.ends_with('*')) {
        (true, true) => header.contains(&text),
        (true, false) => header.ends_with(&text),
        _ => header.starts_with(&text),
    }
}

/// Returns `true` if Ferrovia sends the header by default.
fn is_sent_by_default(name: &str, value: &StringTemplate) -> bool {
    match name.to_lowercase().as_str() {
        "x-real-ip" | "x-forwarded-for" => value.is_variable(&RequestVariable::Client),
        "x-forwarded-host" | "host" => value.is_host(),
        "x-forwarded-proto" => value.is_variable(&RequestVariable::Scheme),
        "x-forwarded-port" => value.is_variable(&RequestVariable::Port),
        "connection" | "upgrade" => true,
        _ => false,
    }
}
