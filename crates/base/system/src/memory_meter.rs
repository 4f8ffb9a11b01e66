//! Measures memory against its limits: those of cgroups (v1 and v2), an option's, and the machine's.
//!
//! Without Linux's `/proc` there is no measurement.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Keeps its files open, so that it works without free descriptors.
pub struct MemoryMeter {
    statm: File,
    /// The limit on this process alone.
    process_limit_bytes: u64,
    groups: Vec<LimitedGroup>,
    /// Present if the kernel swaps for this cgroup.
    meminfo: Option<File>,
    swap_limits: Vec<SwapLimit>,
}

/// One measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryReading {
    /// The lowest limit.
    pub limit_bytes: u64,
    /// The least room under any limit. Memory that the kernel can reclaim or swap out is free.
    pub free_bytes: u64,
    /// The anonymous resident memory of this process.
    pub process_bytes: u64,
    /// The socket buffers of the cgroup, if they count against a limit.
    pub socket_bytes: Option<u64>,
}

/// A cgroup v2's `memory.swap.max`.
struct SwapLimit {
    limit_bytes: u64,
    counter: File,
}

/// This process's cgroup or an ancestor.
struct LimitedGroup {
    is_v2: bool,
    limit_bytes: u64,
    stat: File,
    /// In v2, all charged memory. In v1, the kernel's own, which may not be accounted.
    counter: Option<File>,
}

impl MemoryMeter {
    /// Finds the limits that apply now.
    pub fn open(configured_limit: Option<u64>) -> io::Result<Self> {
        Self::open_beneath(Path::new("/"), configured_limit)
    }

    fn open_beneath(root: &Path, configured_limit: Option<u64>) -> io::Result<Self> {
        let meminfo = read_optional(&root.join("proc/meminfo"))?;
        let machine_bytes = field(&meminfo, "MemTotal:").map_or(UNLIMITED_BYTES, |kib| kib << 10);
        let mut groups = Vec::new();
        let mut swap_limits = Vec::new();
        let mut swaps = field(&meminfo, "SwapTotal:") > Some(0);
        if let Some((mount, group, is_v2)) = find_group(root)? {
            let swappiness = match is_v2 {
                true => root.join("proc/sys/vm/swappiness"),
                false => mount.join(&group).join("memory.swappiness"),
            };
            swaps = swaps && parse_number(&read_optional(&swappiness)?) != Some(0);
            for directory in group.ancestors().map(|ancestor| mount.join(ancestor)) {
                groups.extend(LimitedGroup::open(&directory, is_v2, machine_bytes)?);
                if swaps {
                    swap_limits.extend(SwapLimit::open(&directory)?);
                }
            }
        }
        let needs_meminfo = swaps && !groups.is_empty();
        Ok(Self {
            statm: File::open(root.join("proc/self/statm"))?,
            process_limit_bytes: configured_limit.unwrap_or(u64::MAX).min(machine_bytes),
            groups,
            meminfo: needs_meminfo.then(|| File::open(root.join("proc/meminfo"))).transpose()?,
            swap_limits,
        })
    }

    /// Measures. cgroup v1 does not say how much kernel memory is reclaimable, so only as much
    /// counts as a process with this many sockets can hold.
    pub fn read(&self, socket_count: usize) -> Option<MemoryReading> {
        let kernel_bytes_max = PROCESS_KERNEL_BYTES + socket_count as u64 * SOCKET_KERNEL_BYTES;
        let mut buffer = [0; FILE_BYTES_MAX];
        let mut pages = reread(&self.statm, &mut buffer)?.split(' ').skip(1).map(parse_number);
        let anonymous_pages = pages.next()??.saturating_sub(pages.next()??);
        let process_bytes = anonymous_pages * rustix::param::page_size() as u64;
        let mut limit_bytes = self.process_limit_bytes;
        let mut free_bytes = limit_bytes.saturating_sub(process_bytes);
        let mut socket_bytes = None;
        let swap_bytes = self.free_swap_bytes(&mut buffer).unwrap_or(0);
        for group in &self.groups {
            let stat = reread(&group.stat, &mut buffer).unwrap_or_default();
            let used_bytes = group.used_bytes(stat, kernel_bytes_max).unwrap_or(process_bytes);
            let pinned_bytes =
                used_bytes.saturating_sub(group.swappable_bytes(stat).min(swap_bytes));
            limit_bytes = limit_bytes.min(group.limit_bytes);
            free_bytes = free_bytes.min(group.limit_bytes.saturating_sub(pinned_bytes));
            socket_bytes = socket_bytes.or(field(stat, "sock"));
        }
        Some(MemoryReading { limit_bytes, free_bytes, process_bytes, socket_bytes })
    }

