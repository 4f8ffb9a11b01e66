//! Version information for `ferrovia version` and the API.

use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use command_line::Arguments;
use monitoring::timestamp;
use serde_json::json;

use crate::output::OutputFormat;

/// The release, plus the commit for a non-release build; see `scripts/version`.
pub(crate) const VERSION: &str = env!("FERROVIA_BUILD_VERSION");
/// Each minor version is named after a railway pass or tunnel.
pub(crate) const CODENAME: &str = "gotthard";

/// Runs the command.
pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let json = json!({
        "version": VERSION,
        "codename": CODENAME,
        "rustVersion": env!("FERROVIA_RUST_VERSION"),
        "built": build_time(),
        "os": go_name(std::env::consts::OS),
        "arch": go_name(std::env::consts::ARCH),
    });
    format.print(&text(), &json)
}

fn build_time() -> String {
    let seconds = env!("FERROVIA_BUILT").parse().unwrap_or(0);
    timestamp::format_rfc3339(UNIX_EPOCH + Duration::from_secs(seconds))
}

/// Returns the five lines of `ferrovia version`, in Traefik's format.
pub(crate) fn text() -> String {
    format!(
        "Version:      {VERSION}\n\
         Codename:     {CODENAME}\n\
         Rust version: {}\n\
         Built:        {}\n\
         OS/Arch:      {}/{}",
        env!("FERROVIA_RUST_VERSION"),
        build_time(),
        go_name(std::env::consts::OS),
        go_name(std::env::consts::ARCH),
    )
}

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

/// Returns Go's name for an operating system or architecture, as Traefik prints it.
fn go_name(name: &'static str) -> &'static str {
    match name {
        "macos" => "darwin",
        "x86_64" => "amd64",
        "x86" => "386",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        "loongarch64" => "loong64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_output_has_five_aligned_lines() {
        let text = text();
        let labels: Vec<_> = text.lines().map(|line| &line[..14]).collect();
        let expected = [
            "Version:      ",
            "Codename:     ",
            "Rust version: ",
            "Built:        ",
            "OS/Arch:      ",
        ];
        assert_eq!(labels, expected);
        assert!(text.lines().all(|line| line.len() > 14 && !line[14..].starts_with(' ')));
    }
}
