//! State of an authorization code flow in progress: `state`, `nonce` and PKCE verifier.
//!
//! The `state` parameter is encrypted, but an attacker can plant it in any browser with a link
//! (login CSRF). It is therefore valid only together with a secret in a cookie of the browser that
//! started the login. All tabs of a browser share one secret, so they can log in concurrently.

use aws_lc_rs::rand;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::session_codec::{SessionDecoder, SessionEncoder};
use crate::{CookieCipher, KeyDerivationContext};

/// Contents of the cookie that binds a login to the browser.
#[derive(Clone, PartialEq)]
pub struct BrowserBinding {
    secret: String,
    /// Unix time in seconds.
    pub created_at: u64,
}

/// A login attempt, carried through the identity provider in the `state` parameter.
#[derive(Clone, PartialEq)]
pub struct LoginAttempt {
    id: String,
    /// MAC that binds the attempt to the browser's secret.
    binding_mac: String,
    /// Unix time in seconds.
    pub started_at: u64,
    /// Number of times the login was restarted because the browser's cookie was missing.
    pub restart_count: u64,
    /// The return URL. Empty if it is too long for `state` and is stored in its own cookie.
    return_url: String,
    /// Set if the attempt has `prompt=none`. Identifies the session that it is to confirm.
    pub silent_for: Option<String>,
}

/// Longest return URL in `state`, whose size identity providers limit.
const INLINE_URL_BYTES_MAX: usize = 800;
/// Longer return URLs are dropped to keep request headers small. Most compress to half their size.
const RETURN_URL_BYTES_MAX: usize = 16_000;

impl BrowserBinding {
    /// Returns `None` if the system RNG fails.
    #[must_use]
    pub fn new(now: u64) -> Option<Self> {
        Some(Self { secret: random_id()?, created_at: now })
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = SessionEncoder::default();
        encoder.put_bytes(self.secret.as_bytes()).put_u64(self.created_at);
        encoder.finish()
    }

    #[must_use]
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut decoder = SessionDecoder::new(encoded)?;
        Some(Self { secret: decoder.read_string()?, created_at: decoder.read_u64()? })
    }
}

impl LoginAttempt {
    /// Starts a login attempt. `domain` is the host or domain of the browser's cookie. A return URL
    /// that is too long for `state` is returned encrypted, to be stored in a cookie. Returns `None`
    /// if the system RNG fails.
    #[must_use]
    pub fn new(
        cipher: &CookieCipher,
        domain: &str,
        browser: &BrowserBinding,
        return_url: String,
        restart_count: u64,
        now: u64,
    ) -> Option<(Self, Option<String>)> {
        let id = random_id()?;
        let binding_mac = cipher
            .derive(derivation_context(BINDING_PURPOSE, domain), &derivation_input(browser, &id))?;
        let mut attempt =
            Self { id, binding_mac, started_at: now, restart_count, return_url, silent_for: None };
        let long = match attempt.return_url.len() {
            0..=INLINE_URL_BYTES_MAX => None,
            length if length <= RETURN_URL_BYTES_MAX => {
                let mut encoder = SessionEncoder::default();
                encoder.put_bytes(std::mem::take(&mut attempt.return_url).as_bytes());
                Some(cipher.seal(attempt.return_url_context(domain), encoder.finish())?)
            }
            _ => {
                "/".clone_into(&mut attempt.return_url);
                None
            }
        };
        Some((attempt, long))
    }

    /// Returns the ID prefix that is used in the name of the return URL cookie.
    #[must_use]
    pub fn short_id(&self) -> &str {
        self.id.get(..8).unwrap_or(&self.id)
    }

    fn return_url_context<'a>(&'a self, domain: &'a str) -> KeyDerivationContext<'a> {
        KeyDerivationContext { kind: "login address", name: &self.id, domain }
    }

    #[must_use]
    pub fn seal(&self, cipher: &CookieCipher, domain: &str) -> Option<String> {
        let mut encoder = SessionEncoder::default();
        encoder.put_bytes(self.id.as_bytes()).put_bytes(self.binding_mac.as_bytes());
        encoder
            .put_u64(self.started_at)
            .put_u64(self.restart_count)
            .put_bytes(self.return_url.as_bytes());
        // An optional field comes last, because a decoder ignores trailing data.
        if let Some(session) = &self.silent_for {
            encoder.put_bytes(session.as_bytes());
        }
        cipher.seal(derivation_context(STATE_PURPOSE, domain), encoder.finish())
    }

    #[must_use]
    pub fn open(cipher: &CookieCipher, domain: &str, state: &str) -> Option<Self> {
        let mut decoder =
            SessionDecoder::new(&cipher.open(derivation_context(STATE_PURPOSE, domain), state)?)?;
        Some(Self {
            id: decoder.read_string()?,
            binding_mac: decoder.read_string()?,
            started_at: decoder.read_u64()?,
            restart_count: decoder.read_u64()?,
            return_url: decoder.read_string()?,
            silent_for: decoder.read_string(),
        })
    }

