//! Finds misspelled flags, and suggests the nearest name.

use std::fmt;

use config::decode::schema;
use config::static_config::StaticConfiguration;
use config::{flags, suggest};

use crate::command::{Command, UnknownFlagPolicy};
use crate::flag::{CONFIG_FILE, FlagKind};

/// A flag that a command does not have.
#[derive(Debug)]
pub(crate) struct UnknownFlag {
    name: String,
    suggestion: Option<String>,
    /// Whether the suggestion is one of the command's flags, and not a static option.
    resembles_own_flag: bool,
}

impl UnknownFlag {
    pub(crate) fn new(name: &str, command: &Command) -> Self {
        let own = command.listed_flags().filter(|flag| flag.kind != FlagKind::Operand);
        let alias = command.flag(CONFIG_FILE.name).map(|_| "config");
        let suggestion =
            nearest_word(name, own.map(|flag| flag.name).chain(alias)).map(str::to_owned);
        Self { name: name.to_owned(), resembles_own_flag: suggestion.is_some(), suggestion }
    }
}

/// Applies the command's policy to an unknown flag among `args`. Returns a warning or an error.
pub(crate) fn check_static_flags(
    command: &Command,
    args: &[String],
) -> Result<Option<String>, String> {
    let Some(policy) = command.static_flags.filter(|_| !args.is_empty()) else { return Ok(None) };
    let Err(unknown) = check_config_flags(command, args) else { return Ok(None) };
    let message = unknown.to_string();
    match policy {
        UnknownFlagPolicy::Reject => Err(message),
        UnknownFlagPolicy::RejectMisspelled if unknown.suggestion.is_some() => Err(message),
        UnknownFlagPolicy::RejectMisspelled | UnknownFlagPolicy::Warn => Ok(Some(message)),
        _ if !unknown.resembles_own_flag => Ok(None),
        UnknownFlagPolicy::RejectMisspelledOwn => Err(message),
        UnknownFlagPolicy::WarnMisspelledOwn => Ok(Some(message)),
    }
}

/// Checks the arguments that a command leaves to the static configuration, which would ignore them
/// beside a file. Names with a dot are left to its decoder.
fn check_config_flags(command: &Command, args: &[String]) -> Result<(), UnknownFlag> {
    let options = schema::list_options::<StaticConfiguration>();
    let roots = options.iter().map(|it| it.path.as_str()).filter(|it| !it.contains('.'));
    let is_unknown = |name: &&String| {
        !name.contains('.') && !roots.clone().any(|it| it.eq_ignore_ascii_case(name))
    };
    // An unknown flag takes the next argument as its value, which can make later ones invalid.
    let parsed = (1..=args.len()).rev().find_map(|end| flags::parse(&args[..end], &options).ok());
    let names = parsed.map(|it| it.names).unwrap_or_default();
    let Some(name) = names.iter().find(is_unknown) else { return Ok(()) };
    let mut unknown = UnknownFlag::new(name, command);
    if unknown.suggestion.is_none() {
        unknown.suggestion = nearest_word(name, roots).map(str::to_owned);
    }
    Err(unknown)
}

/// Returns the candidate that `word` is a misspelling or the beginning of.
pub(crate) fn nearest_word<'a>(
    word: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let others: Vec<_> = candidates.into_iter().filter(|it| *it != word).collect();
    suggest::nearest(word, others.iter().copied())
        .or_else(|| others.into_iter().find(|it| word.len() >= 3 && it.starts_with(word)))
}

impl fmt::Display for UnknownFlag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "unknown flag --{}", self.name)?;
        self.suggestion.iter().try_for_each(|it| write!(formatter, " (did you mean --{it}?)"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::ROOT;

    fn check(line: &str, expected: Option<&str>) {
        let args: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let found = check_config_flags(ROOT.subcommand("explain").expect("a command"), &args);
        assert_eq!(found.err().map(|flag| flag.to_string()).as_deref(), expected, "{line}");
    }

    #[test]
    fn static_config_flags_are_not_reported_as_unknown() {
        check("--configfile a.yml --API --datadir -x --log.level DEBUG -- --form", None);
    }

    #[test]
    fn unknown_flag_error_suggests_the_closest_flag() {
        check("--api --form=1", Some("unknown flag --form (did you mean --from?)"));
        check("-jsno --configFile a.yml", Some("unknown flag --jsno (did you mean --json?)"));
        check("--conf=a.yml", Some("unknown flag --conf (did you mean --configFile?)"));
        check("--data-dir=a", Some("unknown flag --data-dir (did you mean --dataDir?)"));
        check("--verbose", Some("unknown flag --verbose"));
    }
}
