//! State on disk: a [`store`] for objects that outlive the process, and a watcher for
//! [`file_watch`].
//!
//! Apart from [`acme_contact`] and [`data_dir`], this crate does not know what the files mean.
//!
//! - Persistent objects: `store/mod.rs`; docs/development/stored-formats.md lists them
//! - The names in `dataDir`, which are never served: `data_dir.rs`
//! - The lock between changes and backups: `snapshot_lock.rs`
//! - Replacing several files together: `staged_file.rs`
//! - File change detection: `file_watch/`

pub mod acme_contact;
pub mod data_dir;
pub mod file_watch;
pub mod snapshot_lock;
pub mod staged_file;
pub mod store;

/// A boxed future that is `Send`.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
