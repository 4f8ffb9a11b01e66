//! Explains why a rule does not match a request.

use std::fmt;

use crate::go_text::decode_lossy;
use crate::language::RuleLanguage;
use crate::matcher_tree::MatcherNode;
use crate::{RuleMatcher, RuleSyntax, SyntaxTree, redacted_rule};

/// The matchers that caused a mismatch, displayed as
/// ``Host(`shop.example.com`) does not match host "www.example.com"``.
#[derive(Debug, PartialEq, Eq)]
pub struct RuleMismatch(Vec<FailedMatcher>);

/// A matcher that did not match.
#[derive(Debug, PartialEq, Eq)]
struct FailedMatcher {
    /// The matcher in rule syntax.
    matcher: String,
    observed_value: ObservedValue,
}

/// The observed value of a request or connection attribute.
#[derive(Debug, PartialEq, Eq)]
pub struct ObservedValue {
    /// The attribute, such as `host` or `header X-A`.
    attribute: String,
    /// `None` if the attribute is absent.
    pub value: Option<String>,
}

impl ObservedValue {
    /// Treats an empty value as absent.
    pub fn new(attribute: &str, value: &str) -> Self {
        let value = (!value.is_empty()).then(|| value.to_owned());
        Self { attribute: attribute.to_owned(), value }
    }

    /// Joins the values of a multi-valued attribute.
    pub fn from_values(attribute: &str, name: &[u8], values: &[&[u8]]) -> Self {
        let values: Vec<_> = values.iter().copied().map(decode_lossy).collect();
        let value = (!values.is_empty()).then(|| values.join(", "));
        Self { attribute: format!("{attribute} {}", decode_lossy(name)), value }
    }
}

/// A request or connection that a rule is evaluated against.
pub(crate) struct MatchSubject<'a, M> {
    pub(crate) matches: &'a dyn Fn(&MatcherNode<M>) -> bool,
    pub(crate) observe: Observer<'a, M>,
}

/// Returns the value that a matcher inspects. Takes the matcher's validated arguments.
pub(crate) type Observer<'a, M> = &'a dyn Fn(&M, &[Vec<u8>]) -> ObservedValue;

impl RuleMismatch {
    /// Evaluates a rule's matchers. Returns `None` if they match. Parses `text`, the source of
    /// `node`, because matchers do not keep their original arguments.
    pub(crate) fn explain<M: RuleLanguage>(
        text: &str,
        syntax: RuleSyntax,
        node: &MatcherNode<M>,
        subject: &MatchSubject<'_, M>,
    ) -> Option<Self> {
        let tree = M::parse_tree(text, syntax).ok()??;
        let mut mismatch = Self(Vec::new());
        let is_match = mismatch.evaluate(&tree, syntax, node, subject);
        (!is_match).then_some(mismatch)
    }

    /// Evaluates in the same order as a request does. Records failed matchers, unless an
    /// alternative matches.
    fn evaluate<M: RuleLanguage>(
        &mut self,
        tree: &SyntaxTree,
        syntax: RuleSyntax,
        node: &MatcherNode<M>,
        subject: &MatchSubject<'_, M>,
    ) -> bool {
        match (tree, node) {
            (SyntaxTree::Not(inside), node) => self.evaluate(inside, syntax, node, subject),
            (SyntaxTree::Matcher(call), MatcherNode::Leaf { matcher, is_negated, .. }) => {
                let is_match = (subject.matches)(node);
                if !is_match {
                    self.0.push(FailedMatcher {
                        matcher: format_matcher::<M>(call, syntax, *is_negated),
                        observed_value: (subject.observe)(matcher, &call.arguments),
                    });
                }
                is_match
            }
            (SyntaxTree::All(operands) | SyntaxTree::Any(operands), MatcherNode::All(nodes)) => {
                let mut pairs = operands.iter().zip(nodes);
                pairs.all(|(tree, node)| self.evaluate(tree, syntax, node, subject))
            }
            (SyntaxTree::All(operands) | SyntaxTree::Any(operands), MatcherNode::Any(nodes)) => {
                let previous_length = self.0.len();
                let mut pairs = operands.iter().zip(nodes);
                let is_match = pairs.any(|(tree, node)| self.evaluate(tree, syntax, node, subject));
                if is_match {
                    self.0.truncate(previous_length);
                }
                is_match
            }
            _ => {
                debug_assert!(false, "a node must have the same shape as its tree");
                (subject.matches)(node)
            }
        }
    }
}

impl fmt::Display for RuleMismatch {
    /// Groups matchers that inspected the same value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest: Vec<&FailedMatcher> = self.0.iter().collect();
        let mut is_first = true;
        while let Some(first) = rest.first().copied() {
            let (group, others): (Vec<&FailedMatcher>, _) =
                rest.into_iter().partition(|failed| failed.observed_value == first.observed_value);
            rest = others;
            f.write_str(if is_first { "" } else { "; " })?;
            is_first = false;
            let matchers: Vec<&str> = group
                .iter()
                .take(LISTED_MATCHERS_MAX)
                .map(|failed| failed.matcher.as_str())
                .collect();
            f.write_str(&matchers.join(", "))?;
            if let more @ 1.. = group.len() - matchers.len() {
                write!(f, " and {more} more")?;
            }
            let verb = if group.len() == 1 { "does" } else { "do" };
            let attribute = &first.observed_value.attribute;
            match &first.observed_value.value {
                Some(value) => write!(f, " {verb} not match {attribute} {value:?}")?,
                None => write!(f, " {verb} not match: the request has no {attribute}")?,
            }
        }
        Ok(())
    }
}

/// Formats a matcher in rule syntax.
fn format_matcher<M: RuleLanguage>(
    call: &RuleMatcher,
    syntax: RuleSyntax,
    is_negated: bool,
) -> String {
    let arguments: Vec<String> = call
        .arguments
        .iter()
        .map(|argument| match decode_lossy(argument) {
            text if text.contains('`') => format!("{text:?}"),
            text => format!("`{text}`"),
        })
        .collect();
    let sign = if is_negated { "!" } else { "" };
    let matcher = format!("{sign}{}({})", M::declared_name(call, syntax), arguments.join(", "));
    redacted_rule(&matcher).into_owned()
}

/// The maximum number of matchers to list per inspected value.
const LISTED_MATCHERS_MAX: usize = 3;
