//! Runs this command again in an emulated machine, which has Debian's kernel, cgroup v2 and swap.
//!
//! The machine has no network device and shares no directory. Its disk holds copies of the programs
//! that `overload` needs. Debian's cloud kernel has NVMe and ext4 built in, so it needs no initramfs.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use testkit::temp_dir::TempDir;

use crate::external_programs::{capture_output, find_on_path, require, workspace_root};

/// Prints the command's output, and fails if the command fails.
pub(super) fn rerun(binary: &Path) -> Result<()> {
    ensure!(cfg!(target_arch = "x86_64"), "option --vm needs an amd64 host");
    require(QEMU, "qemu-system-x86")?;
    require("mkfs.ext4", "e2fsprogs")?;
    let directory = TempDir::create_in(Path::new("/var/tmp"), "vm")?;
    let kernel = find_or_download_kernel(directory.path())?;
    write_disk(&directory, binary)?;
    let mut qemu = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", QEMU])
        .args(QEMU_OPTIONS.split_whitespace())
        .args(["-append", KERNEL_OPTIONS, "-kernel"])
        .arg(kernel)
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context(QEMU)?;
    let mut has_passed = false;
    let console = BufReader::new(qemu.stdout.take().context("QEMU has no output")?);
    for line in console.lines().map_while(Result::ok) {
        match line.as_str() {
            SUCCESS_LINE => has_passed = true,
            _ if line.ends_with("sysrq: Resetting") => {}
            _ => println!("{line}"),
        }
    }
    qemu.wait()?;
    ensure!(has_passed, "the run in the virtual machine failed");
    Ok(())
}

fn find_or_download_kernel(scratch: &Path) -> Result<PathBuf> {
    let kernel = workspace_root().join("target/faults-vm/vmlinuz");
    if !kernel.exists() {
        eprintln!("downloading Debian's kernel to {}", kernel.display());
        let script = r#"
            apt-get download $(apt-cache depends linux-image-cloud-amd64 | sed -n 's/ *Depends: //p')
            dpkg-deb --fsys-tarfile linux-image-*.deb | tar -x ./boot
            install -D -m 644 boot/vmlinuz-* "$0""#;
        capture_output(Command::new("sh").args(["-ec", script]).arg(&kernel).current_dir(scratch))?;
    }
    Ok(kernel)
}

/// Writes the root file system to the file `disk`.
fn write_disk(directory: &TempDir, binary: &Path) -> Result<()> {
    let root = directory.path().join("root");
    for name in ["bin", "dev", "proc", "sys", "tmp", "var/tmp"] {
        fs::create_dir_all(root.join(name))?;
    }
    install(&root, binary, "ferrovia")?;
    install(&root, &env::current_exe()?, "xtask")?;
    for name in PROGRAMS.split_whitespace() {
        let program = find_on_path(name).with_context(|| format!("{name} is not installed"))?;
        install(&root, &program, name)?;
    }
    let arguments: Vec<_> = env::args().skip(1).filter(|word| word != "--vm").collect();
    let arguments = arguments.join("\0") + "\0--in-vm\0--ferrovia\0/bin/ferrovia";
    fs::write(root.join("arguments"), arguments)?;
    fs::write(root.join("init"), init_script())?;
    let mut mkfs = Command::new(find_on_path("mkfs.ext4").context("mkfs.ext4")?);
    mkfs.args(["-q", "-O", "^has_journal", "-d", "root", "disk", "8G"]);
    capture_output(mkfs.current_dir(directory.path()))?;
    Ok(fs::remove_dir_all(root)?)
}

/// Copies a program and its shared libraries.
fn install(root: &Path, program: &Path, name: &str) -> Result<()> {
    fs::copy(program, root.join("bin").join(name))?;
    // `ldd` fails for a static program.
    let listing = capture_output(Command::new("ldd").arg(program)).unwrap_or_default();
    for library in listing.split_whitespace().filter(|word| word.starts_with('/')) {
        let copy = root.join(library.trim_start_matches('/'));
        fs::create_dir_all(copy.parent().unwrap_or(root))?;
        fs::copy(library, copy)?;
    }
    Ok(())
}

/// `tcp_mem` is raised, so that only the cgroup limits the proxy's socket buffers.
fn init_script() -> String {
    format!(
        "set -e
         export PATH=/bin
         mount -t proc proc /proc
         mount -t sysfs sysfs /sys
         mount -t devtmpfs devtmpfs /dev
         mount -t cgroup2 cgroup2 /sys/fs/cgroup
         echo +memory > /sys/fs/cgroup/cgroup.subtree_control
         echo 600000 650000 700000 > /proc/sys/net/ipv4/tcp_mem
         (umask 077; fallocate -l 1G /swap)
         mkswap /swap > /dev/null
         swapon /swap
         xargs -0 -a /arguments xtask && echo {SUCCESS_LINE}
         # Waits until the console has sent all output.
         stty sane
         echo b > /proc/sysrq-trigger\n"
    )
}

const QEMU: &str = "qemu-system-x86_64";
/// The CPU model lacks AVX, which is slow to emulate.
const QEMU_OPTIONS: &str = "-accel tcg -cpu Westmere -smp 2 -m 4G -nodefaults -nic none
    -display none -serial stdio -no-reboot
    -drive id=root,file=disk,format=raw,if=none,cache=unsafe -device nvme,drive=root,serial=root";
const KERNEL_OPTIONS: &str = "root=/dev/nvme0n1 rootwait rw rootflags=noinit_itable console=ttyS0 \
    loglevel=1 panic=-1 mitigations=off tsc=reliable no_timer_check init=/bin/sh -- /init";
const PROGRAMS: &str = "dd fallocate head ip kill mkdir mkswap mount prlimit setpriv sh stty swapon true unshare xargs";
const SUCCESS_LINE: &str = "command-succeeded";
