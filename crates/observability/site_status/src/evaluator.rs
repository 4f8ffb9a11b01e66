//! Weighs site checks, traffic, health checks and certificates into the status of routers and sites.

mod busy_servers;
mod request_path;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use alerting::OpenAlerts;
use control::{ControlPlaneState, ManagedCertificateStatus};
use routing::compile::ObjectStatus;
use routing::{Service, provider_of};
use telemetry::traffic::{TrafficRates, TrafficScope, TrafficStats};
use util::CompactSort;

use crate::access::SiteAccess;
use crate::certificate::{CertificateStatus, CertificateVerdicts};
use crate::change_log::SiteChange;
use crate::code::{Aspect, Code};
use crate::counters::Rates;
use crate::indexed_router::IndexedRouter;
use crate::lock;
use crate::moment::Moment;
use crate::observations::{Observation, RemoteObservations};
use crate::probes::StatusProbes;
use crate::service_tree::reachable_balancers;
use crate::site_index::{Site, SiteIndex};
use crate::site_routes::SiteRoutes;
use crate::traffic_evidence::TrafficEvidence;
use crate::upstream::{PoolMember, ServiceVerdicts, drained_machines};
use crate::verdict::{ObjectKind, State, Verdict};
use crate::visitors::Decisions;

/// Evaluates statuses for one API response, or for one step of `health_step.rs`.
pub struct StatusEvaluator<'a> {
    pub state: &'a ControlPlaneState,
    pub index: &'a SiteIndex,
    pub(crate) probes: &'a StatusProbes,
    pub(crate) now: Moment,
    pub(crate) open_alerts: Arc<OpenAlerts>,
    services: ServiceVerdicts<'a>,
    certificates: CertificateVerdicts<'a>,
    traffic: &'a TrafficStats,
    rates: HashMap<Arc<str>, TrafficRates>,
    /// The upstream status of parent routers, by name.
    parent_verdicts: RefCell<HashMap<String, Arc<Verdict>>>,
    /// What the rule has decided in this evaluation. Only a step stores them, so that a reader of
    /// the API cannot affect an alert.
    pub(crate) decisions: RefCell<Decisions>,
    /// Of the sites, or the kind of object, that the response lists.
    remote: Arc<RemoteObservations>,
    is_data_node_report: bool,
    /// Unless set, only sites that have been checked or shown are routed.
    pub(crate) routes_all_sites: bool,
}

impl<'a> StatusEvaluator<'a> {
    pub fn new(
        state: &'a ControlPlaneState,
        index: &'a SiteIndex,
        orders: &'a [ManagedCertificateStatus],
        probes: &'a StatusProbes,
        traffic: &'a TrafficStats,
    ) -> Self {
        probes.was_read.notify_one();
        Self::at(Moment::now(), state, index, orders, probes, traffic)
    }

    pub(crate) fn at(
        now: Moment,
        state: &'a ControlPlaneState,
        index: &'a SiteIndex,
        orders: &'a [ManagedCertificateStatus],
        probes: &'a StatusProbes,
        traffic: &'a TrafficStats,
    ) -> Self {
        probes.visitors.collect(state, now.instant);
        Self {
            state,
            index,
            probes,
            now,
            open_alerts: probes.open_alerts(),
            services: ServiceVerdicts::new(
                state,
                &probes.changes,
                TrafficEvidence(traffic),
                now.instant,
            ),
            certificates: CertificateVerdicts::new(state, orders, now.wall),
            traffic,
            rates: traffic.rates(TrafficScope::Router).into_iter().collect(),
            parent_verdicts: RefCell::default(),
            decisions: RefCell::default(),
            remote: Arc::default(),
            is_data_node_report: false,
            routes_all_sites: true,
        }
    }

    pub fn with_remote(self, remote: Arc<RemoteObservations>) -> Self {
        Self { remote, ..self }
    }

    /// Evaluates for a control node's view of the cluster.
    pub fn for_report(mut self) -> Self {
        let cluster = self.state.static_configuration.cluster.as_ref();
        self.is_data_node_report = cluster.is_some_and(|it| it.is_data_node());
        self.certificates.defers_missing = self.is_data_node_report;
        self
    }

