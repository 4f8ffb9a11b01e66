//! A certificate resolver: its account, its certificates, and the orders that are due.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use config::stable_encoding::StableEncode;
use config::static_config::Acme;
use control::ControlPlaneState;
use exchange::AcmeHttpChallenges;
use tokio::sync::{Mutex, Notify};
use util::unix_seconds;

use crate::account_contact::AccountContact;
use crate::account_key::{AccountKey, base64url_encode};
use crate::acme_client::{AcmeClient, AcmeError};
use crate::challenge_solvers::{ChallengeSolver, TlsAlpnCertificates};
use crate::cluster_handles::CertReplicationHandles;
use crate::environment;
use crate::on_demand::{DomainPreflight, OnDemandIssuer};
use crate::order_store::OrderKey;
use crate::renewal_info::RenewalInfoCache;
use crate::required_domains::{self, RequestedDomains};
use crate::schedule::{OrderState, PendingOrder, ari_renewal_time, default_renewal_time};
use crate::storage::{AcmeStorage, IssuedCertificate, StoredAccount, host_and_port};
use crate::x509_and_csr::{ChainInfo, CoveredNames};

/// A certificate resolver.
pub(crate) struct CertificateResolver {
    pub(crate) name: String,
    pub(crate) settings: Acme,
    pub(crate) storage: Rc<AcmeStorage>,
    pub(crate) solver: Result<ChallengeSolver, String>,
    /// The ACME client, created by the first order. Creation is retried after a failure.
    pub(crate) client: Mutex<Option<Rc<AcmeClient>>>,
    /// `None` if the settings have an email address.
    contact: Option<AccountContact>,
    pub(crate) thumbprint: RefCell<Option<Arc<str>>>,
    pub(crate) ari_cache: RefCell<RenewalInfoCache>,
    pub(crate) is_polling_ari: Cell<bool>,
    /// The certificates of other resolvers that do not prevent an order.
    pub(crate) ignored_certificates: RefCell<Vec<ChainInfo>>,
    /// The account that the nodes share. It outranks one that is read from the storage later.
    pub(crate) cluster_account: RefCell<Option<StoredAccount>>,
    /// Whether the CA no longer knows the stored account.
    pub(crate) has_lost_account: Cell<bool>,
    /// The on-demand issuer, if on-demand TLS is enabled.
    pub(crate) on_demand_issuer: Option<Rc<OnDemandIssuer>>,
    /// A hash of the settings. When it changes, failed orders are retried immediately.
    settings_hash: String,
}

/// The outcome of an order attempt.
pub(crate) struct OrderAttempt {
    pub(crate) order_key: OrderKey,
    pub(crate) pending_order: Option<PendingOrder>,
    pub(crate) outcome: Result<IssuedCertificate, AcmeError>,
    pub(crate) replaces: Option<IssuedCertificate>,
    /// Whether the HTTP-01 self-check failed.
    pub(crate) self_check_failed: bool,
}

/// The result of a finished background task.
pub(crate) enum TaskOutcome {
    /// The task needs no follow-up.
    Nothing,
    /// A certificate already exists.
    NotNeeded(OrderKey),
    Attempt(Box<OrderAttempt>),
    /// Domains that failed validation now point here.
    Reachable(OrderKey),
}

/// A certificate and the time to order it.
pub(crate) struct DueOrder {
    pub(crate) names: Vec<String>,
    pub(crate) due_at: SystemTime,
    /// The certificate being renewed.
    pub(crate) replaces: Option<IssuedCertificate>,
}

impl CertificateResolver {
    pub(crate) fn new(
        name: &str,
        settings: &Acme,
        storage: Rc<AcmeStorage>,
        data_dir: &Path,
        http: &Arc<AcmeHttpChallenges>,
        alpn_certificates: &Rc<TlsAlpnCertificates>,
    ) -> Self {
        if settings.dns_challenge.as_ref().is_some_and(|it| it.dashboard_values.is_some()) {
            // If this fails, storing the account reports the error.
            let _ = Path::new(&settings.storage).parent().map(system::create_private_directory);
        }
        let key = storage.account(name).and_then(|account| account.key());
        let mut solver = ChallengeSolver::new(settings, http, alpn_certificates);
        if let Ok(ChallengeSolver::Dns(dns)) = &mut solver {
            dns.enable_journal(data_dir, name);
        }
        Self {
            name: name.to_owned(),
            settings: settings.clone(),
            storage,
            solver,
            client: Mutex::default(),
            contact: (!settings.has_contact()).then(|| AccountContact::new(data_dir)),
            thumbprint: RefCell::new(key.map(|key| key.thumbprint().into())),
            ari_cache: RefCell::default(),
            is_polling_ari: Cell::new(false),
            ignored_certificates: RefCell::default(),
            cluster_account: RefCell::default(),
            has_lost_account: Cell::new(false),
            on_demand_issuer: None,
            settings_hash: base64url_encode(digest(&SHA256, settings.stable_encode().as_bytes())),
        }
    }

