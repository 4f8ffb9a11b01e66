//! Translates an HAProxy configuration to the model.
//!
//! Rules are translated once per listen address, which makes conditions such as `ssl_fc` and
//! `dst_port` constant.

mod access_heuristics;
mod acl;
mod acl_match_args;
mod acl_patterns;
mod action_classes;
mod actions;
mod availability;
mod backend_selection;
mod balancing;
mod bind;
mod bind_conflicts;
mod bind_options;
mod client_address;
mod conditional_blocks;
mod connection_samples;
mod encoded_patterns;
mod environment;
mod error_pages;
mod frontend;
mod headers;
mod health_checks;
mod invalid_bytes;
mod keyword_allowlist;
mod legacy_filters;
mod letter_case;
mod lowering;
mod map_files;
mod parse;
mod path_rewrites;
mod proxy_section;
mod rate_limits;
mod report_unused_lines;
mod resolvers;
mod response_rules;
mod retries;
mod return_and_redirect;
mod sample;
mod selection_audit;
mod server_line;
mod server_tls;
mod servers;
mod stats_and_pages;
mod tcp;
mod use_server;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};

use self::acl::AclContext;
use self::bind::BindAddress;
use self::parse::{LineNote, Section};
use self::proxy_section::ProxySection;
use crate::ImportOptions;
use crate::condition::{Condition, RuleProtocol};
use crate::middleware_steps::MiddlewareStep;
use crate::model::ConfigModel;
use crate::report::{ImportReport, LineOutcome};
use crate::rule_flattening::FlowEffect;
use crate::source_files::{ParseError, SourceFiles, SourceSpan};
use crate::source_word::{AccessImpact, WordAudit};

/// The state of an HAProxy translation.
struct Reader<'a> {
    files: &'a RefCell<SourceFiles>,
    model: ConfigModel,
    report: ImportReport,
    parse_errors: Vec<ParseError>,
    /// Hashes a password for `basicAuth`.
    hash_password: fn(&str) -> Option<String>,
    /// The hash of each user and password. Hashing is slow, and its salt would duplicate middlewares.
    password_hashes: RefCell<HashMap<(String, String), Option<String>>>,
    /// Generates a random password.
    generate_password: fn() -> Option<String>,
    /// The generated user for a dashboard that had no password.
    generated_user: Option<String>,
    sections: &'a [Section],
    proxies: Vec<ProxySection<'a>>,
    crt_base: String,
    ca_base: String,
    verifies_server_certs: bool,
    scope: RuleScope,
    /// The services created so far, by backend, protocol and name.
    pools: HashMap<(SourceSpan, RuleProtocol, String), servers::Pool>,
    /// The backends that get traffic, and whether they have several servers.
    used_backends: HashMap<SourceSpan, bool>,
    /// The index of each backend in the list of proxies.
    backend_indexes: HashMap<String, usize>,
    /// Whether any rule sets the `Host` header.
    rewrites_host: bool,
    /// `option forwardfor` of the current frontend.
    frontend_forward_for: Option<MiddlewareStep>,
    binds: Vec<bind_conflicts::Bind>,
}

/// The state that a frontend and its backend build up to the current rule.
#[derive(Clone, Default)]
struct RuleScope {
    /// The samples that `set-var` has assigned.
    variables: BTreeMap<String, String>,
    rewrites_path: bool,
    /// The line that defines the response for each status.
    error_lines: BTreeMap<u16, parse::Line>,
    /// The handling of `monitor-uri`, if it depends on a backend.
    monitor: Option<FlowEffect>,
}

/// Replaces each directory with its `.cfg` files, as HAProxy's `-f` does.
pub(crate) fn list_files(settings: &ImportOptions<'_>, files: &SourceFiles) -> Vec<String> {
    let paths = [settings.main_file].into_iter().chain(settings.more_files.iter().map(|it| &**it));
    let expand = |path: &str| match files.is_directory(path) {
        true => files.glob(&format!("{path}/*.cfg")),
        false => vec![path.to_owned()],
    };
    paths.flat_map(expand).collect()
}