    pub fn observe_sites(
        &self,
        is_wanted: impl Fn(&String) -> bool,
    ) -> Vec<(&'a str, Observation)> {
        let observe = |site| Observation {
            status: Some(self.site_verdict(site)),
            upstream: Some(self.site_upstream_verdict(site)),
            certificate: self.certificate_status(site).map(|it| it.status),
            rates: self.site_rates(site),
        };
        let sites = self.index.sites.iter().filter(|site| is_wanted(&site.hostname));
        sites.map(|site| (&*site.hostname, observe(site))).collect()
    }

    pub fn observe_objects(
        &self,
        kind: ObjectKind,
        is_wanted: impl Fn(&String) -> bool,
    ) -> Vec<(&'a str, Observation)> {
        let rates: &HashMap<_, _> = match kind {
            ObjectKind::Services => {
                &self.traffic.rates(TrafficScope::Service).into_iter().collect()
            }
            _ => &self.rates,
        };
        let observe = |name: &str| Observation {
            status: Some(self.object_verdict(kind, name)),
            rates: Rates::sum(rates.get(name).copied()),
            ..Observation::default()
        };
        let names = self.object_names(kind).into_iter().filter(|name| is_wanted(name));
        names.map(|name| (name.as_str(), observe(name))).collect()
    }

    /// Returns the worst status of a site's routers, for this hostname only.
    pub fn site_verdict(&self, site: &Site) -> Arc<Verdict> {
        let local = Verdict::worst(self.site_verdicts(site)).unwrap_or_else(inactive_verdict);
        self.remote.verdict(&site.hostname, |it| &it.status, local)
    }

    /// Returns all verdicts on a site.
    fn site_verdicts(&self, site: &Site) -> Vec<Arc<Verdict>> {
        let mut all =
            Vec::from_iter(site.routers.iter().flat_map(|it| self.route_verdicts(it, site)));
        all.compact_sort_by_key(|it| it.code != Code::RequestsMaintenance);
        all
    }

    /// Returns a router's verdicts for a site, except that another router replaces it on purpose.
    pub(crate) fn route_verdicts(&self, router: &IndexedRouter, site: &Site) -> Vec<Arc<Verdict>> {
        let mut all =
            for_site(router, self.router_verdicts(router, std::slice::from_ref(&site.hostname)));
        all.retain(|it| it.code != Code::RouteShadowed || it.is_problem());
        all
    }

    /// Returns the drained machines that have servers of a site.
    pub fn drained_machines(&self, site: &Site) -> BTreeSet<String> {
        site.routers
            .iter()
            .flat_map(|router| drained_machines(&PoolMember::of_router(router, self.now.coarse())))
            .collect()
    }

    pub fn last_change(&self, site: &Site) -> Option<SiteChange> {
        lock(&self.probes.changes).last_change(self.state, site)
    }

