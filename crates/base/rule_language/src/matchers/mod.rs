//! HTTP rule matchers. Each has its own file, a definition and a variant of [`HttpMatcher`].
//!
//! A matcher validates its arguments when it is built, so evaluation cannot fail. It knows no
//! request: `routing` passes it the attribute that it tests.

mod authority_regexp;
pub(super) mod client_ip;
mod header;
mod header_regexp;
mod host;
mod host_regexp;
mod method;
mod path;
mod path_prefix;
mod path_regexp;
mod peer_ip;
mod query;
mod query_regexp;
mod uri_regexp;
pub(super) mod v2;

use go_compat::go_regex::GoRegex;

use crate::index_key::{HostKey, IndexKey, PathKey};
use crate::language::{self, RuleLanguage, is_accepted_spelling};
use crate::symbolic_condition::Term;
use crate::{RuleSyntax, go_text};

/// The matchers of the v3 syntax.
const DEFINITIONS: &[&Definition] = &[
    &authority_regexp::DEFINITION,
    &client_ip::DEFINITION,
    &header::DEFINITION,
    &header_regexp::DEFINITION,
    &host::DEFINITION,
    &host_regexp::DEFINITION,
    &method::DEFINITION,
    &path::DEFINITION,
    &path_prefix::DEFINITION,
    &path_regexp::DEFINITION,
    &peer_ip::DEFINITION,
    &query::DEFINITION,
    &query_regexp::DEFINITION,
    &uri_regexp::DEFINITION,
];

/// A compiled matcher. Large ones are boxed, because every rule has several.
pub enum HttpMatcher {
    /// ``Host(`*`)``.
    AnyHost,
    AuthorityRegexp(Box<authority_regexp::AuthorityRegexp>),
    ClientIp(client_ip::ClientIp),
    Header(Box<header::Header>),
    HeaderRegexp(Box<header_regexp::HeaderRegexp>),
    Host(host::Host),
    HostRegexp(Box<host_regexp::HostRegexp>),
    Methods(method::Methods),
    Path(path::Path),
    PathPrefix(path_prefix::PathPrefix),
    PathRegexp(Box<path_regexp::PathRegexp>),
    PeerIp(peer_ip::PeerIp),
    Query(Box<query::Query>),
    QueryRegexp(Box<query_regexp::QueryRegexp>),
    UriRegexp(Box<uri_regexp::UriRegexp>),
    V2Headers(Box<[v2::headers::HeaderLiteral]>),
    V2HeadersRegexp(Box<[v2::headers_regexp::HeaderPattern]>),
    V2HostRegexp(v2::host_regexp::HostRegexp),
    V2Hosts(v2::host::Hosts),
    V2Paths(v2::path::Paths),
    V2Query(Box<[v2::query::Parameter]>),
}

impl HttpMatcher {
    /// Returns the matcher's condition as a disjunction of terms.
    pub fn terms(&self) -> Vec<Term<'_>> {
        self.condition().terms()
    }

    pub(crate) fn condition(&self) -> &dyn MatcherCondition {
        match self {
            Self::AnyHost => &host::Anything,
            Self::ClientIp(matcher) => matcher,
            Self::Header(matcher) => &**matcher,
            Self::HeaderRegexp(matcher) => &**matcher,
            Self::Host(matcher) => matcher,
            Self::HostRegexp(matcher) => &**matcher,
            Self::Methods(matcher) => matcher,
            Self::Path(matcher) => matcher,
            Self::PathPrefix(matcher) => matcher,
            Self::PathRegexp(matcher) => &**matcher,
            Self::Query(matcher) => &**matcher,
            Self::QueryRegexp(matcher) => &**matcher,
            Self::V2HostRegexp(matcher) => matcher,
            Self::V2Hosts(matcher) => matcher,
            Self::V2Paths(matcher) => matcher,
            Self::AuthorityRegexp(_)
            | Self::PeerIp(_)
            | Self::UriRegexp(_)
            | Self::V2Headers(_)
            | Self::V2HeadersRegexp(_)
            | Self::V2Query(_) => &Opaque,
        }
    }
}

/// What is known about a matcher without a request.
pub(crate) trait MatcherCondition {
    /// Returns index keys. A matching request satisfies at least one.
    fn index_keys(&self) -> Vec<IndexKey> {
        vec![IndexKey::default()]
    }

    /// Returns the paths and prefixes that it compares as plain text.
    fn literal_paths(&self) -> Vec<PathKey> {
        Vec::new()
    }

    /// Returns alternatives. A matching ASCII hostname contains all the strings of one of them.
    fn host_substrings(&self) -> Vec<Vec<String>> {
        let substrings = |key: IndexKey| match key.host {
            HostKey::Any => Vec::new(),
            HostKey::Exact(name) | HostKey::Wildcard(name) => vec![name.to_string()],
        };
        self.index_keys().into_iter().map(substrings).collect()
    }

    /// Returns whether this lowercase hostname matches, or `None` if the matcher does not test the
    /// host.
    fn matches_host(&self, _host: &str) -> Option<bool> {
        None
    }

    /// Returns the matcher's condition as a disjunction of terms. Used off the request path, to
    /// compare rules.
    fn terms(&self) -> Vec<Term<'_>> {
        vec![Term::Other]
    }
}

/// The signature and constructor of a matcher.
pub(super) type Definition = language::MatcherDefinition<HttpMatcher>;

/// The condition of a matcher that cannot be analyzed.
struct Opaque;

impl MatcherCondition for Opaque {}

impl RuleLanguage for HttpMatcher {
    fn find_matcher(name: &str, syntax: RuleSyntax) -> Option<&'static Definition> {
        let definitions = match syntax {
            RuleSyntax::V2 => v2::DEFINITIONS,
            RuleSyntax::V3 => DEFINITIONS,
        };
        definitions.iter().copied().find(|definition| is_accepted_spelling(name, definition.name))
    }

    fn arity_error(got: usize, expected: &[usize]) -> String {
        let expected: Vec<_> = expected.iter().map(usize::to_string).collect();
        let expected = go_text::format_list(&expected);
        format!("unexpected number of parameters; got {got}, expected one of {expected}")
    }

    const WRAPS_ERRORS: bool = true;
}

/// Compiles a regex argument.
pub(super) fn compile_regex(pattern: &[u8]) -> Result<GoRegex, String> {
    match std::str::from_utf8(pattern) {
        Ok(pattern) => GoRegex::new(pattern),
        Err(_) => Err(format!(
            "error parsing regexp: invalid UTF-8: `{}`",
            String::from_utf8_lossy(pattern)
        )),
    }
}

/// Rejects non-ASCII arguments, which no request hostname can match.
fn require_ascii<'a>(argument: &'a [u8], matcher: &str) -> Result<&'a str, String> {
    let text = std::str::from_utf8(argument).ok().filter(|text| text.is_ascii());
    text.ok_or_else(|| {
        format!(
            "invalid value {} for {matcher} matcher, non-ASCII characters are not allowed",
            go_text::quote(argument)
        )
    })
}
