//! The cluster's history of edited configuration files: a chain of revisions with one head.
//!
//! An [`EditRevision`] names its parent and the text of each file by SHA-256. An edit stores what
//! is new, and then swaps the head record, so it is atomic without a transaction. With
//! `cluster.store`, that swap is the engine's compare-and-swap. Without it, nodes that cannot reach
//! each other leave several heads. Any node then replays the edits of one onto the other, and all
//! get the same result.
//!
//! The crate reads no file and no clock, so `crates/clustering/replication/tests/simulation/` runs
//! it under seeded faults. The editor writes the head to each node's files.
//!
//! Start at `repository.rs`.
//!
//! - Stored formats: `revision.rs`, `blobs.rs`
//! - Forks: `rebase.rs` decides which edits lose, `merge.rs` merges one file, with `diff.rs`
//! - References that a merge would break: `reference_check.rs`, `references.rs`
//! - Lost edits that need an operator: `conflicts.rs`, `access_control.rs`, `overwritten_access.rs`
//! - What a checkout may overwrite: `pending.rs`
//! - Removing old revisions: `garbage.rs`
//! - Stored edits from before there were revisions: `migrations/`

mod access_control;
mod blobs;
mod conflicts;
pub mod diff;
mod garbage;
mod merge;
mod migrations;
mod overwritten_access;
mod pending;
mod rebase;
mod reference_check;
mod references;
mod repository;
mod revision;
#[cfg(test)]
mod tests;

pub use self::blobs::sha256_hex;
pub use self::conflicts::OpenConflict;
pub use self::garbage::GarbageCollector;
pub use self::pending::{LOG_LENGTH_MAX, PendingEdits};
pub use self::references::{object_path, written_references};
pub use self::repository::{Draft, Head, Repository, StorePolicy};
pub use self::revision::{
    Change, Edit, EditRef, EditRevision, FileLineage, FileState, LostEdit, VersionVector,
};
