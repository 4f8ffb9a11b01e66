//! LDAP filter and DN escaping (RFC 4515, RFC 4514), and BER encoding of filters (RFC 4511,
//! 4.5.1.7).

use std::fmt::Write;

use util::hex;

use crate::ber::{self, encode_constructed, encode_element};

const AND: u8 = 0xa0;
const OR: u8 = 0xa1;
const NOT: u8 = 0xa2;
const EQUAL: u8 = 0xa3;
const SUBSTRINGS: u8 = 0xa4;
const GREATER_OR_EQUAL: u8 = 0xa5;
const LESS_OR_EQUAL: u8 = 0xa6;
const PRESENT: u8 = 0x87;
const APPROX_MATCH: u8 = 0xa8;
const EXTENSIBLE: u8 = 0xa9;

/// Maximum filter nesting depth.
const DEPTH_MAX: usize = 32;

/// Escapes an arbitrary string for use as a filter assertion value.
#[must_use]
pub fn escape_value(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '*' | '(' | ')' | '\\' | '\0' => {
                let _ = write!(escaped, "\\{:02x}", letter as u32);
            }
            letter => escaped.push(letter),
        }
    }
    escaped
}

/// Escapes a string for use as an attribute value in a DN.
#[must_use]
pub fn escape_dn_value(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let last = text.chars().count().saturating_sub(1);
    for (index, letter) in text.chars().enumerate() {
        match letter {
            '\0' => escaped.push_str("\\00"),
            ',' | '+' | '"' | '\\' | '<' | '>' | ';' | '=' => {
                escaped.push('\\');
                escaped.push(letter);
            }
            '#' | ' ' if index == 0 || letter == ' ' && index == last => {
                escaped.push('\\');
                escaped.push(letter);
            }
            letter => escaped.push(letter),
        }
    }
    escaped
}

/// Parses a filter string and encodes it as BER.
///
/// # Errors
/// Fails if the filter is invalid.
pub fn encode(text: &str) -> Result<Vec<u8>, String> {
    let text = text.trim();
    let whole = if text.starts_with('(') { text.to_owned() } else { format!("({text})") };
    let mut rest = whole.as_str();
    let filter =
        encode_group(&mut rest, 0).ok_or_else(|| format!("invalid LDAP filter {text:?}"))?;
    match rest.trim().is_empty() {
        true => Ok(filter),
        false => Err(format!("trailing characters after LDAP filter in {text:?}")),
    }
}

fn encode_group(text: &mut &str, depth: usize) -> Option<Vec<u8>> {
    if depth > DEPTH_MAX {
        return None;
    }
    *text = text.trim_start().strip_prefix('(')?.trim_start();
    let tag = match text.as_bytes().first()? {
        b'&' => AND,
        b'|' => OR,
        b'!' => NOT,
        _ => {
            let end = text.find(')')?;
            let (item_text, rest) = text.split_at(end);
            *text = &rest[1..];
            return encode_item(item_text);
        }
    };
    *text = text[1..].trim_start();
    let mut parts = Vec::new();
    while text.starts_with('(') {
        parts.push(encode_group(text, depth + 1)?);
        *text = text.trim_start();
    }
    *text = text.strip_prefix(')')?;
    // RFC 4526: an empty AND is true and an empty OR is false.
    match tag == NOT && parts.len() != 1 {
        true => None,
        false => Some(encode_constructed(tag, &parts)),
    }
}

fn encode_item(text: &str) -> Option<Vec<u8>> {
    let (name, value) = text.split_once('=')?;
    let octets = |bytes: &[u8]| encode_element(ber::OCTET_STRING, bytes);
    let pair = |tag: u8, name: &str| {
        let name = parse_attribute(name)?;
        Some(encode_constructed(tag, &[octets(name.as_bytes()), octets(&unescape(value)?)]))
    };
    if let Some(name) = name.strip_suffix('>') {
        return pair(GREATER_OR_EQUAL, name);
    }
    if let Some(name) = name.strip_suffix('<') {
        return pair(LESS_OR_EQUAL, name);
    }
    if let Some(name) = name.strip_suffix('~') {
        return pair(APPROX_MATCH, name);
    }
    if let Some(name) = name.strip_suffix(':') {
        return encode_extensible(name, value);
    }
    if value == "*" {
        return Some(encode_element(PRESENT, parse_attribute(name)?.as_bytes()));
    }
    if !value.contains('*') {
        return pair(EQUAL, name);
    }
    let parts: Vec<&str> = value.split('*').collect();
    let last = parts.len() - 1;
    let mut written = Vec::new();
    for (index, part) in parts.into_iter().enumerate().filter(|(_, part)| !part.is_empty()) {
        let tag = match index {
            0 => 0x80,
            index if index == last => 0x82,
            _ => 0x81,
        };
        written.push(encode_element(tag, &unescape(part)?));
    }
    let name = octets(parse_attribute(name)?.as_bytes());
    (!written.is_empty()).then(|| {
        encode_constructed(SUBSTRINGS, &[name, encode_constructed(ber::SEQUENCE, &written)])
    })
}

