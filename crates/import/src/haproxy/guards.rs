//! Which rules are there to keep somebody out, where their keyword does not say it.

use crate::haproxy::answers::place_of_target;
use crate::haproxy::parse::Line;

/// Tells whether an answer is there to keep somebody out: an error, or the way to a login.
pub(super) fn keeps_out(line: &Line, keyword: &str, at: usize) -> bool {
    match keyword {
        "return" => line.after("status").is_some_and(|status| status.starts_with('4')),
        "redirect" => is_guard(line.word(place_of_target(line, at) + 1)),
        _ => false,
    }
}

/// Tells whether a name is one of those that people give to what keeps others out.
pub(super) fn is_guard(name: &str) -> bool {
    let name = name.to_lowercase();
    GUARDS.iter().any(|word| name.contains(word))
}

/// Tells whether an action is a script that may answer by itself. Only a few names say that it does not.
pub(super) fn may_refuse(keyword: &str) -> bool {
    let Some(name) = keyword.strip_prefix("lua.") else { return false };
    let is_harmless = |word: &str| HARMLESS.iter().any(|it| word.eq_ignore_ascii_case(it));
    is_guard(name) || !name.split(['_', '-']).any(is_harmless)
}

/// Tells whether a sample only says which protocol a client speaks.
pub(super) fn is_of_first_bytes(sample: &str) -> bool {
    ["HTTP", "payload", "req.len", "req_len", "proto_http", "ssl_ver", "_alpn", "rdp_cookie"]
        .iter()
        .any(|part| sample.contains(part))
}

const HARMLESS: &[&str] = &["cors", "log", "metrics", "trace", "mirror"];
const GUARDS: &[&str] = &[
    "auth", "login", "signin", "sign-in", "denied", "deny", "forbid", "block", "captcha", "jwt",
    "oidc", "saml", "waf", "crowdsec",
];
