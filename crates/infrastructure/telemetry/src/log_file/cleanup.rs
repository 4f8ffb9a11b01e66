//! Deletes and compresses backups, on a thread that runs only after a rotation.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use flate2::Compression;
use flate2::write::GzEncoder;
use time::OffsetDateTime;

use super::{Backup, Rotation, create_with_permissions, parent_dir};

/// The handle of the thread, which ends when the handle is dropped.
pub(super) struct CleanupThread {
    run_request_sender: SyncSender<()>,
}

impl CleanupThread {
    /// Starts the thread. It first cleans up what earlier processes left.
    pub(super) fn start(log: &Path, rotation: Rotation) -> io::Result<Self> {
        let (run_request_sender, received) = sync_channel(1);
        let log = log.to_owned();
        thread::Builder::new().name("log-cleanup".to_owned()).spawn(move || {
            for () in std::iter::once(()).chain(received) {
                if let Err(error) = clean_up(&log, rotation, OffsetDateTime::now_utc()) {
                    tracing::error!("failed to clean up the rotated files of {log:?}: {error}");
                }
            }
        })?;
        Ok(Self { run_request_sender })
    }

    /// Requests another run, unless one is already pending. Never blocks.
    pub(super) fn request_run(&self) {
        let _ = self.run_request_sender.try_send(());
    }
}

/// Applies the limits to the backups of `log`. Continues after an error, and returns the first.
pub(super) fn clean_up(log: &Path, rotation: Rotation, now: OffsetDateTime) -> io::Result<()> {
    // Two processes must not compress the same file. Some file systems have no locks.
    let directory = File::open(parent_dir(log))?;
    let _ = directory.lock();
    let backups = Backup::list(log)?;
    let surplus = rotation.backups_max.map_or(0, |max| backups.len().saturating_sub(max));
    let is_expired = |backup: &Backup| {
        rotation.age_days_max.is_some_and(|max| (now - backup.rotated_at).whole_days() >= max)
    };
    // The oldest come first, so deleting frees the disk before compression needs it.
    let mut outcome = Ok(());
    for (index, backup) in backups.iter().enumerate() {
        let is_plain = fs::symlink_metadata(&backup.path).is_ok_and(|it| it.is_file());
        if index < surplus || is_expired(backup) {
            for path in [backup.path.clone(), backup.compressed_path(), backup.partial_path()] {
                outcome = outcome.and(remove_if_exists(&path));
            }
        } else if rotation.compresses_backups && is_plain {
            outcome = outcome.and(
                compress(backup).inspect_err(|_| drop(remove_if_exists(&backup.partial_path()))),
            );
        }
    }
    outcome
}

/// Replaces a backup with its compressed form, once that is completely on disk.
fn compress(backup: &Backup) -> io::Result<()> {
    let mut plain = File::open(&backup.path)?;
    let partial = backup.partial_path();
    remove_if_exists(&partial)?;
    let model = plain.metadata()?;
    let file =
        create_with_permissions(&partial, &model, OpenOptions::new().write(true).create_new(true))?;
    let mut encoder = GzEncoder::new(file, Compression::default());
    io::copy(&mut plain, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::rename(&partial, backup.compressed_path())?;
    remove_if_exists(&backup.path)
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
