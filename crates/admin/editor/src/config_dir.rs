//! Confines the editor to one directory and replaces its files atomically.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::validate_editable_name;
use config_edit::check_editable;
pub(crate) use edit_history::sha256_hex;
use storage::staged_file::StagedFile;

use crate::error::EditorError;
use crate::validate::ConfigValidator;

/// The editable directory, with symlinks resolved.
pub(crate) struct ConfigDir {
    root: PathBuf,
    /// If set, it decides which of the existing files may be opened.
    provider: Option<Arc<dyn ConfigValidator>>,
}

/// An editable file, which may not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EditableFile {
    /// Path relative to the directory, with `/` separators.
    pub(crate) name: String,
    /// Full path, with symlinks resolved.
    pub(crate) path: PathBuf,
}

/// A file's new contents and the bytes they replace.
#[derive(Clone)]
pub(crate) struct FileReplacement {
    pub(crate) target: EditableFile,
    pub(crate) old_content: Vec<u8>,
    /// Empty deletes the file.
    pub(crate) new_content: String,
}

impl ConfigDir {
    pub(crate) fn new(dir: &str) -> Result<Self, EditorError> {
        let root = Path::new(dir).canonicalize().map_err(|error| {
            EditorError::not_editable(
                "read_only",
                dir,
                format!("failed to open directory {dir:?}: {error}"),
            )
        })?;
        Ok(Self { root, provider: None })
    }

    /// Hides the files that the file provider does not read. Beside a `filename`, those may be the
    /// static configuration or a Compose file.
    pub(crate) fn only_provider_files(self, validator: &Arc<dyn ConfigValidator>) -> Self {
        Self { provider: Some(Arc::clone(validator)), ..self }
    }

    /// Resolves a client-supplied filename within the directory.
    pub(crate) fn resolve_file(&self, name: &str) -> Result<EditableFile, EditorError> {
        validate_editable_name(name).map_err(|problem| EditorError::invalid_file(name, problem))?;
        let path = self.root.join(name);
        // Resolve a path that does not exist yet through its nearest existing ancestor.
        let mut missing = Vec::new();
        let mut there = path.as_path();
        while fs::symlink_metadata(there).is_err() {
            missing.extend(there.file_name());
            there = there.parent().unwrap_or(&self.root);
        }
        let leads_out = || {
            EditorError::not_editable(
                "link",
                name,
                "a symlink is broken or points outside the directory",
            )
        };
        let whole = there.canonicalize().map_err(|_| leads_out())?;
        if !whole.starts_with(&self.root) {
            return Err(leads_out());
        }
        let whole = missing.iter().rev().fold(whole, |path, part| path.join(part));
        // A symlink may point to a hidden file or one with another extension.
        self.relative_name(&whole).ok_or_else(leads_out)?;
        if fs::metadata(&whole).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(EditorError::invalid_file(name, "is not a regular file"));
        }
        if whole.exists() && self.provider.as_ref().is_some_and(|it| !it.is_provider_file(&whole)) {
            return Err(not_read_error(name));
        }
        Ok(EditableFile { name: name.to_owned(), path: whole })
    }

    /// Returns the relative name of `path` if it is an editable file in the directory.
    pub(crate) fn relative_name(&self, path: &Path) -> Option<String> {
        let whole = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let parts = whole.strip_prefix(&self.root).ok()?.iter();
        let name = parts.map(|part| part.to_str()).collect::<Option<Vec<_>>>()?.join("/");
        validate_editable_name(&name).is_ok().then_some(name)
    }
}

impl EditableFile {
    /// Reads the file. A missing file is treated as empty.
    pub(crate) fn read(&self) -> Result<Vec<u8>, EditorError> {
        match fs::read(&self.path) {
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(self.map_io_error(&error)),
        }
    }

    /// Checks that the file, whose contents are `text`, is editable.
    pub(crate) fn check_editable(&self, text: &str) -> Result<(), EditorError> {
        if fs::metadata(&self.path).is_ok_and(|metadata| metadata.permissions().readonly()) {
            return Err(EditorError::not_editable(
                "read_only",
                &self.name,
                "the file is read-only",
            ));
        }
        check_editable(text, &self.name)
            .map_err(|declined| EditorError::from_edit_error(declined, &self.name))
    }

    fn map_io_error(&self, error: &io::Error) -> EditorError {
        let message = format!("failed to read or write {:?}: {error}", self.name);
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                let user = "give Ferrovia's user and systemd service write access to the directory: see docs/editor.md";
                EditorError::not_editable("read_only", &self.name, format!("{message}; {user}"))
            }
            _ => EditorError::internal(message),
        }
    }
}

impl FileReplacement {
    /// Writes the new contents to a temporary file with the owner and mode of the target. A file
    /// with a private key is never world-readable.
    pub(crate) fn stage(&self) -> Result<StagedFile, EditorError> {
        let path = &self.target.path;
        if self.new_content.is_empty() {
            return Ok(StagedFile { beside: None, path: path.clone() });
        }
        let dir = path.parent().unwrap_or(path);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let temp_path = dir.join(format!("{TEMP_FILE_PREFIX}{name}.{:016x}", fastrand::u64(..)));
        let written = fs::create_dir_all(dir)
            .and_then(|()| create_with_permissions(&temp_path, path, &self.new_content))
            .and_then(|file| system::write_synced(file, self.new_content.as_bytes()));
        match written {
            Ok(()) => Ok(StagedFile { beside: Some(temp_path), path: path.clone() }),
            Err(error) => {
                let _ = fs::remove_file(&temp_path);
                Err(self.target.map_io_error(&error))
            }
        }
    }

