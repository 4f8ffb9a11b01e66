//! hot path
//!
//! Files by absolute path, for a service that maps requests to paths itself. The caller decides
//! which paths a client may read. Symlinks are followed. [`protected`] files count as missing.

use std::fs::{self, File, Metadata};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Instant;

use config::dynamic::FileServer;
use exchange::{FileKind, Request, Response};
use http::StatusCode;
use rustix::fs::{Mode, OFlags};
use tokio::sync::Semaphore;

use crate::cache::{Cache, Timed};
use crate::file_lookup::{CACHED_PATH_BYTES_MAX, CachedFile, FileResolver, LookupOutcome};
use crate::hidden::HideRules;
use crate::listing;
use crate::lookup_error::is_failure;
use crate::precompressed::AcceptedCodings;
use crate::protected;
use crate::response::{error, html_response};
use crate::root_dir::RootDir;
use crate::service::THREADS_MAX;

/// The caches and lookup threads of one service.
pub struct FileSystem {
    /// Owns the content of small files, within its memory limit.
    resolver: Arc<FileResolver>,
    kind_cache: Cache<Timed<FileKind>>,
    real_path_cache: Cache<Timed<Option<String>>>,
    content_cache: Cache<Timed<Weak<CachedFile>>>,
    started_at: Instant,
    lookup_permits: Arc<Semaphore>,
}

/// The file system as one request sees it.
#[derive(Clone, Copy)]
pub struct FileAccess<'a> {
    file_system: &'a Arc<FileSystem>,
    /// Milliseconds since the service started. With `None`, lookups block and are not cached.
    now_ms: Option<u64>,
}

impl FileSystem {
    /// # Errors
    /// If the content cache cannot be created.
    pub fn new() -> Result<Arc<Self>, String> {
        let settings = FileServer { root: "/".to_owned(), ..FileServer::default() };
        Ok(Arc::new(Self {
            resolver: FileResolver::new(&settings)?,
            kind_cache: Cache::new(),
            real_path_cache: Cache::new(),
            content_cache: Cache::new(),
            started_at: Instant::now(),
            lookup_permits: Arc::new(Semaphore::new(THREADS_MAX)),
        }))
    }

    /// Returns access for a worker. Results may be one second old.
    pub fn cached_access(self: &Arc<Self>, now: Instant) -> FileAccess<'_> {
        let now = now.saturating_duration_since(self.started_at).as_millis() as u64;
        FileAccess { file_system: self, now_ms: Some(now) }
    }

    /// Returns access that blocks the calling thread, for `ferrovia explain`.
    pub fn blocking_access(self: &Arc<Self>) -> FileAccess<'_> {
        FileAccess { file_system: self, now_ms: None }
    }

    fn open(&self, path: &str) -> Result<(Arc<CachedFile>, Option<Arc<File>>), FileKind> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let open = || Ok(File::from(rustix::fs::open(path, flags, Mode::empty())?));
        let file = protected::open(path.as_ref(), open).map_err(|error| file_kind(Err(error)))?;
        let metadata = match file.metadata() {
            Ok(metadata) if metadata.is_file() => metadata,
            other => return Err(file_kind(other)),
        };
        match self.resolver.get_or_load(
            path,
            (file, metadata),
            Vec::new(),
            AcceptedCodings::default(),
        ) {
            Ok(LookupOutcome::File(found, file)) => Ok((found, file)),
            Err(error) if is_failure(&error) => Err(FileKind::Unavailable),
            _ => Err(FileKind::Forbidden),
        }
    }
}

