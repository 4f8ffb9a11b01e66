//! Runs a profile's `credential_process`.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

/// Returns the standard output of a shell command. An error quotes only its standard error, because
/// the command and its output may contain secrets.
pub(super) async fn run(command: &str, timeout: Duration) -> Result<Vec<u8>, String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).process_group(0);
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = shell.spawn().map_err(|error| format!("failed to start: {error}"))?;
    let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    let finished = async {
        futures_util::future::try_join(
            read_prefix(child.stdout.take(), OUTPUT_BYTES_MAX, &mut output),
            read_prefix(child.stderr.take(), ERROR_BYTES_MAX, &mut errors),
        )
        .await?;
        child.wait().await.inspect(|_| group.release())
    };
    let status = tokio::time::timeout(timeout, finished).await;
    let errors = String::from_utf8_lossy(errors.trim_ascii());
    let reason = match status {
        Ok(Ok(status)) if status.success() => {
            if !errors.is_empty() {
                tracing::warn!(stderr = &*errors, "credential_process wrote a message");
            }
            return Ok(output);
        }
        Ok(Ok(status)) => format!("failed with {status}"),
        Ok(Err(error)) => format!("failed: {error}"),
        Err(_) => format!("did not finish within {timeout:?}"),
    };
    Err(if errors.is_empty() { reason } else { format!("{reason}: {errors:?}") })
}

/// Kills an unfinished command with its children on drop.
struct ProcessGroup(Option<Pid>);

impl ProcessGroup {
    fn release(&mut self) {
        self.0 = None;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Reads a pipe to its end, and keeps its first bytes.
async fn read_prefix(
    pipe: Option<impl AsyncRead + Unpin>,
    limit: u64,
    prefix: &mut Vec<u8>,
) -> io::Result<()> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    (&mut pipe).take(limit).read_to_end(prefix).await?;
    tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await.map(drop)
}

const OUTPUT_BYTES_MAX: u64 = 64 << 10;
const ERROR_BYTES_MAX: u64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn failed_command_error_includes_stderr_but_not_stdout() {
        let result = run("echo secret; echo locked >&2; exit 3", Duration::from_secs(60)).await;
        assert_eq!(result, Err(r#"failed with exit status: 3: "locked""#.to_owned()));
    }

    #[tokio::test]
    async fn a_command_that_hangs_times_out() {
        let result = run("sleep 600 | cat", Duration::from_millis(20)).await;
        assert_eq!(result, Err("did not finish within 20ms".to_owned()));
    }
}
