//! Runs all checks and renders their findings.

use std::collections::HashSet;
use std::path::Path;
use std::time::SystemTime;

use config::decode_dynamic::ConfigObjectKind;
use config::load_static::{LoadedStaticConfig, StaticConfigSource};
use config::static_config::{EntryPoint, StaticConfiguration};
use config::{Diagnostic, DiagnosticObject, DiagnosticObjectKind, SourceLocation};
use config_edit::excerpt::{RenderedDiagnostic, SourceExcerpts};
use control::group_diagnostics;
use proxy::entry_point_config;
use routing::compile::RuntimeStatus;
use serde::Serialize;
use util::terminal::escape_line;

use crate::config_under_check::CheckTarget;
use crate::input_files::InputFiles;
use crate::object_counts::summarize_objects;
use crate::run_as_service::SystemdUnit;
use crate::{diagnostic_output, offline_evaluation, run_as_service, sarif, telemetry_settings};

/// The result of `ferrovia check`.
pub struct CheckReport {
    pub diagnostics: Vec<Diagnostic>,
    target: CheckTarget,
    source: StaticConfigSource,
    systemd_unit: Option<SystemdUnit>,
    /// The object counts that end the summary line.
    object_counts: String,
    /// Referenced objects that were assumed to exist elsewhere.
    assumed_objects: Vec<String>,
    /// How many findings of other files were left out, because the candidates do not cause them.
    unrelated_count: usize,
}

impl CheckReport {
    /// Checks the named files with each static configuration among them, or else with the one that
    /// `flags` select.
    pub fn new(input_files: InputFiles, flags: Vec<String>) -> Self {
        let reports = input_files.static_configs.iter().map(|file| {
            let files = InputFiles { static_configs: vec![file.clone()], ..input_files.clone() };
            Self::for_one_config(files, flags.clone())
        });
        let merged = reports.reduce(Self::merge);
        merged.unwrap_or_else(|| Self::for_one_config(input_files, flags))
    }

    fn merge(mut self, mut other: Self) -> Self {
        // Both may read the same dynamic configuration.
        let known: HashSet<String> = self.diagnostics.iter().map(ToString::to_string).collect();
        other.diagnostics.retain(|it| !known.contains(&it.to_string()));
        self.diagnostics.append(&mut other.diagnostics);
        diagnostic_output::sort(&mut self.diagnostics);
        other.assumed_objects.retain(|it| !self.assumed_objects.contains(it));
        self.assumed_objects.append(&mut other.assumed_objects);
        self.target.source_name.extend([", ", other.target.source_name.as_str()]);
        self.object_counts.clear();
        self.unrelated_count = self.unrelated_count.max(other.unrelated_count);
        self
    }

    /// Leaves out what the other files have without the candidates too. Otherwise one broken file
    /// would block the deployment of all others, and two would block each other's repair.
    fn for_one_config(input_files: InputFiles, flags: Vec<String>) -> Self {
        let static_configs = input_files.static_configs.clone();
        let mut report = Self::run_checks(input_files, flags.clone());
        let neighbors = report.target.neighbors.clone();
        let is_in_neighbor = |finding: &Diagnostic| {
            let file = finding.place.as_ref().map_or("", |place| &*place.file);
            let file = Path::new(file.trim_end_matches(SourceLocation::RENDERED_SUFFIX));
            neighbors.iter().any(|neighbor| neighbor == file)
        };
        if !report.diagnostics.iter().any(is_in_neighbor) {
            return report;
        }
        let files = InputFiles { dynamic: neighbors.clone(), static_configs, ..Default::default() };
        let installed = Self::run_checks(files, flags).diagnostics;
        let contains = |all: &[Diagnostic], finding: &Diagnostic| {
            all.iter().any(|it| it.place == finding.place && it.message == finding.message)
        };
        // A file that does not load keeps its last good objects active, and its repair may drop one.
        let repairs_file = installed
            .iter()
            .any(|it| it.is_error() && it.object.is_none() && !contains(&report.diagnostics, it));
        let is_unrelated = |finding: &mut Diagnostic| {
            let is_comparable = !repairs_file || finding.object.is_none();
            is_comparable && is_in_neighbor(finding) && contains(&installed, finding)
        };
        report.unrelated_count = report.diagnostics.extract_if(.., is_unrelated).count();
        report
    }

