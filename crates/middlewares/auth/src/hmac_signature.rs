//! HMAC request signatures (draft-cavage-http-signatures-12).

use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::CLOCK_SKEW_SECONDS;

/// Parsed parameters of a signature header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HmacSignatureParams {
    pub key_id: String,
    algorithm: String,
    /// Covered headers, in order and lowercase.
    pub covered_headers: Vec<String>,
    signature: Vec<u8>,
    created: Option<String>,
    expires: Option<String>,
}

/// Default for the `headers` parameter (2.1.6).
const HEADERS_DEFAULT: &str = "(created)";
const HEADERS_MAX: usize = 64;

impl HmacSignatureParams {
    /// Parses a header such as
    /// `Hmac keyId="a",algorithm="hmac-sha256",headers="host",signature="…"`.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        let (scheme, mut rest) = value.trim().split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("Hmac") {
            return None;
        }
        let mut signature = Self::default();
        let mut headers = None;
        while !rest.trim().is_empty() {
            let (name, after) = rest.split_once('=')?;
            let (value, after) = match after.trim_start().strip_prefix('"') {
                Some(quoted) => quoted.split_once('"')?,
                None => after.split_at(after.find(',').unwrap_or(after.len())),
            };
            let after = after.trim_start();
            rest = if after.is_empty() { after } else { after.strip_prefix(',')? };
            let value = value.trim();
            match name.trim() {
                "keyId" => signature.key_id = value.to_owned(),
                "algorithm" => signature.algorithm = value.to_ascii_lowercase(),
                "headers" => headers = Some(value.to_owned()),
                "signature" => signature.signature = STANDARD.decode(value).ok()?,
                "created" => signature.created = Some(value.to_owned()),
                "expires" => signature.expires = Some(value.to_owned()),
                _ => {}
            }
        }
        let headers = headers.as_deref().unwrap_or(HEADERS_DEFAULT).split_ascii_whitespace();
        signature.covered_headers = headers.map(str::to_ascii_lowercase).collect();
        let is_whole = !signature.key_id.is_empty()
            && !signature.signature.is_empty()
            && (1..=HEADERS_MAX).contains(&signature.covered_headers.len());
        is_whole.then_some(signature)
    }

    /// Returns `true` if the signature covers a header or pseudo-header.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        self.covered_headers.iter().any(|header| header.eq_ignore_ascii_case(name))
    }

    /// Returns `true` if `created` and `expires` are valid at `now`.
    #[must_use]
    pub fn is_valid_at(&self, now: u64) -> bool {
        let time = |time: &Option<String>| match time {
            None => Some(None),
            // 2.1.5 allows a fractional part.
            Some(text) => text.split('.').next().unwrap_or_default().parse::<u64>().ok().map(Some),
        };
        let (Some(created), Some(expires)) = (time(&self.created), time(&self.expires)) else {
            return false;
        };
        created.is_none_or(|created| created <= now + CLOCK_SKEW_SECONDS)
            && expires.is_none_or(|end| end > now)
    }

    /// Returns `true` if the signature verifies with `secret`. `header_value` returns the value of
    /// a header or of `(request-target)`.
    #[must_use]
    pub fn verify(&self, secret: &[u8], header_value: impl Fn(&str) -> Option<String>) -> bool {
        let algorithms: &[hmac::Algorithm] = match self.algorithm.as_str() {
            "hmac-sha1" => &[hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY],
            "hmac-sha256" => &[hmac::HMAC_SHA256],
            "hmac-sha384" => &[hmac::HMAC_SHA384],
            "hmac-sha512" => &[hmac::HMAC_SHA512],
            // 2.1.3: the algorithm comes from the key's metadata. Keys here have none, so both are
            // tried.
            "" | "hs2019" => &[hmac::HMAC_SHA512, hmac::HMAC_SHA256],
            _ => return false,
        };
        let mut has_empty = false;
        let lines = self.covered_headers.iter().map(|name| {
            let value = match name.as_str() {
                "(created)" => self.created.clone(),
                "(expires)" => self.expires.clone(),
                name => header_value(name),
            }?;
            has_empty |= value.trim().is_empty();
            Some(format!("{name}: {}", value.trim()))
        });
        let Some(lines) = lines.collect::<Option<Vec<String>>>() else { return false };
        let is_right = |text: &str| {
            algorithms.iter().any(|algorithm| {
                let key = hmac::Key::new(*algorithm, secret);
                hmac::verify(&key, text.as_bytes(), &self.signature).is_ok()
            })
        };
        let text = lines.join("\n");
        // Some clients omit the space after the colon when a value is empty.
        is_right(&text)
            || has_empty
                && is_right(&lines.iter().map(|it| it.trim_end()).collect::<Vec<_>>().join("\n"))
    }
}