impl FileAccess<'_> {
    pub async fn kind(self, path: &str) -> FileKind {
        let read = |path: &str| {
            file_kind(fs::metadata(path).and_then(|it| protected::check(path).map(|()| it)))
        };
        let found = self.get_or_load(path, |files| &files.kind_cache, read);
        found.await.unwrap_or(FileKind::Forbidden)
    }

    /// Resolves all symlinks in a path.
    pub async fn real_path(self, path: &str) -> Option<String> {
        let resolve = |path: &str| fs::canonicalize(path).ok()?.into_os_string().into_string().ok();
        self.get_or_load(path, |files| &files.real_path_cache, resolve).await?
    }

    /// Responds with a file. Its absence is not cached, because an upstream may just have created it.
    ///
    /// # Errors
    /// What the path refers to instead.
    pub async fn send_file(self, path: &str, request: &Request) -> Result<Response, FileKind> {
        let now = self.now_ms;
        let open = move |files: &FileSystem, path: &str| {
            let opened = files.open(path);
            match &opened {
                Ok((found, None)) => {
                    store_in_cache(&files.content_cache, path, Arc::downgrade(found), now)
                }
                _ if files.content_cache.get(path).is_some() => files.content_cache.set(path, None),
                _ => {}
            }
            opened
        };
        let (found, file) =
            match self.get_fresh(&self.file_system.content_cache, path).and_then(|it| it.upgrade())
            {
                Some(found) => (found, None),
                None => self.run_blocking(path, open).await.ok_or(FileKind::Forbidden)??,
            };
        Ok(found.select_variant(AcceptedCodings::default()).1.respond(request, file))
    }

    /// Responds with the listing of a directory, without dotfiles.
    pub async fn list_directory(self, path: &str, uri: &str) -> Option<Response> {
        let title = uri.trim_start_matches('/').to_owned();
        let render = move |_: &FileSystem, path: &str| {
            let mut root = RootDir::new(path.as_ref());
            root.follows_symlinks = true;
            let (root, hidden) =
                (root.open()?, HideRules::new(&[], false).map_err(io::Error::other)?);
            listing::render_with_title(&root, root.open("")?, "", &hidden, &title)
        };
        match self.run_blocking(path, render).await? {
            Ok(page) => Some(html_response(page)),
            Err(cause) => is_failure(&cause).then(|| error(StatusCode::INTERNAL_SERVER_ERROR)),
        }
    }

    async fn get_or_load<T: Clone + Send + 'static>(
        self,
        path: &str,
        cache: fn(&FileSystem) -> &Cache<Timed<T>>,
        read: fn(&str) -> T,
    ) -> Option<T> {
        if let Some(value) = self.get_fresh(cache(self.file_system), path) {
            return Some(value);
        }
        let now = self.now_ms;
        let refresh = move |files: &FileSystem, path: &str| {
            let value = read(path);
            store_in_cache(cache(files), path, value.clone(), now);
            value
        };
        self.run_blocking(path, refresh).await
    }

    /// Returns a cached value, unless this request must renew it.
    fn get_fresh<T: Clone>(self, cache: &Cache<Timed<T>>, path: &str) -> Option<T> {
        let (now, entry) = (self.now_ms?, cache.get(path)?);
        entry.get_fresh(now).cloned()
    }

    async fn run_blocking<T: Send + 'static>(
        self,
        path: &str,
        job: impl FnOnce(&FileSystem, &str) -> T + Send + 'static,
    ) -> Option<T> {
        if self.now_ms.is_none() {
            return Some(job(self.file_system, path));
        }
        // Allocates: only on a cache miss.
        let (files, path) = (Arc::clone(self.file_system), path.to_owned());
        let turn = Arc::clone(&files.lookup_permits).acquire_owned().await.ok()?;
        let task = tokio::task::spawn_blocking(move || {
            // A client disconnect does not cancel disk I/O.
            let _turn = turn;
            job(&files, &path)
        });
        task.await.ok()
    }
}

fn store_in_cache<T>(cache: &Cache<Timed<T>>, path: &str, value: T, now: Option<u64>) {
    if let Some(checked_at_ms) = now.filter(|_| path.len() <= CACHED_PATH_BYTES_MAX) {
        cache.set(path, Some(&Arc::new(Timed::new(value, checked_at_ms))));
    }
}

fn file_kind(metadata: io::Result<Metadata>) -> FileKind {
    match metadata {
        Ok(metadata) if metadata.is_file() => FileKind::File,
        Ok(metadata) if metadata.is_dir() => FileKind::Directory,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => FileKind::Forbidden,
        Err(error) if is_failure(&error) => FileKind::Unavailable,
        _ => FileKind::Missing,
    }
}
