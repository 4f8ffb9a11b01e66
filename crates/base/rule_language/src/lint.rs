//! Lints for matchers that are syntactically valid but do not do what they appear to.

use crate::index_key::{IndexKey, PathKey};
use crate::language::RuleLanguage;
use crate::matcher_tree::MatcherNode;
use crate::matchers::HttpMatcher;
use crate::normal_form::{Clause, NormalForm};
use crate::symbolic_condition::Term;
use crate::{Rule, RuleSyntax};

/// A matcher that cannot work as intended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MatcherLint {
    /// The matcher in rule syntax, such as ``Host(`a:80`)``.
    pub matcher: String,
    pub kind: MatcherLintKind,
}

/// The kind of problem with a matcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MatcherLintKind {
    /// It matches no request, for the given reason.
    NeverMatches(&'static str),
    /// It has a `{name:pattern}` variable, which only the v2 syntax supports.
    Template,
    /// It is ``Query(`name=value`)``, which only the v2 syntax splits.
    QueryPair,
    /// It is `HostRegexp` with a plain hostname, which the v2 syntax matches exactly.
    HostnameAsRegex,
}

/// The cached analysis of a rule.
#[derive(Clone, Copy)]
pub(crate) struct RuleAnalysis {
    is_lint_free: bool,
    keys_match_clauses: bool,
}

impl Rule {
    /// Returns `true` if the rule has no lint findings and may match a request.
    pub fn is_lint_free(&self) -> bool {
        self.analysis().is_lint_free
    }

    /// Returns `true` if each key corresponds to a clause of the rule's normal form.
    pub fn keys_match_clauses(&self) -> bool {
        self.analysis().keys_match_clauses
    }

    fn analysis(&self) -> RuleAnalysis {
        *self.analysis.get_or_init(|| {
            let form = NormalForm::new(self);
            let matches_clause = |key: &IndexKey| {
                let mut others = form.clauses().into_iter().flatten().map(Clause::index_key);
                // Every path begins with a slash.
                let any = |path: &PathKey| {
                    matches!(path, PathKey::Prefix(path) if **path == *b"/")
                        || *path == PathKey::Any
                };
                others.any(|other| {
                    other.host == key.host
                        && (other.path == key.path || any(&other.path) && any(&key.path))
                })
            };
            RuleAnalysis {
                is_lint_free: !form.is_empty() && self.lints().is_empty(),
                keys_match_clauses: self.index_keys.len() <= KEYS_MAX
                    && self.index_keys.iter().all(matches_clause),
            }
        })
    }

    /// Returns `true` if the rule provably never matches. Ignores `OPTIONS *` and hosts with a
    /// trailing dot.
    pub fn never_matches(&self) -> bool {
        NormalForm::new(self).is_empty()
    }

    /// Finds matchers that cannot work as intended. Makes a second pass only over rules that may
    /// have one.
    pub fn lints(&self) -> Vec<MatcherLint> {
        let mut reasons = Vec::new();
        collect_never_match_reasons(&self.root, &mut reasons);
        let may_be_v2 = self.syntax == RuleSyntax::V3 && may_use_v2_syntax(&self.text);
        if !may_be_v2 && reasons.iter().all(Option::is_none) {
            return Vec::new();
        }
        // Matchers do not keep their source text.
        let Ok(Some(tree)) = HttpMatcher::parse_tree(&self.text, self.syntax) else {
            return Vec::new();
        };
        let lints = tree.matchers().into_iter().zip(reasons).filter_map(|(call, reason)| {
            let (name, arguments) =
                (HttpMatcher::declared_name(call, self.syntax), &call.arguments);
            let v2_lint = detect_v2_syntax(name, arguments).filter(|_| may_be_v2);
            let kind = v2_lint.or(reason.map(MatcherLintKind::NeverMatches))?;
            let arguments: Vec<String> = arguments
                .iter()
                .map(|argument| format!("`{}`", String::from_utf8_lossy(argument)))
                .collect();
            Some(MatcherLint { matcher: format!("{name}({})", arguments.join(", ")), kind })
        });
        lints.collect()
    }
}

