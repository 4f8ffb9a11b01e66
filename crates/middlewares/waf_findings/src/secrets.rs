//! Recognizes text that may be a credential. In doubt, it is one.

use std::ops::Range;

/// Returns `true` if a name, or text that contains names, suggests a credential.
pub(crate) fn is_sensitive(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text).to_lowercase();
    let mut words = text.split(|letter: char| !letter.is_ascii_alphabetic());
    SENSITIVE_SUBSTRINGS.iter().any(|part| text.contains(part))
        || words.any(|word| SENSITIVE_WORDS.contains(&word))
}

/// Returns `true` if part of a value may be or precede a credential, as in nested JSON or a URL.
pub(crate) fn may_hold_secret(text: &[u8]) -> bool {
    let decoded: Vec<u8> = percent_encoding::percent_decode(text).collect();
    let url = decoded.windows(2).position(|it| it == b"//").map(|at| &decoded[at..]);
    is_sensitive(&decoded) || url.is_some_and(|url| url.iter().any(|it| b":@?".contains(it)))
}

/// Returns the parts of a text that look random, such as keys, hashes and UUIDs.
pub(crate) fn find_tokens(text: &[u8]) -> Vec<Range<usize>> {
    let random = find_runs(text, is_word_byte).filter(|run| looks_random(&text[run.clone()]));
    random.map(|run| run.start + token_prefix_length(&text[run.clone()])..run.end).collect()
}

/// Replaces tokens with an ellipsis, and control characters with escapes.
pub(crate) fn mask_tokens(text: &[u8]) -> String {
    let mut text = text.to_vec();
    for token in find_tokens(&text).into_iter().rev() {
        text.splice(token, MASK.bytes());
    }
    let visible = |letter: char| match letter {
        '"' | '\'' | '\\' => letter.to_string(),
        _ => letter.escape_debug().to_string(),
    };
    String::from_utf8_lossy(&text).chars().map(visible).collect()
}

/// Returns the longest stretches of bytes that satisfy `is_part`.
pub(crate) fn find_runs(
    text: &[u8],
    is_part: fn(&u8) -> bool,
) -> impl Iterator<Item = Range<usize>> {
    let ranges = text.split(move |byte| !is_part(byte)).scan(0, |start, run| {
        let range = *start..*start + run.len();
        *start = range.end + 1;
        Some(range)
    });
    ranges.filter(|range| !range.is_empty())
}

pub(crate) fn is_word_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

fn looks_random(run: &[u8]) -> bool {
    let changes = |from: fn(&u8) -> bool, to: fn(&u8) -> bool| {
        run.windows(2).filter(|pair| from(&pair[0]) && to(&pair[1])).count()
    };
    let (letter, digit) = (u8::is_ascii_alphabetic, u8::is_ascii_digit);
    let capitals = changes(u8::is_ascii_lowercase, u8::is_ascii_uppercase);
    let has_digit = run.iter().any(digit);
    run.len() >= TOKEN_BYTES_MIN
        && (changes(letter, digit) + changes(digit, letter) >= 3
            || run.iter().filter(|it| digit(it)).count() >= 12
            || has_digit && capitals >= 3
            || run.len() >= 24 && capitals * 6 >= run.len())
}

/// Returns the length of a prefix such as `ghp_` or `wordpress_logged_in_`.
fn token_prefix_length(run: &[u8]) -> usize {
    let label = run.iter().take_while(|it| it.is_ascii_lowercase() || b"-_".contains(it)).count();
    let label = &run[..label.min(run.len() - TOKEN_BYTES_MIN)];
    label.iter().rposition(|it| b"-_".contains(it)).map_or(0, |at| at + 1)
}

pub(crate) const MASK: &str = "…";
const TOKEN_BYTES_MIN: usize = 16;
const SENSITIVE_SUBSTRINGS: [&str; 36] = [
    "assertion",
    "auth",
    "bearer",
    "card",
    "contrase",
    "cookie",
    "credential",
    "csrf",
    "iban",
    "jwt",
    "kennwort",
    "key",
    "login",
    "logon",
    "mnemonic",
    "nonce",
    "otp",
    "parol",
    "pass",
    "private",
    "psw",
    "pwd",
    "recover",
    "register",
    "reset",
    "saml",
    "secret",
    "senha",
    "sess",
    "signature",
    "signin",
    "signup",
    "ticket",
    "token",
    "wachtwoord",
    "xsrf",
];
const SENSITIVE_WORDS: [&str; 15] = [
    "basic", "code", "cvc", "cvv", "hmac", "mdp", "pin", "psk", "pw", "retype", "sid", "sig",
    "sign", "ssn", "tan",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_uuids_and_card_numbers_are_masked_but_identifiers_are_not() {
        let check = |text: &str, expected: &str| assert_eq!(mask_tokens(text.as_bytes()), expected);
        check("a ghp_16C7e42F292c6912E7710c838347Ae178B4a'", "a ghp_…'");
        check("f058ebd6-02f7-4d3f-942e-904344e8cde5", "…");
        check("4111111111111111", "…");
        check(
            "wpTextbox1 git-receive-pack XMLHttpRequestUpload",
            "wpTextbox1 git-receive-pack XMLHttpRequestUpload",
        );
        check("a\n\u{202e}ö", r"a\n\u{202e}ö");
    }
}
