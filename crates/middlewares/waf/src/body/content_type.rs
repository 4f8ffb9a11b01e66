//! `Content-Type` and the parameters of headers, in the subset that all upstreams parse alike.

use memchr::memmem;
use util::is_token_byte;

use crate::body::{BodyParseError, RequestBodyProcessor};

/// Returns `true` if no upstream could take a `Content-Type` for another type.
pub fn is_unambiguous_content_type(content_type: &[u8]) -> bool {
    check_unambiguous(content_type).is_ok()
}

/// Rejects a `Content-Type` from which an upstream could pick another parser or decoding than
/// [`RequestBodyProcessor::from_content_type`] does.
pub(crate) fn check_unambiguous(content_type: &[u8]) -> Result<(), BodyParseError> {
    let processor = RequestBodyProcessor::from_content_type(content_type);
    let lower = content_type.to_ascii_lowercase();
    // The Fetch standard takes the last type of a list, PHP the first.
    let mut list = lower.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
    let first = list.next().unwrap_or_default();
    let has_second = list
        .any(|other| other != first && RequestBodyProcessor::from_content_type(other).is_some());
    // Node's formidable searches the whole header for these words.
    let hides = |word: &[u8], kind| processor != Some(kind) && contains(&lower, word);
    if has_second
        || hides(b"urlencoded", RequestBodyProcessor::Form)
        || processor.is_some() && hides(b"multipart/", RequestBodyProcessor::Multipart)
        || contains(&lower, b"boundary=") && hides(b"multipart", RequestBodyProcessor::Multipart)
    {
        return Err(BodyParseError::Ambiguous("ambiguous Content-Type"));
    }
    match processor.is_none() || has_inspectable_charset(&lower) {
        true => Ok(()),
        false => Err(BodyParseError::Ambiguous("unsupported charset")),
    }
}

/// Returns `true` if every `charset` parameter, however it is spelled, names a charset that the
/// rules can read.
pub(super) fn has_inspectable_charset(content_type: &[u8]) -> bool {
    let lower = content_type.to_ascii_lowercase();
    memmem::find_iter(&lower, b"charset").all(|at| {
        let rest = lower[at + b"charset".len()..].trim_ascii_start();
        let Some(value) = rest.strip_prefix(b"=") else { return !rest.starts_with(b"*") };
        let name = value.split(|byte| matches!(byte, b';' | b',')).next().unwrap_or_default();
        is_inspectable_charset(name)
    })
}

/// Returns `true` for charsets in which ASCII has no second spelling, as it has in UTF-7, UTF-16 or
/// EBCDIC.
pub(super) fn is_inspectable_charset(name: &[u8]) -> bool {
    if name.len() > CHARSET_BYTES_MAX {
        return false;
    }
    let mut name = name.trim_ascii().to_ascii_lowercase();
    name.retain(|byte| !b"-_\"'".contains(byte));
    let is_of = |family: &str| {
        name.strip_prefix(family.as_bytes()).is_some_and(|it| it.iter().all(u8::is_ascii_digit))
    };
    name.is_empty()
        || INSPECTABLE_CHARSETS.split(' ').any(|known| known.as_bytes() == name)
        || CHARSET_FAMILIES.into_iter().any(is_of)
}

/// The boundary of a multipart body.
pub(super) struct Boundary {
    pub(super) value: Vec<u8>,
    /// Shorter boundaries that parsers get if they stop at a comma, or at the end of a token.
    pub(super) prefixes: Vec<Vec<u8>>,
}

