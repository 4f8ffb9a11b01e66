//! The canonical form of a request.

use std::any::Any;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use header_list::HeaderList;
use http::{HeaderName, HeaderValue, Method, Version};

use crate::{Body, CgiScript, CheckedTarget, ClientRequest, RequestTarget};

/// A request as the next stage sees it, and the upstream after the last.
///
/// `headers` holds no `Host` or `Transfer-Encoding`. Its `Content-Length` never decides the framing,
/// which follows from `body`.
pub struct Request {
    /// What the client sent.
    pub client: ClientRequest,
    pub method: Method,
    /// The normalized target. Path middlewares change it.
    pub target: CheckedTarget,
    /// Host and port as the client sent them, and the canonical hostname.
    pub authority: Authority,
    pub version: Version,
    pub headers: HeaderList,
    pub body: Body,
    /// Whether the request uses connection-based authentication (NTLM or Negotiate).
    pub uses_connection_auth: bool,
    /// Whether it arrived on the internal entry point without any forwarding header. Admission
    /// replaces those headers, so later stages cannot tell.
    pub is_direct_internal: bool,
    /// Whether the entry point adds its peer to `X-Forwarded-For`.
    pub appends_forwarded_for: bool,
    /// Whether a middleware has authenticated a user, so the response may be user-specific.
    pub is_user_specific: bool,
    /// The authenticated identity: the username first, then email addresses and groups. Never taken
    /// from a client's headers.
    pub identity: Option<Rc<[String]>>,
    /// One entry of `identity` that the user has only claimed. It must grant nothing.
    pub unverified_email: Option<Rc<str>>,
    /// How the user was authenticated. `None` if `identity` does not start with a username.
    pub auth_type: Option<AuthType>,
    /// A path middleware removed the entire path. It is sent as `/`, but an added prefix gets no
    /// trailing slash: `/v1`, not `/v1/`.
    pub has_empty_path: bool,
    /// How many values middlewares have appended to `X-Forwarded-Prefix`. Earlier ones are the peer's.
    pub stripped_prefix_count: u8,
    /// Data that middlewares pass to later middlewares and load balancers. Usually absent.
    pub extensions: Option<Box<RequestExtensions>>,
}

/// The way in which a middleware authenticated a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthType {
    Basic,
    Digest,
    /// The claims of a token.
    Bearer,
    Signature,
    /// An authentication server decided.
    External,
}

impl AuthType {
    /// Returns the value for `AUTH_TYPE` (RFC 3875, 4.1.1).
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Basic => "Basic",
            Self::Digest => "Digest",
            Self::Bearer => "Bearer",
            Self::Signature => "Signature",
            Self::External => "External",
        }
    }
}

/// See [`Request::extensions`].
#[derive(Clone, Debug, Default)]
pub struct RequestExtensions {
    /// Set once a [`crate::RangeGuard`] has found that the body is not rewritten.
    pub keeps_range: bool,
    /// See [`Request::is_repeat`].
    pub is_repeat: bool,
    /// See [`Request::mark_body_edited`].
    pub has_edited_body: bool,
    /// Whether an upstream has authorized this request with `X-Accel-Redirect`.
    pub is_accel_redirect: bool,
    /// The key for source-based load balancing, in place of the client address.
    pub balancing_key: Option<Box<[u8]>>,
    /// See [`Request::hidden_credentials`].
    pub hidden_credentials: HeaderList,
    /// See [`Request::is_own_header`].
    pub own_headers: Vec<HeaderName>,
    /// See [`Request::restore_untrusted_header`].
    pub untrusted_headers: HeaderList,
    /// The host by which the request was routed, if a trusted peer's `X-Forwarded-Host` names another.
    pub routed_host: Option<HeaderValue>,
    /// An extra cache key component: data that was removed from the request, or its side.
    pub cache_variant: Option<Bytes>,
    /// Whether an `nginx` service has named the client's certificate in a header or variable.
    pub names_certificate: bool,
    /// See [`Request::share_state`].
    pub shared_states: Vec<Rc<dyn Any>>,
    /// Whether rules read a `;` in the query only as data.
    pub has_literal_semicolons: bool,
    /// The CGI script that handles the request, once resolved.
    pub script: Option<Arc<CgiScript>>,
    /// The path that a middleware replaced with the name of a script. Earlier middlewares may have
    /// rewritten it, so it need not be the client's.
    pub replaced_path: Option<Box<str>>,
}

impl Request {
    /// Returns `true` if a [`crate::RangeGuard`] sends it again. Limits have already counted it.
    #[inline]
    pub fn is_repeat(&self) -> bool {
        self.extensions.as_ref().is_some_and(|extensions| extensions.is_repeat)
    }

    /// Records that a middleware has changed the body's content, so that the request is not routed
    /// again with it. Buffering a body is no edit.
    pub fn mark_body_edited(&mut self) {
        self.extensions.get_or_insert_default().has_edited_body = true;
    }

