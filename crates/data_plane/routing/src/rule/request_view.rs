//! hot path
//!
//! The view of a request that matchers use. One view serves many rules, so expensive values are
//! computed lazily and cached.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::net::IpAddr;

use exchange::{ClientConnectionInfo, Request};
use go_compat::go_expression::go_string as go_text;
use http::HeaderName;
use rule_language::symbolic_condition::is_reserved;
use util::percent;

/// The request as matchers see it.
pub struct RequestView<'a> {
    request: &'a Request,
    connection: &'a ClientConnectionInfo,
    routing_path: OnceCell<RoutingPath<'a>>,
    query_parameters: OnceCell<Vec<Parameter<'a>>>,
    /// Splits the query besides `&`. `None` stands for the parameters of both readings.
    query_separator: Option<u8>,
}

type Parameter<'a> = (Cow<'a, [u8]>, Cow<'a, [u8]>);

enum RoutingPath<'a> {
    /// The original path, which has no escapes.
    Same(&'a str),
    Decoded(String),
    /// Decoded bytes that are not valid UTF-8, and a lossy string for regexes.
    Bytes(Vec<u8>, String),
}

impl RoutingPath<'_> {
    fn from_bytes(path: Vec<u8>) -> Self {
        match String::from_utf8(path) {
            Ok(path) => Self::Decoded(path),
            Err(error) => {
                let bytes = error.into_bytes();
                let text = go_text::decode_lossy(&bytes).into_owned();
                Self::Bytes(bytes, text)
            }
        }
    }
}

impl<'a> RequestView<'a> {
    /// Creates a view of a request.
    pub fn new(request: &'a Request, connection: &'a ClientConnectionInfo) -> Self {
        Self {
            request,
            connection,
            routing_path: OnceCell::new(),
            query_parameters: OnceCell::new(),
            query_separator: None,
        }
    }

    /// Returns a view of the same request with another routing path.
    pub(crate) fn with_path<'b>(&self, path: Vec<u8>) -> RequestView<'b>
    where
        'a: 'b,
    {
        let routing_path = OnceCell::from(RoutingPath::from_bytes(path));
        let query_separator = self.query_separator;
        RequestView {
            routing_path,
            query_separator,
            ..RequestView::new(self.request, self.connection)
        }
    }

    /// Returns `true` if upstreams disagree on the query's parameters: only some split at a `;`.
    #[inline]
    pub(crate) fn has_ambiguous_query(&self) -> bool {
        has_ambiguous_query(self.request)
    }