    /// Returns `true` if this browser started the attempt.
    #[must_use]
    pub fn is_bound_to(
        &self,
        cipher: &CookieCipher,
        domain: &str,
        browser: &BrowserBinding,
    ) -> bool {
        cipher.verify_derived(
            derivation_context(BINDING_PURPOSE, domain),
            &derivation_input(browser, &self.id),
            &self.binding_mac,
        )
    }

    /// Returns the URL to redirect to after login. `cookies` are the candidate values of the return
    /// URL cookie.
    #[must_use]
    pub fn resolve_return_url(
        &self,
        cipher: &CookieCipher,
        domain: &str,
        cookies: &[String],
    ) -> String {
        if !self.return_url.is_empty() {
            return self.return_url.clone();
        }
        let read = |sealed: &String| {
            SessionDecoder::new(&cipher.open(self.return_url_context(domain), sealed)?)?
                .read_string()
        };
        cookies.iter().find_map(read).unwrap_or_else(|| "/".to_owned())
    }

    /// Derives the PKCE code verifier (RFC 7636).
    #[must_use]
    pub fn pkce_verifier(
        &self,
        cipher: &CookieCipher,
        domain: &str,
        browser: &BrowserBinding,
    ) -> Option<String> {
        cipher.derive(
            derivation_context("login verifier", domain),
            &derivation_input(browser, &self.id),
        )
    }

    /// Derives the nonce that the ID token must contain.
    #[must_use]
    pub fn nonce(
        &self,
        cipher: &CookieCipher,
        domain: &str,
        browser: &BrowserBinding,
    ) -> Option<String> {
        cipher
            .derive(derivation_context("login nonce", domain), &derivation_input(browser, &self.id))
    }
}

const STATE_PURPOSE: &str = "login state";
const BINDING_PURPOSE: &str = "login proof";

fn derivation_context<'a>(kind: &'static str, domain: &'a str) -> KeyDerivationContext<'a> {
    KeyDerivationContext { kind, name: "", domain }
}

fn derivation_input(browser: &BrowserBinding, id: &str) -> Vec<u8> {
    format!("{} {id}", browser.secret).into_bytes()
}

/// Returns an unguessable random identifier.
#[must_use]
pub fn random_id() -> Option<String> {
    let mut bytes = [0; 18];
    rand::fill(&mut bytes).ok()?;
    Some(URL_SAFE_NO_PAD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Begun {
        seals: CookieCipher,
        browser: BrowserBinding,
        attempt: LoginAttempt,
        long: Vec<String>,
    }

    impl Begun {
        fn wanted(&self, cookies: &[String]) -> String {
            self.attempt.resolve_return_url(&self.seals, "h", cookies)
        }
    }

    fn begin(wanted: &str) -> Begun {
        let cipher = CookieCipher::new("one secret");
        let browser = BrowserBinding::new(7).expect("randomness");
        let begun = LoginAttempt::new(&cipher, "h", &browser, wanted.to_owned(), 0, 7);
        let (attempt, long) = begun.expect("randomness");
        let state = attempt.seal(&cipher, "h").expect("a state");
        let back = LoginAttempt::open(&cipher, "h", &state).expect("the same state");
        let browser = BrowserBinding::decode(&browser.encode()).expect("the same browser");
        Begun { seals: cipher, browser, attempt: back, long: long.into_iter().collect() }
    }

    #[test]
    fn login_state_is_bound_to_initiating_browser() {
        let begun = begin("/a?b");
        assert_eq!(begun.wanted(&[]), "/a?b");
        let Begun { seals: cipher, browser, attempt, .. } = begun;
        let other = BrowserBinding::new(7).expect("randomness");
        assert_eq!(
            [&browser, &other].map(|it| attempt.is_bound_to(&cipher, "h", it)),
            [true, false]
        );
        assert_ne!(
            attempt.pkce_verifier(&cipher, "h", &browser),
            attempt.pkce_verifier(&cipher, "h", &other)
        );
        assert_ne!(
            attempt.pkce_verifier(&cipher, "h", &browser),
            attempt.nonce(&cipher, "h", &browser)
        );
        assert!(attempt.pkce_verifier(&cipher, "h", &browser).is_some_and(|it| it.len() == 43));
    }

    #[test]
    fn long_return_url_is_stored_in_cookies() {
        let long = format!("/{}", "x".repeat(9000));
        let (begun, other) = (begin(&long), begin(&long));
        assert!(begun.attempt.return_url.is_empty());
        let cookies = [&other.long[..], &begun.long].concat();
        assert_eq!(begun.wanted(&cookies), long);
        assert_eq!(begun.wanted(&other.long), "/", "it belongs to another window");
        assert_eq!(begin(&"/x".repeat(9000)).wanted(&[]), "/");
    }
}
