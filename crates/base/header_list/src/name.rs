//! Traits for header names.

use http::header::HeaderName;

/// A header name to look up.
pub trait AsHeaderName {
    /// Returns `true` if this matches `name`.
    fn equals_name(&self, name: &HeaderName) -> bool;

    /// Returns the name's bit in a list's filter.
    fn filter_bit(&self) -> u64;
}

/// Depends only on the length and the last two bytes, regardless of case, so it is cheap to compute.
#[inline(always)]
fn filter_bit(name: &str) -> u64 {
    /// Separates the names that browsers and servers send from those that each request looks up.
    const MULTIPLIER: u32 = 0x18eb_d7e1;
    let end = name.as_bytes().last_chunk().map_or(0, |end| u16::from_le_bytes(*end) | 0x2020);
    let key = ((name.len() as u32) << 16) | u32::from(end);
    1 << (key.wrapping_mul(MULTIPLIER) >> 26)
}

impl AsHeaderName for HeaderName {
    #[inline]
    fn equals_name(&self, name: &HeaderName) -> bool {
        self == name
    }

    #[inline(always)]
    fn filter_bit(&self) -> u64 {
        filter_bit(self.as_str())
    }
}

/// Compares case-insensitively.
impl AsHeaderName for str {
    #[inline]
    fn equals_name(&self, name: &HeaderName) -> bool {
        name.as_str().eq_ignore_ascii_case(self)
    }

    #[inline(always)]
    fn filter_bit(&self) -> u64 {
        filter_bit(self)
    }
}

impl AsHeaderName for String {
    #[inline]
    fn equals_name(&self, name: &HeaderName) -> bool {
        self.as_str().equals_name(name)
    }

    #[inline(always)]
    fn filter_bit(&self) -> u64 {
        filter_bit(self)
    }
}

impl<N: AsHeaderName + ?Sized> AsHeaderName for &N {
    #[inline]
    fn equals_name(&self, name: &HeaderName) -> bool {
        (**self).equals_name(name)
    }

    #[inline(always)]
    fn filter_bit(&self) -> u64 {
        (**self).filter_bit()
    }
}

/// A header name to insert.
pub trait IntoHeaderName {
    /// Converts to a `HeaderName`.
    fn into_name(self) -> HeaderName;
}

impl IntoHeaderName for HeaderName {
    #[inline]
    fn into_name(self) -> HeaderName {
        self
    }
}

impl IntoHeaderName for &HeaderName {
    #[inline]
    fn into_name(self) -> HeaderName {
        self.clone()
    }
}

/// The name must be lowercase.
///
/// # Panics
/// If it is not a valid lowercase name, like [`HeaderName::from_static`].
impl IntoHeaderName for &'static str {
    #[inline]
    fn into_name(self) -> HeaderName {
        HeaderName::from_static(self)
    }
}
