//! Which keys and headers have secret values, judging by their names.

use crate::suggest;

/// What is shown in place of a secret.
pub const MASK: &str = "***";

/// Returns `true` if a key or header name suggests a secret value. Matches misspelled keys too,
/// because diagnostics quote them.
pub fn is_secret_name(key: &str) -> bool {
    let key = key.to_lowercase();
    SECRET_SUBSTRINGS.iter().any(|part| key.contains(part))
        || key.ends_with("key")
        || key.starts_with("x-") && key.ends_with("-auth")
        || key.len() <= 16 && suggest::nearest(&key, SECRET_KEYS).is_some()
}

/// Returns `true` if the header `name` has a secret value.
pub fn is_secret_header(name: &str) -> bool {
    name.eq_ignore_ascii_case("cookie") || is_secret_name(name)
}

const SECRET_SUBSTRINGS: [&str; 5] = ["password", "secret", "token", "credential", "authorization"];
const SECRET_KEYS: [&str; 4] = ["password", "secret", "token", "users"];
