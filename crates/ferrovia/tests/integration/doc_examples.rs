//! Runs the commands from documentation pages in sequence in one shell, as a reader would. They get
//! their own network and PID namespaces, so they can use the documented ports.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use testkit::temp_dir::TempDir;
use testkit::wait::wait_for;

use crate::binary::BINARY;

/// A shell that runs one block after the other.
struct Shell {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Shell {
    /// Gives what a block prints.
    fn run(&mut self, block: &str) -> anyhow::Result<String> {
        writeln!(self.input, "{block}\necho \"{END}\"")?;
        let mut printed = String::new();
        while !printed.ends_with(&format!("{END}\n")) {
            anyhow::ensure!(self.output.read_line(&mut printed)? > 0, "the shell ended: {printed}");
        }
        Ok(printed.trim_end_matches(&format!("{END}\n")).to_owned())
    }
}

/// The blocks of a page with their languages.
fn blocks(page: &str) -> Vec<(&str, &str)> {
    let parts = page.split("\n```").skip(1).step_by(2);
    parts.map(|block| block.split_once('\n').expect("a line with the language")).collect()
}

/// Whether a test can have namespaces of its own and finds its programs.
fn can_run(programs: &[&str]) -> bool {
    testkit::require_namespaces(&NAMESPACES, "true")
        && programs.iter().all(|name| testkit::require_program(name).is_some())
}

/// Runs the blocks of a page in a folder, and expects the answers that stand behind them. Gives the number of blocks.
fn run(page: &Path, directory: &TempDir) -> usize {
    let program = PathBuf::from(BINARY);
    let folder = program.parent().expect("a folder").display().to_string();
    let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).arg("bash").current_dir(&directory.0).env("PATH", path);
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("a shell");
    let mut shell = Shell {
        input: child.stdin.take().expect("its input"),
        output: BufReader::new(child.stdout.take().expect("its output")),
    };
    shell.run("ip link set lo up").expect("an own network");

    let page = std::fs::read_to_string(page).expect("the page");
    let blocks = blocks(&page);
    for (index, (language, block)) in blocks.iter().enumerate() {
        match (*language, blocks.get(index + 1)) {
            // Readers are slower than what they started.
            ("sh", Some(("text", expected))) => {
                let mut last = String::new();
                let answered = wait_for("the answer", Duration::from_secs(30), || {
                    last = shell.run(block)?;
                    let lines = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
                    Ok((lines(&last) == lines(expected)).then_some(()))
                });
                answered.unwrap_or_else(|error| {
                    let log = shell.run("cat ferrovia.log").unwrap_or_default();
                    panic!("{error:#}: {block}\n{last}\n{log}")
                });
            }
            ("sh", _) => drop(shell.run(block).expect("it runs")),
            _ => {}
        }
    }
    drop(shell);
    child.wait().expect("its end");
    blocks.len()
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn first_site_tutorial_runs_as_documented() {
    if can_run(&["curl", "openssl", "python3"]) {
        let directory = TempDir::new("first-site");
        assert!(run(&repository().join("docs/first-site-files.md"), &directory) > 15);
    }
}

/// Runs the page of an example in a copy of its folder.
fn check_example(name: &str, programs: &[&str]) {
    if can_run(programs) {
        let directory = TempDir::new(name);
        let example = repository().join("examples").join(name);
        for entry in std::fs::read_dir(&example).expect("the example") {
            let path = entry.expect("a file").path();
            let copy = directory.join(path.file_name().expect("a name"));
            std::fs::copy(&path, copy).expect("a copy");
        }
        assert!(run(&example.join("README.md"), &directory) > 4);
    }
}

#[test]
fn login_example_runs_as_documented() {
    check_example("login", &["curl"]);
}

#[test]
fn haproxy_behind_example_runs_as_documented() {
    check_example("haproxy-behind", &["curl", "openssl", "haproxy"]);
}

#[test]
fn company_example_forms_a_cluster_and_serves_while_draining() {
    if !can_run(&["curl", "openssl", "python3", "ip"]) {
        return;
    }
    let directory = TempDir::new("company");
    let script =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/examples/company.sh");
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).arg("bash").arg(script).arg(repository().join("examples/company"));
    command.arg(BINARY).current_dir(&directory.0);
    let output = command.output().expect("a shell");
    let log = std::fs::read_to_string(directory.join("edge1.log")).unwrap_or_default();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "nodes: edge1 edge2\nclients get: shop shop\ndrained: OK shop\n",
        "{}{log}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn nomad_example_adjusts_carp_demotion_to_proxy_health() {
    if !can_run(&[]) {
        return;
    }
    let directory = TempDir::new("nomad");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/examples/nomad.sh");
    let mut command = Command::new("unshare");
    command.args(NAMESPACES).arg("bash").arg(script).arg(repository().join("examples/nomad"));
    let output = command.current_dir(&directory.0).output().expect("a shell");
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "dead: -g carp carpdemote 3\nready without a site: -g carp -carpdemote 1\n\
         healthy: -g carp -carpdemote 2\ndraining: -g carp carpdemote 1\n\
         stopped: -g carp -carpdemote 1\n",
    );
}

const NAMESPACES: [&str; 4] = ["-mnpf", "--mount-proc", "--kill-child", "--"];
const END: &str = "-- end of the block --";
