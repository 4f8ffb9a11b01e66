//! hot path
//!
//! The cache's view of a request: the URL and the identity that the upstream gets. One pass over
//! the headers is cheaper than a lookup for each possible header.
//!
//! The patterns here name every field of a request, without `..`. A new field therefore does not
//! compile until it is part of the key, or known not to matter.

use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::LazyLock;

use cache::{CacheClient, CacheKey, ForwardedKeyParts, RequestDirectives, RequestPrivacyFlags};
use exchange::{
    ClientConnectionInfo, ClientInput, Exchange, Request, RequestArrival, RequestExtensions,
};
use header_list::{ACCEPT_ENCODING_BYTES_MAX, HeaderList, cookie};
use http::header::{
    ACCEPT, ACCEPT_ENCODING, ACCEPT_LANGUAGE, AUTHORIZATION, CACHE_CONTROL, COOKIE, IF_MATCH,
    IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, PRAGMA, RANGE, REFERER,
    UPGRADE_INSECURE_REQUESTS, USER_AGENT,
};
use http::{HeaderValue, Method};

use super::client_inputs;
use super::header_roles::{HeaderRole, may_be_alias};
use crate::browser_check;

/// The router or service that a cache belongs to.
#[derive(Default)]
pub(super) struct CacheOwner {
    /// Part of the cache key, which separates its responses from those of other instances.
    pub(super) id: u64,
    /// The names of the sticky cookies that its services set.
    pub(super) sticky_cookies: Vec<String>,
}

impl CacheOwner {
    /// Returns `true` unless all cookies are Ferrovia's own, which identify no user.
    #[inline]
    fn may_identify_user(&self, cookies: &HeaderValue) -> bool {
        let is_own = |name: &[u8]| {
            browser_check::is_pass_cookie(name)
                || self.sticky_cookies.iter().any(|it| it.as_bytes() == name)
        };
        cookie::pairs(std::iter::once(cookies))
            .any(|pair| !cookie::split_pair(pair).is_some_and(|(name, _)| is_own(name)))
    }
}

/// The cache's view of a request.
pub(super) struct RequestInfo<'a> {
    pub(super) request: &'a Request,
    pub(super) arrival: Option<&'a RequestArrival>,
    connection: &'a ClientConnectionInfo,
    owner_id: u64,
    /// The first values of the usual forwarded headers, by [`HeaderRole::Forwarded`].
    forwarded: [Option<&'a [u8]>; 5],
    /// Uncommon parts of the key; usually empty.
    extra_key_parts: Vec<u8>,
    has_cache_directives: bool,
    has_header_aliases: bool,
    /// A hash of the headers with the role [`HeaderRole::User`].
    user_hash: Option<u64>,
    pub(super) is_conditional: bool,
    pub(super) range: Option<&'a HeaderValue>,
    /// Whether only the upstream can respond, as for some preconditions.
    needs_upstream: bool,
    pub(super) privacy_flags: RequestPrivacyFlags,
}

/// A request as it reached the cache, for the response phase.
pub(super) struct SavedRequest {
    pub(super) request: Request,
    arrival: Option<RequestArrival>,
    connection: Rc<ClientConnectionInfo>,
}

impl SavedRequest {
    pub(super) fn new(exchange: &Exchange) -> Self {
        Self {
            request: exchange.request.clone_head(),
            arrival: exchange.cache_notes.arrival.clone(),
            connection: Rc::clone(&exchange.connection),
        }
    }

    pub(super) fn info(&self, owner: &CacheOwner) -> RequestInfo<'_> {
        RequestInfo::from_parts(&self.request, self.arrival.as_ref(), &self.connection, owner)
    }
}

impl<'a> RequestInfo<'a> {
    #[inline]
    pub(super) fn new(exchange: &'a Exchange, owner: &CacheOwner) -> Self {
        let arrival = exchange.cache_notes.arrival.as_ref();
        Self::from_parts(&exchange.request, arrival, &exchange.connection, owner)
    }

