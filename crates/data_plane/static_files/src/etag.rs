//! Entity tags for files (`ETag`, RFC 9110, 8.8.3). All nodes compute the same tag for a file.
//!
//! Tags are content hashes, because reproducible images give all files the same date and a new
//! version often has the same length.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use aws_lc_rs::digest::{Context, SHA256};
use http::HeaderValue;
use util::hex;

/// Larger files are not hashed in full; the tag covers their date and `SAMPLE_COUNT` samples.
const FULL_HASH_BYTES_MAX: u64 = 16 << 20;
const SAMPLE_COUNT: u64 = 16;
const CHUNK_BYTES: usize = 64 << 10;

/// The part of a file's hash that its ETag shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileDigest([u8; DIGEST_BYTES]);

const DIGEST_BYTES: usize = 12;

impl FileDigest {
    /// Returns the ETag of the file in the given coding.
    pub(crate) fn to_etag(self, coding: &str) -> io::Result<HeaderValue> {
        let digits = hex::encode(&self.0);
        HeaderValue::try_from(format!("\"{digits}{coding}\"")).map_err(io::Error::other)
    }
}

/// Hashes a file. `content` is the cached data that clients get, if any; the file may have changed
/// since it was read.
pub(crate) fn compute(
    content: Option<&[u8]>,
    file: &File,
    length: u64,
    modified: (i64, i64),
) -> io::Result<FileDigest> {
    let mut digest = Context::new(&SHA256);
    let mut piece = vec![0; if content.is_some() { 0 } else { CHUNK_BYTES }];
    if let Some(content) = content {
        digest.update(content);
    } else if length <= FULL_HASH_BYTES_MAX {
        let mut offset = 0;
        while let read @ 1.. = file.read_at(&mut piece, offset)? {
            digest.update(&piece[..read]);
            offset += read as u64;
        }
    } else {
        digest.update(format!("{length} ({}, {})", modified.0, modified.1).as_bytes());
        let last = length - CHUNK_BYTES as u64;
        for place in 0..SAMPLE_COUNT {
            file.read_exact_at(&mut piece, last / (SAMPLE_COUNT - 1) * place)?;
            digest.update(&piece);
        }
        // Archives have their checksums at the end.
        file.read_exact_at(&mut piece, last)?;
        digest.update(&piece);
    }
    let mut prefix = [0; DIGEST_BYTES];
    prefix.copy_from_slice(&digest.finish().as_ref()[..DIGEST_BYTES]);
    Ok(FileDigest(prefix))
}

#[cfg(test)]
mod tests {
    use testkit::temp_dir::TempDir;

    use super::*;

    #[test]
    fn etag_changes_with_content_despite_same_mtime() {
        let folder = TempDir::new("tags");
        let check = |length: u64, places: &[u64]| {
            let mut tags = Vec::new();
            for place in places {
                folder.write("a", "");
                let file = File::options().write(true).read(true).open(folder.path().join("a"));
                let file = file.expect("a file");
                file.set_len(length).expect("room");
                file.write_all_at(b"x", *place).expect("written");
                let tag = |content| compute(content, &file, length, (315_532_800, 0))?.to_etag("");
                let of_file = tag(None).expect("a tag");
                if length <= FULL_HASH_BYTES_MAX {
                    let content = std::fs::read(folder.path().join("a")).expect("a content");
                    assert_eq!(tag(Some(&content)).expect("a tag"), of_file);
                }
                tags.push(of_file);
            }
            tags.sort_by(|one, other| one.as_bytes().cmp(other.as_bytes()));
            tags.dedup();
            assert_eq!(tags.len(), places.len(), "{length}");
        };
        check(10, &[0, 9]);
        check(FULL_HASH_BYTES_MAX, &[0, 9_999_999, FULL_HASH_BYTES_MAX - 1]);
        check(FULL_HASH_BYTES_MAX * 2, &[0, FULL_HASH_BYTES_MAX * 2 - 1]);
    }

    #[test]
    fn large_file_etag_is_stable_across_releases() {
        let folder = TempDir::new("sampled-tag");
        let file = File::create_new(folder.path().join("a")).expect("a file");
        file.set_len(32 << 20).expect("room");
        let digest = compute(None, &file, 32 << 20, (315_532_800, 0)).expect("a digest");
        let tag = digest.to_etag("").expect("a tag");
        assert_eq!(tag, "\"bf9a62c8c6694e455fa38335\"");
    }
}