    /// Enables on-demand TLS if it is configured. `changed` is notified when an order is queued.
    pub(crate) fn with_on_demand(
        mut self,
        preflight: impl FnOnce() -> DomainPreflight,
        cluster: Option<&CertReplicationHandles>,
        changed: &Rc<Notify>,
    ) -> Self {
        if let Some((settings, disk)) = self.settings.on_demand.as_ref().zip(self.storage.files()) {
            let preflight = match &self.solver {
                _ if self.settings.dns_challenge.is_some() => None,
                Ok(ChallengeSolver::Http { http, .. }) => Some(preflight().with_http(http)),
                _ => Some(preflight()),
            };
            match OnDemandIssuer::new(&self.name, settings, disk, preflight, cluster, changed) {
                Ok(issuer) => self.on_demand_issuer = Some(issuer.into()),
                Err(problem) => self.solver = Err(problem),
            }
        }
        self
    }

    /// Returns the order state for `order_key`, adapted to the current CA and settings.
    pub(crate) fn order_state<'a>(
        &self,
        order_states: &'a mut BTreeMap<OrderKey, OrderState>,
        order_key: &OrderKey,
    ) -> &'a mut OrderState {
        let order_state =
            order_states.entry(order_key.clone()).or_insert_with(|| OrderState::new(&order_key.1));
        order_state.apply_settings(&host_and_port(&self.settings.ca_server), &self.settings_hash);
        order_state
    }

    /// Returns the certificates that this resolver must order or renew.
    pub(crate) fn due_orders(
        &self,
        state: &ControlPlaneState,
        requested: &[RequestedDomains],
        stored: &[IssuedCertificate],
        order_states: &BTreeMap<OrderKey, OrderState>,
        now: SystemTime,
    ) -> Vec<DueOrder> {
        let names: HashSet<&str> =
            requested.iter().flat_map(|it| &it.names).map(String::as_str).collect();
        // Without a `dnsChallenge`, a wildcard is from earlier settings, and few CAs renew it. It is
        // needed only for the hostnames that have no certificate of their own.
        let is_leftover = |issued: &IssuedCertificate| {
            self.settings.dns_challenge.is_none()
                && issued.info.names.iter().any(|name| name.starts_with("*."))
        };
        let mut separate = HashSet::new();
        if stored.iter().any(is_leftover) {
            let others = stored.iter().filter(|issued| !is_leftover(issued));
            separate.extend(others.flat_map(|issued| &issued.info.names).map(String::as_str));
        }
        let plain =
            names.iter().filter(|name| !name.starts_with("*.") && !separate.contains(*name));
        let parents: HashSet<&str> =
            plain.filter_map(|name| name.split_once('.')).map(|(_, parent)| parent).collect();
        let is_wanted = |name: &String| {
            let parent = name.strip_prefix("*.");
            names.contains(&**name) || parent.is_some_and(|parent| parents.contains(parent))
        };
        // Drop domains that are no longer needed: one failed validation fails the whole order.
        let renewed_names = |issued: &IssuedCertificate| {
            Vec::from_iter(issued.info.names.iter().filter(|name| is_wanted(name)).cloned())
        };
        let failing = |names: &[String]| {
            let order_state = order_states.get(&(self.name.clone(), names.to_vec()));
            order_state.is_some_and(OrderState::is_failing)
        };
        let mut covered = CoveredNames::default();
        for issued in stored {
            let (start, end) = (issued.info.not_before, issued.info.not_after);
            // One that the CA does not renew is like another resolver's certificate.
            let is_ending = is_leftover(issued)
                && failing(&renewed_names(issued))
                && !has_enough_lifetime(unix_seconds(start), unix_seconds(end), now);
            if !is_ending {
                covered.extend(&issued.info.names);
            }
        }
        let ignored = self.ignored_certificates.borrow();
        let known = stored.iter().map(|issued| &issued.info).chain(&*ignored).flat_map(|info| {
            let not_after = unix_seconds(info.not_after) as i64;
            info.names.iter().map(move |name| (not_after, name))
        });
        let known: HashSet<(i64, &String)> = known.collect();
        // Certificates of other resolvers and from files. They might no longer be renewed.
        for certificate in state.runtime.certificates.iter().flat_map(|served| served.iter()) {
            let info = certificate.info();
            let is_known =
                info.server_names.iter().all(|name| known.contains(&(info.not_after, name)));
            let is_local = control::local_ca_names::issuing_resolver(info).is_some();
            let [start, end] =
                [info.not_before, info.not_after].map(|it| it.max(0).cast_unsigned());
            if !is_known && !is_local && has_enough_lifetime(start, end, now) {
                covered.extend(&info.server_names);
            }
        }
        let missing =
            required_domains::group_uncovered(requested, |name| covered.covers(name), failing);
        let missing = missing.into_iter().map(|names| DueOrder {
            names,
            due_at: SystemTime::UNIX_EPOCH,
            replaces: None,
        });
        let authority = &self.settings.ca_server;
        let mut latest: HashMap<&String, (bool, SystemTime)> = HashMap::new();
        for issued in stored {
            for name in &issued.info.names {
                let known = latest.entry(name).or_insert((false, SystemTime::UNIX_EPOCH));
                *known = issued.precedence(authority).max(*known);
            }
        }
        let renewed = stored.iter().filter_map(|issued| {
            let names = renewed_names(issued);
            // A certificate with other domains may have superseded this one.
            let is_latest = |name: &String| latest.get(name) == Some(&issued.precedence(authority));
            if !names.iter().any(is_latest) {
                return None;
            }
            let at = match self.ari_cache.borrow().suggested_renewal(issued) {
                _ if !issued.is_from_ca(authority) => SystemTime::UNIX_EPOCH,
                Some(at) => ari_renewal_time(&issued.info, at),
                None => default_renewal_time(&issued.info),
            };
            Some(DueOrder { names, due_at: at, replaces: Some(issued.clone()) })
        });
        missing.chain(renewed).collect()
    }

    /// Adopts the cluster's account.
    pub(crate) fn adopt_account(&self, account: StoredAccount) {
        let Some(key) = account.key() else { return };
        self.cluster_account.replace(Some(account.clone()));
        if self.storage.account(&self.name).as_ref() == Some(&account) {
            return;
        }
        if let Err(error) = self.storage.put_account(&self.name, account) {
            tracing::error!(%error, resolver = self.name, "the account of the cluster cannot be stored");
        }
        *self.thumbprint.borrow_mut() = Some(key.thumbprint().into());
        self.drop_client();
    }

    /// Switches to the account that the storage has after a merge.
    pub(crate) fn follow_stored_account(&self) {
        let Some(key) = self.storage.account(&self.name).and_then(|it| it.key()) else { return };
        let thumbprint = key.thumbprint();
        if self.thumbprint.borrow().as_deref() == Some(&*thumbprint) {
            return;
        }
        let shared = self.cluster_account.borrow().clone();
        match shared {
            Some(account) => self.adopt_account(account),
            None => {
                self.thumbprint.replace(Some(thumbprint.into()));
                self.drop_client();
            }
        }
    }

    /// Makes the next order connect again. An order in flight continues with the old client.
    pub(crate) fn drop_client(&self) {
        if let Ok(mut authority) = self.client.try_lock() {
            *authority = None;
        }
    }

    /// Returns stored certificates, including all those for `names`.
    fn stored_certificates(&self, names: &[String]) -> Rc<[IssuedCertificate]> {
        match self.storage.files() {
            Some(disk) => names.iter().filter_map(|name| disk.find(name)).collect(),
            None => self.storage.certificates(&self.name),
        }
    }

    /// Returns the chains of the stored certificates that have one of these names.
    pub(crate) fn stored_chains(&self, names: &[String]) -> BTreeSet<String> {
        let stored = self.stored_certificates(names);
        let related = stored.iter().filter(|it| it.info.names.iter().any(|it| names.contains(it)));
        related.map(|it| it.chain.clone()).collect()
    }

    /// Adopts a certificate that another node obtained. Returns `true` if it is new.
    pub(crate) fn adopt_certificate(&self, names: &[String], issued: &IssuedCertificate) -> bool {
        let own = self.stored_certificates(names);
        let replaced = own.iter().find(|own| own.info.names == issued.info.names);
        let authority = &self.settings.ca_server;
        let stays = |own: &IssuedCertificate| {
            own.precedence(authority) > issued.precedence(authority) || own.chain == issued.chain
        };
        if replaced.is_some_and(stays) {
            return false;
        }
        let stored = self.storage.put_certificate(&self.name, names, issued, replaced);
        if let Err(error) = stored {
            tracing::error!(%error, resolver = self.name, "a certificate is served, but cannot be stored");
        }
        true
    }

    /// Drops the certificate with these domains, which another node replaced with one that has
    /// fewer.
    pub(crate) fn apply_replacement(&self, names: &[String], issued: &IssuedCertificate) {
        let own = self.stored_certificates(&[names, &issued.info.names].concat());
        let find = |names: &[String]| own.iter().find(|own| own.info.names == names);
        let precedence = |issued: &IssuedCertificate| issued.precedence(&self.settings.ca_server);
        // The domains may have been requested again since.
        let is_older = |own: &&IssuedCertificate| precedence(own) < precedence(issued);
        let Some(replaced) = find(names).filter(is_older) else { return };
        // The replacement may have been renewed since.
        let latest = find(&issued.info.names).filter(|own| !is_older(own)).unwrap_or(issued);
        let names = &latest.info.names;
        let stored = self.storage.put_certificate(&self.name, names, latest, Some(replaced));
        if let Err(error) = stored {
            tracing::error!(%error, resolver = self.name, "failed to remove a replaced certificate from storage");
        }
    }

    /// Returns the ACME client, and registers an account if there is none.
    pub(crate) async fn get_or_create_client(&self) -> Result<Rc<AcmeClient>, AcmeError> {
        let client = self.ensure_registered().await?;
        if let Some(contact) = &self.contact {
            contact.sync(&self.name, &client, &self.storage).await;
        }
        Ok(client)
    }

    async fn ensure_registered(&self) -> Result<Rc<AcmeClient>, AcmeError> {
        let mut known = self.client.lock().await;
        if let Some(authority) = &*known {
            return Ok(Rc::clone(authority));
        }
        let stored = self.storage.account(&self.name);
        let key = match stored.as_ref().and_then(StoredAccount::key) {
            Some(key) => key,
            None => {
                let made = environment::run_blocking(AccountKey::generate).await;
                made.map_err(AcmeError::rejected)?.map_err(AcmeError::rejected)?
            }
        };
        let thumbprint = key.thumbprint().into();
        let mut authority =
            AcmeClient::connect(&self.settings, Rc::new(key), self.storage.clock()).await?;
        let hosts = [&self.settings.ca_server, authority.new_account_url()];
        let url =
            stored.as_ref().and_then(|account| hosts.iter().find_map(|it| account.url_for_ca(it)));
        match url.filter(|_| !self.has_lost_account.get()) {
            Some(url) => authority.account_url = url.to_owned(),
            None => {
                let body = authority.register(&self.settings).await?;
                let account = StoredAccount::new(
                    &self.settings.email,
                    &authority.key,
                    &authority.account_url,
                    body,
                );
                if let Err(error) = self.storage.put_account(&self.name, account) {
                    let why = format!(
                        "the account cannot be stored in {}: {error}",
                        self.settings.storage
                    );
                    return Err(AcmeError::unavailable(why));
                }
            }
        }
        self.has_lost_account.set(false);
        *self.thumbprint.borrow_mut() = Some(thumbprint);
        let authority = Rc::new(authority);
        *known = Some(Rc::clone(&authority));
        Ok(authority)
    }

    /// Fetches the CA's directory for its date. Only a resolver with an account has used its CA.
    pub(crate) async fn confirm_clock(self: Rc<Self>) -> TaskOutcome {
        if let Some(key) = self.storage.account(&self.name).and_then(|account| account.key()) {
            let _ = AcmeClient::connect(&self.settings, Rc::new(key), self.storage.clock()).await;
        }
        TaskOutcome::Nothing
    }

    /// Returns `true` if the certificate comes from the resolver's CA under another hostname, and
    /// stores that. Early releases, like Traefik, store only the account URL.
    pub(crate) async fn detect_ca_alias(&self, issued: &IssuedCertificate) -> bool {
        let own = &self.settings.ca_server;
        if issued.is_from_ca(own) {
            return false;
        }
        let Ok(authority) = self.get_or_create_client().await else { return false };
        if !issued.is_from_ca(authority.new_account_url()) {
            return false;
        }
        let stored = self.storage.rename_ca_host(&self.name, &issued.ca_host, &host_and_port(own));
        if let Err(error) = stored {
            tracing::error!(%error, resolver = self.name, "the hostname of the CA cannot be stored");
        }
        true
    }
}

/// Returns `true` if a certificate with this validity, in Unix seconds, has enough lifetime left
/// that no other needs to be ordered.
fn has_enough_lifetime(not_before: u64, not_after: u64, now: SystemTime) -> bool {
    let (life, left) =
        (not_after.saturating_sub(not_before), not_after.saturating_sub(unix_seconds(now)));
    left > (life / 10).min(REMAINING_LIFETIME_MAX.as_secs())
}

/// Upper bound on the remaining lifetime at which a certificate from another source is replaced.
const REMAINING_LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);

#[cfg(test)]
mod tests;
