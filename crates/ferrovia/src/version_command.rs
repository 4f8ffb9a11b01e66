//! `ferrovia version`: prints the version and the platform.

use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use command_line::Arguments;
use monitoring::timestamp;
use serde_json::json;

use crate::output::OutputFormat;
use crate::version::{CODENAME, VERSION};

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
fn text() -> String {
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
