//! A single-machine store that keeps objects as JSON files in a directory.
//!
//! The key `certificates/example.com` is the file `certificates/example.com.json`. Writes are
//! atomic (write a temporary file, sync, rename), so a crash or a full disk leaves either the old
//! object or the new one. Processes that share the directory serialize writes with a lock on
//! `.revision`, which also notifies watchers. Nothing is created before the first write.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;

use super::{Store, StoreError, StoreEvent, StoredObject, WATCH_CAPACITY, WriteCondition};
use super::{VALUE_BYTES_MAX, key, send_changes};
use crate::BoxFuture;
use crate::file_watch::{FileWatcher, WatchedDirEntries};

/// A store backed by a directory.
#[derive(Clone, Debug)]
pub struct DirectoryStore {
    root: Arc<Path>,
    value_bytes_max: usize,
}

/// The content of an object file.
#[derive(Serialize, Deserialize)]
struct ObjectFile {
    format: u64,
    version: u64,
    value: Value,
}

/// The format that this release writes. Older formats must stay readable.
const FORMAT_VERSION: u64 = 1;
const EXTENSION: &str = ".json";
/// The maximum number of quarantined corrupt files per key.
const QUARANTINED_MAX: usize = 100;

impl DirectoryStore {
    /// Creates a store at `root`, which need not exist.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into().into(), value_bytes_max: VALUE_BYTES_MAX }
    }

    /// Replaces the size limit, for objects that never go to another kind of store.
    #[must_use]
    pub fn with_value_limit(self, value_bytes_max: usize) -> Self {
        Self { value_bytes_max, ..self }
    }

    /// Returns all keys, without reading their objects.
    pub fn keys(&self) -> BoxFuture<'static, Result<Vec<String>, StoreError>> {
        self.run_blocking(|store| {
            let mut keys = Vec::new();
            store.collect_keys("", &mut keys).map(|()| keys)
        })
    }

    /// Deletes many objects, and syncs each of their directories only once.
    pub fn delete_all(&self, keys: Vec<String>) -> BoxFuture<'static, Result<(), StoreError>> {
        self.run_blocking(move |store| {
            let mut lock = WriteLock::acquire(&store.root)?;
            let mut directories = BTreeSet::new();
            for key in &keys {
                key::validate(key)?;
                let path = store.path(key);
                match fs::remove_file(&path) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    removed => removed.map_err(io_error_at(&path))?,
                }
                directories.extend(path.parent().map(Path::to_path_buf));
            }
            directories.iter().try_for_each(|directory| sync_directory(directory))?;
            let version = lock.next_version(None);
            lock.store(version).map_err(io_error_at(&store.root))
        })
    }

    fn path(&self, key: &str) -> PathBuf {
        let (parents, name) = key.rsplit_once('/').unwrap_or(("", key));
        let directory = self.directory(parents);
        directory.join(key::to_file_name(name) + EXTENSION)
    }

    fn directory(&self, parents: &str) -> PathBuf {
        let segments = parents.split('/').filter(|segment| !segment.is_empty());
        segments
            .fold(self.root.to_path_buf(), |path, segment| path.join(key::to_file_name(segment)))
    }

    /// The root is `dataDir` or one of its directories.
    fn is_reserved(&self, path: &Path) -> bool {
        let first = path.strip_prefix(&self.root).ok().and_then(|it| it.iter().next());
        let mut names = first.into_iter().chain(self.root.file_name());
        names.any(|name| crate::data_dir::is_reserved(&name.to_string_lossy()))
    }

    fn get_blocking(&self, key: &str) -> Result<Option<StoredObject>, StoreError> {
        key::validate(key)?;
        let path = self.path(key);
        let found = match read(&path)? {
            Content::Damaged => read_or_quarantine(&path, &WriteLock::acquire(&self.root)?)?,
            Content::Absent => None,
            Content::Whole(stored) => Some(stored),
        };
        Ok(found.map(|ObjectFile { version, value, .. }| StoredObject {
            key: key.to_owned(),
            version,
            value,
        }))
    }

    /// Parses the value in the contents of an object's file, without opening a store.
    pub fn parse_value<T: DeserializeOwned>(contents: &[u8]) -> serde_json::Result<T> {
        let file: ObjectFile = serde_json::from_slice(contents)?;
        serde_json::from_value(file.value)
    }

    fn put_blocking(
        &self,
        key: &str,
        value: Value,
        condition: WriteCondition,
    ) -> Result<u64, StoreError> {
        key::validate(key)?;
        let length = value.to_string().len();
        if length > self.value_bytes_max {
            return Err(StoreError::TooLarge { key: key.to_owned(), length });
        }
        let path = self.path(key);
        debug_assert!(cfg!(test) || self.is_reserved(&path), "list {key} in storage::data_dir");
        create_directories(path.parent().unwrap_or(&self.root))?;
        let mut lock = WriteLock::acquire(&self.root)?;
        let before = read_or_quarantine(&path, &lock)?.map(|stored| stored.version);
        condition.check(key, before)?;
        let version = lock.next_version(before);
        write_atomic(&path, &ObjectFile { format: FORMAT_VERSION, version, value })?;
        lock.store(version).map_err(io_error_at(&self.root))?;
        Ok(version)
    }

    fn delete_blocking(&self, key: &str, condition: WriteCondition) -> Result<(), StoreError> {
        key::validate(key)?;
        let path = self.path(key);
        if matches!(read(&path)?, Content::Absent) {
            return condition.check(key, None);
        }
        let mut lock = WriteLock::acquire(&self.root)?;
        let before = read_or_quarantine(&path, &lock)?.map(|stored| stored.version);
        condition.check(key, before)?;
        if before.is_some() {
            fs::remove_file(&path).map_err(io_error_at(&path))?;
            sync_directory(path.parent().unwrap_or(&self.root))?;
            let version = lock.next_version(before);
            lock.store(version).map_err(io_error_at(&self.root))?;
        }
        Ok(())
    }

    /// Lists objects. An unreadable one is logged and skipped, so that it does not hide the others.
    fn list_blocking(&self, prefix: &str) -> Result<Vec<StoredObject>, StoreError> {
        let parents = prefix.rsplit_once('/').map_or("", |(parents, _)| parents);
        let mut keys = Vec::new();
        let parents: Vec<&str> = parents.split('/').filter(|it| !it.is_empty()).collect();
        self.collect_keys(&parents.join("/"), &mut keys)?;
        keys.retain(|key| key.starts_with(prefix));
        keys.sort();
        let mut objects = Vec::with_capacity(keys.len());
        for key in keys {
            match self.get_blocking(&key) {
                Ok(object) => objects.extend(object),
                Err(error) => {
                    tracing::error!(%error, "failed to read a stored object; skipping it")
                }
            }
        }
        Ok(objects)
    }

    /// Recursively collects the keys of all files in a directory.
    fn collect_keys(&self, parents: &str, keys: &mut Vec<String>) -> Result<(), StoreError> {
        let directory = self.directory(parents);
        let entries = match fs::read_dir(&directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(io_error_at(&directory)(error)),
        };
        for entry in entries {
            let entry = entry.map_err(io_error_at(&directory))?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            let is_directory = entry.file_type().map_err(io_error_at(&directory))?.is_dir();
            let name = if is_directory { Some(name) } else { name.strip_suffix(EXTENSION) };
            let Some(segment) = name.and_then(key::from_file_name) else { continue };
            let key = if parents.is_empty() { segment } else { format!("{parents}/{segment}") };
            if is_directory {
                self.collect_keys(&key, keys)?;
            } else {
                keys.push(key);
            }
        }
        Ok(())
    }

    /// Runs `work` on the blocking thread pool.
    fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> Result<T, StoreError> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, StoreError>> {
        let store = self.clone();
        Box::pin(async move {
            let root = Arc::clone(&store.root);
            let done = tasks::spawn_blocking(move || work(store)).await;
            done.unwrap_or_else(|error| Err(io_error_at(&root)(io::Error::other(error))))
        })
    }
}

