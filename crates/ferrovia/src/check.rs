//! `ferrovia check`: validates the whole configuration without starting the proxy.

use std::process::ExitCode;

use config_check::{CheckReport, InputFiles, run_as_service};

use crate::output::OutputFormat;
use crate::unknown_flag::check_config_flags;
use crate::{cli_options, help, version};

/// Runs the command.
pub(crate) fn run(args: &[String]) -> ExitCode {
    let (format, args) = OutputFormat::extract(args);
    let (named, args) = InputFiles::extract_from_args(&args);
    let (mut own, rest) = cli_options::extract_options(&args, &["format", "strict"]);
    own.extend((format == OutputFormat::Json).then(|| ("format", Some("json".to_owned()))));
    // Other unknown flags are findings.
    if let Err(unknown) = check_config_flags(help::CHECK, &rest)
        && unknown.resembles_own_flag
    {
        return cli_options::report_usage_error("check", &unknown.to_string());
    }
    let own_words = own.iter().map(|(name, value)| match value {
        Some(value) => format!("--{name}={value}"),
        None => format!("--{name}"),
    });
    let own_words: Vec<String> = std::iter::once("check".to_owned()).chain(own_words).collect();
    let options = match Options::parse(own) {
        Ok(options) => options,
        Err(problem) => return cli_options::report_usage_error("check", &problem),
    };
    if !named.has_provider_files() {
        let file = named.static_configs.last();
        let file = file.map(|file| format!("--configFile={}", file.display()));
        run_as_service::reexec_as_service(
            &own_words,
            &file.map_or_else(|| rest.clone(), |file| vec![file]),
        );
    }
    let report = CheckReport::new(named, rest);
    match options.format {
        Format::Text => crate::print_output(&report.render_text()),
        Format::Json => crate::print_json(&report.render_json()),
        Format::Sarif => crate::print_json(&report.render_sarif(&version::semver())),
    };
    if report.diagnostics.iter().any(|diagnostic| diagnostic.is_error() || options.is_strict) {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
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
    fn parse(command_options: Vec<(&'static str, Option<String>)>) -> Result<Self, String> {
        let mut options = Self::default();
        for (name, value) in command_options {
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
