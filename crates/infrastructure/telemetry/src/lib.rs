//! Access logs, metrics and traces: the record of an exchange, the observers that receive it, and
//! the reasons for locally generated responses.
//!
//! The data plane fills in an [`AccessRecord`] while it serves a request. After the last response
//! byte, it passes the record to the worker's [`RequestObserver`]s. This crate does not depend on
//! sockets or configuration types.
//!
//! Start at the trait in `observer.rs`, which `crates/data_plane/proxy/src/observe/` calls.
//!
//! - Access log, metrics and reason codes: `access_log/`, `metrics/`, `reason_codes.rs`
//! - Span contents: `traces/trace.rs`, `crates/data_plane/proxy/src/observe/spans.rs`
//! - Log rotation: `log_file/mod.rs` locks and rotates, `log_file/backups.rs` names,
//!   `log_file/cleanup.rs` deletes and compresses
//! - The sample of requests behind the status of sites: `visits/`
//! - Work in flight and shed work: `saturation.rs`; its buffers: `memory_charge.rs`
//! - Traffic history: `traffic/archive.rs`; `crates/app/node/src/traffic_store.rs` stores
//!   it, and `crates/admin/api/dashboard/traffic-charts.js` draws it

pub mod access_log;
pub mod browser_check;
pub mod log_file;
pub mod memory_charge;
pub mod metrics;
mod observer;
mod observer_interest;
mod reason_codes;
mod request_id;
pub mod saturation;
pub mod traces;
pub mod traffic;
mod url_redaction;
pub mod visits;

pub use self::access_log::{
    AccessRecord, ClientRecord, ConnectionRecord, FailedAttempt, MatchedRouterRecord,
    OriginBodyProgress, OriginResponseRecord, RequestRecord, ResponseRecord, RouteRecord,
    TlsRecord, WafRecord,
};
pub use self::browser_check::BrowserCheckOutcome;
pub use self::observer::{IntermediateCallRecord, RequestObserver};
pub use self::observer_interest::{EnabledObservers, ObserverInterest};
pub use self::reason_codes::ReasonCode;
pub use self::request_id::RequestId;
pub use self::url_redaction::redact_url;