/// Verifier for a `Digest` header (RFC 3230).
pub struct DigestVerifier(Vec<(digest::Context, Vec<u8>)>);

impl DigestVerifier {
    /// Returns `None` if the header has no supported digest algorithm.
    #[must_use]
    pub fn parse(header: &str) -> Option<Self> {
        let known = header.split(',').filter_map(|digest| {
            let (name, value) = digest.trim().split_once('=')?;
            let algorithm = match name.to_ascii_uppercase().as_str() {
                "SHA-256" => &digest::SHA256,
                "SHA-512" => &digest::SHA512,
                _ => return None,
            };
            let expected = STANDARD.decode(value.trim()).unwrap_or_default();
            Some((digest::Context::new(algorithm), expected))
        });
        let known: Vec<_> = known.take(DIGESTS_MAX).collect();
        (!known.is_empty()).then_some(Self(known))
    }

    /// Hashes the next chunk of the body.
    pub fn update(&mut self, part: &[u8]) {
        self.0.iter_mut().for_each(|(context, _)| context.update(part));
    }

    /// Returns `true` if all digests match the body.
    #[must_use]
    pub fn verify(self) -> bool {
        self.0.into_iter().all(|(context, expected)| context.finish().as_ref() == expected)
    }
}

const DIGESTS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEADER: &str = "Hmac keyId=\"k1\",algorithm=\"hmac-sha256\",headers=\"(request-target) (created) \
                          (expires) host digest\",signature=\"71DPg1aQXnpepeLmVn8WXYaDu0+owz0GSJdjvbNTSqI=\",\
                          created=\"1700000000\",expires=\"4102444800\"";
    const DIGEST: &str = "SHA-256=LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=";

    fn field(name: &str) -> Option<String> {
        let value = match name {
            "(request-target)" => "post /a",
            "host" => "body.test",
            "digest" => DIGEST,
            _ => return None,
        };
        Some(value.to_owned())
    }

    #[test]
    fn signature_verifies_only_for_its_secret_and_request() {
        let signature = HmacSignatureParams::parse(HEADER).expect("a signature");
        assert_eq!(signature.key_id, "k1");
        assert!(signature.verify(b"secret", field));
        assert!(!signature.verify(b"other", field));
        let other = |name: &str| if name == "host" { Some("x".to_owned()) } else { field(name) };
        assert!(!signature.verify(b"secret", other));
        let missing = |name: &str| if name == "host" { None } else { field(name) };
        assert!(!signature.verify(b"secret", missing));
    }

    #[test]
    fn algorithm_may_be_omitted_or_hs2019() {
        let check = |algorithm: &str, expected: bool| {
            let header = HEADER.replace("algorithm=\"hmac-sha256\",", algorithm);
            let signature = HmacSignatureParams::parse(&header).expect("a signature");
            assert_eq!(signature.verify(b"secret", field), expected, "{algorithm}");
        };
        check("", true);
        check("algorithm=\"hs2019\",", true);
        check("algorithm=\"hmac-sha512\",", false);
        check("algorithm=\"none\",", false);
    }

    #[test]
    fn created_and_expires_are_enforced() {
        let signature = HmacSignatureParams::parse(HEADER).expect("a signature");
        assert!(signature.is_valid_at(1_700_000_000) && signature.is_valid_at(1_699_999_940));
        assert!(!signature.is_valid_at(1_699_999_939) && !signature.is_valid_at(4_102_444_800));
    }

    fn check_digest(header: &str, body: &[u8], expected: Option<bool>) {
        let digests = DigestVerifier::parse(header).map(|mut digests| {
            body.chunks(2).for_each(|part| digests.update(part));
            digests.verify()
        });
        assert_eq!(digests, expected, "{header}");
    }

    #[test]
    fn body_must_match_every_supported_digest() {
        check_digest(DIGEST, b"hello", Some(true));
        check_digest(DIGEST, b"hullo", Some(false));
        check_digest(&format!("MD5=x, {DIGEST}"), b"hello", Some(true));
        check_digest(&format!("{DIGEST},SHA-512=x"), b"hello", Some(false));
        check_digest("MD5=x", b"hello", None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        #[test]
        fn arbitrary_signature_header_never_verifies(rest in "[a-zA-Z=\", 0-9()]{0,60}") {
            if let Some(signature) = HmacSignatureParams::parse(&format!("Hmac {rest}")) {
                prop_assert!(!signature.verify(b"secret", field));
            }
        }
    }
}
