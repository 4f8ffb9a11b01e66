//! Translates `php_fastcgi`: FastCGI scripts and the static files next to them.

use config::dynamic::{FastCgi, FileServer, Named, ServersLoadBalancer, Service};

use crate::caddy::Reader;
use crate::caddy::balancer::{Balancer, selects_servers};
use crate::caddy::directives::BlockContext;
use crate::caddy::file_server::hide_patterns;
use crate::caddy::parse::Directive;
use crate::condition::Condition;
use crate::middleware_steps::MiddlewareStep;
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::typed_config::{non_default, to_strings};

impl Reader<'_> {
    #[expect(clippy::too_many_lines, reason = "one arm per subdirective")]
    pub(super) fn translate_php_fastcgi(
        &mut self,
        line: &Directive,
        arguments: &[&str],
        context: &BlockContext,
    ) -> Vec<FlowItem> {
        let span = &line.span;
        let mut addresses: Vec<&str> = arguments.to_vec();
        let (mut params, mut index) = (Named::new(), "index.php");
        let mut tries: Vec<String> = Vec::new();
        // The root on the FastCGI server, if it differs from the site's.
        let mut script_root = None;
        let (mut is_clear, mut balancer) = (true, Balancer::default());
        for inner in line.lines() {
            let (words, value) = (inner.peek_arguments(), inner.consume_word(1));
            match inner.name() {
                "to" => addresses.extend(inner.consume_arguments()),
                "root" => script_root = Some(value),
                "env" => match self.parse_template(inner.consume_word(2)).as_constant() {
                    Some(text) => _ = params.insert(value.to_owned(), text.to_owned()),
                    None => {
                        let reason = format!("the variable {value} is not passed to scripts");
                        self.report.mark_missing(&inner.span, &reason, "");
                    }
                },
                "index" if value != "off" => index = value,
                "try_files"
                    if words.iter().all(|it| !it.contains("{") || it.starts_with("{path}")) =>
                {
                    tries =
                        inner.consume_arguments().iter().map(|it| make_root_relative(it)).collect();
                }
                "split" if words == [".php"] => {}
                "index" | "try_files" | "split" | "@" => {
                    is_clear = false;
                    self.skip(inner);
                }
                "resolve_root_symlink"
                | "capture_stderr"
                | "dial_timeout"
                | "read_timeout"
                | "write_timeout" => self.report.mark_unneeded(&inner.span),
                // Caddy's active checks would run a script.
                name if selects_servers(name) && name != "health_uri" => {
                    self.translate_balancer_option(inner, line, &mut balancer)
                }
                name => {
                    let reason = format!("ignored: {name:?} is not supported for FastCGI");
                    self.report.mark_missing(&inner.span, &reason, "");
                }
            }
            self.report_translated(inner, "http.services.*.loadBalancer.fastcgi");
        }
        let item = |effect| FlowItem::new(Condition::Always, effect, span);
        let servers = self.parse_upstreams(line, &addresses);
        let retry = balancer.retry_step(span);
        let (pool, _) = balancer.finish(servers.iter().map(|it| fastcgi_url(&it.url)));
        let mut roots = context.roots.clone();
        if let Some(script_root) =
            script_root.filter(|_| !roots.iter().any(|it| it.0 == Condition::Always))
        {
            let root = context.file_server.as_ref().and_then(own_root).unwrap_or(script_root);
            roots.push((Condition::Always, root.to_owned()));
        }
        let has_placeholder = roots
            .iter()
            .map(|(_, root)| root.as_str())
            .chain(script_root)
            .any(|it| it.contains('{'));
        if !is_clear || has_placeholder || servers.is_empty() || roots.is_empty() {
            let reason = "returns 403: cannot determine which scripts run, or on which server";
            self.report.mark_fail_closed(span, reason, "set files.root and files.scripts");
            return vec![item(FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]))];
        }
        let mut items = Vec::new();
        // The site's `try_files` runs first. It leaves only paths of files, so no script gets path
        // info.
        if context.requires_existing_file {
            tries.clone_from(&context.try_files);
            let mut denied = Condition::from_matcher("PathRegexp", r"\.php/");
            if let Some(front) = tries.last().filter(|it| !it.contains('{')) {
                denied = denied
                    .and(&Condition::from_matcher("PathPrefix", format!("{front}/")).negate());
            }
            self.report.mark_approximate(
                span,
                "scripts with path info return 403, because try_files rewrites such paths",
            );
            self.report.add_deny_status(span, 403);
            items.push(FlowItem::new(
                denied,
                FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]),
                span,
            ));
        }
        for (condition, root) in &roots {
            let root = root.trim_end_matches('/');
            let mut options = FastCgi { params: params.clone(), ..Default::default() };
            let script_root = script_root.map_or(root, |it| it.trim_end_matches('/'));
            let hidden =
                context.file_server.as_ref().and_then(|it| self.hidden_beside_scripts(it, root));
            if hidden.is_none() {
                // Static files are not served, so the application handles their paths.
                options.index = format!("/{index}");
            }
            if hidden.is_none() || script_root != root {
                script_root.clone_into(&mut options.root);
            }
            let balancer = ServersLoadBalancer { fastcgi: non_default(options), ..pool.clone() };
            let names = [format!("{}-php", context.site)];
            let scripts = self.model.add_retrying_balancer(
                &names,
                balancer,
                retry.clone(),
                &Default::default(),
                span,
            );
            let service = match hidden {
                Some(hidden) => {
                    let files = Some(FileServer {
                        root: root.to_owned(),
                        index: to_strings([index]),
                        try_files: tries.clone(),
                        scripts,
                        hide: hidden,
                        absolute_redirects: true,
                        ..Default::default()
                    });
                    let desired_names = [format!("{}-files", context.site)];
                    self.model.add_service(
                        &desired_names,
                        &Service { files, ..Default::default() },
                        span,
                    )
                }
                None => scripts,
            };
            items.push(FlowItem::new(condition.clone(), FlowEffect::Serve(service), span));
            if *condition == Condition::Always {
                break;
            }
        }
        items
    }

    /// Returns the paths that a `file_server` hides below the root of the scripts, or `None` if one
    /// service cannot serve both.
    fn hidden_beside_scripts(
        &mut self,
        file_server: &Directive,
        root: &str,
    ) -> Option<Vec<String>> {
        if own_root(file_server).is_some_and(|it| it.trim_end_matches('/') != root) {
            let reason = "no static files are served: php_fastcgi has another root";
            self.report.mark_broken(&file_server.span, reason, "add a router for the static files");
            return None;
        }
        // Caddy still runs a hidden script, and Ferrovia never serves the source of one.
        let mut patterns = hide_patterns(file_server);
        patterns.retain(|(pattern, _)| !pattern.ends_with(".php"));
        for (_, span) in &patterns {
            self.report.mark_approximate(span, "scripts in hidden directories do not run");
        }
        self.hidden_paths(root, &patterns)
    }
}

/// Returns the root that a `file_server` has in place of the site's.
fn own_root(file_server: &Directive) -> Option<&str> {
    file_server.find_line("root").map(|line| line.consume_word(1))
}

/// Returns the FastCGI URL for an upstream.
fn fastcgi_url(url: &str) -> String {
    match url.strip_prefix("http://") {
        Some(authority) => format!("fastcgi://{authority}"),
        None => format!("fastcgi+{url}"),
    }
}

/// Makes a `try_files` candidate relative to the root rather than to the request.
fn make_root_relative(text: &str) -> String {
    match text.starts_with(['/', '{']) {
        true => text.to_owned(),
        false => format!("/{text}"),
    }
}
