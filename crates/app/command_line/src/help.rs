//! Renders the help.

use config::decode::schema::{self, OptionKind};
use config::diagnostic_codes;
use config::static_config::StaticConfiguration;

use crate::command::Command;

pub(crate) const FLAGS_TOPIC: &str = "flags";

/// Terms and their explanations.
type Rows = Vec<(String, &'static str)>;

/// Returns the help for a command, without a trailing newline.
pub(crate) fn command_text(path: &str, command: &Command) -> String {
    let mut blocks: Vec<_> = paragraphs(command).iter().map(|text| wrap(text, 0)).collect();
    blocks.insert(1, format!("Usage:\n  {}", usage_lines(path, command).join("\n  ")));
    let listed = command.subcommands.iter().filter(|command| !command.is_alias);
    let commands: Rows = listed.map(|command| (command.name.to_owned(), command.summary)).collect();
    if !commands.is_empty() {
        blocks.insert(2, format_table("Commands", &commands));
    }
    blocks.extend(tables(command).iter().map(|(title, rows)| format_table(title, rows)));
    blocks.join("\n\n")
}

/// Returns the help for a topic that is not a command, without a trailing newline.
pub(crate) fn topic_text(topic: &str) -> Option<String> {
    match topic {
        FLAGS_TOPIC => Some(format_flags()),
        code => diagnostic_codes::CODES.contains(&code).then(|| finding_text(code)),
    }
}

pub(crate) fn paragraphs(command: &Command) -> &[&'static str] {
    match command.description {
        [] => std::slice::from_ref(&command.summary),
        description => description,
    }
}

pub(crate) fn usage_lines(path: &str, command: &Command) -> Vec<String> {
    let mut parts = vec![path];
    parts.extend((!command.operands.is_empty()).then_some(command.operands));
    parts.extend((!command.flags.is_empty()).then_some("[flags]"));
    parts.extend(command.uses_static_flags().then_some("[configuration flags]"));
    let has_subcommands = !command.subcommands.is_empty();
    let own = (command.action.is_some() || !has_subcommands).then(|| parts.join(" "));
    own.into_iter().chain(has_subcommands.then(|| format!("{path} <command> [flags]"))).collect()
}

/// Returns the table of flags and the command's other tables, with their titles.
pub(crate) fn tables(command: &Command) -> Vec<(&'static str, Rows)> {
    let flags = command.listed_flags().map(|flag| {
        let short = flag.short_name().map(|letter| format!("-{letter}, ")).unwrap_or_default();
        match flag.placeholder {
            "" => (format!("{short}--{}", flag.name), flag.help),
            value => (format!("{short}--{}=<{value}>", flag.name), flag.help),
        }
    });
    let mut tables = vec![("Flags", flags.collect())];
    for (title, rows) in command.sections {
        tables.push((title, rows.iter().map(|&(term, text)| (term.to_owned(), text)).collect()));
    }
    tables
}

fn format_table(title: &str, rows: &Rows) -> String {
    let width = rows.iter().map(|(term, _)| term.chars().count()).max().unwrap_or(0);
    let mut table = format!("{title}:");
    for (term, text) in rows {
        table += format!("\n  {term:width$}  {}", wrap(text, width + 4)).trim_end();
    }
    table
}

/// Wraps text that starts in the column `indent`.
fn wrap(text: &str, indent: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if indent + line.len() + word.len() < COLUMNS => {
                *line += &format!(" {word}")
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{:indent$}", ""))
}

/// Returns the documentation of a finding code.
fn finding_text(code: &str) -> String {
    let explanation = diagnostic_codes::explanation(code).unwrap_or_default();
    let more = diagnostic_codes::docs_url(code).map(|page| format!("\n\nAll findings: {page}"));
    format!("{code}\n\n{explanation}{}", more.unwrap_or_default())
}

/// Lists all flags, grouped by section.
fn format_flags() -> String {
    let mut text = FLAGS.to_owned();
    let mut section = String::new();
    for option in schema::list_options::<StaticConfiguration>() {
        let value = match option.kind {
            OptionKind::Boolean | OptionKind::Switch => "",
            OptionKind::List => "=<value>,…",
            OptionKind::Value => "=<value>",
            // These are set through their nested keys.
            OptionKind::Section | OptionKind::Map => continue,
        };
        let first = option.path.split('.').next().unwrap_or_default();
        if first != section {
            first.clone_into(&mut section);
            text.push('\n');
        }
        text.push_str(&format!("\n  --{}{value}", option.path));
    }
    text
}

const COLUMNS: usize = 100;

const FLAGS: &str = "\
All flags of the static configuration. Names are case-insensitive, <name> is a name of your choice,
and [n] is an index starting at 0. A flag without a value means true. The Traefik v3.7 documentation
applies to each option; 'ferrovia check' reports options that this version does not support yet.";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::ROOT;

    fn check_flag(line: &str) {
        let text = format_flags();
        assert!(text.lines().any(|found| found == format!("  {line}")), "no flag {line}");
    }

    #[test]
    fn flags_are_listed_with_value_placeholders() {
        check_flag("--api");
        check_flag("--api.insecure");
        check_flag("--entryPoints.<name>.address=<value>");
        check_flag("--entryPoints.<name>.forwardedHeaders.trustedIPs=<value>,…");
        check_flag("--providers.file.directory=<value>");
    }

    #[test]
    fn the_reference_has_every_command_and_flag() {
        let page = include_str!("../../../../docs/reference/commands.md");
        for command in ROOT.subcommands {
            assert!(page.contains(&format!("ferrovia {}", command.name)), "{}", command.name);
        }
        for (path, command) in ROOT.descendants(ROOT.name) {
            assert!(page.contains(command.name), "{path}");
            for flag in command.listed_flags() {
                assert!(page.contains(&format!("--{}", flag.name)), "{path} --{}", flag.name);
            }
        }
    }

    #[test]
    fn no_line_of_help_is_too_long() {
        let mut commands = ROOT.descendants(ROOT.name);
        commands.push((ROOT.name.to_owned(), &ROOT));
        for (path, command) in commands {
            for line in command_text(&path, command).lines() {
                assert!(line.chars().count() <= 100, "{line}");
            }
        }
    }
}
