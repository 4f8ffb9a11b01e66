//! Resolves conflicting names, so that a reference means the object of its own source.
//!
//! A definition that loses its name gets a generated one, and its source's references follow. The
//! result is ordinary configuration that the merge and data nodes take as it is.
//! Without conflicts, the sources stay unchanged.
//!
//! - The rules for containers, tasks and catalog entries: `containers.rs`, with `instances.rs`,
//!   `shared_services.rs` and `rolling_updates.rs`
//! - The rules for files: `files.rs`, with `hostnames.rs`, `stale_copies.rs` and `resolved_files.rs`
//! - Who defines a name, and what an object refers to: `definitions.rs`, `references.rs`
//! - Generated names, and the changes to each source: `resolution.rs`, `source_edits.rs`
//! - The access control of a source's objects: `source_scope.rs`
//! - HTTP, TCP and UDP objects behind one interface: `protocol.rs`

mod containers;
mod definitions;
mod files;
mod guarded_routers;
mod hostnames;
mod instances;
mod lineage;
mod protocol;
mod references;
mod resolution;
mod resolved_files;
mod rolling_updates;
mod shared_services;
mod source_edits;
mod source_scope;
mod stale_copies;

pub(super) use self::containers::resolve_containers;
pub(super) use self::files::resolve_files;
pub(super) use self::instances::ReplicaSources;
pub(super) use self::resolution::ResolvedSource;
pub(super) use self::source_edits::written_name;
pub(super) use self::source_scope::{ExternalObjects, ProviderObjects};
