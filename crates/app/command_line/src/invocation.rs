//! Selects what a command line requests: a command, help or completions.

use config::diagnostic_codes::CODES;

use crate::arguments::Arguments;
use crate::command::{Action, Command};
use crate::definition::{HELP_COMMAND, ROOT};
use crate::error::UsageError;
use crate::flag::{Flag, HELP, VERSION, split_flag};
use crate::parser::{parse_arguments, select_command};
use crate::unknown_flag::nearest_word;
use crate::{completion, help};

/// A valid command line.
pub enum Invocation {
    Run(Action, Arguments),
    /// Help or completions, for standard output.
    Print(String),
}

impl Invocation {
    /// Parses the words after the program name.
    pub fn parse(words: &[String]) -> Result<Self, UsageError> {
        let (path, command, rest) = match words {
            [first, before @ .., current] if first == completion::COMMAND => {
                return Ok(Self::Print(completion::complete(before, current)));
            }
            [only] if is_flag(only, &VERSION) => select_command(&[VERSION.name.to_owned()]),
            // A script's empty variable.
            [first, rest @ ..] if first.is_empty() => (ROOT.name.to_owned(), &ROOT, rest.to_vec()),
            _ => select_command(words),
        };
        if command.name == HELP_COMMAND.name {
            return find_help(&rest).map(Self::Print);
        }
        let first = rest.first().filter(|word| !word.starts_with('-'));
        if let Some(name) = first.filter(|_| path == ROOT.name) {
            let text = help::topic_text(name).filter(|_| has_help_flag(&rest));
            return text.map(Self::Print).ok_or_else(|| unknown_command(name, &[]));
        }
        if has_help_flag(&rest) {
            return Ok(Self::Print(help::command_text(&path, command)));
        }
        let error = |message| UsageError::new(&path, command, message);
        let action = command.action.ok_or_else(|| error(unknown_subcommand(command, first)))?;
        Ok(Self::Run(action, parse_arguments(&path, command, &rest).map_err(error)?))
    }
}

fn is_flag(word: &str, flag: &Flag) -> bool {
    matches!(split_flag(word), Some((name, None)) if flag.has_name(name))
}

fn has_help_flag(words: &[String]) -> bool {
    words.iter().take_while(|word| *word != "--").any(|word| is_flag(word, &HELP))
}

/// Returns the output of `ferrovia help <words>`.
fn find_help(words: &[String]) -> Result<String, UsageError> {
    let (path, command, rest) = select_command(words);
    match rest.first() {
        Some(topic) if path == ROOT.name && !topic.is_empty() && !is_flag(topic, &HELP) => {
            let topics = [&[help::FLAGS_TOPIC], CODES].concat();
            help::topic_text(topic).ok_or_else(|| unknown_command(topic, &topics))
        }
        _ => Ok(help::command_text(&path, command)),
    }
}

fn unknown_command(name: &str, topics: &[&str]) -> UsageError {
    let commands = ROOT.subcommands.iter().map(|command| command.name);
    let suggestion = match name {
        // Caddy's names.
        "validate" => Some("check"),
        "reverse-proxy" => Some("proxy"),
        _ => nearest_word(name, commands.chain(topics.iter().copied())),
    };
    let is_file = [".yml", ".yaml", ".toml"].iter().any(|end| name.ends_with(end));
    let message = match suggestion {
        _ if is_file => format!(
            "{name:?} is not a command; to start with this file, run: ferrovia --configFile={}",
            util::shell::quote_path(name)
        ),
        Some(nearest) => format!("command not found: {name} (did you mean {nearest:?}?)"),
        None => format!("command not found: {name}"),
    };
    let mut error = UsageError::new(ROOT.name, &ROOT, message);
    error.points_to_help = !is_file;
    error
}

fn unknown_subcommand(group: &Command, word: Option<&String>) -> String {
    let names: Vec<_> = group.subcommands.iter().map(|command| command.name).collect();
    let nearest = word.and_then(|word| {
        // By spelling, `undrain` is nearest to its opposite.
        let synonyms = RESUME_WORDS.iter().filter(|_| RESUME_WORDS.contains(&word.as_str()));
        let synonym = synonyms.copied().find(|it| names.contains(it));
        synonym.or_else(|| nearest_word(word, names.iter().copied()))
    });
    match word.zip(nearest) {
        Some((word, nearest)) => format!("unknown subcommand {word:?} (did you mean {nearest:?}?)"),
        None => format!("expected a subcommand: {}", names.join(", ")),
    }
}

/// Words for ending a drain. Nodes and machines each have one of them as a subcommand.
const RESUME_WORDS: [&str; 4] = ["resume", "undrain", "uncordon", "ready"];

#[cfg(test)]
mod tests;