    /// Creates a request without a body or headers.
    pub fn new(method: Method, target: RequestTarget, authority: Authority) -> Self {
        Self::from_client(method, ClientRequest::new(target, ""), authority)
    }

    /// Creates a request for a client's target, without a body or headers.
    #[inline]
    pub fn from_client(method: Method, client: ClientRequest, authority: Authority) -> Self {
        Self {
            method,
            target: CheckedTarget::new(client.target().clone()),
            client,
            authority,
            version: Version::HTTP_11,
            headers: HeaderList::new(),
            body: Body::Empty,
            uses_connection_auth: false,
            is_direct_internal: false,
            appends_forwarded_for: false,
            is_user_specific: false,
            identity: None,
            unverified_email: None,
            auth_type: None,
            has_empty_path: false,
            stripped_prefix_count: 0,
            extensions: None,
        }
    }

    /// Passes a middleware's state to later middlewares. It never replaces earlier state.
    pub fn share_state<T: Any>(&mut self, state: Rc<T>) {
        self.extensions.get_or_insert_default().shared_states.push(state);
    }

    /// Returns the shared states of one type, oldest first.
    pub fn shared_states<T: Any>(&self) -> impl DoubleEndedIterator<Item = Rc<T>> {
        let states = self.extensions.iter().flat_map(|extensions| &extensions.shared_states);
        states.filter_map(|state| Rc::clone(state).downcast().ok())
    }

    /// Returns the key for source-based load balancing, if it is not the client address.
    pub fn balancing_key(&self) -> Option<&[u8]> {
        self.extensions.as_ref()?.balancing_key.as_deref()
    }

    /// Returns the CGI script that handles the request, once resolved.
    pub fn script(&self) -> Option<&Arc<CgiScript>> {
        self.extensions.as_ref()?.script.as_ref()
    }

    /// See [`RequestExtensions::replaced_path`].
    pub fn replaced_path(&self) -> Option<&str> {
        self.extensions.as_ref()?.replaced_path.as_deref()
    }

    /// Returns `true` if an `nginx` service has set all CGI variables.
    pub fn has_cgi_params(&self) -> bool {
        self.script().is_some_and(|script| script.explicit_params.is_some())
    }

    /// Records the authenticated user and marks the request as user-specific.
    pub fn set_user(&mut self, user: &str, auth_type: AuthType) {
        self.is_user_specific = true;
        self.identity = Some([user.to_owned()].into());
        self.unverified_email = None;
        self.auth_type = Some(auth_type);
    }

    /// Returns the username that a middleware authenticated, and how.
    pub fn user(&self) -> Option<(&str, AuthType)> {
        Some((self.identity.as_ref()?.first()?.as_str(), self.auth_type?))
    }

    /// The escaped path.
    #[inline]
    pub fn path(&self) -> &str {
        self.target.path()
    }

    /// Returns the escaped path after middlewares. It is empty if they removed all of it, in which
    /// case `/` is sent.
    pub fn remaining_path(&self) -> &str {
        if self.has_empty_path { "" } else { self.path() }
    }

    /// The query without its question mark.
    pub fn query(&self) -> Option<&str> {
        self.target.query()
    }

    /// Replaces everything but the body.
    pub fn replace_head(&mut self, head: Self) {
        let body = std::mem::replace(self, head).body;
        self.body = body;
    }

    /// Copies everything but the body. If there is one, the copy cannot be forwarded until it gets a
    /// body of its own.
    #[must_use]
    pub fn clone_head(&self) -> Self {
        Self {
            method: self.method.clone(),
            client: self.client.clone(),
            target: self.target.duplicate(),
            authority: self.authority.clone(),
            version: self.version,
            headers: self.headers.clone(),
            body: self.body.placeholder(),
            uses_connection_auth: self.uses_connection_auth,
            is_direct_internal: self.is_direct_internal,
            appends_forwarded_for: self.appends_forwarded_for,
            is_user_specific: self.is_user_specific,
            identity: self.identity.clone(),
            unverified_email: self.unverified_email.clone(),
            auth_type: self.auth_type,
            has_empty_path: self.has_empty_path,
            stripped_prefix_count: self.stripped_prefix_count,
            extensions: self.extensions.clone(),
        }
    }
}

/// The host a request is for.
#[derive(Clone, Debug)]
pub struct Authority {
    raw: HeaderValue,
    /// Span of the canonical name in `raw`, unless `lowercase_name` holds it.
    name_span: (u16, u16),
    lowercase_name: Option<Box<str>>,
    /// Span of the port in `raw`; empty if there is none.
    port_span: (u16, u16),
}

