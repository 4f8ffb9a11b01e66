//! The reports of the nodes, and the status of a machine that they add up to.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use routing::UsageCounts;
use serde::{Deserialize, Serialize};
use site_status::DrainProgress;

use super::record::DrainRecord;

/// A machine, as all nodes see it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MachineStatus {
    pub name: String,
    pub state: MachineState,
    /// When the remaining connections close.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// The sum over the nodes that have reported.
    pub remaining: UsageCounts,
    /// The nodes whose clients are unknown, each with the reason.
    pub missing_nodes: BTreeMap<String, String>,
    /// The services that have no available server on another machine.
    pub last_server_of: BTreeSet<String>,
    /// The middlewares whose services are on the machine. A drain does not move their requests.
    #[serde(default)]
    pub needed_by: BTreeSet<String>,
    /// The names of all drains that cover its servers.
    pub drained_as: BTreeSet<String>,
    /// At most 100 from each node.
    pub servers: Vec<MachineServer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MachineState {
    Ready,
    Draining,
    /// No node uses the machine, or will before it is resumed.
    Drained,
    Resuming,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MachineServer {
    pub protocol: String,
    pub service: String,
    /// The URL or address.
    pub server: String,
    pub remaining: UsageCounts,
    /// Whether a resume waits for this server.
    pub awaits_health: bool,
    /// While a resume waits, why the server's last check failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check_failure: Option<String>,
    /// Whether a resume waits for this server to go down first.
    #[serde(default)]
    pub awaits_reboot: bool,
}

/// A machine, as one node sees it.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MachineReport {
    /// Whether the node has any version of the record.
    pub(super) has_drain: bool,
    /// Whether the queried version is in effect on all workers.
    pub(super) is_settled: bool,
    pub(super) remaining: UsageCounts,
    /// A process from before a binary upgrade that is still connected to the machine.
    pub(super) old_process: Option<u32>,
    /// These two stay on their node.
    #[serde(skip)]
    pub(super) addresses: BTreeSet<IpAddr>,
    #[serde(skip)]
    pub(super) hostnames: BTreeSet<String>,
    pub(super) last_server_of: BTreeSet<String>,
    #[serde(default)]
    pub(super) needed_by: BTreeSet<String>,
    pub(super) drained_as: BTreeSet<String>,
    pub(super) servers: Vec<MachineServer>,
}

/// The reports of all nodes on one machine.
#[derive(Default)]
pub(super) struct MachineSurvey {
    pub(super) record: DrainRecord,
    pub(super) reports: Vec<MachineReport>,
    pub(super) missing_nodes: BTreeMap<String, String>,
}

impl MachineSurvey {
    pub(super) fn add_report(&mut self, node: &str, report: MachineReport) {
        if let Some(process) = report.old_process {
            let reason =
                format!("is still connected through process {process}, from before its upgrade");
            self.missing_nodes.insert(node.to_owned(), reason);
        }
        self.reports.push(report);
    }

    pub(super) fn has_servers(&self) -> bool {
        self.servers().next().is_some()
    }

    /// Returns `true` if every node has applied the record, and can do without the machine.
    pub(super) fn is_idle(&self) -> bool {
        self.progress().is_complete()
            && (self.record.is_forced || self.reports.iter().all(|it| it.last_server_of.is_empty()))
    }

    fn progress(&self) -> DrainProgress {
        let mut progress = DrainProgress::default();
        self.reports.iter().for_each(|report| progress.add_clients(report.remaining));
        if !self.missing_nodes.is_empty() || self.reports.iter().any(|it| !it.is_settled) {
            progress.add_unconfirmed_node();
        }
        progress
    }

    /// A missing node must not keep the machine out of service for the others.
    pub(super) fn is_healthy(&self) -> bool {
        self.has_servers() && self.servers().all(|server| !server.awaits_health)
    }

    pub(super) fn has_gone_down(&self) -> bool {
        self.servers().all(|server| !server.awaits_reboot)
    }

    fn servers(&self) -> impl Iterator<Item = &MachineServer> {
        self.reports.iter().flat_map(|report| &report.servers)
    }

    /// `is_stored` is `false` if the record only served to select the servers.
    pub(super) fn status(&self, is_stored: bool) -> MachineStatus {
        let Self { record, reports, missing_nodes } = self;
        let state = match is_stored {
            false if reports.iter().any(|report| report.has_drain) => MachineState::Resuming,
            false => MachineState::Ready,
            true if record.is_resuming || record.awaits_reboot => MachineState::Resuming,
            true if record.moves_sticky_clients && self.is_idle() => MachineState::Drained,
            true => MachineState::Draining,
        };
        let mut servers = BTreeMap::new();
        for server in self.servers() {
            let add = |sum: &mut MachineServer| {
                sum.remaining.merge(server.remaining);
                sum.awaits_health |= server.awaits_health;
                sum.check_failure = sum.check_failure.take().or(server.check_failure.clone());
                sum.awaits_reboot |= server.awaits_reboot;
            };
            let key = (&server.protocol, &server.service, &server.server);
            servers.entry(key).and_modify(add).or_insert_with(|| server.clone());
        }
        MachineStatus {
            name: record.machine.to_string(),
            state,
            deadline: record.deadline.map(|it| util::rfc3339::format((it / 1000).cast_signed())),
            remaining: self.progress().remaining,
            missing_nodes: missing_nodes.clone(),
            last_server_of: reports.iter().flat_map(|it| it.last_server_of.clone()).collect(),
            needed_by: reports.iter().flat_map(|it| it.needed_by.clone()).collect(),
            drained_as: reports.iter().flat_map(|it| it.drained_as.clone()).collect(),
            servers: servers.into_values().collect(),
        }
    }
}

/// Names the first few of a list in a report, and counts the rest.
pub fn abridge(names: &BTreeSet<String>) -> String {
    let named = Vec::from_iter(names.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
    match names.len() {
        ..=NAMED_MAX => named,
        count @ LISTED_MAX.. => format!("{named} and at least {} more", count - NAMED_MAX),
        count => format!("{named} and {} more", count - NAMED_MAX),
    }
}

pub(super) const LISTED_MAX: usize = 100;
const NAMED_MAX: usize = 5;
