//! Ferrovia, a reverse proxy and load balancer with automatic configuration.
//!
//! This crate wires all components together. The static configuration selects entry points for the
//! data plane ([`proxy`]) and providers for the control plane ([`control`]). Signals reload or stop
//! both.
//!
//! Start at `startup.rs`, which has the main event loop.
//!
//! - Command line: [`command_line`] parses it, and `dispatch.rs` calls the module
//!   `<name>_command` for `ferrovia <name>`
//! - Shared by commands: `output.rs`, `local_node.rs`
//! - The running server: `server.rs`, `control_plane.rs`
//! - Process-wide state and internal services: `state_and_builtins.rs`

mod alerts;
mod api_nodes;
mod backup_command;
mod ca_command;
mod check_command;
mod cluster_command;
mod command_line_provider;
mod control_plane;
mod dashboard_settings;
mod diff_command;
mod dispatch;
mod editor_nodes;
mod explain_command;
mod hash_password_command;
mod healthcheck_command;
mod history_command;
mod import_command;
mod local_node;
mod logs_command;
mod machine_command;
mod machine_handler;
mod output;
mod proxy_command;
mod quickstart_command;
mod reload_command;
mod reset_password_command;
mod server;
mod startup;
mod state_and_builtins;
mod status_command;
mod status_handler;
mod upgrade_command;
mod version;
mod version_command;

use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use command_line::{Arguments, UsageError};
use config::load_static::LoadedStaticConfig;
use config::static_config::StaticConfiguration;
use config_check::diagnostic_output;
use lifecycle::{supervisor, upgrade_features};
use monitoring::logging::journal;
use util::terminal;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    system::disable_huge_pages();
    if let Some(code) = supervisor::run_if_supervisor()
        .or_else(|| upgrade_features::list_if_requested().map(print_output))
    {
        return code;
    }
    let args: Vec<String> =
        std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    dispatch::run(&args)
}

/// Returns `true` if standard output should be colored.
fn should_use_colors() -> bool {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    std::io::stdout().is_terminal() && !no_color
}

/// Writes lines to standard output, with other control characters escaped.
fn print_output(text: &str) -> ExitCode {
    print_verbatim(&terminal::escape_lines(text))
}

/// Writes serialized JSON to standard output.
fn print_json(json: &str) -> ExitCode {
    print_verbatim(&terminal::escape_json(json))
}

/// Writes text that is already escaped, and may have colors. Ignores a closed pipe, as left by
/// `head`.
fn print_verbatim(text: &str) -> ExitCode {
    let _ = writeln!(std::io::stdout(), "{text}");
    ExitCode::SUCCESS
}

/// Reports a command's failure in one line.
fn print_error(text: &str) -> ExitCode {
    print_notice(text);
    ExitCode::FAILURE
}

/// Reports a command's failure in several lines.
fn print_error_lines(text: &str) -> ExitCode {
    print_notice_lines(text);
    ExitCode::FAILURE
}

/// Writes one line to standard error, whatever names and paths it has.
fn print_notice(text: &str) {
    print_notice_lines(&terminal::escape_line(text));
}

/// Writes lines to standard error, with other control characters escaped. Ignores write errors.
fn print_notice_lines(text: &str) {
    let text = &*terminal::escape_lines(text);
    let _ = match journal::is_connected(std::io::stderr()) {
        true => writeln!(std::io::stderr(), "{}", journal::prefix_error_priority(text)),
        false => writeln!(std::io::stderr(), "{text}"),
    };
}

/// Reports an argument that a command rejects.
fn report_usage_error(args: &Arguments, message: &str) -> ExitCode {
    print_usage_error(&args.usage_error(message))
}

fn print_usage_error(error: &UsageError) -> ExitCode {
    print_notice_lines(&error.to_string());
    ExitCode::from(error.exit_code)
}

/// Returns the loaded configuration, or prints the errors to standard error.
fn require_config(loaded: LoadedStaticConfig) -> Result<StaticConfiguration, ExitCode> {
    let LoadedStaticConfig { configuration, diagnostics, .. } = loaded;
    configuration
        .ok_or_else(|| print_error_lines(diagnostic_output::render(&diagnostics).trim_end()))
}
