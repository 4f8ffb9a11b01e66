//! File change detection.
//!
//! Directories are watched, because a file is replaced through its directory: by a rename, a
//! retargeted symlink, or Kubernetes' `..data`. Only individually mounted files are watched
//! directly. Unrelated events in a directory, such as log writes, wake no task. After any wakeup
//! the caller checks its files again. Where there are no events (systems other than Linux, network
//! file systems, some container mounts, too many watches), polling detects changes with a delay.

mod entry_filter;
mod fingerprint;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use notify::event::{AccessKind, AccessMode, ModifyKind, RemoveKind, RenameMode};
use notify::{
    Event, EventHandler, EventKind, EventKindMask, RecommendedWatcher, RecursiveMode, Watcher,
};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use self::entry_filter::WatchedDirEntries;
pub use self::fingerprint::{FileFingerprint, SETTLED_AFTER};
pub use self::watched::WatchedFiles;

/// Held while reading configuration that may span several files.
static REPLACE_LOCK: RwLock<()> = RwLock::new(());

/// Notified when this process replaces files.
static REPLACE_SIGNAL: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Locks out multi-file replacements by this process, for a consistent read.
pub fn lock_for_read() -> RwLockReadGuard<'static, ()> {
    REPLACE_LOCK.read().unwrap_or_else(PoisonError::into_inner)
}

/// Locks out readers in this process while several files are replaced. Watchers without events poll
/// right afterwards.
pub fn lock_for_replace() -> RwLockWriteGuard<'static, ()> {
    let guard = REPLACE_LOCK.write().unwrap_or_else(PoisonError::into_inner);
    REPLACE_SIGNAL.send_replace(());
    guard
}

/// A watcher for directory entries.
pub struct FileWatcher {
    events: mpsc::Receiver<()>,
    replace_signal: watch::Receiver<()>,
    /// Whether the last event completed a write: a close or a rename.
    is_write_complete: Arc<AtomicBool>,
    filter: Arc<Mutex<WatchedPaths>>,
    watcher: Option<RecommendedWatcher>,
    /// The watched directories and mounted files, with their identity when the watch was set. They
    /// may have been replaced since.
    watches: BTreeMap<PathBuf, Option<FileFingerprint>>,
    /// Whether all of them deliver events.
    has_all_watches: bool,
    /// Whether an event has arrived and its burst is not yet debounced.
    has_pending_event: bool,
    next_poll_at: Instant,
}

/// The event filter, shared with the watcher thread.
#[derive(Default)]
struct WatchedPaths {
    /// The entries of interest.
    entries: WatchedDirEntries,
    /// Directories that were removed or moved, and so lost their watches. A new one may exist at
    /// the same path, even with the same inode.
    removed_dirs: BTreeSet<PathBuf>,
}

impl Default for FileWatcher {
    fn default() -> Self {
        Self::new()
    }
}

impl FileWatcher {
    /// Creates a watcher without any entries.
    pub fn new() -> Self {
        if system::HAS_FILE_EVENTS { Self::with_events() } else { Self::without_events() }
    }

    fn without_events() -> Self {
        Self {
            events: mpsc::channel(1).1,
            replace_signal: REPLACE_SIGNAL.subscribe(),
            is_write_complete: Arc::default(),
            filter: Arc::default(),
            watcher: None,
            watches: BTreeMap::new(),
            has_all_watches: false,
            has_pending_event: false,
            next_poll_at: Instant::now() + FALLBACK_POLL_INTERVAL,
        }
    }

    fn with_events() -> Self {
        let polling = Self::without_events();
        let (sender, events) = mpsc::channel(1);
        let (ended, seen) = (Arc::clone(&polling.is_write_complete), Arc::clone(&polling.filter));
        let on_event = move |event: notify::Result<Event>| {
            let is_end = match &event {
                Ok(event) if lock(&seen).record_event(event) => is_write_completion(event.kind),
                Ok(_) => return,
                Err(_) => false,
            };
            ended.store(is_end, Ordering::Release);
            // If the channel is full, a wakeup is already pending.
            let _ = sender.try_send(());
        };
        match start_watcher(on_event) {
            Ok(watcher) => {
                let next_poll_at = Instant::now() + POLL_INTERVAL;
                Self { events, watcher: Some(watcher), next_poll_at, ..polling }
            }
            Err(error) => {
                tracing::warn!(%error, "file events are unavailable; polling files every few seconds");
                polling
            }
        }
    }

