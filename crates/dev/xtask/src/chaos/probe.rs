//! The checks that hold at all times: no request fails except at a faulted node, no logout or ban is
//! undone, and no data node goes back to earlier routes or overrides. Data nodes also keep a
//! trusted certificate, and the routes of running containers.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rustls::CertificateError;

use super::docker_hosts::{ContainerSample, DockerHosts};
use super::local_ca::IntranetClient;
use super::node::{Node, Phase, Status};
use super::site::{self, Counter, Counters, Denial};

#[derive(Default)]
pub(super) struct Probes {
    /// Set once the root is exported.
    pub(super) intranet_client: OnceLock<IntranetClient>,
    state: Mutex<State>,
    is_stopped: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The logouts and bans that all nodes have had, with the numbers of their writes.
    denials: Vec<(usize, Denial)>,
    failures: Vec<String>,
    passed_count: usize,
    expected_failure_count: usize,
}

/// A node's responses to one request of each kind.
struct Sample {
    counters: Counters,
    private_status: u16,
    /// The number of a logout or ban that the node did not apply.
    unenforced_denial: Option<usize>,
    container: Option<ContainerSample>,
    certificate_error: Option<CertificateError>,
}

/// What a data node has served so far.
#[derive(Default)]
struct History {
    highest: Counters,
    containers: BTreeSet<usize>,
}

impl Probes {
    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends requests to a node until the run ends.
    pub(super) fn probe_until_stopped(&self, node: &Node, docker: Option<&DockerHosts>) {
        let mut history = History::default();
        while !self.is_stopped.load(Ordering::SeqCst) {
            let before = *node.status();
            if before.phase != Phase::Faulted
                && let Err(error) = self.probe(node, docker, before, &mut history)
            {
                return self.lock_state().failures.push(format!("{}: {error:#}", node.name()));
            }
            // The first responses after a start are the most likely to be stale.
            let pause = if before.phase == Phase::Serving { 300 } else { 20 };
            thread::sleep(Duration::from_millis(pause));
        }
    }

    fn probe(
        &self,
        node: &Node,
        docker: Option<&DockerHosts>,
        before: Status,
        history: &mut History,
    ) -> Result<()> {
        let sample = self.sample(node, docker);
        let after = *node.status();
        let was_faulted = after.outage_count != before.outage_count;
        let sample = match sample {
            Err(error) if before.phase == Phase::Serving && !was_faulted => {
                return Err(error.context("a request failed"));
            }
            Ok(sample) if !was_faulted => sample,
            _ => {
                self.lock_state().expected_failure_count +=
                    usize::from(before.phase == Phase::Serving);
                return Ok(());
            }
        };
        if let Some(number) = sample.unenforced_denial {
            // A node that has lost its disk and reaches no other copy starts without the state.
            let was_alone =
                || before.round.is_store_wiped || node.read_log().contains(LOCAL_STATE_LOG_MESSAGE);
            ensure!(before.round.is_wiped && was_alone(), "write {number} is undone");
        }
        if !node.is_control {
            let History { highest, containers } = history;
            if before.round.may_get_stale_files || after.round.may_get_stale_files {
                highest.retain(|counter, _| *counter == Counter::Weight);
            } else {
                ensure!(sample.private_status == 401, "the password is gone");
            }
            if before.round.may_lose_state || after.round.may_lose_state {
                highest.clear();
                containers.clear();
            } else if let Some(error) = sample.certificate_error {
                bail!("the certificate is no longer trusted: {error}");
            } else if let Some(container) = sample.container {
                container.check(containers)?;
            }
            for (counter, value) in sample.counters {
                let earlier = highest.insert(counter, value).unwrap_or_default();
                ensure!(value >= earlier, "{counter:?} went back from {earlier} to {value}");
            }
        }
        self.lock_state().passed_count += 1;
        let mut status = node.status();
        if status.outage_count == before.outage_count {
            status.phase = Phase::Serving;
        }
        Ok(())
    }

    fn sample(&self, node: &Node, docker: Option<&DockerHosts>) -> Result<Sample> {
        // Half of the samples are of the latest ones, which an old data directory lacks.
        let denial = {
            let denials = &self.lock_state().denials;
            let first = if fastrand::bool() { denials.len().saturating_sub(3) } else { 0 };
            fastrand::choice(&denials[first..]).cloned()
        };
        let unenforced_denial = match denial {
            Some((number, denial)) => (!denial.is_enforced_on(node)?).then_some(number),
            None => None,
        };
        let private_status = site::get(node, "/private", "")?.status;
        let counters = site::fetch_counters(node)?;
        let container = match docker {
            Some(docker) if !node.is_control => Some(docker.sample(node)?),
            _ => None,
        };
        let certificate_error = match self.intranet_client.get() {
            Some(client) if !node.is_control => client.find_certificate_error(node)?,
            _ => None,
        };
        Ok(Sample { counters, private_status, unenforced_denial, container, certificate_error })
    }

    pub(super) fn add_denials(&self, denials: Vec<(usize, Denial)>) {
        self.lock_state().denials.extend(denials);
    }

    pub(super) fn denials(&self) -> Vec<(usize, Denial)> {
        self.lock_state().denials.clone()
    }

    pub(super) fn failures(&self) -> Vec<String> {
        self.lock_state().failures.clone()
    }

    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::SeqCst);
    }

    pub(super) fn summary(&self) -> String {
        let State { passed_count, expected_failure_count, .. } = *self.lock_state();
        format!(
            "{passed_count} probes of 5 to 7 requests passed, {expected_failure_count} were cut off by a fault"
        )
    }
}

const LOCAL_STATE_LOG_MESSAGE: &str = "starting with the local state";
