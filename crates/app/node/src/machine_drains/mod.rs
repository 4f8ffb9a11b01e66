//! Drains an upstream machine in every service, on every node.
//!
//! A drain is one shared record (`record.rs`). Each node applies it to the machine's servers
//! (`inventory.rs`, `local.rs`). A control node takes the operator's changes (`operations.rs`), and
//! queries all nodes for their remaining clients (`status.rs`, `old_processes.rs`) and for the
//! servers that take over (`survivors.rs`). It also names the middlewares that still need the
//! machine (`middleware_hosts.rs`).
//!
//! Completion takes two rounds. When no node has a client left, a control node records that sticky
//! clients must go elsewhere. The machine is drained when every node has applied that, and still has
//! no client. So neither a returning client nor a restart makes a drained machine busy again.

mod inventory;
mod local;
mod middleware_hosts;
mod old_processes;
mod operations;
mod record;
mod status;
mod survivors;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use cluster::{Cluster, NodeQuery, NodeQueryError};
use control::ControlPlaneState;
use replication::Event;
use routing::compile::RuntimeStatus;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use self::local::LocalDrains;
use self::old_processes::OldProcess;
pub use self::operations::{MachineChange, MachineError};
use self::record::{DrainRecord, KEY_PREFIX};
use self::status::{MachineReport, MachineSurvey};
pub use self::status::{MachineServer, MachineState, MachineStatus, abridge};

/// Starts the node queries that [`MachineDrains::reply`] handles.
pub const QUERY_PREFIX: &str = "machines/1 ";

/// Clones share their state.
#[derive(Clone)]
pub struct MachineDrains {
    cluster: Cluster,
    local: Arc<Mutex<LocalDrains>>,
    change_signal: watch::Sender<()>,
    /// Keeps two drains from each relying on the other's machine.
    change_lock: Arc<tokio::sync::Mutex<()>>,
    read_permits: Arc<Semaphore>,
    inputs: Arc<OnceLock<DrainInputs>>,
}

/// What a report needs beyond the servers.
pub struct DrainInputs {
    pub state: watch::Receiver<Arc<ControlPlaneState>>,
    /// Returns the endpoint IDs of the servers that the status of sites calls failing.
    pub failing_servers: Box<dyn Fn() -> HashSet<u64> + Send + Sync>,
}