    /// Replaces the watched entries. Returns `true` if any is new, in which case an earlier change
    /// may have been missed.
    pub fn set_entries(&mut self, entries: WatchedDirEntries) -> bool {
        // A directory may have several paths, but only one watch.
        let entries = entries.canonicalize();
        let mut wanted: BTreeSet<PathBuf> = entries.directories().cloned().collect();
        wanted.extend(entries.mounted_files());
        let (mut has_new, gone) = {
            let mut sight = lock(&self.filter);
            let has_new = !sight.entries.is_superset(&entries);
            sight.entries = entries;
            (has_new, std::mem::take(&mut sight.removed_dirs))
        };
        let Some(watcher) = &mut self.watcher else { return false };
        self.watches.retain(|directory, _| {
            let stays = wanted.contains(directory) && !gone.contains(directory);
            if !stays {
                unwatch(watcher, directory);
            }
            stays
        });
        self.has_all_watches = true;
        for directory in wanted {
            let identity =
                FileFingerprint::from_path(&directory).map(FileFingerprint::identity_only);
            if identity.is_some() && self.watches.get(&directory) == Some(&identity) {
                continue;
            }
            if self.watches.remove(&directory).is_some() {
                unwatch(watcher, &directory);
            }
            match watch(watcher, &directory) {
                Ok(()) => {
                    self.watches.insert(directory, identity);
                    has_new = true;
                }
                Err(error) => {
                    self.has_all_watches = false;
                    let directory = directory.display();
                    tracing::debug!(%directory, %error, "failed to watch directory; polling instead");
                }
            }
        }
        has_new
    }

    /// Schedules an early poll, for read errors whose end causes no event, such as file descriptor
    /// exhaustion.
    pub fn schedule_early_poll(&mut self) {
        self.next_poll_at = Instant::now() + READ_RETRY_DELAY;
    }

    /// Waits until the files should be checked again: after a debounced burst of events, or after
    /// the poll interval. Cancel safe.
    pub async fn changed(&mut self) {
        self.next_wakeup().await;
    }

    /// Like [`Self::changed`]. Returns `true` if the watches may need an update.
    async fn next_wakeup(&mut self) -> bool {
        if !self.has_pending_event {
            tokio::select! {
                event = self.events.recv(), if self.watcher.is_some() => {
                    self.has_pending_event = event.is_some();
                    if event.is_none() {
                        self.watcher = None;
                        self.has_all_watches = false;
                    }
                }
                _ = self.replace_signal.changed(), if !self.has_all_watches => {}
                () = tokio::time::sleep_until(self.next_poll_at) => {}
            }
        }
        let has_event = self.has_pending_event;
        if has_event {
            let end = Instant::now() + DEBOUNCE_MAX;
            loop {
                let is_ended = self.is_write_complete.load(Ordering::Acquire);
                let pause = if is_ended { DEBOUNCE_AFTER_WRITE } else { DEBOUNCE };
                let quiet = (Instant::now() + pause).min(end);
                // A dead watcher sends nothing; the next call detects that.
                if !matches!(tokio::time::timeout_at(quiet, self.events.recv()).await, Ok(Some(())))
                {
                    break;
                }
            }
            self.has_pending_event = false;
        }
        let interval = if self.has_all_watches { POLL_INTERVAL } else { FALLBACK_POLL_INTERVAL };
        self.next_poll_at = Instant::now() + interval;
        has_event || self.watcher.is_some() && !self.has_all_watches
    }
}

impl WatchedPaths {
    /// Records an event. Returns `true` if it is relevant.
    fn record_event(&mut self, event: &Event) -> bool {
        if !self.entries.matches_event(event) {
            return false;
        }
        if is_watch_lost(event) {
            self.removed_dirs.extend(event.paths.iter().cloned());
        }
        true
    }
}

/// Starts a watcher that asks the kernel only for events that indicate a change. A write counts when
/// the file is closed. Reads must not count, or reloads would loop. Dropping the others afterward
/// would wake the watcher's thread for each write to a log in the same directory.
fn start_watcher(handler: impl EventHandler) -> notify::Result<RecommendedWatcher> {
    let changes = EventKindMask::CREATE
        | EventKindMask::REMOVE
        | EventKindMask::MODIFY_META
        | EventKindMask::MODIFY_NAME
        | EventKindMask::ACCESS_CLOSE;
    RecommendedWatcher::new(handler, notify::Config::default().with_event_kinds(changes))
}

/// Returns `true` for the events that complete a write: close and rename.
fn is_write_completion(kind: EventKind) -> bool {
    matches!(
        kind,
        EventKind::Access(AccessKind::Close(AccessMode::Write))
            | EventKind::Modify(ModifyKind::Name(RenameMode::To | RenameMode::Both))
    )
}

/// Returns `true` if a watched path itself was removed or moved. Renames inside a directory are
/// distinguished by their tracker cookie.
fn is_watch_lost(event: &Event) -> bool {
    match event.kind {
        EventKind::Remove(kind) => kind != RemoveKind::File,
        EventKind::Modify(ModifyKind::Name(_)) => event.tracker().is_none(),
        _ => false,
    }
}

/// Adds a watch. Catches the panic of a watcher whose thread has exited; its closed event channel
/// reports that too.
fn watch(watcher: &mut RecommendedWatcher, directory: &Path) -> notify::Result<()> {
    catch_unwind(AssertUnwindSafe(|| watcher.watch(directory, RecursiveMode::NonRecursive)))
        .unwrap_or_else(|_| Err(notify::Error::generic("the watcher thread has exited")))
}

fn unwatch(watcher: &mut RecommendedWatcher, directory: &Path) {
    // Ignore errors: the watch may already be gone.
    let _ = catch_unwind(AssertUnwindSafe(|| watcher.unwatch(directory)));
}

