//! `ferrovia hash-password`: generates a user entry for `basicAuth`.

use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;

use command_line::Arguments;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::json;

use crate::output::OutputFormat;

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let [name] = args.operands.as_slice() else {
        return crate::report_usage_error(args, "expected one username, such as ann");
    };
    if name.is_empty() || name.contains(':') {
        return crate::report_usage_error(
            args,
            "the username must not be empty or contain a colon",
        );
    }
    let password = match read_password(name) {
        Ok(password) if password.is_empty() => return crate::print_error("the password is empty"),
        Ok(password) => password,
        Err(error) => return crate::print_error(&format!("failed to read the password: {error}")),
    };
    match hash(&password) {
        Ok(hash) => format.print(&format!("{name}:{hash}"), &json!({"name": name, "hash": hash})),
        Err(error) => crate::print_error(&format!("failed to hash the password: {error}")),
    }
}

/// Hashes a password with bcrypt, which would ignore everything after 72 bytes.
pub(crate) fn hash(password: &str) -> anyhow::Result<String> {
    let length = password.len();
    anyhow::ensure!(
        length <= PASSWORD_BYTES_MAX,
        "it has {length} bytes, and bcrypt accepts at most {PASSWORD_BYTES_MAX}"
    );
    Ok(bcrypt::hash(password, BCRYPT_COST)?)
}

/// Reads a line, with echo disabled on a terminal.
pub(crate) fn read_password(name: &str) -> std::io::Result<String> {
    let input = std::io::stdin();
    let shown = input.is_terminal().then(|| tcgetattr(&input)).transpose()?;
    if let Some(shown) = &shown {
        let mut hidden = shown.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Now, &hidden)?;
        write!(std::io::stderr(), "Password for {name}: ")?;
    }
    let mut line = String::new();
    let read = input.lock().read_line(&mut line);
    if let Some(shown) = &shown {
        tcsetattr(&input, OptionalActions::Now, shown)?;
        writeln!(std::io::stderr())?;
    }
    // Editors on Windows start a file with a byte order mark.
    read.map(|_| line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}

/// The bcrypt cost, as with `htpasswd -B` and Go: some milliseconds per verification.
const BCRYPT_COST: u32 = 10;
const PASSWORD_BYTES_MAX: usize = 72;
