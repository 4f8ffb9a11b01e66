//! Load shedding when memory or file descriptors run short (docs/reference/overload.md).
//!
//! `monitor.rs` measures the memory, and `policy.rs` turns that into a step and ceilings.
//! `blame.rs` finds the services that cause a shortage, also for `descriptors.rs`.
//! `admission.rs` refuses their new work, and `in_flight.rs` lists and aborts the rest.

pub(crate) mod admission;
pub(crate) mod blame;
mod descriptors;
pub(crate) mod in_flight;
pub(crate) mod monitor;
pub(crate) mod policy;
mod report;
pub(crate) mod state;