fn lock<T>(shared: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // No code that can panic runs while the lock is held.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The debounce interval: a burst ends after this time without events.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// The debounce interval after a completed write. Long enough for the writer to start on the next
/// file, or the same one again.
const DEBOUNCE_AFTER_WRITE: Duration = Duration::from_millis(5);
/// The maximum duration of a burst.
const DEBOUNCE_MAX: Duration = Duration::from_millis(500);
/// The poll interval if events are available.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The retry delay after a read error.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The poll interval if events are unavailable.
const FALLBACK_POLL_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;
    use testkit::temp_dir::TempDir;

    #[tokio::test]
    async fn watcher_reports_a_file_replaced_by_rename() {
        let folder = TempDir::create("files").expect("a folder");
        let file = folder.0.join("a.yml");
        fs::write(&file, "a").expect("a written file");
        let before = FileFingerprint::from_path(&file);
        let mut watch = FileWatcher::with_events();
        assert!(watch.set_entries(WatchedDirEntries::for_path(&file)));
        fs::write(folder.0.join("new"), "b").expect("a written file");
        fs::rename(folder.0.join("new"), &file).expect("a renamed file");
        watch.changed().await;
        assert_ne!(FileFingerprint::from_path(&file), before);
        assert!(!watch.set_entries(WatchedDirEntries::for_path(&file)), "the same file");
    }

    #[tokio::test(start_paused = true)]
    async fn schedule_early_poll_wakes_the_watcher_after_the_read_retry_delay() {
        let mut watch = FileWatcher::with_events();
        watch.has_all_watches = true;
        watch.schedule_early_poll();
        let begun = Instant::now();
        watch.changed().await;
        assert_eq!(begun.elapsed(), READ_RETRY_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn own_write_wakes_polling_watcher_immediately() {
        let mut watch = FileWatcher::without_events();
        drop(lock_for_replace());
        let begun = Instant::now();
        watch.changed().await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn recreated_directory_is_watched_again() {
        let folder = TempDir::create("files").expect("a folder");
        let (parent, file) = (folder.0.join("site"), folder.0.join("site/a.yml"));
        let mut watch = FileWatcher::with_events();
        for text in ["a", "b", "c"] {
            // File systems often reuse the inode.
            fs::create_dir(&parent).expect("a new directory");
            fs::write(&file, text).expect("a written file");
            assert!(watch.set_entries(WatchedDirEntries::for_path(&file)), "{text}: not watched");
            while watch.events.try_recv().is_ok() {}
            fs::remove_dir_all(&parent).expect("a removed directory");
            watch.changed().await;
        }
    }

    #[test]
    fn reads_and_unfinished_writes_cause_no_event() {
        let folder = TempDir::create("files").expect("a folder");
        let (log_path, marker) = (folder.0.join("access.log"), folder.0.join("marker"));
        let mut log = fs::File::create(&log_path).expect("a file");
        let (sender, events) = std::sync::mpsc::channel();
        let mut watcher = start_watcher(sender).expect("a watcher");
        watch(&mut watcher, &folder.0).expect("a watch");
        std::io::Write::write_all(&mut log, b"a line").expect("a write");
        fs::read(&log_path).expect("a read");
        fs::create_dir(&marker).expect("a directory");
        let first = events.recv().expect("a running watcher").expect("an event");
        assert_eq!(first.paths, [marker]);
    }

    #[test]
    fn watcher_wakes_only_for_a_watched_file() {
        let folder = TempDir::create("files").expect("a folder");
        let file = folder.0.join("a.yml");
        let mut sight =
            WatchedPaths { entries: WatchedDirEntries::for_path(&file), ..WatchedPaths::default() };
        let mut check = |kind, name: &str, expected| {
            let event = Event::new(kind).add_path(folder.0.join(name));
            assert_eq!(sight.record_event(&event), expected, "{event:?}");
        };
        let closed = |mode| EventKind::Access(AccessKind::Close(mode));
        check(closed(AccessMode::Write), "a.yml", true);
        check(closed(AccessMode::Write), "access.log", false);
        check(EventKind::Remove(RemoveKind::File), "a.yml", true);
    }

    #[tokio::test]
    async fn set_entries_returns_true_only_if_a_file_was_not_watched_before() {
        let folder = TempDir::create("files").expect("a folder");
        let mut watch = FileWatcher::with_events();
        assert!(watch.set_entries(WatchedDirEntries::for_path(&folder.0.join("a.yml"))));
        assert!(!watch.set_entries(WatchedDirEntries::for_path(&folder.0.join("a.yml"))));
        assert!(watch.set_entries(WatchedDirEntries::for_path(&folder.0.join("b.yml"))));
    }

    #[tokio::test]
    async fn dead_watcher_falls_back_to_polling() {
        let mut watch = FileWatcher::with_events();
        let (sender, events) = mpsc::channel(1);
        watch.events = events;
        watch.has_pending_event = true;
        drop(sender);
        watch.changed().await;
        watch.changed().await;
        assert!(watch.watcher.is_none() && !watch.has_all_watches);
        assert!(watch.next_poll_at <= Instant::now() + FALLBACK_POLL_INTERVAL);
    }
}
