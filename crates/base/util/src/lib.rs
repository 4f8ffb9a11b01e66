//! Small utilities that several crates share.
//!
//! This crate has no I/O, reads no clock, and knows nothing about configuration. Header parsing
//! belongs in `header_list`, and file writes in `system`.

mod backoff;
mod byte_size;
mod compact_sort;
pub mod hex;
pub mod html;
mod http_syntax;
mod ip_range;
pub mod memory_pressure;
pub mod path_readings;
pub mod pcre;
pub mod percent;
mod probe_gate;
pub mod reload_room;
pub mod rfc3339;
pub mod secret_names;
mod set_associative;
pub mod shell;
pub mod suggest;
pub mod table_budget;
pub mod terminal;
pub mod text;
mod unix_time;
pub mod url;
pub mod url_path;

pub use backoff::{Backoff, with_jitter};
pub use byte_size::parse_byte_size;
pub use compact_sort::CompactSort;
pub use http_syntax::{
    header_value, is_loopback_host, is_token_byte, join_host_port, version_text,
};
pub use ip_range::{IpRange, IpRangeError, is_private_address};
pub use probe_gate::{GatedCall, ProbeGate};
pub use set_associative::SetAssociativeTable;
pub use unix_time::unix_seconds;
