//! Heuristics for secrets in text that has no type.

use std::borrow::Cow;

use rule_language::redacted_rule;
use serde_json::Value;
use util::secret_names::{MASK, is_secret_header, is_secret_name};

use crate::line_nesting::IndentedText;

/// Applies [`redact_line`] to each line of `text`.
pub fn redact_lines(text: &str) -> String {
    let outline = IndentedText::new(text.to_owned());
    let line = |(number, line): (usize, &str)| {
        let content = line.trim_end_matches(['\n', '\r']);
        redact_line(outline.parents(number), content) + &line[content.len()..]
    };
    text.split_inclusive('\n').enumerate().map(line).collect()
}

/// Redacts one line of a file; `parents` are the lines of its ancestor keys. Masks the values of
/// keys such as `password`, everything nested under them, hashes, and URL user information. Errs on
/// the side of masking too much.
pub fn redact_line<'a>(parents: impl Iterator<Item = &'a str>, line: &str) -> String {
    let content = line.trim_start();
    let (margin, _) = line.split_at(line.len() - content.len());
    let has_marker = has_password_hash(content) || content.contains("-----BEGIN");
    if has_marker || looks_like_pem_body(content) || parents.take(PARENTS_MAX).any(has_secret_key) {
        return format!("{margin}{MASK}");
    }
    // Mask everything after the first secret key.
    let ends_of_keys = line.match_indices([':', '=']).map(|(at, _)| at);
    for at in ends_of_keys {
        let (key, value) = line.split_at(at + 1);
        if is_secret_key(trailing_key(&key[..at])) && !value.trim().is_empty() {
            return format!("{key} {MASK}");
        }
    }
    mask_credentials(line).unwrap_or_else(|| line.to_owned())
}

/// Returns `true` if `text` contains the hash of a password.
pub(super) fn has_password_hash(text: &str) -> bool {
    // The prefix alone does not tell, because a replacement such as `$1$2` has it too.
    let is_crypt_hash = |word: &str| {
        let checksum = word.rsplit('$').next().unwrap_or_default();
        CRYPT_FORMATS
            .iter()
            .any(|(prefix, length)| checksum.len() == *length && word.contains(prefix))
    };
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"$./=".contains(it));
    HASH_PREFIXES.iter().any(|prefix| text.contains(prefix)) || words.any(is_crypt_hash)
}

/// Returns `false` only for file names, certificates and public keys.
pub fn is_private_content(text: &str) -> bool {
    if text.trim_start().starts_with('{') {
        let keys = serde_json::from_str::<Value>(text).unwrap_or_default();
        // RFC 7518, section 6: `k` is a symmetric key and `d` a private one.
        let is_public = |key: &Value| key.get("k").is_none() && key.get("d").is_none();
        return !keys["keys"].as_array().is_some_and(|keys| keys.iter().all(is_public));
    }
    let mut labels = text.split("-----BEGIN ").skip(1).peekable();
    if labels.peek().is_some() {
        let is_public = |label: &str| PUBLIC_PEM_LABELS.iter().any(|it| label.starts_with(it));
        return !labels.all(is_public);
    }
    // A key without its armor, or a whole PEM file in base64.
    text.contains('\n')
        || text.len() >= 64 && !text.starts_with('/') && !text.contains(['.', '-', '_'])
}

/// Returns `true` if `line` looks like a line of a PEM body.
fn looks_like_pem_body(line: &str) -> bool {
    let is_mixed = |word: &str| {
        let kinds = [char::is_ascii_uppercase, char::is_ascii_lowercase, char::is_ascii_digit];
        kinds.iter().all(|is_kind| word.chars().any(|it| is_kind(&it)))
    };
    let mut words = line.split(|it: char| !it.is_ascii_alphanumeric() && !"+/=".contains(it));
    words.any(|word| word.len() >= 60 && is_mixed(word))
}

fn is_secret_key(key: &str) -> bool {
    // The URL of an alert destination is its credential.
    let listed = ["params", "destinations", "customHeaders", "jwksFile"];
    listed.iter().any(|it| key.eq_ignore_ascii_case(it)) || is_secret_header(key)
}

/// Returns `true` if the values nested under `line` are secret.
fn has_secret_key(line: &str) -> bool {
    // Truncate: one long line can be the parent of many others.
    let line = line.trim_start();
    let line = &line[..line.floor_char_boundary(256)];
    let key = trailing_key(line.split([':', '=']).next().unwrap_or_default());
    is_secret_key(key) || key.eq_ignore_ascii_case("keyFile")
}

/// Returns the key at the end of `text`, without quotes.
fn trailing_key(text: &str) -> &str {
    let text = text.trim_end().trim_end_matches(['"', '\'']);
    let is_of_key = |character: char| character.is_alphanumeric() || "-_.".contains(character);
    text.rsplit(|character| !is_of_key(character)).next().unwrap_or_default()
}

/// Returns `url`, or a message that quotes URLs or rules, with their credentials masked as `***`.
pub fn redacted_url(url: &str) -> Cow<'_, str> {
    mask_credentials(url).map_or(Cow::Borrowed(url), Cow::Owned)
}

