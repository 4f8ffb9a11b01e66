//! Parses the flags and patterns that follow a sample in an ACL: `-i -m beg /a /b`.

use std::cell::RefCell;
use std::str::FromStr;

use crate::condition::{Condition, escape_regex};
use crate::haproxy::environment::UNSET_PATTERN;
use crate::haproxy::letter_case::{AdaptedRegex, LetterCase};
use crate::invalid_utf8::has_invalid_bytes;
use crate::source_files::SourceFiles;

/// The match method and patterns of an ACL.
pub(super) struct AclComparison {
    pub(super) method: String,
    pub(super) ignores_case: bool,
    /// The comparison operator for numbers, such as `gt`.
    pub(super) operator: Option<String>,
    pub(super) values: Vec<String>,
    /// Whether patterns come from files or variables, which may be empty.
    pub(super) may_be_empty: bool,
    /// Whether all flags are known, all files could be read, and all patterns are UTF-8.
    pub(super) is_fully_parsed: bool,
}

impl AclComparison {
    pub(super) fn new(words: &[&str], files: &RefCell<SourceFiles>) -> Self {
        let mut test = Self {
            method: String::new(),
            ignores_case: false,
            operator: None,
            values: Vec::new(),
            may_be_empty: false,
            is_fully_parsed: !words.contains(&UNSET_PATTERN),
        };
        let (mut words, mut has_patterns) = (words.iter(), false);
        while let Some(word) = words.next() {
            match *word {
                // An empty word ends the line, and no pattern matches nothing.
                "" => {
                    test.may_be_empty = true;
                    break;
                }
                // Flags end at the first pattern.
                value if has_patterns && value.starts_with('-') => {
                    test.values.push(value.to_owned())
                }
                "-i" => test.ignores_case = true,
                "-n" => {}
                "-u" => _ = words.next(),
                "-m" => test.method = words.next().copied().unwrap_or_default().to_owned(),
                "-f" => match words.next().map(|path| files.borrow_mut().read_list(path)) {
                    Some(Ok(patterns)) => {
                        test.may_be_empty = true;
                        test.values.extend(patterns);
                    }
                    _ => test.is_fully_parsed = false,
                },
                "--" => test.values.extend(words.by_ref().map(|word| (*word).to_owned())),
                flag if flag.starts_with('-') && flag.len() == 2 => test.is_fully_parsed = false,
                sign if OPERATORS.contains(&sign)
                    && words.clone().next().is_some_and(|it| it.parse::<f64>().is_ok()) =>
                {
                    // One operator applies to all values here, but only to the following ones in HAProxy.
                    test.is_fully_parsed &= !has_patterns;
                    test.operator = Some(sign.to_owned());
                }
                value => {
                    has_patterns = true;
                    test.values.push(value.to_owned());
                }
            }
        }
        test.is_fully_parsed &= !test.values.iter().any(|value| has_invalid_bytes(value));
        test
    }

    /// Makes this compare the original text as HAProxy compares the converted one. HAProxy does not
    /// convert the patterns, so without `-i`, one with a letter of the other case never matches.
    pub(super) fn apply_case_conversion(&mut self, case: LetterCase) {
        self.may_be_empty |= !self.values.is_empty();
        match self.method.as_str() {
            _ if self.ignores_case => {}
            "reg" => {
                for pattern in std::mem::take(&mut self.values) {
                    match case.adapt_regex(&pattern) {
                        AdaptedRegex::Exact(adapted) => self.values.push(adapted),
                        AdaptedRegex::Never => {}
                        AdaptedRegex::Unsupported => self.is_fully_parsed = false,
                    }
                }
            }
            "" | "str" | "beg" | "end" | "sub" | "dir" | "dom" => {
                self.values.retain(|value| !value.contains(|letter| case.excludes(letter)));
            }
            _ => {}
        }
        self.ignores_case = true;
    }

