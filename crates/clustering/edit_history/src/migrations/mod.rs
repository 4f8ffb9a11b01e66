//! Readers of stored data whose format is no longer written.
//!
//! - `whole_files.rs`: edited files that were replicated whole, without revisions

mod whole_files;
