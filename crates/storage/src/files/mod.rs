//! Noticing that files changed.
//!
//! Directories are watched: what replaces a file (a rename, a symbolic link that points elsewhere,
//! Kubernetes' `..data`) happens in a directory. Only files that are mounted one by one are watched
//! themselves. What else happens in a directory, such as the writing of a log, wakes nobody. Whoever is
//! woken looks at the files again, whatever it was. Where no events come (other systems than Linux, network file
//! systems, some containers' mounts, too many watches), looking regularly finds changes later.

mod entries;
mod fingerprint;
mod watched;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use notify::event::{AccessKind, AccessMode, ModifyKind, RemoveKind, RenameMode};
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use self::entries::Entries;
pub use self::fingerprint::{Fingerprint, SETTLED_AFTER};
pub use self::watched::WatchedFiles;

/// Held while configuration is read that may stand in several files.
static TOGETHER: RwLock<()> = RwLock::new(());

/// Changes when this program replaces files.
static REPLACED: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Keeps files as they are for those who read several of them.
pub fn reading() -> RwLockReadGuard<'static, ()> {
    TOGETHER.read().unwrap_or_else(PoisonError::into_inner)
}

/// Keeps others of this program from reading while several files change together. Those who get no events look
/// right afterwards.
pub fn replacing() -> RwLockWriteGuard<'static, ()> {
    let guard = TOGETHER.write().unwrap_or_else(PoisonError::into_inner);
    REPLACED.send_replace(());
    guard
}

/// Watches entries of directories.
pub struct Watch {
    events: mpsc::Receiver<()>,
    replaced: watch::Receiver<()>,
    /// Whether the last event ended something: a file was closed or has got its name.
    is_ended: Arc<AtomicBool>,
    sight: Arc<Mutex<WatchedPaths>>,
    watcher: Option<RecommendedWatcher>,
    /// The directories and mounted files, and which ones they were when the watch was set: others may
    /// have taken their place since.
    watched: BTreeMap<PathBuf, Option<Fingerprint>>,
    /// Whether events come from all of them.
    is_complete: bool,
    /// An event came whose end was not waited for yet.
    is_pending: bool,
    next_look: Instant,
}

/// What events are held against, where they come in.
#[derive(Default)]
struct WatchedPaths {
    /// What matters.
    entries: Entries,
    /// Directories that were removed or moved away, and with them their watches. Another one may
    /// be in the place since, even with the same inode.
    gone: BTreeSet<PathBuf>,
}

impl Default for Watch {
    fn default() -> Self {
        Self::new()
    }
}

impl Watch {
    /// Starts without any directory.
    pub fn new() -> Self {
        if system::HAS_FILE_EVENTS { Self::with_events() } else { Self::without_events() }
    }

    fn without_events() -> Self {
        Self {
            events: mpsc::channel(1).1,
            replaced: REPLACED.subscribe(),
            is_ended: Arc::default(),
            sight: Arc::default(),
            watcher: None,
            watched: BTreeMap::new(),
            is_complete: false,
            is_pending: false,
            next_look: Instant::now() + LOOK_INTERVAL_BLIND,
        }
    }

    fn with_events() -> Self {
        let blind = Self::without_events();
        let (sender, events) = mpsc::channel(1);
        let (ended, seen) = (Arc::clone(&blind.is_ended), Arc::clone(&blind.sight));
        let on_event = move |event: notify::Result<Event>| {
            let is_end = match &event {
                Ok(event) if lock(&seen).takes(event) => is_end(event.kind),
                Ok(_) => return,
                Err(_) => false,
            };
            ended.store(is_end, Ordering::Release);
            // A full channel says it already.
            let _ = sender.try_send(());
        };
        match notify::recommended_watcher(on_event) {
            Ok(watcher) => {
                let next_look = Instant::now() + LOOK_INTERVAL;
                Self { events, watcher: Some(watcher), next_look, ..blind }
            }
            Err(error) => {
                tracing::warn!(%error, "no file events, files are looked at every few seconds");
                blind
            }
        }
    }

