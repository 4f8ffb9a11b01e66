//! The operations of the API and of `ferrovia machine`.

use std::net::IpAddr;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;
use util::CompactSort;

use super::MachineDrains;
use super::record::{DrainRecord, MachineName, unix_millis_after};
use super::status::{MachineStatus, MachineSurvey, abridge};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MachineChange {
    state: RequestedMachineState,
    /// With `drain`: moves sticky clients now, and closes all connections after this time.
    deadline: Option<config::Duration>,
    /// With `drain`: allows draining the last available server of a service.
    #[serde(default)]
    force: bool,
    /// With `ready`: keeps the drain until the servers pass a new health check.
    #[serde(default)]
    when_healthy: bool,
    /// With `ready`: keeps the drain until the servers have gone down, and are healthy again.
    #[serde(default)]
    after_reboot: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RequestedMachineState {
    Drain,
    Ready,
}

/// Each variant has the message.
#[derive(Debug)]
pub enum MachineError {
    Invalid(String),
    NotFound(String),
    Conflict(String),
    Unavailable(String),
}

impl MachineDrains {
    /// Returns the machines that have a drain.
    pub async fn list(&self) -> Result<Vec<MachineStatus>, MachineError> {
        self.require_control_node()?;
        let _permit = self.read_permits.acquire().await;
        let mut records = self.lock_local().records();
        records.compact_sort_by(|one, other| one.machine.cmp(&other.machine));
        Ok(self.survey(records).await.iter().map(|survey| survey.status(true)).collect())
    }

    /// Returns a machine's status, with or without a drain.
    pub async fn status(&self, name: &str) -> Result<MachineStatus, MachineError> {
        let machine = self.parse_name(name)?;
        let _permit = self.read_permits.acquire().await;
        let stored = self.stored_record(&machine);
        let is_stored = stored.is_some();
        let survey = self.survey_one(stored.unwrap_or_else(|| DrainRecord::new(machine))).await;
        match is_stored || survey.has_servers() {
            true => Ok(survey.status(is_stored)),
            false => Err(no_server_error(&survey)),
        }
    }

    /// Drains or resumes a machine. Returns when that is durable.
    pub async fn change(
        &self,
        name: &str,
        change: MachineChange,
    ) -> Result<MachineStatus, MachineError> {
        let machine = self.parse_name(name)?;
        change.validate().map_err(|it| MachineError::Invalid(format!("invalid request: {it}")))?;
        if matches!(change.state, RequestedMachineState::Drain) {
            self.resolve_middleware_hosts().await;
        }
        let guard = self.change_lock.lock().await;
        let stored = self.stored_record(&machine);
        let next = match (&change.state, stored) {
            (RequestedMachineState::Drain, stored) => {
                let mut record = match stored {
                    Some(record) => {
                        DrainRecord { is_resuming: false, awaits_reboot: false, ..record }
                    }
                    None => self.new_record(&machine, change.force).await?,
                };
                record.is_forced |= change.force;
                if let Some(deadline) = change.deadline {
                    // If sticky clients stayed until the deadline, it would cut their last requests.
                    record.moves_sticky_clients = true;
                    record.deadline = Some(unix_millis_after(deadline.as_std()));
                }
                Some(record)
            }
            // A repeated command continues its wait.
            (RequestedMachineState::Ready, Some(record)) if change.after_reboot => {
                Some(DrainRecord { awaits_reboot: !record.is_resuming, deadline: None, ..record })
            }
            (RequestedMachineState::Ready, Some(record)) => {
                change.when_healthy.then_some(DrainRecord {
                    is_resuming: true,
                    awaits_reboot: false,
                    deadline: None,
                    ..record
                })
            }
            (RequestedMachineState::Ready, None) if change.after_reboot => {
                return Err(MachineError::Conflict(format!("{machine} is not drained")));
            }
            (RequestedMachineState::Ready, None) => return self.confirm_ready(&machine).await,
        };
        let write = self.cluster.replicated_store().put(&machine.key(), json!(next));
        write.await.map_err(|error| MachineError::Unavailable(error.to_string()))?;
        drop(guard);
        let is_stored = next.is_some();
        let survey = self.survey_one(next.unwrap_or_else(|| DrainRecord::new(machine))).await;
        let status = survey.status(is_stored);
        let (machine, deadline) = (&status.name, status.deadline.as_deref());
        tracing::info!(machine, state = ?status.state, deadline, "machine drain changed");
        Ok(status)
    }

    async fn new_record(
        &self,
        machine: &MachineName,
        is_forced: bool,
    ) -> Result<DrainRecord, MachineError> {
        if self.lock_local().records().len() >= DRAINS_MAX {
            return Err(MachineError::Conflict(format!(
                "{DRAINS_MAX} machines are drained; resume one first"
            )));
        }
        let survey = self.find_servers(machine).await?;
        let services = survey.status(false).last_server_of;
        if !is_forced && !services.is_empty() {
            return Err(MachineError::Conflict(format!(
                "{machine} has the last available server of {}; force the drain to accept an outage",
                abridge(&services)
            )));
        }
        let mut record = survey.record;
        // Data nodes must not decide which servers the whole cluster drains.
        let own = self.lock_local().report(std::slice::from_ref(&record));
        for report in own.into_iter().flatten() {
            record.addresses.extend(report.addresses);
            record.hostnames.extend(report.hostnames);
        }
        Ok(record)
    }

    async fn resolve_middleware_hosts(&self) {
        self.refresh_inputs();
        let hostnames = self.lock_local().middleware_hosts.hostnames();
        let resolve = |host: String| async move {
            let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, control::resolve_hostname(&host));
            let addresses = lookup.await.ok().and_then(Result::ok).unwrap_or_default();
            (host, Vec::from_iter(addresses.iter().map(IpAddr::to_canonical)))
        };
        let lookups = JoinSet::from_iter(hostnames.into_iter().take(LOOKUPS_MAX).map(resolve));
        let resolved = lookups.join_all().await.into_iter().collect();
        self.lock_local().middleware_hosts.resolved = resolved;
    }

    async fn confirm_ready(&self, machine: &MachineName) -> Result<MachineStatus, MachineError> {
        let status = self.find_servers(machine).await?.status(false);
        if status.drained_as.iter().all(|name| *name == status.name) {
            return Ok(status);
        }
        let names = abridge(&status.drained_as);
        Err(MachineError::Conflict(format!(
            "{machine} is drained as {names}; resume it by that name"
        )))
    }

    /// Surveys a machine without a drain. Its servers may be configured by address only.
    async fn find_servers(&self, machine: &MachineName) -> Result<MachineSurvey, MachineError> {
        let mut record = DrainRecord::new(machine.clone());
        if record.addresses.is_empty() {
            let lookup = control::resolve_hostname(&machine.host);
            if let Ok(Ok(addresses)) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
                record.addresses.extend(addresses.iter().map(IpAddr::to_canonical));
            }
        }
        let survey = self.survey_one(record).await;
        if survey.has_servers() { Ok(survey) } else { Err(no_server_error(&survey)) }
    }

    async fn survey_one(&self, record: DrainRecord) -> MachineSurvey {
        self.survey(vec![record]).await.pop().unwrap_or_default()
    }

    fn stored_record(&self, machine: &MachineName) -> Option<DrainRecord> {
        self.lock_local().records().into_iter().find(|record| record.machine == *machine)
    }

    fn require_control_node(&self) -> Result<(), MachineError> {
        let message = "a data node cannot query the other nodes; use a control node";
        if self.cluster.is_data_node() {
            Err(MachineError::Conflict(message.to_owned()))
        } else {
            Ok(())
        }
    }

    fn parse_name(&self, name: &str) -> Result<MachineName, MachineError> {
        self.require_control_node()?;
        let message =
            "invalid machine: expected a hostname or an IP address, with an optional port";
        MachineName::parse(name).ok_or_else(|| MachineError::Invalid(message.to_owned()))
    }
}

impl MachineChange {
    fn validate(&self) -> Result<(), &'static str> {
        match self.state {
            RequestedMachineState::Drain if self.when_healthy => {
                Err("whenHealthy requires the state ready")
            }
            RequestedMachineState::Drain if self.after_reboot => {
                Err("afterReboot requires the state ready")
            }
            RequestedMachineState::Ready if self.deadline.is_some() => {
                Err("deadline requires the state drain")
            }
            _ if self.deadline.is_some_and(|it| it < config::Duration::default()) => {
                Err("deadline is negative")
            }
            _ => Ok(()),
        }
    }
}

fn no_server_error(survey: &MachineSurvey) -> MachineError {
    let missing = survey.missing_nodes.iter().flat_map(|(node, why)| ["; node ", node, " ", why]);
    let missing: String = missing.collect();
    MachineError::NotFound(format!("no server matches {}{missing}", survey.record.machine))
}

const DRAINS_MAX: usize = 100;
const LOOKUPS_MAX: usize = 32;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
