//! Loads and validates a configuration without serving it.
//!
//! `ferrovia check`, `diff`, `explain` and the editor share this code, so that they judge a
//! configuration as the running proxy would.
//!
//! Start at `report.rs`, which runs all checks.
//!
//! - Loading and evaluation: `load_config.rs`, `input_files.rs`, `offline_evaluation.rs`
//! - A new version of a file, among the others of its directory: `candidate_files.rs`
//! - Validating the editor's changes: `edit_validator.rs`, `lockout.rs`, `broken_redirects.rs`
//! - Checking as the service user: `run_as_service.rs`; permission hints are in
//!   `crates/control_plane/provider_api/src/file_error_hints.rs`
//! - Output: `diagnostic_output.rs`, `sarif.rs`

mod broken_redirects;
mod candidate_files;
mod config_under_check;
pub mod diagnostic_output;
pub mod edit_validator;
mod external_ref_placeholders;
mod input_files;
pub mod load_config;
mod lockout;
pub mod object_counts;
pub mod offline_evaluation;
mod report;
pub mod run_as_service;
mod sarif;
mod telemetry_settings;

pub use self::candidate_files::CandidateDirectory;
pub use self::config_under_check::container_proxy_args;
pub use self::input_files::InputFiles;
pub use self::report::CheckReport;
