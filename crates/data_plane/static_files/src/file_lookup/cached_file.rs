//! Loads files and their precompressed variants into the cache, within its memory limit.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use exchange::preconditions::CacheValidators;
use header_list::HeaderList;
use http::header::{
    ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_TYPE, ETAG, HeaderValue, LAST_MODIFIED, VARY,
};
use system::FileStamp;
use util::memory_pressure::{MemoryPressure, pool_bytes};

use super::{CACHED_FILE_BYTES_MAX, FileResolver, LookupOutcome};
use crate::cache::Cache;
use crate::digest_cache::VariantName;
use crate::etag::{FileDigest, compute};
use crate::last_modified::format_header;
use crate::precompressed::{AcceptedCodings, ContentCoding};
use crate::response::FileRepresentation;

/// A file and its precompressed variants.
pub(crate) struct CachedFile {
    /// Relative to the root.
    pub(crate) path: String,
    uncompressed: FileVariant,
    /// In order of preference.
    compressed: Vec<(ContentCoding, FileVariant)>,
    _reservation: MemoryReservation,
}

struct FileVariant {
    version: FileVersion,
    representation: FileRepresentation,
}

/// All that a cached variant must share with its file to be up to date.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    stamp: FileStamp,
    /// Otherwise another change may get the same stamp.
    is_settled: bool,
    /// `Last-Modified` then shows another date, until the file's own has come.
    is_dated_ahead: bool,
}

/// A memory reservation, released on drop.
struct MemoryReservation {
    bytes: u64,
    shared_used_bytes: Arc<AtomicU64>,
}

/// Hashing so little content costs less than opening its file, and is not worth a cache entry.
const TINY_FILE_BYTES_MAX: usize = 4 << 10;

impl FileResolver {
    /// Returns the cached content of open files, and loads it if they have changed.
    pub(crate) fn get_or_load(
        &self,
        path: &str,
        plain: (File, Metadata),
        compressed: Vec<(ContentCoding, (File, Metadata))>,
        accepted: AcceptedCodings,
    ) -> io::Result<LookupOutcome> {
        let variants = compressed.iter().map(|(coding, file)| (Some(*coding), file));
        let variants = [(None, &plain)].into_iter().chain(variants);
        let versions =
            variants.map(|(coding, (_, metadata))| self.version((path, coding), metadata));
        let versions: Vec<FileVersion> = versions.collect();
        let found = match self.file_cache.get(path).filter(|found| found.is_up_to_date(&versions)) {
            Some(found) => found,
            None => {
                let found = Arc::new(self.load(path, &plain, &compressed)?);
                self.file_cache.set(path, Some(&found));
                found
            }
        };
        let (coding, chosen) = found.select_variant(accepted);
        let file = match chosen.content {
            Some(_) => None,
            None => {
                let chosen = compressed.into_iter().find(|(other, _)| Some(*other) == coding);
                Some(Arc::new(chosen.map_or(plain.0, |(_, (file, _))| file)))
            }
        };
        Ok(LookupOutcome::File(found, file))
    }

    /// Reads small files into memory and prepares the response headers.
    fn load(
        &self,
        path: &str,
        plain: &(File, Metadata),
        compressed: &[(ContentCoding, (File, Metadata))],
    ) -> io::Result<CachedFile> {
        let all = [plain].into_iter().chain(compressed.iter().map(|(_, file)| file));
        let lengths =
            all.map(|(_, metadata)| metadata.len()).filter(|it| *it <= CACHED_FILE_BYTES_MAX);
        let memory = self.reserve(lengths.sum());
        let content_type = self.media_types.for_path(path);
        let varies = !compressed.is_empty();
        let variant = |(file, metadata): &(File, Metadata), coding: Option<ContentCoding>| {
            // Before the read, so that a version cannot settle between the two.
            let version = self.version((path, coding), metadata);
            let content = match metadata.len() {
                length if length <= CACHED_FILE_BYTES_MAX && memory.is_some() => {
                    read_content(file, length)?
                }
                _ => None,
            };
            let digest = self.digest((path, coding), version, file, content.as_deref())?;
            FileVariant::new((version, digest), metadata, content, &content_type, (coding, varies))
        };
        let compressed = compressed
            .iter()
            .map(|(coding, file)| Ok::<_, io::Error>((*coding, variant(file, Some(*coding))?)));
        Ok(CachedFile {
            path: path.to_owned(),
            uncompressed: variant(plain, None)?,
            compressed: compressed.collect::<Result<_, _>>()?,
            _reservation: memory.unwrap_or(MemoryReservation {
                bytes: 0,
                shared_used_bytes: Arc::clone(&self.used_bytes),
            }),
        })
    }

