//! The application log, request observers and metrics of a running process.
//!
//! This crate applies the static configuration to `telemetry` and `exporters`, and keeps them
//! running across reloads. It knows the rest of the process only as a [`MonitoredProcess`].
//!
//! - The application log: `logging/`
//! - Setup of request observers and metrics: `observers/`, `metrics_collection/`
//! - The access log reader of `ferrovia logs`: `log_reader/`

pub mod log_reader;
pub mod logging;
pub mod metrics_collection;
mod monitored_process;
pub mod observers;
mod permission_hint;
pub mod saturation;
pub mod timestamp;

pub use self::monitored_process::MonitoredProcess;
