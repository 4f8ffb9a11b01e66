//! Log write failures. Checks that requests are unaffected, and that logging resumes when space is
//! available.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::wait::wait_for;

use super::mock_upstream::AppServer;
use super::{Outcome, Report, Run, config_fixtures};
use crate::load_generator::LoadGenerator;
use crate::proxy_fixture::ProxyFixture;

/// RLIMIT_FSIZE: the log file has reached the file size limit.
pub(super) fn run_file_size_limit(run: &Run) -> anyhow::Result<Report> {
    let server = AppServer::start()?;
    let site = create_fixture(&server, None)?;
    let log = site.directory().join("ferrovia.log");
    check_log_recovery(run, &site, &log, |proxy, is_full| match is_full {
        true => proxy.set_rlimit("fsize", &fs::metadata(&log)?.len().to_string()),
        false => proxy.set_rlimit("fsize", "unlimited"),
    })
}

/// ENOSPC: the log's file system is full.
pub(super) fn run_no_space(run: &Run) -> anyhow::Result<Outcome> {
    let mount = match Mount::create(&std::env::temp_dir())? {
        Ok(mount) => mount,
        Err(reason) => return Ok(Outcome::Skipped(reason)),
    };
    let log = mount.0.join("ferrovia.log");
    let server = AppServer::start()?;
    let site = create_fixture(&server, Some(&log))?;
    let ballast = mount.0.join("ballast");
    let report = check_log_recovery(run, &site, &log, |_, is_full| {
        if !is_full {
            return Ok(fs::remove_file(&ballast)?);
        }
        // The write is meant to fill the disk and fail.
        let written = fs::write(&ballast, vec![0; 4 << 20]);
        ensure!(written.is_err(), "the disk is not full");
        Ok(())
    })?;
    Ok(Outcome::Ran(report))
}

fn create_fixture(server: &AppServer, log: Option<&Path>) -> anyhow::Result<ProxyFixture> {
    let log = log.map_or("ferrovia.log".to_owned(), |log| log.display().to_string());
    let site = config_fixtures::create("", &format!("log: {{level: DEBUG, filePath: \"{log}\"}}"))?;
    // An unreachable server, so that health checks produce log lines.
    let check = ", healthCheck: {path: /health, interval: 10ms, timeout: 1s}";
    let nobody = format!("http://127.0.0.1:{}", ReservedPort::reserve()?.leak());
    site.write_dynamic(
        "routes.yml",
        &config_fixtures::routes_config(&[server.url(), nobody], check),
    )?;
    Ok(site)
}

/// `set_disk_full` turns the disk-full condition on and off.
fn check_log_recovery(
    run: &Run,
    site: &ProxyFixture,
    log: &Path,
    set_disk_full: impl Fn(&ProxyProcess, bool) -> anyhow::Result<()>,
) -> anyhow::Result<Report> {
    let mut proxy = run.start_proxy(site)?;
    let length = || fs::metadata(log).map_or(0, |log| log.len());
    // Wait until health checks have determined the state of both servers.
    let grows = |proxy: &mut ProxyProcess, limit| {
        let (from, began) = (length(), Instant::now());
        wait_for("the log to grow", limit, || {
            proxy.check_running()?;
            Ok((length() > from).then(|| began.elapsed()))
        })
    };
    for _ in 0..3 {
        grows(&mut proxy, TIMEOUT)?;
    }
    let probe = LoadGenerator::start_probe(site.web_address());
    thread::sleep(BASELINE_DURATION);
    probe.enter_phase(1);
    set_disk_full(&proxy, true)?;
    let (from, used, at) = (Instant::now(), proxy.cpu_time()?, length());
    thread::sleep(run.options.fault_duration);
    let share = (proxy.cpu_time()? - used).as_secs_f64() / from.elapsed().as_secs_f64();
    let mut report = Report::default();
    report.expect(proxy.check_running().is_ok(), || "the proxy exited".to_owned());
    report.compare_with_baseline(&probe.stop());
    report.add_measurement(format!("{:.0} % CPU", share * 100.0));
    report.expect(share <= CPU_SHARE_MAX, || "the proxy is busy-looping".to_owned());
    report.expect(length() < at + 8192, || "the log kept growing".to_owned());
    if report.problems.is_empty() {
        set_disk_full(&proxy, false)?;
        let after = grows(&mut proxy, TIMEOUT)?;
        report.add_measurement(format!("logging resumed after {after:.0?}"));
        report.expect(after <= RECOVERY_MAX, || "logging resumed too late".to_owned());
    }
    Ok(report)
}

/// A small tmpfs, unmounted on drop.
struct Mount(std::path::PathBuf);

impl Mount {
    /// Mounts a tmpfs. The inner error is the reason if this machine does not allow it.
    fn create(parent: &Path) -> anyhow::Result<Result<Self, String>> {
        let path = parent.join(format!("ferrovia-faults-disk-{}", std::process::id()));
        fs::create_dir(&path)?;
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=256k", "ferrovia-faults"])
            .arg(&path)
            .stderr(Stdio::null())
            .status();
        if mounted.is_ok_and(|status| status.success()) {
            return Ok(Ok(Self(path)));
        }
        fs::remove_dir(&path)?;
        Ok(Err("failed to mount a tmpfs, which requires root".to_owned()))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
        let _ = fs::remove_dir(&self.0);
    }
}

const TIMEOUT: Duration = Duration::from_secs(10);
const BASELINE_DURATION: Duration = Duration::from_secs(1);
const RECOVERY_MAX: Duration = Duration::from_secs(1);
/// The maximum CPU share for one client and a health check every 10 ms.
const CPU_SHARE_MAX: f64 = 0.35;
