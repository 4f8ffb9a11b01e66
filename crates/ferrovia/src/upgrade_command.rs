//! `ferrovia upgrade`: starts a binary upgrade, and waits for its result.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use command_line::Arguments;
use lifecycle::upgrade_request::{self, Upgrade, UpgradeMode};
use rustix::process::Pid;
use serde_json::json;
use tokio::net::UnixStream;
use util::terminal::escape_line;

use crate::local_node;
use crate::output::OutputFormat;

/// The instance to upgrade.
enum Target {
    Process(Pid),
    /// The path of its command socket.
    Socket(String),
}

pub(crate) fn run(args: &Arguments) -> ExitCode {
    let format = OutputFormat::of(args);
    let (target, mode) = match parse(args) {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    match upgrade(target, mode) {
        Ok(Upgrade { pid, old_version, new_version }) => {
            let [old, new] = [&old_version, &new_version]
                .map(|it| escape_line(it.as_deref().unwrap_or("unknown")));
            format.print(
                &format!("upgraded: process {pid} serves now\nversion: {new}, was {old}"),
                &json!({"pid": pid, "version": new_version, "previousVersion": old_version}),
            )
        }
        Err(error) => crate::print_error_lines(&format!("ferrovia: {error:#}")),
    }
}

fn parse(args: &Arguments) -> Result<(Target, UpgradeMode), ExitCode> {
    let usage = |problem: &str| crate::report_usage_error(args, problem);
    let mode = if args.is_set("force") { UpgradeMode::Forced } else { UpgradeMode::Checked };
    let parse_pid = |text: &str| {
        let number = text.parse::<i32>().ok().filter(|number| *number > 0);
        number.and_then(Pid::from_raw).ok_or_else(|| usage("--pid needs a process ID"))
    };
    let pid = args.value("pid").map(parse_pid).transpose()?;
    let flags = &args.static_flags;
    match (pid, flags.first()) {
        (Some(pid), None) => Ok((Target::Process(pid), mode)),
        (Some(_), Some(flag)) => Err(usage(&format!("unexpected argument {flag:?} beside --pid"))),
        (None, _) => Ok((Target::Socket(local_node::socket_path(flags)?), mode)),
    }
}

fn upgrade(target: Target, mode: UpgradeMode) -> anyhow::Result<Upgrade> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let path = match target {
            Target::Process(pid) => return upgrade_request::request_upgrade(pid, mode).await,
            Target::Socket(path) => path,
        };
        let pid = find_listener_pid(&path).await.with_context(|| {
            format!("found no running instance at {path} (to name one, pass --pid)")
        })?;
        let upgrade = upgrade_request::request_upgrade(pid, mode).await?;
        // The upgrade has succeeded even if the socket does not follow, as with a new `dataDir`.
        let _ = tokio::time::timeout(CONNECT_TIMEOUT, wait_for_next_listener(&path, pid)).await;
        Ok(upgrade)
    })
}

/// The old process reports the result before it closes the command socket, and only then can the
/// new one open it. The operator's next command must reach the new one.
async fn wait_for_next_listener(path: &str, old: Pid) {
    while find_listener_pid(path).await.is_ok_and(|pid| pid == old) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn find_listener_pid(path: &str) -> anyhow::Result<Pid> {
    let start = Instant::now();
    let stream = loop {
        match UnixStream::connect(path).await {
            // Right after an upgrade, the new process has not opened the socket yet.
            Err(_) if start.elapsed() < CONNECT_TIMEOUT => tokio::time::sleep(RETRY_DELAY).await,
            connected => break connected?,
        }
    };
    stream.peer_cred()?.pid().and_then(Pid::from_raw).context("it runs in another container")
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
