//! Translates the directives of a site.

use config::dynamic::Compress;

use crate::caddy::Reader;
use crate::caddy::captures::PathCaptures;
use crate::caddy::directive_order::sort;
use crate::caddy::matchers::{DirectiveMatcher, NamedMatchers};
use crate::caddy::parse::Directive;
use crate::caddy::rewrite::query_effect;
use crate::caddy::route_grouping::Routes;
use crate::caddy::subdirective_allowlist::{find_rejected_line, is_harmless};
use crate::condition::Condition;
use crate::directive_support::{is_listed, is_security_header};
use crate::middleware_steps::{HeaderAction, HeaderTarget, MiddlewareStep};
use crate::path_rewrite::PathRewrite;
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::source_files::SourceSpan;
use crate::typed_config::to_strings;

/// The settings that a block and its nested blocks inherit.
#[derive(Clone, Debug, Default)]
pub(super) struct BlockContext {
    /// The name prefix for the site's objects.
    pub(super) site: String,
    /// The document roots, in match order.
    pub(super) roots: Vec<(Condition, String)>,
    pub(super) try_files: Vec<String>,
    /// `try_files` rewrites or denies every path that has no file.
    pub(super) requires_existing_file: bool,
    /// The `file_server` without a matcher that serves the remaining requests.
    pub(super) file_server: Option<Directive>,
    /// The regex of the enclosing matcher, unless the path may have changed since.
    pub(super) captures: Option<PathCaptures>,
}

impl BlockContext {
    fn selects_root_by_path(&self) -> bool {
        self.roots
            .iter()
            .any(|(matcher, _)| matcher.has_matcher(&["Path", "PathPrefix", "PathRegexp"]))
    }

    /// Adapts the matchers of `root`, which saw the path before `prefix` was stripped.
    fn restore_prefix_for_roots(&mut self, prefix: &str) {
        let restore = PathRewrite::Swapped { from: String::new(), to: prefix.to_owned() };
        for (condition, _) in self.roots.iter_mut().filter(|_| !prefix.is_empty()) {
            *condition = condition.map_to_original_path(&restore);
        }
    }
}