impl Authority {
    /// Parses `host`, `host:port`, `[v6]` or `[v6]:port` as Traefik does: the name is lowercased
    /// and excludes surrounding whitespace, the port and brackets. Never fails; unparsable input
    /// becomes the name.
    pub fn new(raw: HeaderValue) -> Self {
        let bytes = raw.as_bytes();
        // Fast path: a plain name with an optional port, parsed in one pass.
        let plain = bytes.iter().position(|byte| !is_plain_host_byte(*byte)).unwrap_or(bytes.len());
        if let (Ok(plain), Ok(length)) = (u16::try_from(plain), u16::try_from(bytes.len())) {
            let is_port = |port: &[u8]| port.iter().all(u8::is_ascii_digit);
            match &bytes[usize::from(plain)..] {
                [] => {
                    return Self {
                        raw,
                        name_span: (0, plain),
                        lowercase_name: None,
                        port_span: (0, 0),
                    };
                }
                [b':', port @ ..] if is_port(port) => {
                    let port = (plain + 1, length);
                    return Self {
                        raw,
                        name_span: (0, plain),
                        lowercase_name: None,
                        port_span: port,
                    };
                }
                _ => {}
            }
        }
        Self::parse_slow(raw)
    }

    /// The slow path of the parser.
    fn parse_slow(raw: HeaderValue) -> Self {
        let bytes = raw.as_bytes();
        let trimmed = bytes.trim_ascii();
        let lead = bytes.len() - bytes.trim_ascii_start().len();
        let (start, end) = name_range(trimmed);
        let (start, end) = (start + lead, end + lead);
        let name = &bytes[start..end];
        let plain = name.iter().all(|b| b.is_ascii() && !b.is_ascii_uppercase());
        let lowercase_name = if plain && end <= usize::from(u16::MAX) {
            None
        } else {
            Some(String::from_utf8_lossy(name).to_ascii_lowercase().into_boxed_str())
        };
        let name = if lowercase_name.is_some() { (0, 0) } else { (start as u16, end as u16) };
        let port_span = find_port(&raw).unwrap_or_default();
        Self { raw, name_span: name, lowercase_name, port_span }
    }

    /// The host and port as the client wrote them.
    pub fn raw(&self) -> &HeaderValue {
        &self.raw
    }

    /// The canonical name: lower case, no port, no brackets.
    #[inline]
    pub fn name(&self) -> &str {
        std::str::from_utf8(self.name_bytes()).unwrap_or_default()
    }

    /// Returns the canonical name as bytes, which avoids UTF-8 validation.
    pub fn name_bytes(&self) -> &[u8] {
        if let Some(lowered) = &self.lowercase_name {
            return lowered.as_bytes();
        }
        let (start, end) = self.name_span;
        let bytes: &[u8] = self.raw.as_ref();
        bytes.get(usize::from(start)..usize::from(end)).unwrap_or_default()
    }

    /// The port the client wrote, if any.
    #[inline]
    pub fn port(&self) -> Option<&str> {
        let (start, end) = self.port_span;
        if start == end {
            return None;
        }
        let bytes: &[u8] = self.raw.as_ref();
        std::str::from_utf8(bytes.get(usize::from(start)..usize::from(end))?).ok()
    }
}

/// Returns `true` for the bytes that nearly all canonical names consist of.
fn is_plain_host_byte(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.')
}

/// Returns the span of the port in `text`.
fn find_port(text: &HeaderValue) -> Option<(u16, u16)> {
    let text = text.to_str().ok()?;
    let trimmed = text.trim();
    let after = match trimmed.rfind(']') {
        Some(bracket) => trimmed[bracket + 1..].strip_prefix(':')?,
        None => trimmed.split_once(':')?.1,
    };
    if after.is_empty() || !after.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let end = text.trim_end().len();
    Some((u16::try_from(end - after.len()).ok()?, u16::try_from(end).ok()?))
}

fn name_range(bytes: &[u8]) -> (usize, usize) {
    if bytes.first() == Some(&b'[') {
        if let Some(close) = bytes.iter().position(|b| *b == b']') {
            return (1, close);
        }
        return (0, bytes.len());
    }
    let mut colons = bytes.iter().enumerate().filter(|(_, b)| **b == b':').map(|(at, _)| at);
    match (colons.next(), colons.next()) {
        (Some(colon), None) => (0, colon),
        // None: no port. Two or more: an IPv6 address without brackets.
        _ => (0, bytes.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &'static str, name: &str, port: Option<&str>) {
        let authority = Authority::new(HeaderValue::from_static(text));
        assert_eq!(authority.name(), name, "name of {text}");
        assert_eq!(authority.port(), port, "port of {text}");
        assert_eq!(authority.raw(), text);
    }

    #[test]
    fn authority_splits_into_lowercase_hostname_and_port() {
        check("example.org", "example.org", None);
        check("Example.ORG:8080", "example.org", Some("8080"));
        check("[::1]:80", "::1", Some("80"));
        check("[FE80::1]", "fe80::1", None);
        check("::1", "::1", None);
        check("", "", None);
        check("example.org.", "example.org.", None);
        check("example.org:", "example.org", None);
        check("example.org:80:90", "example.org:80:90", None);
        check("example.org:8x", "example.org", None);
        check(" Example.org:81 ", "example.org", Some("81"));
        check("a_b:80", "a_b", Some("80"));
        check("[::1]:81", "::1", Some("81"));
        check("[::1", "[::1", None);
    }
}
