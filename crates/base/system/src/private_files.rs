//! Durable writes of files that only their owner may read.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Returns options that create a file with mode 0600, or truncate an existing one.
#[must_use]
pub fn private_file_options() -> OpenOptions {
    OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).clone()
}

/// Creates a directory and its missing parents with mode 0700.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Replaces a file atomically: opens `temporary` with `options`, writes and syncs it, and renames
/// it. A symlink at `path` is replaced, not followed. [`sync_directory`] makes the rename durable.
///
/// # Errors
/// After an error, `path` is unchanged and `temporary` is removed.
pub fn replace_file(
    path: &Path,
    temporary: &Path,
    options: &OpenOptions,
    content: &[u8],
) -> io::Result<()> {
    let written = options.open(temporary).and_then(|file| write_synced(file, content));
    written
        .and_then(|()| fs::rename(temporary, path))
        .inspect_err(|_| drop(fs::remove_file(temporary)))
}

/// Writes a file's content, and waits until it is on disk.
pub fn write_synced(mut file: File, content: &[u8]) -> io::Result<()> {
    file.write_all(content)?;
    file.sync_all()
}

/// Makes the renames and removals in a directory durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn replace_file_sets_mode_0600_and_removes_its_temp_file_on_failure() -> io::Result<()> {
        let root = std::env::temp_dir().join(format!("ferrovia-private-{}", std::process::id()));
        let [path, temporary, directory] = ["file", "new", "directory"].map(|it| root.join(it));
        let mode = |path: &Path| fs::metadata(path).map(|it| it.mode() & 0o777);
        create_private_directory(&directory)?;
        fs::write(&path, "old")?;
        fs::write(&temporary, "left by a crash")?;
        replace_file(&path, &temporary, &private_file_options(), b"new")?;
        assert_eq!(fs::read(&path)?, b"new");
        replace_file(&path, &temporary, &private_file_options(), b"newer")?;
        assert_eq!((mode(&path)?, mode(&root)?), (0o600, 0o700));
        assert!(replace_file(&directory, &temporary, &private_file_options(), b"new").is_err());
        assert!(!temporary.exists());
        fs::remove_dir_all(root)
    }
}
