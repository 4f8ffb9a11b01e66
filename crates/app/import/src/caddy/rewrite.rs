//! Translates `rewrite`, `uri` and the prefix stripping of `handle_path`.

use config::dynamic::StripPrefixRegex;

use crate::caddy::Reader;
use crate::caddy::captures::{PathCaptures, resolve_captures};
use crate::caddy::matchers::path_condition;
use crate::caddy::parse::Directive;
use crate::condition::{Condition, escape_regex};
use crate::middleware_steps::MiddlewareStep;
use crate::path_rewrite::{PathRewrite, QueryRewrite};
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::source_files::SourceSpan;
use crate::string_template::{RequestVariable, StringTemplate, TemplatePart, classify_rewrite};

impl Reader<'_> {
    /// Strips a path prefix case-insensitively.
    pub(super) fn strip_prefix_item(&self, line: &Directive, prefix: &str) -> Option<FlowItem> {
        if prefix.is_empty() {
            return None;
        }
        let span = &line.span;
        let step = match prefix.contains(char::is_alphabetic) {
            true => {
                let desired_name = format!("without-{}", prefix.trim_matches('/'));
                let regex = vec![format!("(?i)^{}", escape_regex(prefix))];
                MiddlewareStep::new(&desired_name, StripPrefixRegex { regex }, span)
            }
            false => MiddlewareStep::strip_prefix(prefix, span),
        };
        let view = PathRewrite::SwappedAnyCase { from: prefix.to_owned(), to: String::new() };
        Some(FlowItem::new(Condition::Always, FlowEffect::Path(step, view), span))
    }

    /// Translates `rewrite /new{uri}` and `uri strip_prefix /old`.
    pub(super) fn translate_rewrite(
        &mut self,
        line: &Directive,
        captures: Option<&PathCaptures>,
    ) -> Option<FlowEffect> {
        let item = |effect| FlowItem::new(Condition::Always, effect, &line.span);
        let path = self.translate_path_rewrite(line, captures);
        let before = path.as_ref().and_then(|path| self.deny_uncertain_requests(line, path));
        let query = query_effect(line.peek(1)).filter(|_| line.name() == "rewrite");
        if before.is_none() && (path.is_none() || query.is_none()) {
            return path.or(query);
        }
        let items = before.into_iter().chain(path.map(item)).chain(query.map(item));
        Some(FlowEffect::Enter(items.collect()))
    }

    /// Denies the requests for which Caddy does more than the translated `rewrite`.
    fn deny_uncertain_requests(
        &mut self,
        line: &Directive,
        rewrite: &FlowEffect,
    ) -> Option<FlowItem> {
        let FlowEffect::Path(_, view) = rewrite else { return None };
        let span = &line.span;
        match (line.name(), &line.peek_arguments()[..]) {
            ("uri", ["replace", from, _]) => {
                let reason = format!(
                    "requests with {from:?} in their query return 403: Caddy also replaces it there"
                );
                self.report.mark_approximate(span, &reason);
                self.report.add_deny_status(span, 403);
                let in_query = format!(r"\?.*{}", escape_regex(from));
                let denial = FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]);
                Some(FlowItem::new(Condition::from_matcher("URIRegexp", in_query), denial, span))
            }
            // Caddy 2.6 decodes `%3F` in `{path}` and `{uri}`, and then cuts the path there.
            ("rewrite", _) if matches!(view, PathRewrite::Swapped { .. }) => {
                let has_question_mark = Condition::from_matcher("PathRegexp", r"\?");
                Some(FlowItem::new(has_question_mark, FlowEffect::UncertainPathEnd, span))
            }
            _ => None,
        }
    }

    fn translate_path_rewrite(
        &mut self,
        line: &Directive,
        captures: Option<&PathCaptures>,
    ) -> Option<FlowEffect> {
        let span = &line.span;
        let (regex, replacement) = match (line.name(), &line.consume_arguments()[..]) {
            // Caddy compares such a prefix with the encoded path, or fills in its placeholders.
            ("uri", ["strip_prefix", prefix]) if prefix.contains(['%', '{']) => {
                return Some(self.deny_unsupported_rewrite(span));
            }
            ("uri", ["strip_prefix", prefix]) => {
                let stripped = format!("/{}", prefix.trim_matches('/'));
                let item = self.strip_prefix_item(line, &stripped)?;
                // `/api/` leaves `/apiary` alone.
                let below = prefix.ends_with('/').then(|| path_condition(&format!("{stripped}/*")));
                return Some(match below.flatten() {
                    Some(condition) => FlowEffect::Enter(vec![FlowItem { condition, ..item }]),
                    None => item.effect,
                });
            }
            ("uri", ["strip_suffix", suffix]) if is_path_text(suffix) => {
                (format!("^(.*){}$", escape_regex(suffix)), "$1".to_owned())
            }
            ("uri", ["replace", from, to]) if is_path_text(from) && !to.contains(['%', '{']) => {
                (escape_regex(from), to.replace('$', "$$"))
            }
            ("uri", ["path_regexp", from, to]) => ((*from).to_owned(), (*to).to_owned()),
            ("rewrite", [to]) => {
                let to = &to.trim_end_matches("{?query}");
                let path = to.split('?').next().unwrap_or_default();
                if query_effect(to).is_some() {
                    self.report.mark_missing(
                        span,
                        "the path is rewritten, but the query string is not",
                        "",
                    );
                }
                if path.is_empty() {
                    return None;
                }
                let Some(found) =
                    build_path_substitution(&resolve_captures(self.parse_template(path), captures))
                else {
                    return Some(self.deny_unsupported_rewrite(span));
                };
                found
            }
            ("uri", ["query", ..]) => {
                self.report.mark_missing(span, "the query string is not rewritten", "");
                return None;
            }
            _ => return Some(self.deny_unsupported_rewrite(span)),
        };
        if !is_known_rewrite(&regex, &replacement) {
            return Some(self.deny_unsupported_rewrite(span));
        }
        // Later matchers see the new path decoded.
        let decoded = util::percent::decode(replacement.as_bytes());
        let view = classify_rewrite(&regex, &String::from_utf8_lossy(&decoded));
        Some(FlowEffect::Path(MiddlewareStep::replace_path(&regex, &replacement, span), view))
    }

    /// Fails closed, because forwarding the original path could bypass access control.
    fn deny_unsupported_rewrite(&mut self, span: &SourceSpan) -> FlowEffect {
        let reason = "returns 403 for all requests that it would rewrite: no middleware supports this rewrite";
        self.report.mark_fail_closed(span, reason, "add a replacePathRegex middleware");
        FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)])
    }
}