impl Store for DirectoryStore {
    fn list(&self, prefix: &str) -> BoxFuture<'static, Result<Vec<StoredObject>, StoreError>> {
        let prefix = prefix.to_owned();
        self.run_blocking(move |store| store.list_blocking(&prefix))
    }

    fn get(&self, key: &str) -> BoxFuture<'static, Result<Option<StoredObject>, StoreError>> {
        let key = key.to_owned();
        self.run_blocking(move |store| store.get_blocking(&key))
    }

    fn put(
        &self,
        key: &str,
        value: Value,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<u64, StoreError>> {
        let key = key.to_owned();
        self.run_blocking(move |store| store.put_blocking(&key, value, condition))
    }

    fn delete(
        &self,
        key: &str,
        condition: WriteCondition,
    ) -> BoxFuture<'static, Result<(), StoreError>> {
        let key = key.to_owned();
        self.run_blocking(move |store| store.delete_blocking(&key, condition))
    }

    fn watch(&self, prefix: &str) -> mpsc::Receiver<StoreEvent> {
        let (sender, receiver) = mpsc::channel(WATCH_CAPACITY);
        tasks::spawn(report_changes(self.clone(), prefix.to_owned(), sender));
        receiver
    }
}

async fn report_changes(store: DirectoryStore, prefix: String, sender: mpsc::Sender<StoreEvent>) {
    let revision = store.root.join(REVISION_FILE);
    let mut files = FileWatcher::new();
    let mut known: Option<Vec<StoredObject>> = None;
    loop {
        files.set_entries(WatchedDirEntries::for_path(&revision));
        match store.list(&prefix).await {
            Ok(current) => {
                if !send_changes(&mut known, current, &sender).await {
                    return;
                }
            }
            Err(error) => tracing::error!(%error, "failed to list stored objects"),
        }
        tokio::select! {
            () = files.changed() => {}
            () = sender.closed() => return,
        }
    }
}

