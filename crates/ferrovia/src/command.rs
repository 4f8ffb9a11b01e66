//! The table of commands, and the choice of one from the command line.

use std::process::ExitCode;

use config::diagnostic_codes::CODES;
use lifecycle::supervisor;

use crate::startup::{self, StartupPlan};
use crate::unknown_flag::{check_config_flags, nearest_word};
use crate::{
    admin_socket_commands, backup_commands, check, diff, explain_command, hash_password,
    healthcheck, help, import_command, logs_command, proxy_command, quickstart, reset_password,
    schema_command, status_command, upgrade_command, version,
};

/// A command of the binary.
pub(crate) struct Command {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Takes the arguments after the name.
    pub(crate) run: fn(&[String]) -> ExitCode,
    /// Whether it accepts `--configFile`.
    pub(crate) reads_config: bool,
}

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("", help::MAIN_USAGE, start).with_config(),
    Command::new("quickstart", help::QUICKSTART, quickstart::run),
    Command::new("proxy", help::PROXY, proxy_command::run),
    Command::new("check", help::CHECK, check::run).with_config(),
    Command::new("diff", help::DIFF, diff::run).with_config(),
    Command::new("explain", help::EXPLAIN, explain_command::run).with_config(),
    Command::new("import", help::IMPORT, import_command::run),
    Command::new("status", help::STATUS, status_command::run).with_config(),
    Command::new("healthcheck", help::HEALTHCHECK, healthcheck::run).with_config(),
    Command::new("reload", help::RELOAD, admin_socket_commands::reload).with_config(),
    Command::new("upgrade", help::UPGRADE, upgrade_command::run).with_config(),
    Command::new("cluster", help::NODES, admin_socket_commands::run).with_config(),
    Command::new("nodes", help::NODES, admin_socket_commands::list_nodes).with_config(),
    Command::new("list-nodes", help::NODES, admin_socket_commands::list_nodes).with_config(),
    Command::new("node", help::NODES, admin_socket_commands::run_drain_command).with_config(),
    Command::new("backup", help::BACKUP, backup_commands::back_up).with_config(),
    Command::new("restore", help::BACKUP, backup_commands::restore).with_config(),
    Command::new("reset-password", help::RESET_PASSWORD, reset_password::run).with_config(),
    Command::new("hash-password", help::HASH_PASSWORD, hash_password::run),
    Command::new("logs", help::LOGS, logs_command::run).with_config(),
    Command::new("schema", help::SCHEMA, schema_command::run),
    Command::new("version", help::VERSION, version::run),
    Command::new("help", help::MAIN_USAGE, show_help),
];

/// Runs the command that the arguments after the program name select.
pub(crate) fn run(args: &[String]) -> ExitCode {
    // The proxy has no `--json`, and would start with the command as that flag's value.
    if let [flag, name, rest @ ..] = args
        && flag == "--json"
        && find(name).is_some()
    {
        return run(&[std::slice::from_ref(name), rest, std::slice::from_ref(flag)].concat());
    }
    let (name, args) = split_name(args);
    let Some(command) = find(name) else {
        return match help::topic_text(name).filter(|_| has_help_flag(args)) {
            Some(text) => crate::print_output(&text),
            None => report_unknown(name, &[]),
        };
    };
    if name != "help" && has_help_flag(args) {
        return crate::print_output(command.help);
    }
    match command.reads_config {
        true => (command.run)(&crate::cli_options::normalize_aliases(args)),
        false => (command.run)(args),
    }
}

impl Command {
    const fn new(name: &'static str, help: &'static str, run: fn(&[String]) -> ExitCode) -> Self {
        Self { name, help, run, reads_config: false }
    }

    const fn with_config(self) -> Self {
        Self { reads_config: true, ..self }
    }
}

fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name)
}

fn split_name(args: &[String]) -> (&str, &[String]) {
    match args {
        [only] if matches!(only.as_str(), "--version" | "-version" | "-v" | "-V") => {
            ("version", &[])
        }
        [first, rest @ ..] if !first.starts_with('-') => (first, rest),
        _ => ("", args),
    }
}

fn has_help_flag(args: &[String]) -> bool {
    let mut before_end = args.iter().take_while(|argument| *argument != "--");
    before_end.any(|argument| matches!(argument.as_str(), "-h" | "--help" | "-help"))
}

fn start(args: &[String]) -> ExitCode {
    supervisor::supervise_if_pid1().unwrap_or_else(|| {
        // Loading the configuration reports all other unknown flags.
        if let Err(unknown) = check_config_flags("--configFile --version", args)
            && unknown.resembles_own_flag
        {
            crate::print_error(&format!("warning: {unknown}"));
        }
        startup::run(StartupPlan::from_args(args))
    })
}

fn show_help(args: &[String]) -> ExitCode {
    let topic = args.first().map_or("", String::as_str);
    match find(topic).map(|command| command.help.to_owned()).or_else(|| help::topic_text(topic)) {
        Some(text) => crate::print_output(&text),
        None => report_unknown(topic, &[&["flags"][..], CODES].concat()),
    }
}

fn report_unknown(name: &str, topics: &[&str]) -> ExitCode {
    let suggestion = match name {
        // Caddy's names.
        "validate" => Some("check"),
        "reverse-proxy" => Some("proxy"),
        _ => nearest_word(name, COMMANDS.iter().map(|it| it.name).chain(topics.iter().copied())),
    };
    crate::print_error_lines(&help::unknown_command_message(name, suggestion))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn flags_alone_start_the_program() {
        let check = |line, name, rest| {
            assert_eq!(split_name(&words(line)), (name, &words(rest)[..]), "{line}");
        };
        check("", "", "");
        check("--api --ping", "", "--api --ping");
        check("check --api", "check", "--api");
        check("--version", "version", "");
        check("-v", "version", "");
    }

    #[test]
    fn a_help_flag_counts_until_the_end_of_the_flags() {
        assert!(has_help_flag(&words("--api -h")));
        assert!(!has_help_flag(&words("-- -h")));
    }

    #[test]
    fn the_reference_has_every_command_and_flag() {
        let page = include_str!("../../../docs/reference/commands.md");
        for Command { name, help, .. } in COMMANDS.iter().filter(|it| !it.name.is_empty()) {
            assert!(page.contains(&format!("ferrovia {name}")), "{name}");
            let words = help.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
            for flag in words.filter(|it| it.starts_with("--") && *name != "help") {
                assert!(page.contains(flag), "{name} {flag}");
            }
        }
    }

    #[test]
    fn no_line_of_help_is_too_long() {
        for line in COMMANDS.iter().flat_map(|command| command.help.lines()) {
            assert!(line.chars().count() <= 100, "{line}");
        }
    }
}
