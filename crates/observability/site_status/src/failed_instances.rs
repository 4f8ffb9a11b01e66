//! The crashed and unhealthy instances that providers report, by the objects that they belong to.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::SystemTime;

use alerting::{ALL_SERVERS, AlertKey, Dismissals, Extent, OpenAlerts};
use availability::Demand;
use config::dynamic::Router;
use control::ControlPlaneState;
use provider_api::{FailedInstance, InstanceFailure};
use routing::compile::RouterInfo;
use routing::qualify;
use telemetry::visits::UsedSites;

use crate::change_log::ChangeLog;
use crate::code::Code;
use crate::indexed_router::{
    IndexedRouter, NamedRouter, condition_count, hostnames, may_share_entry_point,
};
use crate::missed_routers::Demands;
use crate::service_tree::reachable_balancers;
use crate::unused_sites::find_unused_sites;
use crate::verdict::{State, Verdict};

pub(crate) type Instances = Vec<Arc<FailedInstance>>;
/// The gone instances whose sites others have served since: provider, name and time of removal.
pub(crate) type Superseded = HashSet<(Arc<str>, String, SystemTime)>;

#[derive(Default)]
pub(crate) struct FailedInstances {
    /// The routers that have gone with their instances. They serve nothing, but keep their sites.
    pub(crate) withdrawn_routers: BTreeMap<String, (RouterInfo, Instances)>,
    /// The services of such TCP routers.
    pub(crate) withdrawn_tcp_services: BTreeSet<String>,
    pub(crate) by_tcp_service: HashMap<String, Instances>,
    by_service: HashMap<String, Instances>,
    demands: Arc<Demands>,
    /// When the first of the instances that are gone expires.
    expires_at: Option<SystemTime>,
    /// The sites that are left out until a client asks for one.
    unused_sites: Vec<String>,
}

pub(crate) struct FailureContext<'a> {
    pub(crate) state: &'a ControlPlaneState,
    pub(crate) open: &'a OpenAlerts,
    pub(crate) changes: &'a ChangeLog,
    pub(crate) demands: Arc<Demands>,
    pub(crate) dismissals: &'a Dismissals,
    pub(crate) used_sites: &'a UsedSites,
    pub(crate) now: SystemTime,
}

impl FailureContext<'_> {
    /// Returns `true` if it is gone, and has expired or was dismissed.
    fn has_ended(&self, provider: &str, instance: &FailedInstance) -> bool {
        let Some(since) = instance.gone_since else { return false };
        let is_dismissed = || {
            let objects = &instance.content.configuration;
            let http = objects
                .http
                .routers
                .iter()
                .flat_map(|(name, router)| subjects(&format!("{name}@{provider}"), router));
            let tcp = objects.tcp.services.keys().map(|name| format!("tcp:{name}@{provider}"));
            http.chain(tcp).any(|it| self.dismissals.get(&it).is_some_and(|time| *time >= since))
        };
        since + FailedInstance::GONE_TTL <= self.now
            || !self.dismissals.is_empty() && is_dismissed()
    }
}

