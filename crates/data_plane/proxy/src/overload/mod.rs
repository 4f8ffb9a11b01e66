//! Load shedding when memory or file descriptors run short (docs/reference/overload.md).
//!
//! `monitor.rs` measures the memory, and `policy.rs` turns that into a step and two ceilings.
//! `admission.rs` refuses work above them, and `in_flight.rs` lists and aborts the rest.

pub(crate) mod admission;
pub(crate) mod census;
pub(crate) mod in_flight;
pub(crate) mod monitor;
mod policy;
pub(crate) mod state;
