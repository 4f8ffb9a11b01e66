//! The ID that connects a request's response, log lines and WAF findings.

use http::HeaderValue;

/// A request ID. It needs no escaping in headers, logs, HTML or JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId(HeaderValue);

impl RequestId {
    /// Generates 32 hexadecimal digits, as nginx does. They are unique, but not secret.
    pub fn random() -> Self {
        let bits = fastrand::u128(..);
        let digits: [u8; 32] =
            std::array::from_fn(|at| b"0123456789abcdef"[(bits >> (at * 4)) as usize & 15]);
        Self(HeaderValue::from_bytes(&digits).expect("digits are a valid header value"))
    }

    /// Accepts the ID of another proxy, if it is short and has only harmless characters.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let is_harmless = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.:;=+/@|".contains(byte);
        let is_valid = (1..=BYTES_MAX).contains(&text.len()) && text.iter().all(is_harmless);
        is_valid.then(|| HeaderValue::from_bytes(text).ok().map(Self))?
    }

    pub fn as_str(&self) -> &str {
        self.0.to_str().unwrap_or_default()
    }

    pub fn header_value(&self) -> &HeaderValue {
        &self.0
    }
}

const BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_id_over_128_bytes_or_with_unsafe_characters_is_rejected() {
        let check = |text: &str, is_valid: bool| {
            assert_eq!(RequestId::parse(text.as_bytes()).is_some(), is_valid, "{text}");
        };
        check(RequestId::random().as_str(), true);
        check("f058ebd6-02f7-4d3f-942e-904344e8cde5", true);
        check("Root=1-67891233-abcdef012345678912345678;Sampled=1", true);
        check(&"a".repeat(128), true);
        check(&"a".repeat(129), false);
        for text in ["", "a b", "a,b", "a\tb", "<b>", "a\"", "a'", "a\\", "%0a", "{url}", "ö"] {
            check(text, false);
        }
    }
}
