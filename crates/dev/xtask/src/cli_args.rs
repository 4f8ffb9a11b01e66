//! Command-line option parsing: `--name value`, `--name=value` and `--name`, in any order.

use std::path::PathBuf;

use anyhow::{Result, bail, ensure};

/// The arguments after a command. Reading an option consumes it.
pub(crate) struct Options {
    args: Vec<String>,
    usage: &'static str,
}

impl Options {
    /// `usage` is appended to usage errors.
    pub(crate) fn new(args: &[String], usage: &'static str) -> Self {
        Self { args: args.to_vec(), usage }
    }

    /// Returns `true` if a flag is present.
    pub(crate) fn take_flag(&mut self, name: &str) -> bool {
        let before = self.args.len();
        self.args.retain(|word| word != name);
        self.args.len() < before
    }

    /// Returns the value of an option. The last occurrence wins.
    pub(crate) fn take_value(&mut self, name: &str) -> Result<Option<String>> {
        let mut value = None;
        let is_named = |word: &String| {
            word.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
        };
        while let Some(at) = self.args.iter().position(is_named) {
            let word = self.args.remove(at);
            value = Some(match word.split_once('=') {
                Some((_, value)) => value.to_owned(),
                None if at < self.args.len() => self.args.remove(at),
                None => bail!("option {name}: a value is missing"),
            });
        }
        Ok(value)
    }

    /// Returns an absolute path, because programs run in their own working directories.
    pub(crate) fn take_path(&mut self, name: &str) -> Result<Option<PathBuf>> {
        Ok(self.take_value(name)?.map(std::path::absolute).transpose()?)
    }

    /// Returns a number from 1 to `max`.
    pub(crate) fn take_number(&mut self, name: &str, default: u64, max: u64) -> Result<u64> {
        let Some(value) = self.take_value(name)? else { return Ok(default) };
        match value.parse() {
            Ok(number) if (1..=max).contains(&number) => Ok(number),
            _ => bail!("option {name}: {value:?} is not a number from 1 to {max}"),
        }
    }

    /// Returns the value of `--seed`, which may be 0.
    pub(crate) fn take_seed(&mut self) -> Result<Option<u64>> {
        let Some(value) = self.take_value("--seed")? else { return Ok(None) };
        value.parse().map(Some).or_else(|_| bail!("option --seed: {value:?} is not a number"))
    }

    /// Returns the items of `all` that a comma-separated list names; all of them by default. A name
    /// may match several items, and `none` matches no item.
    pub(crate) fn take_list<T: Copy + PartialEq>(
        &mut self,
        name: &str,
        item_kind: &str,
        all: &[T],
        matches_name: impl Fn(T, &str) -> bool,
    ) -> Result<Vec<T>> {
        let Some(value) = self.take_value(name)? else { return Ok(all.to_vec()) };
        let mut found = Vec::new();
        for word in value.split(',').map(str::trim).filter(|word| !["", "none"].contains(word)) {
            let named: Vec<T> =
                all.iter().copied().filter(|item| matches_name(*item, word)).collect();
            ensure!(!named.is_empty(), "unknown {item_kind} {word:?}\n{}", self.usage);
            found
                .extend(named.into_iter().filter(|item| !found.contains(item)).collect::<Vec<_>>());
        }
        ensure!(!found.is_empty() || value == "none", "no {item_kind} named in {value:?}");
        Ok(found)
    }

    /// Returns the positional argument, if any. Fails if anything else remains.
    pub(crate) fn into_positional(self) -> Result<Option<String>> {
        let unknown = self.args.iter().find(|word| word.starts_with('-')).or(self.args.get(1));
        match unknown {
            Some(word) => bail!("unknown option {word}\n{}", self.usage),
            None => Ok(self.args.into_iter().next()),
        }
    }

    /// Fails if any argument remains.
    pub(crate) fn finish(self) -> Result<()> {
        let usage = self.usage;
        match self.into_positional()? {
            Some(word) => bail!("unknown option {word}\n{usage}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check<T: PartialEq + std::fmt::Debug>(
        line: &str,
        read: impl Fn(&mut Options) -> Result<T>,
        expected: Result<T, &str>,
    ) {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut options = Options::new(&words, "usage");
        let read = read(&mut options).and_then(|value| options.finish().map(|()| value));
        match (read, expected) {
            (Ok(value), Ok(expected)) => assert_eq!(value, expected, "{line}"),
            (Err(error), Err(expected)) => assert_eq!(format!("{error:#}"), expected, "{line}"),
            (got, expected) => panic!("{line}: got {got:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn option_value_follows_a_space_or_an_equals_sign() {
        let number = |options: &mut Options| options.take_number("--n", 7, 9);
        check("", number, Ok(7));
        check("--n 3", number, Ok(3));
        check("--n=3 --n=4", number, Ok(4));
        check("--n", number, Err("option --n: a value is missing"));
        check("--n=10", number, Err("option --n: \"10\" is not a number from 1 to 9"));
        check("--number=3", number, Err("unknown option --number=3\nusage"));
        check("3", number, Err("unknown option 3\nusage"));
    }

    #[test]
    fn comma_separated_option_selects_matching_items_and_rejects_unknown_names() {
        let list = |options: &mut Options| {
            options.take_list("--only", "row", &["tls", "http1", "http2"], |row, name| {
                row.starts_with(name)
            })
        };
        check("", list, Ok(vec!["tls", "http1", "http2"]));
        check("--only http2,tls,http2", list, Ok(vec!["http2", "tls"]));
        check("--only http", list, Ok(vec!["http1", "http2"]));
        check("--only none", list, Ok(Vec::new()));
        check("--only udp", list, Err("unknown row \"udp\"\nusage"));
        check("--only=,", list, Err("no row named in \",\""));
    }

    #[test]
    fn flags_values_and_one_positional_argument_are_parsed() {
        let words = ["--plain", "--n", "1", "filter"].map(str::to_owned);
        let mut options = Options::new(&words, "");
        assert!(options.take_flag("--plain") && !options.take_flag("--wide"));
        assert_eq!(options.take_value("--n").unwrap().as_deref(), Some("1"));
        assert_eq!(options.into_positional().unwrap().as_deref(), Some("filter"));
    }
}