    fn run_checks(input_files: InputFiles, flags: Vec<String>) -> Self {
        let service = SystemdUnit::for_current_process();
        let (mut target, loaded) = CheckTarget::load(input_files, flags);
        let LoadedStaticConfig { configuration, source, mut diagnostics } = loaded;
        let mut object_counts = String::new();
        let mut assumed_objects = Vec::new();
        if let Some(mut configuration) = configuration {
            diagnostics.extend(check_entry_points(&configuration));
            diagnostics.extend(target.check_http3_ports(&configuration));
            let are_files_here = !target.unavailable_sources.is_containerized && service.is_none();
            diagnostics.extend(telemetry_settings::check(&configuration, are_files_here));
            if let Some(service) = &service {
                diagnostics.extend(service.check_writable_files(&configuration));
                diagnostics
                    .extend(run_as_service::check_unused_sockets(&tcp_ports(&configuration)));
            }
            if !target.unavailable_sources.is_containerized {
                acme::load_dashboard_resolvers(&mut configuration);
            }
            let providers = target.build_providers(&configuration);
            let providers = providers.map_err(|error| diagnostics.push(error)).unwrap_or_default();
            let mut updates = offline_evaluation::collect_updates(providers);
            assumed_objects =
                target.unavailable_sources.add_placeholders(&mut configuration, &mut updates);
            let evaluated = offline_evaluation::evaluate_updates(&configuration, &updates);
            if !target.unavailable_sources.lacks_static_config {
                object_counts =
                    diagnostic_output::pluralize(configuration.entry_points.len(), "entry point")
                        + ", ";
            }
            let mut runtime = RuntimeStatus::clone(&evaluated.runtime);
            let is_here = |kind: ConfigObjectKind, name: &str| {
                !assumed_objects.contains(&DiagnosticObject::new(kind, name).to_string())
            };
            runtime.services.retain(|name, _| is_here(ConfigObjectKind::Service, name));
            runtime.middlewares.retain(|name, _| is_here(ConfigObjectKind::Middleware, name));
            runtime.tcp_services.retain(|name, _| is_here(ConfigObjectKind::TcpService, name));
            runtime
                .tcp_middlewares
                .retain(|name, _| is_here(ConfigObjectKind::TcpMiddleware, name));
            runtime.udp_services.retain(|name, _| is_here(ConfigObjectKind::UdpService, name));
            object_counts = format!("; {object_counts}{}", summarize_objects(&runtime));
            let given: Vec<_> = updates.iter().collect();
            let advice = evaluated.lint(&configuration, &given, SystemTime::now());
            let mut of_resolvers = acme::validate_resolvers(&configuration, &evaluated.runtime);
            of_resolvers.iter_mut().for_each(provider_api::add_fix_hint);
            diagnostics.extend(of_resolvers);
            diagnostics.extend(acme::check_local_resolvers(&configuration, &evaluated.runtime));
            if !target.unavailable_sources.is_containerized {
                diagnostics.extend(acme::check_ask_endpoints(&configuration));
            }
            let more = offline_evaluation::find_masked_errors(
                &configuration,
                &updates,
                &evaluated.diagnostics,
            );
            diagnostics.extend(evaluated.diagnostics);
            diagnostics.extend(more);
            diagnostics.extend(advice);
            if target.unavailable_sources.lacks_static_config {
                diagnostics.retain(|it| it.code != "address-list");
            } else if !target.unavailable_sources.is_containerized {
                diagnostics.extend(control::AddressListRefresher::check_files(&configuration));
            }
        }
        target.locate_and_filter(&mut diagnostics);
        diagnostic_output::sort(&mut diagnostics);
        Self {
            diagnostics,
            target,
            source,
            systemd_unit: service,
            object_counts,
            assumed_objects,
            unrelated_count: 0,
        }
    }