/// Returns `true` for literal text of a path that clients send unescaped. Text with `=` or `&` is
/// meant for the query.
fn is_path_text(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "/-._~!$'()*+,;:@".contains(c))
}

/// Returns `true` if `replacePathRegex` does what Caddy does. The middleware matches the encoded
/// path and Caddy the decoded one, so the regex must name no character that is sent as an escape.
/// Caddy decodes the escapes of the new path, which changes nothing only for a space and non-ASCII.
fn is_known_rewrite(regex: &str, replacement: &str) -> bool {
    let is_known_escape = |escape: &[u8]| {
        util::percent::decode_escape(escape).is_some_and(|byte| byte == b' ' || !byte.is_ascii())
    };
    regex.chars().all(|c| c.is_ascii_graphic() && c != '%')
        && go_compat::go_regex::GoRegex::new(regex).is_ok()
        && !replacement.contains('#')
        && replacement
            .match_indices('%')
            .all(|(at, _)| is_known_escape(&replacement.as_bytes()[at..]))
}

/// Returns what a target of `rewrite` or `try_files` does to the query, if it changes it.
pub(super) fn query_effect(target: &str) -> Option<FlowEffect> {
    let (_, query) = target.trim_end_matches("{?query}").split_once('?')?;
    let (kept, added): (Vec<&str>, Vec<&str>) =
        query.split('&').partition(|it| ["{query}", "{http.request.uri.query}"].contains(it));
    if added.is_empty() {
        return None;
    }
    let names: Vec<String> =
        added.iter().map(|it| it.split('=').next().unwrap_or_default().to_owned()).collect();
    // Any other name may be decoded or filled in, and `a={query}` may bring further parameters.
    let is_literal = |c: char| c.is_ascii_alphanumeric() || "-._~[]".contains(c);
    let are_literal = names.iter().all(|name| name.chars().all(is_literal))
        && !added.iter().any(|it| it.contains("query}"));
    Some(FlowEffect::Query(match (are_literal, kept.is_empty()) {
        (true, false) => QueryRewrite::Extended(names),
        (true, true) => QueryRewrite::Set(names),
        (false, _) => QueryRewrite::Replaced,
    }))
}

/// Returns the regex and replacement that produce a new path. The regex matches every path, so that
/// none reaches the upstream unchanged.
fn build_path_substitution(path: &StringTemplate) -> Option<(String, String)> {
    let (mut regex, mut replacement) = (None, String::new());
    for (index, part) in path.0.iter().enumerate() {
        let is_last = index + 1 == path.0.len();
        let (needed, number) = match part {
            TemplatePart::Text(text) => {
                replacement.push_str(&text.replace('$', "$$"));
                continue;
            }
            TemplatePart::Variable(RequestVariable::Path) => ("^(.*)".to_owned(), "1"),
            TemplatePart::Variable(RequestVariable::Uri) if is_last => ("^(.*)".to_owned(), "1"),
            TemplatePart::Group(it) => (format!("^(?:.*?(?:{}))?.*$", it.pattern), &it.name[1..]),
            _ => return None,
        };
        if *regex.get_or_insert_with(|| needed.clone()) != needed {
            return None;
        }
        replacement += &if is_last { format!("${number}") } else { format!("${{{number}}}") };
    }
    Some((regex.unwrap_or_else(|| "^.*$".to_owned()), replacement))
}
