//! Configuration changes for the soak test. Every tenth change is invalid.

use std::fmt;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use testkit::client::{CompleteResponse, RawClientConnection};
use testkit::proxy_process::ProxyProcess;
use testkit::upstream::MockUpstream;
use testkit::wait::wait_for;

use super::fixture::{
    EXTRA_ROUTERS, FILE_COUNT, PATH, SERVICE_COUNT, SERVICES_FILE_INDEX, SoakFixture, TargetRouter,
    VictimState, parse_version,
};
use super::options::Options;
use super::{PHASE_BETWEEN_RELOADS, PHASE_RELOADING};
use crate::load_generator::LoadGenerator;

/// Change counts and reload latencies.
pub(super) struct ReloadSummary {
    valid_changes: usize,
    invalid_changes: usize,
    servers_removed: usize,
    /// The sorted times from the end of a write to the first response of the new version.
    reload_latencies: Vec<Duration>,
}

/// Applies all changes in order, spread over the configured number of requests.
pub(super) fn apply(
    fixture: &mut SoakFixture,
    proxy: &mut ProxyProcess,
    load: &LoadGenerator,
    options: &Options,
) -> anyhow::Result<ReloadSummary> {
    let mut changes = ConfigChanger {
        client: RawClientConnection::connect(fixture.web_address())?,
        fixture,
        proxy,
        load,
        summary: ReloadSummary {
            valid_changes: 0,
            invalid_changes: 0,
            servers_removed: 0,
            reload_latencies: Vec::new(),
        },
    };
    for number in 0..options.changes as usize {
        let file = number * 7 % FILE_COUNT;
        let applied = if number % 10 == 9 {
            changes.apply_invalid_change(number / 10, file)
        } else {
            changes.apply_valid_change(number - number / 10, file)
        };
        applied.with_context(|| format!("change {number}, of file {file}"))?;
        load.enter_phase(PHASE_BETWEEN_RELOADS);
        load.await_responses(options.requests * 8 / 10 / options.changes / 2, changes.proxy)?;
    }
    let mut summary = changes.summary;
    summary.reload_latencies.sort();
    Ok(summary)
}

struct ConfigChanger<'a> {
    fixture: &'a mut SoakFixture,
    proxy: &'a mut ProxyProcess,
    load: &'a LoadGenerator,
    client: RawClientConnection,
    summary: ReloadSummary,
}

impl ConfigChanger<'_> {
    fn apply_valid_change(&mut self, number: usize, file: usize) -> anyhow::Result<()> {
        self.summary.valid_changes += 1;
        match number % 6 {
            0 | 3 => self.publish(file),
            1 => self.add_routers(file),
            2 => self.add_server(number / 6 % SERVICE_COUNT),
            4 => self.remove_routers(),
            _ => self.remove_server(number / 6 % SERVICE_COUNT),
        }
    }

    /// Writes the next version of a file and waits until it takes effect.
    fn publish(&mut self, file: usize) -> anyhow::Result<()> {
        self.load.enter_phase(PHASE_RELOADING);
        let version = self.fixture.publish(file)?;
        let written = Instant::now();
        let Self { fixture, proxy, client, .. } = self;
        wait_for("the new version to take effect", RELOAD_TIMEOUT, || {
            proxy.check_running()?;
            Ok((fetch_version(fixture, client, file)? == version).then_some(()))
        })?;
        self.summary.reload_latencies.push(written.elapsed());
        self.fixture.mark_active(file);
        Ok(())
    }

    fn add_routers(&mut self, file: usize) -> anyhow::Result<()> {
        self.fixture.files[file].has_extra_routers = true;
        self.publish(file)?;
        (0..EXTRA_ROUTERS).try_for_each(|index| self.check_router(TargetRouter::Extra(file, index)))
    }

    fn remove_routers(&mut self) -> anyhow::Result<()> {
        let with_extra = self.fixture.files.iter().position(|file| file.has_extra_routers);
        let file = with_extra.context("a file with extra routers")?;
        self.fixture.files[file].has_extra_routers = false;
        self.publish(file)?;
        for index in 0..EXTRA_ROUTERS {
            let host = TargetRouter::Extra(file, index).host();
            let status = self.client.get(&host, PATH)?.status;
            ensure!(status == 404, "{host}: removed router responds with {status}");
        }
        Ok(())
    }

    fn add_server(&mut self, service: usize) -> anyhow::Result<()> {
        let name = self.fixture.add_server(service)?;
        self.publish(SERVICES_FILE_INDEX)?;
        let start = format!("{name} ");
        let Self { client, .. } = self;
        wait_for("the new server to respond", RELOAD_TIMEOUT, || {
            let response = client.get(&TargetRouter::Plain(service).host(), PATH)?;
            Ok(response.body.starts_with(&start).then_some(()))
        })
    }

    /// Removes a server from the configuration, and stops it once the change takes effect.
    fn remove_server(&mut self, service: usize) -> anyhow::Result<()> {
        if self.fixture.server_count(service) < 2 {
            return self.publish(SERVICES_FILE_INDEX);
        }
        let server = self.fixture.take_server(service)?;
        self.publish(SERVICES_FILE_INDEX)?;
        drain_and_stop(server)?;
        self.summary.servers_removed += 1;
        Ok(())
    }

    /// Makes an invalid change, checks that everything else keeps working, then fixes it.
    fn apply_invalid_change(&mut self, number: usize, file: usize) -> anyhow::Result<()> {
        self.summary.invalid_changes += 1;
        let text = self.fixture.render_file(file);
        match number % 6 {
            0 => {
                self.break_file(file, |site| site.write_dynamic(file, &inject_syntax_error(&text)))?
            }
            1 => self.break_router(file, VictimState::UnknownKey)?,
            2 => self.break_router(file, VictimState::BadRule)?,
            3 => self.break_router(file, VictimState::DanglingService)?,
            4 => self.break_file(file, |site| {
                site.overwrite_in_place(file, truncate_mid_router(&text))
            })?,
            _ => self.break_file(file, |site| site.overwrite_in_place(file, ""))?,
        }
        self.fixture.files[file].victim = VictimState::Sound;
        self.publish(file)?;
        self.check_router(TargetRouter::Victim(file))
    }

    /// Makes a whole file invalid. Its last known good version must stay active while other files
    /// change.
    fn break_file(
        &mut self,
        file: usize,
        write: impl FnOnce(&SoakFixture) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let version = self.fixture.files[file].version;
        self.load.enter_phase(PHASE_RELOADING);
        write(self.fixture)?;
        // Once this change takes effect, the proxy has also read the invalid file.
        self.publish((file + 1) % FILE_COUNT)?;
        let answered = fetch_version(self.fixture, &mut self.client, file)?;
        ensure!(
            answered == version,
            "version {answered} is active instead of the last known good version {version}"
        );
        self.check_router(TargetRouter::Victim(file))
    }

    /// Makes one router invalid. Its last known good version must stay active while the rest of the
    /// file changes.
    fn break_router(&mut self, file: usize, victim: VictimState) -> anyhow::Result<()> {
        self.fixture.files[file].victim = victim;
        self.publish(file).with_context(|| format!("with the victim's {victim:?}"))?;
        self.check_router(TargetRouter::Victim(file))
    }

    fn check_router(&mut self, target: TargetRouter) -> anyhow::Result<()> {
        send_and_check(self.fixture, &mut self.client, target).map(drop)
    }
}