    /// Returns the separators at which an upstream may split the query, besides `&`.
    pub(crate) fn query_separators(&self) -> &'static [u8] {
        if self.has_ambiguous_query() { b"&;" } else { b"&" }
    }

    /// Returns this view with only one reading of the query.
    pub(crate) fn with_query_separator(self, separator: u8) -> Self {
        Self { query_separator: Some(separator), query_parameters: OnceCell::new(), ..self }
    }

    pub(crate) fn request(&self) -> &'a Request {
        self.request
    }

    pub(crate) fn connection(&self) -> &'a ClientConnectionInfo {
        self.connection
    }

    /// Returns the path that the upstream gets, in the form of a routing path, if the entry point
    /// has resolved that.
    pub(crate) fn unresolved_path(&self) -> Option<Vec<u8>> {
        self.request.routing_target()?;
        Some(percent::decode_except(self.request.path().as_bytes(), is_reserved))
    }

    /// Returns the method.
    pub fn method(&self) -> &'a str {
        self.request.method.as_str()
    }

    /// Returns the canonical hostname: lowercase, without port or brackets, possibly with trailing
    /// dots.
    pub fn host(&self) -> &'a str {
        self.request.authority.name()
    }

    /// Returns the host and port as the client sent them.
    pub(crate) fn authority(&self) -> &'a str {
        // Request validation rejects non-ASCII bytes, so the fallback is only a safeguard.
        self.request.authority.raw().to_str().unwrap_or_else(|_| self.host())
    }

    /// Returns the host as the client sent it, without the port. Keeps the brackets of an IPv6
    /// address without a port, as Go's mux package does.
    pub fn raw_host(&self) -> &'a str {
        let text = self.authority();
        let Some((host, _)) = text.rsplit_once(':') else { return text };
        match host.strip_prefix('[').and_then(|inside| inside.strip_suffix(']')) {
            Some(address) => address,
            None if host.contains([':', '[', ']']) => text,
            None => host,
        }
    }

    /// Returns the client IP, converting IPv4-mapped addresses to IPv4.
    pub fn client_ip(&self) -> IpAddr {
        self.connection.peer.ip().to_canonical()
    }

    /// Returns the direct peer's address, which may be a proxy.
    pub fn direct_peer_ip(&self) -> IpAddr {
        self.connection.direct_peer_ip()
    }

    /// Returns the path that rules match. All escapes are decoded except those of reserved
    /// characters, which are normalized to uppercase, as in `%2F`. If the entry point resolves
    /// paths, those are decoded too. The result may not be UTF-8.
    pub fn routing_path(&self) -> &[u8] {
        match self.decoded_path() {
            RoutingPath::Same(path) => path.as_bytes(),
            RoutingPath::Decoded(path) => path.as_bytes(),
            RoutingPath::Bytes(path, _) => path,
        }
    }

    /// Returns the routing path as a string. Each invalid UTF-8 byte counts as one character.
    pub fn routing_path_text(&self) -> &str {
        match self.decoded_path() {
            RoutingPath::Same(path) => path,
            RoutingPath::Decoded(path) | RoutingPath::Bytes(_, path) => path,
        }
    }

    fn decoded_path(&self) -> &RoutingPath<'a> {
        self.routing_path.get_or_init(|| {
            let (escaped, keeps): (_, fn(u8) -> bool) = match self.request.routing_target() {
                Some(target) => (target.path(), |_| false),
                None => (self.request.path(), is_reserved),
            };
            if !escaped.contains('%') {
                return RoutingPath::Same(escaped);
            }
            // Allocates: once for a request whose path has escapes.
            RoutingPath::from_bytes(percent::decode_except(escaped.as_bytes(), keeps))
        })
    }

    /// Returns the path and query as received and as forwarded.
    pub(crate) fn uri(&self) -> &'a str {
        self.request.target.as_str()
    }

    /// Returns the raw query, or an empty string.
    pub(crate) fn query(&self) -> &'a str {
        self.request.query().unwrap_or_default()
    }

    /// Returns the values of a query parameter, in order.
    pub(crate) fn query_values(&self, name: &[u8]) -> impl Iterator<Item = &[u8]> {
        // Allocates: once for a request that reaches a query matcher.
        let parameters = self.query_parameters.get_or_init(|| match self.query_separator {
            Some(separator) => parse_query(self.query(), separator),
            None => query_parameters(self.request),
        });
        parameters.iter().filter(move |(key, _)| **key == *name).map(|(_, value)| &**value)
    }

    /// Returns the values of a header, in order.
    pub(crate) fn header_values(&self, name: &HeaderName) -> impl Iterator<Item = &[u8]> {
        self.request.headers.get_all(name).map(http::HeaderValue::as_bytes)
    }
}

/// Returns the parameters that an upstream may see. Some split at a `;`, and others do not.
fn query_parameters(request: &Request) -> Vec<Parameter<'_>> {
    let query = request.query().unwrap_or_default();
    let whole = parse_query(query, b'&');
    if !has_ambiguous_query(request) {
        return whole;
    }
    let mut parameters = parse_query(query, b';');
    parameters.extend(whole);
    parameters
}

#[inline]
fn has_ambiguous_query(request: &Request) -> bool {
    request.query().is_some_and(|query| query.contains(';'))
        && !request.extensions.as_ref().is_some_and(|it| it.has_literal_semicolons)
}

/// Parses a query as Go does, splitting at `&` and `separator`. A parameter with an invalid escape
/// is skipped, and a query with too many parameters yields none.
fn parse_query(query: &str, separator: u8) -> Vec<Parameter<'_>> {
    let is_separator = |byte: &u8| *byte == b'&' || *byte == separator;
    let query = query.as_bytes();
    if query.iter().filter(|byte| is_separator(byte)).count() >= PARAMETERS_MAX {
        return Vec::new();
    }
    query
        .split(is_separator)
        .filter(|part| !part.is_empty())
        .filter_map(|part| {
            let (key, value) = match part.iter().position(|byte| *byte == b'=') {
                Some(at) => (&part[..at], &part[at + 1..]),
                None => (part, &b""[..]),
            };
            Some((percent::decode_form_strict(key)?, percent::decode_form_strict(value)?))
        })
        .collect()
}

/// The limit of Go's `net/url`.
const PARAMETERS_MAX: usize = 10_000;
