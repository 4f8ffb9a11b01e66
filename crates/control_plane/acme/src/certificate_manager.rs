//! The certificate manager: stores, orders, replicates and publishes the certificates of all
//! resolvers.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::decode_dynamic::DecodedConfig;
use config::static_config::Acme;
use control::ControlPlaneState;
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use provider_api::ProviderSignal;
use tokio::sync::Notify;
use util::unix_seconds;

use crate::abandoned_certificates::AbandonedCertificates;
use crate::acme_client::AcmeError;
use crate::certificate_cleanup::CertificateCleanup;
use crate::certificate_resolver::{CertificateResolver, OrderAttempt, TaskOutcome};
use crate::challenge_readiness::{self, ChallengeReadiness};
use crate::challenge_solvers::TlsAlpnCertificates;
use crate::environment::{self, ControlLink};
use crate::on_demand::{DomainPreflight, IssuerCommand};
use crate::order_attempt::wait_until_reachable;
use crate::order_store::{OrderKey, OrderStore};
use crate::provider::{AcmeProcessHandles, AcmeProvider};
use crate::recovery::Recovery;
use crate::replication::{CertificateReplicator, ClusterUpdate};
use crate::schedule::{OrderState, default_renewal_time};
use crate::storage::{AcmeStorage, IssuedCertificate};

/// The state shared by all resolvers.
pub(crate) struct CertificateManager {
    pub(crate) resolvers: Vec<Rc<CertificateResolver>>,
    pub(crate) alpn_certificates: Rc<TlsAlpnCertificates>,
    pub(crate) handles: AcmeProcessHandles,
    /// Order state, by resolver and domains.
    pub(crate) order_states: BTreeMap<OrderKey, OrderState>,
    /// Order attempts in flight.
    pub(crate) tasks: FuturesUnordered<LocalBoxFuture<'static, TaskOutcome>>,
    pub(crate) running_orders: Vec<OrderKey>,
    /// Notified when an on-demand order is queued.
    order_queued: Rc<Notify>,
    pub(crate) order_store: Rc<OrderStore>,
    pub(crate) replicator: Option<CertificateReplicator>,
    pub(crate) recovery: Recovery,
    pub(crate) abandoned: AbandonedCertificates,
    /// The configuration last published for each resolver, with the certificates it was built from.
    pub(crate) published: HashMap<String, (Rc<[IssuedCertificate]>, Arc<DecodedConfig>)>,
}

impl CertificateManager {
    pub(crate) async fn new(provider: &AcmeProvider) -> Self {
        let handles = provider.handles.clone();
        let alpn_certificates =
            Rc::new(TlsAlpnCertificates::new(handles.state.clone(), handles.cluster.clone()));
        let mut storages: BTreeMap<String, Rc<AcmeStorage>> = BTreeMap::new();
        let order_queued = Rc::new(Notify::new());
        let resolver = |(name, settings): (&String, &Acme)| {
            let file = settings.storage.as_str();
            let storage = storages.entry(file.to_owned());
            let storage = Rc::clone(storage.or_insert_with(|| AcmeStorage::open(file).into()));
            let data_dir = &provider.data_dir;
            let resolver = CertificateResolver::new(
                name,
                settings,
                storage,
                data_dir,
                &handles.http_challenges,
                &alpn_certificates,
            );
            let way = || DomainPreflight::new(&provider.resolv_conf_path, handles.state.clone());
            Rc::new(resolver.with_on_demand(way, handles.cluster.as_ref(), &order_queued))
        };
        let resolvers: Vec<Rc<CertificateResolver>> =
            provider.resolvers.iter().map(resolver).collect();
        let issuer =
            || resolvers.iter().filter_map(|it| Some((&it.name, it.on_demand_issuer.as_ref()?)));
        let cert_caches =
            issuer().map(|(name, issuer)| (name.clone(), Arc::clone(&issuer.on_demand_cache)));
        handles.on_demand.replace_all(cert_caches.collect());
        storages.values().for_each(|storage| storage.recover_write());
        if let Some(cluster) = handles.cluster.as_ref().filter(|_| issuer().next().is_some()) {
            let cert_caches = Arc::clone(&handles.on_demand);
            (cluster.set_rpc_handler)(Arc::new(move |question| cert_caches.handle_rpc(question)));
        }
        let records = OrderStore::new(&provider.data_dir, handles.cluster.as_ref());
        let records = Rc::new(records.with_local_resolvers(issuer().map(|(name, _)| name.clone())));
        let replicator = handles.cluster.as_ref().map(CertificateReplicator::new);
        let mut order_states = records.load_all().await;
        order_states.values_mut().for_each(OrderState::on_restart);
        for (resolver, issuer) in issuer() {
            // Resume on-demand orders that were in flight.
            let begun = order_states.iter().filter(|(order_key, order_state)| {
                order_key.0 == *resolver && order_state.order.is_some()
            });
            begun.for_each(|(order_key, _)| issuer.queue_order(order_key.1.clone(), None));
        }
        Self {
            resolvers,
            alpn_certificates,
            handles,
            order_states,
            tasks: FuturesUnordered::new(),
            running_orders: Vec::new(),
            order_queued,
            order_store: records,
            replicator,
            recovery: Recovery::new(provider.data_dir.clone()),
            abandoned: AbandonedCertificates::default(),
            published: HashMap::new(),
        }
    }

