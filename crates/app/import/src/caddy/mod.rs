//! Translates a Caddyfile to the model.

mod auth;
mod balancer;
mod captures;
mod cel_expression;
mod directive_order;
mod directives;
mod dynamic_upstreams;
mod environment;
mod file_server;
mod headers;
mod lb_policy;
mod matchers;
mod parse;
mod php_fastcgi;
mod placeholders;
mod responses;
mod reverse_proxy;
mod rewrite;
mod route_grouping;
mod server_options;
mod sites;
mod subdirective_allowlist;
mod tls;
mod unread_words;

use std::cell::RefCell;

use self::environment::ExpandedText;
use self::parse::{Directive, ParsedCaddyfile};
use self::server_options::ServerOptions;
use crate::directive_support::is_listed;
use crate::invalid_utf8::has_invalid_bytes;
use crate::model::ConfigModel;
use crate::report::ImportReport;
use crate::source_files::{ParseError, SourceFiles, SourceSpan};
use crate::source_word::{AccessImpact, WordAudit};

/// The state of a Caddyfile translation.
struct Reader<'a> {
    files: &'a RefCell<SourceFiles>,
    model: ConfigModel,
    report: ImportReport,
    parse_errors: Vec<ParseError>,
    /// Directive names in execution order.
    directive_order: Vec<String>,
    /// Trusted proxies, whose forwarded headers `reverse_proxy` passes on.
    trusted_proxies: Vec<String>,
    /// The `servers` global options.
    server_options: Vec<ServerOptions>,
    /// Whether the current site must deny all requests.
    is_site_denied: bool,
    /// The `file_server` lines that have no root for some requests.
    rootless_file_servers: Vec<SourceSpan>,
    global: GlobalOptions,
}

/// The relevant global options.
#[derive(Debug)]
struct GlobalOptions {
    email: String,
    ca: String,
    /// The DNS provider for all certificates.
    dns_provider: String,
    /// The `ask` endpoint that authorizes names for on-demand TLS.
    ask_endpoint: String,
    http_port: String,
    https_port: String,
    /// The default bind addresses of sites.
    default_bind_addresses: Vec<String>,
    /// Whether sites without a certificate file get a certificate.
    automates_certificates: bool,
    redirects_to_https: bool,
    uses_internal_ca: bool,
}

/// Translates the main file.
pub(crate) fn translate(
    main: &str,
    files: &RefCell<SourceFiles>,
    output_dir: &str,
) -> (ConfigModel, ImportReport, Vec<ParseError>) {
    let mut parse_errors = Vec::new();
    let ParsedCaddyfile { directives, unexpanded } =
        parse::parse_with_imports(main, files, &mut parse_errors);
    let options: Vec<Directive> = directives
        .iter()
        .filter(|it| it.words.is_empty())
        .flat_map(|it| it.lines().to_vec())
        .collect();
    let mut unset = Vec::new();
    for (file, text) in files.borrow().contents() {
        let found = ExpandedText::new(text, &files.borrow()).unset_variables.into_iter();
        unset.extend(found.map(|(line, name)| (SourceSpan::new(file, line, 1), name)));
    }
    unset.iter().for_each(|(span, _)| matchers::reject_empty_secrets(&unexpanded, span));
    let invalid_lines = reject_invalid_bytes(&directives);
    loop {
        let mut reader = new_reader(files, output_dir, &options);
        reader.translate_global_options(&options);
        reader.translate_sites(&directives);
        let mut audit = WordAudit::new(&mut reader.report);
        unread_words::audit(&directives, AccessImpact::Possible, &mut audit);
        if audit.has_rejected_words {
            continue;
        }
        for (span, name) in &unset {
            reader.report.mark_approximate(span, &parse::unset_variable_reason(name));
            reader.report.add_hint(format!("environment variable {name}: it is not set"));
        }
        balancer::require_exact_selection(&directives, &mut reader.report);
        reader.report_remaining_lines(&unexpanded);
        invalid_lines.iter().for_each(|line| reader.report.mark_invalid_bytes(&line.span));
        parse_errors.append(&mut reader.parse_errors);
        return (reader.model, reader.report, parse_errors);
    }
}

/// Rejects the paths that are not UTF-8 and decide what is served. Returns all lines with such
/// bytes. Matchers with them are untranslatable.
fn reject_invalid_bytes(directives: &[Directive]) -> Vec<&Directive> {
    let mut found = Vec::new();
    for line in directives.iter().flat_map(Directive::subtree) {
        let Some(word) = line.words.iter().find(|word| has_invalid_bytes(&word.text)) else {
            continue;
        };
        if is_listed("rewrite uri try_files hide split", line.name()) {
            word.reject();
        }
        found.push(line);
    }
    found
}

