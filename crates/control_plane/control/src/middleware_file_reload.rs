//! Reloads the files that middlewares watch.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use exchange::{ReloadableSource, WatchedPath};
use provider_api::catch_panic;
use storage::file_watch::WatchedFiles;
use tokio::sync::{Notify, watch};

/// The watched sources of the active configuration.
#[derive(Default)]
pub(crate) struct FileReloader {
    sources: watch::Sender<Vec<Arc<ReloadableSource>>>,
    /// Notified when the content of a source changes.
    pub(crate) changed: Notify,
    has_reloaded: AtomicBool,
}

impl FileReloader {
    /// Replaces the set of watched sources.
    pub(crate) fn set_sources(&self, sources: &[(String, Arc<ReloadableSource>)]) {
        self.sources.send_if_modified(|known| {
            let mut both = known.iter().zip(sources);
            let is_same = known.len() == sources.len()
                && both.all(|(known, (_, source))| Arc::ptr_eq(known, source));
            if !is_same {
                *known = sources.iter().map(|(_, source)| Arc::clone(source)).collect();
            }
            !is_same
        });
    }

    /// Returns `true` if a middleware runs on content that has since changed.
    pub(crate) fn has_outdated_sources(&self) -> bool {
        self.sources.borrow().iter().any(|source| source.is_outdated() || source.is_stale())
    }

    /// Returns `true` if the content of a source has changed since the last call.
    pub(crate) fn take_reloaded(&self) -> bool {
        self.has_reloaded.swap(false, Ordering::Acquire)
    }

    /// Reloads changed files forever.
    pub(crate) async fn run_reload_loop(self: Arc<Self>) {
        let mut sources = self.sources.subscribe();
        sources.mark_changed();
        let mut files = WatchedFiles::default();
        loop {
            let mut changed = tokio::select! {
                // Picks up changes made since a value was loaded.
                _ = sources.changed() => {
                    let sources = sources.borrow_and_update();
                    files.set_files(sources.iter().flat_map(|source| source.location.paths_to_watch()))
                }
                changed = files.changed() => changed,
            };
            let sources = sources.borrow().clone();
            wait_for_writers(&changed).await;
            // A rule set is unpacked file by file, and a partial one is unsafe.
            let is_in_folder = |source: &&Arc<ReloadableSource>| {
                matches!(source.location, WatchedPath::Folder(_)) && is_affected(source, &changed)
            };
            if sources.iter().any(|source| is_in_folder(&source)) {
                for _ in 0..DIR_DEBOUNCES_MAX {
                    files.set_files(
                        sources.iter().flat_map(|source| source.location.paths_to_watch()),
                    );
                    match tokio::time::timeout(DIR_DEBOUNCE, files.changed()).await {
                        Ok(more) => changed.extend(more),
                        Err(_) => break,
                    }
                }
            }
            let followed = sources.clone();
            let reading = tasks::spawn_blocking(move || reload_sources(&followed, &changed));
            if reading.await.unwrap_or(true) {
                self.has_reloaded.store(true, Ordering::Release);
                self.changed.notify_one();
            }
            // A directory may contain new files, which have already been read.
            if sources.iter().any(|source| matches!(source.location, WatchedPath::Folder(_))) {
                files.set_files(sources.iter().flat_map(|source| source.location.paths_to_watch()));
            }
        }
    }
}

/// Reloads the sources of changed files. Returns `true` if any content differs.
fn reload_sources(sources: &[Arc<ReloadableSource>], changed: &BTreeSet<PathBuf>) -> bool {
    let mut is_different = false;
    for source in sources.iter().filter(|source| is_affected(source, changed)) {
        let file = source_path(source).display();
        match catch_panic(|| source.refresh(source.location.read_content())) {
            Ok(false) => {}
            Ok(true) => {
                is_different = true;
                tracing::info!(%file, option = source.option_name, "file reloaded");
            }
            Err(panic) => {
                tracing::error!(%file, panic, "reload failed; keeping the old file content")
            }
        }
    }
    is_different
}

fn is_affected(source: &ReloadableSource, changed: &BTreeSet<PathBuf>) -> bool {
    match &source.location {
        WatchedPath::File(file) => changed.contains(file),
        WatchedPath::Folder(folder) => changed.iter().any(|file| file.starts_with(folder)),
    }
}

fn source_path(source: &ReloadableSource) -> &Path {
    let (WatchedPath::File(path) | WatchedPath::Folder(path)) = &source.location;
    path
}

/// Waits if a file has just become empty: a writer that overwrites a file truncates it first.
pub(crate) async fn wait_for_writers(changed: &BTreeSet<PathBuf>) {
    if changed.iter().any(|file| is_recently_truncated(file)) {
        tokio::time::sleep(EMPTY_FILE_DELAY).await;
    }
}

fn is_recently_truncated(file: &Path) -> bool {
    let Ok(metadata) = file.metadata() else { return false };
    let is_new =
        |time: std::time::SystemTime| time.elapsed().is_ok_and(|age| age < EMPTY_FILE_DELAY);
    metadata.len() == 0 && metadata.modified().is_ok_and(is_new)
}

/// How long a file must stay empty before it is loaded as empty.
const EMPTY_FILE_DELAY: Duration = Duration::from_millis(500);
/// How long a directory must be quiet before it is reloaded. The number of waits is bounded.
const DIR_DEBOUNCE: Duration = Duration::from_millis(500);
const DIR_DEBOUNCES_MAX: usize = 20;

#[cfg(all(test, unix))]
mod tests {
    use std::fs;

    use super::*;
    use testkit::temp_dir::TempDir;

    #[tokio::test]
    async fn value_reloads_when_its_file_changes() {
        let folder = TempDir::create("files").expect("a folder");
        let path = folder.0.join("users");
        fs::write(&path, "a").expect("a written file");
        let location = WatchedPath::File(path.clone());
        let text = |content: std::io::Result<bytes::Bytes>, _: Option<&_>, _: &mut Vec<_>| {
            content.map_err(|error| error.kind().to_string())
        };
        let source =
            ReloadableSource::new("option", location.clone(), location.read_content(), text);
        let source = Arc::new(source.expect("a value"));
        let live = source.typed_value::<bytes::Bytes>().expect("the same type");
        let sources = Arc::new(FileReloader::default());
        let task = tasks::spawn(Arc::clone(&sources).run_reload_loop());
        // The file is not watched yet.
        fs::write(&path, "b").expect("a written file");
        sources.set_sources(&[("login@file".to_owned(), Arc::clone(&source))]);
        sources.changed.notified().await;
        assert_eq!(**live.load(), "b");
        for text in ["c", ""] {
            fs::write(&path, text).expect("a written file");
            sources.changed.notified().await;
            assert_eq!(**live.load(), text);
        }
        fs::remove_file(&path).expect("an existing file");
        sources.changed.notified().await;
        assert_eq!(
            (&***live.load(), source.errors()),
            (&b""[..], vec!["entity not found".to_owned()])
        );
        task.abort();
    }
}
