//! Static file services.
//!
//! Nothing here blocks a worker. Small files are served from memory ([`cache`]). An entry is valid
//! for one second. Halfway through, one request renews it on a blocking thread ([`file_lookup`])
//! while the others continue. Larger files are opened on such a thread and sent by the kernel:
//! [`FileBody`] reports which bytes can be sent without waiting for the disk.
//!
//! Start at `service.rs`.
//!
//! - Lookup and caching: `file_lookup.rs`, `file_lookup/cached_file.rs`, `root_dir.rs`, `cache.rs`
//! - ETags, and when a file is hashed again: `etag.rs`, `digest_cache.rs`
//! - Which errors mean that a file is absent: `lookup_error.rs`
//! - Sending large files: `file_body.rs`, `crates/data_plane/proxy/src/http1/splice.rs`
//! - Files that are never served: `crates/control_plane/control/src/protected_files.rs` lists them,
//!   and `protected.rs` checks each opened file; also `hidden.rs` and `php_scripts.rs`
//! - The same rules for the pages of middlewares: `page_file.rs`

mod cache;
mod digest_cache;
mod etag;
mod file_body;
mod file_lookup;
mod file_system;
mod hidden;
mod last_modified;
mod listing;
mod lookup_error;
mod media_types;
pub mod page_file;
mod php_scripts;
mod precompressed;
pub mod protected;
mod request_path_mapping;
mod response;
mod root_dir;
mod service;
#[cfg(test)]
mod testing;
mod try_files;

pub use self::file_body::FileBody;
pub use self::file_system::{FileAccess, FileSystem};
pub use self::service::FileService;
