//! Notices which of the files changed that a configuration names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tokio::time::{Instant, sleep_until};

use super::{Entries, Fingerprint, SETTLED_AFTER, Watch};

/// Files and what they looked like last.
#[derive(Default)]
pub struct WatchedFiles {
    watch: Watch,
    files: BTreeMap<PathBuf, Option<Fingerprint>>,
    /// Files that changed so shortly before they were looked at that another change might not show.
    unsettled: BTreeSet<PathBuf>,
    /// When to take them for changed once more.
    settled_at: Option<Instant>,
}

impl WatchedFiles {
    /// Watches these files and no others. Gives those that are new or changed.
    pub fn set(&mut self, files: impl IntoIterator<Item = PathBuf>) -> BTreeSet<PathBuf> {
        let mut before = std::mem::take(&mut self.files);
        let known = |file: PathBuf| {
            let fingerprint = before.remove(&file).flatten();
            (file, fingerprint)
        };
        self.files = files.into_iter().map(known).collect();
        self.unsettled.retain(|file| self.files.contains_key(file));
        self.look()
    }

    /// Waits until files are not what they were, or may not be. Nothing is lost if the future is dropped.
    pub async fn changed(&mut self) -> BTreeSet<PathBuf> {
        loop {
            tokio::select! {
                () = self.watch.changed() => {}
                () = sleep_until(self.settled_at.unwrap_or_else(Instant::now)), if self.settled_at.is_some() => {
                    self.settled_at = None;
                    return std::mem::take(&mut self.unsettled);
                }
            }
            let changed = self.look();
            if !changed.is_empty() {
                return changed;
            }
        }
    }

    fn look(&mut self) -> BTreeSet<PathBuf> {
        // Symbolic links may lead elsewhere now.
        let mut entries = Entries::default();
        self.files.keys().for_each(|file| entries.extend(Entries::of(file)));
        self.watch.set(entries);
        let time = SystemTime::now();
        let mut changed = BTreeSet::new();
        for (file, known) in &mut self.files {
            let found = of_readable(file);
            if found == *known {
                continue;
            }
            *known = found;
            changed.insert(file.clone());
            if found.is_some_and(|found| !found.is_settled(time)) {
                self.unsettled.insert(file.clone());
                self.settled_at = Some(Instant::now() + SETTLED_AFTER);
            }
        }
        changed
    }
}

/// What a file looks like, if it can be read: one that could not, for want of descriptors, is another
/// once it can.
fn of_readable(file: &Path) -> Option<Fingerprint> {
    File::open(file).ok()?;
    Fingerprint::of(file)
}

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;
    use testkit::directory::Directory;

    #[tokio::test(start_paused = true)]
    async fn a_file_that_just_changed_is_given_once_more() {
        let folder = Directory::create("files").expect("a folder");
        let file = folder.0.join("a.pem");
        fs::write(&file, "a").expect("a written file");
        let mut files = WatchedFiles::default();
        let both = || [file.clone(), folder.0.join("missing.pem")];
        let expected = BTreeSet::from([file.clone()]);
        assert_eq!(files.set(both()), expected);
        assert_eq!(files.set(both()), BTreeSet::new());
        assert_eq!(files.changed().await, expected);
        assert_eq!(files.settled_at, None);
    }
}
