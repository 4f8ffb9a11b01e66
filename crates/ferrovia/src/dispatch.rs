//! Runs the function that the command line selects.

use std::process::ExitCode;

use command_line::{Action, Arguments, Invocation};
use lifecycle::supervisor;

use crate::startup::{self, StartupPlan};
use crate::{
    backup_command, ca_command, check_command, cluster_command, diff_command, explain_command,
    hash_password_command, healthcheck_command, history_command, import_command, logs_command,
    machine_command, proxy_command, quickstart_command, reload_command, reset_password_command,
    status_command, upgrade_command, version_command,
};

/// Runs the command that the arguments after the program name select.
pub(crate) fn run(words: &[String]) -> ExitCode {
    match Invocation::parse(words) {
        Ok(Invocation::Run(Action::Start, args)) => {
            supervisor::supervise_if_pid1().unwrap_or_else(|| dispatch(Action::Start, &args))
        }
        Ok(Invocation::Run(action, args)) => dispatch(action, &args),
        Ok(Invocation::Print(text)) => crate::print_output(&text),
        Err(error) => crate::print_usage_error(&error),
    }
}

fn dispatch(action: Action, args: &Arguments) -> ExitCode {
    for warning in &args.warnings {
        crate::print_notice(&format!("warning: {warning}"));
    }
    match action {
        Action::Start => startup::run(StartupPlan::from_args(&args.static_flags)),
        Action::Quickstart => quickstart_command::run(args),
        Action::Proxy => proxy_command::run(args),
        Action::Check => check_command::run(args),
        Action::Diff => diff_command::run(args),
        Action::Explain => explain_command::run(args),
        Action::Import => import_command::run(args),
        Action::Status => status_command::run(args),
        Action::Healthcheck => healthcheck_command::run(args),
        Action::Reload => reload_command::run(args),
        Action::Upgrade => upgrade_command::run(args),
        Action::ClusterNodes => cluster_command::list_nodes(args),
        Action::ClusterDrain => cluster_command::run_drain_command("drain", args),
        Action::ClusterUndrain => cluster_command::run_drain_command("undrain", args),
        Action::ClusterRemove => cluster_command::remove_node(args),
        Action::ClusterPublish => cluster_command::publish(args),
        Action::ClusterToken => cluster_command::print_token(args),
        Action::MachineDrain => machine_command::drain(args),
        Action::MachineResume => machine_command::resume(args),
        Action::MachineList => machine_command::list(args),
        Action::CaExport => ca_command::export(args),
        Action::CaList => ca_command::list(args),
        Action::CaSelect => ca_command::select(args),
        Action::Backup => backup_command::back_up(args),
        Action::Restore => backup_command::restore(args),
        Action::HistoryList => history_command::list(args),
        Action::HistoryUndo => history_command::undo(args),
        Action::ResetPassword => reset_password_command::run(args),
        Action::HashPassword => hash_password_command::run(args),
        Action::Logs => logs_command::run(args),
        Action::SchemaStatic => crate::print_output(STATIC_SCHEMA.trim_end()),
        Action::SchemaDynamic => crate::print_output(DYNAMIC_SCHEMA.trim_end()),
        Action::SchemaOpenApi => crate::print_output(api::OPENAPI.trim_end()),
        Action::Version => version_command::run(args),
    }
}

/// Parses the arguments of a command, for that command's tests.
#[cfg(test)]
pub(crate) fn test_arguments(command: &str, args: &[&str]) -> Result<Arguments, String> {
    let mut words = vec![command.to_owned()];
    words.extend(args.iter().map(ToString::to_string));
    match Invocation::parse(&words) {
        Ok(Invocation::Run(_, args)) => Ok(args),
        Ok(Invocation::Print(text)) => Err(text),
        Err(error) => Err(error.message),
    }
}

const STATIC_SCHEMA: &str = include_str!("../../../schemas/static.schema.json");
const DYNAMIC_SCHEMA: &str = include_str!("../../../schemas/dynamic.schema.json");