impl Reader<'_> {
    /// Translates a block to items. In a `route` they keep their file order.
    pub(super) fn translate_block(
        &mut self,
        lines: &[Directive],
        context: &BlockContext,
        matchers: &mut NamedMatchers,
        is_sorted: bool,
    ) -> Vec<FlowItem> {
        matchers.define(lines);
        let mut found = Vec::new();
        for line in lines.iter().filter(|line| !line.name().starts_with('@')) {
            let matched = resolve_directive_matcher(line, matchers);
            found.push((line, matched, matchers.first_unsupported.take()));
        }
        if is_sorted {
            sort(&mut found, &self.directive_order);
        }
        for line in lines.iter().filter(|line| line.name().starts_with('@')) {
            self.report_named_matcher(line, matchers);
        }
        self.parse_errors.append(&mut matchers.parse_errors);
        let mut context = context.clone();
        let mut roots: Vec<(Condition, String)> = Vec::new();
        for (line, matched, _) in &found {
            match line.name() {
                "root" => {
                    let root = line.consume_word(1 + usize::from(matched.is_explicit));
                    let root = self.parse_template(root).as_constant().unwrap_or(root).to_owned();
                    // Caddy runs both of two neighbors with the same matcher, so the later wins.
                    roots.pop_if(|(condition, _)| *condition == matched.condition);
                    roots.push((matched.condition.clone(), root));
                }
                "file_server" if matched.condition == Condition::Always => {
                    context.file_server = Some((*line).clone());
                }
                _ => {}
            }
        }
        context.roots.splice(..0, roots);
        let mut routes = Routes::new(lines);
        for (line, matched, unknown) in found {
            if line.name() == "try_files" {
                context.try_files = translate_try_files(&line.consume_arguments());
                let last = line.words.last().map_or("", |word| strip_query(&word.text));
                if line.consume_arguments().into_iter().any(|it| query_effect(it).is_some()) {
                    let reason = "the query string is not rewritten";
                    self.report.mark_missing(&line.span, reason, "");
                }
                context.requires_existing_file =
                    !["{path}", "{uri}", "uri.path}"].iter().any(|it| last.contains(it));
            }
            let mut own = context.clone();
            own.captures =
                matched.captures.clone().or(own.captures).filter(|_| line.name() != "handle_path");
            if line.name() == "handle_path" {
                own.restore_prefix_for_roots(matched.stripped_prefix());
            }
            if is_listed("rewrite uri try_files handle handle_path route", line.name()) {
                context.captures = None;
            }
            let items = self.translate_directive(line, &matched, &own, matchers).into_iter();
            if is_listed("rewrite uri", line.name()) && context.selects_root_by_path() {
                let reason = "the matchers of root see the rewritten path, not the requested one";
                self.report.mark_missing(&line.span, reason, "check which root serves the files");
            }
            let items = items
                .filter_map(|item| self.resolve_unknown_condition(line, item, &unknown, &context));
            routes.add(line.name(), &matched.condition, items.collect());
        }
        routes.into_items()
    }

    /// Drops an item whose condition cannot be translated, or widens it so that it fails closed.
    fn resolve_unknown_condition(
        &mut self,
        line: &Directive,
        item: FlowItem,
        unknown: &Option<String>,
        context: &BlockContext,
    ) -> Option<FlowItem> {
        if item.condition.is_translatable() {
            if !has_denial(&item) {
                return Some(item);
            }
            // By this point `try_files` has rewritten the path to the file's name.
            let ends = context.try_files.iter().filter_map(|it| it.strip_prefix("{path}"));
            let ends = ends.filter(|it| !["", "/"].contains(it));
            let found = ends.map(|end| {
                item.condition.map_to_original_path(&PathRewrite::Lengthened(end.to_owned()))
            });
            let condition = Condition::any([item.condition.clone()].into_iter().chain(found));
            return Some(FlowItem { condition, ..item });
        }
        if matches!(item.effect, FlowEffect::Query(_)) {
            return Some(FlowItem { condition: item.condition.over_approximate(), ..item });
        }
        let unknown = unknown.as_deref().unwrap_or("its matcher");
        if has_denial(&item) {
            let reason =
                format!("returns 403 for all requests that may match: {unknown} is not supported");
            self.report.mark_fail_closed(
                &line.span,
                &reason,
                "add a rule for the requests that should be allowed",
            );
            let condition = item.condition.over_approximate();
            let effect = FlowEffect::Answer(vec![MiddlewareStep::respond(403, &line.span)]);
            return Some(FlowItem { condition, effect, ..item });
        }
        if let FlowEffect::Steps(steps) = &item.effect
            && steps
                .iter()
                .filter_map(MiddlewareStep::as_header_change)
                .any(|it| it.phase != HeaderTarget::Request && is_security_header(&it.name))
        {
            let reason = format!(
                "its security headers are sent on more responses: {unknown} is not supported"
            );
            self.report.mark_missing(&line.span, &reason, "");
            let is_kept = |step: &&MiddlewareStep| {
                step.as_header_change().is_some_and(|it| {
                    it.action != HeaderAction::Remove && is_security_header(&it.name)
                })
            };
            let effect = FlowEffect::Steps(steps.iter().filter(is_kept).cloned().collect());
            return Some(FlowItem {
                condition: item.condition.over_approximate(),
                effect,
                ..item.clone()
            });
        }
        let (does, is_kept) = match &item.effect {
            // Skipping it only serves fewer files.
            _ if unknown == "file" && only_serves_files(line) => ("the rule is skipped", false),
            FlowEffect::Steps(steps) if steps.iter().any(MiddlewareStep::changes_host) => {
                ("returns 403 for all requests that may match", true)
            }
            FlowEffect::Steps(steps)
                if steps.iter().any(|step| step.to_header_removal().is_some()) =>
            {
                ("the header is removed", true)
            }
            FlowEffect::Steps(_) => ("the rule is skipped", false),
            _ => ("returns 403 for all requests that may match", true),
        };
        let reason = format!("{does}: {unknown} is not supported");
        match &item.effect {
            FlowEffect::Steps(steps) if !steps.iter().any(MiddlewareStep::changes_host) => {
                self.report.mark_missing(&line.span, &reason, "")
            }
            _ if !is_kept => self.report.mark_missing(&line.span, &reason, ""),
            _ => self.report.mark_fail_closed(
                &line.span,
                &reason,
                "add a rule for the requests that should be allowed",
            ),
        }
        is_kept.then_some(item)
    }

    fn report_named_matcher(&mut self, line: &Directive, matchers: &mut NamedMatchers) {
        let matched = matchers.resolve(line.name(), &line.span);
        for Directive { span, .. } in line.subtree() {
            match (&matchers.first_unsupported, matched.condition.is_translatable()) {
                (Some(unknown), false) => {
                    let reason =
                        format!("{unknown} is not supported; see the lines that use this matcher");
                    self.report.mark_missing(span, &reason, "");
                }
                _ => self.report.mark_equivalent(span, &["http.routers.*.rule"]),
            }
        }
    }

    fn translate_directive(
        &mut self,
        line: &Directive,
        matched: &DirectiveMatcher,
        context: &BlockContext,
        matchers: &mut NamedMatchers,
    ) -> Vec<FlowItem> {
        let span = &line.span;
        let condition = matched.condition.clone();
        let mut line = line.clone();
        if matched.is_explicit {
            line.words.remove(1).consume();
        }
        let line = &line;
        let item = |effect| vec![FlowItem::new(condition.clone(), effect, span)];
        let name_of_path = matched.path.as_deref().map(|path| format!("{}{path}", context.site));
        if CADDY_V1_DIRECTIVES.contains(&line.name()) {
            let message =
                format!("{:?} is a Caddy 1 directive; only Caddy 2 is supported", line.name());
            self.parse_errors.push(crate::source_files::ParseError::with_span(span, message));
            return Vec::new();
        }
        if let Some((rejected, cause)) = find_rejected_line(line) {
            return vec![self.deny_directive(line, &condition, rejected, &cause)];
        }
        // `translate_site_tls` reads `tls`, if the site has HTTPS.
        if is_harmless(line.name()) || line.name() == "tls" {
            self.report.mark_unneeded(span);
            return Vec::new();
        }
        self.report.mark_equivalent(span, &["http.routers", "http.middlewares", "http.services"]);
        match line.name() {
            "handle" | "handle_path" | "route" => {
                let mut inner = Vec::new();
                if line.name() == "handle_path" {
                    inner.extend(self.strip_prefix_item(line, matched.stripped_prefix()));
                }
                inner.extend(self.translate_block(
                    line.lines(),
                    context,
                    matchers,
                    line.name() != "route",
                ));
                inner.extend(self.report_lost_file_settings(line, context));
                let mut items = item(FlowEffect::Enter(inner));
                items[0].name = name_of_path;
                items
            }
            "header" | "request_header" => {
                item(FlowEffect::Steps(self.translate_headers(line, context)))
            }
            "encode" => item(FlowEffect::Steps(vec![self.translate_compression(line)])),
            "basic_auth" | "basicauth" => item(self.translate_basic_auth(line)),
            "forward_auth" => item(self.translate_forward_auth(line)),
            "request_body" => item(self.translate_request_body(line)),
            "redir" => item(self.translate_redirect(line, context.captures.as_ref())),
            "rewrite" | "uri" => self
                .translate_rewrite(line, context.captures.as_ref())
                .map(item)
                .unwrap_or_default(),
            "respond" => item(self.translate_respond(line)),
            "error" => item(self.translate_error(line)),
            "abort" => item(FlowEffect::Answer(vec![MiddlewareStep::close_connection(span)])),
            "reverse_proxy" => {
                let mut items = item(FlowEffect::Enter(self.translate_reverse_proxy(
                    line,
                    &line.consume_arguments(),
                    context,
                )));
                items[0].name = name_of_path;
                items
            }
            "file_server" => {
                let mut items = item(FlowEffect::Enter(self.translate_file_server(line, context)));
                items[0].name = name_of_path;
                items
            }
            "php_fastcgi" => item(FlowEffect::Enter(self.translate_php_fastcgi(
                line,
                &line.consume_arguments(),
                context,
            ))),
            "method" => {
                let refusal = self.reject_other_methods(line);
                vec![FlowItem { condition: condition.and(&refusal.condition), ..refusal }]
            }
            "root" | "bind" => {
                line.lines().iter().for_each(|it| self.skip(it));
                Vec::new()
            }
            "try_files" => {
                line.lines().iter().for_each(|it| self.skip(it));
                line.peek_arguments().into_iter().filter_map(query_effect).flat_map(item).collect()
            }
            name => {
                self.report.mark_omitted(span, name);
                Vec::new()
            }
        }
    }

    /// Denies the requests of a directive because of the line `rejected`, which may be in its block.
    fn deny_directive(
        &mut self,
        line: &Directive,
        condition: &Condition,
        rejected: &SourceSpan,
        cause: &str,
    ) -> FlowItem {
        let span = &line.span;
        match line.name() == "metrics" && condition.is_translatable() {
            true => self.report.mark_status_page(span),
            false => self.report.mark_denied(rejected, cause),
        }
        if rejected != span {
            self.report.mark_missing(span, "returns 403 because of a line in its block", "");
            self.report.add_deny_status(span, 403);
        }
        let effect = FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]);
        FlowItem::new(condition.over_approximate(), effect, span)
    }

    fn translate_request_body(&mut self, line: &Directive) -> FlowEffect {
        let size =
            line.find_line("max_size").and_then(|it| crate::byte_size::parse(it.consume_word(1)));
        line.lines().iter().for_each(|line| match line.name() {
            "max_size" => self.report.mark_equivalent(&line.span, &["filterRequest"]),
            _ => self.skip(line),
        });
        let steps =
            size.map(|size| MiddlewareStep::body_limit(size, &line.span)).into_iter().collect();
        FlowEffect::Steps(steps)
    }

    /// Rejects the methods that `method` would rewrite.
    pub(super) fn reject_other_methods(&mut self, line: &Directive) -> FlowItem {
        let span = &line.span;
        self.report
            .mark_approximate(span, "other methods get a 405, because the method is not rewritten");
        self.report.add_deny_status(span, 405);
        let method = line.consume_word(1).to_uppercase();
        let others = Condition::from_matcher("Method", method).negate();
        FlowItem::new(others, FlowEffect::Answer(vec![MiddlewareStep::respond(405, span)]), span)
    }

    fn translate_compression(&mut self, line: &Directive) -> MiddlewareStep {
        let mut encodings = line.consume_arguments_if(|it| is_listed("gzip zstd br", it));
        let mut min_length = 512;
        for inner in line.lines() {
            self.report.mark_equivalent(&inner.span, &["http.middlewares.*.compress"]);
            match inner.name() {
                "gzip" | "zstd" | "br" => {
                    encodings.push(inner.name());
                    // The level is tuning.
                    inner.consume_word(1);
                }
                "minimum_length" => {
                    min_length = inner.consume_word(1).parse().unwrap_or(min_length)
                }
                _ => self.report_approximate(inner, "responses of all types are compressed"),
            }
        }
        if encodings.is_empty() {
            encodings = vec!["zstd", "gzip"];
        }
        let options = Compress {
            encodings: Some(to_strings(encodings)),
            min_response_body_bytes: min_length,
            ..Default::default()
        };
        MiddlewareStep::new("compressed", options, &line.span)
    }
}