fn new_reader<'a>(
    files: &'a RefCell<SourceFiles>,
    output_dir: &str,
    options: &[Directive],
) -> Reader<'a> {
    Reader {
        files,
        model: ConfigModel { output_dir: output_dir.to_owned(), ..ConfigModel::default() },
        report: ImportReport::default(),
        parse_errors: Vec::new(),
        directive_order: directive_order::effective_order(options),
        trusted_proxies: Vec::new(),
        server_options: Vec::new(),
        is_site_denied: false,
        rootless_file_servers: Vec::new(),
        global: GlobalOptions {
            email: String::new(),
            ca: String::new(),
            dns_provider: String::new(),
            ask_endpoint: String::new(),
            http_port: "80".to_owned(),
            https_port: "443".to_owned(),
            default_bind_addresses: Vec::new(),
            automates_certificates: true,
            redirects_to_https: true,
            uses_internal_ca: false,
        },
    }
}

impl Reader<'_> {
    /// Assigns an outcome to every remaining line, including those of unused snippets.
    fn report_remaining_lines(&mut self, unexpanded: &[Directive]) {
        for line in unexpanded {
            if line.name() == "import" {
                self.report.mark_equivalent(&line.span, &[]);
            } else if !self.report.has_line(&line.span) {
                self.report.mark_unneeded(&line.span);
            }
            self.report_remaining_lines(line.lines());
        }
    }

    /// Consumes a line and its block, which need no translation or are already reported.
    fn skip(&mut self, line: &Directive) {
        report_unneeded(&mut self.report, std::slice::from_ref(line));
    }

    /// Reports that a line is replaced as a whole by similar behavior.
    fn report_approximate(&mut self, line: &Directive, reason: &str) {
        self.report.mark_approximate(&line.span, reason);
        self.skip(line);
    }

    /// Reports a line as translated, unless its reader has given it another outcome.
    fn report_translated(&mut self, line: &Directive, to: &str) {
        if !self.report.has_directive(&line.span) {
            self.report.mark_equivalent(&line.span, &[to]);
        }
    }

    fn translate_global_options(&mut self, options: &[Directive]) {
        for option in options {
            let (span, value) = (&option.span, option.consume_word(1).to_owned());

            match option.name() {
                "email" => self.global.email = value,
                "acme_ca" => self.global.ca = value,
                "acme_dns" => {
                    self.global.dns_provider = value;
                    // A hint says where the credentials go.
                    self.skip(option);
                }
                "on_demand_tls" => self.translate_on_demand_permission(option),
                "http_port" => self.global.http_port = value,
                "https_port" => self.global.https_port = value,
                "auto_https" => {
                    self.global.automates_certificates = value != "off" && value != "disable_certs";
                    self.global.redirects_to_https =
                        value == "ignore_loaded_certs" || value == "disable_certs";
                }
                "local_certs" => self.global.uses_internal_ca = true,
                "servers" => self.translate_server_options(option),
                "default_bind" => {
                    self.global.default_bind_addresses =
                        option.consume_arguments().iter().map(ToString::to_string).collect();
                    report_unneeded(&mut self.report, option.lines());
                }
                "order" => {}
                "default_sni" => self
                    .report_approximate(option, "clients without SNI get the default certificate"),
                "admin"
                | "debug"
                | "log"
                | "grace_period"
                | "shutdown_delay"
                | "persist_config"
                | "metrics"
                | "skip_install_trust"
                | "storage_clean_interval"
                | "renew_interval"
                | "ocsp_interval"
                | "storage"
                | "key_type"
                | "preferred_chains"
                | "ocsp_stapling"
                | "storage_check" => {
                    self.report.mark_unneeded(span);
                    continue;
                }
                other => {
                    let reason = format!("ignored: {other:?} is not supported");
                    self.report.mark_missing(span, &reason, "");
                    report_unneeded(&mut self.report, option.lines());
                }
            }
            self.report.mark_equivalent(span, &[]);
        }
    }
}

fn report_unneeded(report: &mut ImportReport, lines: &[Directive]) {
    for line in lines {
        line.consume_arguments();
        report.mark_unneeded(&line.span);
        report_unneeded(report, line.lines());
    }
}
