//! Detects which of the files referenced by a configuration have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tokio::time::{Instant, sleep_until};

use super::{FileFingerprint, FileWatcher, SETTLED_AFTER, WatchedDirEntries};

/// A set of watched files and their last fingerprints.
#[derive(Default)]
pub struct WatchedFiles {
    watcher: FileWatcher,
    files: BTreeMap<PathBuf, Option<FileFingerprint>>,
    /// Files that changed so recently that another change might not alter their fingerprint.
    recently_changed: BTreeSet<PathBuf>,
    /// The time at which to report them as changed once more.
    recheck_at: Option<Instant>,
}

impl WatchedFiles {
    /// Replaces the set of watched files. Returns those that are new or changed.
    pub fn set_files(&mut self, files: impl IntoIterator<Item = PathBuf>) -> BTreeSet<PathBuf> {
        let files = BTreeSet::from_iter(files);
        // Most reloads change no file. A replaced symlink causes an event, which updates the watches.
        if files.iter().eq(self.files.keys()) && self.is_unchanged() {
            return BTreeSet::new();
        }
        let mut before = std::mem::take(&mut self.files);
        let known = |file: PathBuf| {
            let fingerprint = before.remove(&file).flatten();
            (file, fingerprint)
        };
        self.files = files.into_iter().map(known).collect();
        self.recently_changed.retain(|file| self.files.contains_key(file));
        self.detect_changes()
    }

    /// Waits until files have, or may have, changed. Cancel safe.
    pub async fn changed(&mut self) -> BTreeSet<PathBuf> {
        loop {
            tokio::select! {
                needs_update = self.watcher.next_wakeup() => if !needs_update && self.is_unchanged() {
                    continue;
                },
                () = sleep_until(self.recheck_at.unwrap_or_else(Instant::now)), if self.recheck_at.is_some() => {
                    self.recheck_at = None;
                    return std::mem::take(&mut self.recently_changed);
                }
            }
            let changed = self.detect_changes();
            if !changed.is_empty() {
                return changed;
            }
        }
    }

    /// Takes one system call per file, where [`Self::detect_changes`] takes about ten.
    fn is_unchanged(&self) -> bool {
        self.files.iter().all(|(file, known)| FileFingerprint::from_path(file) == *known)
    }

    fn detect_changes(&mut self) -> BTreeSet<PathBuf> {
        // Symlink targets may have changed.
        let mut entries = WatchedDirEntries::default();
        self.files.keys().for_each(|file| entries.extend(WatchedDirEntries::for_path(file)));
        self.watcher.set_entries(entries);
        let time = SystemTime::now();
        let mut changed = BTreeSet::new();
        for (file, known) in &mut self.files {
            let found = fingerprint_if_readable(file);
            if found == *known {
                continue;
            }
            *known = found;
            changed.insert(file.clone());
            if found.is_some_and(|found| !found.is_settled(time)) {
                self.recently_changed.insert(file.clone());
                self.recheck_at = Some(Instant::now() + SETTLED_AFTER);
            }
        }
        changed
    }
}

/// Returns the fingerprint if the file can be opened. A file that was unreadable, for example for
/// lack of descriptors, thus counts as changed once it is readable.
fn fingerprint_if_readable(file: &Path) -> Option<FileFingerprint> {
    File::open(file).ok()?;
    FileFingerprint::from_path(file)
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;
    use testkit::temp_dir::TempDir;

    #[tokio::test(start_paused = true)]
    async fn file_written_just_before_watching_starts_is_reported_as_changed_once_more() {
        let folder = TempDir::create("files").expect("a folder");
        let file = folder.0.join("a.pem");
        fs::write(&file, "a").expect("a written file");
        let mut files = WatchedFiles::default();
        let both = || [file.clone(), folder.0.join("missing.pem")];
        let expected = BTreeSet::from([file.clone()]);
        assert_eq!(files.set_files(both()), expected);
        assert_eq!(files.set_files(both()), BTreeSet::new());
        assert_eq!(files.changed().await, expected);
        assert_eq!(files.recheck_at, None);
    }

    #[tokio::test(start_paused = true)]
    async fn watches_are_set_again_only_if_a_file_or_the_list_has_changed() {
        let directory = TempDir::with_files("files", &[("a.pem", "a"), ("b.pem", "b")]);
        let mut files = WatchedFiles::default();
        let mut sets_watches = |names: &[&str]| {
            files.watcher = FileWatcher::without_events();
            files.set_files(names.iter().map(|name| directory.join(name)));
            let filter = files.watcher.filter.lock().expect("no panic");
            filter.entries.directories().count() > 0
        };
        assert!(sets_watches(&["a.pem"]));
        assert!(!sets_watches(&["a.pem"]));
        assert!(sets_watches(&["b.pem", "a.pem"]));
        assert!(!sets_watches(&["b.pem", "a.pem"]));
        directory.write("a.pem", "renewed");
        assert!(sets_watches(&["b.pem", "a.pem"]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_poll_finds_a_change_without_an_event() {
        let directory = TempDir::with_files("files", &[("a.pem", "a")]);
        let mut files =
            WatchedFiles { watcher: FileWatcher::without_events(), ..Default::default() };
        let expected = files.set_files([directory.join("a.pem")]);
        assert_eq!(files.changed().await, expected);
        assert!(tokio::time::timeout(SETTLED_AFTER * 2, files.changed()).await.is_err());
        directory.write("a.pem", "renewed");
        assert_eq!(files.changed().await, expected);
    }
}
