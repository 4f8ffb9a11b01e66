//! Translates `file_server`.

use config::dynamic::{FileServer, Service};

use crate::caddy::Reader;
use crate::caddy::directives::BlockContext;
use crate::caddy::parse::Directive;
use crate::condition::Condition;
use crate::directive_support::is_listed;
use crate::middleware_steps::MiddlewareStep;
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::source_files::{SourceSpan, parent_dir};
use crate::typed_config::to_strings;

impl Reader<'_> {
    pub(super) fn translate_file_server(
        &mut self,
        line: &Directive,
        context: &BlockContext,
    ) -> Vec<FlowItem> {
        let span = &line.span;
        let own =
            line.find_line("root").map(|line| (Condition::Always, line.consume_word(1).to_owned()));
        let mut options = FileServer {
            index: to_strings(["index.html", "index.txt"]),
            try_files: context.try_files.clone(),
            listing: line.consume_word(1) == "browse",
            absolute_redirects: true,
            ..Default::default()
        };
        let hidden = hide_patterns(line);
        for inner in line.lines() {
            self.report.mark_equivalent(&inner.span, &["http.services.*.files"]);

            match inner.name() {
                "index" => options.index = to_strings(inner.consume_arguments()),
                "browse" => options.listing = true,
                "precompressed" => {
                    let words = inner.consume_arguments();
                    let words = if words.is_empty() { vec!["br", "zstd", "gzip"] } else { words };
                    options.precompressed = to_strings(words);
                }
                "hide" | "root" => {}
                "pass_thru" => {
                    let reason = "missing files return 404, and do not reach the next directive";
                    self.report.mark_broken(
                        &inner.span,
                        reason,
                        "use a failover service: see docs/files.md",
                    );
                }
                _ => self.report_approximate(inner, "the option has no equivalent"),
            }
        }
        let mut roots = own.iter().chain(&context.roots);
        let dotfile = roots.find_map(|(_, root)| self.files.borrow().find_dotfile(root));
        self.report.mark_equivalent(span, &["http.services.*.files"]);
        self.report.mark_file_server(span, dotfile.as_deref());
        let mut items = Vec::new();
        for (condition, root) in own.iter().chain(&context.roots) {
            let is_known = !root.contains('{');
            if !is_known {
                self.report.mark_denied(span, &format!("the root {root} contains a placeholder"));
            }
            let file = root.rsplit_once('/').filter(|_| self.files.borrow().is_file(root));
            let directory = if file.is_some() { parent_dir(root) } else { root };
            let effect = match self.hidden_paths(directory, &hidden).filter(|_| is_known) {
                Some(hide) => {
                    let files = FileServer { root: directory.to_owned(), hide, ..options.clone() };
                    self.serve_root(files, file.map(|(_, name)| name), &context.site, span)
                }
                None => FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]),
            };
            items.push(FlowItem::new(condition.clone(), effect, span));
            if *condition == Condition::Always {
                return items;
            }
        }
        self.rootless_file_servers.push(span.clone());
        items.push(FlowItem::new(
            Condition::Always,
            FlowEffect::Answer(vec![MiddlewareStep::respond(404, span)]),
            span,
        ));
        items
    }

    /// Reports the `root` and `try_files` that a block sets for a `file_server` outside it. Returns
    /// a denial if that server would serve another root.
    pub(super) fn report_lost_file_settings(
        &mut self,
        block: &Directive,
        outer: &BlockContext,
    ) -> Option<FlowItem> {
        let serves = |it: &Directive| is_listed("file_server php_fastcgi reverse_proxy", it.name());
        if outer.file_server.is_none() || block.subtree().into_iter().any(serves) {
            return None;
        }
        let hint = "put a file_server into this block, and import again";
        if let Some(line) = block.find_line("try_files") {
            let reason = "ignored: the file_server is outside this block";
            self.report.mark_broken(&line.span, reason, hint);
        }
        let span = &block.find_line("root")?.span;
        self.report.mark_fail_closed(
            span,
            "returns 403: the file_server is outside this block",
            hint,
        );
        let denial = FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]);
        Some(FlowItem::new(Condition::Always, denial, span))
    }

    /// Serves a directory, or only its `file` if `root` names one. Caddy serves that for the empty path.
    fn serve_root(
        &mut self,
        mut files: FileServer,
        file: Option<&str>,
        site: &str,
        span: &SourceSpan,
    ) -> FlowEffect {
        if let Some(name) = file {
            (files.try_files, files.allow_hidden) =
                (vec![format!("/{name}")], name.starts_with('.'));
        }
        let service = Service { files: Some(files), ..Default::default() };
        let serve =
            FlowEffect::Serve(self.model.add_service(&[format!("{site}-files")], &service, span));
        if file.is_none() {
            return serve;
        }
        let missing = FlowEffect::Answer(vec![MiddlewareStep::respond(404, span)]);
        FlowEffect::Enter(vec![
            FlowItem::new(Condition::from_matcher("PathRegexp", "^/."), missing, span),
            FlowItem::new(Condition::Always, serve, span),
        ])
    }

    /// Returns the hidden paths below `root`, including Caddy's own configuration files. Returns
    /// `None` if a pattern cannot be translated.
    pub(super) fn hidden_paths(
        &mut self,
        root: &str,
        patterns: &[(String, &SourceSpan)],
    ) -> Option<Vec<String>> {
        let root = absolute_path(root);
        let root = root.trim_end_matches('/');
        let mut hidden = Vec::new();
        for (pattern, span) in patterns {
            let is_clear = !pattern.contains(['{', '[', '?', '\\'])
                && (pattern.starts_with('/') || !pattern.contains('/'));
            if !is_clear {
                let reason = "no files are served: the hide pattern cannot be translated";
                self.report.mark_fail_closed(
                    span,
                    reason,
                    "list the hidden files in services.*.files.hide",
                );
                return None;
            }
            let below = pattern.strip_prefix(root).filter(|rest| rest.starts_with('/'));
            match below {
                _ if !pattern.contains('/') => hidden.push(pattern.clone()),
                Some("/") | None if format!("{root}/").starts_with(pattern.as_str()) => {
                    hidden.push("*".to_owned());
                }
                Some(rest) => hidden.push(rest.to_owned()),
                None => {}
            }
        }
        let files = self.files.borrow();
        let names: Vec<String> = files.loaded_file_names().map(|it| absolute_path(it)).collect();
        let own = names.iter().filter_map(|name| name.strip_prefix(root));
        hidden.extend(own.filter(|rest| rest.starts_with('/')).map(str::to_owned));
        Some(hidden)
    }
}

/// Resolves a path against the working directory, so that two spellings of it compare equal.
fn absolute_path(path: &str) -> String {
    let absolute = std::path::absolute(path).map(|it| it.display().to_string());
    util::url_path::clean(absolute.as_deref().unwrap_or(path))
}

/// Returns the `hide` patterns of a `file_server`, each with its line.
pub(super) fn hide_patterns(file_server: &Directive) -> Vec<(String, &SourceSpan)> {
    let mut patterns = Vec::new();
    for line in file_server.lines().iter().filter(|line| line.name() == "hide") {
        patterns.extend(line.consume_arguments().iter().map(|it| ((*it).to_owned(), &line.span)));
    }
    patterns
}
