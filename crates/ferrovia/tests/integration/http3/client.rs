//! Runs `client.py`.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::Value;

/// A client under way.
pub(crate) struct Client {
    process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Client {
    /// Starts a client; `client.py` says what it can be asked.
    pub(crate) fn begin(python: &Path, asked: &Value) -> Self {
        let script =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/http3/client.py");
        let mut command = Command::new(python);
        command.arg(script).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().expect("a client");
        let mut input = process.stdin.take().expect("a way to the client");
        writeln!(input, "{asked}").expect("a client that reads");
        let output = BufReader::new(process.stdout.take().expect("a way back"));
        Self { process, input, output }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("a client that speaks");
        line
    }

    #[track_caller]
    pub(crate) fn wait_for_pause(&mut self) {
        assert_eq!(self.line(), "pause\n");
    }

    pub(crate) fn go_on(&mut self) {
        writeln!(self.input).expect("a client that reads");
    }

    #[track_caller]
    pub(crate) fn end(mut self) -> Value {
        let line = self.line();
        let status = self.process.wait().expect("a client that ends");
        assert!(status.success(), "{status}: {line}");
        serde_json::from_str(&line).expect("JSON")
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A Python that has aioquic, or none.
pub(crate) fn python() -> Option<PathBuf> {
    testkit::require_python("aioquic")
}