    pub fn access(&self, site: &'a Site) -> &'a SiteAccess {
        &self.index.routes(site, self.state).access
    }

    /// Returns the worst result of this node's last check of a site.
    pub fn request_verdict(&self, site: &Site) -> Arc<Verdict> {
        let mut all = self.check_verdicts(site);
        // The check continues past a chain that a client would reject.
        if !all.is_empty()
            && let Some(certificate) = self.certificate_status(site)
        {
            let is_rejected =
                certificate.not_after.is_some() && certificate.status.state == State::Error;
            all.extend(is_rejected.then_some(certificate.status));
        }
        Verdict::worst(all).unwrap_or_else(|| {
            let cause = if site.check.as_ref().is_some_and(|check| check.use_health_check) {
                "The service's health check replaces the request."
            } else if site.is_monitored {
                "Waiting for the next check."
            } else {
                "The site is not monitored."
            };
            Arc::new(Verdict::new(State::Unchecked, Code::RequestsUnchecked, cause))
        })
    }

    pub fn site_router_verdict(&self, router: &IndexedRouter, site: &Site) -> Arc<Verdict> {
        let aspects = self.router_verdicts(router, std::slice::from_ref(&site.hostname));
        Verdict::worst(aspects).unwrap_or_else(inactive_verdict)
    }

    /// Returns the status of an HTTP object. A router has the worst over all its hostnames.
    pub fn object_verdict(&self, kind: ObjectKind, name: &str) -> Arc<Verdict> {
        let local = match kind {
            ObjectKind::Routers => {
                let aspects =
                    self.index.router(name).map(|it| self.router_verdicts(it, &it.hostnames));
                aspects.and_then(Verdict::worst).unwrap_or_else(inactive_verdict)
            }
            ObjectKind::Services => self.service_verdict(name),
            ObjectKind::Middlewares => self.middleware_verdict(name),
        };
        self.remote.verdict(name, |it| &it.status, local)
    }

    /// Returns the sorted names of all HTTP objects of a kind.
    pub fn object_names(&self, kind: ObjectKind) -> Vec<&'a String> {
        let runtime = &self.state.runtime;
        match kind {
            ObjectKind::Routers => runtime.routers.keys().collect(),
            ObjectKind::Services => runtime.services.keys().collect(),
            ObjectKind::Middlewares => runtime.middlewares.keys().collect(),
        }
    }

    /// Returns all verdicts on a router for these hostnames, causes before their effects.
    pub fn router_verdicts(
        &self,
        router: &IndexedRouter,
        hostnames: &[String],
    ) -> Vec<Arc<Verdict>> {
        if self.is_data_node_report && is_disabled_admin_router(self.state, &router.name) {
            return Vec::new();
        }
        let mut all = Vec::from_iter(router.config_problem.clone());
        let lookups =
            hostnames.iter().filter_map(|hostname| self.probes.dns_verdict(hostname, self.now));
        all.extend(lookups.filter(|verdict| verdict.is_problem()));
        let sites = hostnames.iter().map(|hostname| self.index.site(hostname));
        for site in sites.chain(hostnames.is_empty().then_some(None)) {
            all.extend(self.path_verdicts(router, site));
        }
        if let Some(resolver) = &router.cert_resolver {
            all.extend(
                hostnames.iter().map(|name| self.certificates.for_hostname(name, resolver).status),
            );
            if hostnames.is_empty() {
                let cause = "The rule has no hostname, so no certificate is checked.";
                all.push(Arc::new(Verdict::new(
                    State::Unchecked,
                    Code::CertificateUnchecked,
                    cause,
                )));
            }
        }
        all.compact_sort_by_key(|it| {
            (it.code != Code::UpstreamCrashed, it.code == Code::TlsFailed)
        });
        all
    }

