//! Traefik's rule language: which requests a router takes.
//!
//! A rule is an expression in Go's notation ([`go_expression`]), evaluated to a tree of known
//! functions ([`tree`]), compiled to matchers ([`node`], [`matchers`]). Errors read like Traefik's,
//! byte for byte, because people search for them. What a rule says of host and path is also given
//! as [`key`]s, so that an index can leave out rules that cannot match. Nothing here knows routers,
//! priorities among them or services.

mod connections;
mod examples;
mod faults;
pub(crate) mod key;
mod language;
mod matchers;
mod node;
pub(crate) mod normal_form;
mod refusal;
mod term;
mod tree;
mod view;

pub use self::connections::{ConnectionRule, Hello, RuleFault};
pub use self::examples::{Example, Values};
pub use self::faults::{Fault, FaultKind};
pub use self::normal_form::Beginning;
pub use self::refusal::Refusal;
pub use self::view::View;

use std::sync::{Arc, OnceLock};

use config::go_expression::{self, text as go_text};

use self::faults::Verdict;
use self::key::Key;
use self::node::Node;
use self::tree::Tree;

/// The two rule languages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Syntax {
    /// Traefik 2's matchers, kept for migration: several arguments, `{name:pattern}` templates.
    V2,
    #[default]
    V3,
}

impl Syntax {
    /// Reads `ruleSyntax`; as in Traefik, whatever is not `v2` is v3.
    pub fn from_name(name: &str) -> Self {
        if name == "v2" { Self::V2 } else { Self::V3 }
    }
}

/// A rule, parsed and ready to be asked.
pub struct Rule {
    text: Arc<str>,
    syntax: Syntax,
    node: Node,
    hosts: Box<[String]>,
    keys: Box<[Key]>,
    /// Advice asks after each change, and a rule lives as long as its router.
    verdict: OnceLock<Verdict>,
}

impl Rule {
    /// Parses a rule.
    ///
    /// # Errors
    /// Traefik's whole sentence, such as ``error while parsing rule Foo(`/x`): parsing rule
    /// Foo(`/x`): unsupported function: Foo``.
    pub fn parse(text: &str, syntax: Syntax) -> Result<Self, String> {
        Self::parse_part(text, syntax)
            .map_err(|reason| format!("error while parsing rule {text}: {reason}"))
    }

    fn parse_part(text: &str, syntax: Syntax) -> Result<Self, String> {
        let tree = parse_tree(text, syntax)?;
        let node = Node::build(&tree).map_err(|reason| format!("adding rule {text}: {reason}"))?;
        let mut hosts = Vec::new();
        tree.collect("Host", &mut hosts);
        let keys = node.keys().into();
        Ok(Self {
            text: text.into(),
            syntax,
            node,
            hosts: hosts.into(),
            keys,
            verdict: OnceLock::new(),
        })
    }

    /// Tells whether the rule takes a request.
    pub fn matches(&self, view: &View<'_>) -> bool {
        self.node.matches(view)
    }

    /// Says why the rule does not take a request; `None`: it does. The same matchers are asked as by
    /// [`Self::matches`]. Parses the rule again, since their arguments are not kept as they were.
    pub fn refusal(&self, view: &View<'_>) -> Option<Refusal> {
        let tree = parse_tree(&self.text, self.syntax).ok()?;
        Refusal::of(&tree, &self.node, view)
    }

    /// Tells whether the rule could take a request for the same host: a cheap look that finds the
    /// routers among thousands which a request may have been meant for.
    pub fn is_about_host(&self, view: &View<'_>) -> bool {
        let host = view.host().trim_end_matches('.');
        self.keys.iter().any(|key| key.host.admits(host))
    }

    /// Tells whether the rule could take a request for a host, a name in lower case, as far as the name tells.
    pub fn may_take_host(&self, host: &str) -> bool {
        self.node.may_take_host(host)
    }

    /// All arguments of `Host`, in lower case, also under `!` and `||`: the names for which Traefik
    /// chooses TLS options and asks for certificates.
    pub fn hosts(&self) -> &[String] {
        &self.hosts
    }

    /// The hosts that the rule asks for, in the order in which they are written: the names for which Traefik
    /// orders a certificate. Those under `!` are not among them.
    pub fn certificate_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        if let Ok(tree) = parse_tree(&self.text, self.syntax) {
            tree.collect_wanted("Host", false, &mut names);
        }
        names
    }

    /// The rule as the user wrote it.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn shared_text(&self) -> Arc<str> {
        Arc::clone(&self.text)
    }

    /// The language that the rule is written in.
    pub fn syntax(&self) -> Syntax {
        self.syntax
    }

    /// What a request must have for this rule to match; see [`Key`].
    pub(crate) fn keys(&self) -> &[Key] {
        &self.keys
    }
}

fn parse_tree(text: &str, syntax: Syntax) -> Result<Tree, String> {
    let value = go_expression::parse(text)
        .and_then(|expression| tree::evaluate(&expression, syntax))
        .map_err(|reason| format!("parsing rule {text}: {reason}"))?;
    match value {
        tree::Value::Tree(tree) => Ok(tree),
        _ => Err("obtaining build tree".to_owned()),
    }
}

impl std::fmt::Debug for Rule {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Rule({})", self.text)
    }
}

/// The priority of a router that sets none: the rule's length in bytes, so that
/// ``PathPrefix(`/`)`` (15) goes before ``Path(`/empty`)`` (14).
pub fn default_priority(rule_text: &str) -> i64 {
    i64::try_from(rule_text.len()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
