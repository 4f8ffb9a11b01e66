//! Reads, filters and renders access logs, for `ferrovia logs`.

pub mod entry;
pub mod filter;
pub mod follow;
pub mod render;
