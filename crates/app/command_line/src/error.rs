//! The error for an invalid command line.

use std::fmt;

use util::terminal::escape_line;

use crate::command::Command;

/// An invalid command line. It is displayed with the command and a pointer to the help.
#[derive(Debug)]
pub struct UsageError {
    pub message: String,
    pub exit_code: u8,
    pub(crate) path: String,
}

impl UsageError {
    pub(crate) fn new(path: &str, command: &Command, message: String) -> Self {
        Self { message, exit_code: command.usage_exit_code, path: path.to_owned() }
    }
}

impl fmt::Display for UsageError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        writeln!(formatter, "{path}: {}", escape_line(&self.message))?;
        match path.contains(' ') {
            true => write!(formatter, "Run '{path} --help' for usage."),
            false => write!(formatter, "Run '{path} help' for a list of commands."),
        }
    }
}
