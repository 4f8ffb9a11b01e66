//! The `exec` provider: runs a user-supplied program.

use std::process::Command;

use tokio::sync::Mutex;

use super::api_client::ProviderEnv;
use super::{DnsProvider, RecordNameForm, ZoneRecord, service};
use crate::acme_client::AcmeError;

struct Exec {
    program: String,
    /// Whether the program derives the TXT value itself.
    is_raw: bool,
    /// Serializes calls.
    lock: Mutex<()>,
}

pub(super) fn new(variables: &ProviderEnv<'_>) -> Result<Box<dyn DnsProvider>, String> {
    let program = variables.required(&["EXEC_PATH"])?;
    let is_raw = variables.optional(&["EXEC_MODE"]).as_deref() == Some("RAW");
    Ok(Box::new(Exec { program, is_raw, lock: Mutex::default() }))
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
        let ended = tokio::task::spawn_blocking(move || command.output()).await;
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
