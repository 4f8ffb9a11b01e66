//! Translates an nginx configuration to the model.
//!
//! Listeners, TLS, real IP, `upstream` and `stream` become ordinary objects. A server in the exact
//! subset becomes routers (`routers/`). Any other becomes one router and a service that runs its
//! directives at request time (`service/`). Each server is translated once per listen address.

mod cache;
mod connection_directives;
mod directive_inheritance;
mod include;
mod invalid_bytes;
mod listen;
mod middlewares;
mod next_upstream;
mod real_ip;
mod regex_syntax;
mod report_unused_lines;
mod routers;
mod server;
mod server_group;
mod server_name_precedence;
mod service;
mod simple;
mod site_context;
mod stream;
mod tls;
mod upstream;
mod variables;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};

use nginx::parse::Directive;

use self::directive_inheritance::{DirectiveScope, descendants};
use self::include::IncludeExpander;
use self::invalid_bytes::InvalidBytes;
use self::simple::HttpsSite;
use crate::ImportOptions;
use crate::condition::Condition;
use crate::middleware_steps::MiddlewareStep;
use crate::model::ConfigModel;
use crate::report::ImportReport;
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::source_files::{ParseError, SourceFiles, SourceSpan, parent_dir, resolve_path};

/// The state of an nginx translation.
struct Reader<'a> {
    model: ConfigModel,
    report: ImportReport,
    parse_errors: Vec<ParseError>,
    /// The base directory for relative paths.
    base_dir: &'a str,
    files: &'a RefCell<SourceFiles>,
    upstreams: BTreeMap<String, Directive>,
    /// `map`, `geo` and `split_clients` by variable name.
    maps: BTreeMap<String, Directive>,
    /// The variables of `set` in all servers. In nginx they exist everywhere.
    set_variables: HashSet<String>,
    /// The lowercase names of the request headers that any location replaces.
    replaced_headers: HashSet<String>,
    /// Whether any directive reads `$upstream_cache_status`.
    reads_cache_status: bool,
    /// The names of `nginx` services by site and text, so that a server's addresses share one.
    service_names_by_text: HashMap<(String, String), String>,
    /// `limit_req_zone` and `limit_conn_zone` by zone name.
    limit_zones: BTreeMap<String, Directive>,
    /// `proxy_cache_path` and `fastcgi_cache_path` by zone name.
    cache_zones: BTreeMap<String, Directive>,
    /// The current site and location.
    site: String,
    location: String,
    /// Whether to generate a minimal configuration (`--simple`).
    is_simple: bool,
    /// Whether the file contains the `http` block, so that all inherited settings are known.
    has_http_block: bool,
    /// The HTTPS sites, for `--simple`.
    https_sites: BTreeMap<String, HttpsSite>,
}

/// Translates the main file. A file with servers but no `http` block is treated as included in one.
pub(crate) fn translate(
    settings: &ImportOptions<'_>,
    files: &RefCell<SourceFiles>,
) -> (ConfigModel, ImportReport, Vec<ParseError>) {
    let ImportOptions { main_file, output_dir, is_simple, .. } = *settings;
    let (mut report, mut parse_errors) = (ImportReport::default(), Vec::new());
    let base = config_base_dir(main_file);
    let mut includes = IncludeExpander {
        files,
        report: &mut report,
        parse_errors: &mut parse_errors,
        base_dir: base,
        remaining_files: INCLUDED_FILES_MAX,
        open_files: Vec::new(),
    };
    let mut directives = includes.load_file(main_file).unwrap_or_else(|message| {
        parse_errors.push(ParseError { span: None, message });
        Vec::new()
    });
    let invalid_bytes = InvalidBytes::replace(&mut directives);
    connection_directives::lowercase_flags(&mut directives);
    listen::expand_port_ranges(&mut directives);
    listen::unmap_access_rules(&mut directives);
    if is_simple {
        directives = simple::strip_boilerplate(directives, &mut report);
    }
    let mut reader = Reader {
        model: ConfigModel {
            output_dir: output_dir.to_owned(),
            is_simple,
            ..ConfigModel::default()
        },
        report,
        parse_errors,
        base_dir: base,
        files,
        upstreams: BTreeMap::new(),
        maps: BTreeMap::new(),
        set_variables: HashSet::new(),
        replaced_headers: HashSet::new(),
        reads_cache_status: false,
        service_names_by_text: HashMap::new(),
        limit_zones: BTreeMap::new(),
        cache_zones: BTreeMap::new(),
        site: String::new(),
        location: String::new(),
        is_simple,
        has_http_block: directives.iter().any(|it| ["http", "stream"].contains(&it.name())),
        https_sites: BTreeMap::new(),
    };
    if !reader.has_http_block {
        reader.translate_http(&directives);
    }
    for directive in directives.iter().filter(|it| it.name() == "http") {
        reader.translate_http(directive.children());
    }
    // This replaces all certificates so far with their copies.
    if is_simple {
        reader.finish_simple();
    }
    // Streams come last, so that the default certificate is a website's if there is one.
    for directive in directives.iter().filter(|it| it.name() == "stream") {
        reader.translate_stream(directive.children());
    }
    if reader.maps.contains_key("proxy_x_forwarded_proto") {
        reader.report.add_hint(
            "nginx-proxy generates this file from containers; Ferrovia reads container labels directly, see docs/docker.md",
        );
    }
    reader.report_remaining_lines(&directives);
    invalid_bytes.report(&mut reader.report);
    (reader.model, reader.report, reader.parse_errors)
}

