//! Another process in the proxy's cgroup.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

/// A process that keeps all of its input in anonymous memory. It is killed on drop.
pub(super) struct NeighborProcess(Child);

impl NeighborProcess {
    pub(super) fn start(cgroup: &Path) -> Result<Self> {
        let script = r#"echo $$ > "$0/cgroup.procs"
                        exec dd bs=1G count=1 iflag=fullblock of=/dev/null status=none"#;
        let mut command = Command::new("sh");
        command.args(["-ec", script]).arg(cgroup).stdin(Stdio::piped());
        Ok(Self(command.spawn()?))
    }

    pub(super) fn grow_by_one_mib(&mut self) -> Result<()> {
        let input = self.0.stdin.as_mut().context("the neighbor has no input")?;
        input.write_all(&vec![1; 1 << 20]).context(KILLED)
    }

    pub(super) fn check_running(&mut self) -> Result<()> {
        ensure!(self.0.try_wait()?.is_none(), KILLED);
        Ok(())
    }
}

impl Drop for NeighborProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

const KILLED: &str = "the kernel killed the neighbor";
