//! What `cargo xtask` starts: builds `xtask` with the features of the whole workspace, and runs it.
//!
//! `cargo run` selects one package. That enables other features than the tests do, so it would
//! compile tokio, rustls and all their users a second time.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, io};

fn main() -> io::Result<ExitCode> {
    let makes_load = env::args().nth(1).is_some_and(|command| LOAD_COMMANDS.contains(&&*command));
    let (profile, directory) = if makes_load { ("dev", "debug") } else { ("quick", "quick") };
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--profile", profile, "--workspace", "--example", "xtask"]);
    // `cargo run` has set these for this package. Build scripts that watch them would run again.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            build.env_remove(&name);
        }
    }
    if !build.status()?.success() {
        return Ok(ExitCode::FAILURE);
    }
    // This program is in `<target>/quick/examples`.
    let xtask = env::current_exe()?.with_file_name(format!("../../{directory}/examples/xtask"));
    Err(Command::new(xtask).args(env::args_os().skip(1)).exec())
}

/// These generate load in their own process, and so need the optimized dependencies of `dev`.
const LOAD_COMMANDS: [&str; 4] = ["bench", "closed", "faults", "soak"];
