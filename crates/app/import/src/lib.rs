//! Translates HAProxy, nginx and Caddy configurations to Ferrovia's, and reports an outcome for
//! each line.
//!
//! Each format has a parser that produces tokens with source locations, and a reader that turns
//! them into the common [`model`]: listeners, ordered rules, and the middlewares and services they
//! refer to. One writer generates the files. The crate does not depend on how Ferrovia serves the
//! result, and it never guesses: anything it cannot express is reported, and whatever that
//! protected fails closed with 403.
//!
//! Start at `model.rs`.
//!
//! - Parsers and readers: `haproxy/`, `nginx/`, `caddy/`
//! - Words of HAProxy and Caddy that no reader consumed: `source_word.rs`
//! - Bytes that are not UTF-8: `invalid_utf8.rs`
//! - Conditions and steps to rules: `rule_flattening.rs`; `path_rewrite.rs` tracks rewritten paths
//! - The conditions that are known after a rewrite: `condition/path_pattern.rs`
//! - Whether an nginx server becomes routers or a service: `nginx/routers/subset.rs` decides;
//!   `nginx/service/` writes the block and its bindings
//! - Output: `writer/`, `report.rs`; `typed_config.rs` writes `config` types without their defaults

mod byte_size;
mod caddy;
mod condition;
mod directive_support;
mod haproxy;
mod header_merging;
mod header_order;
mod invalid_utf8;
mod ip_allowlist;
mod ip_family;
mod middleware_steps;
mod model;
mod nginx;
mod path_rewrite;
mod redirect_regex;
mod regex_parts;
mod report;
mod rule_flattening;
mod rule_overlap_index;
mod server_selection;
mod source_files;
mod source_format;
mod source_word;
mod string_template;
mod typed_config;
mod upstream_tls;
mod writer;
mod yaml;

use std::cell::RefCell;

pub use crate::report::{ImportReport, LineOutcome, ReportLine, Verdict};
pub use crate::source_files::{ParseError, SourceFiles, SourceSpan};
pub use crate::source_format::SourceFormat;
pub use crate::writer::GeneratedFile;

/// The options of an import.
#[derive(Clone, Copy, Debug)]
pub struct ImportOptions<'a> {
    /// The path of the main file, as the source proxy sees it.
    pub main_file: &'a str,
    /// Further files and directories, as for HAProxy's repeated `-f`.
    pub more_files: &'a [String],
    /// `None` detects the format from the content.
    pub format: Option<SourceFormat>,
    /// The directory of the generated files, used in references between them.
    pub output_dir: &'a str,
    /// Whether to generate only a minimal, idiomatic configuration (`--simple`).
    pub is_simple: bool,
    /// Hashes a plaintext password from the configuration.
    pub hash_password: fn(&str) -> Option<String>,
    /// Generates a random password.
    pub generate_password: fn() -> Option<String>,
}

/// A translated configuration.
#[derive(Debug)]
pub struct ImportResult {
    pub format: SourceFormat,
    pub report: ImportReport,
    pub files: Vec<GeneratedFile>,
    /// The addresses of the imported entry points.
    pub listen_addresses: Vec<String>,
}

/// Returns the directory against which nginx resolves relative includes.
pub fn nginx_base_dir(main: &str) -> &str {
    nginx::config_base_dir(main)
}

/// Translates a configuration. Fails with the errors that the source proxy would also reject.
pub fn import(
    settings: &ImportOptions<'_>,
    files: &RefCell<SourceFiles>,
) -> Result<ImportResult, Vec<ParseError>> {
    let unreadable = |message: String| vec![ParseError { span: None, message }];
    let paths = haproxy::list_files(settings, &files.borrow());
    let first = paths.first().map_or(settings.main_file, String::as_str);
    let (name, text) = files.borrow_mut().read(first).map_err(unreadable)?;
    let format = settings.format.or_else(|| SourceFormat::detect(settings.main_file, &text));
    // The nginx reader checks each file itself.
    let template = source_format::find_template_syntax(&name, &text);
    if let Some(parse_error) = template.filter(|_| format != Some(SourceFormat::Nginx)) {
        return Err(vec![parse_error]);
    }
    let format = match format {
        Some(format) => format,
        None => {
            let message = format!(
                "{}: failed to detect the configuration format; specify it with --from",
                settings.main_file
            );
            return Err(unreadable(message));
        }
    };
    if let Some(extra) = settings.more_files.first().filter(|_| format != SourceFormat::Haproxy) {
        return Err(unreadable(format!(
            "unexpected argument {extra}: pass only the main configuration file"
        )));
    }
    if settings.is_simple && format != SourceFormat::Nginx {
        let message = "--simple supports only nginx and Nginx Proxy Manager".to_owned();
        return Err(unreadable(message));
    }
    let (mut model, mut report, parse_errors) = match format {
        SourceFormat::Haproxy => haproxy::translate(settings, &paths, files),
        SourceFormat::Caddy => caddy::translate(settings.main_file, files, settings.output_dir),
        SourceFormat::Nginx => nginx::translate(settings, files),
    };
    if !parse_errors.is_empty() {
        return Err(parse_errors);
    }
    // HAProxy matches the raw request and forwards it unchanged.
    model.matches_normalized_paths = format != SourceFormat::Haproxy;
    model.drops_alias_headers = format != SourceFormat::Haproxy;
    model.splits_queries_at_semicolons = format == SourceFormat::Haproxy;
    model.joins_repeated_headers = format == SourceFormat::Nginx;
    for span in &model.widened_denials {
        if report.fails_closed(span) {
            continue;
        }
        let reason = "returns 403 for all requests that may match: the state of the request at this point is unknown";
        report.mark_fail_closed(
            span,
            reason,
            "add a router for the requests that should be allowed",
        );
    }
    for span in &model.uncertain_path_lines {
        report
            .mark_approximate(span, "paths with %3F return 403: Caddy may cut the new path there");
        report.add_deny_status(span, 403);
    }
    for span in &model.unsupported_host_rewrites {
        report.mark_denied(span, "the Host header for the upstream cannot be translated");
    }
    for span in &model.over_limit_lines {
        let reason = "ignored: the combined conditions would produce too many rules";
        report.mark_missing(span, reason, "add a router for the requests that need it");
    }
    if model.listeners.iter().any(|it| ["0.0.0.0:80", "0.0.0.0:443"].contains(&&*it.address)) {
        report.add_hint("ferrovia.socket, if you use it: write 0.0.0.0:PORT, or IPv6 clients reach the IPv4 sites");
    }
    if has_guarded_path(&model) {
        report.add_hint(
            "protected paths: they also cover what an upstream may take for them, such as \
             /;/admin and /index.php/admin for /admin",
        );
    }
    report.has_no_routers = model.rules.is_empty();
    files.borrow().invalid_lines().for_each(|span| report.mark_invalid_bytes(span));
    report.mark_comments(&files.borrow());
    let listen_addresses =
        model.listeners.iter().map(|it| invalid_utf8::to_lossy(&it.address)).collect();
    let files = writer::generate_files(model, settings.main_file);
    Ok(ImportResult { format, report, files, listen_addresses })
}

/// Returns `true` if a router protects some paths. It also takes their other readings.
fn has_guarded_path(model: &model::ConfigModel) -> bool {
    let is_guarded = model.guard_test();
    let path_matchers = ["Path", "PathPrefix", "PathRegexp"];
    model.rules.iter().any(|rule| is_guarded(rule) && rule.condition.has_matcher(&path_matchers))
}
