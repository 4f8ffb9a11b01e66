//! Caches where the secrets of large files are, because finding them parses a file three times.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use config::parse::FileFormat;
use config_edit::{DYNAMIC_SCHEMA, Redactions};

use crate::config_dir::sha256_hex;

/// By the hash of the content, newest first.
#[derive(Default)]
pub(crate) struct RedactionCache(Mutex<VecDeque<(String, Arc<Redactions>)>>);

impl RedactionCache {
    pub(crate) const ENTRIES_MAX: usize = 8;

    /// Returns `true` for a YAML file that is large enough to benefit.
    pub(crate) fn covers(file: &str, text: &str) -> bool {
        text.len() >= FILE_BYTES_MIN && FileFormat::from_file_name(file) == Some(FileFormat::Yaml)
    }

    /// Returns `None` if the file is not covered, or does not parse.
    pub(crate) fn find(&self, file: &str, text: &str) -> Option<Arc<Redactions>> {
        let hash = Self::covers(file, text).then(|| sha256_hex(text.as_bytes()))?;
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, known)) = entries.iter().find(|it| it.0 == hash) {
            return Some(Arc::clone(known));
        }
        let found = Arc::new(Redactions::find(text, FileFormat::Yaml, &DYNAMIC_SCHEMA)?);
        entries.push_front((hash, Arc::clone(&found)));
        entries.truncate(Self::ENTRIES_MAX);
        Some(found)
    }

    /// Redacts a text, with `fallback` unless [`Self::find`] succeeds.
    pub(crate) fn redact(
        &self,
        file: &str,
        text: &str,
        fallback: fn(&str, &str) -> String,
    ) -> String {
        self.find(file, text)
            .map_or_else(|| fallback(file, text), |it| it.apply(text, 0..text.len()))
    }
}

const FILE_BYTES_MIN: usize = 32 << 10;
