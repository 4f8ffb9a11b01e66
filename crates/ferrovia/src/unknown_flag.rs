//! Finds misspelled flags, and suggests those that a command's help names.

use std::fmt;

use config::decode::schema;
use config::static_config::StaticConfiguration;
use config::{flags, suggest};

/// A flag that a command does not have.
#[derive(Debug)]
pub(crate) struct UnknownFlag {
    name: String,
    suggestion: Option<String>,
    /// Whether the suggestion is one of the command's flags, and not a static option.
    pub(crate) resembles_own_flag: bool,
}

impl UnknownFlag {
    pub(crate) fn new(name: &str, help: &str) -> Self {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && !"-.".contains(letter);
        let own = help.split(is_end).filter_map(|word| word.strip_prefix("--"));
        let own = own.map(|it| it.trim_end_matches('.')).filter(|it| !it.contains('.'));
        let alias = help.contains("--configFile").then_some("config");
        let suggestion = nearest_word(name, own.chain(alias).chain(["help"])).map(str::to_owned);
        Self { name: name.to_owned(), resembles_own_flag: suggestion.is_some(), suggestion }
    }
}

/// Checks the arguments that a command leaves to the static configuration, which would ignore them
/// beside a file. Names with a dot are left to its decoder.
pub(crate) fn check_config_flags(help: &str, args: &[String]) -> Result<(), UnknownFlag> {
    let options = schema::list_options::<StaticConfiguration>();
    let roots = options.iter().map(|it| it.path.as_str()).filter(|it| !it.contains('.'));
    let is_unknown = |name: &&String| {
        !name.contains('.') && !roots.clone().any(|it| it.eq_ignore_ascii_case(name))
    };
    // An unknown flag takes the next argument as its value, which can make later ones invalid.
    let parsed = (1..=args.len()).rev().find_map(|end| flags::parse(&args[..end], &options).ok());
    let names = parsed.map(|it| it.names).unwrap_or_default();
    let Some(name) = names.iter().find(is_unknown) else { return Ok(()) };
    let mut unknown = UnknownFlag::new(name, help);
    if unknown.suggestion.is_none() {
        unknown.suggestion = nearest_word(name, roots).map(str::to_owned);
    }
    Err(unknown)
}

/// For commands that change no node. Scripts may pass them flags without effect, such as
/// `--verbose`, which only get a warning.
pub(crate) fn reject_misspelled_flags(help: &str, args: &[String]) -> Result<(), UnknownFlag> {
    match check_config_flags(help, args) {
        Err(unknown) if unknown.suggestion.is_none() => {
            crate::print_error(&format!("warning: {unknown}"));
            Ok(())
        }
        result => result,
    }
}

pub(crate) type FlagCheck = fn(&str, &[String]) -> Result<(), UnknownFlag>;

/// For the commands of service managers, where a failure would take a working proxy down.
pub(crate) fn warn_about_config_flags(help: &str, args: &[String]) {
    if let Err(unknown) = check_config_flags(help, args) {
        crate::print_error(&format!("warning: {unknown}"));
    }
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

impl From<UnknownFlag> for String {
    fn from(unknown: UnknownFlag) -> Self {
        unknown.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(line: &str, expected: Option<&str>) {
        let args: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let found = check_config_flags("[--from <ip>] [--configFile=<path>] --json.", &args);
        assert_eq!(found.err().map(String::from).as_deref(), expected, "{line}");
    }

    #[test]
    fn static_options_and_their_values_pass() {
        check("--configfile a.yml --API --datadir -x --log.level DEBUG -- --form", None);
    }

    #[test]
    fn other_flags_get_the_nearest_name() {
        check("--api --form=1", Some("unknown flag --form (did you mean --from?)"));
        check("-jsno --configFile a.yml", Some("unknown flag --jsno (did you mean --json?)"));
        check("--conf=a.yml", Some("unknown flag --conf (did you mean --configFile?)"));
        check("--data-dir=a", Some("unknown flag --data-dir (did you mean --dataDir?)"));
        check("--verbose", Some("unknown flag --verbose"));
    }
}