    fn routes<'s>(&self, site: &'s Site) -> Option<&'s SiteRoutes> {
        (self.routes_all_sites || site.routes.get().is_some())
            .then(|| self.index.routes(site, self.state))
    }

    /// Returns `true` if a recent request has succeeded since the router's last change.
    fn is_serving(&self, router: &IndexedRouter) -> bool {
        let since =
            lock(&self.probes.changes).router_changed_at(router).unwrap_or(SystemTime::UNIX_EPOCH);
        self.rates(router).requests_per_second > 0.0
            && TrafficEvidence(self.traffic).has_success(TrafficScope::Router, &router.name, since)
    }

    /// Returns the worst of a service's configuration and its upstreams.
    pub fn service_verdict(&self, name: &str) -> Arc<Verdict> {
        let built = self.state.runtime.services.get(name).and_then(|info| info.compiled.as_ref());
        let upstream = built.map(|built| self.services.for_service(&built.0));
        let problem = self.index.config_problems.get(ObjectKind::Services, name);
        Verdict::worst(problem.into_iter().chain(upstream)).unwrap_or_else(inactive_verdict)
    }

    fn middleware_verdict(&self, name: &str) -> Arc<Verdict> {
        let is_built =
            self.state.runtime.middlewares.get(name).is_some_and(|it| it.is_build_attempted);
        self.index.config_problems.get(ObjectKind::Middlewares, name).unwrap_or_else(|| {
            Arc::new(match is_built {
                true => Verdict::new(State::Ok, Code::ConfigurationValid, "The options are valid."),
                false => Verdict::new(State::Unchecked, Code::ConfigurationUnused, "Not in use."),
            })
        })
    }

    pub fn site_upstream_verdict(&self, site: &Site) -> Arc<Verdict> {
        let all =
            site.routers.iter().flat_map(|it| for_site(it, self.path_verdicts(it, Some(site))));
        let local = Verdict::worst(all.filter(|it| it.code.aspect() == Aspect::Upstream))
            .unwrap_or_else(inactive_verdict);
        self.remote.verdict(&site.hostname, |it| &it.upstream, local)
    }

    /// Returns `None` for a site without HTTPS.
    pub fn certificate_status(&self, site: &Site) -> Option<CertificateStatus<'a>> {
        let resolver =
            site.routers.iter().filter_map(|router| router.cert_resolver.as_ref()).max()?;
        let mut found = self.certificates.for_hostname(&site.hostname, resolver);
        found.status = self.remote.verdict(&site.hostname, |it| &it.certificate, found.status);
        Some(found)
    }

    pub fn dns_verdict(&self, site: &Site) -> Arc<Verdict> {
        let unchecked =
            || Verdict::new(State::Unchecked, Code::DnsUnchecked, "Not checked recently.");
        self.probes.dns_verdict(&site.hostname, self.now).unwrap_or_else(|| Arc::new(unchecked()))
    }

    pub fn site_rates(&self, site: &Site) -> Rates {
        self.remote
            .rates(&site.hostname, Rates::sum(site.outermost_routers().map(|it| self.rates(it))))
    }

    /// Returns a router's traffic in the last minute.
    fn rates(&self, router: &IndexedRouter) -> TrafficRates {
        self.rates.get(&*router.name).copied().unwrap_or_default()
    }

    /// Returns the service of a router, or those of its descendants.
    fn services_behind<'r>(
        &'r self,
        router: &'r IndexedRouter,
    ) -> impl Iterator<Item = &'r Arc<Service>> {
        let descendants = router.descendants.iter().filter_map(|name| self.index.router(name));
        router.service.iter().chain(descendants.filter_map(|it| it.service.as_ref()))
    }

    fn upstream_verdict(&self, router: &IndexedRouter) -> Arc<Verdict> {
        if let Some(service) = &router.service {
            let verdict = self.services.for_service(service);
            // Local services have no traffic figures of their own.
            let is_proven = verdict.state == State::Unchecked
                && self.is_serving(router)
                && reachable_balancers(service).is_empty();
            return if is_proven { Arc::new(Verdict::serving()) } else { verdict };
        }
        if provider_of(&router.settings.service) == "internal" && router.config_problem.is_none() {
            return Arc::new(Verdict::local_response());
        }
        let of_descendants = || {
            Verdict::worst(self.services_behind(router).map(|it| self.services.for_service(it)))
                .unwrap_or_else(inactive_verdict)
        };
        Arc::clone(
            self.parent_verdicts
                .borrow_mut()
                .entry(router.name.clone())
                .or_insert_with(of_descendants),
        )
    }
}

/// Data nodes get the routers for the dashboard, ping and metrics, but need not serve them.
pub fn is_disabled_admin_router(state: &ControlPlaneState, name: &str) -> bool {
    let info = state.runtime.routers.get(name).filter(|it| it.status == ObjectStatus::Disabled);
    info.and_then(|it| it.router.service.strip_suffix("@internal")).is_some_and(|it| it != "noop")
}

/// Drops a parent's doubts about its upstreams: checks and traffic settle them for its children.
fn for_site(router: &IndexedRouter, mut verdicts: Vec<Arc<Verdict>>) -> Vec<Arc<Verdict>> {
    if !router.descendants.is_empty() {
        verdicts.retain(|it| it.state != State::Unchecked || it.code.aspect() != Aspect::Upstream);
    }
    verdicts
}

fn inactive_verdict() -> Arc<Verdict> {
    Arc::new(Verdict::new(State::Unchecked, Code::UpstreamInactive, "The service is not in use."))
}