impl MachineDrains {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let own = Self {
            cluster: cluster.clone(),
            local: Arc::default(),
            change_signal: watch::Sender::new(()),
            change_lock: Arc::default(),
            read_permits: Arc::new(Semaphore::new(CONCURRENT_READS_MAX)),
            inputs: Arc::default(),
        };
        let listener = own.clone();
        if cluster.is_data_node() {
            let mut received = cluster.subscribe_overrides();
            own.load_received_records();
            tasks::spawn(async move {
                while received.changed().await.is_ok() {
                    listener.load_received_records();
                }
            });
        } else {
            cluster.replicated_store().subscribe(KEY_PREFIX, move |event| {
                if let Event::Changed(record) = event {
                    let drain = DrainRecord::deserialize(&record.value).ok();
                    listener.lock_local().set_record(&record.key, drain);
                    listener.change_signal.send_replace(());
                }
            });
            tasks::spawn(own.clone().advance_records());
        }
        tasks::spawn(own.clone().run_ticks());
        own
    }

    pub fn set_inputs(&self, inputs: DrainInputs) {
        self.inputs.get_or_init(|| inputs);
    }

    fn refresh_inputs(&self) {
        let Some(inputs) = self.inputs.get() else { return };
        let (state, failing) = (Arc::clone(&inputs.state.borrow()), (inputs.failing_servers)());
        let mut local = self.lock_local();
        local.survivors.failing = failing;
        local.middleware_hosts.update(&state);
    }

    /// Applies the drains to a new configuration.
    pub(crate) fn attach_runtime(&self, runtime: &Arc<RuntimeStatus>) {
        self.lock_local().attach_runtime(runtime);
    }

    /// Returns this node's reply to a control node.
    pub async fn reply(self, query: Arc<str>) -> Option<String> {
        let records: Vec<DrainRecord> =
            serde_json::from_str(query.strip_prefix(QUERY_PREFIX)?).ok()?;
        let reports = tasks::spawn_blocking(move || self.report(&records)).await.ok()?;
        serde_json::to_string(&reports).ok()
    }

    fn report(&self, records: &[DrainRecord]) -> Option<Vec<MachineReport>> {
        // The process that has taken over has other clients.
        if self.cluster.is_retired() {
            return None;
        }
        self.refresh_inputs();
        let mut reports = self.lock_local().report(records)?;
        let processes = OldProcess::list();
        for (report, record) in reports.iter_mut().zip(records) {
            let user =
                processes.iter().find(|it| it.may_use(&report.addresses, record.machine.port));
            report.old_process = user.map(|process| process.id);
        }
        Some(reports)
    }

    /// Queries all nodes. Returns one survey for each record.
    async fn survey(&self, records: Vec<DrainRecord>) -> Vec<MachineSurvey> {
        if records.is_empty() {
            return Vec::new();
        }
        let probes = self.lock_local().probe_survivors(&records);
        let results = probes.join_all().await;
        self.lock_local().survivors.record(results);
        let text = format!("{QUERY_PREFIX}{}", json!(records)).into();
        let query = NodeQuery { text, node: None, reply_bytes_max: REPLY_BYTES_MAX };
        let mut replies = self.cluster.query_nodes(&query).await;
        // A node that has shut down has no clients. A silent one may still have some.
        for name in self.cluster.stopped_nodes() {
            replies.remove(&name);
        }
        let own = self.clone().reply(query.text).await.ok_or(NodeQueryError::Invalid);
        replies.insert(self.cluster.node_name(), own);
        let new_survey = |record| MachineSurvey { record, ..MachineSurvey::default() };
        let mut surveys: Vec<_> = records.into_iter().map(new_survey).collect();
        for (node, reply) in replies {
            match parse_reply(reply, surveys.len()) {
                Ok(reports) => {
                    for (survey, report) in surveys.iter_mut().zip(reports) {
                        survey.add_report(&node, report);
                    }
                }
                Err(reason) => {
                    for survey in &mut surveys {
                        survey.missing_nodes.insert(node.clone(), reason.to_owned());
                    }
                }
            }
        }
        surveys
    }

    fn load_received_records(&self) {
        let received = self.cluster.subscribe_overrides().borrow().clone();
        let values = received.iter().flat_map(|set| &set.values);
        self.lock_local()
            .replace_records(values.filter_map(|it| DrainRecord::deserialize(it).ok()));
        self.change_signal.send_replace(());
    }

    async fn run_ticks(self) {
        let mut changes = self.change_signal.subscribe();
        loop {
            let has_drains = self.lock_local().tick();
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(TICK_INTERVAL), if has_drains => {}
            }
        }
    }

    /// Moves the sticky clients of idle machines, and resumes those that are healthy again.
    async fn advance_records(self) {
        let mut changes = self.change_signal.subscribe();
        while !self.cluster.is_retired() {
            let mut pending = self.lock_local().records();
            pending.retain(|record| {
                record.is_resuming || record.awaits_reboot || !record.moves_sticky_clients
            });
            if pending.is_empty() {
                let _ = changes.changed().await;
            }
            for survey in self.survey(pending).await {
                let old = survey.record.clone();
                let next = match old.is_resuming {
                    true if survey.is_healthy() => Value::Null,
                    false if old.awaits_reboot && survey.has_gone_down() => {
                        json!(DrainRecord {
                            awaits_reboot: false,
                            is_resuming: true,
                            ..old.clone()
                        })
                    }
                    false
                        if !old.moves_sticky_clients && !old.awaits_reboot && survey.is_idle() =>
                    {
                        json!(DrainRecord { moves_sticky_clients: true, ..old.clone() })
                    }
                    _ => continue,
                };
                let write =
                    self.cluster.replicated_store().update(&old.machine.key(), move |current| {
                        let current = DrainRecord::deserialize(&current?.value).ok()?;
                        (current == old).then(|| next.clone().into())
                    });
                // The next round tries again.
                let _ = write.await;
            }
            // Jitter keeps control nodes from writing at the same moment.
            sleep(TICK_INTERVAL.mul_f64(1.0 + fastrand::f64())).await;
        }
    }

    fn lock_local(&self) -> MutexGuard<'_, LocalDrains> {
        lock(&self.local)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The error follows the node's name in a sentence.
fn parse_reply(
    reply: Result<String, NodeQueryError>,
    count: usize,
) -> Result<Vec<MachineReport>, &'static str> {
    match reply.map(|text| serde_json::from_str::<Option<Vec<MachineReport>>>(&text)) {
        Ok(Ok(Some(reports))) if reports.len() == count => Ok(reports),
        Ok(Ok(None)) => Err("is starting or stopping"),
        Err(NodeQueryError::Unreachable) => Err("does not respond"),
        Err(NodeQueryError::Unsupported) => Err("runs a release that cannot drain machines"),
        Err(NodeQueryError::Duplicate) => Err("shares its name with another node"),
        Ok(_) | Err(NodeQueryError::Invalid) => Err("sent an invalid report"),
    }
}

const TICK_INTERVAL: Duration = Duration::from_millis(500);
const REPLY_BYTES_MAX: usize = 2 << 20;
const CONCURRENT_READS_MAX: usize = 4;
