//! TCP router rules, which match connections on what is known before decryption.

mod matchers;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use self::matchers::TcpMatcher;
use crate::language::RuleLanguage;
use crate::lint::{MatcherLint, detect_v2_syntax, may_use_v2_syntax};
use crate::matcher_tree::MatcherNode;
use crate::mismatch::MatchSubject;
use crate::syntax_tree::lowercase_arguments;
use crate::{RuleMismatch, RuleSyntax, SyntaxTree};

/// The connection attributes available before decryption.
#[derive(Clone, Debug)]
pub struct TcpConnectionView<'a> {
    pub client: IpAddr,
    /// The SNI server name in lowercase, or empty if there is none.
    pub server_name: &'a str,
    /// The ALPN protocols that the client offers.
    pub alpn_protocols: Vec<&'a [u8]>,
}

/// A parsed TCP rule.
pub struct ConnectionRule {
    text: Box<str>,
    syntax: RuleSyntax,
    root: MatcherNode<TcpMatcher>,
    server_names: Box<[String]>,
    is_catch_all: bool,
}

/// A rule error, with Traefik's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TcpRuleError {
    /// The rule is not an expression of known functions. The message does not include the rule.
    Expression(String),
    /// A matcher has invalid arguments.
    Argument { server_names: Vec<String>, reason: String },
}

impl ConnectionRule {
    /// Parses a rule.
    ///
    /// # Errors
    /// Fails if the rule is invalid.
    pub fn parse(text: &str, syntax: RuleSyntax) -> Result<Self, TcpRuleError> {
        let tree = parse_tree(text, syntax).map_err(TcpRuleError::Expression)?;
        let server_names = lowercase_arguments(&tree.matchers(), matchers::HOST_SNI);
        let node = match MatcherNode::build(&tree, syntax) {
            Ok(node) => node,
            Err(reason) => return Err(TcpRuleError::Argument { server_names, reason }),
        };
        let is_catch_all = matches!(&tree, SyntaxTree::Matcher(call)
            if call.name.eq_ignore_ascii_case(matchers::HOST_SNI) && call.arguments == [b"*"]);
        Ok(Self {
            text: text.into(),
            syntax,
            root: node,
            server_names: server_names.into(),
            is_catch_all,
        })
    }

    /// Returns `true` if TCP rules have a matcher with this name.
    pub fn has_matcher(name: &str, syntax: RuleSyntax) -> bool {
        TcpMatcher::find_matcher(name, syntax).is_some()
    }

    /// Returns the rule's source text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns `true` if the rule matches the connection.
    #[inline]
    pub fn matches(&self, connection: &TcpConnectionView<'_>) -> bool {
        self.root.matches(connection)
    }

    /// Returns `true` if the client's address decides whether the rule matches.
    pub fn depends_on_address(&self, view: &TcpConnectionView<'_>) -> bool {
        self.root.matches_without_address(&|node| node.matches(view)).is_none()
    }

    /// Explains why the rule does not match a connection, or returns `None` if it does.
    pub fn explain_mismatch(&self, connection: &TcpConnectionView<'_>) -> Option<RuleMismatch> {
        let subject = MatchSubject::<TcpMatcher> {
            matches: &|node| node.matches(connection),
            observe: &|matcher, _| matcher.observe(connection),
        };
        RuleMismatch::explain(&self.text, self.syntax, &self.root, &subject)
    }

    /// Returns all `HostSNI` arguments in lowercase, including those under `!` and `||`.
    pub fn server_names(&self) -> &[String] {
        &self.server_names
    }

    /// Returns the non-negated server names in source order. Traefik orders a certificate for these
    /// names.
    pub fn certificate_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        if let Ok(tree) = parse_tree(&self.text, self.syntax) {
            names = lowercase_arguments(&tree.positive_matchers(), matchers::HOST_SNI);
        }
        names.retain(|name| name != "*");
        names
    }

    /// Finds patterns that were written for the v2 syntax.
    pub fn lints(&self) -> Vec<MatcherLint> {
        let mut patterns: Vec<String> = Vec::new();
        if self.syntax == RuleSyntax::V3
            && may_use_v2_syntax(&self.text)
            && let Ok(tree) = parse_tree(&self.text, self.syntax)
        {
            patterns = lowercase_arguments(&tree.matchers(), matchers::HOST_SNI_REGEXP);
        }
        let lint = |pattern: String| {
            let matcher = format!("HostSNIRegexp(`{pattern}`)");
            Some(MatcherLint {
                matcher,
                kind: detect_v2_syntax("HostSNIRegexp", &[pattern.into_bytes()])?,
            })
        };
        patterns.into_iter().filter_map(lint).collect()
    }

    /// Returns `true` if the rule is exactly ``HostSNI(`*`)``, the catch-all that other routers
    /// precede.
    #[inline]
    pub fn is_catch_all(&self) -> bool {
        self.is_catch_all
    }
}

fn parse_tree(text: &str, syntax: RuleSyntax) -> Result<SyntaxTree, String> {
    TcpMatcher::parse_tree(text, syntax)?.ok_or_else(|| format!("error while parsing rule {text}"))
}
