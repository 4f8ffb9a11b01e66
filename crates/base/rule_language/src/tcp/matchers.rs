//! Matchers for TCP rules.

use go_compat::go_regex::GoRegex;
use util::IpRange;

use super::TcpConnectionView;
use crate::language::{self, MatcherResult, RuleLanguage, is_accepted_spelling};
use crate::matcher_tree::MatcherNode;
use crate::matchers::client_ip::parse_ranges;
use crate::matchers::compile_regex;
use crate::matchers::v2::template::{Template, TemplateTarget};
use crate::{ObservedValue, RuleSyntax, go_text};

/// The matcher for server names.
pub(super) const HOST_SNI: &str = "HostSNI";
pub(super) const HOST_SNI_REGEXP: &str = "HostSNIRegexp";
/// The ALPN protocol of ACME challenges, which no router may match.
const ACME_TLS_ALPN: &[u8] = b"acme-tls/1";

/// A compiled matcher.
pub(super) enum TcpMatcher {
    Anything,
    /// Lowercase names without a trailing dot. The wildcard in `*.a.b` matches one label.
    ServerName(Box<[ServerNamePattern]>),
    Pattern(Box<[GoRegex]>),
    Client(Box<[IpRange]>),
    Protocol(Box<[Vec<u8>]>),
}

/// A server name pattern.
pub(super) enum ServerNamePattern {
    Any,
    Exact(String),
    /// Any one label under this domain.
    Below(String),
}

type Definition = language::MatcherDefinition<TcpMatcher>;

static V3_DEFINITIONS: [Definition; 4] = [
    Definition { name: HOST_SNI, argument_counts: &[1], build: build_host_sni },
    Definition { name: HOST_SNI_REGEXP, argument_counts: &[1], build: build_sni_regexp },
    Definition { name: "ClientIP", argument_counts: &[1], build: build_client_ip },
    Definition { name: "ALPN", argument_counts: &[1], build: build_alpn },
];

/// In v2, several arguments mean "any of", and patterns have variables.
static V2_DEFINITIONS: [Definition; 4] = [
    Definition { name: HOST_SNI, argument_counts: &[], build: build_host_sni_v2 },
    Definition { name: HOST_SNI_REGEXP, argument_counts: &[], build: build_sni_regexp_v2 },
    Definition { name: "ClientIP", argument_counts: &[], build: build_client_ip_v2 },
    Definition { name: "ALPN", argument_counts: &[], build: build_alpn_v2 },
];

impl RuleLanguage for TcpMatcher {
    fn find_matcher(name: &str, syntax: RuleSyntax) -> Option<&'static Definition> {
        let definitions = match syntax {
            RuleSyntax::V2 => &V2_DEFINITIONS,
            RuleSyntax::V3 => &V3_DEFINITIONS,
        };
        definitions.iter().find(|definition| is_accepted_spelling(name, definition.name))
    }

    fn arity_error(got: usize, expected: &[usize]) -> String {
        let expected = expected.first().copied().unwrap_or_default();
        format!("unexpected number of parameters; got {got}, expected {expected}")
    }

    const WRAPS_ERRORS: bool = false;
}

impl MatcherNode<TcpMatcher> {
    pub(super) fn matches(&self, connection: &TcpConnectionView<'_>) -> bool {
        match self {
            Self::Leaf { matcher, is_negated, .. } => matcher.matches(connection) != *is_negated,
            Self::All(nodes) => nodes.iter().all(|node| node.matches(connection)),
            Self::Any(nodes) => nodes.iter().any(|node| node.matches(connection)),
        }
    }
}

impl TcpMatcher {
    fn matches(&self, connection: &TcpConnectionView<'_>) -> bool {
        match self {
            Self::Anything => true,
            Self::ServerName(names) => {
                names.iter().any(|name| name.matches(connection.server_name))
            }
            Self::Pattern(patterns) => {
                patterns.iter().any(|pattern| pattern.is_match(connection.server_name))
            }
            Self::Client(ranges) => ranges.iter().any(|range| range.contains(connection.client)),
            Self::Protocol(expected) => expected
                .iter()
                .any(|expected| connection.alpn_protocols.contains(&expected.as_slice())),
        }
    }

    /// Returns the value that the matcher inspects, to explain a mismatch.
    pub(super) fn observe(&self, connection: &TcpConnectionView<'_>) -> ObservedValue {
        match self {
            Self::Anything | Self::ServerName(_) | Self::Pattern(_) => {
                ObservedValue::new("server name", connection.server_name)
            }
            Self::Client(_) => ObservedValue::new("client address", &connection.client.to_string()),
            Self::Protocol(_) => {
                let names = connection.alpn_protocols.iter().map(|it| go_text::decode_lossy(it));
                ObservedValue::new("protocol", &Vec::from_iter(names).join(", "))
            }
        }
    }
}

