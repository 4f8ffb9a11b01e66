//! Asks the binary of an upgrade what it supports, before it gets the listening sockets.
//!
//! With `FERROVIA_LIST_FEATURES` set, `ferrovia version` prints one feature per line. While a last
//! known good version is active, every release asks, and refuses a binary that lacks the feature.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// Returns this release's features, if the process was started to print them.
pub fn list_if_requested() -> Option<&'static str> {
    std::env::var_os(LIST_FEATURES_ENV).map(|_| LAST_GOOD_FEATURE)
}

/// Returns `true` if a binary reads the last known good configuration as this release stores it.
pub(crate) async fn supports_last_good(binary: &Path) -> bool {
    let mut command = Command::new(binary);
    command.arg("version").env(LIST_FEATURES_ENV, "1").stdin(Stdio::null()).kill_on_drop(true);
    let Ok(Ok(output)) = tokio::time::timeout(TIMEOUT, command.output()).await else {
        return false;
    };
    String::from_utf8_lossy(&output.stdout).lines().any(|line| line == LAST_GOOD_FEATURE)
}

const LIST_FEATURES_ENV: &str = "FERROVIA_LIST_FEATURES";
const LAST_GOOD_FEATURE: &str = "last-good/1";
const TIMEOUT: Duration = Duration::from_secs(10);
