//! The DNS providers of the Settings page. Each becomes a certificate resolver of the static
//! configuration, so that all other code treats it like a configured one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::static_config::{
    Acme, CertificateResolver, DnsChallenge, DnsPropagation, StaticConfiguration,
};
use control::ControlPlaneState;
use serde_json::{Value, json};
use settings::{Entry, EntryKind, Section, SettingsStore};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::dns::DnsSolver;
use crate::dns::provider_forms::{CA_RESOLVER, CA_SERVER, FORMS, PROPAGATION, RESOLVERS};
use crate::required_domains;
use crate::storage::host_and_port;

/// The settings section for DNS providers.
pub struct DnsProviderSection {
    pub store: SettingsStore,
    pub state: watch::Receiver<Arc<ControlPlaneState>>,
}

/// Makes the dashboard's resolvers in a configuration match the store. Returns `true` if that
/// changes it.
pub fn sync_dashboard_resolvers(
    configuration: &mut StaticConfiguration,
    store: &SettingsStore,
) -> bool {
    replace_resolvers(configuration, &store.list(SECTION))
}

/// Adds the dashboard's resolvers from `dataDir` if it is readable, for commands.
pub fn load_dashboard_resolvers(configuration: &mut StaticConfiguration) {
    if let Ok(entries) = SettingsStore::read_from_disk(&data_dir(configuration), SECTION) {
        replace_resolvers(configuration, &entries);
    }
}

impl DnsProviderSection {
    /// Returns the active resolver of an entry, and the routers that request certificates from it.
    fn find_active(&self, name: &str) -> Option<(Acme, Vec<String>)> {
        let state = Arc::clone(&self.state.borrow());
        let resolver = state.static_configuration.certificates_resolvers.get(name);
        let acme = resolver.filter(|it| it.is_from_dashboard())?.acme.clone()?;
        let requests = required_domains::for_resolver(&state.runtime, name, &acme).into_iter();
        let mut users = Vec::from_iter(requests.flatten().map(|it| it.requester));
        users.dedup();
        Some((acme, users))
    }
}

impl Section for DnsProviderSection {
    fn id(&self) -> &'static str {
        SECTION
    }

    fn kinds(&self) -> &'static [EntryKind] {
        FORMS
    }

    fn validate(&self, entry: &Entry) -> Result<(), String> {
        let configuration = Arc::clone(&self.state.borrow().static_configuration);
        let existing = configuration.certificates_resolvers.get(&entry.name);
        if existing.is_some_and(|it| !it.is_from_dashboard()) {
            return Err(NAME_IN_USE.to_owned());
        }
        let source = entry.value(CA_RESOLVER);
        if !source.is_empty() && configuration.configured_acme_resolvers().all(|it| it.0 != source)
        {
            return Err(format!("the static configuration has no ACME resolver {source:?}"));
        }
        DnsSolver::new(&build_challenge(entry)).map(drop)
    }

    fn validate_removal(&self, name: &str) -> Result<(), String> {
        match self.find_active(name).and_then(|(_, users)| users.into_iter().next()) {
            Some(user) => {
                Err(format!("{user} gets its certificate from {name:?}: change it first"))
            }
            None => Ok(()),
        }
    }

    fn wait_until_applied(&self) {
        let mut state = self.state.clone();
        let applied = state.wait_for(|state| {
            let mut active = StaticConfiguration::clone(&state.static_configuration);
            !sync_dashboard_resolvers(&mut active, &self.store)
        });
        Handle::current().block_on(async {
            let _ = tokio::time::timeout(APPLY_TIMEOUT, applied).await;
        });
    }

    fn status(&self, entry: &Entry) -> Value {
        let error = self.validate(entry).err().map(|it| entry.redact(FORMS, &it));
        let active = self.find_active(&entry.name);
        let (ca, routers) = active.map(|it| (host_and_port(&it.0.ca_server), it.1.len())).unzip();
        json!({"ca": ca, "routers": routers, "error": error})
    }
}

/// A configured resolver keeps its name. An invalid entry still serves its stored certificates.
fn replace_resolvers(configuration: &mut StaticConfiguration, entries: &[Entry]) -> bool {
    let mut resolvers = configuration.certificates_resolvers.clone();
    resolvers.retain(|_, it| !it.is_from_dashboard());
    for entry in entries {
        let acme = Some(build_acme(configuration, entry));
        resolvers
            .entry(entry.name.clone())
            .or_insert(CertificateResolver { acme, ..CertificateResolver::default() });
    }
    let has_changed = resolvers != configuration.certificates_resolvers;
    configuration.certificates_resolvers = resolvers;
    has_changed
}

fn build_acme(configuration: &StaticConfiguration, entry: &Entry) -> Acme {
    let configured = || configuration.configured_acme_resolvers();
    let source = configured().find(|it| it.0 == entry.value(CA_RESOLVER)).or(configured().next());
    let default = || Acme { key_type: "EC256".to_owned(), ..Acme::default() };
    let mut base = source.map_or_else(default, |it| it.1.clone());
    if let Some(ca_server) = entry.values.get(CA_SERVER).filter(|it| **it != base.ca_server) {
        // The account binding and the profile belong to the other CA.
        base = Acme {
            ca_server: ca_server.clone(),
            ca_server_name: String::new(),
            ca_system_cert_pool: true,
            eab: None,
            profile: String::new(),
            ..base
        };
    }
    Acme {
        storage: data_dir(configuration).join(DASHBOARD_STORAGE).display().to_string(),
        dns_challenge: Some(build_challenge(entry)),
        http_challenge: None,
        tls_challenge: None,
        on_demand: None,
        ..base
    }
}

fn build_challenge(entry: &Entry) -> DnsChallenge {
    let resolvers = entry.value(RESOLVERS).split([',', ' ']).filter(|it| !it.is_empty());
    let values = entry.values.iter().map(|(key, value)| (key.clone(), value.as_str().into()));
    let is_recursive = entry.value(PROPAGATION) == RESOLVERS;
    DnsChallenge {
        provider: entry.kind.clone(),
        resolvers: resolvers.map(str::to_owned).collect(),
        propagation: Some(DnsPropagation {
            disable_ans_checks: is_recursive,
            require_all_rns: is_recursive,
            ..DnsPropagation::default()
        }),
        dashboard_values: Some(values.collect()),
        ..DnsChallenge::default()
    }
}

pub(crate) fn data_dir(configuration: &StaticConfiguration) -> PathBuf {
    configuration.effective_data_dir(std::env::var("STATE_DIRECTORY").ok().as_deref())
}

/// The accounts and certificates of these resolvers, relative to `dataDir`.
pub const DASHBOARD_STORAGE: &str = "settings/acme.json";
const SECTION: &str = "dns-providers";
const NAME_IN_USE: &str = "a resolver of the static configuration has this name";
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