    /// Matches any of the patterns. Returns `None` if one is not supported.
    pub(super) fn any_value(&self, make: &dyn Fn(&str) -> Option<Condition>) -> Option<Condition> {
        let all: Option<Vec<_>> = self.values.iter().map(|value| make(value)).collect();
        all.filter(|_| !self.is_presence_test()).map(Condition::any)
    }

    /// Builds a regex that matches a pattern.
    pub(super) fn to_regex(&self, value: &str) -> Option<String> {
        let text = escape_regex(value);
        let pattern = match self.method.as_str() {
            "ip" if value.contains('/') => return None,
            "int"
                if self.operator.as_deref().is_some_and(|it| it != "eq") || value.contains(':') =>
            {
                return None;
            }
            "" | "str" | "int" | "ip" => format!("^{text}$"),
            "beg" => format!("^{text}"),
            "end" => format!("{text}$"),
            "sub" => text,
            "reg" => value.to_owned(),
            "dir" => format!("(^|/){}(/|$)", text.trim_matches('/')),
            "dom" => format!(r"(^|[/.?:]){}([/.?:]|$)", text.trim_matches('.')),
            _ => return None,
        };
        let pattern = if self.ignores_case { format!("(?i){pattern}") } else { pattern };
        go_compat::go_regex::GoRegex::new(&pattern).ok().map(|_| pattern)
    }

    pub(super) fn is_exact(&self) -> bool {
        let is_number = self.method == "int"
            && self.operator.is_none()
            && !self.values.iter().any(|it| it.contains(':'));
        (is_number || matches!(self.method.as_str(), "" | "str")) && !self.ignores_case
    }

    pub(super) fn matches_number(&self, number: i64) -> Option<bool> {
        self.matches_ordered(number)
    }

    /// Returns whether the versions of all TLS handshakes match, or `None` if only some do.
    pub(super) fn matches_tls_versions(&self) -> Option<bool> {
        let all = [3.1, 3.2, 3.3]
            .map(|version: f64| Some(self.method == "found" || self.matches_ordered(version)?));
        all[0].filter(|_| all == [all[0]; 3])
    }

    /// Matches a value that is known at import time. An absent one matches nothing.
    pub(super) fn matches_constant(&self, value: Option<&str>) -> Option<bool> {
        let Some(value) = value else { return Some(false) };
        match self.method.as_str() {
            "found" => Some(true),
            // HAProxy converts to an integer first, so `true` is false.
            "bool" if value.chars().all(char::is_alphabetic) => Some(false),
            "bool" => Some(value.parse::<i64>().ok()? != 0),
            "int" => self.matches_number(value.parse().ok()?),
            _ => self.values.iter().try_fold(false, |any, it| {
                Some(
                    any || go_compat::go_regex::GoRegex::new(&self.to_regex(it)?)
                        .ok()?
                        .is_match(value),
                )
            }),
        }
    }

    fn matches_ordered<T: FromStr + PartialOrd + Copy>(&self, number: T) -> Option<bool> {
        let mut holds = false;
        for value in &self.values {
            let (low, high) = value.split_once(':').unwrap_or((value, value));
            let (low, high) = (low.parse::<T>().ok()?, high.parse::<T>().ok()?);
            holds |= match self.operator.as_deref() {
                None | Some("eq") => (low..=high).contains(&number),
                Some("ge") => number >= low,
                Some("gt") => number > low,
                Some("le") => number <= low,
                Some(_) => number < low,
            };
        }
        Some(holds)
    }

    /// Returns `true` if the ACL only tests for presence.
    pub(super) fn is_presence_test(&self) -> bool {
        self.method == "found" || self.values.is_empty() && !self.may_be_empty
    }

    pub(super) fn copy(&self) -> Self {
        Self {
            method: self.method.clone(),
            ignores_case: self.ignores_case,
            operator: None,
            values: Vec::new(),
            may_be_empty: self.may_be_empty,
            is_fully_parsed: true,
        }
    }
}

const OPERATORS: &[&str] = &["eq", "ge", "gt", "le", "lt"];
