//! The error for an invalid command line.

use std::fmt;

use util::terminal::escape_line;

use crate::command::Command;

/// An invalid command line. It is displayed with the command and a pointer to the help.
#[derive(Debug)]
pub struct UsageError {
    pub message: String,
    pub exit_code: u8,
    /// `false` if the message already has the command to run.
    pub(crate) points_to_help: bool,
    path: String,
}

impl UsageError {
    pub(crate) fn new(path: &str, command: &Command, message: String) -> Self {
        Self {
            message,
            exit_code: command.usage_exit_code,
            points_to_help: true,
            path: path.to_owned(),
        }
    }
}

impl fmt::Display for UsageError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        write!(formatter, "{path}: {}", escape_line(&self.message))?;
        match path.contains(' ') {
            _ if !self.points_to_help => Ok(()),
            true => write!(formatter, "\nRun '{path} --help' for usage."),
            false => write!(formatter, "\nRun '{path} help' for a list of commands."),
        }
    }
}