/// Returns `true` if an item or any nested item denies requests.
fn has_denial(item: &FlowItem) -> bool {
    match &item.effect {
        FlowEffect::Enter(inner) => inner.iter().any(has_denial),
        _ => item.restricts_access(),
    }
}

fn only_serves_files(line: &Directive) -> bool {
    match line.name() {
        "handle" | "route" => {
            let is_setting = |it: &Directive| ["root", "header", "encode"].contains(&it.name());
            line.lines().iter().all(|it| is_setting(it) || only_serves_files(it))
        }
        name => name == "file_server",
    }
}

/// Converts the `try_files` candidates to Ferrovia's syntax. If none exists, the path is unchanged,
/// unless a status is given.
fn translate_try_files(arguments: &[&str]) -> Vec<String> {
    let mut tries = Vec::new();
    for argument in arguments {
        let text = strip_query(argument)
            .replace("{http.request.uri.path}", "{path}")
            .replace("{uri}", "{path}");
        match text.chars().next() {
            Some('=') => return tries,
            Some('/' | '{') => tries.push(text),
            _ => tries.push(format!("/{text}")),
        }
    }
    let is_open = tries.last().is_some_and(|last| last.contains("{path}"));
    for rest in ["{path}", "{path}/"] {
        if is_open && !tries.iter().any(|it| it == rest) {
            tries.push(rest.to_owned());
        }
    }
    tries
}

