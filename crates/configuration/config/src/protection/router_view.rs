//! The settings that HTTP and TCP routers have in common.

use rule_language::{SyntaxTree, may_test_address};

use crate::decode_dynamic::ConfigObjectKind;
use crate::dynamic::{Configuration, Router, TcpRouter};

/// An HTTP or TCP router. Its references are as written.
#[derive(Clone, Copy, Debug, Default)]
pub struct RouterView<'a> {
    pub is_tcp: bool,
    pub rule: &'a str,
    pub rule_syntax: &'a str,
    /// The effective priority, which defaults to the length of the rule.
    pub priority: i64,
    pub entry_points: &'a [String],
    pub parents: &'a [String],
    pub is_tls: bool,
    /// `None` unless the router terminates TLS.
    pub tls_options: Option<&'a str>,
    pub middlewares: &'a [String],
    pub service: &'a str,
    pub is_unreadable: bool,
}

impl<'a> RouterView<'a> {
    pub fn find(objects: &'a Configuration, kind: ConfigObjectKind, name: &str) -> Option<Self> {
        match kind {
            ConfigObjectKind::Router => Some(objects.http.routers.get(name)?.as_ref().into()),
            ConfigObjectKind::TcpRouter => objects.tcp.routers.get(name).map(Self::from),
            _ => None,
        }
    }

    pub fn has_same_requests(&self, other: &Self) -> bool {
        self.rule == other.rule
            && self.priority == other.priority
            && self.entry_points == other.entry_points
            && self.is_tls == other.is_tls
    }

    /// Returns `false` if `other` excludes clients, by its entry points, its parents or its rule,
    /// that this router may accept.
    pub fn keeps_client_limits_of(&self, other: &Self) -> bool {
        let has_no_more = |own: &[String], allowed: &[String]| {
            allowed.is_empty() || !own.is_empty() && own.iter().all(|name| allowed.contains(name))
        };
        has_no_more(self.entry_points, other.entry_points)
            && has_no_more(self.parents, other.parents)
            && (self.has_same_rule(other) || !other.limits_client_addresses())
    }

    /// Returns `true` if the rule tests the client's address, or may have been meant to.
    pub fn limits_client_addresses(&self) -> bool {
        may_test_address(self.rule)
    }

    /// Spaces, quotes and the case of matchers make no difference.
    fn has_same_rule(&self, other: &Self) -> bool {
        self.rule == other.rule
            || SyntaxTree::parse(self.rule)
                .is_some_and(|own| Some(own) == SyntaxTree::parse(other.rule))
    }
}

impl<'a> From<&'a Router> for RouterView<'a> {
    fn from(router: &'a Router) -> Self {
        Self {
            is_tcp: false,
            rule: &router.rule,
            rule_syntax: &router.rule_syntax,
            priority: effective_priority(router.priority, &router.rule),
            entry_points: &router.entry_points,
            parents: &router.parent_refs,
            is_tls: router.tls.is_some(),
            tls_options: router.tls.as_ref().map(|tls| tls.options.as_str()),
            middlewares: &router.middlewares,
            service: &router.service,
            is_unreadable: router.is_unreadable,
        }
    }
}

impl<'a> From<&'a TcpRouter> for RouterView<'a> {
    fn from(router: &'a TcpRouter) -> Self {
        let terminated = router.tls.as_ref().filter(|tls| !tls.passthrough);
        Self {
            is_tcp: true,
            rule: &router.rule,
            rule_syntax: &router.rule_syntax,
            priority: effective_priority(router.priority, &router.rule),
            entry_points: &router.entry_points,
            parents: &[],
            is_tls: router.tls.is_some(),
            tls_options: terminated.map(|tls| tls.options.as_str()),
            middlewares: &router.middlewares,
            service: &router.service,
            is_unreadable: router.is_unreadable,
        }
    }
}

fn effective_priority(priority: i64, rule: &str) -> i64 {
    if priority == 0 { i64::try_from(rule.len()).unwrap_or(i64::MAX) } else { priority }
}
