//! The phases of a case: start the innocent site and the neighbor, measure how many clients fit,
//! send ten times as many, and recover.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use testkit::proxy_process::ProxyProcess;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::case::{Case, Neighbor, Protocol};
use super::crowd::Crowd;
use super::neighbor::NeighborProcess;
use super::probes;
use super::site::{self, BUSY_HOST, INNOCENT_HOST, Site};
use super::transport::Dialer;
use super::upstream::Upstream;
use crate::faults::{Report, config_fixtures, memory_cgroup};

struct Trial<'a> {
    case: &'a Case,
    cgroup: &'a Path,
    proxy: ProxyProcess,
    site: Site,
    dialer: Dialer,
    upstream: Arc<Upstream>,
    innocent_upstream: Arc<Upstream>,
    neighbor: Option<NeighborProcess>,
    peak_bytes: u64,
    report: Report,
}

/// How many clients fit in the memory that was free.
struct Capacity {
    clients: usize,
    room_mib: u64,
}

/// Fails only if the case cannot be set up.
pub(super) fn run(binary: &Path, case: &Case, cgroup: &Path) -> Result<Report> {
    site::set_up_network(case)?;
    let crowd_runtime = Builder::new_current_thread().enable_all().build()?;
    // The probes and their server have a thread of their own, so only the proxy can delay them.
    let probe_runtime = Builder::new_current_thread().enable_all().build()?;
    let upstream = crowd_runtime.block_on(async { Upstream::start(case.has_http2_upstream) })?;
    let innocent_upstream = crowd_runtime.block_on(async { Upstream::start(false) })?;
    let innocent_server = innocent_upstream.address;
    let quiet_server = probe_runtime.block_on(async { Upstream::start(false) })?.address;
    let fixture = config_fixtures::create("", &format!("core: {{workers: {}}}", case.workers))?;
    let dialer = Dialer::new(fixture.web_address(), fixture.tls_address())?;
    let api_dialer = Dialer::new(fixture.api_address(), fixture.api_address())?;
    let site = Site { fixture, busy_server: upstream.address, innocent_server, quiet_server };
    let proxy = site.start_proxy(binary, case, cgroup)?;

    let (keep_probing, stop) = watch::channel(());
    let probing = probes::run(case.clone(), dialer.clone(), api_dialer, stop);
    let probing = thread::spawn(move || probe_runtime.block_on(probing));
    let report = Report::default();
    let mut trial = Trial {
        case,
        cgroup,
        proxy,
        site,
        dialer,
        upstream,
        innocent_upstream,
        neighbor: None,
        peak_bytes: 0,
        report,
    };
    let result = crowd_runtime.block_on(trial.run());
    drop(keep_probing);
    let probed = probing.join().expect("the probes do not panic");

    let mut report = trial.report;
    report.add_measurement(format!("peak {} MiB", trial.peak_bytes >> 20));
    // The first line has the cause, and the rest is the proxy's log.
    let error = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
    report.problems.extend(error.lines().next().map(|line| line.trim_end_matches(':').to_owned()));
    let log = trial.proxy.read_log();
    report.problems.extend(log.lines().find(|line| line.contains("panicked")).map(str::to_owned));
    report.measurements.extend(probed.measurements);
    report.problems.extend(probed.problems);
    Ok(report)
}

