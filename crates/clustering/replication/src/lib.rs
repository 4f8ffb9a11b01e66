//! The replicated store for all durable state of a cluster.
//!
//! Every node holds every [`Record`]. Merging is commutative, associative and idempotent, so nodes
//! converge in whatever order records arrive, without a leader or a quorum. [`kinds`] lists what is
//! stored and which of two concurrent writes wins.
//!
//! A write returns once it is in the [`Engine`], or on the local [`Disk`] and on every peer that
//! responds on its [`Transport`]. These three traits are all the I/O, so
//! `crates/clustering/replication/tests/simulation/` runs the same code under seeded faults. For
//! that, the crate uses only primitives that wake tasks in a fixed order: biased `select!` and
//! `Notify`, but no `watch` channel.
//!
//! Start at `store.rs`.
//!
//! - Conflict resolution: `kinds.rs` has the rules; `record.rs` and `causality.rs` merge;
//!   `items.rs` keeps all concurrent writes
//! - Acknowledgement of writes: `write.rs`, `strict.rs`
//! - Synchronization: `link.rs`, `sync_protocol.rs`
//! - Persistence: `journal.rs`, `engine.rs`, `eviction.rs`
//! - Applying the records: `crates/app/node/src/durable_state.rs`

mod causality;
mod engine;
mod eviction;
pub mod items;
mod journal;
pub mod kinds;
mod link;
mod observed;
mod record;
mod replica;
mod segment_files;
mod store;
mod strict;
mod sync_protocol;
mod write;

pub use self::engine::{Engine, EngineContent, EngineEntry, EngineError, EngineListing};
pub use self::journal::{Disk, FlushError, LineVisitor, Pages};
pub use self::kinds::Scope;
pub use self::link::{Transport, TransportError};
pub use self::record::{Conflict, Record};
pub use self::segment_files::SegmentFiles;
pub use self::store::{Clock, Event, Problems, ReplicatedStore, StoreSettings};
pub use self::sync_protocol::{SyncReply, SyncRequest};
pub use self::write::{PendingWrite, Update, VALUE_BYTES_MAX, WriteError};

/// A boxed future that is `Send`.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Locks a mutex. No critical section in this crate leaves its data invalid if it panics.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