    fn from_parts(
        request: &'a Request,
        arrival: Option<&'a RequestArrival>,
        connection: &'a ClientConnectionInfo,
        owner: &CacheOwner,
    ) -> Self {
        let Request {
            method,
            headers,
            body,
            uses_connection_auth,
            is_user_specific,
            has_empty_path,
            extensions,
            // See `cache_key`.
            target: _,
            authority: _,
            // Set only with `is_user_specific`.
            identity: _,
            unverified_email: _,
            auth_type: _,
            // They describe the transfer, and not the resource.
            version: _,

            is_direct_internal: _,
            appends_forwarded_for: _,
            // The prefixes themselves are in the key.
            stripped_prefix_count: _,
            // Its path is the public one, which is in the key. An `nginx` service reports its spelling.
            client: _,
        } = request;
        let is_identified =
            *is_user_specific || *uses_connection_auth || connection.has_connection_auth();
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        let mut info = Self {
            request,
            arrival,
            connection,
            owner_id: owner.id,
            forwarded: [None; 5],
            extra_key_parts: Vec::new(),
            has_cache_directives: false,
            has_header_aliases: false,
            user_hash: None,
            is_conditional: false,
            range: None,
            needs_upstream: !is_read || request.upgrade().is_some() || !body.is_empty(),
            privacy_flags: RequestPrivacyFlags { is_identified, ..RequestPrivacyFlags::default() },
        };
        if *has_empty_path {
            info.add_key_part("empty path", b"");
        }
        if let Some(target) = request.routing_target() {
            info.add_key_part("routing path", target.path().as_bytes());
        }
        if let Some(extensions) = extensions {
            info.inspect_extensions(extensions);
        }
        let mut accept_encoding_bytes = 0;
        for (name, value) in headers {
            match *name {
                CACHE_CONTROL | PRAGMA => info.has_cache_directives = true,
                IF_NONE_MATCH | IF_MODIFIED_SINCE => info.is_conditional = true,
                IF_MATCH | IF_UNMODIFIED_SINCE => info.needs_upstream = true,
                RANGE => info.range = Some(value),
                COOKIE => info.privacy_flags.has_cookies |= owner.may_identify_user(value),
                AUTHORIZATION => info.privacy_flags.is_user_specific = true,
                ACCEPT_ENCODING => accept_encoding_bytes += value.len(),
                // They have no role, and checking their names would add 3 % to a browser's hit.
                ACCEPT | ACCEPT_LANGUAGE | REFERER | UPGRADE_INSECURE_REQUESTS | USER_AGENT => {}
                _ => info.inspect_header(name.as_str(), value.as_bytes()),
            }
        }
        info.needs_upstream |= accept_encoding_bytes > ACCEPT_ENCODING_BYTES_MAX;
        info.privacy_flags.is_user_specific |= info.privacy_flags.is_identified;
        // An identified user gets only public responses, which all users can share.
        if let Some(hash) = info.user_hash.filter(|_| !info.privacy_flags.is_identified) {
            info.add_key_part("user headers", &hash.to_le_bytes());
        }
        info
    }

    fn inspect_extensions(&mut self, extensions: &RequestExtensions) {
        let RequestExtensions {
            cache_variant,
            names_certificate,
            has_literal_semicolons,
            script,
            replaced_path,
            untrusted_headers,
            // It selects a side, which is in `cache_variant`.
            balancing_key: _,
            // No upstream gets them.
            keeps_range: _,
            is_repeat: _,
            has_edited_body: _,
            is_accel_redirect: _,
            hidden_credentials: _,
            own_headers: _,
            routed_host: _,
            shared_states: _,
        } = extensions;
        self.privacy_flags.is_identified |= names_certificate;
        if let Some(variant) = cache_variant {
            self.add_key_part("cache variant", variant);
        }

        // A later middleware may put them back.
        for (name, value) in untrusted_headers {
            self.add_key_part("untrusted header", name.as_ref());
            self.add_key_part("untrusted value", value.as_bytes());
        }
        if *has_literal_semicolons {
            self.add_key_part("literal semicolons", b"");
        }
        if let Some(script) = script {
            self.add_key_part("script root", script.root.as_bytes());
            self.add_key_part("script name", script.name.as_bytes());
        }
        if let Some(path) = replaced_path.as_deref().filter(|path| *path != self.public_path()) {
            self.add_key_part("replaced path", path.as_bytes());
        }
    }

    #[inline]
    fn inspect_header(&mut self, name: &str, value: &'a [u8]) {
        match HeaderRole::of(name) {
            Some(HeaderRole::Forwarded(slot)) if self.forwarded[slot].is_none() => {
                self.forwarded[slot] = Some(value);
            }
            Some(HeaderRole::Forwarded(_) | HeaderRole::Keyed) => self.add_key_part(name, value),
            Some(role @ (HeaderRole::Identity | HeaderRole::Certificate)) => {
                self.inspect_identity(role, value)
            }
            // Each request has these two.
            None if matches!(name, "x-real-ip" | "x-forwarded-server") => {}
            Some(HeaderRole::Key | HeaderRole::User) | None if may_be_alias(name) => {
                self.inspect_header_alias(name, value);
            }
            Some(HeaderRole::Key) => add_to_hash(&mut self.privacy_flags.key_hash, name, value),
            Some(HeaderRole::User) => add_to_hash(&mut self.user_hash, name, value),
            None => {}
        }
    }

