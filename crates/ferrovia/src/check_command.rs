//! `ferrovia check`: validates the whole configuration without starting the proxy.

use std::path::PathBuf;
use std::process::ExitCode;

use command_line::Arguments;
use config_check::{CheckReport, InputFiles, run_as_service};

use crate::version;

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = match Format::parse(args) {
        Ok(format) => format,
        Err(problem) => return crate::report_usage_error(args, &problem),
    };
    // The static configuration reports operands that are not input files.
    let (mut named, mut rest) = match (args.value("replaces"), args.operands.as_slice()) {
        (None, operands) => InputFiles::classify(operands),
        (Some(replaced), [file]) => (InputFiles::for_replacement(file, replaced), Vec::new()),
        (Some(_), _) => {
            return crate::report_usage_error(args, "--replaces needs exactly one file");
        }
    };
    rest.extend_from_slice(&args.static_flags);
    if let Some(file) = args.value("configFile").map(PathBuf::from)
        && !named.static_configs.is_empty()
        && !named.static_configs.contains(&file)
    {
        named.static_configs.insert(0, file);
    }
    // As the service, the command would check only the service's configuration.
    if !named.has_provider_files() && named.static_configs.len() <= 1 {
        let file = named.static_configs.last();
        let file = file.map(|file| format!("--configFile={}", file.display()));
        run_as_service::reexec_as_service(
            &args.command_words(),
            &file.map_or_else(|| rest.clone(), |file| vec![file]),
        );
    }
    let report = CheckReport::new(named, rest);
    let _ = match format {
        Format::Text => crate::print_output(&report.render_text()),
        Format::Json => crate::print_json(&report.render_json()),
        Format::Sarif => crate::print_json(&report.render_sarif(&version::semver())),
    };
    if report.diagnostics.iter().any(|diagnostic| diagnostic.is_error() || args.is_set("strict")) {
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

enum Format {
    Text,
    Json,
    Sarif,
}

impl Format {
    fn parse(args: &Arguments) -> Result<Self, String> {
        let format = match args.value("format").unwrap_or("text") {
            "text" => Self::Text,
            "json" => Self::Json,
            "sarif" => Self::Sarif,
            value => {
                return Err(format!("--format: invalid value {value:?}; use text, json or sarif"));
            }
        };
        Ok(if args.is_set("json") { Self::Json } else { format })
    }
}
