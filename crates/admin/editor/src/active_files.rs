//! The versions of the files that the file provider has loaded.

use std::path::{Path, PathBuf};

use config::decode_dynamic::DecodedConfig;
use control::ControlPlaneState;

/// A file that the file provider has read.
pub(crate) struct LoadedFile<'a> {
    pub(crate) path: &'a Path,
    pub(crate) content: &'a DecodedConfig,
}

/// Returns the file provider's active files.
pub(crate) fn loaded_files(state: &ControlPlaneState) -> impl Iterator<Item = LoadedFile<'_>> {
    let updates = state.updates.iter().filter(|update| *update.provider == *"file");
    let contents = updates.flat_map(|update| &update.locations.sources);
    contents.filter(|content| !content.file().is_empty()).map(|content| {
        let name: &str = content.file();
        let name = name.strip_suffix(config::SourceLocation::RENDERED_SUFFIX).unwrap_or(name);
        LoadedFile { path: Path::new(name), content }
    })
}

/// Returns `true` if `text` is the active version of a file. Empty `text` means that the file does
/// not exist.
pub(crate) fn is_applied(state: &ControlPlaneState, path: &Path, text: &str) -> bool {
    let source = find_loaded(state, path);
    let text = text.trim_start_matches('\u{feff}');
    match source.and_then(|source| source.content.text().cloned()) {
        Some(known) => *known == *text,
        None => text.is_empty(),
    }
}

/// Returns the active version of the file at a canonical path.
pub(crate) fn find_loaded<'a>(state: &'a ControlPlaneState, path: &Path) -> Option<LoadedFile<'a>> {
    loaded_files(state).find(|source| {
        source.path.file_name() == path.file_name()
            && canonical_path(source.path).is_some_and(|canonical| canonical == path)
    })
}

/// Returns `true` if the file provider has failed to load a file.
pub(crate) fn has_failed_file(state: &ControlPlaneState) -> bool {
    let mut updates = state.updates.iter().filter(|update| *update.provider == *"file");
    updates.any(|update| update.source_failures().next().is_some())
}

/// Returns the files that the file provider has failed to load.
pub(crate) fn failed_files(state: &ControlPlaneState) -> impl Iterator<Item = &Path> {
    let updates = state.updates.iter().filter(|update| *update.provider == *"file");
    let failures = updates.flat_map(|update| update.source_failures());
    failures.filter_map(|failure| Some(Path::new(&*failure.place.as_ref()?.file)))
}

/// Also resolves a deleted file, which stays active until the provider notices.
fn canonical_path(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|existing| {
        let mut resolved = existing.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(existing).ok()?);
        Some(resolved)
    })
}
