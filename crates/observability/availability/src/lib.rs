//! The rule that decides whether a site is down (docs/reference/monitoring.md).
//!
//! [`decide`] is a pure function of two signals, visitors and checks, and of its previous result.
//! This crate knows no configuration, and reads no clock: times are the caller's milliseconds.
//!
//! Start at `rule.rs`.
//!
//! - Visitors: `visitor_log.rs` classifies requests, and `visitor_signal.rs` weighs them
//! - Checks: `check_history.rs`
//! - Requests without a response: `waits.rs` calls for a check. Where none can help, `silence.rs`
//!   judges the abandoned ones, and [`VisitorLog::is_hanging`] those that still wait
//! - Whether anyone misses a site that is gone: `regulars.rs`
//! - The traffic model: `crates/observability/site_status/src/simulation/model.rs`

mod check_history;
mod regulars;
mod rule;
mod silence;
#[cfg(test)]
mod tests;
mod visitor_log;
mod visitor_signal;
mod waits;

pub use self::check_history::{CheckGrade, CheckHistory};
pub use self::regulars::{Demand, Regulars};
pub use self::rule::{CheckSignal, Decision, Signals, decide, persistence_ms};
pub use self::visitor_log::{Outcome, Sample, SampledRequest, VisitorLog};
pub use self::visitor_signal::VisitorSignal;
pub use self::waits::{Wait, Waits};
