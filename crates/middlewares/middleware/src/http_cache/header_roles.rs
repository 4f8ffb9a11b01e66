//! hot path
//!
//! The request headers that decide a response although `Vary` does not name them.

use header_list::{looks_like_identity, looks_like_key};

/// What a header tells the upstream.
#[derive(Clone, Copy)]
pub(super) enum HeaderRole {
    /// A part of the client's URL that most requests have. The number is its place in the key.
    Forwarded(usize),
    /// Keyed against cache poisoning: some upstreams build links from these headers, or let them
    /// override the method or URL.
    Keyed,
    /// The headers with which authentication in front of the cache identifies the user.
    Identity,
    /// Its name suggests a user or a tenant. Each value has its own responses.
    User,
    /// Its name suggests a key. It may also be the same for all, like a CDN's secret.
    Key,
    /// Proxies that terminate TLS send these headers also for clients without a certificate.
    Certificate,
}

impl HeaderRole {
    #[inline(always)]
    pub(super) fn of(name: &str) -> Option<Self> {
        Some(match name {
            "x-forwarded-proto" => Self::Forwarded(0),
            "x-forwarded-host" => Self::Forwarded(1),
            "x-forwarded-port" => Self::Forwarded(2),
            "x-forwarded-prefix" => Self::Forwarded(3),
            "x-replaced-path" => Self::Forwarded(4),
            "forwarded"
            | "front-end-https"
            | "x-forwarded-method"
            | "x-forwarded-protocol"
            | "x-forwarded-scheme"
            | "x-forwarded-ssl"
            | "x-forwarded-uri"
            | "x-host"
            | "x-http-method"
            | "x-http-method-override"
            | "x-method-override"
            | "x-original-host"
            | "x-original-uri"
            | "x-original-url"
            | "x-rewrite-url"
            | "x-scheme"
            | "x-url-scheme" => Self::Keyed,
            "remote-email"
            | "remote-groups"
            | "remote-name"
            | "remote-user"
            | "x-amzn-oidc-data"
            | "x-auth-request-access-token"
            | "x-auth-request-email"
            | "x-auth-request-user"
            | "x-authentik-username"
            | "x-forwarded-access-token"
            | "x-forwarded-email"
            | "x-forwarded-tls-client-cert"
            | "x-forwarded-tls-client-cert-info"
            | "x-forwarded-user"
            | "x-webauth-user" => Self::Identity,
            "ssl-client-cert" | "ssl-client-subject-dn" => Self::Certificate,
            // Most requests have these, so they skip the search for words.
            "x-forwarded-for" | "x-forwarded-server" | "x-real-ip" => return None,
            // Video players and proxies send these for anonymous clients, each with another value.
            "cmcd-session" | "remote-addr" | "remote-host" | "x-playback-session-id" => {
                return None;
            }
            _ if looks_like_key(name) => Self::Key,
            _ if !name.starts_with("sec-") && looks_like_identity(name) => Self::User,
            _ => return None,
        })
    }
}

/// Returns `true` if a lowercase name has more than letters, digits and hyphens.
#[inline]
pub(super) fn may_be_alias(name: &str) -> bool {
    name.bytes().any(|byte| !IS_PLAIN[usize::from(byte)])
}

/// A table, because each hit checks all names.
static IS_PLAIN: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || byte == b'-';
        byte += 1;
    }
    table
};
