//! `ferrovia schema`: prints the schemas that `cargo xtask reference` generates.

use std::process::ExitCode;

use crate::cli_options::{report_unknown_subcommand, report_usage_error};
use crate::output::OutputFormat;

pub(crate) fn run(args: &[String]) -> ExitCode {
    let schemas = [
        ("static", include_str!("../../../schemas/static.schema.json")),
        ("dynamic", include_str!("../../../schemas/dynamic.schema.json")),
        ("openapi", api::OPENAPI),
    ];
    let (_, args) = OutputFormat::extract(args);
    let found = schemas.iter().find(|(name, _)| args.first().is_some_and(|it| it == name));
    match (found, args.get(1)) {
        (Some((_, text)), None) => crate::print_output(text.trim_end()),
        (Some(_), Some(more)) => {
            report_usage_error("schema", &format!("unexpected argument {more:?}"))
        }
        (None, _) => report_unknown_subcommand(args.first(), &schemas.map(|it| it.0)),
    }
}
