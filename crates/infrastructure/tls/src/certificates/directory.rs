//! Certificate directories, with HAProxy's conventions.

use std::fs;
use std::path::{Path, PathBuf};

use crate::pem_source::PemSource;

/// Extensions of companion files that contain no certificate.
const COMPANION_EXTENSIONS: [&str; 4] = ["key", "issuer", "ocsp", "sctl"];

/// Returns the certificate and key files of a setting: one pair, or all pairs in a directory.
pub(super) fn list_cert_key_pairs(cert_file: &str, key_file: &str) -> Vec<(String, String)> {
    let folder =
        PemSource::new(cert_file).path().filter(|path| key_file.is_empty() && path.is_dir());
    let Some(folder) = folder else {
        // The key may be in the certificate file.
        let key_file = if key_file.is_empty() { cert_file } else { key_file };
        return vec![(cert_file.to_owned(), key_file.to_owned())];
    };
    let mut files: Vec<PathBuf> =
        fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    files.retain(|file| {
        let is_hidden = file.file_name().is_some_and(|name| name.as_encoded_bytes()[0] == b'.');
        let extension = file.extension().unwrap_or_default().to_string_lossy();
        !is_hidden && !COMPANION_EXTENSIONS.contains(&&*extension) && file.is_file()
    });
    files.sort_unstable();
    let text = |path: &Path| path.to_string_lossy().into_owned();
    files.iter().map(|file| (text(file), text(&find_key_file(file)))).collect()
}

/// Returns `shop.pem.key` or `shop.key` next to `shop.pem`, or else the file itself.
fn find_key_file(file: &Path) -> PathBuf {
    let appended = PathBuf::from(format!("{}.key", file.display()));
    let candidates = [appended, file.with_extension("key")];
    candidates.into_iter().find(|key| key.is_file()).unwrap_or_else(|| file.to_owned())
}