    fn version(&self, name: VariantName<'_>, metadata: &Metadata) -> FileVersion {
        let (stamp, now) = (FileStamp::new(metadata), unix_time());
        let is_settled = self.digest_cache.is_settled(name, stamp, now);
        FileVersion { stamp, is_settled, is_dated_ahead: stamp.is_modified_after(now) }
    }

    /// Returns the digest of a file, or of the `content` that was just read from it.
    fn digest(
        &self,
        name: VariantName<'_>,
        FileVersion { stamp, is_settled, .. }: FileVersion,
        file: &File,
        content: Option<&[u8]>,
    ) -> io::Result<FileDigest> {
        let hash = || compute(content, file, stamp.length, stamp.modified);
        let is_tiny = content.is_some_and(|content| content.len() <= TINY_FILE_BYTES_MAX);
        // Content that changed during the read must not get the ETag of the earlier version.
        if is_tiny || !is_settled || FileStamp::new(&file.metadata()?) != stamp {
            return hash();
        }
        self.digest_cache.get_or_compute(name, stamp, unix_time(), hash)
    }

    /// Reserves memory, evicting as needed. Returns `None` if in-flight responses hold all of it.
    fn reserve(&self, bytes: u64) -> Option<MemoryReservation> {
        for _ in 0..=Cache::<CachedFile>::SET_COUNT {
            let before = self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
            let memory =
                MemoryReservation { bytes, shared_used_bytes: Arc::clone(&self.used_bytes) };
            if before + bytes <= cache_bytes_max() {
                return Some(memory);
            }
            drop(memory);
            self.lookup_cache.evict_next_set();
            self.file_cache.evict_next_set();
        }
        None
    }

    /// Evicts files down to the current limit. It takes one call, because the table is small.
    pub(super) fn shrink(&self) -> bool {
        drop(self.reserve(0));
        false
    }
}

/// Returns the memory limit for the cached files of one service.
fn cache_bytes_max() -> u64 {
    let bytes = pool_bytes(32, 64 << 20) as u64;
    if MemoryPressure::ShrinkCaches.is_reached() { bytes / 8 } else { bytes }
}

impl CachedFile {
    /// Selects the variant for a client.
    pub(crate) fn select_variant(
        &self,
        accepted: AcceptedCodings,
    ) -> (Option<ContentCoding>, &FileRepresentation) {
        let compressed = self.compressed.iter().find(|(coding, _)| accepted.accepts(*coding));
        match compressed {
            Some((coding, version)) => (Some(*coding), &version.representation),
            None => (None, &self.uncompressed.representation),
        }
    }

    fn is_up_to_date(&self, versions: &[FileVersion]) -> bool {
        let variants =
            [&self.uncompressed].into_iter().chain(self.compressed.iter().map(|(_, it)| it));
        variants.map(|variant| &variant.version).eq(versions)
            && versions.iter().all(|version| version.is_settled)
    }
}

impl FileVariant {
    fn new(
        (version, digest): (FileVersion, FileDigest),
        metadata: &Metadata,
        content: Option<Bytes>,
        content_type: &HeaderValue,
        (coding, varies): (Option<ContentCoding>, bool),
    ) -> io::Result<Self> {
        let length = content.as_ref().map_or(metadata.len(), |content| content.len() as u64);
        // `Last-Modified` must not be in the future.
        let modified = metadata.modified()?.min(SystemTime::now());
        let date = format_header(modified);
        let name = coding.map_or("", ContentCoding::name);
        let tag = digest.to_etag(name)?;
        let mut known_fields = HeaderList::new();
        known_fields.append(ETAG, tag.clone());
        date.iter().for_each(|date| known_fields.append(LAST_MODIFIED, date.clone()));
        if varies {
            known_fields.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        let mut fields = known_fields.clone();
        fields.append(CONTENT_TYPE, content_type.clone());
        fields.append(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
        if let Some(coding) = coding {
            fields.append(CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
        }
        let modified = date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
        let representation = FileRepresentation {
            headers: pre_encode_headers(fields),
            not_modified_headers: pre_encode_headers(known_fields),
            validators: CacheValidators { etag: Some(tag), last_modified: modified },
            length,
            content,
        };
        Ok(Self { version, representation })
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shared_used_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Reads a file of the expected `length`. Returns `None` if it has grown too large.
fn read_content(mut file: &File, length: u64) -> io::Result<Option<Bytes>> {
    let mut content = Vec::with_capacity(length as usize + 1);
    file.by_ref().take(CACHED_FILE_BYTES_MAX + 1).read_to_end(&mut content)?;
    Ok((content.len() as u64 <= CACHED_FILE_BYTES_MAX).then(|| content.into()))
}

/// Pre-encodes headers, so that each response adds them in one step.
fn pre_encode_headers(source: HeaderList) -> HeaderList {
    match codec::pre_encode(source.clone()) {
        Some(prepared) => {
            let mut list = HeaderList::new();
            list.insert_encoded(&prepared);
            list
        }
        None => source,
    }
}