fn fetch_version(
    site: &SoakFixture,
    client: &mut RawClientConnection,
    file: usize,
) -> anyhow::Result<u32> {
    parse_version(&send_and_check(site, client, TargetRouter::Marker(file))?).context("a version")
}

/// Sends a request and checks the response.
fn send_and_check(
    site: &SoakFixture,
    client: &mut RawClientConnection,
    target: TargetRouter,
) -> anyhow::Result<CompleteResponse> {
    let live = site.checker.active_version(target);
    let response = client.get(&target.host(), PATH).with_context(|| format!("{target:?}"))?;
    site.checker.check(target, live, &response)?;
    Ok(response)
}

/// Waits until a removed server gets no more requests, then stops it and drops its connections.
fn drain_and_stop(server: MockUpstream) -> anyhow::Result<()> {
    let mut last = None;
    wait_for("the last request to a removed server", DRAIN_TIMEOUT, || {
        thread::sleep(DRAIN_IDLE_TIME);
        let served = Some(server.request_count());
        Ok((std::mem::replace(&mut last, served) == served).then_some(()))
    })
}

fn inject_syntax_error(text: &str) -> String {
    text.replacen("  middlewares:\n", "  middlewares: ]\n", 1)
}

/// Truncates a file in the middle of a router, like an interrupted writer. Truncating at a line end
/// would leave a valid configuration.
fn truncate_mid_router(text: &str) -> &str {
    let middle = text.len() / 2;
    let end = text[middle..].find("{").map_or(middle, |brace| middle + brace + 3);
    &text[..end]
}

impl fmt::Display for ReloadSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |share: f64| {
            let last = self.reload_latencies.len().saturating_sub(1);
            let index = (last as f64 * share).round() as usize;
            self.reload_latencies.get(index).map_or(0.0, |after| after.as_secs_f64() * 1e3)
        };
        write!(
            f,
            "  {} valid and {} invalid changes, {} servers removed and stopped; latency of {} reloads: \
             median {:.1} ms, p90 {:.1} ms, max {:.1} ms",
            self.valid_changes,
            self.invalid_changes,
            self.servers_removed,
            self.reload_latencies.len(),
            at(0.5),
            at(0.9),
            at(1.0)
        )
    }
}

/// Longer than any reload on a busy machine takes.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(20);
/// A server is considered drained after this long without a new request.
const DRAIN_IDLE_TIME: Duration = Duration::from_millis(150);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_fault_cuts_the_config_in_the_middle_of_a_router_definition() {
        let line = "    r: {rule: \"Host(`r`)\", service: a}\n";
        let text = format!("http:\n  routers:\n{}", line.repeat(10));
        let half = truncate_mid_router(&text);
        assert!(half.len() < text.len() * 2 / 3 && half.ends_with("{ru"), "{half}");
    }

    #[test]
    fn syntax_error_injection_adds_an_unmatched_bracket() {
        assert_eq!(
            inject_syntax_error("  middlewares:\n    a: b\n"),
            "  middlewares: ]\n    a: b\n"
        );
    }
}