/// Masks user information and secret query parameters in all URLs in `text`, and the secret values
/// of its rules. Returns `None` if there are none.
pub(crate) fn mask_credentials(text: &str) -> Option<String> {
    if !text.contains(['@', '?', '(']) {
        return None;
    }
    let shown = mask_secret_parameters(&mask_userinfo(&redacted_rule(text)));
    (shown != text).then_some(shown)
}

fn mask_userinfo(line: &str) -> String {
    let mut parts = line.split("://");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let url = &part[..part.find(char::is_whitespace).unwrap_or(part.len())];
        let authority = &url[..url.find('/').unwrap_or(url.len())];
        // A slash in the password makes the URL invalid, but the password must still be masked.
        let port = authority.rsplit(']').next().and_then(|it| it.split_once(':'));
        let has_bad_port =
            port.is_some_and(|(_, port)| !port.bytes().all(|it| it.is_ascii_digit()));
        // So does a space. Text in a message may follow a real port or a colon, and is no password.
        let may_have_space =
            port.is_some_and(|(_, port)| port.starts_with(|it: char| !it.is_ascii_digit()));
        let with_spaces = &part[..part.find(['/', '"', '#', '\n']).unwrap_or(part.len())];
        let user_end = authority
            .rfind('@')
            .or_else(|| url.rfind('@').filter(|_| has_bad_port))
            .or_else(|| with_spaces.rfind('@').filter(|_| may_have_space));
        text.push_str("://");
        text.extend(user_end.map_or(["", part], |end| [MASK, &part[end..]]));
    }
    text
}

fn mask_secret_parameters(line: &str) -> String {
    let Some(start) = line.find('?') else { return line.to_owned() };
    let mut text = line[..start].to_owned();
    for part in line[start..].split_inclusive(['?', '&', ' ', '"', '\'', '`', '\n']) {
        let pair = part.trim_end_matches(['?', '&', ' ', '"', '\'', '`', '\n']);
        match pair.split_once('=') {
            // `$1` and `{query}` are rewrite placeholders.
            Some((name, value))
                if text.ends_with(['?', '&'])
                    && !value.is_empty()
                    && !value.starts_with(['$', '{', '('])
                    && is_secret_name(name) =>
            {
                text.extend([name, "=", MASK, &part[pair.len()..]]);
            }
            _ => text.push_str(part),
        }
    }
    text
}

/// Prefixes of `htpasswd` hashes.
const HASH_PREFIXES: [&str; 6] = ["$2a$", "$2b$", "$2x$", "$2y$", "$apr1$", "{SHA}"];
/// Prefixes of MD5, SHA-256 and SHA-512 `crypt` hashes, with the lengths of their checksums.
const CRYPT_FORMATS: [(&str, usize); 3] = [("$1$", 22), ("$5$", 43), ("$6$", 86)];
/// The maximum nesting depth of a file.
const PARENTS_MAX: usize = 100;
const PUBLIC_PEM_LABELS: [&str; 4] = ["CERTIFICATE", "PUBLIC KEY", "RSA PUBLIC KEY", "X509 CRL"];

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects the last line of a text to be shown like this.
    fn check(text: &str, expected: &str) {
        let outline = IndentedText::new(text.to_owned());
        let last = text.lines().count() - 1;
        let line = outline.line(last).expect("a line");
        assert_eq!(redact_line(outline.parents(last), line), expected, "{text}");
    }

    #[test]
    fn values_of_secret_keys_are_hidden() {
        check("  password: hunter2", "  password: ***");
        check("a: {name: x, passwrd: hunter2}", "a: {name: x, passwrd: ***");
        check("tokenFile = \"/run/x\"", "tokenFile = ***");
        check("  \"X-Api-Key\": abc", "  \"X-Api-Key\": ***");
        check("  users:", "  users:");
    }

    #[test]
    fn values_nested_under_secret_keys_are_redacted() {
        check("basicAuth:\n  users:\n    - admin:plain", "    ***");
        check("basicAuth:\n  users:\n  - a:b\n  # two\n  - c:d", "  ***");
        check("users = [\n  \"a:b\",\n  \"c:d\"", "  ***");
        check("users = [\n\"a:b\",\n\"c:d\"", "***");
        check("basicAuth:\n  users:\n  - a:b\n  realm: x", "  realm: x");
    }

    #[test]
    fn password_hashes_and_url_credentials_are_redacted() {
        check("  usrs: [\"a:$2y$05$abc\"]", "  ***");
        check("- url: http://me:pass@10.0.0.1/x", "- url: http://***@10.0.0.1/x");
    }

    #[test]
    fn lines_without_secrets_are_not_redacted() {
        for line in ["    rul: Host(`a`) && Path(`/b`)", "  service: shop", "- url: http://a:80/@b"]
        {
            check(&format!("http:\n  routers:\n{line}"), line);
        }
    }

    #[test]
    fn crypt_hashes_are_redacted_but_replacements_are_not() {
        for (prefix, length) in [("$1$", 22), ("$5$rounds=9000$", 43), ("$6$", 86)] {
            check(&format!("# bob:{prefix}salt${}", ".".repeat(length)), "***");
        }
        check("replacement: /$1$2/index.html", "replacement: /$1$2/index.html");
    }
}
