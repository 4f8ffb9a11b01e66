//! The version of this build.

use std::time::SystemTime;

use monitoring::timestamp;

/// The release, plus the commit for a non-release build; see `scripts/version`.
pub(crate) const VERSION: &str = env!("FERROVIA_BUILD_VERSION");
/// Each minor version is named after a railway pass or tunnel.
pub(crate) const CODENAME: &str = "gotthard";

/// Returns the version in SemVer form, where `-` marks a pre-release as `~` does for package
/// managers.
pub(crate) fn semver() -> String {
    VERSION.replace('~', "-")
}

/// Returns the version information for the API.
pub(crate) fn info(started: SystemTime) -> api::VersionInfo {
    api::VersionInfo {
        version: VERSION.to_owned(),
        codename: CODENAME.to_owned(),
        start_date: timestamp::format_rfc3339_nanos(started),
    }
}
