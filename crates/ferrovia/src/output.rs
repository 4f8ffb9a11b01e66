//! The output of commands: text, tables, or JSON with `--json`.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use command_line::Arguments;
use serde_json::Value;
use util::terminal::escape_line;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    #[default]
    Text,
    Json,
}

impl OutputFormat {
    /// Returns the format that the arguments select.
    pub(crate) fn of(args: &Arguments) -> Self {
        if args.is_set("json") { Self::Json } else { Self::Text }
    }

    /// Asks a user at a terminal whether to go on. A script is not asked, and goes on.
    pub(crate) fn confirm(self, question: &str) -> bool {
        if self == Self::Json || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
            return true;
        }
        eprint!("{question} [y/N] ");
        let mut reply = String::new();
        io::stdin().read_line(&mut reply).is_ok()
            && matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes")
    }

    /// Prints one form of a result.
    pub(crate) fn print(self, text: &str, json: &Value) -> ExitCode {
        match self {
            Self::Text => crate::print_output(text),
            Self::Json => crate::print_json(&format!("{json:#}")),
        }
    }
}

/// Aligns rows in columns.
pub(crate) fn format_table<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let rows = rows.map(|row| row.map(|cell| escape_line(&cell).into_owned()));
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    // Rust panics on a width above 65,535.
    let widths: [usize; N] = std::array::from_fn(|it| width(it).unwrap_or(0).min(WIDTH_MAX));
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A longer cell shifts only its own row.
const WIDTH_MAX: usize = 80;
