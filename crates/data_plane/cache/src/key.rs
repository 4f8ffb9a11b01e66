//! hot path
//!
//! Cache keys: the request URL, and the context that a response may implicitly depend on.

use std::hash::{BuildHasher, Hasher};

use foldhash::quality::RandomState;

/// The cache key of a request. It is built per request, so it borrows all parts.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheKey<'a> {
    /// The host and port, as the upstream gets them.
    pub host: &'a [u8],
    /// Path and query.
    pub target: &'a [u8],
    /// The path before middlewares, if they have changed it. Many pages may share one target.
    pub public_path: &'a [u8],
    pub forwarded: ForwardedKeyParts<'a>,
}

/// Request context that upstreams use for links, redirects or decisions. Each distinct context is
/// cached separately.
#[derive(Clone, Copy, Debug, Default)]
pub struct ForwardedKeyParts<'a> {
    /// The router or service that handles the request. Others may route the same URL elsewhere.
    pub owner_id: u64,
    /// Identifies the request headers that earlier middlewares set.
    pub header_edits: u64,
    /// `http` or `https`. This and the next fields hold what downstream proxies report about the
    /// client's request.
    pub scheme: &'a [u8],
    pub forwarded_host: &'a [u8],
    pub forwarded_port: &'a [u8],
    /// The path prefix that middlewares stripped.
    pub stripped_prefix: &'a [u8],
    /// The path that middlewares replaced.
    pub replaced_path: &'a [u8],
    /// Other headers that some upstreams depend on.
    pub extra_headers: &'a [u8],
}

/// An owned cache key.
#[derive(Debug)]
pub(crate) struct StoredKey {
    /// Hash of the URL: host, target and public path.
    pub(crate) url_hash: u64,
    owner_id: u64,
    header_edits: u64,
    /// All parts in order, each terminated by a line feed, which only the last can contain.
    joined_parts: Box<[u8]>,
}

const URL_PART_COUNT: usize = 3;

impl<'a> CacheKey<'a> {
    fn parts(&self) -> [&'a [u8]; 9] {
        let ForwardedKeyParts {
            scheme,
            forwarded_host,
            forwarded_port,
            stripped_prefix,
            replaced_path,
            extra_headers,
            owner_id: _,
            header_edits: _,
        } = self.forwarded;
        let Self { host, target, public_path, forwarded: _ } = *self;
        [
            host,
            target,
            public_path,
            scheme,
            forwarded_host,
            forwarded_port,
            stripped_prefix,
            replaced_path,
            extra_headers,
        ]
    }

    /// Hashes only the URL; the context is compared on lookup.
    #[inline]
    pub(crate) fn url_hash(&self, hasher: &RandomState) -> u64 {
        let mut hasher = hasher.build_hasher();
        hasher.write(self.host);
        hasher.write(self.target);
        if !self.public_path.is_empty() {
            hasher.write(self.public_path);
        }
        hasher.finish()
    }

    /// Hashes the whole key.
    pub(crate) fn full_hash(
        &self,
        hasher: &RandomState,
        hash_extra: impl FnOnce(&mut dyn Hasher),
    ) -> u64 {
        let mut hasher = hasher.build_hasher();
        for text in self.parts() {
            hasher.write(text);
            hasher.write_u8(b'\n');
        }
        hasher.write_u64(self.forwarded.owner_id);
        hasher.write_u64(self.forwarded.header_edits);
        hash_extra(&mut hasher);
        hasher.finish()
    }
}

impl StoredKey {
    pub(crate) fn new(key: &CacheKey<'_>, url_hash: u64) -> Self {
        let texts = key.parts();
        let mut joined = Vec::with_capacity(texts.iter().map(|text| text.len() + 1).sum());
        for text in texts {
            joined.extend_from_slice(text);
            joined.push(b'\n');
        }
        let ForwardedKeyParts { owner_id, header_edits, .. } = key.forwarded;
        Self { url_hash, owner_id, header_edits, joined_parts: joined.into() }
    }

    /// Returns `true` if this key equals `key`.
    #[inline]
    pub(crate) fn matches(&self, key: &CacheKey<'_>, hash: u64) -> bool {
        self.url_hash == hash
            && self.owner_id == key.forwarded.owner_id
            && self.header_edits == key.forwarded.header_edits
            && strip_parts(&self.joined_parts, &key.parts()).is_some_and(<[u8]>::is_empty)
    }

    /// Returns `true` if both keys have the same URL.
    pub(crate) fn has_same_url(&self, other: &Self) -> bool {
        let address = |key: &Self| key.parts().take(URL_PART_COUNT).map(<[u8]>::len).sum::<usize>();
        let length = address(self) + URL_PART_COUNT;
        self.url_hash == other.url_hash
            && self.joined_parts.get(..length) == other.joined_parts.get(..length)
    }

    /// Returns all parts, in the order of [`CacheKey::parts`].
    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.joined_parts.split(|byte| *byte == b'\n')
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.joined_parts.len()
    }
}

impl PartialEq for StoredKey {
    fn eq(&self, other: &Self) -> bool {
        self.url_hash == other.url_hash
            && self.owner_id == other.owner_id
            && self.header_edits == other.header_edits
            && self.joined_parts == other.joined_parts
    }
}

/// Strips `parts` from the front of `joined`. Returns `None` on a mismatch.
#[inline]
fn strip_parts<'t>(mut joined: &'t [u8], parts: &[&[u8]]) -> Option<&'t [u8]> {
    for text in parts {
        // Most parts are empty, and a comparison is a call.
        if !text.is_empty() {
            joined = joined.strip_prefix(*text)?;
        }
        joined = joined.strip_prefix(b"\n")?;
    }
    Some(joined)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key<'a>(host: &'a str, target: &'a str, scheme: &'a str, owner_id: u64) -> CacheKey<'a> {
        let forwarded = ForwardedKeyParts {
            owner_id,
            scheme: scheme.as_bytes(),
            ..ForwardedKeyParts::default()
        };
        CacheKey {
            host: host.as_bytes(),
            target: target.as_bytes(),
            forwarded,
            ..CacheKey::default()
        }
    }

    #[test]
    fn different_cache_keys_do_not_match_despite_equal_hash() {
        let hasher = RandomState::default();
        let key_of_a = key("a", "/b", "http", 1);
        let hash = key_of_a.url_hash(&hasher);
        let stored = StoredKey::new(&key_of_a, hash);
        let check = |other: CacheKey<'_>, is_it, is_there| {
            assert_eq!(stored.matches(&other, hash), is_it, "{other:?}");
            assert_eq!(stored.has_same_url(&StoredKey::new(&other, hash)), is_there, "{other:?}");
        };
        check(key_of_a, true, true);
        check(key("a", "/b", "https", 1), false, true);
        check(key("a", "/b", "http", 2), false, true);
        check(CacheKey { public_path: b"/c", ..key_of_a }, false, false);
        check(key("a", "/bc", "http", 1), false, false);
        check(key("a", "/", "http", 1), false, false);
        check(key("", "a/b", "http", 1), false, false);
    }
}
