//! Sorts words into a command, its own flags, its operands and static flags.

use std::cell::OnceCell;

use config::decode::schema::{self, OptionKind, OptionTree};
use config::static_config::StaticConfiguration;

use crate::arguments::Arguments;
use crate::command::{Command, UnknownFlagPolicy};
use crate::definition::ROOT;
use crate::flag::{CONFIG_FILE, Flag, FlagKind, JSON, split_flag};
use crate::unknown_flag::{UnknownFlag, check_static_flags};

/// Returns the path of the command that the first words name, the command, and the other words.
pub(crate) fn select_command(mut words: &[String]) -> (String, &'static Command, Vec<String>) {
    let mut path = ROOT.name.to_owned();
    let mut command = &ROOT;
    let mut early_flags = Vec::new();
    loop {
        // `--json` may come before a command's name.
        let position = match words.first().and_then(|word| split_flag(word)) {
            Some((name, _)) if JSON.has_name(name) => 1,
            _ => JSON.match_spelling(words).map_or(0, |(length, _)| length),
        };
        let Some(subcommand) = words.get(position).and_then(|name| command.subcommand(name)) else {
            return (path, command, [words, &early_flags].concat());
        };
        early_flags.extend_from_slice(&words[..position]);
        words = &words[position + 1..];
        command = subcommand;
        path = format!("{path} {}", command.name);
    }
}

/// Parses the words after a command's name.
pub(crate) fn parse_arguments(
    path: &str,
    command: &'static Command,
    words: &[String],
) -> Result<Arguments, String> {
    let parsed = Arguments {
        operands: Vec::new(),
        static_flags: Vec::new(),
        warnings: Vec::new(),
        flags: Vec::new(),
        path: path.to_owned(),
        command,
    };
    let mut parser = Parser { command, rest: words, parsed, static_options: OnceCell::new() };
    while !parser.rest.is_empty() {
        parser.parse_next()?;
    }
    let mut parsed = parser.parsed;
    parsed.warnings.extend(check_static_flags(command, &parsed.static_flags)?);
    Ok(parsed)
}

struct Parser<'a> {
    command: &'static Command,
    rest: &'a [String],
    parsed: Arguments,
    static_options: OnceCell<OptionTree>,
}

impl<'a> Parser<'a> {
    fn parse_next(&mut self) -> Result<(), String> {
        for flag in self.command.flags {
            if let Some((length, value)) = flag.match_spelling(self.rest) {
                self.rest = &self.rest[length..];
                return self.add_own_flag(flag, Some(value));
            }
        }
        let is_operand = self.is_next_an_operand();
        let word = &self.rest[0];
        self.rest = &self.rest[1..];
        let Some((name, value)) = split_flag(word) else { return self.add_word(word, is_operand) };
        // Static flags still apply after `-- <operand>`, or the command would act on another node.
        let awaits_operand = !self.command.operands.is_empty() && self.parsed.operands.is_empty();
        if word == "--" && awaits_operand && is_operand.is_none() {
            return Ok(());
        }
        let is_bare =
            value.is_none() && self.rest.first().is_none_or(|next| split_flag(next).is_some());
        match self.command.flag(name).filter(|flag| flag.kind != FlagKind::Command) {
            Some(flag) if !(is_bare && is_foreign_alias(flag, name)) => {
                self.add_own_flag(flag, value)
            }
            _ if self.command.static_flags.is_some() => {
                self.parsed.static_flags.push(word.clone());
                if value.is_none() && word != "--" {
                    self.add_static_value(name);
                }
                Ok(())
            }
            _ if is_operand == Some(true) => self.add_word(word, is_operand),
            _ => Err(UnknownFlag::new(name, self.command).to_string()),
        }
    }