/// Bounds the pairwise comparison of keys and clauses.
const KEYS_MAX: usize = 16;

/// Collects, for each matcher in rule order, the reason why it cannot match, if any.
fn collect_never_match_reasons(node: &MatcherNode, reasons: &mut Vec<Option<&'static str>>) {
    match node {
        MatcherNode::Leaf { matcher, .. } => reasons.push(never_matches_reason(matcher)),
        MatcherNode::All(nodes) | MatcherNode::Any(nodes) => {
            nodes.iter().for_each(|node| collect_never_match_reasons(node, reasons));
        }
    }
}

fn never_matches_reason(matcher: &HttpMatcher) -> Option<&'static str> {
    let reasons: Option<Vec<&'static str>> = matcher
        .terms()
        .iter()
        .map(|term| if let Term::Nothing(reason) = term { Some(*reason) } else { None })
        .collect();
    reasons?.first().copied()
}

/// Returns `false` if no matcher of a rule can have a [`detect_v2_syntax`].
pub(crate) fn may_use_v2_syntax(rule: &str) -> bool {
    rule.contains(['{', '=']) || rule.contains("egexp") || rule.contains("EGEXP")
}

/// Detects an HTTP or TCP matcher that is valid in both syntaxes, but was written for v2.
pub(crate) fn detect_v2_syntax(name: &str, arguments: &[Vec<u8>]) -> Option<MatcherLintKind> {
    let first = arguments.first()?;
    if matches!(name, "Query" | "QueryRegexp") && first.contains(&b'=') {
        return Some(MatcherLintKind::QueryPair);
    }
    if arguments.iter().any(|argument| has_variable(&String::from_utf8_lossy(argument))) {
        return Some(MatcherLintKind::Template);
    }
    let is_label = |label: &[u8]| {
        !label.is_empty() && label.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
    };
    let is_hostname = first.contains(&b'.') && first.split(|byte| *byte == b'.').all(is_label);
    (matches!(name, "HostRegexp" | "HostSNIRegexp") && is_hostname)
        .then_some(MatcherLintKind::HostnameAsRegex)
}