    /// Handles a name such as `X_Host` or `X.Host`, which many servers treat as `X-Host`.
    #[cold]
    fn inspect_header_alias(&mut self, name: &str, value: &[u8]) {
        self.has_header_aliases = true;
        let plain: String = cache::hyphenated(name).collect();
        self.needs_upstream |= matches!(
            &*plain,
            "if-match" | "if-modified-since" | "if-none-match" | "if-range" | "if-unmodified-since"
        );
        match HeaderRole::of(&plain) {
            // The upstream decides which spellings it reads, so each has its own responses.
            Some(HeaderRole::Forwarded(_) | HeaderRole::Keyed) => self.add_key_part(name, value),
            Some(role @ (HeaderRole::Identity | HeaderRole::Certificate)) => {
                self.inspect_identity(role, value)
            }
            Some(HeaderRole::Key) => add_to_hash(&mut self.privacy_flags.key_hash, name, value),
            Some(HeaderRole::User) => add_to_hash(&mut self.user_hash, name, value),
            // The upstream may compress for it without sending `Vary`.
            None if plain == "accept-encoding" => self.add_key_part(name, value),
            None => {}
        }
    }

    fn inspect_identity(&mut self, role: HeaderRole, value: &[u8]) {
        // Apache httpd writes `(null)` for a variable without a value.
        self.privacy_flags.is_identified |= !matches!(value, b"" | b"(null)");
        // Even without a name, the request has passed authentication.
        self.privacy_flags.is_user_specific |= matches!(role, HeaderRole::Identity);
    }

    /// Adds a part. Its length keeps a value from passing for several parts.
    fn add_key_part(&mut self, name: &str, value: &[u8]) {
        let parts = &mut self.extra_key_parts;
        parts.reserve(name.len() + value.len() + KEY_PARTS_SLACK_BYTES);
        parts.extend_from_slice(name.as_bytes());
        parts.push(b'=');
        parts.extend_from_slice(&value.len().to_le_bytes());
        parts.extend_from_slice(value);
    }

    /// Returns the path before middlewares.
    fn public_path(&self) -> &'a str {
        self.arrival.map_or(&*self.request.target, |it| &it.public_url.target).path()
    }

    /// Returns the cache key.
    pub(super) fn cache_key(&self) -> CacheKey<'_> {
        let Request { authority, target, .. } = self.request;
        let [scheme, forwarded_host, forwarded_port, stripped_prefix, replaced_path] =
            self.forwarded.map(Option::unwrap_or_default);
        // Not its query: middlewares remove credentials from it, and the upstream gets the rest.
        let public_path = self.arrival.map(|it| it.public_url.target.path());
        CacheKey {
            host: authority.raw().as_bytes(),
            target: target.as_str().as_bytes(),
            public_path: public_path.filter(|it| *it != target.path()).map_or(b"", str::as_bytes),
            forwarded: ForwardedKeyParts {
                owner_id: self.owner_id,
                header_edits: self.arrival.map_or(0, |it| it.header_edits),
                scheme,
                forwarded_host,
                forwarded_port,
                stripped_prefix,
                replaced_path,
                extra_headers: &self.extra_key_parts,
            },
        }
    }

    /// Returns `true` if the request can be served from the cache at all.
    pub(super) fn can_use_cache(&self) -> bool {
        !self.needs_upstream
    }

    /// Returns the request's cache directives.
    pub(super) fn request_directives(&self) -> RequestDirectives {
        match self.has_cache_directives {
            true => RequestDirectives::parse(&self.request.headers),
            false => RequestDirectives::default(),
        }
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.connection.tls.as_ref().is_some_and(|tls| !tls.peer_certificates.is_empty())
    }
}

impl CacheClient for RequestInfo<'_> {
    fn headers(&self) -> &HeaderList {
        &self.request.headers
    }

    fn privacy_flags(&self) -> RequestPrivacyFlags {
        self.privacy_flags
    }

    fn has_header_aliases(&self) -> bool {
        self.has_header_aliases
    }

    fn input_value(&self, input: &ClientInput) -> Vec<u8> {
        client_inputs::value(input, self.request, self.connection)
    }
}

fn add_to_hash(hash: &mut Option<u64>, name: &str, value: &[u8]) {
    // Its secret seed keeps clients from finding a value with another's hash.
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    *hash = Some(HASHER.hash_one((*hash, name, value)));
}

/// Room for a length and a second short part, which saves a reallocation.
const KEY_PARTS_SLACK_BYTES: usize = 64;