impl FailedInstances {
    /// Updates `superseded`, so that a successor's later stop revives no old failure.
    pub(crate) fn new(context: &FailureContext<'_>, superseded: &mut Superseded) -> Self {
        let FailureContext { state, open, changes, demands, used_sites, .. } = context;
        let mut index = Self { demands: Arc::clone(demands), ..Self::default() };
        let routers = &state.runtime.routers;
        let names = LazyCell::new(|| {
            routers.keys().map(|name| state.locator.configured_name(name)).collect::<HashSet<_>>()
        });
        let by_rule = LazyCell::new(|| {
            let mut by_rule: HashMap<_, Vec<_>> = HashMap::new();
            for info in routers.values() {
                by_rule.entry(&info.router.rule).or_default().push(&*info.router);
            }
            by_rule
        });
        let by_hostname = LazyCell::new(|| WholeSites::new(routers.iter()));
        let served = LazyCell::new(|| hostnames(&Vec::from_iter(routers.iter())).0);
        let is_replaced = |instance: &FailedInstance, name: &str, router: &Arc<Router>| {
            // An entry point may add TLS to a router.
            let takes_over = |other: &&Router| {
                (other.tls.is_some() || router.tls.is_none())
                    && may_share_entry_point(router, other)
            };
            // No operator can remove an instance that is gone, so any successor ends it.
            by_rule.get(&router.rule).into_iter().flatten().any(takes_over)
                || names.contains(name)
                || instance.gone_since.is_some() && by_hostname.cover(router, takes_over)
        };
        let mut superseded_before = std::mem::take(superseded);
        for update in state.updates.iter() {
            for instance in update.failed_instances.iter().flatten() {
                if let Some(since) = instance.gone_since {
                    let id = (Arc::clone(&update.provider), instance.name.clone(), since);
                    let has_successor = |(name, router): (&String, &Arc<Router>)| {
                        is_replaced(instance, &format!("{name}@{}", update.provider), router)
                    };
                    if superseded_before.remove(&id)
                        || has_only_http_routers(state, &update.provider, instance)
                            && instance.content.configuration.http.routers.iter().all(has_successor)
                    {
                        superseded.insert(id);
                        continue;
                    }
                }
                let is_unexplained = instance.kind == InstanceFailure::Unexplained;
                let is_missed = is_unexplained && !demands.is_empty();
                if !is_confirmed(instance) && !is_missed && open.is_empty()
                    || changes.was_drained(instance)
                    || context.has_ended(&update.provider, instance)
                {
                    continue;
                }
                let expiry = instance.gone_since.map(|since| since + FailedInstance::GONE_TTL);
                index.expires_at = index.expires_at.into_iter().chain(expiry).min();
                let instance = Arc::new(instance.clone());
                let unused_sites = find_unused_sites(used_sites, state, &instance);
                let is_unused = unused_sites.is_some();
                index.unused_sites.extend(unused_sites.into_iter().flatten());
                index.add_services(state, &update.provider, &instance);
                index.add_tcp_routers(context, &update.provider, &instance, is_unused);
                for (name, router) in &instance.content.configuration.http.routers {
                    let name = format!("{name}@{}", update.provider);
                    if is_replaced(&instance, &name, router) {
                        continue;
                    }
                    let info = RouterInfo { router: Arc::clone(router), ..RouterInfo::default() };
                    let is_alerted = |subject: &String| {
                        let site = AlertKey::site(subject);
                        open.contains(&site.with_part(Extent::Route, &name))
                            || open.contains(&site)
                                && (condition_count(router) == 0
                                    || served.binary_search(subject).is_err())
                    };
                    let subjects = subjects(&name, router);
                    let has_alert = subjects.iter().any(is_alerted);
                    let is_listed = match is_unexplained {
                        true => index
                            .gone_state(&name, has_alert, has_warning(open, &subjects))
                            .is_some(),
                        false => has_alert || is_confirmed(&instance) && !is_unused,
                    };
                    if is_listed {
                        let entry = index.withdrawn_routers.entry(name);
                        entry.or_insert((info, Vec::new())).1.push(Arc::clone(&instance));
                    }
                }
            }
        }
        index
    }

    pub(crate) fn is_outdated(
        &self,
        demands: &Demands,
        used_sites: &UsedSites,
        now: SystemTime,
    ) -> bool {
        *self.demands != *demands
            || self.expires_at.is_some_and(|time| time <= now)
            || self.unused_sites.iter().any(|name| used_sites.may_contain(name))
    }

    /// Returns the status of a router whose provider cannot tell why its servers have gone, unless
    /// it counts as retired.
    pub(crate) fn gone_state(
        &self,
        router: &str,
        has_error: bool,
        has_warning: bool,
    ) -> Option<State> {
        match self.demands.get(router) {
            Some(_) if has_error => Some(State::Error),
            demand => (has_warning || demand == Some(&Demand::Regulars)).then_some(State::Warning),
        }
    }

