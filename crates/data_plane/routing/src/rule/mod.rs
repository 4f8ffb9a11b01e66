//! The part of the rule language that needs an HTTP request. Parsing and analysis are in
//! [`rule_language`].

mod evaluation;
mod example_requests;
mod punycode_hint;
mod request_view;
#[cfg(test)]
mod tests;

pub(crate) use rule_language::{
    ConnectionRule, Rule, RuleSyntax, TcpConnectionView, TcpRuleError, default_priority, index_key,
    literal_path, narrowing, normal_form, syntax_hint,
};

pub use self::evaluation::RequestMatching;
pub use self::example_requests::{ExampleRequest, ExampleRequestValues};
pub(crate) use self::punycode_hint::punycode_hint;
pub use self::request_view::RequestView;

/// A hostname that only a catch-all matches.
pub(crate) const UNNAMED_HOST: &str = "unnamed.invalid";
