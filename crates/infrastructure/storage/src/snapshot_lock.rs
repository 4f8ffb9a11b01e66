//! Keeps a change of several files apart from a backup that another process takes.
//!
//! Both lock the same directory. The lock needs no file, and ends with its process.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

/// How long a change waits, so that a frozen backup cannot block it. A longer snapshot is invalid.
pub const SNAPSHOT_DURATION_MAX: Duration = Duration::from_secs(10);

/// Delays snapshots until the file is dropped. Returns `None` if the directory cannot be locked.
pub fn lock_for_change(directory: &Path) -> Option<File> {
    system::create_private_directory(directory).ok()?;
    let (file, start) = (File::open(directory).ok()?, Instant::now());
    loop {
        match file.try_lock_shared() {
            Err(TryLockError::WouldBlock) if start.elapsed() < SNAPSHOT_DURATION_MAX => {
                thread::sleep(Duration::from_millis(10));
            }
            locked => return locked.ok().map(|()| file),
        }
    }
}

/// Waits for the current change, and delays further ones until the file is dropped.
pub fn lock_for_snapshot(directory: &Path, timeout: Duration) -> io::Result<File> {
    let file = File::open(directory)?;
    let (sender, locked) = mpsc::channel();
    // Polling would miss the short gaps between consecutive changes.
    thread::Builder::new().spawn(move || drop(sender.send(file.lock().map(|()| file))))?;
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "a change is still in progress");
    locked.recv_timeout(timeout).map_err(timed_out)?
}