    pub(crate) fn of_router(&self, router: &IndexedRouter) -> Instances {
        if let Some((_, instances)) = self.withdrawn_routers.get(&router.name) {
            return instances.clone();
        }
        let names: Vec<&str> = match &router.service {
            _ if self.by_service.is_empty() => Vec::new(),
            Some(service) => reachable_balancers(service).into_iter().map(|it| &*it.name).collect(),
            None if router.config_problem.is_none() => Vec::new(),
            None => router.dependencies.iter().map(|(_, name)| &**name).collect(),
        };
        names.into_iter().filter_map(|name| self.by_service.get(name)).flatten().cloned().collect()
    }

    fn add_services(
        &mut self,
        state: &ControlPlaneState,
        provider: &str,
        instance: &Arc<FailedInstance>,
    ) {
        let runtime = &state.runtime;
        let configuration = &instance.content.configuration;
        let qualified = |name: &String| format!("{name}@{provider}");
        let is_replica =
            !matches!(instance.kind, InstanceFailure::WholeService | InstanceFailure::Unexplained);
        for name in configuration.http.services.keys().map(qualified) {
            if is_replica || runtime.services.get(&name).is_none_or(|it| it.servers().is_empty()) {
                self.by_service.entry(name).or_default().push(Arc::clone(instance));
            }
        }
        // Nothing shows who misses a TCP service.
        if instance.kind == InstanceFailure::Unexplained {
            return;
        }
        for name in configuration.tcp.services.keys().map(qualified) {
            if is_replica
                || runtime.tcp_services.get(&name).is_none_or(|it| it.servers().is_empty())
            {
                self.by_tcp_service.entry(name).or_default().push(Arc::clone(instance));
            }
        }
    }

    fn add_tcp_routers(
        &mut self,
        FailureContext { state, open, .. }: &FailureContext<'_>,
        provider: &str,
        instance: &FailedInstance,
        is_unused: bool,
    ) {
        if instance.kind == InstanceFailure::Unexplained {
            return;
        }
        for (name, router) in &instance.content.configuration.tcp.routers {
            let service = qualify(&router.service, &format!("{name}@{provider}")).into_owned();
            let has_alert = || open.contains(&AlertKey::site(&format!("tcp:{service}")));
            if !state.runtime.tcp_services.contains_key(&service) && (!is_unused || has_alert()) {
                self.withdrawn_tcp_services.insert(service);
            }
        }
    }
}

/// Adds failed instances to the verdict on the `server_count` servers that are left.
pub(crate) fn with_instances(
    servers: Arc<Verdict>,
    server_count: usize,
    instances: &[Arc<FailedInstance>],
    has_open_alert: bool,
) -> Arc<Verdict> {
    let routed = instances.iter().filter(|instance| instance.kind == InstanceFailure::InRotation);
    let state = if server_count <= routed.count() { State::Error } else { State::Warning };
    let confirmed = instances.iter().find(|instance| is_confirmed(instance));
    let unconfirmed = instances.iter().find(|it| it.kind == InstanceFailure::Unconfirmed);
    match confirmed.or(unconfirmed.filter(|_| has_open_alert && state == State::Error)) {
        Some(instance) if state >= servers.state => Arc::new(instance_verdict(state, instance)),
        _ => servers,
    }
}

pub(crate) fn instance_verdict(state: State, instance: &FailedInstance) -> Verdict {
    let fix = match instance.gone_since {
        Some(_) => "Start it again. If it is not needed, dismiss the site on its page.",
        None => "Check its log, and start it again. Remove it if it is not needed.",
    };
    if instance.kind != InstanceFailure::Unexplained {
        return Verdict::new(state, Code::UpstreamCrashed, instance.cause.clone()).with_fix(fix);
    }
    let doubt =
        "Visitors get errors. Ferrovia cannot tell whether the site was retired or has failed.";
    Verdict::new(state, Code::UpstreamGone, format!("{} {doubt}", instance.cause)).with_fix(fix)
}

