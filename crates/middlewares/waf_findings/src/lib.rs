//! What a WAF denied or would have denied, for reviewing false positives.
//!
//! The middleware turns rule matches into [`Finding`]s and adds them to its [`FindingsRecorder`].
//! The API shows each with its [`Remedy`], and `node` stores them. Clients choose nearly all text
//! here. It is redacted and bounded before it is kept, and one client's request never widens the
//! remedy for another's. The crate knows neither the rule engine, the disk nor the clock.
//!
//! Start at `finding.rs`.
//!
//! - Recording: `crates/middlewares/middleware/src/waf/report.rs`, then `recorder.rs`, `table.rs`
//! - The narrowest exclusion: `remedy.rs`; `git.rs` predicts the later requests of Git
//! - Storage: `crates/app/node/src/waf_findings_store.rs`
//! - The page with the Allow button: `crates/admin/api/dashboard/pages/waf.js`

mod finding;
mod git;
mod path;
mod recorder;
mod remedy;
mod secrets;
mod table;
#[cfg(test)]
mod tests;
mod variable;

pub use self::finding::{DeniedRequest, Finding, FindingKey, RuleHit, Sample};
pub use self::git::GitRepository;
pub use self::path::mask_path;
pub use self::recorder::{FindingsRecorder, WafStatus};
pub use self::remedy::Remedy;
pub use self::table::{FindingsTable, RETENTION_MILLIS, unix_millis};
pub use self::variable::mask_variable;