    /// Watches these entries and no others. Tells whether any of them is new, in which case
    /// something may have changed there before.
    pub fn set(&mut self, entries: Entries) -> bool {
        // One directory may have several names, but only one watch.
        let entries = entries.resolved();
        let mut wanted: BTreeSet<PathBuf> = entries.directories().cloned().collect();
        wanted.extend(entries.mounted_files());
        let (mut has_new, gone) = {
            let mut sight = lock(&self.sight);
            let has_new = !sight.entries.include(&entries);
            sight.entries = entries;
            (has_new, std::mem::take(&mut sight.gone))
        };
        let Some(watcher) = &mut self.watcher else { return false };
        self.watched.retain(|directory, _| {
            let stays = wanted.contains(directory) && !gone.contains(directory);
            if !stays {
                unwatch(watcher, directory);
            }
            stays
        });
        self.is_complete = true;
        for directory in wanted {
            let identity = Fingerprint::of(&directory).map(Fingerprint::identity_only);
            if identity.is_some() && self.watched.get(&directory) == Some(&identity) {
                continue;
            }
            if self.watched.remove(&directory).is_some() {
                unwatch(watcher, &directory);
            }
            match watch(watcher, &directory) {
                Ok(()) => {
                    self.watched.insert(directory, identity);
                    has_new = true;
                }
                Err(error) => {
                    self.is_complete = false;
                    let directory = directory.display();
                    tracing::debug!(%directory, %error, "no events from this directory");
                }
            }
        }
        has_new
    }

    /// Has the files looked at again soon: some could not be read, for reasons that no event ends, such as
    /// a lack of descriptors.
    pub fn look_soon(&mut self) {
        self.next_look = Instant::now() + LOOK_INTERVAL_UNREAD;
    }

    /// Waits until it is worth looking at the files again: after a burst of events, or because
    /// time has passed. Nothing is lost if the future is dropped.
    pub async fn changed(&mut self) {
        if !self.is_pending {
            tokio::select! {
                event = self.events.recv(), if self.watcher.is_some() => {
                    self.is_pending = event.is_some();
                    if event.is_none() {
                        self.watcher = None;
                        self.is_complete = false;
                    }
                }
                _ = self.replaced.changed(), if !self.is_complete => {}
                () = tokio::time::sleep_until(self.next_look) => {}
            }
        }
        if self.is_pending {
            let end = Instant::now() + BURST_MAX;
            loop {
                let is_ended = self.is_ended.load(Ordering::Acquire);
                let pause = if is_ended { QUIET_AFTER_END } else { QUIET };
                let quiet = (Instant::now() + pause).min(end);
                // Nothing comes from a watcher that is gone, which shows the next time.
                if !matches!(tokio::time::timeout_at(quiet, self.events.recv()).await, Ok(Some(())))
                {
                    break;
                }
            }
            self.is_pending = false;
        }
        let interval = if self.is_complete { LOOK_INTERVAL } else { LOOK_INTERVAL_BLIND };
        self.next_look = Instant::now() + interval;
    }
}

impl WatchedPaths {
    /// Takes an event in; tells whether it matters.
    fn takes(&mut self, event: &Event) -> bool {
        if !is_change(event.kind) || !self.entries.concern(event) {
            return false;
        }
        if is_end_of_watch(event) {
            self.gone.extend(event.paths.iter().cloned());
        }
        true
    }
}

/// Reading files makes events too; taking them for changes would never end. Of writing, the end
/// counts.
fn is_change(kind: EventKind) -> bool {
    match kind {
        EventKind::Access(access) => access == AccessKind::Close(AccessMode::Write),
        EventKind::Modify(ModifyKind::Data(_)) => false,
        _ => true,
    }
}

/// Whoever writes a file in one go has done so when it is closed or renamed.
fn is_end(kind: EventKind) -> bool {
    matches!(
        kind,
        EventKind::Access(AccessKind::Close(AccessMode::Write))
            | EventKind::Modify(ModifyKind::Name(RenameMode::To | RenameMode::Both))
    )
}

/// Tells whether something that was watched itself was removed or moved: with what happens in a
/// directory comes a number that both halves of a move have.
fn is_end_of_watch(event: &Event) -> bool {
    match event.kind {
        EventKind::Remove(kind) => kind != RemoveKind::File,
        EventKind::Modify(ModifyKind::Name(_)) => event.tracker().is_none(),
        _ => false,
    }
}

/// A watcher whose thread has ended panics; that it is gone shows in its events too.
fn watch(watcher: &mut RecommendedWatcher, directory: &Path) -> notify::Result<()> {
    catch_unwind(AssertUnwindSafe(|| watcher.watch(directory, RecursiveMode::NonRecursive)))
        .unwrap_or_else(|_| Err(notify::Error::generic("the watcher thread has ended")))
}

fn unwatch(watcher: &mut RecommendedWatcher, directory: &Path) {
    // What is not watched any more need not be unwatched.
    let _ = catch_unwind(AssertUnwindSafe(|| watcher.unwatch(directory)));
}

