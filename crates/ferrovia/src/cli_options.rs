//! Parses subcommand options. The `config` crate parses configuration flags.

use std::process::ExitCode;

use crate::unknown_flag::{UnknownFlag, nearest_word};

/// Parses `--name value` and `--name=value`, also with a single dash, for the given names.
pub(crate) fn parse_pairs<'a>(
    args: &'a [String],
    names: &'a [&'static str],
    help: &'a str,
) -> impl Iterator<Item = Result<(&'static str, &'a str), String>> {
    let mut rest = args.iter();
    std::iter::from_fn(move || {
        let argument = rest.next()?;
        let Some(flag) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
            return Some(Err(format!("unexpected argument {argument:?}")));
        };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (flag, None),
        };
        let Some(known) = names.iter().find(|known| known.eq_ignore_ascii_case(name)) else {
            return Some(Err(UnknownFlag::new(name, help).into()));
        };
        let value = value.or_else(|| rest.next().map(String::as_str));
        Some(value.map(|value| (*known, value)).ok_or_else(|| format!("--{known} needs a value")))
    })
}

/// The extracted options with their optional values, and the remaining arguments.
type SplitArgs = (Vec<(&'static str, Option<String>)>, Vec<String>);

/// Separates a command's own options from configuration flags. Accepts `--name=value`,
/// `--name value`, and a bare `--name` before another option or at the end.
pub(crate) fn extract_options(args: &[String], names: &[&'static str]) -> SplitArgs {
    let mut own = Vec::new();
    let mut others = Vec::new();
    let mut rest = args.iter().peekable();
    while let Some(argument) = rest.next() {
        let flag = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
        let (name, value) = match flag.and_then(|flag| flag.split_once('=')) {
            Some((name, value)) => (Some(name), Some(value.to_owned())),
            None => (flag, None),
        };
        let known =
            name.and_then(|name| names.iter().find(|known| known.eq_ignore_ascii_case(name)));
        let Some(known) = known else {
            others.push(argument.clone());
            continue;
        };
        let value = value.or_else(|| rest.next_if(|next| !next.starts_with('-')).cloned());
        own.push((*known, value));
    }
    (own, others)
}

/// Prints a usage error.
pub(crate) fn report_usage_error(command: &str, message: &str) -> ExitCode {
    let message = util::terminal::escape_line(message);
    crate::print_error_lines(&format!(
        "ferrovia {command}: {message}\nRun 'ferrovia {command} --help' for usage."
    ))
}

/// Prints the error for a missing or unknown subcommand.
pub(crate) fn report_unknown_subcommand(word: Option<&String>, known: &[&str]) -> ExitCode {
    let nearest = word.and_then(|word| nearest_word(word, known.iter().copied()));
    crate::print_error(&match word.zip(nearest) {
        Some((word, it)) => format!("ferrovia: unknown subcommand {word:?} (did you mean {it:?}?)"),
        None => format!("ferrovia: expected a subcommand: {}", known.join(", ")),
    })
}

/// Normalizes flag aliases: `--config=x` and `-c x` become `--configFile=x`.
pub(crate) fn normalize_aliases(args: &[String]) -> Vec<String> {
    const CONFIG_FLAG_ALIASES: [&str; 4] = ["--config", "-config", "--config-file", "-c"];
    let mut usual = Vec::with_capacity(args.len());
    let mut args = args.iter().cloned().peekable();
    while let Some(argument) = args.next() {
        let (name, value) = match argument.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (argument.as_str(), None),
        };
        if !CONFIG_FLAG_ALIASES.contains(&name) {
            usual.push(argument);
            continue;
        }
        match value.or_else(|| args.next_if(|next| !next.starts_with('-'))) {
            Some(file) => usual.push(format!("--configFile={file}")),
            None => usual.push(argument),
        }
    }
    usual
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(args: &[&str], own: &[(&str, Option<&str>)], others: &[&str]) {
        let args: Vec<String> = args.iter().map(ToString::to_string).collect();
        let (found, rest) = extract_options(&args, &["format", "strict"]);
        let found: Vec<_> = found.iter().map(|(name, value)| (*name, value.as_deref())).collect();
        assert_eq!(
            (found.as_slice(), rest),
            (own, others.iter().map(ToString::to_string).collect())
        );
    }

    #[test]
    fn a_commands_own_options_are_taken_out() {
        check(&["--api", "--format=json"], &[("format", Some("json"))], &["--api"]);
        check(&["-Format", "json", "--ping=true"], &[("format", Some("json"))], &["--ping=true"]);
        check(
            &["--strict", "--log.format", "json"],
            &[("strict", None)],
            &["--log.format", "json"],
        );
        check(&["--strict"], &[("strict", None)], &[]);
    }

    #[test]
    fn the_file_may_be_given_as_elsewhere() {
        let check = |line: &str, expected: &str| {
            let args: Vec<_> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(normalize_aliases(&args).join(" "), expected, "{line}");
        };
        check("--config=a.yml --ping", "--configFile=a.yml --ping");
        check("-c a.yml", "--configFile=a.yml");
        check("check -c a.yml", "check --configFile=a.yml");
        check("-c --ping", "-c --ping");
        check("logs -c a", "logs --configFile=a");
    }
}
