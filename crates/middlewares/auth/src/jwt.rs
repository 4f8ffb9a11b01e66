//! JWT validation (RFC 7519) for the JWS compact serialization (RFC 7515).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::claims::Claims;
use crate::openid::microsoft;
use crate::{CLOCK_SKEW_SECONDS, KeySet};

/// Reason for rejecting a token. Variants are ordered by how far validation progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum JwtError {
    #[error("malformed JWT")]
    Malformed,
    #[error("unsupported critical header (crit)")]
    Critical,
    #[error("unknown signing key (kid)")]
    UnknownKey,
    #[error("no key matches the algorithm (alg)")]
    Algorithm,
    #[error("signature verification failed")]
    Signature,
    #[error("token has expired (exp)")]
    Expired,
    #[error("token is not valid yet (nbf, iat)")]
    Early,
    #[error("issuer (iss) does not match")]
    Issuer,
    #[error("issuer is multi-tenant and claims has no condition on tid")]
    Tenant,
    #[error("audience (aud) does not match")]
    Audience,
    #[error("nonce does not match")]
    Nonce,
    #[error("required claims are missing or invalid")]
    Incomplete,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

/// Maximum token size.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// Verifies a token's signature and time claims.
///
/// # Errors
/// Fails if the token is invalid.
pub fn verify(token: &str, keys: &KeySet, now: u64) -> Result<Claims, JwtError> {
    let (signed, signature) = token.rsplit_once('.').ok_or(JwtError::Malformed)?;
    let (header, payload) = signed.split_once('.').ok_or(JwtError::Malformed)?;
    if token.len() > TOKEN_BYTES_MAX || payload.contains('.') {
        return Err(JwtError::Malformed);
    }
    let decoded = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| JwtError::Malformed);
    let header: Header =
        serde_json::from_slice(&decoded(header)?).map_err(|_| JwtError::Malformed)?;
    if header.crit.is_some() {
        return Err(JwtError::Critical);
    }
    let signature = decoded(signature)?;
    let key_issuer =
        keys.verify(header.kid.as_deref(), &header.alg, signed.as_bytes(), &signature)?;
    let claims: Map<String, Value> =
        serde_json::from_slice(&decoded(payload)?).map_err(|_| JwtError::Malformed)?;
    let claims = Claims(claims);
    check_times(&claims, now)?;
    match key_issuer.is_none_or(|issuer| microsoft::may_sign(issuer, &claims)) {
        true => Ok(claims),
        false => Err(JwtError::Issuer),
    }
}

/// Decodes a token's claims without verifying the signature. Use only for tokens received directly
/// from their issuer.
#[must_use]
pub fn decode_unverified(token: &str) -> Option<Claims> {
    let payload = token.split('.').nth(1).filter(|_| token.matches('.').count() == 2)?;
    match serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?) {
        Ok(Value::Object(claims)) => Some(Claims(claims)),
        _ => None,
    }
}

/// Validates `exp`, `nbf` and `iat`, allowing for clock skew.
///
/// # Errors
/// Fails if the token has expired, is not valid yet, or has a non-numeric time claim.
pub fn check_times(claims: &Claims, now: u64) -> Result<(), JwtError> {
    if time_claim(claims, "exp")?.is_some_and(|end| end.saturating_add(CLOCK_SKEW_SECONDS) <= now) {
        return Err(JwtError::Expired);
    }
    for name in ["nbf", "iat"] {
        if time_claim(claims, name)?.is_some_and(|start| start > now + CLOCK_SKEW_SECONDS) {
            return Err(JwtError::Early);
        }
    }
    Ok(())
}

/// Returns the expiration time (`exp`), or `None` if there is none.
#[must_use]
pub fn expiration_time(claims: &Claims) -> Option<u64> {
    time_claim(claims, "exp").ok().flatten()
}

fn time_claim(claims: &Claims, name: &str) -> Result<Option<u64>, JwtError> {
    match claims.0.get(name) {
        None => Ok(None),
        // RFC 7519, 2: a NumericDate may have a fractional part.
        Some(value) => match value.as_f64() {
            Some(time) if time >= 0.0 => Ok(Some(time as u64)),
            Some(_) => Ok(Some(0)),
            None => Err(JwtError::Malformed),
        },
    }
}

