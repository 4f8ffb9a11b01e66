//! Traefik's rule language, which selects the requests or connections that a router matches.
//!
//! A rule is a Go expression. One parser turns it into a [`SyntaxTree`], which is enough to read a
//! rule of any release. [`Rule`] and [`ConnectionRule`] also check its functions and arguments, and
//! compile them to matchers. Errors match Traefik's byte for byte, because users search for them.
//!
//! The crate knows neither configuration nor HTTP requests. A matcher tests one attribute, such as
//! a hostname, and `crates/data_plane/routing/src/rule/evaluation.rs` passes it that attribute.
//! What a request passes through is `#[inline]`, so that it costs no call into this crate.
//!
//! Start at `http_rule.rs`.
//!
//! - Parsing: `parser.rs`, `syntax_tree.rs`; hints for invalid rules: `syntax_hints.rs`
//! - Compiling: `language.rs`, `matcher_tree.rs`
//! - HTTP matchers, one per file: `matchers/`; TCP rules: `tcp/`
//! - What lets an index skip a rule: `index_key.rs`
//! - Comparing rules: `symbolic_condition.rs`, `normal_form.rs`, `narrowing.rs`, `host_pattern.rs`
//! - Other spellings of a rule's paths: `literal_path.rs`
//! - Warnings: `lint.rs`; why a rule does not match: `mismatch.rs`
//! - Secrets in rules: `redaction.rs`

mod host_pattern;
mod http_rule;
pub mod index_key;
mod language;
mod lint;
pub mod literal_path;
mod matcher_tree;
mod matchers;
mod mismatch;
pub mod narrowing;
pub mod normal_form;
mod parser;
mod redaction;
pub mod symbolic_condition;
mod syntax_hints;
mod syntax_tree;
mod tcp;
#[cfg(test)]
mod tests;

use go_compat::go_expression::go_string as go_text;

pub use self::host_pattern::{pattern_covers_host, patterns_overlap};
pub use self::http_rule::{Rule, default_priority};
pub use self::language::RuleSyntax;
pub use self::lint::{MatcherLint, MatcherLintKind};
pub use self::matcher_tree::MatcherNode;
pub use self::matchers::HttpMatcher;
pub use self::mismatch::{ObservedValue, RuleMismatch};
pub use self::normal_form::RequiredPathPrefix;
pub use self::redaction::redacted_rule;
pub use self::syntax_hints::syntax_hint;
pub use self::syntax_tree::{RuleMatcher, SyntaxTree, may_test_address};
pub use self::tcp::{ConnectionRule, TcpConnectionView, TcpRuleError};