    /// Returns `false` if the file already has the new contents.
    pub(crate) fn changes_content(&self) -> bool {
        self.new_content.as_bytes() != self.old_content
    }

    /// Returns `true` if the file is unchanged since it was read.
    pub(crate) fn is_unchanged_on_disk(&self) -> bool {
        self.target.read().is_ok_and(|bytes| bytes == self.old_content)
    }
}

pub(crate) fn not_read_error(name: &str) -> EditorError {
    let message = format!("the file provider does not read {name:?}");
    EditorError::not_editable("other_provider", name, message)
}

/// Removes stale temporary files. Recent ones are kept, because another process may still be using
/// them.
pub(crate) fn remove_stale_temp_files(dir: &Path) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        let is_left = entry.file_name().to_string_lossy().starts_with(TEMP_FILE_PREFIX);
        let age = entry.metadata().and_then(|it| it.modified()).map(|time| time.elapsed());
        if is_left && age.is_ok_and(|age| age.is_ok_and(|age| age > TEMP_FILE_AGE_MAX)) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Creates an empty file for `text`, with the owner and mode of `target`.
fn create_with_permissions(path: &Path, target: &Path, text: &str) -> io::Result<File> {
    use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};

    let has_key = text.contains("PRIVATE KEY-----");
    let old = fs::metadata(target);
    // A reader who opens the file keeps its access after a change of mode.
    let mode = if has_key || old.is_ok() { 0o600 } else { 0o666 };
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    let Ok(old) = old else { return Ok(file) };
    let new = file.metadata()?;
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
    }
    // Changing the owner may clear mode bits.
    let allowed = if has_key { 0o7770 } else { 0o7777 };
    file.set_permissions(fs::Permissions::from_mode(old.mode() & allowed))?;
    Ok(file)
}

/// Name prefix of temporary files, which the file provider ignores.
const TEMP_FILE_PREFIX: &str = ".#ferrovia-";
const TEMP_FILE_AGE_MAX: Duration = Duration::from_secs(60);

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use testkit::temp_dir::TempDir;

    use super::*;

    fn resolve_path(dir: &ConfigDir, name: &str) -> Result<PathBuf, &'static str> {
        dir.resolve_file(name).map(|place| place.path).map_err(|refused| refused.reason)
    }

    #[test]
    fn path_traversal_and_escaping_symlinks_are_rejected() {
        let directory = TempDir::create("editor-folder").expect("a folder");
        let (root, outside) = (directory.0.join("dynamic"), directory.0.join("outside"));
        fs::create_dir_all(root.join("sites")).expect("folders");
        fs::create_dir_all(&outside).expect("a folder");
        fs::write(outside.join("a.yml"), "").expect("a file");
        fs::write(root.join(".hidden.yml"), "").expect("a file");
        fs::write(root.join("a.yml"), "").expect("a file");
        fs::create_dir(root.join("folder.yml")).expect("a folder");
        let links = [
            (outside.join("a.yml"), "out.yml"),
            (outside.clone(), "away"),
            (PathBuf::from("../outside/new.yml"), "dangling.yml"),
            (PathBuf::from(".hidden.yml"), "shown.yml"),
            (PathBuf::from("a.yml"), "inside.yml"),
            (PathBuf::from("loop.yml"), "loop.yml"),
        ];
        for (to, name) in links {
            symlink(to, root.join(name)).expect("a link");
        }
        let dir = ConfigDir::new(&root.display().to_string()).expect("the folder");
        let whole = root.canonicalize().expect("the folder");
        for (name, expected) in [
            ("a.yml", Ok(whole.join("a.yml"))),
            ("inside.yml", Ok(whole.join("a.yml"))),
            ("new/x.yml", Ok(whole.join("new/x.yml"))),
            ("sites/x.yml", Ok(whole.join("sites/x.yml"))),
            ("out.yml", Err("link")),
            ("away/a.yml", Err("link")),
            ("away/new.yml", Err("link")),
            ("dangling.yml", Err("link")),
            ("shown.yml", Err("link")),
            ("loop.yml", Err("link")),
            (".hidden.yml", Err("file")),
            ("folder.yml", Err("file")),
            ("../outside/a.yml", Err("file")),
            ("sites/../../outside/a.yml", Err("file")),
            ("/etc/passwd", Err("file")),
        ] {
            assert_eq!(resolve_path(&dir, name), expected, "{name}");
        }
    }

    #[test]
    fn file_replacement_is_atomic_and_keeps_permissions() {
        let directory = TempDir::create("editor-replace").expect("a folder");
        let path = directory.0.canonicalize().expect("a folder").join("a.yml");
        fs::write(&path, "old").expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("a mode");
        let target = EditableFile { name: "a.yml".to_owned(), path: path.clone() };
        let replacement = FileReplacement {
            old_content: target.read().expect("bytes"),
            target,
            new_content: "new".to_owned(),
        };
        let staged = [replacement.stage().expect("a file beside")];
        assert_eq!(fs::read(&path).expect("bytes"), b"old");
        assert!(replacement.is_unchanged_on_disk());
        StagedFile::commit_all(&staged).expect("the new file");
        assert_eq!(fs::read(&path).expect("bytes"), b"new");
        assert_eq!(fs::metadata(&path).expect("metadata").permissions().mode() & 0o777, 0o640);
        assert!(!replacement.is_unchanged_on_disk());
        // Recovery after a crash repeats the operation.
        StagedFile::resume_commit(&staged).expect("nothing to do");
        assert_eq!(fs::read_dir(&directory.0).expect("a folder").count(), 1);
    }
}
