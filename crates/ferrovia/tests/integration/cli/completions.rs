//! The packaged completion scripts, in real shells.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use testkit::require_program;
use testkit::temp_dir::TempDir;

use crate::binary::BINARY;

#[test]
fn bash_completes_commands_flags_values_and_files() {
    check_tab_key("bash --norc -i", "source ./ferrovia.bash");
}

#[test]
fn zsh_completes_commands_flags_values_and_files() {
    check_tab_key("zsh -f -i", "bindkey -e; fpath=($PWD $fpath); autoload compinit; compinit -u");
}

#[test]
fn fish_completes_commands_flags_values_and_files() {
    let script = "source ferrovia.fish; for line in $argv; complete -C $line; end";
    let Some(output) = run_shell("fish", &["--no-config", "-c", script]) else { return };
    let offered: Vec<_> = output.lines().filter_map(|line| line.split('\t').next()).collect();
    assert_eq!(offered, CASES.map(|(_, word)| word.trim_end()));
}

fn check_tab_key(shell: &str, setup: &str) {
    let args = ["-fc", include_str!("press_tab.zsh"), "press_tab", shell, setup];
    let Some(output) = run_shell("zsh", &args) else { return };
    let expected = CASES.map(|(typed, word)| {
        let before = typed.trim_end_matches(|letter| letter != ' ');
        format!("ferrovia {before}{word}_")
    });
    assert_eq!(output.lines().collect::<Vec<_>>(), expected);
}

/// Runs a shell beside the scripts, with the typed lines as its last arguments.
fn run_shell(name: &str, args: &[&str]) -> Option<String> {
    let mut command = Command::new(require_program(name)?);
    let directory = TempDir::new("completions");
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/completions");
    for script in ["ferrovia.bash", "_ferrovia", "ferrovia.fish"] {
        fs::copy(scripts.join(script), directory.0.join(script)).expect("a script");
    }
    fs::write(directory.0.join("routes.yml"), "").expect("a file");
    let binaries = Path::new(BINARY).parent().expect("a directory").display();
    let path = format!("{binaries}:{}", env::var("PATH").expect("a PATH"));
    command.env_clear().env("PATH", path).env("HOME", &directory.0).env("TERM", "vt100");
    command.args(args).args(CASES.map(|(typed, _)| format!("ferrovia {typed}")));
    let output = command.current_dir(&directory.0).output().expect("the shell runs");
    assert!(output.status.success(), "{output:?}");
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The typed arguments, and what their last word becomes.
const CASES: [(&str, &str); 14] = [
    ("upg", "upgrade "),
    ("upgrade --fo", "--force "),
    ("cluster und", "undrain "),
    ("cluster token --rol", "--role "),
    ("cluster token --role ", "data "),
    ("cluster token --role=", "--role=data "),
    ("check --format=sa", "--format=sarif "),
    ("proxy --to=http://a:1 --chan", "--change-host-header "),
    ("help shadowed-rou", "shadowed-router "),
    ("--entryp", "--entryPoints."),
    ("check --entrypoints.web.addr", "--entryPoints.web.address "),
    ("check rou", "routes.yml "),
    ("-c rou", "routes.yml "),
    ("--configFile=rou", "--configFile=routes.yml "),
];
