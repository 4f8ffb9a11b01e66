//! Lists the configuration files below a directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use config::provider_files::{is_config_file, is_scanned_directory};
use config::{Cause, Diagnostic};
use util::CompactSort;

/// The files below a directory, and the directories that were scanned.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct DirectoryListing {
    pub(super) files: BTreeSet<PathBuf>,
    pub(super) directories: BTreeSet<PathBuf>,
    /// Unreadable directories. Their previous contents are kept.
    pub(super) unreadable_dirs: BTreeSet<PathBuf>,
    /// Files with an extra extension added by some program, such as `shop.yml.txt`.
    pub(super) misnamed_files: BTreeSet<PathBuf>,
}

impl DirectoryListing {
    /// Creates a listing of these files, whether or not they exist.
    pub(super) fn from_files(paths: &[PathBuf]) -> Self {
        Self { files: paths.iter().cloned().collect(), ..Self::default() }
    }

    /// Returns `true` if a file is in an unreadable directory, so that its existence is unknown.
    pub(super) fn is_in_unreadable_directory(&self, path: &Path) -> bool {
        self.unreadable_dirs.iter().any(|directory| path.starts_with(directory))
    }
}

/// Lists a directory recursively, with a diagnostic for each unreadable subdirectory. Fails if the
/// directory itself is unreadable.
pub(super) fn list(root: &Path) -> Result<(DirectoryListing, Vec<Diagnostic>), Diagnostic> {
    let mut listing = DirectoryListing::default();
    scan_directory(root, root, &mut listing)
        .map_err(|error| unreadable_diagnostic(root, &error))?;
    let mut problems = Vec::new();
    let mut next = subdirectories(&listing, root);
    while let Some(directory) = next.pop() {
        match scan_directory(root, &directory, &mut listing) {
            Ok(()) => next.extend(subdirectories(&listing, &directory)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                listing.directories.remove(&directory);
            }
            Err(error) => {
                problems.push(unreadable_diagnostic(&directory, &error));
                listing.unreadable_dirs.insert(directory);
            }
        }
    }
    problems.compact_sort_by(|left, right| left.message.cmp(&right.message));
    Ok((listing, problems))
}

/// Returns the direct subdirectories of a scanned directory.
fn subdirectories(listing: &DirectoryListing, directory: &Path) -> Vec<PathBuf> {
    let children = listing.directories.iter().filter(|child| child.parent() == Some(directory));
    children.cloned().collect()
}

fn scan_directory(
    root: &Path,
    directory: &Path,
    listing: &mut DirectoryListing,
) -> std::io::Result<()> {
    let entries = fs::read_dir(directory)?;
    listing.directories.insert(directory.to_owned());
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        let relative = path.strip_prefix(root).unwrap_or(&path);
        let name = relative.to_string_lossy();
        // As in Traefik, symbolic links to directories are not followed.
        if entry.file_type()?.is_dir() {
            if is_scanned_directory(relative) {
                listing.directories.insert(path);
            }
        } else if is_config_file(relative) && !path.is_dir() {
            listing.files.insert(path);
        } else if strip_txt_extension(&name).is_some_and(|name| is_config_file(Path::new(name))) {
            listing.misnamed_files.insert(path);
        }
    }
    Ok(())
}

/// Strips `.txt`, which editors and browsers add and some systems hide.
fn strip_txt_extension(name: &str) -> Option<&str> {
    let (name, ending) = name.rsplit_once('.')?;
    ending.eq_ignore_ascii_case("txt").then_some(name)
}

/// Reports a file that is ignored because of its extension.
pub(super) fn misnamed_diagnostic(path: &Path) -> Diagnostic {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let message =
        format!("file {:?} is ignored because its name ends with .txt", path.display().to_string());
    let hint = format!("rename it to {}", strip_txt_extension(&name).unwrap_or(&name));
    Diagnostic::warning("unreadable-file", message).with_hint(hint)
}

fn unreadable_diagnostic(directory: &Path, error: &std::io::Error) -> Diagnostic {
    let message = format!("directory {:?}: {error}", directory.display().to_string());
    let hint = match error.kind() {
        std::io::ErrorKind::NotADirectory => "use providers.file.filename for a single file",
        _ => "its previous contents, if any, stay active until it is readable",
    };
    Diagnostic::error("unreadable-directory", message)
        .with_hint(hint)
        .caused_by(Cause::io(directory, error))
}