pub(crate) fn is_confirmed(instance: &FailedInstance) -> bool {
    !matches!(instance.kind, InstanceFailure::Unconfirmed | InstanceFailure::Unexplained)
}

/// Returns `true` if one of these subjects has an open warning that it may be down.
pub(crate) fn has_warning(open: &OpenAlerts, subjects: &[String]) -> bool {
    subjects
        .iter()
        .any(|it| open.contains(&AlertKey::site(it).with_part(Extent::Server, ALL_SERVERS)))
}

/// Returns the subjects that a router's alerts may have.
fn subjects(name: &str, router: &Arc<Router>) -> Vec<String> {
    let info = RouterInfo { router: Arc::clone(router), ..RouterInfo::default() };
    let mut subjects = hostnames(&[(&name.to_owned(), &info)]).0;
    subjects.push(format!("router:{name}"));
    subjects
}

/// Returns `true` if an instance's HTTP routers are all that it can be missed for.
fn has_only_http_routers(
    state: &ControlPlaneState,
    provider: &str,
    instance: &FailedInstance,
) -> bool {
    let configuration = &instance.content.configuration;
    let is_emptied = |name: &String| {
        let service = state.runtime.services.get(&format!("{name}@{provider}"));
        service.is_some_and(|it| it.servers().is_empty())
    };
    !configuration.http.routers.is_empty()
        && configuration.tcp.services.is_empty()
        && !configuration.http.services.keys().any(is_emptied)
}

/// The routers that serve all requests for a hostname, by that hostname.
struct WholeSites<'a>(HashMap<String, Vec<&'a Router>>);

impl<'a> WholeSites<'a> {
    fn new(routers: impl Iterator<Item = NamedRouter<'a>>) -> Self {
        let mut all: HashMap<_, Vec<_>> = HashMap::new();
        for (name, info) in routers {
            if condition_count(&info.router) == 0 {
                for hostname in hostnames(&[(name, info)]).0 {
                    all.entry(hostname).or_default().push(&*info.router);
                }
            }
        }
        Self(all)
    }

    /// Returns `true` if a router served whole sites, and each now has an accepted router.
    fn cover(&self, router: &Arc<Router>, accepts: impl Fn(&&Router) -> bool) -> bool {
        let info = RouterInfo { router: Arc::clone(router), ..RouterInfo::default() };
        let names = hostnames(&[(&String::new(), &info)]).0;
        let is_served = |name| self.0.get(name).into_iter().flatten().any(&accepts);
        condition_count(router) == 0 && !names.is_empty() && names.iter().all(is_served)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(gone: &str, successor: &str, expected: bool) {
        let router = |rule: &str| Arc::new(Router { rule: rule.to_owned(), ..Router::default() });
        let info = RouterInfo { router: router(successor), ..RouterInfo::default() };
        let name = "successor@docker".to_owned();
        let sites = WholeSites::new([(&name, &info)].into_iter());
        assert_eq!(sites.cover(&router(gone), |_| true), expected);
        assert!(!sites.cover(&router(gone), |_| false));
    }

    #[test]
    fn successor_must_serve_all_requests_for_all_hostnames() {
        check("Host(`a.test`)", "Host(`A.test`) || Host(`www.a.test`)", true);
        check("Host(`a.test`) || Host(`www.a.test`)", "Host(`a.test`)", false);
        check("Host(`a.test`)", "Host(`a.test`) && PathPrefix(`/api`)", false);
        check("Host(`a.test`) && PathPrefix(`/api`)", "Host(`a.test`)", false);
        check("PathPrefix(`/`)", "Host(`a.test`)", false);
    }
}