fn lock<T>(shared: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // No code that can panic runs while the lock is held.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A burst of events is over after this time without one.
const QUIET: Duration = Duration::from_millis(20);
/// The same, when nothing is known to be half done. Long enough for whoever writes the next file,
/// or the same one again, to begin.
const QUIET_AFTER_END: Duration = Duration::from_millis(5);
/// A burst that does not end is interrupted.
const BURST_MAX: Duration = Duration::from_millis(500);
/// How often to look although no event came.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);
/// When to look at what could not be read.
const LOOK_INTERVAL_UNREAD: Duration = Duration::from_secs(1);
/// How often to look where no events come from.
const LOOK_INTERVAL_BLIND: Duration = Duration::from_secs(2);

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use notify::event::DataChange;

    use super::*;
    use testkit::directory::Directory;

    #[tokio::test]
    async fn a_replaced_file_is_noticed() {
        let folder = Directory::create("files").expect("a folder");
        let file = folder.0.join("a.yml");
        fs::write(&file, "a").expect("a written file");
        let before = Fingerprint::of(&file);
        let mut watch = Watch::with_events();
        assert!(watch.set(Entries::of(&file)));
        fs::write(folder.0.join("new"), "b").expect("a written file");
        fs::rename(folder.0.join("new"), &file).expect("a renamed file");
        watch.changed().await;
        assert_ne!(Fingerprint::of(&file), before);
        assert!(!watch.set(Entries::of(&file)), "the same file");
    }

    #[tokio::test(start_paused = true)]
    async fn what_could_not_be_read_is_looked_at_soon() {
        let mut watch = Watch::with_events();
        watch.is_complete = true;
        watch.look_soon();
        let begun = Instant::now();
        watch.changed().await;
        assert_eq!(begun.elapsed(), LOOK_INTERVAL_UNREAD);
    }

    #[tokio::test(start_paused = true)]
    async fn without_events_what_this_program_writes_is_seen_at_once() {
        let mut watch = Watch::without_events();
        drop(replacing());
        let begun = Instant::now();
        watch.changed().await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_directory_in_the_place_of_another_is_watched() {
        let folder = Directory::create("files").expect("a folder");
        let (parent, file) = (folder.0.join("site"), folder.0.join("site/a.yml"));
        let mut watch = Watch::with_events();
        for text in ["a", "b", "c"] {
            // File systems like to give the same inode away again.
            fs::create_dir(&parent).expect("a new directory");
            fs::write(&file, text).expect("a written file");
            assert!(watch.set(Entries::of(&file)), "{text}: not watched");
            while watch.events.try_recv().is_ok() {}
            fs::remove_dir_all(&parent).expect("a removed directory");
            watch.changed().await;
        }
    }

    #[test]
    fn only_ends_of_writes_wake_and_only_of_what_is_looked_at() {
        let folder = Directory::create("files").expect("a folder");
        let file = folder.0.join("a.yml");
        let mut sight = WatchedPaths { entries: Entries::of(&file), ..WatchedPaths::default() };
        let mut check = |kind, name: &str, expected| {
            let event = Event::new(kind).add_path(folder.0.join(name));
            assert_eq!(sight.takes(&event), expected, "{event:?}");
        };
        let begun = EventKind::Modify(ModifyKind::Data(DataChange::Any));
        let closed = |mode| EventKind::Access(AccessKind::Close(mode));
        check(begun, "a.yml", false);
        check(closed(AccessMode::Read), "a.yml", false);
        check(closed(AccessMode::Write), "a.yml", true);
        check(closed(AccessMode::Write), "access.log", false);
        check(EventKind::Remove(RemoveKind::File), "a.yml", true);
    }

    #[tokio::test]
    async fn another_file_of_a_watched_directory_is_new() {
        let folder = Directory::create("files").expect("a folder");
        let mut watch = Watch::with_events();
        assert!(watch.set(Entries::of(&folder.0.join("a.yml"))));
        assert!(!watch.set(Entries::of(&folder.0.join("a.yml"))));
        assert!(watch.set(Entries::of(&folder.0.join("b.yml"))));
    }

    #[tokio::test]
    async fn a_watcher_that_is_gone_is_noticed_and_not_waited_for() {
        let mut watch = Watch::with_events();
        let (sender, events) = mpsc::channel(1);
        watch.events = events;
        watch.is_pending = true;
        drop(sender);
        watch.changed().await;
        watch.changed().await;
        assert!(watch.watcher.is_none() && !watch.is_complete);
        assert!(watch.next_look <= Instant::now() + LOOK_INTERVAL_BLIND);
    }
}