    fn free_swap_bytes(&self, buffer: &mut [u8]) -> Option<u64> {
        let mut free_bytes = field(reread(self.meminfo.as_ref()?, buffer)?, "SwapFree:")? << 10;
        for swap in &self.swap_limits {
            let used_bytes = parse_number(reread(&swap.counter, buffer)?)?;
            free_bytes = free_bytes.min(swap.limit_bytes.saturating_sub(used_bytes));
        }
        Some(free_bytes)
    }
}

impl SwapLimit {
    fn open(directory: &Path) -> io::Result<Option<Self>> {
        let limit = parse_number(&read_optional(&directory.join("memory.swap.max"))?);
        let Some(limit_bytes) = limit else { return Ok(None) };
        Ok(Some(Self { limit_bytes, counter: File::open(directory.join("memory.swap.current"))? }))
    }
}

impl LimitedGroup {
    fn open(directory: &Path, is_v2: bool, machine_bytes: u64) -> io::Result<Option<Self>> {
        let read = |name| read_optional(&directory.join(name));
        let limits = match is_v2 {
            // Above `memory.high`, the kernel all but stops a process that it cannot swap.
            true => [parse_number(&read("memory.max")?), parse_number(&read("memory.high")?)],
            // The second covers the ancestors that a container cannot see.
            false => [
                parse_number(&read("memory.limit_in_bytes")?),
                field(&read("memory.stat")?, "hierarchical_memory_limit"),
            ],
        };
        let lowest = limits.into_iter().flatten().min().filter(|limit| *limit < machine_bytes);
        let Some(limit_bytes) = lowest else { return Ok(None) };
        let counter = if is_v2 { "memory.current" } else { "memory.kmem.usage_in_bytes" };
        let counter = File::open(directory.join(counter)).ok();
        let stat = File::open(directory.join("memory.stat"))?;
        Ok(Some(Self { is_v2, limit_bytes, stat, counter }))
    }

    /// Returns what the kernel could still swap out, given enough swap.
    fn swappable_bytes(&self, stat: &str) -> u64 {
        let value = |name| field(stat, name).unwrap_or(0);
        if self.is_v2 {
            return value("anon") + value("shmem");
        }
        // In v1, one limit covers memory and swap together.
        let limit_bytes = field(stat, "hierarchical_memsw_limit").unwrap_or(u64::MAX);
        let allowed_bytes = limit_bytes.saturating_sub(self.limit_bytes + value("total_swap"));
        allowed_bytes.min(value("total_rss") + value("total_shmem"))
    }

    /// Includes tmpfs. Only v2 charges socket buffers against the limit.
    fn used_bytes(&self, stat: &str, kernel_bytes_max: u64) -> Option<u64> {
        let mut buffer = [0; FILE_BYTES_MAX];
        let counter = self.counter.as_ref();
        let counted = counter.and_then(|file| parse_number(reread(file, &mut buffer)?));
        if self.is_v2 {
            let cache = field(stat, "active_file")? + field(stat, "inactive_file")?;
            let slab = field(stat, "slab_reclaimable").unwrap_or(0);
            return Some(counted?.saturating_sub(cache + slab));
        }
        let kernel = counted.unwrap_or(0).min(kernel_bytes_max);
        Some(field(stat, "total_rss")? + field(stat, "total_shmem").unwrap_or(0) + kernel)
    }
}

