//! Bodies on disk: services that serve the files of a folder, and temporary files for what middlewares keep ([`spool`]).
//!
//! Nothing here blocks a worker. Small files are answered from memory ([`cache`]); what is there counts for a second,
//! and then one request has a thread look again ([`search`]) while the others go on. Larger files are opened by such a
//! thread, and the kernel sends them: [`FileBody`] says which bytes of them can go without waiting for a disk.

mod answer;
mod cache;
mod dates;
mod encodings;
mod file_body;
mod folder;
mod hidden;
mod listing;
mod media_types;
mod path;
mod scripts;
mod search;
mod service;
pub mod spool;
mod tag;
#[cfg(test)]
mod testing;
mod tries;

pub use self::file_body::FileBody;
pub use self::service::FileService;
