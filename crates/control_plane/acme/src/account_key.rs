//! ACME account keys and JWS signing (RFC 7515). The key is RSA because Traefik reads no other
//! type.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256, RsaEncoding};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;

pub(crate) struct AccountKey {
    key_pair: KeyPair,
    /// PKCS#1, as Traefik stores it.
    pkcs1: Vec<u8>,
}

impl AccountKey {
    pub(crate) fn generate() -> Result<Self, &'static str> {
        let key_pair =
            KeyPair::generate(KeySize::Rsa2048).map_err(|_| "failed to generate a key")?;
        let pkcs8: Pkcs8V1Der<'_> = key_pair.as_der().map_err(|_| "failed to encode the key")?;
        let pkcs1 = tls::unwrap_pkcs8(pkcs8.as_ref()).ok_or("failed to encode the key")?.to_vec();
        Ok(Self { key_pair, pkcs1 })
    }

    /// Parses a PKCS#1 or PKCS#8 key.
    pub(crate) fn from_der(der: &[u8]) -> Result<Self, &'static str> {
        let pkcs1 = tls::unwrap_pkcs8(der).unwrap_or(der).to_vec();
        let key_pair = KeyPair::from_der(&pkcs1).map_err(|_| {
            match tls::RsaSizeError::from_private_key(der) {
                Some(_) => "the RSA key is too short or too long: 2048 to 8192 bits are supported",
                None => "not an RSA key",
            }
        })?;
        Ok(Self { key_pair, pkcs1 })
    }

    /// Parses a PEM key. Leading lines are ignored.
    pub(crate) fn from_pem(text: &str) -> Result<Self, &'static str> {
        let problem =
            if text.contains("-----BEGIN") { "invalid PEM key" } else { "no PEM key found" };
        let (_, der) = tls::decode_pem(text).next().ok_or(problem)?;
        Self::from_der(&der)
    }

    pub(crate) fn pkcs1(&self) -> &[u8] {
        &self.pkcs1
    }

    /// Returns the public key as a JWK (RFC 7517).
    pub(crate) fn jwk(&self) -> Value {
        let [n, e] = self.modulus_and_exponent();
        json!({"e": e, "kty": "RSA", "n": n})
    }

    /// Returns the JWK thumbprint (RFC 7638), which follows the token in a key authorization.
    pub(crate) fn thumbprint(&self) -> String {
        let [n, e] = self.modulus_and_exponent();
        let text = format!(r#"{{"e":"{e}","kty":"RSA","n":"{n}"}}"#);
        base64url_encode(digest(&SHA256, text.as_bytes()))
    }

    /// Signs a request. The `protected` header contains either `kid` or `jwk`.
    pub(crate) fn sign_jws(&self, mut protected: Value, payload: &str) -> Value {
        protected["alg"] = "RS256".into();
        build_jws(&protected, payload, |text| self.sign_bytes(text, &RSA_PKCS1_SHA256))
    }

    pub(crate) fn sign_bytes(&self, text: &[u8], encoding: &'static dyn RsaEncoding) -> Vec<u8> {
        let mut signature = vec![0; self.key_pair.public_modulus_len()];
        // Signing fails only if the system RNG fails.
        let _ = self.key_pair.sign(encoding, &SystemRandom::new(), text, &mut signature);
        signature
    }

    /// Signs a JWT (RFC 7519). The algorithm in `header` must match `encoding`.
    pub(crate) fn sign_jwt(
        &self,
        header: &Value,
        claims: &Value,
        encoding: &'static dyn RsaEncoding,
    ) -> String {
        let signed = format!(
            "{}.{}",
            base64url_encode(header.to_string()),
            base64url_encode(claims.to_string())
        );
        let signature = base64url_encode(self.sign_bytes(signed.as_bytes(), encoding));
        format!("{signed}.{signature}")
    }

    fn modulus_and_exponent(&self) -> [String; 2] {
        let public = self.key_pair.public_key().as_ref();
        let numbers = RSAPublicKey::from_der(public).map(|(_, key)| [key.modulus, key.exponent]);
        numbers.unwrap_or_default().map(|number| {
            let zeros = number.iter().take_while(|byte| **byte == 0).count();
            base64url_encode(&number[zeros..])
        })
    }
}

/// Builds an external account binding (RFC 8555, 7.3.4).
pub(crate) fn build_external_account_binding(
    kid: &str,
    secret: &str,
    url: &str,
    jwk: &Value,
) -> Result<Value, &'static str> {
    let plain = secret.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    let secret =
        URL_SAFE_NO_PAD.decode(plain).map_err(|_| "eab.hmacEncoded is not valid base64")?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &secret);
    let protected = json!({"alg": "HS256", "kid": kid, "url": url});
    Ok(build_jws(&protected, &jwk.to_string(), |text| hmac::sign(&key, text).as_ref().to_vec()))
}

fn build_jws(protected: &Value, payload: &str, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> Value {
    let (protected, payload) = (base64url_encode(protected.to_string()), base64url_encode(payload));
    let signature = sign(format!("{protected}.{payload}").as_bytes());
    json!({"protected": protected, "payload": payload, "signature": base64url_encode(signature)})
}

pub(crate) fn base64url_encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) fn base64_encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn base64_decode(text: &str) -> Option<Vec<u8>> {
    // Go skips line breaks too.
    let text: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_key_round_trips_through_pkcs1_der() {
        let key = AccountKey::generate().expect("a key");
        let read = AccountKey::from_der(key.pkcs1()).expect("the same key");
        assert_eq!(read.thumbprint(), key.thumbprint());
        assert_eq!(key.jwk()["e"], "AQAB");
        assert_eq!(key.jwk()["n"].as_str().map(str::len), Some(342));
        assert!(AccountKey::from_der(b"\x30\x03\x02\x01").is_err());
    }

    #[test]
    fn eab_key_accepts_standard_and_url_safe_base64() {
        let jwk = json!({"kty": "RSA"});
        let sealed = |secret| build_external_account_binding("k", secret, "https://ca/new", &jwk);
        assert_eq!(sealed("-_8="), sealed("+/8"));
        assert!(sealed("not base64!").is_err());
    }
}
