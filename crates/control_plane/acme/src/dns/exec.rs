//! The `exec` provider: runs a user-supplied program.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;
use tokio::sync::Mutex;

use super::api_client::ProviderEnv;
use super::{DnsProvider, RecordNameForm, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct Exec {
    program: String,
    /// Whether the program derives the TXT value itself.
    is_raw: bool,
    timeout: Duration,
    /// Serializes calls.
    lock: Mutex<()>,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let program = variables.required(&["EXEC_PATH"])?;
    let is_raw = variables.optional(&["EXEC_MODE"]).as_deref() == Some("RAW");
    let seconds = match variables.prefixed_number("HTTP_TIMEOUT", 0) {
        0 => TIMEOUT_SECS,
        seconds => seconds,
    };
    let timeout = Duration::from_secs(seconds.into());
    Ok(Box::new(Exec { program, is_raw, timeout, lock: Mutex::default() }))
}

impl Exec {
    /// Runs `PROGRAM present|cleanup NAME. VALUE`, or
    /// `PROGRAM present|cleanup -- DOMAIN TOKEN KEY_AUTH` in raw mode. The program's output is
    /// logged if it fails.
    async fn run_program(&self, action: &'static str, entry: &ZoneRecord) -> Result<(), AcmeError> {
        let _turn = self.lock.lock().await;
        let mut command = Command::new(&self.program);
        command.arg(action);
        match self.is_raw {
            true => command.args(["--", &entry.domain, entry.token(), &entry.authorization]),
            false => command.args([&format!("{}.", entry.name), &entry.value]),
        };
        // In its own task, so that a reload neither interrupts the program nor ends its deadline.
        let ended = tasks::spawn(run_with_timeout(command, self.timeout)).await;
        let output = ended.map_err(AcmeError::unavailable)?;
        let output =
            output.map_err(|error| AcmeError::rejected(format!("{}: {error}", self.program)))?;
        if output.status.success() {
            return Ok(());
        }
        let text = [output.stderr, output.stdout].concat();
        let text = String::from_utf8_lossy(&text[..text.len().min(1000)]).trim().to_owned();
        Err(AcmeError::rejected(format!("{} {action}: {}: {text}", self.program, output.status)))
    }

    async fn add_record(&self, entry: &ZoneRecord) -> Result<String, AcmeError> {
        self.run_program("present", entry).await.map(|()| String::new())
    }

    async fn remove_record(&self, entry: &ZoneRecord, _: &str) -> Result<(), AcmeError> {
        self.run_program("cleanup", entry).await
    }
}

/// Kills the program and its children if it takes too long.
async fn run_with_timeout(mut command: Command, timeout: Duration) -> io::Result<Output> {
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn()?;
    let group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    tokio::time::timeout(timeout, child.wait_with_output()).await.unwrap_or_else(|_| {
        if let Some(group) = group {
            let _ = kill_process_group(group, Signal::KILL);
        }
        let message = format!("killed after {timeout:?}; EXEC_HTTP_TIMEOUT sets this limit");
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    })
}

/// Some programs wait for propagation themselves.
const TIMEOUT_SECS: u32 = 60 * 60;

// Many scripts overwrite the existing TXT value.
service!(Exec;
    fn name_form(&self) -> RecordNameForm { RecordNameForm::Target }
    fn is_sequential(&self) -> bool { true }
    fn is_idempotent(&self) -> bool { true }
);

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use testkit::temp_dir::TempDir;

    use super::*;

    #[tokio::test]
    async fn a_program_that_hangs_is_killed_with_its_children() {
        let directory = TempDir::new("exec-hang");
        let pipe = directory.0.join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().await.expect("mkfifo").success());
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 600 > \"$0\" & wait"]).arg(&pipe);
        // The pipe ends when the child does.
        let (sender, closed) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(std::fs::read(pipe)));
        let ended = run_with_timeout(command, Duration::from_secs(2)).await;
        assert_eq!(ended.expect_err("a timeout").kind(), io::ErrorKind::TimedOut);
        assert!(tokio::time::timeout(Duration::from_secs(60), closed).await.is_ok());
    }

    #[tokio::test]
    async fn exec_provider_passes_default_or_raw_mode_arguments() {
        let directory = TempDir::create("exec").expect("a folder");
        let (program, log) = (directory.0.join("program"), directory.0.join("log"));
        let script = format!("#!/bin/sh\necho \"$@\" >> {}\n", log.display());
        std::fs::write(&program, script).expect("a file");
        let mode = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(&program, mode).expect("a mode");
        let entry = ZoneRecord {
            name: "_acme-challenge.a.example".to_owned(),
            value: "text".to_owned(),
            domain: "a.example".to_owned(),
            authorization: "token.print".to_owned(),
            ..ZoneRecord::default()
        };
        for mode in ["", "RAW"] {
            let variable = |name: &str| match name {
                "EXEC_PATH" => program.to_str().map(str::to_owned),
                "EXEC_MODE" => Some(mode.to_owned()),
                _ => None,
            };
            let exec = new(&ProviderEnv::new(&variable, "EXEC_")).expect("a service");
            exec.add(&entry).await.expect("a record");
            exec.remove(&entry, "").await.expect("no record");
        }
        let expected = "present _acme-challenge.a.example. text\n\
                        cleanup _acme-challenge.a.example. text\n\
                        present -- a.example token token.print\n\
                        cleanup -- a.example token token.print\n";
        assert_eq!(std::fs::read_to_string(&log).expect("a log"), expected);
    }
}
