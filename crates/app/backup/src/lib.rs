//! Backs up and restores the state of a node (docs/backup.md).
//!
//! Both work on files, so they need no running node, and all functions block. A backup names files
//! by their role; only the local configuration decides where a restore writes.
//!
//! Start at `snapshot.rs` and `restore.rs`.
//!
//! - The file format: `archive.rs`
//! - The files of a node: `layout.rs`, `editor_files.rs`; its journal: `journal.rs`
//! - Keeping a node and a restore apart: `data_dir_lock.rs`
//! - The files that a cluster may have in a newer version: `changed_files.rs`
//! - Owners and symlinks: `owner.rs`, `files.rs`

mod archive;
mod changed_files;
mod data_dir_lock;
mod editor_files;
mod files;
mod journal;
mod layout;
mod owner;
mod restore;
mod snapshot;
#[cfg(test)]
mod tests;

pub use self::archive::load_backup;
pub use self::data_dir_lock::DataDirLock;
pub use self::layout::NodeLayout;
pub use self::owner::FileOwner;
pub use self::restore::{RestoreReport, restore};
pub use self::snapshot::{BackupReport, save_backup, write_backup};