enum Content {
    Absent,
    Damaged,
    Whole(ObjectFile),
}

fn read(path: &Path) -> Result<Content, StoreError> {
    /// The field that all formats share.
    #[derive(Deserialize)]
    struct Format {
        format: u64,
    }

    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Content::Absent),
        Err(error) => return Err(io_error_at(path)(error)),
    };
    match serde_json::from_slice(&text) {
        Ok(Format { format }) if format > FORMAT_VERSION => {
            Err(StoreError::Newer { location: path.display().to_string(), format })
        }
        Ok(_) => Ok(serde_json::from_slice(&text).map_or(Content::Damaged, Content::Whole)),
        Err(_) => Ok(Content::Damaged),
    }
}

/// Reads a file under the write lock. If it is still corrupt, it is renamed instead of deleted.
fn read_or_quarantine(path: &Path, _lock: &WriteLock) -> Result<Option<ObjectFile>, StoreError> {
    match read(path)? {
        Content::Absent => return Ok(None),
        Content::Whole(stored) => return Ok(Some(stored)),
        Content::Damaged => {}
    }
    let mut names =
        (1..=QUARANTINED_MAX).map(|number| path.with_extension(format!("damaged-{number}")));
    let aside = names.find(|name| !name.exists()).unwrap_or_else(|| path.with_extension("damaged"));
    fs::rename(path, &aside).map_err(io_error_at(path))?;
    let (path, aside) = (path.display(), aside.display());
    tracing::error!("{path} is corrupt; it was renamed to {aside}, and its object is lost");
    Ok(None)
}

/// Replaces a file atomically: the new content is synced before the rename.
fn write_atomic(path: &Path, stored: &ObjectFile) -> Result<(), StoreError> {
    let new = path.with_extension("new");
    let mut text =
        serde_json::to_vec_pretty(stored).map_err(io::Error::from).map_err(io_error_at(path))?;
    text.push(b'\n');
    system::replace_file(path, &new, &system::private_file_options(), &text)
        .map_err(io_error_at(path))?;
    sync_directory(path.parent().unwrap_or(path))
}

/// Makes a rename or removal durable.
fn sync_directory(directory: &Path) -> Result<(), StoreError> {
    system::sync_directory(directory).map_err(io_error_at(directory))
}

fn create_directories(directory: &Path) -> Result<(), StoreError> {
    if directory.is_dir() {
        return Ok(());
    }
    system::create_private_directory(directory).map_err(io_error_at(directory))
}

/// The directory's write lock, and the last assigned version.
struct WriteLock {
    file: File,
    last_version: u64,
}

impl WriteLock {
    /// Takes the lock, waiting for other processes.
    fn acquire(root: &Path) -> Result<Self, StoreError> {
        let path = root.join(REVISION_FILE);
        let lock = || {
            let mut file = open_lock_file(&path)?;
            file.lock()?;
            let mut text = String::new();
            file.read_to_string(&mut text)?;
            // After a crash this may be behind the objects, so `next_version` also checks the
            // object's version.
            Ok(Self { file, last_version: text.trim().parse().unwrap_or(0) })
        };
        lock().map_err(io_error_at(&path))
    }

    fn next_version(&self, current: Option<u64>) -> u64 {
        self.last_version.max(current.unwrap_or(0)) + 1
    }

    fn store(&mut self, version: u64) -> io::Result<()> {
        self.last_version = version;
        overwrite(&mut self.file, &version.to_string())
    }
}

fn open_lock_file(path: &Path) -> io::Result<File> {
    system::private_file_options().read(true).truncate(false).open(path)
}

fn overwrite(file: &mut File, text: &str) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(text.as_bytes())
}

fn io_error_at(path: &Path) -> impl Fn(io::Error) -> StoreError {
    let place = path.display().to_string();
    move |source| StoreError::Io { location: place.clone(), source }
}

/// Starts with a dot, so it cannot collide with a key.
const REVISION_FILE: &str = ".revision";

#[cfg(all(test, unix))]
mod tests;