/// Returns the base directory for relative paths. A site file is included from the parent
/// directory.
pub(crate) fn config_base_dir(main: &str) -> &str {
    let folder = parent_dir(main);
    let (above, name) = folder.rsplit_once('/').unwrap_or(("", folder));
    let is_of_sites =
        ["conf.d", "http.d", "sites-available", "sites-enabled", "vhosts.d"].contains(&name);
    match is_of_sites {
        true if above.is_empty() && folder.starts_with('/') => "/",
        true => above,
        false => folder,
    }
}

impl Reader<'_> {
    fn translate_http(&mut self, lines: &[Directive]) {
        let resolver = lines.iter().find(|it| it.name() == "resolver");
        for line in lines {
            match line.name() {
                "upstream" => {
                    let block = server_group::inherit_resolver(line, resolver);
                    self.upstreams.insert(line.word(1).to_owned(), block);
                }
                "map" | "geo" | "split_clients" => {
                    self.maps
                        .extend(variables::defined_variable(line).map(|name| (name, line.clone())));
                }
                "limit_req_zone" | "limit_conn_zone" => {
                    if let Some(zone) = line.named_argument("zone") {
                        let name = zone.split(':').next().unwrap_or_default().to_owned();
                        self.limit_zones.insert(name, line.clone());
                    }
                }
                "proxy_cache_path" | "fastcgi_cache_path" | "uwsgi_cache_path" => {
                    if let Some(zone) = line.named_argument("keys_zone") {
                        let name = zone.split(':').next().unwrap_or_default().to_owned();
                        self.cache_zones.insert(name, line.clone());
                    }
                }
                _ => {}
            }
        }
        for line in descendants(lines).into_iter().filter(|it| it.name() != "log_format") {
            self.set_variables
                .extend(variables::defined_variable(line).filter(|_| line.name() == "set"));
            if line.name().ends_with("_set_header") {
                let name = line.word(1).to_lowercase();
                let is_copy =
                    line.word(2).to_lowercase() == format!("$http_{}", name.replace('-', "_"));
                self.replaced_headers.extend((!is_copy).then_some(name));
            }
            self.reads_cache_status |=
                variables::referenced_variables(line).any(|it| it == "upstream_cache_status");
        }
        // Keep servers out of the scope, so that setting lookups do not scan thousands of them.
        let (blocks, rest): (Vec<&Directive>, Vec<&Directive>) = lines.iter().partition(|line| {
            ["server", "upstream", "map", "geo", "split_clients"].contains(&line.name())
        });
        let settings: Vec<Directive> = rest.into_iter().cloned().collect();
        let servers = blocks.into_iter().filter(|block| block.name() == "server");
        let pairs: Vec<_> = servers.map(|it| (it, self.build_deny_server(it))).collect();
        let servers: Vec<&Directive> = pairs
            .iter()
            .flat_map(|(server, denying)| [*server].into_iter().chain(denying))
            .collect();
        self.translate_servers(&servers, &DirectiveScope::default().with_block(&settings));
    }

    /// Resolves a path as nginx does.
    fn resolve_path(&self, path: &str) -> String {
        resolve_path(self.base_dir, path)
    }
}

/// Returns an item that applies middlewares to every request.
fn steps_item(steps: Vec<MiddlewareStep>, span: &SourceSpan) -> FlowItem {
    FlowItem::new(Condition::Always, FlowEffect::Steps(steps), span)
}

/// Returns an item that responds to every request with a status.
fn respond_item(status: u16, span: &SourceSpan) -> FlowItem {
    FlowItem::new(
        Condition::Always,
        FlowEffect::Answer(vec![MiddlewareStep::respond(status, span)]),
        span,
    )
}

const INCLUDED_FILES_MAX: usize = 10_000;
