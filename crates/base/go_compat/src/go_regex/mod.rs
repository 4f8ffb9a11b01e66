//! Go regex syntax on top of the `regex` crate.
//!
//! Both engines are automata with leftmost-first matching, but their syntax differs: ASCII classes,
//! set operators, `\Q…\E`, octal escapes, and a stray `{`. [`translate`] converts the syntax and
//! rejects what Go rejects, with Go's messages. This module is independent of where patterns are
//! used.

mod escape;
mod expand;
mod one_pass;
mod pattern_shape;
mod repetition;
mod required_text;
mod translate;

use std::fmt;
use std::sync::Arc;

use regex::{CaptureLocations, Match, Regex, RegexBuilder};

pub use expand::{PrefixRewrite, ReplacementTemplate};
use one_pass::{Groups, OnePass};
pub use pattern_shape::SimplifiedRegex;
pub use translate::translate;

/// A compiled Go regex with its source pattern.
///
/// Equality compares the patterns.
#[derive(Clone)]
pub struct GoRegex {
    pattern: String,
    regex: Regex,
    /// The fast path, if the pattern qualifies.
    one_pass: Option<Arc<OnePass>>,
    /// Group names by index, because Go allows names that the engine does not (`(?P<1a>…)`).
    group_names: Vec<Option<String>>,
}

impl GoRegex {
    /// Compiles `pattern`; the error reads like Go's:
    /// ``error parsing regexp: missing closing ): `(` ``.
    pub fn new(pattern: &str) -> Result<Self, String> {
        let translation = translate::Translator::run(pattern)?;
        let regex = RegexBuilder::new(&translation.pattern)
            .size_limit(COMPILED_BYTES_LIMIT)
            .dfa_size_limit(CACHE_BYTES_LIMIT)
            .nest_limit(NESTING_LIMIT)
            .build()
            .map_err(|error| match error {
                regex::Error::CompiledTooBig(_) => {
                    format!("error parsing regexp: expression too large: `{pattern}`")
                }
                other => {
                    // The engine's error spans several lines; the last one has the reason.
                    let text = other.to_string();
                    let reason = text.lines().last().unwrap_or_default().trim();
                    let reason = reason.strip_prefix("error: ").unwrap_or(reason);
                    format!("error parsing regexp: {reason}: `{pattern}`")
                }
            })?;
        let mut compiled = Self {
            pattern: pattern.to_owned(),
            regex,
            one_pass: None,
            group_names: translation.group_names,
        };
        if pattern.starts_with('^') {
            compiled.one_pass = compiled.hir().and_then(|hir| OnePass::new(&hir)).map(Arc::new);
        }
        Ok(compiled)
    }

    /// Returns `true` if any part of `text` matches (Go's `MatchString`).
    pub fn is_match(&self, text: &str) -> bool {
        match &self.one_pass {
            Some(one_pass) => one_pass.find(text, &mut Groups::default()).is_some(),
            None => self.regex.is_match(text),
        }
    }

    /// Returns the first match in `text` (Go's `FindString`).
    pub fn find<'t>(&self, text: &'t str) -> Option<&'t str> {
        match &self.one_pass {
            Some(one_pass) => one_pass.find(text, &mut Groups::default()),
            None => self.regex.find(text).map(|found| found.as_str()),
        }
    }

    /// Replaces every match by `template`, expanding `$1`, `${name}` and `$$` as Go's
    /// `ReplaceAllString` does.
    pub fn replace_all(&self, text: &str, template: &str) -> String {
        self.replace_all_compiled(text, &self.compile_template(template))
            .unwrap_or_else(|| text.to_owned())
    }

    /// Precompiles a replacement template for [`Self::replace_all_compiled`].
    pub fn compile_template(&self, template: &str) -> ReplacementTemplate {
        ReplacementTemplate::parse(template, self)
    }

    /// Returns the equivalent prefix rewrite, if [`Self::replace_all_compiled`] only changes the
    /// prefix of a line.
    pub fn prefix_rewrite(&self, template: &ReplacementTemplate) -> Option<PrefixRewrite> {
        PrefixRewrite::new(self, template)
    }

    /// Like [`Self::replace_all`], but returns `None` if nothing matches.
    #[inline]
    pub fn replace_all_compiled(
        &self,
        text: &str,
        template: &ReplacementTemplate,
    ) -> Option<String> {
        match &self.one_pass {
            Some(one_pass) => one_pass.replace(text, template),
            None => self.replace_by_engine(text, template),
        }
    }

    fn replace_by_engine(&self, text: &str, template: &ReplacementTemplate) -> Option<String> {
        // Reuse one capture buffer: the engine's iterator allocates one per match.
        let mut groups = self.regex.capture_locations();
        let mut next = self.regex.captures_read(&mut groups, text);
        next?;
        let mut result = String::with_capacity(text.len());
        let mut copied = 0;
        while let Some(matched) = next {
            result.push_str(&text[copied..matched.start()]);
            let group = |index| groups.get(index).map(|(start, end)| &text[start..end]);
            template.expand(group, &mut result);
            copied = matched.end();
            next = self.find_next_match(text, copied, &mut groups);
        }
        result.push_str(&text[copied..]);
        Some(result)
    }

    /// Finds the next match after one that ends at `end`, skipping an empty match at `end`.
    fn find_next_match<'t>(
        &self,
        text: &'t str,
        end: usize,
        groups: &mut CaptureLocations,
    ) -> Option<Match<'t>> {
        let character = text[end..].chars().next()?;
        let found = self.regex.captures_read_at(groups, text, end)?;
        if found.end() > end {
            return Some(found);
        }
        self.regex.captures_read_at(groups, text, end + character.len_utf8())
    }

    /// Returns the source pattern.
    pub fn as_str(&self) -> &str {
        &self.pattern
    }

    /// Returns the compiled engine, for callers that iterate over matches. It has no group names.
    pub fn engine(&self) -> &Regex {
        &self.regex
    }
}

impl PartialEq for GoRegex {
    fn eq(&self, other: &Self) -> bool {
        self.pattern == other.pattern
    }
}

impl Eq for GoRegex {}

impl fmt::Debug for GoRegex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "GoRegex(`{}`)", self.pattern)
    }
}

impl fmt::Display for GoRegex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.pattern)
    }
}

/// The size limit of a compiled program; `\w{1000}` needs about a tenth of it.
const COMPILED_BYTES_LIMIT: usize = 10 << 20;
/// The lazy DFA cache per pattern and thread. Beyond it the engine falls back to slower matchers.
const CACHE_BYTES_LIMIT: usize = 2 << 20;
/// Go's `maxHeight`.
const NESTING_LIMIT: u32 = 1000;

#[cfg(test)]
mod tests;
