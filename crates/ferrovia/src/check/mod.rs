//! `ferrovia check`: validates the whole configuration without starting the proxy.

mod config_under_check;
mod external_ref_placeholders;
mod input_files;
mod sarif;
mod telemetry;

use std::process::ExitCode;
use std::time::SystemTime;

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind;
use config::load_static::LoadedStaticConfig;
use config::static_config::{EntryPoint, StaticConfiguration};
use config_edit::excerpt::{RenderedDiagnostic, SourceExcerpts};
use control::condensed;
use routing::compile::RuntimeStatus;
use serde::Serialize;

use self::config_under_check::CheckTarget;
pub(crate) use self::config_under_check::of_the_container;
use self::input_files::InputFiles;
use crate::control_plane::facts;
use crate::run_as_service::SystemdUnit;
use crate::{
    cli_options, diagnostic_output, entry_point_settings, offline_evaluation, run_as_service,
};

/// Runs the command.
pub(crate) fn run(args: &[String]) -> ExitCode {
    let (named, args) = InputFiles::taken_out(args);
    let (own, rest) = cli_options::taken_out(&args, &["format", "strict"]);
    let own_words = own.iter().map(|(name, value)| match value {
        Some(value) => format!("--{name}={value}"),
        None => format!("--{name}"),
    });
    let own_words: Vec<String> = std::iter::once("check".to_owned()).chain(own_words).collect();
    let options = match Options::parse(own) {
        Ok(options) => options,
        Err(problem) => return cli_options::refuse("check", &problem),
    };
    if !named.is_any() {
        let file = named.configurations.last();
        let file = file.map(|file| format!("--configFile={}", file.display()));
        run_as_service::stand_in(&own_words, &file.map_or_else(|| rest.clone(), |file| vec![file]));
    }
    let service = SystemdUnit::of_this_process();
    let (mut subject, loaded) = CheckTarget::load(named, rest);
    let LoadedStaticConfig { configuration, source, mut diagnostics } = loaded;
    let mut found = String::new();
    let mut assumed = Vec::new();
    if let Some(mut configuration) = configuration {
        diagnostics.extend(entry_points(&configuration));
        diagnostics.extend(subject.check_http3(&configuration));
        let are_files_here = !subject.elsewhere.machine && service.is_none();
        diagnostics.extend(telemetry::check(&configuration, are_files_here));
        if let Some(service) = &service {
            diagnostics.extend(service.check_files(&configuration));
            diagnostics.extend(run_as_service::check_ports(&ports(&configuration)));
        }
        let mut updates = offline_evaluation::updates(subject.providers(&configuration));
        assumed = subject.elsewhere.assume(&mut configuration, &mut updates);
        let evaluated = offline_evaluation::evaluate_updates(&configuration, &updates);
        if !subject.elsewhere.proxy {
            found =
                diagnostic_output::count(configuration.entry_points.len(), "entry point") + ", ";
        }
        let mut runtime = RuntimeStatus::clone(&evaluated.runtime);
        let is_here =
            |kind: ConfigObjectKind, name: &str| !assumed.contains(&format!("{kind} {name:?}"));
        runtime.services.retain(|name, _| is_here(ConfigObjectKind::Service, name));
        runtime.middlewares.retain(|name, _| is_here(ConfigObjectKind::Middleware, name));
        found = format!("; {found}{}", facts(&runtime));
        let given: Vec<_> = updates.iter().collect();
        let advice = evaluated.advise(&configuration, &given, SystemTime::now());
        diagnostics.extend(acme::check(&configuration, &evaluated.runtime));
        if !subject.elsewhere.machine {
            diagnostics.extend(acme::ask_applications(&configuration));
        }
        let more =
            offline_evaluation::beyond_mistakes(&configuration, &updates, &evaluated.diagnostics);
        diagnostics.extend(evaluated.diagnostics);
        diagnostics.extend(more);
        diagnostics.extend(advice);
    }
    subject.settle(&mut diagnostics);
    diagnostic_output::sort(&mut diagnostics);
    let diagnostics = match options.format {
        Format::Text => condensed(&diagnostics),
        // Machine-readable formats list each finding at its own location.
        Format::Json | Format::Sarif => diagnostics,
    };
    crate::say(&match options.format {
        Format::Text => format!(
            "{}{}: {}{found}{}",
            diagnostic_output::render_with_links(&diagnostics),
            subject.source,
            diagnostic_output::summary(&diagnostics),
            remark(&subject, &assumed, service.as_ref()),
        ),
        Format::Json => json(&diagnostics, &subject.source, &assumed),
        Format::Sarif => sarif::render(&diagnostics, &source),
    });
    if diagnostics.iter().any(|diagnostic| diagnostic.is_error() || options.is_strict) {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Returns a closing note on the scope of the check.
fn remark(subject: &CheckTarget, assumed: &[String], service: Option<&SystemdUnit>) -> String {
    if let Some(service) = service {
        return format!("\nchecked as the systemd service's user {}", service.user);
    }
    if assumed.is_empty() {
        return subject.advice.map(|advice| format!("\n{advice}")).unwrap_or_default();
    }
    let hint = match subject.elsewhere.proxy {
        true => "\nto check these too, pass the proxy's configuration: --configFile=<path>",
        false => "",
    };
    format!("\nnot checked (defined elsewhere): {}{hint}", assumed.join(", "))
}

/// The options of this command.
#[derive(Default)]
struct Options {
    format: Format,
    /// Whether warnings also cause exit code 1.
    is_strict: bool,
}

#[derive(Default)]
enum Format {
    #[default]
    Text,
    Json,
    Sarif,
}

impl Options {
    fn parse(own: Vec<(&'static str, Option<String>)>) -> Result<Self, String> {
        let mut options = Self::default();
        for (name, value) in own {
            let value = value.unwrap_or_default();
            match (name, value.as_str()) {
                ("format", "text") => options.format = Format::Text,
                ("format", "json") => options.format = Format::Json,
                ("format", "sarif") => options.format = Format::Sarif,
                ("format", _) => {
                    return Err(format!(
                        "--format: invalid value {value:?}; use text, json or sarif"
                    ));
                }
                (_, "" | "true") => options.is_strict = true,
                (_, "false") => options.is_strict = false,
                _ => return Err(format!("--strict: invalid value {value:?}; use true or false")),
            }
        }
        Ok(options)
    }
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

fn json(diagnostics: &[Diagnostic], source: &str, not_checked: &[String]) -> String {
    let errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count();
    let mut excerpts = SourceExcerpts::default();
    let report = Report {
        source: source.to_owned(),
        errors,
        warnings: diagnostics.len() - errors,
        findings: diagnostics.iter().map(|diagnostic| excerpts.shown(diagnostic)).collect(),
        not_checked,
    };
    serde_json::to_string_pretty(&report).expect("the report should serialize")
}

/// Returns the names and ports of the TCP entry points.
fn ports(configuration: &StaticConfiguration) -> Vec<(&str, u16)> {
    let entry_points = configuration.entry_points.iter().filter(|(_, it)| !it.is_udp());
    let address = |entry_point: &EntryPoint| entry_point.listen_address().ok();
    entry_points.filter_map(|(name, it)| Some((name.as_str(), address(it)?.port))).collect()
}

/// Reports entry point errors that can be detected without binding.
fn entry_points(configuration: &StaticConfiguration) -> Vec<Diagnostic> {
    let entry_points = configuration.entry_points.iter();
    let problems = entry_points.filter_map(|(name, entry_point)| {
        let problem =
            entry_point_settings::settings(name, entry_point, &configuration.global).err()?;
        Some(Diagnostic::error("entry-point", problem).about(format!("entry point {name:?}")))
    });
    problems.collect()
}