    fn add_word(&mut self, word: &str, is_operand: Option<bool>) -> Result<(), String> {
        // Traefik: ignores the words after `--`.
        let is_ignored =
            is_operand != Some(true) && self.parsed.static_flags.iter().any(|flag| flag == "--");
        if !self.command.operands.is_empty() && !is_ignored {
            self.parsed.operands.push(word.to_owned());
        } else if self.command.static_flags.is_some() {
            // The static configuration has a better hint, as for `--api false`.
            self.parsed.static_flags.push(word.to_owned());
        } else {
            return Err(format!("unexpected argument {word:?}"));
        }
        Ok(())
    }

    fn add_own_flag(&mut self, flag: &Flag, value: Option<&'a str>) -> Result<(), String> {
        let name = flag.name;
        let value = match (flag.kind, value) {
            (FlagKind::Value | FlagKind::Operand, Some(value)) => value,
            (FlagKind::Value | FlagKind::Operand, None) => {
                self.take_value().ok_or_else(|| format!("--{name} needs a value"))?
            }
            (FlagKind::Boolean | FlagKind::BooleanWord, Some(text)) => {
                return self.add_boolean(name, text);
            }
            (FlagKind::BooleanWord, None) => {
                let text = self.take_if(|next| matches!(next, "" | "true" | "false"));
                return self.add_boolean(name, text.unwrap_or_default());
            }
            (_, Some(_)) => return Err(format!("--{name} takes no value")),
            (_, None) => "true",
        };
        if name == CONFIG_FILE.name {
            self.parsed.static_flags.push(format!("--{name}={value}"));
        }
        match flag.kind {
            FlagKind::Operand => self.parsed.operands.push(value.to_owned()),
            _ => self.parsed.flags.push((name, value.to_owned())),
        }
        Ok(())
    }

    fn add_boolean(&mut self, name: &'static str, text: &str) -> Result<(), String> {
        let is_on = match text.to_ascii_lowercase().as_str() {
            "" | "true" | "t" | "1" | "yes" | "y" | "on" => true,
            "false" | "f" | "0" | "no" | "n" | "off" => false,
            _ => {
                let problem = format!("--{name}: invalid value {text:?}; use true or false");
                if self.command.static_flags != Some(UnknownFlagPolicy::Warn) {
                    return Err(problem);
                }
                self.parsed.warnings.push(problem);
                false
            }
        };
        self.parsed.flags.push((name, is_on.to_string()));
        Ok(())
    }

    /// Passes the next word through, if it is the value of the static flag `name`.
    fn add_static_value(&mut self, name: &str) {
        let options = self
            .static_options
            .get_or_init(|| OptionTree::new(&schema::list_options::<StaticConfiguration>()));
        let value = match config::flags::option_kind(name, options) {
            Some(OptionKind::Boolean | OptionKind::Switch) => None,
            Some(_) => self.take_value(),
            None if self.is_next_an_operand() == Some(true) => None,
            None => self.take_if(|next| !next.starts_with('-')),
        };
        self.parsed.static_flags.extend(value.map(str::to_owned));
    }

    fn is_next_an_operand(&self) -> Option<bool> {
        self.command.is_operand.map(|is_operand| !self.rest.is_empty() && is_operand(self.rest))
    }

    /// Takes the next word. It may start with a dash, but is none of the command's long flags.
    fn take_value(&mut self) -> Option<&'a str> {
        let command = self.command;
        self.take_if(|next| {
            let own = split_flag(next).and_then(|(name, _)| command.flag(name));
            own.is_none() || !next.starts_with("--")
        })
    }

    fn take_if(&mut self, accepts: impl Fn(&str) -> bool) -> Option<&'a str> {
        let (next, rest) = self.rest.split_first().filter(|(next, _)| accepts(next))?;
        self.rest = rest;
        Some(next)
    }
}

/// Returns `true` for the flags that imitate other programs, such as `-c` and `-f`. Without a value,
/// they count as unknown flags, which do not stop a proxy that has a configuration file.
fn is_foreign_alias(flag: &Flag, name: &str) -> bool {
    flag.kind == FlagKind::Operand || CONFIG_FILE.aliases.contains(&name)
}
