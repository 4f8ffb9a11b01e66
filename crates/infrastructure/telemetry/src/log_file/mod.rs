//! Log files, with optional rotation by size.
//!
//! The options and file names are those of lumberjack, which Traefik uses. Several processes may
//! write one file, as they do during a binary upgrade. With rotation, each write therefore locks
//! the file and checks that it still has its name, so no line goes into a rotated file.

mod backups;
mod cleanup;

use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use time::OffsetDateTime;

use self::cleanup::CleanupThread;

pub use self::backups::{Backup, decompressing_reader};

/// The limits for a log file and its backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rotation {
    bytes_max: u64,
    age_days_max: Option<i64>,
    backups_max: Option<usize>,
    compresses_backups: bool,
}

impl Rotation {
    /// Converts the options `maxSize`, `maxAge`, `maxBackups` and `compress`. Returns `None` if none
    /// of them is set.
    pub fn new(megabytes: i64, days: i64, backups: i64, compresses_backups: bool) -> Option<Self> {
        // Traefik: always rotates its log, and always compresses. That would interfere with
        // logrotate.
        let is_set = megabytes > 0 || days > 0 || backups > 0 || compresses_backups;
        let megabytes =
            if megabytes > 0 { megabytes.unsigned_abs() } else { DEFAULT_MAX_MEGABYTES };
        is_set.then(|| Self {
            bytes_max: megabytes.saturating_mul(1 << 20),
            age_days_max: Some(days).filter(|days| *days > 0),
            backups_max: usize::try_from(backups).ok().filter(|count| *count > 0),
            compresses_backups,
        })
    }
}

/// A file that lines are appended to. It is rotated between writes, so write whole lines.
pub struct LogFile {
    path: PathBuf,
    file: File,
    rotation: Option<Rotation>,
    cleanup: Option<CleanupThread>,
    /// Whether the last rotation failed, which is logged only once.
    is_rotation_failing: bool,
    /// Whether the last wait for the lock timed out.
    is_lock_stuck: bool,
}

impl LogFile {
    /// Opens a file for appending, creating it and its directory if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened.
    pub fn open(path: &Path, rotation: Option<Rotation>) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            file: open_for_appending(path)?,
            rotation,
            cleanup: None,
            is_rotation_failing: false,
            is_lock_stuck: false,
        })
    }

    /// Opens the file by its name again, after another program has moved it.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened. Lines then still go to the previous one.
    pub fn reopen(&mut self) -> io::Result<()> {
        self.file = open_for_appending(&self.path)?;
        Ok(())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Locks the file that has the name now. Any reader can hold the lock, so the wait is limited,
    /// and is not repeated until the lock was free again.
    fn lock_current(&mut self) {
        let attempts = if self.is_lock_stuck { 2 } else { LOCK_ATTEMPTS };
        for _ in 0..attempts {
            let is_busy = matches!(self.file.try_lock(), Err(TryLockError::WouldBlock));
            if !self.is_still_at_path() && self.reopen().is_ok() {
                continue;
            }
            if !is_busy {
                self.is_lock_stuck = false;
                return;
            }
            if !self.is_lock_stuck {
                thread::sleep(LOCK_RETRY_DELAY);
            }
        }
        self.is_lock_stuck = true;
    }

    fn is_still_at_path(&self) -> bool {
        let id = |metadata: io::Result<Metadata>| metadata.ok().map(|it| (it.dev(), it.ino()));
        id(fs::metadata(&self.path)) == id(self.file.metadata())
    }

    /// Rotates the file if `length` more bytes would exceed the limit. Returns `true` if it did.
    fn rotate_if_full(&mut self, length: usize, rotation: Rotation) -> io::Result<bool> {
        let full = self.file.metadata()?;
        if full.len() == 0 || full.len().saturating_add(length as u64) <= rotation.bytes_max {
            return Ok(false);
        }
        // A link may be `/dev/stdout`, which must keep its name.
        if !fs::symlink_metadata(&self.path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let backup = Backup::next_unused(&self.path, OffsetDateTime::now_utc());
        fs::rename(&self.path, &backup.path)?;
        let created = create_with_permissions(
            &self.path,
            &full,
            OpenOptions::new().create(true).append(true),
        );
        self.file = created.inspect_err(|_| drop(fs::rename(&backup.path, &self.path)))?;
        Ok(true)
    }

    /// Makes room for `length` bytes, and leaves the file locked. After a failure the file grows
    /// beyond its limit, so that no line is lost.
    fn prepare_write(&mut self, length: usize, rotation: Rotation) {
        let mut is_rotated = false;
        // Another process may fill the new file before this one has locked it.
        let error = loop {
            self.lock_current();
            match self.rotate_if_full(length, rotation) {
                Ok(true) => is_rotated = true,
                outcome => break outcome.err(),
            }
        };
        if let Some(error) = error.as_ref().filter(|_| !self.is_rotation_failing) {
            tracing::error!("failed to rotate log file {:?}: {error}", self.path);
        }
        self.is_rotation_failing = error.is_some();
        match &self.cleanup {
            Some(cleanup) if is_rotated => cleanup.request_run(),
            Some(_) => {}
            None => self.cleanup = CleanupThread::start(&self.path, rotation).ok(),
        }
    }
}

impl Write for LogFile {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let Some(rotation) = self.rotation else { return self.file.write(lines) };
        self.prepare_write(lines.len(), rotation);
        let written = self.file.write(lines);
        let _ = self.file.unlock();
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open_for_appending(path: &Path) -> io::Result<File> {
    fs::create_dir_all(parent_dir(path))?;
    OpenOptions::new().create(true).append(true).open(path)
}

/// Creates a file with the permissions of `template`, and with its owner as far as that is allowed.
fn create_with_permissions(
    path: &Path,
    template: &Metadata,
    options: &mut OpenOptions,
) -> io::Result<File> {
    let file = options.mode(template.mode() & 0o777).open(path)?;
    let _ = fchown(&file, Some(template.uid()), Some(template.gid()));
    // The umask has removed some of them.
    let _ = file.set_permissions(template.permissions());
    Ok(file)
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

const DEFAULT_MAX_MEGABYTES: u64 = 100;
/// Together about one second; another process holds the lock for one write.
const LOCK_ATTEMPTS: u32 = 1000;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests;