/// Returns the file part of a `try_files` argument such as `/index.php?{query}`.
fn strip_query(argument: &str) -> &str {
    argument.split('?').next().unwrap_or_default().trim_end_matches('{')
}

fn resolve_directive_matcher(line: &Directive, matchers: &mut NamedMatchers) -> DirectiveMatcher {
    let word = if takes_matcher(line) { line.peek(1) } else { "" };
    matchers.resolve(word, &line.span)
}

/// Returns `true` if the first argument may be a matcher. In `redir /there` and `rewrite /x` it is
/// the target.
fn takes_matcher(line: &Directive) -> bool {
    match line.name() {
        "redir" | "rewrite" => {
            let is_code = |word: &str| {
                word.parse::<u16>().is_ok() || ["permanent", "temporary", "html"].contains(&word)
            };
            line.words.len() > 2 && !is_code(line.peek(2)) || line.peek(1).starts_with('@')
        }
        "root" => line.words.len() > 2,
        "tls" | "bind" | "log" | "handle_errors" | "try_files" => false,
        _ => true,
    }
}

/// Caddy 1 directives that Caddy 2 rejects.
const CADDY_V1_DIRECTIVES: &[&str] = &[
    "proxy", "gzip", "ext", "fastcgi", "realip", "ipfilter", "status", "browse", "internal",
    "timeouts", "minify", "index",
];