/// Translates the files in their order.
pub(crate) fn translate(
    settings: &ImportOptions<'_>,
    paths: &[String],
    files: &RefCell<SourceFiles>,
) -> (ConfigModel, ImportReport, Vec<ParseError>) {
    let (mut sections, mut notes, mut parse_errors) = (Vec::new(), Vec::new(), Vec::new());
    for path in paths {
        let files = &mut *files.borrow_mut();
        match files.read(path) {
            Ok((name, text)) => {
                parse_errors.extend(crate::source_format::find_template_syntax(&name, &text));
                let parsed = parse::parse(&name, &text, files, &mut parse_errors);
                sections.extend(parsed.0);
                notes.extend(parsed.1);
            }
            Err(message) => parse_errors.push(ParseError { span: None, message }),
        }
    }
    lowering::lower(&mut sections, &mut notes);
    for word in sections.iter_mut().flat_map(|it| &mut it.lines).flat_map(|it| &mut it.words) {
        word.text = sample::expand_env(&word.text, &files.borrow());
    }
    let invalid_lines = invalid_bytes::reject_arguments(&sections);
    loop {
        let mut reader = new_reader(settings, files, &sections);
        reader.translate_sections(&sections);
        let mut audit = WordAudit::new(&mut reader.report);
        for Section { header, lines } in &sections {
            audit.check_line(&header.words, &header.span, AccessImpact::None);
            lines.iter().for_each(|it| {
                audit.check_line(&it.words, &it.span, keyword_allowlist::access_impact(it))
            });
        }
        if !audit.has_rejected_words {
            for (span, note) in &notes {
                match note {
                    LineNote::Unneeded => reader.report.mark_unneeded(span),
                    LineNote::Approximated(reason) => reader.report.mark_approximate(span, reason),
                    LineNote::Missing(reason) => reader.report.mark_missing(span, reason, ""),
                }
            }
            invalid_lines.iter().for_each(|line| reader.report.mark_invalid_bytes(&line.span));
            parse_errors.append(&mut reader.parse_errors);
            parse_errors.dedup();
            return (reader.model, reader.report, parse_errors);
        }
    }
}

fn new_reader<'a>(
    settings: &ImportOptions<'_>,
    files: &'a RefCell<SourceFiles>,
    sections: &'a [Section],
) -> Reader<'a> {
    let ImportOptions { output_dir, hash_password, generate_password, .. } = *settings;
    Reader {
        files,
        model: ConfigModel { output_dir: output_dir.to_owned(), ..ConfigModel::default() },
        report: ImportReport::default(),
        parse_errors: Vec::new(),
        hash_password,
        password_hashes: RefCell::default(),
        generate_password,
        generated_user: None,
        sections,
        proxies: ProxySection::from_sections(sections),
        crt_base: String::new(),
        ca_base: String::new(),
        verifies_server_certs: true,
        scope: RuleScope::default(),
        pools: HashMap::new(),
        used_backends: HashMap::new(),
        backend_indexes: HashMap::new(),
        rewrites_host: false,
        frontend_forward_for: None,
        binds: Vec::new(),
    }
}

