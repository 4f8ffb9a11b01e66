//! `ferrovia backup` and `ferrovia restore`.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Result, anyhow};
use backup::NodeLayout;
use command_line::Arguments;
use config::load_static::StaticConfigSource;
use config::parse::{self, FileFormat};
use config_check::diagnostic_output::pluralize;
use config_check::{container_proxy_args, load_config};
use serde_json::json;
use util::terminal::escape_line;

use crate::output::OutputFormat;

pub(crate) fn back_up(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    run("backup", args, |layout, file| {
        let report = match file {
            "-" if format == OutputFormat::Json => Err(anyhow!("--json needs a file name")),
            "-" if io::stdout().is_terminal() => Err(anyhow!("standard output is a terminal")),
            "-" => backup::write_backup(layout, io::stdout().lock()),
            _ => backup::save_backup(layout, Path::new(file)),
        }?;
        print_warnings(&report.warnings);
        if file != "-" {
            let count = pluralize(report.file_count, "file");
            let json =
                json!({"file": file, "fileCount": report.file_count, "warnings": report.warnings});
            let file = escape_line(file);
            let _ = format.print(&format!("saved {count} in {file}; keep it secret"), &json);
        }
        Ok(())
    })
}

pub(crate) fn restore(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let owner = args.value("owner").map(|user| user.parse());
    run("restore", args, |layout, file| {
        let bytes = match file {
            "-" => backup::load_backup(io::stdin())?,
            _ => backup::load_backup(std::fs::File::open(file)?)?,
        };
        let report = backup::restore(layout, &bytes, owner.transpose()?)?;
        print_warnings(&report.warnings);
        let created = util::rfc3339::format(report.created.cast_signed());
        let (user, previous) = (&report.user, report.replaced.display().to_string());
        let text = format!(
            "restored {} of {created} for the user {user}\nthe previous state is in {}",
            pluralize(report.file_count, "file"),
            escape_line(&previous),
        );
        let json = json!({
            "fileCount": report.file_count, "created": created, "user": user, "previous": previous,
            "warnings": report.warnings,
        });
        let _ = format.print(&text, &json);
        Ok(())
    })
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        crate::print_notice(&format!("warning: {warning}"));
    }
}

fn run(
    command: &str,
    args: &Arguments,
    action: impl FnOnce(&NodeLayout, &str) -> Result<()>,
) -> ExitCode {
    let (file, flags) = match split_operand(args, "file") {
        Ok(split) => split,
        Err(message) => return crate::report_usage_error(args, &message),
    };
    let config_file = match load_config::load(&flags).source {
        StaticConfigSource::File(path) => Some(path),
        _ => None,
    };
    let storages = config_file.as_deref().and_then(list_storage_options).unwrap_or_default();
    let options = Vec::from_iter(storages.iter().map(String::as_str).chain(OPTIONS));
    let loaded = load_config::load_partial(&flags, &options);
    let Ok(configuration) = crate::require_config(loaded) else { return ExitCode::FAILURE };
    let layout = NodeLayout::new(&configuration, config_file.as_deref());
    match layout.and_then(|layout| action(&layout, &file)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => crate::print_error(&format!("ferrovia {command} {file}: {error:#}")),
    }
}

/// Returns the one operand of a command that changes a node's state, and the flags of that node.
pub(crate) fn split_operand(args: &Arguments, noun: &str) -> Result<(String, Vec<String>), String> {
    let [operand] = args.operands.as_slice() else { return Err(format!("expected one {noun}")) };
    // A mistyped path must not fall back to the defaults, and select another node.
    if let Some(path) = args.value("configFile").filter(|path| !Path::new(path).exists()) {
        return Err(format!("{path} does not exist"));
    }
    let mut flags = args.static_flags.clone();
    if load_config::load(&flags).source == StaticConfigSource::Defaults {
        flags = container_proxy_args().unwrap_or_else(|| load_config::with_image_defaults(flags));
    }
    Ok((operand.clone(), flags))
}

/// Returns the paths of the resolvers' `storage` options.
fn list_storage_options(file: &Path) -> Option<Vec<String>> {
    let name = file.to_str()?;
    let format = FileFormat::from_file_name(name)?;
    let text = parse::decode_source(&std::fs::read(file).ok()?, name, format).ok()?;
    let tree = parse::parse(&text, name, format).ok()?;
    let resolvers = tree.child("certificatesResolvers")?.entries().iter();
    let paths =
        resolvers.map(|(key, _)| format!("certificatesResolvers.{}.acme.storage", key.text));
    let paths = Vec::from_iter(paths);
    let has_all = paths.iter().all(|it| tree.get_path(it).is_some());
    Some(if has_all { paths } else { vec!["certificatesResolvers".to_owned()] })
}

/// The other options that locate the state. The rest may use variables that only the node has.
const OPTIONS: [&str; 4] = ["dataDir", "api.editor", "providers.file", "cluster.role"];