/// Encodes an extensible match, `name:dn:rule`, in which each part is optional.
fn encode_extensible(text: &str, value: &str) -> Option<Vec<u8>> {
    let mut parts: Vec<&str> = text.split(':').collect();
    let name = parts.remove(0);
    let has_dn = parts.first().is_some_and(|part| part.eq_ignore_ascii_case("dn"));
    if has_dn {
        parts.remove(0);
    }
    let rule = parts.pop();
    if !parts.is_empty() || (name.is_empty() && rule.is_none()) {
        return None;
    }
    let mut written = Vec::new();
    if let Some(rule) = rule {
        written.push(encode_element(0x81, parse_attribute(rule)?.as_bytes()));
    }
    if !name.is_empty() {
        written.push(encode_element(0x82, parse_attribute(name)?.as_bytes()));
    }
    written.push(encode_element(0x83, &unescape(value)?));
    if has_dn {
        written.push(encode_element(0x84, &[0xff]));
    }
    Some(encode_constructed(EXTENSIBLE, &written))
}

fn parse_attribute(name: &str) -> Option<&str> {
    let name = name.trim();
    let is_part =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b';' | b'_');
    (!name.is_empty() && name.bytes().all(is_part)).then_some(name)
}

fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        rest = after;
        if *first != b'\\' {
            bytes.push(*first);
            continue;
        }
        bytes.push(hex::decode_pair(*rest.first()?, *rest.get(1)?)?);
        rest = &rest[2..];
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(text: &str, expected: &[u8]) {
        assert_eq!(encode(text).as_deref(), Ok(expected), "{text}");
    }

    #[test]
    fn filters_encode_to_standard_ber() {
        check("(a=b)", &[0xa3, 6, 4, 1, b'a', 4, 1, b'b']);
        check("a=b", &[0xa3, 6, 4, 1, b'a', 4, 1, b'b']);
        check("(a=*)", &[0x87, 1, b'a']);
        check(r"(a=\2a)", &[0xa3, 6, 4, 1, b'a', 4, 1, b'*']);
        check("(!(a>=b))", &[0xa2, 8, 0xa5, 6, 4, 1, b'a', 4, 1, b'b']);
        check("(&(a=*)(b=*))", &[0xa0, 6, 0x87, 1, b'a', 0x87, 1, b'b']);
        check(
            "(a=x*y*z)",
            &[0xa4, 14, 4, 1, b'a', 0x30, 9, 0x80, 1, b'x', 0x81, 1, b'y', 0x82, 1, b'z'],
        );
        check("(a:r:=b)", &[0xa9, 9, 0x81, 1, b'r', 0x82, 1, b'a', 0x83, 1, b'b']);
    }

    #[test]
    fn malformed_filters_are_rejected() {
        for text in
            ["", "(", "(a)", "(a=b", "(a=b)(c=d)", "(!(a=b)(c=d))", r"(a=\zz)", "(a b=c)", "(=b)"]
        {
            assert!(encode(text).is_err(), "{text}");
        }
        assert!(encode(&format!("{}(a=b){}", "(!".repeat(40), ")".repeat(40))).is_err());
    }

    #[test]
    fn dn_values_are_escaped() {
        assert_eq!(escape_dn_value("ann"), "ann");
        assert_eq!(escape_dn_value(" a,b=c# "), r"\ a\,b\=c#\ ");
        assert_eq!(escape_dn_value("#a\0"), r"\#a\00");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(300))]

        /// Whatever somebody calls himself, the filter compares one attribute with that.
        #[test]
        fn escaped_value_cannot_inject_filter_syntax(name: String) {
            let filter = encode(&format!("(uid={})", escape_value(&name))).expect("a filter");
            let expected = encode_constructed(EQUAL, &[
                encode_element(ber::OCTET_STRING, b"uid"),
                encode_element(ber::OCTET_STRING, name.as_bytes()),
            ]);
            prop_assert_eq!(filter, expected);
        }

        #[test]
        fn arbitrary_filters_do_not_panic(text in r"[a-z()&|!=*\\:<>~ 0-9]{0,40}") {
            let _ = encode(&text);
        }
    }
}
