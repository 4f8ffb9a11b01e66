//! Completes a word for the scripts in `packaging/completions`, which know no command or flag.

use config::decode::schema::{self, OptionKind};
use config::diagnostic_codes::CODES;
use config::static_config::StaticConfiguration;

use crate::command::Command;
use crate::definition::{HELP_COMMAND, ROOT};
use crate::flag::{Flag, split_flag};
use crate::help::FLAGS_TOPIC;
use crate::parser::select_command;

/// The scripts run `ferrovia __complete <earlier words> <current word>`.
pub(crate) const COMMAND: &str = "__complete";

/// Returns a line for each candidate: the word, a space, and its description.
///
/// A word that ends in a dot is unfinished. Without candidates, the shell completes filenames.
pub(crate) fn complete(before: &[String], current: &str) -> String {
    let (_, command, rest) = select_command(before);
    let mut candidates = Candidates { current, lines: Vec::new() };
    let awaits_value = match before.last().and_then(|word| split_flag(word)) {
        Some((name, None)) => command.flag(name).filter(|flag| !flag.placeholder.is_empty()),
        _ => None,
    };
    if let Some((name, Some(value))) = split_flag(current) {
        candidates.add_choices(command.flag(name), &current[..current.len() - value.len()]);
    } else if current.starts_with('-') {
        candidates.add_flags(command);
    } else if awaits_value.is_some() {
        candidates.add_choices(awaits_value, "");
    } else if command.name == HELP_COMMAND.name {
        candidates.add_subcommands(&rest);
        for topic in [FLAGS_TOPIC].iter().chain(CODES).filter(|_| rest.is_empty()) {
            candidates.add(topic, "");
        }
    } else {
        candidates.add_subcommands(before);
    }
    candidates.lines.sort();
    candidates.lines.dedup();
    candidates.lines.join("\n")
}

struct Candidates<'a> {
    current: &'a str,
    lines: Vec<String>,
}

impl Candidates<'_> {
    fn add(&mut self, word: &str, description: &str) {
        let prefix = word.get(..self.current.len());
        if prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case(self.current)) {
            self.lines.push(format!("{word} {description}"));
        }
    }

    fn add_choices(&mut self, flag: Option<&Flag>, prefix: &str) {
        for choice in flag.iter().flat_map(|flag| flag.choices) {
            self.add(&format!("{prefix}{choice}"), "");
        }
    }

    /// Adds the subcommands that the parser would accept after these words.
    fn add_subcommands(&mut self, before: &[String]) {
        let (path, command, _) = select_command(before);
        for subcommand in command.subcommands {
            let (new_path, ..) = select_command(&[before, &[subcommand.name.to_owned()]].concat());
            if new_path != path {
                self.add(subcommand.name, subcommand.summary);
            }
        }
    }

    fn add_flags(&mut self, command: &Command) {
        let is_started = !self.current.trim_start_matches('-').is_empty();
        let dashes = if is_started && !self.current.starts_with("--") { "-" } else { "--" };
        for flag in command.listed_flags() {
            self.add(&format!("{dashes}{}", flag.name), flag.help);
            if let Some(letter) = flag.short_name() {
                self.add(&format!("-{letter}"), flag.help);
            }
        }
        // Before the first letter, hundreds of static flags would bury a subcommand's own.
        if command.uses_static_flags() && (is_started || command.name == ROOT.name) {
            for option in schema::list_options::<StaticConfiguration>() {
                if !matches!(option.kind, OptionKind::Section | OptionKind::Map) {
                    let path = fill_placeholders(&option.path, self.current);
                    self.add(&format!("{dashes}{path}"), "");
                }
            }
        }
    }
}

/// Replaces `<name>` and `[n]` with what the user typed. Stops before a name that is still missing.
fn fill_placeholders(path: &str, typed: &str) -> String {
    let mut typed_keys = typed.split('.');
    let mut keys = Vec::new();
    for key in path.split('.') {
        let typed_key = typed_keys.next().unwrap_or_default();
        let index = typed_key.split(['[', ']']).nth(1).and_then(|text| text.parse().ok());
        let key = key.replace("[n]", &format!("[{}]", index.unwrap_or(0_usize)));
        keys.push(key.replace("<name>", typed_key));
        if key == "<name>" && typed_key.is_empty() {
            break;
        }
    }
    keys.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offered(line: &str) -> Vec<String> {
        let mut words: Vec<_> = line.split(' ').skip(1).map(str::to_owned).collect();
        let current = words.pop().expect("a word");
        let text = complete(&words, &current);
        text.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
    }

    #[test]
    fn every_subcommand_and_flag_is_offered() {
        for (path, command) in ROOT.descendants(ROOT.name) {
            let siblings = offered(path.strip_suffix(command.name).expect("its name"));
            assert!(siblings.contains(&command.name.to_owned()), "{path}");
            let flags = offered(&format!("{path} -"));
            for flag in command.listed_flags() {
                assert!(flags.contains(&format!("--{}", flag.name)), "{path} --{}", flag.name);
            }
        }
    }

    #[test]
    fn shell_completions_depend_on_the_preceding_arguments() {
        let check = |line: &str, expected: &str| {
            assert_eq!(offered(&format!("ferrovia {line}")).join(" "), expected, "{line}");
        };
        check("--json node ", "drain undrain");
        check("help cluster p", "publish");
        check("upgrade -fo", "-force");
        check("upgrade --", "--configFile --force --help --json --pid");
        check("--configFile ch", "");
        check("proxy --api", "");
        check("import --inside", "");
        check("--entryp", "--entryPoints.");
        check(
            "--entrypoints.Web.http.tls.domains[2].m",
            "--entryPoints.Web.http.tls.domains[2].main",
        );
    }
}