    /// Renders the findings with repetitions condensed, and a summary.
    pub fn render_text(&self) -> String {
        let diagnostics = group_diagnostics(&self.diagnostics);
        let unrelated = match self.unrelated_count {
            0 => String::new(),
            count => format!(
                "left out {} that other files already have; see `ferrovia check` without a file\n",
                diagnostic_output::pluralize(count, "finding")
            ),
        };
        format!(
            "{}{}{unrelated}{}: {}{}{}",
            diagnostic_output::render_with_links(&diagnostics),
            String::from_iter(self.target.notes.iter().map(|it| escape_line(it) + "\n")),
            escape_line(&self.target.source_name),
            diagnostic_output::format_counts(&diagnostics),
            self.object_counts,
            scope_note(&self.target, &self.assumed_objects, self.systemd_unit.as_ref())
        )
    }

    /// Renders each finding at its own location.
    pub fn render_json(&self) -> String {
        let Self { diagnostics, target, assumed_objects: not_checked, .. } = self;
        let errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count();
        let mut excerpts = SourceExcerpts::default();
        let report = Report {
            source: target.source_name.clone(),
            errors,
            warnings: diagnostics.len() - errors,
            findings: diagnostics
                .iter()
                .map(|diagnostic| excerpts.render_diagnostic(diagnostic))
                .collect(),
            not_checked,
        };
        serde_json::to_string_pretty(&report).expect("the report should serialize")
    }

    /// Renders a SARIF log that names this SemVer version of Ferrovia.
    pub fn render_sarif(&self, version: &str) -> String {
        sarif::render(&self.diagnostics, &self.source, version)
    }
}

/// Returns a closing note on the scope of the check.
fn scope_note(target: &CheckTarget, assumed: &[String], service: Option<&SystemdUnit>) -> String {
    if let Some(service) = service {
        return format!("\nchecked as the systemd service's user {}", service.user);
    }
    if assumed.is_empty() {
        return target.hint.map(|advice| format!("\n{advice}")).unwrap_or_default();
    }
    let hint = match target.unavailable_sources.lacks_static_config {
        true => "\nto check these too, pass the proxy's configuration: --configFile=<path>",
        false => "",
    };
    format!("\nnot checked (defined elsewhere): {}{hint}", escape_line(&assumed.join(", ")))
}

/// The JSON report.
#[derive(Serialize)]
struct Report<'a> {
    /// The source of the static configuration.
    source: String,
    errors: usize,
    warnings: usize,
    findings: Vec<RenderedDiagnostic<'a>>,
    /// Referenced objects that only the proxy's unavailable configuration could define.
    #[serde(rename = "notChecked", skip_serializing_if = "<[_]>::is_empty")]
    not_checked: &'a [String],
}

/// Returns the names and ports of the TCP entry points.
fn tcp_ports(configuration: &StaticConfiguration) -> Vec<(&str, u16)> {
    let entry_points = configuration.entry_points.iter().filter(|(_, it)| !it.is_udp());
    let address = |entry_point: &EntryPoint| entry_point.listen_address().ok();
    let ranges = entry_points
        .filter_map(|(name, entry_point)| Some((name.as_str(), address(entry_point)?.ports())));
    ranges.flat_map(|(name, ports)| ports.map(move |port| (name, port))).collect()
}

/// Reports entry point errors that can be detected without binding.
fn check_entry_points(configuration: &StaticConfiguration) -> Vec<Diagnostic> {
    let entry_points = configuration.entry_points.iter();
    let problems = entry_points.filter_map(|(name, entry_point)| {
        let problem =
            entry_point_config::build_settings(name, entry_point, &configuration.global).err()?;
        Some(
            Diagnostic::error("entry-point", problem)
                .with_object((DiagnosticObjectKind::EntryPoint, &name)),
        )
    });
    problems.collect()
}