impl ServerNamePattern {
    fn new(text: &str) -> Self {
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        match name.strip_prefix("*.") {
            _ if name == "*" => Self::Any,
            Some(parent) => Self::Below(parent.to_owned()),
            None => Self::Exact(name),
        }
    }

    /// Never matches a connection without SNI.
    fn matches(&self, server_name: &str) -> bool {
        let server_name = server_name.trim_end_matches('.');
        !server_name.is_empty()
            && match self {
                Self::Any => true,
                Self::Exact(name) => name == server_name,
                Self::Below(parent) => {
                    server_name.split_once('.').is_some_and(|(_, rest)| rest == parent)
                }
            }
    }
}

/// Rejects names that no client can send.
fn check_name(argument: &[u8]) -> Result<&str, ()> {
    let text = std::str::from_utf8(argument).map_err(|_| ())?;
    let name = text.strip_prefix("*.").unwrap_or(text);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-:".contains(&byte);
    (text == "*" || (!name.is_empty() && name.bytes().all(is_allowed))).then_some(text).ok_or(())
}

fn build_host_sni(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    let name = check_name(&arguments[0]).map_err(|()| {
        let quoted = go_text::quote(&arguments[0]);
        format!("invalid value for HostSNI matcher, {quoted} is not a valid hostname")
    })?;
    if name == "*" {
        return Ok(TcpMatcher::Anything);
    }
    Ok(TcpMatcher::ServerName([ServerNamePattern::new(name)].into()))
}

fn build_host_sni_v2(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    let names: Result<Box<[ServerNamePattern]>, String> = arguments
        .iter()
        .map(|argument| {
            check_name(argument).map(ServerNamePattern::new).map_err(|()| {
                let quoted = go_text::quote(argument);
                format!(
                    "invalid value for \"HostSNI\" matcher, {quoted} is not a valid hostname or IP"
                )
            })
        })
        .collect();
    let names = names?;
    // A leading `*` also matches connections without SNI.
    let is_anything = matches!(names.first(), Some(ServerNamePattern::Any));
    Ok(if is_anything { TcpMatcher::Anything } else { TcpMatcher::ServerName(names) })
}

fn build_sni_regexp(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    let pattern = &arguments[0];
    if !pattern.is_ascii() {
        let quoted = go_text::quote(pattern);
        return Err(format!(
            "invalid value for HostSNIRegexp matcher, {quoted} is not a valid hostname"
        ));
    }
    let regex = compile_regex(pattern)
        .map_err(|reason| format!("compiling HostSNIRegexp matcher: {reason}"))?;
    Ok(TcpMatcher::Pattern([regex].into()))
}

fn build_sni_regexp_v2(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    let compile = |template: &Vec<u8>| {
        let compiled = Template::parse(template).and_then(|it| it.compile(TemplateTarget::Host));
        compiled.map_err(|reason| {
            let quoted = go_text::quote(template);
            format!(
                "invalid pattern value for \"HostSNIRegexp\" matcher, {quoted} is not a valid \
                 pattern: {reason}"
            )
        })
    };
    Ok(TcpMatcher::Pattern(arguments.iter().map(compile).collect::<Result<_, _>>()?))
}

fn build_client_ip(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    let ranges = parse_ranges(arguments);
    ranges
        .map(TcpMatcher::Client)
        .map_err(|reason| format!("initializing IP checker for ClientIP matcher: {reason}"))
}

fn build_client_ip_v2(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    let ranges = parse_ranges(arguments);
    ranges.map(TcpMatcher::Client).map_err(|reason| {
        format!("could not initialize IP Checker for \"ClientIP\" matcher: {reason}")
    })
}

fn build_alpn(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    if arguments[0] == ACME_TLS_ALPN {
        return Err("invalid protocol value for ALPN matcher, \"acme-tls/1\" is not allowed".into());
    }
    Ok(TcpMatcher::Protocol(arguments.into()))
}

fn build_alpn_v2(arguments: &[Vec<u8>]) -> MatcherResult<TcpMatcher> {
    if arguments.iter().any(|argument| argument == ACME_TLS_ALPN) {
        return Err(
            "invalid protocol value for \"ALPN\" matcher, \"acme-tls/1\" is not allowed".into()
        );
    }
    Ok(TcpMatcher::Protocol(arguments.into()))
}
