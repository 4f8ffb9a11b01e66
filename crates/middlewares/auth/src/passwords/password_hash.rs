//! Password hashes: bcrypt, MD5 crypt and SHA-1.

use aws_lc_rs::{constant_time, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::md5_crypt::md5_crypt;

/// A user's password hash.
#[derive(Clone)]
pub enum PasswordHash {
    /// `$2a$`, `$2b$`, `$2x$`, `$2y$`: tens of milliseconds by design.
    Bcrypt(String),
    /// `{SHA}` followed by a base64-encoded SHA-1 digest.
    Sha1(String),
    /// `$1$` and `$apr1$`: a thousand rounds.
    Md5Crypt { magic: String, salt: String, full_hash: String },
    /// Plaintext, SHA-256-crypt and other unsupported formats, which match no password.
    Unknown,
}

const BCRYPT_LENGTH: usize = 60;
/// Length of the digest after the salt.
const MD5_CRYPT_LENGTH: usize = 22;
/// MD5 crypt hashes the whole password nearly 2,000 times, so a longer one is denied. The other
/// formats read it once.
const MD5_CRYPT_PASSWORD_BYTES_MAX: usize = 4096;

impl PasswordHash {
    pub fn new(text: &str) -> Self {
        if let Some(encoded) = text.strip_prefix("{SHA}") {
            return Self::Sha1(encoded.to_owned());
        }
        if ["$2a$", "$2b$", "$2x$", "$2y$"].iter().any(|prefix| text.starts_with(prefix)) {
            // Anything after the hash on the line is a comment.
            return Self::Bcrypt(text.get(..BCRYPT_LENGTH).unwrap_or(text).to_owned());
        }
        let mut parts = text.splitn(4, '$');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(""), Some(kind @ ("1" | "apr1")), Some(salt), Some(_)) => Self::Md5Crypt {
                magic: format!("${kind}$"),
                salt: salt.to_owned(),
                full_hash: text.to_owned(),
            },
            _ => Self::Unknown,
        }
    }

    /// Returns `true` if the hash is well-formed, so that some password can match it.
    pub fn is_usable(&self) -> bool {
        match self {
            Self::Bcrypt(hash) => hash.parse::<bcrypt::HashParts>().is_ok(),
            Self::Sha1(encoded) => STANDARD.decode(encoded).is_ok_and(|hash| hash.len() == 20),
            Self::Md5Crypt { magic, salt, full_hash } => {
                full_hash.len() == magic.len() + salt.len() + 1 + MD5_CRYPT_LENGTH
            }
            Self::Unknown => false,
        }
    }

    /// Returns `true` if verification is too slow to run on the worker thread.
    pub fn is_slow(&self) -> bool {
        matches!(self, Self::Bcrypt(_) | Self::Md5Crypt { .. })
    }

    /// Returns `true` if the password matches. The comparison takes constant time.
    pub fn matches(&self, password: &[u8]) -> bool {
        match self {
            // A malformed hash matches no password.
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::Sha1(expected) => constant_time_eq(expected, &encoded_sha1(password)),
            Self::Md5Crypt { magic, salt, full_hash } => {
                password.len() <= MD5_CRYPT_PASSWORD_BYTES_MAX
                    && constant_time_eq(full_hash, &md5_crypt(password, salt, magic))
            }
            Self::Unknown => false,
        }
    }
}

/// Returns a password's digest as [`PasswordHash::Sha1`] holds it.
pub fn encoded_sha1(password: &[u8]) -> String {
    STANDARD.encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, password))
}

fn constant_time_eq(expected: &str, computed: &str) -> bool {
    constant_time::verify_slices_are_equal(expected.as_bytes(), computed.as_bytes()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(hash: &str, password: &str, expected: bool) {
        let hash = PasswordHash::new(hash);
        assert!(hash.is_usable() || !expected);
        assert_eq!(hash.matches(password.as_bytes()), expected);
    }

    #[test]
    fn supported_hashes_verify_passwords() {
        for hash in [
            "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=",
            "$1$x7xoFP3p$2Bgs5y3YZsNNQ7xEO0mTW0",
            "$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/",
            "$2y$05$e3TBCuPDiYdQJ1RRPqjbfOLwIlFh0zHaHXaMLMVTHx6zkLb1xSvBO",
        ] {
            assert!(PasswordHash::new(hash).is_usable(), "{hash}");
            check(hash, "certainly wrong", false);
        }
        check("{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "password", true);
        let bcrypt = bcrypt::hash("password", 4).expect("a hash");
        check(&bcrypt, "password", true);
        check(&format!("{bcrypt} # a comment"), "password", true);
        check(&bcrypt.replacen("$2b$", "$2y$", 1), "password", true);
    }

    #[test]
    fn only_md5_crypt_denies_a_password_over_4_kib() {
        let (longest, too_long) = ("x".repeat(4096), "x".repeat(4097));
        check(&md5_crypt(longest.as_bytes(), "salt", "$apr1$"), &longest, true);
        check(&md5_crypt(too_long.as_bytes(), "salt", "$apr1$"), &too_long, false);
        check(&bcrypt::hash(&too_long, 4).expect("a hash"), &too_long, true);
        check(&format!("{{SHA}}{}", encoded_sha1(too_long.as_bytes())), &too_long, true);
    }

    #[test]
    fn unsupported_hashes_and_plaintext_never_match() {
        check("password", "password", false);
        check("$5$salt$hash", "password", false);
        check("$2y$nonsense", "password", false);
        check("", "", false);
        for hash in ["", "password", "$6$salt$hash", "$2y$nonsense", "$apr1$salt$short", "{SHA}x"] {
            assert!(!PasswordHash::new(hash).is_usable(), "{hash}");
        }
    }
}