/// Parses `multipart/form-data; boundary=x`.
pub(super) fn parse_boundary(content_type: &[u8]) -> Result<Boundary, BodyParseError> {
    let ambiguous = BodyParseError::Ambiguous("ambiguous multipart boundary");
    let start = memchr::memchr(b';', content_type).unwrap_or(content_type.len());
    let all = parse_parameters(&content_type[start..]).ok_or(ambiguous)?;
    let position = all.iter().position(|it| it.key.eq_ignore_ascii_case(BOUNDARY));
    let position = position.ok_or(BodyParseError::Broken("missing multipart boundary"))?;
    let Parameter { key, raw, is_quoted } = all[position];
    // PHP takes the first `=` after the word, wherever it is, and prefers the word in lowercase.
    let has_word = |text: &[u8]| contains(&text.to_ascii_lowercase(), BOUNDARY);
    let is_decoy = |(at, other): (usize, &Parameter<'_>)| {
        at != position && (has_word(other.key) || has_word(other.raw))
    };
    let has_decoy = has_word(&content_type[..start])
        || all.iter().enumerate().any(is_decoy)
        || contains(&raw.to_ascii_lowercase(), b"boundary=")
        || key != BOUNDARY && contains(raw, BOUNDARY);
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b"'()+_,-./:=? ".contains(byte);
    let is_valid = (1..=70).contains(&raw.len())
        && raw.iter().all(is_allowed)
        && !matches!(raw, [b' ' | b'\'' | b',', ..] | [.., b' '])
        && (is_quoted || !raw.contains(&b','));
    if has_decoy || !is_valid {
        return Err(ambiguous);
    }
    let ends = [raw.iter().position(|byte| !is_token_byte(*byte)), memchr::memchr(b',', raw)];
    let prefixes = ends.into_iter().flatten().filter(|end| *end > 0);
    let prefixes = prefixes.map(|end| raw[..end].trim_ascii_end().to_vec()).collect();
    Ok(Boundary { value: raw.to_vec(), prefixes })
}

#[derive(Clone, Copy)]
pub(super) struct Parameter<'a> {
    pub(super) key: &'a [u8],
    /// The value without its quotes, and with its escapes.
    pub(super) raw: &'a [u8],
    pub(super) is_quoted: bool,
}

/// Parses `; a=b; c="d"`. Spaces are allowed only after a semicolon: PHP does not recognize
/// `filename ="a"`.
pub(super) fn parse_parameters(mut rest: &[u8]) -> Option<Vec<Parameter<'_>>> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        rest = rest.strip_prefix(b";")?;
        rest = &rest[rest.iter().take_while(|byte| **byte == b' ').count()..];
        if rest.is_empty() {
            break;
        }
        let (key, value) = rest.split_at(memchr::memchr(b'=', rest)?);
        let is_quoted = value.get(1) == Some(&b'"');
        let (raw, next) =
            if is_quoted { split_quoted(&value[2..])? } else { split_unquoted(&value[1..])? };
        if !is_token(key) || all.len() == PARAMETERS_MAX {
            return None;
        }
        all.push(Parameter { key, raw, is_quoted });
        rest = next;
    }
    Some(all)
}

/// Splits the text after an opening quote into the value and what follows its closing quote.
fn split_quoted(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut at = 0;
    while *text.get(at)? != b'"' {
        at += if text[at] == b'\\' { 2 } else { 1 };
    }
    // Python treats the quote in `\\"` as escaped.
    let (value, rest) = (&text[..at], &text[at + 1..]);
    (!value.ends_with(b"\\") || rest.is_empty()).then_some((value, rest))
}

fn split_unquoted(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (value, rest) = text.split_at(memchr::memchr(b';', text).unwrap_or(text.len()));
    let is_plain = |byte: &u8| *byte > b' ' && !matches!(byte, b'"' | b'\\');
    value.iter().all(is_plain).then_some((value, rest))
}

/// RFC 9110, 5.6.2.
pub(super) fn is_token(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().copied().all(is_token_byte)
}

pub(super) fn contains(text: &[u8], needle: &[u8]) -> bool {
    memmem::find(text, needle).is_some()
}

const BOUNDARY: &[u8] = b"boundary";
const PARAMETERS_MAX: usize = 16;
const CHARSET_BYTES_MAX: usize = 40;
/// In lowercase, without `-` and `_`.
const INSPECTABLE_CHARSETS: &str = "utf8 utf8mb4 ascii usascii koi8r koi8u gbk gb2312 gb18030 big5 eucjp euckr \
                        shiftjis sjis windows31j ms932 cp932 tis620 windows874";
const CHARSET_FAMILIES: [&str; 4] = ["iso8859", "latin", "windows125", "cp125"];
