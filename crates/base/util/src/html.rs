//! HTML escaping.

use std::borrow::Cow;

/// Escapes text for element content, or for an attribute in either kind of quotes.
pub fn escape(text: &str) -> Cow<'_, str> {
    let (mut escaped, mut start) = (String::new(), 0);
    for (at, byte) in text.bytes().enumerate() {
        if let Some(entity) = entity(byte) {
            escaped.extend([&text[start..at], entity]);
            start = at + 1;
        }
    }
    if start == 0 { text.into() } else { (escaped + &text[start..]).into() }
}

/// Returns the character reference for a byte that needs one.
#[inline]
pub fn entity(byte: u8) -> Option<&'static str> {
    match byte {
        b'&' => Some("&amp;"),
        b'<' => Some("&lt;"),
        b'>' => Some("&gt;"),
        b'"' => Some("&quot;"),
        b'\'' => Some("&#39;"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_quotes_are_escaped() {
        assert_eq!(escape("<é a='\"'>&lt;z"), "&lt;é a=&#39;&quot;&#39;&gt;&amp;lt;z");
        assert_eq!(escape("é"), "é");
    }
}