/// Returns the mount point of the memory controller, the cgroup's path below it, and whether it is v2.
fn find_group(root: &Path) -> io::Result<Option<(PathBuf, PathBuf, bool)>> {
    let memberships = read_optional(&root.join("proc/self/cgroup"))?;
    let path_of = |controller: &str| {
        memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|name| name == controller).then_some(Path::new(path))
        })
    };
    let is_v2 = path_of("memory").is_none();
    let Some(path) = path_of("memory").or(path_of("")) else { return Ok(None) };
    let mounts = read_optional(&root.join("proc/self/mountinfo"))?;
    Ok(mounts.lines().find_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut words = file_system.split([' ', ',']);
        let has_controller = match words.next()? {
            "cgroup2" => is_v2,
            "cgroup" => !is_v2 && words.any(|option| option == "memory"),
            _ => false,
        };
        let unescape = |text: &str| text.replace(r"\040", " ").replace(r"\134", r"\");
        let mut paths = has_controller.then_some(mount)?.split(' ').skip(3).map(unescape);
        let group = path.strip_prefix(paths.next()?).ok()?.to_owned();
        Some((root.join(paths.next()?.trim_start_matches('/')), group, is_v2))
    }))
}

/// Reads a file. One that is missing or hidden from this process is empty.
fn read_optional(path: &Path) -> io::Result<String> {
    use io::ErrorKind::{NotFound, PermissionDenied};
    match fs::read(path) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => Ok(String::new()),
        Err(error) => Err(error),
    }
}

fn reread<'a>(file: &File, buffer: &'a mut [u8]) -> Option<&'a str> {
    let length = file.read_at(buffer, 0).ok()?;
    str::from_utf8(&buffer[..length]).ok()
}

fn field(text: &str, name: &str) -> Option<u64> {
    parse_number(text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?)
}

fn parse_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

/// The most that the kernel holds for a socket, without its buffers.
const SOCKET_KERNEL_BYTES: u64 = 8 << 10;
/// Page tables, pipes and stacks, also of earlier processes that still drain.
const PROCESS_KERNEL_BYTES: u64 = 2 << 20;
const FILE_BYTES_MAX: usize = 4096;
/// Stands in for the machine's memory where systemd's `ProcSubset` hides it.
const UNLIMITED_BYTES: u64 = 1 << 50;

#[cfg(test)]
mod tests {
    use super::*;

    const V2_MOUNT: (&str, &str) = ("proc/self/mountinfo", "9 1 0:4 / /cg rw - cgroup2 none rw\n");