impl Trial<'_> {
    async fn run(&mut self) -> Result<()> {
        let Some(kind) = self.case.innocent else { return self.run_busy_site().await };
        let case = Case { mix: vec![kind], encoding: "gzip".to_owned(), ..self.case.clone() };
        let crowd = Crowd::new(INNOCENT_HOST, &case, &self.dialer, &self.innocent_upstream);
        self.measure_fit(&crowd, INNOCENT_SHARE, "innocent clients").await?;
        crowd.stop_arrivals();
        let result = self.run_busy_site().await;
        // A client that does not read notices a cut only after the release.
        self.innocent_upstream.is_holding.send_replace(false);
        self.wait(self.case.scale(PHASE_TIMEOUT), || crowd.tally().open == 0).await?;
        self.proxy.check_running()?;
        let tally = crowd.tally();
        let (kept, clients) = (tally.completed.len(), tally.clients);
        self.report.add_measurement(format!("innocent site kept {kept}/{clients}"));
        self.report.expect(kept == clients, || {
            format!("the innocent site lost connections: {}", tally.describe_failures())
        });
        result
    }

    async fn run_busy_site(&mut self) -> Result<()> {
        self.start_neighbor().await?;
        let crowd = Crowd::new(BUSY_HOST, self.case, &self.dialer, &self.upstream);
        let capacity = self.measure_fit(&crowd, MEASURED_SHARE, "clients").await?;
        let result = self.overload(&crowd, &capacity).await;
        let tally = crowd.tally().clone();
        self.report.add_measurement(format!(
            "{} of {} arrived, {}",
            tally.arrived,
            tally.clients,
            tally.describe_failures()
        ));
        result?;
        self.report.expect(tally.wrong_refusals.is_empty(), || {
            "a refusal was not 503 with Retry-After".to_owned()
        });
        self.wait(RECOVERY_TIME, || false).await?;
        self.report.add_measurement(format!(
            "{} MiB afterwards",
            memory_cgroup::used_bytes(self.cgroup)? >> 20
        ));
        self.check_recovery(capacity.clients).await
    }

    async fn start_neighbor(&mut self) -> Result<()> {
        let Some(kind) = self.case.neighbor else { return Ok(()) };
        self.neighbor = Some(NeighborProcess::start(self.cgroup)?);
        match kind {
            Neighbor::Spike => {
                let mib = self.grow_neighbor(u64::MAX).await?;
                self.wait(PLATEAU_TIME, || false).await?;
                self.neighbor = None;
                self.report.add_measurement(format!("the neighbor returned {mib} MiB"));
                self.wait(RECOVERY_TIME, || false).await?;
            }
            Neighbor::Resident => {
                self.grow_neighbor(self.free_mib()? / 3).await?;
            }
            Neighbor::Growing => {}
        }
        Ok(())
    }

    /// Returns the MiB that the neighbor took. It leaves a margin, so it causes no kill by itself.
    async fn grow_neighbor(&mut self, mib_max: u64) -> Result<u64> {
        let mut mib = 0;
        while mib < mib_max
            && self.free_mib()? > (self.case.limit_mib / 12).max(12)
            && let Some(neighbor) = &mut self.neighbor
        {
            neighbor.grow_by_one_mib()?;
            mib += 1;
            sleep(NEIGHBOR_INTERVAL).await;
        }
        Ok(mib)
    }

    /// Returns the memory that is free for the neighbor, with half of the swap.
    fn free_mib(&self) -> Result<u64> {
        let used_mib = memory_cgroup::used_bytes(self.cgroup)? >> 20;
        Ok((self.case.limit_mib + self.case.swap_mib / 2).saturating_sub(used_mib))
    }

    /// Adds clients until they take a part of the room above the idle process, and extrapolates to
    /// all of it. The proxy has no reason to shed load yet, so shedding cannot lower the result.
    async fn measure_fit(&mut self, crowd: &Arc<Crowd>, part: f64, name: &str) -> Result<Capacity> {
        let idle_bytes = self.settled_bytes().await?;
        let room_bytes = (self.case.limit_mib << 20).saturating_sub(idle_bytes);
        let idle_descriptors = self.proxy.open_fd_count()?;
        // The proxy keeps a quarter of its descriptors in reserve.
        let descriptor_room = self.case.descriptors as usize * 3 / 4 - idle_descriptors;
        let mut clients = (part * 15.0).round() as usize;
        loop {
            self.admit_all(crowd, clients, "with room to spare").await?;
            let bytes = self.settled_bytes().await?.saturating_sub(idle_bytes);
            let descriptors = self.proxy.open_fd_count()?.saturating_sub(idle_descriptors);
            let memory_share = bytes as f64 / room_bytes as f64;
            let share = memory_share.max(descriptors as f64 / descriptor_room as f64);
            let fit = clients as f64 / share;
            if share >= part {
                let resource = if share > memory_share { "descriptors" } else { "memory" };
                self.report.add_measurement(format!(
                    "{} {name} fit in {resource} ({} KiB each above {} MiB)",
                    fit as usize,
                    (bytes >> 10) / clients as u64,
                    idle_bytes >> 20
                ));
                return Ok(Capacity { clients: fit as usize, room_mib: room_bytes >> 20 });
            }
            clients = ((fit * part * 1.2).ceil() as usize).min(clients * 4);
        }
    }

    /// A client counts as served if it stays admitted for the whole plateau, and then gets the rest
    /// of its response.
    async fn overload(&mut self, crowd: &Arc<Crowd>, capacity: &Capacity) -> Result<()> {
        let mut fit = capacity.clients.max(1);
        let clients = fit * OVERLOAD_FACTOR;
        crowd.begin_surge();
        crowd.grow_to(clients);
        if self.case.neighbor == Some(Neighbor::Growing) {
            let mib = self.grow_neighbor(capacity.room_mib / 4).await?;
            self.report.add_measurement(format!("the neighbor took {mib} MiB"));
            fit -= fit * mib as usize / capacity.room_mib.max(1) as usize;
        }
        let surge_time = Duration::from_secs(self.case.surge_seconds);
        self.wait(surge_time, || crowd.tally().arrived == clients).await?;
        // A slow machine is still admitting, or refused clients have yet to return.
        let served_min = (fit * SERVED_PERCENT_MIN).div_ceil(100);
        self.wait(FILL_TIMEOUT, || crowd.tally().held >= served_min).await?;
        self.settled_bytes().await?;

        let plateau_start = Instant::now();
        self.upstream.is_holding.send_replace(true);
        if self.case.has_reload {
            self.site.write_routes(self.case, RELOADED_ROUTERS)?;
        }
        self.wait(PLATEAU_TIME, || false).await?;
        if self.case.has_reload {
            self.check_reload().await?;
        }

        crowd.stop_arrivals();
        self.upstream.is_holding.send_replace(false);
        self.wait(self.case.scale(PHASE_TIMEOUT), || crowd.tally().open == 0).await?;
        let tally = crowd.tally();
        let served =
            tally.completed.iter().filter(|admitted_at| **admitted_at < plateau_start).count();
        self.report.add_measurement(format!("{served} served ({}%)", served * 100 / fit));
        self.report.expect(served >= served_min, || "the busy site served too few".to_owned());
        self.report.expect(tally.open == 0, || format!("{} responses never ended", tally.open));
        Ok(())
    }

    async fn check_reload(&mut self) -> Result<()> {
        let path = format!("/marker/{RELOADED_ROUTERS}");
        let polling = async {
            loop {
                let response = self.dialer.get(Protocol::Http1, "localhost", &path).await;
                if response.is_ok_and(|response| response.status() == 418) {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        let is_applied = timeout(self.case.scale(probes::RESPONSE_TIMEOUT), polling).await.is_ok();
        self.report.expect(is_applied, || "the reload was not applied".to_owned());
        self.proxy.check_running()
    }

    async fn check_recovery(&mut self, fit: usize) -> Result<()> {
        let page = self.dialer.get(Protocol::Http1Tls, BUSY_HOST, "/CompressedPage");
        let page = timeout(self.case.scale(probes::RESPONSE_TIMEOUT), page).await??;
        ensure!(page.status() == 200, "after the load, a page got {}", page.status());
        self.report.expect(page.headers().contains_key("content-encoding"), || {
            "after the load, compression is still off".to_owned()
        });
        self.upstream.is_holding.send_replace(true);
        let crowd = Crowd::new(BUSY_HOST, self.case, &self.dialer, &self.upstream);
        self.admit_all(&crowd, (fit / 4).min(RECOVERY_CLIENTS_MAX), "after the load").await
    }

    async fn admit_all(&mut self, crowd: &Arc<Crowd>, clients: usize, phase: &str) -> Result<()> {
        crowd.grow_to(clients);
        let is_decided = || {
            let tally = crowd.tally();
            tally.held == clients || tally.failures() > 0
        };
        self.wait(self.case.scale(PHASE_TIMEOUT), is_decided).await?;
        let tally = crowd.tally();
        ensure!(
            tally.held == clients && tally.failures() == 0,
            "{phase}, {} of {clients} clients were admitted: {}",
            tally.held,
            tally.describe_failures()
        );
        Ok(())
    }

    /// Returns the memory in use, once it has stopped growing.
    async fn settled_bytes(&mut self) -> Result<u64> {
        loop {
            let before = memory_cgroup::used_bytes(self.cgroup)?;
            self.wait(self.case.scale(SETTLE_TIME), || false).await?;
            let after = memory_cgroup::used_bytes(self.cgroup)?;
            if after < before + (512 << 10) {
                return Ok(after);
            }
        }
    }

    /// Waits for a condition, for at most `limit`. Fails if the proxy or the neighbor exits.
    async fn wait(&mut self, limit: Duration, is_done: impl Fn() -> bool) -> Result<()> {
        let started_at = Instant::now();
        while !is_done() && started_at.elapsed() < limit {
            sleep(POLL_INTERVAL).await;
            self.proxy.check_running()?;
            if let Some(neighbor) = &mut self.neighbor {
                neighbor.check_running()?;
            }
            self.peak_bytes = self.peak_bytes.max(memory_cgroup::used_bytes(self.cgroup)?);
        }
        Ok(())
    }
}

/// The part of the room that clients take when their cost is measured.
const MEASURED_SHARE: f64 = 0.4;
const INNOCENT_SHARE: f64 = 0.12;
/// The time in which the neighbor grows by 1 MiB.
const NEIGHBOR_INTERVAL: Duration = Duration::from_millis(20);
const OVERLOAD_FACTOR: usize = 10;
const SERVED_PERCENT_MIN: usize = 70;
const RELOADED_ROUTERS: usize = 200;
const RECOVERY_CLIENTS_MAX: usize = 300;
const PLATEAU_TIME: Duration = Duration::from_secs(5);
const RECOVERY_TIME: Duration = Duration::from_secs(10);
const SETTLE_TIME: Duration = Duration::from_millis(500);
const FILL_TIMEOUT: Duration = Duration::from_secs(30);
const PHASE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
