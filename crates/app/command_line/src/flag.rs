//! The description of a flag, and the flags that commands share.

/// A command's own flag. It takes one dash or two. Only names of one letter are case-sensitive.
pub(crate) struct Flag {
    pub(crate) name: &'static str,
    /// Other names. The help shows the first, if it is one letter.
    pub(crate) aliases: &'static [&'static str],
    /// Irregular forms: their exact words, and the value that they give.
    pub(crate) spellings: &'static [(&'static [&'static str], &'static str)],
    pub(crate) kind: FlagKind,
    /// The name of the value in the help. Empty if the flag needs no value.
    pub(crate) placeholder: &'static str,
    /// The values that shells offer, instead of files.
    pub(crate) choices: &'static [&'static str],
    /// Empty for an internal flag.
    pub(crate) help: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FlagKind {
    /// `--force`.
    Switch,
    /// `--json` or `--json=false`.
    Boolean,
    /// A boolean that also takes the next word, as in `--strict false`.
    BooleanWord,
    /// `--to=a` or `--to a`.
    Value,
    /// `-f a`, which means the operand `a`.
    Operand,
    /// `--help` and `--version`, which replace the command.
    Command,
}

impl Flag {
    pub(crate) const fn switch(name: &'static str, help: &'static str) -> Self {
        Self::value(name, "", help).kind(FlagKind::Switch)
    }

    pub(crate) const fn boolean(name: &'static str, help: &'static str) -> Self {
        Self::value(name, "", help).kind(FlagKind::Boolean)
    }

    pub(crate) const fn value(
        name: &'static str,
        placeholder: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            name,
            aliases: &[],
            spellings: &[],
            kind: FlagKind::Value,
            placeholder,
            choices: &[],
            help,
        }
    }

    pub(crate) const fn kind(self, kind: FlagKind) -> Self {
        Self { kind, ..self }
    }

    pub(crate) const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    pub(crate) const fn choices(self, choices: &'static [&'static str]) -> Self {
        Self { choices, ..self }
    }

    pub(crate) fn has_name(&self, name: &str) -> bool {
        let mut names = self.aliases.iter().chain([&self.name]);
        names.any(|own| *own == name || name.len() > 1 && own.eq_ignore_ascii_case(name))
    }

    pub(crate) fn short_name(&self) -> Option<&'static str> {
        self.aliases.first().copied().filter(|alias| alias.len() == 1)
    }

    /// If `words` start with an irregular form, returns its number of words and its value.
    pub(crate) fn match_spelling(&self, words: &[String]) -> Option<(usize, &'static str)> {
        self.spellings.iter().find_map(|(spelling, value)| {
            (words.get(..spelling.len())? == *spelling).then_some((spelling.len(), *value))
        })
    }
}

/// Returns the name of a flag, and its value after `=`. Returns `None` for other words.
pub(crate) fn split_flag(word: &str) -> Option<(&str, Option<&str>)> {
    let text = word.strip_prefix('-').filter(|text| !text.is_empty())?;
    let text = text.strip_prefix('-').unwrap_or(text);
    Some(text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value))))
}

pub(crate) const HELP: Flag =
    Flag::switch("help", "Show the help").aliases(&["h"]).kind(FlagKind::Command);

pub(crate) const VERSION: Flag =
    Flag::switch("version", "Print the version").aliases(&["v", "V"]).kind(FlagKind::Command);

pub(crate) const CONFIG_FILE: Flag = Flag::value("configFile", "path", "Static configuration file")
    .aliases(&["c", "config", "config-file"]);

pub(crate) const JSON: Flag = Flag {
    // As for kubectl.
    spellings: &[(&["-o", "json"], "true"), (&["-ojson"], "true"), (&["-o=json"], "true")],
    ..Flag::boolean("json", "Print the result as JSON")
};
