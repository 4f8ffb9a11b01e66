//! Cgroups (v1 or v2) with a memory limit.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io, thread};

use anyhow::{Context, Result};

/// A cgroup that is removed on drop. It starts without swap.
pub(super) struct MemoryCgroup(pub(super) PathBuf);

impl MemoryCgroup {
    pub(super) fn create(limit_bytes: u64) -> Result<Self> {
        let path = parent_directory()?.join(format!("ferrovia-faults-{:x}", fastrand::u64(..)));
        fs::create_dir(&path).with_context(|| path.display().to_string())?;
        let group = Self(path);
        let (limit_file, swap_file) = match is_v2(&group.0) {
            true => ("memory.max", "memory.swap.max"),
            false => ("memory.limit_in_bytes", "memory.swappiness"),
        };
        fs::write(group.0.join(limit_file), limit_bytes.to_string())?;
        // A kernel without swap lacks the file.
        let _ = fs::write(group.0.join(swap_file), "0");
        Ok(group)
    }

    pub(super) fn allow_swap(&self, bytes: u64) -> Result<()> {
        fs::write(self.0.join("memory.swap.max"), bytes.to_string()).context("swap needs cgroup v2")
    }

    pub(super) fn add_process(&self, pid: u32) -> io::Result<()> {
        fs::write(self.0.join("cgroup.procs"), pid.to_string())
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        // Only an empty cgroup can be removed, and the process has only just exited.
        for _ in 0..100 {
            if fs::remove_dir(&self.0).is_ok() {
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Returns the memory and swap that count against a cgroup's limits, without the page cache.
pub(super) fn used_bytes(group: &Path) -> Result<u64> {
    let counter = if is_v2(group) { "memory.current" } else { "memory.usage_in_bytes" };
    let mut bytes: u64 = fs::read_to_string(group.join(counter))?.trim().parse()?;
    if let Ok(swapped) = fs::read_to_string(group.join("memory.swap.current")) {
        bytes += swapped.trim().parse::<u64>()?;
    }
    for line in fs::read_to_string(group.join("memory.stat"))?.lines() {
        if let Some(("active_file" | "inactive_file" | "swapcached", cached)) = line.split_once(' ')
        {
            bytes = bytes.saturating_sub(cached.parse()?);
        }
    }
    Ok(bytes)
}

/// Returns this process's cgroup. In v2, a cgroup with processes cannot limit its children, so it
/// returns the nearest ancestor that can.
fn parent_directory() -> Result<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let memberships = fs::read_to_string("/proc/self/cgroup")?;
    let path_after = |marker| memberships.lines().find_map(|line| Some(line.split_once(marker)?.1));
    if let Some(path) = path_after(":memory:/") {
        let own = root.join("memory").join(path);
        // A container sees its own cgroup at the mount point.
        return Ok(if own.is_dir() { own } else { root.join("memory") });
    }
    let own = root.join(path_after("0::/").context("this process has no cgroup")?);
    let parent = own.ancestors().find(|group| {
        let controllers = fs::read_to_string(group.join("cgroup.subtree_control"));
        controllers.is_ok_and(|controllers| controllers.contains("memory"))
    });
    Ok(parent.context("no cgroup delegates the memory controller")?.to_owned())
}

fn is_v2(group: &Path) -> bool {
    group.join("cgroup.controllers").exists()
}
