//! The parsed arguments of a command.

use crate::command::Command;
use crate::error::UsageError;
use crate::flag::CONFIG_FILE;

/// The arguments of a command. Flags have the names of its definition, however they were written.
pub struct Arguments {
    pub operands: Vec<String>,
    /// The arguments for the static configuration, including `--configFile`.
    pub static_flags: Vec<String>,
    pub warnings: Vec<String>,
    /// The value of a boolean is `true` or `false`, and that of a switch is `true`.
    pub(crate) flags: Vec<(&'static str, String)>,
    pub(crate) path: String,
    pub(crate) command: &'static Command,
}

impl Arguments {
    /// Returns the names and values of the command's own flags, in order and with repetitions.
    pub fn flags(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.flags.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// Returns the last value of a flag.
    pub fn value(&self, name: &str) -> Option<&str> {
        debug_assert!(self.command.flags.iter().any(|flag| flag.name == name), "no flag {name}");
        self.flags.iter().rfind(|(given, _)| *given == name).map(|(_, value)| value.as_str())
    }

    /// Returns `true` if a switch or boolean is on.
    pub fn is_set(&self, name: &str) -> bool {
        self.value(name) == Some("true")
    }

    /// Returns the command and its own flags, to run it again with another configuration.
    pub fn command_words(&self) -> Vec<String> {
        let flags = self.flags().filter(|(name, _)| *name != CONFIG_FILE.name);
        let flags = flags.map(|(name, value)| match self.command.flag(name) {
            Some(flag) if flag.placeholder.is_empty() && value == "true" => format!("--{name}"),
            _ => format!("--{name}={value}"),
        });
        self.path.split(' ').skip(1).map(str::to_owned).chain(flags).collect()
    }

    /// Returns the error for an argument that the command rejects.
    pub fn usage_error(&self, message: &str) -> UsageError {
        UsageError::new(&self.path, self.command, message.to_owned())
    }
}