/// Returns `true` if the string contains `{name}` or `{name:pattern}`. In a v3 regex, a brace
/// starts a repetition count or is a literal, which is never intended around a name.
fn has_variable(text: &str) -> bool {
    text.split('{').skip(1).any(|inside| {
        let name = inside.split([':', '}']).next().unwrap_or_default();
        let is_closed = inside.len() > name.len();
        let has_pattern = inside[name.len()..].starts_with(':');
        is_closed
            && name.chars().next().is_some_and(|first| has_pattern || first.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects these faults as `matcher: reason`, and whether the whole rule never matches.
    fn check(rule: &str, never_matches: bool, expected: &[&str]) {
        let rule = Rule::parse(rule, RuleSyntax::V3).expect("a good rule");
        let faults = rule.lints().into_iter().map(|fault| match fault.kind {
            MatcherLintKind::NeverMatches(reason) => format!("{}: {reason}", fault.matcher),
            MatcherLintKind::Template => format!("{}: template", fault.matcher),
            kind => format!("{}: {kind:?}", fault.matcher),
        });
        assert_eq!(faults.collect::<Vec<_>>(), expected, "{rule:?}");
        assert_eq!(rule.never_matches(), never_matches, "{rule:?}");
    }

    #[test]
    fn valid_rules_have_no_warnings() {
        check("Host(`a.example`) && PathPrefix(`/api`)", false, &[]);
        check("HostRegexp(`^[a-z]{3}\\.example$`)", false, &[]);
        check("Host(`::1`) || Host(`*.a.example`) || Host(`*`)", false, &[]);
        check("Path(`/a%2Fb`) || Path(`/é b`) || PathPrefix(`/a%2`)", false, &[]);
        check("PathRegexp(`/v[0-9]{1,2}/`)", false, &[]);
        check("Header(`X-A`, `b`) && Method(`get`)", false, &[]);
    }

    #[test]
    fn unmatchable_hosts_are_reported() {
        check(
            "Host(`a:80`)",
            true,
            &["Host(`a:80`): hosts are compared without their port; remove it"],
        );
        check(
            "Host(`http://a`)",
            true,
            &["Host(`http://a`): remove the scheme and path from the host"],
        );
        check(
            "Host(`a`) || Host(`b, c`)",
            false,
            &["Host(`b, c`): Host takes one name; for several, write Host(`a`) || Host(`b`)"],
        );
        check(
            "Host(`a.*.b`)",
            true,
            &["Host(`a.*.b`): a wildcard must be the whole first label, as in *.example.org"],
        );
        check(
            "HostRegexp(`^[A-Z]+$`)",
            true,
            &["HostRegexp(`^[A-Z]+$`): no valid hostname can match; hostnames are compared in \
                 lowercase"],
        );
    }

    #[test]
    fn unmatchable_paths_are_reported() {
        check(
            "Path(`/a?b=c`)",
            true,
            &["Path(`/a?b=c`): a path never contains \"?\" or \"#\"; use Query to match the \
                 query string"],
        );
        check(
            "Path(`/a%20b`)",
            true,
            &["Path(`/a%20b`): paths are compared after decoding; write the character itself"],
        );
        check(
            "Path(`/a%2fb`)",
            true,
            &["Path(`/a%2fb`): write percent escapes in uppercase, as in %2F"],
        );
        check("PathRegexp(`^api/`)", true, &["PathRegexp(`^api/`): paths start with a slash"]);
    }

    #[test]
    fn v2_placeholders_in_v3_rules_are_reported() {
        check(
            "HostRegexp(`{sub:[a-z]+}.example`)",
            true,
            &["HostRegexp(`{sub:[a-z]+}.example`): template"],
        );
        check("PathPrefix(`/users/{id}`)", false, &["PathPrefix(`/users/{id}`): template"]);
        check("PathPrefix(`/a/{1:[a-z]+}`)", false, &["PathPrefix(`/a/{1:[a-z]+}`): template"]);
    }

    #[test]
    fn v2_style_query_and_host_regexp_arguments_warn_in_v3_rules() {
        check("Query(`a=b`)", false, &["Query(`a=b`): QueryPair"]);
        check("Path(`/`) && !query(`a={b}`, `c=d`)", false, &["Query(`a={b}`, `c=d`): QueryPair"]);
        check("HOSTREGEXP(`a.example`)", false, &["HostRegexp(`a.example`): HostnameAsRegex"]);
        check(
            "Query(`a`, `b=c`) || HostRegexp(`.example`) || HostRegexp(`^a.example$`)",
            false,
            &[],
        );
        let v2 = Rule::parse("Query(`a=b`) && HostRegexp(`a.example`)", RuleSyntax::V2);
        assert_eq!(v2.expect("a good rule").lints(), []);
    }

    #[test]
    fn contradictory_matchers_are_reported() {
        check("Host(`a`) && Host(`b`)", true, &[]);
        check("Path(`/a`) && PathPrefix(`/b`)", true, &[]);
        check("Host(`a`) && !Host(`a`)", true, &[]);
        check("Method(`GET`) && Method(`POST`)", true, &[]);
        check("PathPrefix(`/a/b`) && !PathPrefix(`/a`)", true, &[]);
        check("ClientIP(`10.0.0.0/8`) && ClientIP(`192.168.0.0/16`)", true, &[]);
        check("Header(`X`, `a`) && Header(`X`, `b`)", false, &[]);
        check("!Host(`a`) && !Host(`b`)", false, &[]);
    }
}