impl Reader<'_> {
    fn translate_sections(&mut self, sections: &[Section]) {
        for section in sections.iter().filter(|section| section.kind() == "global") {
            self.translate_global(section);
        }
        let is_about_host = |line: &parse::Line| {
            let words = line.peek_rest(0);
            let is_written = |it: &&str| it.ends_with("-header") || it.ends_with("-value");
            words.iter().position(is_written).is_some_and(|at| {
                words.get(at + 1).is_some_and(|name| name.eq_ignore_ascii_case("host"))
            }) || ["reqrep", "reqirep"].contains(&line.consume_word(0))
        };
        self.rewrites_host = sections.iter().flat_map(|it| &it.lines).any(is_about_host);
        let proxies = self.proxies.clone();
        for (index, proxy) in proxies.iter().enumerate() {
            if proxy.section.kind() != "frontend" {
                self.backend_indexes.entry(proxy.name().to_owned()).or_insert(index);
            }
        }
        for proxy in &proxies {
            if proxy.section.kind() == "backend" || proxy.is_disabled() {
                continue;
            }
            match proxy.is_tcp() {
                true => self.translate_tcp_frontend(proxy, &proxies),
                false => self.translate_http_frontend(proxy, &proxies),
            }
        }
        self.restrict_to_ipv4();
        self.deny_conflicting_binds();
        self.report_uncertain_rules(sections);
        for rule in &mut self.model.rules {
            // A rule that already has a host needs no wildcard host for its TLS options.
            if let Condition::All(inner) = &rule.condition
                && let Some((first, rest)) = inner.split_first()
                && *first == Condition::host("*")
                && rest.iter().any(|it| it.has_matcher(&["Host"]))
            {
                rule.condition = Condition::all(rest.to_vec());
            }
        }
        for proxy in &proxies {
            self.audit_selection(proxy);
            self.report_acls(proxy);
        }
        self.report_remaining_lines(sections);
    }

    /// Reports the rules whose conditions could not be evaluated in some branch.
    fn report_uncertain_rules(&mut self, sections: &[Section]) {
        for span in std::mem::take(&mut self.model.unevaluable_lines) {
            let mut lines = sections.iter().flat_map(|section| &section.lines);
            let line = lines.find(|line| line.span == span);
            let refuses = |line: &parse::Line| {
                line.peek_rest(0)
                    .iter()
                    .take(3)
                    .any(|word| action_classes::DENY_ACTIONS.contains(word))
            };
            if line.is_some_and(|it| it.peek(2).eq_ignore_ascii_case("authorization")) {
                let reason = "password checks return 401: the condition cannot be evaluated, so the header is removed";
                self.report.mark_fail_closed(
                    &span,
                    reason,
                    "remove the header in a router of its own",
                );
            }
            match line.is_some_and(refuses) {
                true => {
                    let reason =
                        "returns 403 for all requests: the path is rewritten before this rule";
                    self.report.mark_fail_closed(&span, reason, "add a rule for the original path");
                }
                false => {
                    let reason = "the condition cannot be evaluated at this point: headers are removed, other actions are skipped";
                    self.report.mark_missing(&span, reason, "");
                }
            }
        }
        for span in std::mem::take(&mut self.model.narrowed_allows) {
            let known = self
                .report
                .lines()
                .find(|it| {
                    it.file == span.file
                        && it.line == span.line
                        && it.outcome == LineOutcome::Missing
                })
                .and_then(|it| it.reason.clone());
            let cause =
                known.as_deref().unwrap_or("the condition cannot be evaluated at this point");
            self.report.mark_fail_closed(
                &span,
                &format!("later rules deny more: {cause}"),
                "add a rule for the requests that should be allowed",
            );
        }
    }

    /// Reports the rejected lines of a section and its defaults, and returns the first. The section
    /// then denies all requests.
    fn report_rejected_lines<'p>(&mut self, proxy: &ProxySection<'p>) -> Option<&'p parse::Line> {
        let mut first = None;
        for line in proxy.lines() {
            if let Some(cause) = keyword_allowlist::support_level(line).rejection_cause() {
                self.report.mark_denied(&line.span, &cause);
                first.get_or_insert(line);
            }
        }
        first
    }

    /// Looks up a backend by name.
    fn find_backend<'p, 'a>(
        &self,
        proxies: &'p [ProxySection<'a>],
        name: &str,
    ) -> Option<&'p ProxySection<'a>> {
        proxies.get(*self.backend_indexes.get(name)?)
    }

    fn acl_context<'e>(&self, bind: &'e BindAddress) -> AclContext<'e>
    where
        Self: 'e,
    {
        let (variables, rewrites_host) = (self.scope.variables.clone(), self.rewrites_host);
        let rewrites_path = self.scope.rewrites_path;
        AclContext { variables, rewrites_path, rewrites_host, ..AclContext::new(bind, self.files) }
    }

    /// Reports the outcome of the `acl` lines.
    fn report_acls(&mut self, proxy: &ProxySection<'_>) {
        // The rules report what depends on their address.
        let (host, port) = ("0.0.0.0".to_owned(), "0".to_owned());
        let entry = BindAddress { is_tcp: proxy.is_tcp(), host, port, ..BindAddress::default() };
        let variable = |line: &parse::Line| {
            let name = line.peek(1).strip_prefix("set-var(")?.strip_suffix(')')?;
            let sample = Some(line.consume_word(2)).filter(|it| !it.starts_with("var("))?;
            Some((name.to_owned(), sample.to_owned()))
        };
        let variables: BTreeMap<String, String> = proxy.lines().filter_map(variable).collect();
        let others = proxy.section.lines.iter().filter(|line| !line.consume_prefix(&["acl"]));
        let words = others.flat_map(|line| line.peek_rest(1));
        let used: HashSet<&str> = words.map(|word| word.trim_start_matches('!')).collect();
        for line in proxy.section.lines.iter().filter(|line| line.consume_prefix(&["acl"])) {
            if !used.contains(line.consume_word(1)) {
                self.report.mark_unneeded(&line.span);
                continue;
            }
            let mut conditions = AclContext::new(&entry, self.files);
            conditions.variables.clone_from(&variables);
            conditions.tests_availability = true;
            conditions.translate_criterion(&line.consume_rest(2));
            match conditions.facts.first_unsupported.filter(|_| conditions.facts.userlist.is_none())
            {
                Some(unknown) if conditions.facts.rate_test.is_none() => {
                    let reason =
                        format!("{unknown} is not supported; see the rules that use this acl");
                    self.report.mark_missing(&line.span, &reason, "");
                }
                _ if conditions.facts.compares_port => {
                    self.report.mark_approximate(&line.span, actions::HOST_PORT_REASON);
                }
                _ => self.report.mark_equivalent(&line.span, &["http.routers.*.rule"]),
            }
        }
    }
}