    pub(crate) async fn run(mut self, mut context: impl ControlLink) {
        let mut state = self.handles.state.clone();
        let mut renewals = self.handles.renewals.subscribe();
        self.share_local_state().await;
        for issuer in
            self.resolvers.iter().filter_map(|resolver| resolver.on_demand_issuer.as_ref())
        {
            // Avoid ordering certificates that other nodes already have.
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, issuer.catch_up()).await;
        }
        if let Some(replicator) = &mut self.replicator {
            // The cluster state decides which node orders, so load it first.
            let news = replicator.next_updates().await;
            self.merge_cluster_updates(news);
        }
        let mut cleanup = CertificateCleanup::default();
        loop {
            let recovery_pause = self.recover().await;
            let known = Arc::clone(&state.borrow_and_update());
            let cleanup_pause = match known.generation {
                0 => None,
                _ => {
                    cleanup
                        .run(
                            &self.resolvers,
                            &known,
                            self.handles.cluster.as_ref(),
                            provider_api::now(),
                        )
                        .await
                }
            };
            let unconfirmed = cleanup.take_unconfirmed(provider_api::now());
            for resolver in self.resolvers.iter().filter(|it| unconfirmed.contains(&it.name)) {
                self.tasks.push(Box::pin(Rc::clone(resolver).confirm_clock()));
            }
            let now = environment::now();
            let knows_routers = known.generation > 0;
            let look = knows_routers.then(|| self.scan(&known, now));
            let (findings, next) =
                look.map(|look| (look.diagnostics, look.next_due_at)).unwrap_or_default();
            self.publish(&context, &findings, knows_routers);
            self.announce_readiness(&known).await;
            let pause =
                next.and_then(|next| next.duration_since(now).ok()).unwrap_or(SCAN_INTERVAL);
            let pause = cleanup_pause.into_iter().chain(recovery_pause).fold(pause, Duration::min);
            tokio::select! {
                signal = context.next_signal() => match signal {
                    ProviderSignal::Stop => return self.stop(),
                    ProviderSignal::Reload => self.reload(),
                },
                changed = state.changed() => if changed.is_err() { return self.stop() },
                () = self.alpn_certificates.changed.notified() => {
                    if let Some(replicator) = &mut self.replicator {
                        replicator.publish_alpn_certificates(self.alpn_certificates.snapshot()).await;
                    }
                }
                () = self.order_queued.notified() => {}
                request = renewals.recv() => if let Ok(request) = request {
                    self.handle_renewal(request);
                },
                news = next_cluster_updates(&mut self.replicator) => self.merge_cluster_updates(news),
                Some(done) = self.tasks.next() => self.record_outcome(done).await,
                () = tokio::time::sleep(pause.clamp(SCAN_INTERVAL_MIN, SCAN_INTERVAL)) => {}
            }
        }
    }

    /// Shares the accounts and certificates that this node had before it joined the cluster.
    pub(crate) async fn share_local_state(&self) {
        if self.replicator.is_none() {
            return;
        }
        for resolver in &self.resolvers {
            let account = resolver.storage.account(&resolver.name);
            self.order_store.share_account(&resolver.name, account).await;
            for issued in &*resolver.storage.certificates(&resolver.name) {
                let order_key = (resolver.name.clone(), issued.info.names.clone());
                let authority = &resolver.settings.ca_server;
                self.order_store.share_certificate(&order_key, issued, authority).await;
            }
        }
    }

    /// Announces to other nodes which challenges this node can respond to.
    async fn announce_readiness(&mut self, state: &ControlPlaneState) {
        let Some(replicator) = &mut self.replicator else { return };
        let thumbprints = self.resolvers.iter().map(|resolver| resolver.thumbprint.borrow());
        let accounts = thumbprints.filter_map(|it| it.as_deref().map(str::to_owned)).collect();
        let served = state.runtime.certificates.as_ref();
        let own = self.alpn_certificates.snapshot();
        let names = own.keys().chain(replicator.peer_alpn_certificates.keys());
        let names =
            names.filter(|name| served.is_some_and(|all| all.has_challenge_certificate(name)));
        let ready = ChallengeReadiness { accounts, names: names.cloned().collect() };
        if replicator.announced_readiness.as_ref() != Some(&ready) {
            challenge_readiness::announce(&replicator.handles, &ready).await;
            replicator.announced_readiness = Some(ready);
        }
    }

    /// Merges updates from other nodes.
    fn merge_cluster_updates(&mut self, updates: Vec<ClusterUpdate>) {
        let resolvers = self.resolvers.clone();
        let find = |name: &str| resolvers.iter().find(|resolver| resolver.name == name);
        for shared in updates {
            match shared {
                ClusterUpdate::Account { resolver, account } => {
                    if let Some(resolver) = find(&resolver) {
                        resolver.adopt_account(account);
                    }
                }
                ClusterUpdate::Certificate { resolver: name, names, issued } => {
                    let Some(resolver) = find(&name) else { continue };
                    if let Some(replicator) = &mut self.replicator {
                        replicator.remove_order(&(name.clone(), names.clone()));
                    }
                    if resolver.adopt_certificate(&names, &issued) {
                        let shown = names.join(", ");
                        tracing::info!(
                            resolver = name,
                            "another node obtained the certificate for {shown}"
                        );
                        let plan = self.order_states.entry((name, names.clone()));
                        let plan = plan.or_insert_with(|| OrderState::new(&names));
                        plan.record_success(environment::now(), issued.info.lifetime());
                    }
                }
                ClusterUpdate::Replacement { resolver, names, issued } => {
                    if let Some(resolver) = find(&resolver) {
                        resolver.apply_replacement(&names, &issued);
                    }
                }
                ClusterUpdate::Order { resolver, order_state: plan } => {
                    let Ok(mut peer_state) = serde_json::from_value::<OrderState>(plan) else {
                        continue;
                    };
                    peer_state.correct_dates(environment::now());
                    let order_key = (resolver, peer_state.names.clone());
                    if let Some(replicator) =
                        self.replicator.as_mut().filter(|_| peer_state.order.is_some())
                    {
                        replicator.record_peer_order(&order_key);
                    }
                    if peer_state.has_retry_after(environment::now()) {
                        let plan = self.order_states.entry(order_key.clone());
                        plan.or_insert_with(|| OrderState::new(&peer_state.names))
                            .adopt_retry_after(&peer_state);
                    }
                    if !self.running_orders.contains(&order_key) && peer_state.order.is_some() {
                        let plan = self.order_states.entry(order_key);
                        // Resume the order if it becomes this node's turn.
                        plan.or_insert_with(|| OrderState::new(&peer_state.names)).order =
                            peer_state.order;
                    }
                }
                ClusterUpdate::OnDemandEvent(updates) => {
                    let order_key = (updates.resolver.clone(), updates.names.clone());
                    if let Some(replicator) =
                        self.replicator.as_mut().filter(|_| updates.is_issuance())
                    {
                        replicator.remove_order(&order_key);
                    }
                    if let Some(issuer) =
                        find(&order_key.0).and_then(|it| it.on_demand_issuer.as_ref())
                    {
                        issuer.on_demand_cache.send_command(IssuerCommand::PeerEvent(updates));
                    }
                }
                ClusterUpdate::RecentOrders(begun) => {
                    if let Some(issuer) =
                        find(&begun.resolver).and_then(|it| it.on_demand_issuer.as_ref())
                    {
                        issuer.rate_limiter.merge_peer_orders(begun);
                    }
                }
                ClusterUpdate::Nothing => {}
            }
        }
    }

    /// Records the outcome of a finished task.
    async fn record_outcome(&mut self, done: TaskOutcome) {
        let OrderAttempt {
            order_key: subject,
            pending_order,
            outcome,
            replaces: replaced,
            self_check_failed,
        } = match done {
            TaskOutcome::Nothing => return,
            TaskOutcome::NotNeeded(subject) => {
                self.running_orders.retain(|running| *running != subject);
                return;
            }
            TaskOutcome::Reachable(subject) => return self.record_reachable(&subject),
            TaskOutcome::Attempt(tried) => *tried,
        };
        self.running_orders.retain(|running| *running != subject);
        let now = environment::now();
        let order_state =
            self.order_states.entry(subject.clone()).or_insert_with(|| OrderState::new(&subject.1));
        let names = subject.1.join(", ");
        match outcome {
            Ok(issued) => {
                order_state.record_success(now, issued.info.lifetime());
                let until = util::rfc3339::format(unix_seconds(issued.info.not_after) as i64);
                tracing::info!(
                    resolver = subject.0,
                    "obtained the certificate for {names}, valid until {until}"
                );
                let resolver = self.resolvers.iter().find(|resolver| resolver.name == subject.0);
                let stored = resolver.map(|resolver| {
                    resolver.storage.put_certificate(
                        &subject.0,
                        &subject.1,
                        &issued,
                        replaced.as_ref(),
                    )
                });
                let issuer = resolver.and_then(|resolver| resolver.on_demand_issuer.as_ref());
                let is_demanded = issuer.is_some_and(|issuer| issuer.is_on_demand(&subject.1));
                if let Some(resolver) = resolver.filter(|_| !is_demanded) {
                    let authority = &resolver.settings.ca_server;
                    self.order_store.share_certificate(&subject, &issued, authority).await;
                    if let Some(replaced) = &replaced {
                        self.order_store.share_replacement(&subject, replaced, &issued).await;
                    }
                }
                if let Some(replicator) = &mut self.replicator {
                    replicator.remove_order(&subject);
                }
                if let Some(Err(error)) = &stored {
                    tracing::error!(%error, resolver = subject.0, "the certificate is served, but cannot be stored");
                }
                if let Some((resolver, replaced)) = resolver.zip(replaced.as_ref()) {
                    resolver.ari_cache.borrow_mut().evict(replaced);
                }
                if let Some(issuer) = issuer {
                    issuer.on_issued(&subject.1, &issued);
                    // With a clock that is ahead, each new certificate is due at once. Only the
                    // state then limits the orders.
                    let is_settled = stored.is_some_and(|stored| stored.is_ok())
                        && default_renewal_time(&issued.info) > now;
                    if is_demanded && is_settled {
                        // Keep no state for completed on-demand orders: there may be 100,000 of
                        // them.
                        self.order_states.remove(&subject);
                        return self.order_store.remove(&subject).await;
                    }
                }
            }
            Err(error) => {
                order_state.order = pending_order;
                let is_same = order_state.why == error.to_string();
                order_state.record_failure(&error, now);
                let resolver = self.resolvers.iter().find(|resolver| resolver.name == subject.0);
                if let Some(resolver) = resolver.filter(|_| error.retry_after().is_none()) {
                    // The CA's directory or `caCertificates` may have changed.
                    resolver.drop_client();
                }
                if let (AcmeError::Refused { .. }, Some(resolver), true) =
                    (&error, resolver, self_check_failed)
                {
                    let wait = wait_until_reachable(
                        Rc::clone(resolver),
                        subject.clone(),
                        order_state.due_at(),
                    );
                    self.tasks.push(Box::pin(wait));
                }
                let issuer = resolver.and_then(|resolver| resolver.on_demand_issuer.as_ref());
                if let Some(issuer) = issuer.filter(|issuer| issuer.is_on_demand(&subject.1)) {
                    tracing::warn!(resolver = subject.0, "no certificate for {names}: {error}");
                    issuer.on_failed(&subject.1, &error, order_state);
                }
                // A new error is logged as a finding.
                let pause = order_state.due_at().duration_since(now).unwrap_or_default();
                if issuer.is_none() && is_same && pause >= LOG_BACKOFF_MIN {
                    let next_try = util::rfc3339::format(unix_seconds(order_state.due_at()) as i64);
                    let resolver = subject.0.as_str();
                    tracing::warn!(resolver, next_try, "still no certificate for {names}: {error}");
                }
            }
        }
        self.order_store.save(&subject, order_state).await;
    }

    /// Lets an order be retried at once, because its names now point to this proxy.
    fn record_reachable(&mut self, order_key: &OrderKey) {
        if let Some(order_state) =
            self.order_states.get_mut(order_key).filter(|order_state| order_state.is_failing())
        {
            tracing::info!(
                resolver = order_key.0,
                "{} now points to this proxy",
                order_key.1.join(", ")
            );
            order_state.skip_backoff();
        }
        let resolver = self.resolvers.iter().find(|resolver| resolver.name == order_key.0);
        if let Some(issuer) = resolver.and_then(|resolver| resolver.on_demand_issuer.as_ref()) {
            order_key.1.iter().for_each(|name| issuer.on_demand_cache.clear_denial(name));
        }
    }
}

/// Waits for updates from other nodes. Never completes without a cluster.
async fn next_cluster_updates(
    replicator: &mut Option<CertificateReplicator>,
) -> Vec<ClusterUpdate> {
    match replicator {
        Some(replicator) => replicator.next_updates().await,
        None => std::future::pending().await,
    }
}

/// How long orders wait at startup for certificates from other nodes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// A repeated identical failure is logged once the backoff reaches this length.
const LOG_BACKOFF_MIN: Duration = Duration::from_secs(60);
/// Scan interval when nothing is due, followed by the minimum interval.
const SCAN_INTERVAL: Duration = Duration::from_secs(60 * 60);
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(100);