    /// Returns the limit and the free bytes on a machine with these files.
    fn measure(name: &str, configured: Option<u64>, files: &[(&str, &str)]) -> (u64, u64) {
        let root = std::env::temp_dir().join(format!("meter-{name}-{}", std::process::id()));
        let common = [("proc/meminfo", "MemTotal:  10 kB\n"), ("proc/self/statm", "9 4 4 1\n")];
        for (path, text) in common.iter().chain(files) {
            let path = root.join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, text).expect("a file");
        }
        let reading = MemoryMeter::open_beneath(&root, configured).expect("a meter").read(0);
        fs::remove_dir_all(root).expect("a cleanup");
        reading.map(|reading| (reading.limit_bytes, reading.free_bytes)).expect("a reading")
    }

    #[test]
    fn limit_falls_back_to_option_or_total_ram_without_cgroup() {
        let files = [V2_MOUNT, ("proc/self/cgroup", "0::/\n"), ("cg/memory.max", "max\n")];
        assert_eq!(measure("none", None, &files), (10240, 10240));
        assert_eq!(measure("none", Some(500), &[]), (500, 500));
    }

    #[test]
    fn cgroup_v2_usage_counts_sockets_and_tmpfs_but_not_page_cache() {
        let stat = "anon 100\nfile 650\nsock 200\nshmem 50\ninactive_file 400\nactive_file 200\n\
                    slab_reclaimable 40\n";
        let files = [
            V2_MOUNT,
            ("proc/self/cgroup", "0::/\n"),
            ("cg/memory.max", "1000\n"),
            ("cg/memory.current", "990\n"),
            ("cg/memory.stat", stat),
        ];
        assert_eq!(measure("v2", Some(5000), &files), (1000, 650));
    }

    #[test]
    fn free_swap_counts_as_far_as_the_cgroup_may_use_it() {
        let free_bytes = |swap_max, swappiness| {
            let files = [
                V2_MOUNT,
                ("proc/meminfo", "MemTotal: 10 kB\nSwapTotal: 4 kB\nSwapFree: 2 kB\n"),
                ("proc/sys/vm/swappiness", swappiness),
                ("proc/self/cgroup", "0::/proxy\n"),
                ("cg/memory.swap.max", swap_max),
                ("cg/memory.swap.current", "100\n"),
                ("cg/proxy/memory.max", "1000\n"),
                ("cg/proxy/memory.current", "1000\n"),
                ("cg/proxy/memory.stat", "anon 700\nsock 300\ninactive_file 0\nactive_file 0\n"),
            ];
            measure("swap", None, &files).1
        };
        assert_eq!(free_bytes("max\n", "60\n"), 700);
        assert_eq!(free_bytes("300\n", "60\n"), 200);
        assert_eq!(free_bytes("0\n", "60\n"), 0);
        assert_eq!(free_bytes("max\n", "0\n"), 0);
    }

    #[test]
    fn cgroup_v1_directory_entries_count_as_free() {
        let files = [
            ("proc/meminfo", "MemTotal: 1000000 kB\n"),
            ("proc/self/mountinfo", "9 1 0:4 / /cg ro - cgroup cgroup rw,memory\n"),
            ("proc/self/cgroup", "4:memory:/\n"),
            ("cg/memory.limit_in_bytes", "100000000\n"),
            ("cg/memory.kmem.usage_in_bytes", "90000000\n"),
            ("cg/memory.stat", "total_rss 10000000\n"),
        ];
        assert_eq!(measure("entries", None, &files).1, 90_000_000 - PROCESS_KERNEL_BYTES);
    }

    #[test]
    fn free_memory_is_minimum_over_cgroup_ancestors() {
        let stat = "inactive_file 0\nactive_file 0\n";
        let files = [
            V2_MOUNT,
            ("proc/self/cgroup", "0::/pod/proxy\n"),
            ("cg/pod/proxy/memory.high", "1000\n"),
            ("cg/pod/proxy/memory.current", "100\n"),
            ("cg/pod/proxy/memory.stat", stat),
            ("cg/pod/memory.max", "2000\n"),
            ("cg/pod/memory.current", "1700\n"),
            ("cg/pod/memory.stat", stat),
        ];
        assert_eq!(measure("ancestor", None, &files), (1000, 300));
    }

    #[test]
    fn cgroup_v1_memory_limit_and_usage_are_read_inside_a_container() {
        let mounts = "8 1 0:3 / /unified rw - cgroup2 none rw\n\
                      9 1 0:4 /docker/a\\134x2d /cg ro master:1 - cgroup cgroup rw,memory\n";
        let files = [
            ("proc/self/mountinfo", mounts),
            ("proc/self/cgroup", "4:memory:/docker/a\\x2d\n0::/\n"),
            ("cg/memory.limit_in_bytes", "1000\n"),
            ("cg/memory.kmem.usage_in_bytes", "30\n"),
            (
                "cg/memory.stat",
                "total_cache 500\ntotal_rss 100\ntotal_rss_huge 7\ntotal_shmem 50\n",
            ),
        ];
        assert_eq!(measure("v1", None, &files), (1000, 820));
    }
}
