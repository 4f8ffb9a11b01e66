//! The structure shared by HTTP and TCP rules: functions with string arguments, combined with `&&`,
//! `||` and `!`.

use crate::parser;
use crate::syntax_tree::{RuleMatcher, SyntaxTree};

/// The two rule languages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum RuleSyntax {
    /// Traefik 2's matchers, kept for migration: several arguments, `{name:pattern}` templates.
    V2,
    #[default]
    V3,
}

impl RuleSyntax {
    /// Parses `ruleSyntax`. As in Traefik, anything other than `v2` is v3.
    pub fn from_name(name: &str) -> Self {
        if name == "v2" { Self::V2 } else { Self::V3 }
    }
}

/// The set of matchers for one kind of rule. It is implemented by their compiled form.
pub(crate) trait RuleLanguage: Sized + 'static {
    /// Looks up a function by one of its accepted spellings.
    fn find_matcher(name: &str, syntax: RuleSyntax) -> Option<&'static MatcherDefinition<Self>>;

    /// Returns Traefik's message for a wrong number of arguments.
    fn arity_error(got: usize, expected: &[usize]) -> String;

    /// Whether Traefik wraps an error once for each enclosing function and operator.
    const WRAPS_ERRORS: bool;

    /// Returns the name of a matcher as the documentation spells it.
    fn declared_name(call: &RuleMatcher, syntax: RuleSyntax) -> &str {
        Self::find_matcher(&call.name, syntax).map_or(&call.name, |definition| definition.name)
    }

    /// Like [`parser::parse`], for the functions of this language.
    fn parse_tree(text: &str, syntax: RuleSyntax) -> Result<Option<SyntaxTree>, String> {
        parser::parse(text, &|name| Self::find_matcher(name, syntax).is_some())
    }
}

/// A matcher, or the error in its arguments.
pub(crate) type MatcherResult<M> = Result<M, String>;

/// The signature and constructor of a matcher.
pub(crate) struct MatcherDefinition<M> {
    pub(crate) name: &'static str,
    /// The allowed argument counts. Empty means any.
    pub(crate) argument_counts: &'static [usize],
    /// Builds the matcher. There is at least one argument, and none is empty.
    pub(crate) build: fn(&[Vec<u8>]) -> MatcherResult<M>,
}

/// Returns `true` if a name is one of the four spellings that Traefik accepts: `PathPrefix`,
/// `pathprefix`, `PATHPREFIX` and `Pathprefix`.
pub(crate) fn is_accepted_spelling(name: &str, declared: &str) -> bool {
    let rest_is_lower = || name.bytes().skip(1).all(|byte| byte.is_ascii_lowercase());
    name.eq_ignore_ascii_case(declared)
        && (name == declared
            || rest_is_lower()
            || name.bytes().all(|byte| byte.is_ascii_uppercase()))
}
