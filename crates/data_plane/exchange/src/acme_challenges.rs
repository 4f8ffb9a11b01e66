//! Responses to ACME HTTP-01 challenges.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

/// The ACME hostnames and their account key thumbprints (HTTP-01; RFC 8555, 8.3). The thumbprint is
/// the same for every token, so responses need no state from the order.
#[derive(Debug, Default)]
pub struct AcmeHttpChallenges(ArcSwap<HashMap<String, Arc<str>>>);

impl AcmeHttpChallenges {
    /// The prefix of probe tokens, which test whether a hostname reaches this proxy. If the map has
    /// this key, they get a response for any host.
    pub const PROBE_PREFIX: &str = "ferrovia-probe";

    /// Replaces the map from hostnames to account key thumbprints.
    pub fn set_thumbprints(&self, thumbprints: HashMap<String, Arc<str>>) {
        self.0.store(thumbprints.into());
    }

    /// The hosts with their thumbprints.
    pub fn thumbprints(&self) -> Arc<HashMap<String, Arc<str>>> {
        self.0.load_full()
    }

    /// Returns the key authorization for a request, or `None` if it is not a challenge or the
    /// host's certificates are managed elsewhere.
    pub fn key_authorization(&self, host: &str, path: &str) -> Option<String> {
        let token = path.strip_prefix(PATH_PREFIX)?;
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if token.is_empty() || token.len() > TOKEN_MAX || !token.bytes().all(is_token) {
            return None;
        }
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let key =
            if token.starts_with(Self::PROBE_PREFIX) { Self::PROBE_PREFIX } else { host.as_str() };
        self.0.load().get(key).map(|thumbprint| format!("{token}.{thumbprint}"))
    }
}

/// Compares by identity.
impl PartialEq for AcmeHttpChallenges {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

const PATH_PREFIX: &str = "/.well-known/acme-challenge/";
/// CAs send about 40 characters.
const TOKEN_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(host: &str, path: &str, expected: Option<&str>) {
        let challenges = AcmeHttpChallenges::default();
        challenges.set_thumbprints([("shop.example".to_owned(), "print".into())].into());
        let path = path.replace('~', PATH_PREFIX);
        assert_eq!(challenges.key_authorization(host, &path).as_deref(), expected, "{host}{path}");
    }

    #[test]
    fn http_01_challenge_is_served_only_for_known_hosts() {
        check("Shop.example", "~a-B_1", Some("a-B_1.print"));
        check("other.example", "~a", None);
        check("shop.example", "~", None);
        check("shop.example", "~a/b", None);
        check("shop.example", "/cart", None);
    }

    #[test]
    fn reachability_probe_is_served_for_any_host_if_enabled() {
        check("shop.example", "~ferrovia-probe-1", None);
        let challenges = AcmeHttpChallenges::default();
        challenges.set_thumbprints(
            [(AcmeHttpChallenges::PROBE_PREFIX.to_owned(), "print".into())].into(),
        );
        let answer = |token: &str| {
            challenges.key_authorization("new.example", &format!("{PATH_PREFIX}{token}"))
        };
        assert_eq!(answer("ferrovia-probe-1").as_deref(), Some("ferrovia-probe-1.print"));
        assert_eq!(answer("token"), None);
    }
}