/// Returns `true` if the `aud` claim contains `audience` (RFC 7519, 4.1.3).
#[must_use]
pub fn has_audience(claims: &Claims, audience: &str) -> bool {
    match claims.0.get("aud") {
        Some(Value::String(one)) => one == audience,
        Some(Value::Array(all)) => all.iter().any(|one| one == audience),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::{AsDer, PublicKeyX509Der};
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
    use aws_lc_rs::{rsa, signature};
    use proptest::prelude::*;
    use serde_json::json;
    use testkit::mutation::mutants;

    use super::*;

    const NOW: u64 = 1_700_000_000;

    fn encoded(value: &Value) -> String {
        URL_SAFE_NO_PAD.encode(value.to_string())
    }

    fn signed(header: &Value, claims: &Value, secret: &[u8]) -> String {
        let signed = format!("{}.{}", encoded(header), encoded(claims));
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, secret);
        let tag = aws_lc_rs::hmac::sign(&key, signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(tag))
    }

    fn check(header: &Value, claims: &Value, expected: Result<(), JwtError>) {
        let token = signed(header, claims, b"secret");
        let verified = verify(&token, &KeySet::from_secret(b"secret"), NOW).map(|_| ());
        assert_eq!(verified, expected, "{header} {claims}");
    }

    #[test]
    fn exp_nbf_and_iat_allow_clock_skew() {
        let header = json!({"alg": "HS256"});
        check(&header, &json!({}), Ok(()));
        check(&header, &json!({"exp": NOW - 59, "nbf": NOW + 60, "iat": NOW + 60}), Ok(()));
        check(&header, &json!({"exp": NOW - 60}), Err(JwtError::Expired));
        check(&header, &json!({"exp": NOW as f64 + 0.5}), Ok(()));
        check(&header, &json!({"exp": -1}), Err(JwtError::Expired));
        check(&header, &json!({"exp": "tomorrow"}), Err(JwtError::Malformed));
        check(&header, &json!({"nbf": NOW + 61}), Err(JwtError::Early));
        check(&header, &json!({"iat": NOW + 61}), Err(JwtError::Early));
    }

    #[test]
    fn alg_none_wrong_alg_and_crit_are_rejected() {
        check(&json!({"alg": "none"}), &json!({}), Err(JwtError::Algorithm));
        check(&json!({"alg": "hs256"}), &json!({}), Err(JwtError::Algorithm));
        check(&json!({"alg": "RS256"}), &json!({}), Err(JwtError::Algorithm));
        check(&json!({"alg": "HS256", "crit": ["exp"]}), &json!({}), Err(JwtError::Critical));
        check(&json!({"alg": "HS256", "kid": "other"}), &json!({}), Ok(()));
        check(&json!({"alg": ["HS256"]}), &json!({}), Err(JwtError::Malformed));
        check(&json!({}), &json!({}), Err(JwtError::Malformed));
        check(&json!({"alg": "HS256"}), &json!([]), Err(JwtError::Malformed));
    }

    #[test]
    fn jwk_with_tenant_issuer_rejects_tokens_of_other_tenants() {
        const ONE: &str = "11111111-1111-1111-1111-111111111111";
        const TWO: &str = "22222222-2222-2222-2222-222222222222";
        let url = |tenant: &str| format!("https://login.microsoftonline.com/{tenant}/v2.0");
        let is_valid = |key_issuer: &str, claims: Value| {
            let jwk = json!({"kty": "oct", "k": "c2VjcmV0", "issuer": key_issuer});
            let keys = KeySet::from_jwks(jwk.to_string().as_bytes(), true).expect("a key");
            verify(&signed(&json!({"alg": "HS256"}), &claims, b"secret"), &keys, NOW).is_ok()
        };
        let (any, one) = (url("{tenantid}"), url(ONE));
        assert!(is_valid(&any, json!({"iss": url(TWO), "tid": TWO})));
        assert!(!is_valid(&any, json!({"iss": url(TWO), "tid": ONE})));
        assert!(!is_valid(&any, json!({"iss": url(TWO), "tid": [TWO, ONE]})));
        assert!(!is_valid(&any, json!({"iss": url(TWO)})));
        assert!(is_valid(&one, json!({"iss": one, "tid": ONE})));
        assert!(is_valid(&one, json!({"iss": format!("https://sts.windows.net/{ONE}/")})));
        assert!(!is_valid(&one, json!({"iss": url(TWO), "tid": TWO})));
        assert!(!is_valid(&one, json!({"iss": one, "tid": TWO})));
        assert!(!is_valid(&one, json!({"tid": ONE})));
        assert!(is_valid("https://login.example.org", json!({})));
    }

    #[test]
    fn public_key_is_not_accepted_as_hmac_secret() {
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
        let point = pair.public_key().as_ref();
        let part = |range: std::ops::Range<usize>| URL_SAFE_NO_PAD.encode(&point[range]);
        let jwk =
            json!({"kty": "EC", "crv": "P-256", "kid": "e", "x": part(1..33), "y": part(33..65)});
        let keys = KeySet::from_jwks(jwk.to_string().as_bytes(), false).expect("a key");
        let header = json!({"alg": "ES256", "kid": "e"});
        let signed_part = format!("{}.{}", encoded(&header), encoded(&json!({"sub": "ann"})));
        let signature = pair.sign(&random, signed_part.as_bytes()).expect("a signature");
        let token = format!("{signed_part}.{}", URL_SAFE_NO_PAD.encode(signature));
        assert_eq!(
            verify(&token, &keys, NOW).map(|it| it.get_str("sub").to_owned()),
            Ok("ann".into())
        );
        let forged = signed(&json!({"alg": "HS256", "kid": "e"}), &json!({}), point);
        assert_eq!(verify(&forged, &keys, NOW), Err(JwtError::Algorithm));
        let unknown = signed(&json!({"alg": "ES256", "kid": "x"}), &json!({}), point);
        assert_eq!(verify(&unknown, &keys, NOW), Err(JwtError::UnknownKey));
        let wrong = signed(&header, &json!({}), point);
        assert_eq!(verify(&wrong, &keys, NOW), Err(JwtError::Signature));
    }

    #[test]
    fn audience_may_be_string_or_array() {
        let is_for = |aud: Value| {
            let Value::Object(claims) = json!({"aud": aud}) else { unreachable!() };
            has_audience(&Claims(claims), "shop")
        };
        assert!(is_for(json!("shop")) && is_for(json!(["a", "shop"])));
        assert!(!is_for(json!("shop2")) && !is_for(json!([])) && !is_for(json!({"shop": 1})));
    }

    /// The token must verify with the key as PEM, and no mutation of the token may.
    fn check_mutants(
        algorithm: &str,
        key: &impl AsDer<PublicKeyX509Der<'static>>,
        sign: impl Fn(&[u8]) -> Vec<u8>,
    ) {
        let read = |der: &[u8]| KeySet::from_pem(&tls::encode_pem("PUBLIC KEY", der));
        let der = key.as_der().expect("a public key");
        let keys = read(der.as_ref()).expect(algorithm);
        let signed =
            format!("{}.{}", encoded(&json!({"alg": algorithm})), encoded(&json!({"sub": "ann"})));
        let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(sign(signed.as_bytes())));
        assert!(verify(&token, &keys, NOW).is_ok(), "{token}");
        for mutant in mutants(token.as_bytes(), 300) {
            let mutant = String::from_utf8_lossy(&mutant);
            assert!(verify(&mutant, &keys, NOW).is_err(), "{mutant}");
        }
        for mutant in mutants(der.as_ref(), 100) {
            assert!(read(&mutant).is_err() || !der.as_ref().starts_with(&mutant), "{mutant:?}");
        }
    }

    #[test]
    fn no_public_key_algorithm_accepts_a_mutated_token() {
        let random = SystemRandom::new();
        for (name, algorithm) in [
            ("ES256", &ECDSA_P256_SHA256_FIXED_SIGNING),
            ("ES384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            ("ES512", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
        ] {
            let pair = EcdsaKeyPair::generate(algorithm).expect("a key");
            check_mutants(name, pair.public_key(), |text| {
                pair.sign(&random, text).expect("a signature").as_ref().to_vec()
            });
        }
        let pair = signature::Ed25519KeyPair::generate().expect("a key");
        check_mutants("EdDSA", pair.public_key(), |text| pair.sign(text).as_ref().to_vec());
        let pair = rsa::KeyPair::generate(rsa::KeySize::Rsa2048).expect("a key");
        for (name, padding) in [
            ("RS256", &signature::RSA_PKCS1_SHA256),
            ("RS384", &signature::RSA_PKCS1_SHA384),
            ("RS512", &signature::RSA_PKCS1_SHA512),
            ("PS256", &signature::RSA_PSS_SHA256),
            ("PS384", &signature::RSA_PSS_SHA384),
            ("PS512", &signature::RSA_PSS_SHA512),
        ] {
            check_mutants(name, pair.public_key(), |text| {
                let mut signature = vec![0; 256];
                pair.sign(padding, &random, text, &mut signature).expect("a signature");
                signature
            });
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        #[test]
        fn arbitrary_tokens_are_rejected(token in "[a-zA-Z0-9._%=-]{0,60}") {
            prop_assert!(verify(&token, &KeySet::from_secret(b"secret"), NOW).is_err());
            let _ = decode_unverified(&token);
        }

        #[test]
        fn tampered_token_is_rejected(at: prop::sample::Index, letter in "[a-zA-Z0-9_.-]") {
            let token = signed(&json!({"alg": "HS256"}), &json!({"sub": "ann"}), b"secret");
            let at = at.index(token.len());
            let changed = format!("{}{letter}{}", &token[..at], &token[at + 1..]);
            let verified = verify(&changed, &KeySet::from_secret(b"secret"), NOW);
            prop_assert_eq!(verified.is_ok(), changed == token);
        }
    }
}
