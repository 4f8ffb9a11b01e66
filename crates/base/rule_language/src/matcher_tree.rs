//! hot path
//!
//! The compiled matcher tree that requests are evaluated against.

use crate::index_key::{self, IndexKey};
use crate::language::{MatcherDefinition, RuleLanguage};
use crate::matchers::HttpMatcher;
use crate::{RuleSyntax, SyntaxTree, go_text};

/// A tree of matchers. Negation occurs only at the leaves.
pub enum MatcherNode<M = HttpMatcher> {
    Leaf { matcher: M, is_negated: bool, reads_address: bool },
    All(Box<[Self]>),
    Any(Box<[Self]>),
}

impl<M> MatcherNode<M> {
    /// Builds the matchers of a tree.
    ///
    /// # Errors
    /// Returns Traefik's message for an invalid argument, wrapped once for each operator that has
    /// the matcher on its left side.
    pub(crate) fn build(tree: &SyntaxTree, syntax: RuleSyntax) -> Result<Self, String>
    where
        M: RuleLanguage,
    {
        build_node(tree, syntax, false)
    }

    /// Returns `true` if no request matches without the client's address.
    pub(crate) fn requires_address(&self) -> bool {
        match self {
            Self::Leaf { reads_address, .. } => *reads_address,
            Self::All(nodes) => nodes.iter().any(Self::requires_address),
            Self::Any(nodes) => nodes.iter().all(Self::requires_address),
        }
    }

    /// Returns whether the node matches, or `None` if the client's address decides.
    pub(crate) fn matches_without_address(&self, matches: &dyn Fn(&Self) -> bool) -> Option<bool> {
        let (nodes, decisive) = match self {
            Self::Leaf { reads_address, .. } => {
                return (!reads_address).then(|| matches(self));
            }
            Self::All(nodes) => (nodes, false),
            Self::Any(nodes) => (nodes, true),
        };
        let mut outcome = Some(!decisive);
        for node in nodes {
            match node.matches_without_address(matches) {
                Some(value) if value == decisive => return Some(decisive),
                Some(_) => {}
                None => outcome = None,
            }
        }
        outcome
    }
}

impl MatcherNode {
    /// Returns `true` if the node could match this lowercase hostname.
    pub(crate) fn may_match_host(&self, host: &str) -> bool {
        match self {
            Self::Leaf { matcher, is_negated, .. } => matcher
                .condition()
                .matches_host(host)
                .is_none_or(|is_match| is_match != *is_negated),
            Self::All(nodes) => nodes.iter().all(|node| node.may_match_host(host)),
            Self::Any(nodes) => nodes.iter().any(|node| node.may_match_host(host)),
        }
    }

    pub(crate) fn host_substrings(&self) -> Vec<Vec<String>> {
        match self {
            Self::Leaf { is_negated: true, .. } => vec![Vec::new()],
            Self::Leaf { matcher, .. } => matcher.condition().host_substrings(),
            Self::All(nodes) => nodes
                .iter()
                .map(Self::host_substrings)
                .find(|alternatives| !alternatives.iter().any(Vec::is_empty))
                .unwrap_or_else(|| vec![Vec::new()]),
            Self::Any(nodes) => nodes.iter().flat_map(Self::host_substrings).collect(),
        }
    }

    /// Returns index keys. A matching request satisfies at least one.
    pub(crate) fn index_keys(&self) -> Vec<IndexKey> {
        match self {
            Self::Leaf { is_negated: true, .. } => vec![IndexKey::default()],
            Self::Leaf { matcher, .. } => matcher.condition().index_keys(),
            Self::All(nodes) => nodes
                .iter()
                .map(Self::index_keys)
                .reduce(index_key::intersect_keys)
                .unwrap_or_default(),
            Self::Any(nodes) => index_key::union_keys(nodes.iter().flat_map(Self::index_keys)),
        }
    }
}

fn build_node<M: RuleLanguage>(
    tree: &SyntaxTree,
    syntax: RuleSyntax,
    is_negated: bool,
) -> Result<MatcherNode<M>, String> {
    let (operands, is_conjunction) = match tree {
        SyntaxTree::Not(inside) => return build_node(inside, syntax, !is_negated),
        SyntaxTree::Matcher(call) => {
            let definition = M::find_matcher(&call.name, syntax)
                .ok_or_else(|| format!("unsupported function: {}", call.name))?;
            let matcher = build_matcher(definition, &call.arguments)?;
            let reads_address = reads_address(definition.name, &call.arguments);
            return Ok(MatcherNode::Leaf { matcher, is_negated, reads_address });
        }
        // Negation swaps the operators, by De Morgan's laws.
        SyntaxTree::All(operands) => (operands, !is_negated),
        SyntaxTree::Any(operands) => (operands, is_negated),
    };
    let mut nodes = Vec::with_capacity(operands.len());
    for (index, operand) in operands.iter().enumerate() {
        let wrap_count = if M::WRAPS_ERRORS { operands.len() - 1 - index } else { 0 };
        nodes.push(build_node(operand, syntax, is_negated).map_err(|reason| {
            let operator = if is_conjunction { "and" } else { "or" };
            format!("error while adding rule {operator}: ").repeat(wrap_count) + &reason
        })?);
    }
    let nodes = nodes.into_boxed_slice();
    Ok(if is_conjunction { MatcherNode::All(nodes) } else { MatcherNode::Any(nodes) })
}

/// Returns `true` for a matcher that sees another address once a proxy is trusted.
fn reads_address(matcher: &str, arguments: &[Vec<u8>]) -> bool {
    let has_address = |header: &Vec<u8>| {
        header.eq_ignore_ascii_case(b"x-forwarded-for") || header.eq_ignore_ascii_case(b"x-real-ip")
    };
    matches!(matcher, "ClientIP" | "PeerIP")
        || matcher.starts_with("Header") && arguments.iter().any(has_address)
}

fn build_matcher<M: RuleLanguage>(
    definition: &MatcherDefinition<M>,
    arguments: &[Vec<u8>],
) -> Result<M, String> {
    let name = definition.name;
    let wrap_error = |action: &str, reason: String| match M::WRAPS_ERRORS {
        true => format!("error while {action} rule {name}: {reason}"),
        false => reason,
    };
    if arguments.is_empty() {
        return Err(wrap_error("checking", format!("no args for matcher {name}")));
    }
    if arguments.iter().any(Vec::is_empty) {
        let list = go_text::format_list(arguments);
        return Err(wrap_error("checking", format!("empty args for matcher {name}, {list}")));
    }
    let counts = definition.argument_counts;
    if !counts.is_empty() && !counts.contains(&arguments.len()) {
        return Err(wrap_error("adding", M::arity_error(arguments.len(), counts)));
    }
    (definition.build)(arguments).map_err(|reason| wrap_error("adding", reason))
}
