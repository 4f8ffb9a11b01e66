//! A bounded, searchable log of recent requests in memory.
//!
//! Each worker's [`RequestRecorder`] appends to its own buffers, and sends them as immutable
//! batches. The [`RequestLog`] keeps and evicts whole batches. Parsing, matching and counting
//! happen only in a [`Search`], so a request that is never viewed costs one copy. The crate knows
//! neither the configuration nor the API's users.
//!
//! Start at `recorder.rs`.
//!
//! - Retention: `redaction.rs` decides what is kept, `tier.rs` for how long
//! - Queries: `search.rs`, `top_lists.rs`, `timings.rs`; of unfinished requests: `in_flight.rs`
//! - Which requests a user sees: `crates/admin/api/src/requests/reader.rs`
//! - The page: `crates/admin/api/dashboard/pages/requests/`

mod batch;
mod in_flight;
mod log;
mod recorder;
mod redaction;
mod search;
#[cfg(test)]
mod tests;
mod tier;
mod timings;
mod top_lists;

pub use self::batch::{Entry, LoggedRequest, Note, RouteNames, UpstreamCall};
pub use self::in_flight::InFlightMatches;
pub use self::log::{LogSnapshot, RequestLog};
pub use self::recorder::RequestRecorder;
pub use self::search::{RequestFilter, Search, StatusFilter};
pub use self::timings::{TIMING_PERIOD, Timing};
pub use self::top_lists::{ErrorKey, TopList};
