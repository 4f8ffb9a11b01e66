//! `ferrovia reload`: applies the configuration to the running instance.

use std::process::ExitCode;

use command_line::Arguments;
use config::load_static::StaticConfigSource;
use config_check::load_config;
use http::Request;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use util::terminal::escape_line;

use crate::local_node::{LocalNode, NO_CONFIG_MESSAGE};
use crate::output::OutputFormat;

/// Reloads the running instance and waits for the result.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let loaded = load_config::load_partial(&args.static_flags, &["dataDir"]);
    // An invalid configuration does not reveal its data directory, and another instance may use the
    // default one.
    if loaded.configuration.is_none() && std::env::var_os("STATE_DIRECTORY").is_none() {
        return crate::require_config(loaded).err().unwrap_or(ExitCode::FAILURE);
    }
    // Otherwise the running process rejects an invalid configuration itself, and also logs why.
    if loaded.source == StaticConfigSource::Defaults {
        return crate::print_error_lines(NO_CONFIG_MESSAGE);
    }
    let configuration = loaded.configuration.clone().unwrap_or_default();
    let running = LocalNode::from_config(&configuration, loaded.source.clone());
    let answer = match running.send(Request::post("/reload")) {
        Ok(answer) => answer,
        Err(error) => {
            if let Err(code) = crate::require_config(loaded) {
                return code;
            }
            // systemd provides the PID. Without a data directory, only a signal can reach the
            // process.
            let process =
                std::env::var("MAINPID").ok().and_then(|it| Pid::from_raw(it.parse().ok()?));
            return match process.map(|process| kill_process(process, Signal::HUP)) {
                Some(Ok(())) if args.is_set("strict") => crate::print_error(
                    "ferrovia: sent SIGHUP, but --strict needs dataDir to learn the result",
                ),
                Some(Ok(())) if format == OutputFormat::Json => {
                    format.print("", &json!({"reloaded": null, "message": "sent SIGHUP"}))
                }
                Some(Ok(())) => ExitCode::SUCCESS,
                _ => running.report_error(&error),
            };
        }
    };
    let is_applied = answer.status.is_success();
    let message = match is_applied {
        true => format!("configuration reloaded: {}", running.source),
        false => String::from_utf8_lossy(&answer.body).trim_end().to_owned(),
    };
    if !is_applied && format == OutputFormat::Text {
        return crate::print_error_lines(&message);
    }
    // The body of a failure is plain text.
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let findings = body["findings"].as_array().cloned().unwrap_or_default();
    let report = json!({"reloaded": is_applied, "message": message, "findings": findings});
    let _ = format.print(&escape_line(&message), &report);
    if format == OutputFormat::Text && !findings.is_empty() {
        for text in findings.iter().filter_map(|finding| finding["text"].as_str()) {
            crate::print_notice(text);
        }
        crate::print_notice("these parts of the dynamic configuration are not in effect");
    }
    let is_file_rejected = findings.iter().any(|finding| finding["isFile"] != false);
    ExitCode::from(u8::from(!is_applied || args.is_set("strict") && is_file_rejected))
}
