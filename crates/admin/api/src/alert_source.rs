//! The problems of this node that raise alerts: failing sites, error findings and overload.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use alerting::{
    AlertKey, AlertKind, AlertSource, Condition, Dismissals, EmptiedServices, LocalReport,
    MessageView, OpenAlerts, Problem, RecoveryView, SiteChecks,
};
use config::{Cause, Diagnostic};
use control::{ControlPlaneState, IssuanceStatus, ManagedCertificateStatus};
use provider_api::ProviderHealth;
use site_status::{SiteHealthMap, StatusProbes};
use tokio::sync::watch;

use crate::overload_alert::OverloadWatch;
use crate::service::own_findings;
use crate::{EventJournal, cluster_alerts};

/// Works without the `api` section.
pub struct NodeAlertSource {
    state: watch::Receiver<Arc<ControlPlaneState>>,
    orders: watch::Receiver<Vec<ManagedCertificateStatus>>,
    probes: Arc<StatusProbes>,
    journal: EventJournal,
    /// Sites are evaluated only while it is set.
    sites: Mutex<Option<watch::Receiver<Option<Arc<SiteHealthMap>>>>>,
    overload: Mutex<OverloadWatch>,
}

impl NodeAlertSource {
    pub fn new(
        state: watch::Receiver<Arc<ControlPlaneState>>,
        orders: watch::Receiver<Vec<ManagedCertificateStatus>>,
        probes: Arc<StatusProbes>,
        journal: EventJournal,
    ) -> Self {
        Self { state, orders, probes, journal, sites: Mutex::default(), overload: Mutex::default() }
    }

    fn site_health(&self) -> Option<Arc<SiteHealthMap>> {
        self.sites.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.borrow().clone()
    }
}

impl AlertSource for NodeAlertSource {
    fn observe(&self, open: &[AlertKey]) -> LocalReport {
        let (state, sites) = (Arc::clone(&self.state.borrow()), self.site_health());
        let mut problems = BTreeMap::new();
        for (key, problem) in own_findings(&state).filter_map(finding_problem) {
            problems.entry(key).or_insert(problem);
        }
        problems.extend(self.overload.lock().unwrap_or_else(PoisonError::into_inner).problem());
        let now = Instant::now();
        for (key, health) in sites.iter().flat_map(|it| it.iter()) {
            problems.extend(health.problem(now).map(|problem| (key.clone(), problem)));
        }
        // A provider that has not delivered since the start may still bring a problem back.
        let is_starting = state.providers.iter().any(|it| it.health == ProviderHealth::Starting);
        let has_all_sites =
            sites.is_some() && state.providers.iter().all(|it| it.updated_at.is_some());
        let orders = self.orders.borrow();
        let ordering = orders.iter().filter(|it| it.progress == IssuanceStatus::Ordering);
        let ordering: HashSet<_> = ordering.filter_map(|it| it.names.first()).collect();
        let condition = |key: &AlertKey| match key.kind {
            _ if problems.contains_key(key) => Condition::Failing,
            AlertKind::Site => {
                let health = sites.as_ref().and_then(|it| it.get(key));
                health.map_or(Condition::Unknown, |it| it.condition(has_all_sites))
            }
            AlertKind::Certificate if ordering.contains(&key.subject) => Condition::Unknown,
            _ if is_starting || state.generation == 0 => Condition::Unknown,
            _ => Condition::Recovered,
        };
        let conditions = open.iter().map(condition).collect();
        LocalReport { conditions, problems: problems.into_iter().collect() }
    }

    fn watch_sites(&self, open: OpenAlerts) {
        self.probes.watch_for_recovery(open);
    }

    fn emptied_services(&self) -> EmptiedServices {
        self.probes.emptied_services()
    }

    fn restore_emptied_services(&self, services: EmptiedServices) {
        self.probes.restore_emptied_services(services);
    }

    fn set_checks(&self, checks: SiteChecks) {
        self.probes.set_check_settings(checks);
    }

    fn set_dismissals(&self, dismissals: Dismissals) {
        self.probes.set_dismissals(dismissals);
    }

    fn set_enabled(&self, is_enabled: bool) {
        let mut sites = self.sites.lock().unwrap_or_else(PoisonError::into_inner);
        if sites.is_some() != is_enabled {
            *sites = is_enabled.then(|| self.probes.subscribe());
        }
    }

    fn record(&self, message: &MessageView) {
        self.journal.append_at(message.time(), "alert", message);
    }

    fn record_recovery(&self, recovery: &RecoveryView) {
        self.journal.append("recovery", recovery);
    }
}

fn finding_problem(finding: &Diagnostic) -> Option<(AlertKey, Problem)> {
    let Diagnostic { code, object, place, message, hint, .. } = finding;
    let kind = match *code {
        "certificate-expires-soon" if object.is_some() => AlertKind::Certificate,
        _ if !finding.is_error() => return cluster_alerts::problem(finding),
        // Nodes have their own alerts. A middleware's service counts if it takes a site down.
        "silent-node" | "service-trouble" => return None,
        "certificate-not-ordered" | "certificate-expired" | "certificate-status" | "local-ca" => {
            AlertKind::Certificate
        }
        "unreachable-provider"
        | "state-not-stored"
        | "store-full"
        | "acme-storage"
        | "ask-unreachable"
        | "removed-node" => AlertKind::System,
        _ => AlertKind::Configuration,
    };
    let domain = match finding.cause() {
        Some(Cause::Certificate { domains }) => domains.first().map(String::as_str),
        _ => None,
    };
    let subject = domain.or(object.as_deref()).or(place.as_ref().map(|it| &*it.file));
    let cause = place.as_ref().map_or_else(|| message.clone(), |it| format!("{message} ({it})"));
    let problem = Problem::new(&cause, hint.as_deref().unwrap_or_default());
    Some((AlertKey::new(kind, subject.unwrap_or(code)), problem))
}
