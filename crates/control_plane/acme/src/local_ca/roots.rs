//! The stored roots, and the rule that picks a resolver's active one.
//!
//! Each root, and the mark that it was exported, has a key of its own. So no merge can lose either.

use std::collections::BTreeMap;
use std::time::SystemTime;

use config::static_config::{LocalResolver, StaticConfiguration};
use replication::{ReplicatedStore, WriteError};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::watch;
use util::CompactSort;

use super::x509::{Root, sha256_hex};

/// The roots of all `local` resolvers. Clones share their state.
#[derive(Clone)]
pub struct LocalCa {
    pub(super) store: ReplicatedStore,
    pub(super) changes: watch::Sender<()>,
}

/// A root as commands and the API list it. It omits the certificate, which only an export reveals.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalRootSummary {
    pub resolver: String,
    pub fingerprint: String,
    pub common_name: String,
    pub name_constraints: Vec<String>,
    pub not_after: String,
    pub is_active: bool,
    pub is_exported: bool,
    pub is_conflicting: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum LocalCaError {
    #[error("this node has no local certificate resolver {0:?}")]
    UnknownResolver(String),
    #[error("no root has the fingerprint {0:?}; run `ferrovia ca list`")]
    UnknownRoot(String),
    #[error("the resolver has no root yet; run `ferrovia status` for the cause")]
    MissingRoot,
    #[error("failed to create a root: dataDir is not writable")]
    NoStorage,
    #[error("failed to sign a certificate: {0}")]
    Signing(#[from] rcgen::Error),
    #[error("failed to store the root: {0}")]
    Write(#[from] WriteError),
}

/// The roots of one resolver.
pub(super) struct ResolverRoots {
    /// The oldest first.
    all: Vec<Root>,
    pub(super) active: Option<Root>,
    /// The fingerprints of exported roots that are neither active nor dismissed.
    pub(super) conflicting: Vec<String>,
}

/// An operator's choice among roots, by fingerprint. This is a stored format.
#[derive(Default, Serialize, Deserialize)]
struct RootSelection {
    selected: String,
    /// The roots that were exported at that time. Any other is a new conflict.
    dismissed: Vec<String>,
}

impl LocalCa {
    pub fn new(store: ReplicatedStore) -> Self {
        let changes = watch::Sender::new(());
        let sender = changes.clone();
        store.subscribe(KEY_PREFIX, move |_| sender.send_replace(()));
        Self { store, changes }
    }

    /// Lists the roots of the configured resolvers.
    pub fn list(&self, configuration: &StaticConfiguration) -> Vec<LocalRootSummary> {
        let mut summaries = Vec::new();
        for (resolver, settings) in configuration.local_resolvers() {
            let roots = self.roots(resolver, settings, unix_now());
            let active = roots.active.map(|root| root.fingerprint);
            for root in roots.all {
                summaries.push(LocalRootSummary {
                    is_active: active.as_ref() == Some(&root.fingerprint),
                    is_exported: self.is_exported(&root),
                    is_conflicting: roots.conflicting.contains(&root.fingerprint),
                    not_after: util::rfc3339::format(root.not_after.cast_signed()),
                    resolver: root.resolver,
                    fingerprint: root.fingerprint,
                    common_name: root.common_name,
                    name_constraints: root.name_constraints,
                });
            }
        }
        summaries
    }

    /// Returns for each stored root whether an operator has exported or selected it.
    pub fn trust_by_common_name(&self) -> BTreeMap<String, bool> {
        let describe = |root: Root| {
            let is_selected = self.selection(&root.resolver).selected == root.fingerprint;
            let is_trusted = is_selected || self.is_exported(&root);
            (root.common_name, is_trusted)
        };
        self.stored_roots().map(describe).collect()
    }

    /// Returns the active root's certificate in PEM, once the root and its export are durable.
    pub async fn export(
        &self,
        configuration: &StaticConfiguration,
        resolver: &str,
    ) -> Result<String, LocalCaError> {
        let found = configuration.local_resolvers().find(|(name, _)| *name == resolver);
        let (_, settings) =
            found.ok_or_else(|| LocalCaError::UnknownResolver(resolver.to_owned()))?;
        let active = self.roots(resolver, settings, unix_now()).active;
        let root = active.ok_or(LocalCaError::MissingRoot)?;
        if !self.is_exported(&root) {
            self.store.put(&export_key(&root), json!(true)).await?;
        }
        self.store.flush().await.map_err(|error| WriteError::NotDurable(error.to_string()))?;
        Ok(root.certificate)
    }

    /// Makes a root the active one of its resolver, which ends the known conflicts.
    pub async fn select(
        &self,
        configuration: &StaticConfiguration,
        fingerprint: &str,
    ) -> Result<(), LocalCaError> {
        // Browsers and OpenSSL print fingerprints in uppercase, with colons.
        let selected = fingerprint.replace(':', "").to_ascii_lowercase();
        let roots = self.list(configuration);
        let Some(root) = roots.iter().find(|root| root.fingerprint == selected) else {
            return Err(LocalCaError::UnknownRoot(fingerprint.to_owned()));
        };
        let dismissed = roots
            .iter()
            .filter(|other| other.resolver == root.resolver && other.is_exported)
            .map(|other| other.fingerprint.clone())
            .collect();
        let selection = RootSelection { selected, dismissed };
        self.store.put(&selection_key(&root.resolver), json!(selection)).await?;
        Ok(())
    }

    /// The active root is the selected one, or else the oldest exported one, or else the oldest
    /// valid one with the configured constraints.
    pub(super) fn roots(
        &self,
        resolver: &str,
        settings: &LocalResolver,
        now: u64,
    ) -> ResolverRoots {
        let mut all: Vec<Root> =
            self.stored_roots().filter(|root| root.resolver == resolver).collect();
        // The sort is stable, and the store lists by fingerprint.
        all.compact_sort_by_key(|root| root.not_before);
        let selection = self.selection(resolver);
        let exported: Vec<&Root> = all.iter().filter(|root| self.is_exported(root)).collect();
        let constraints = settings.canonical_constraints();
        let is_suitable = |root: &&Root| {
            root.name_constraints == constraints && (root.not_before..root.not_after).contains(&now)
        };
        let active = all
            .iter()
            .find(|root| root.fingerprint == selection.selected)
            .or(exported.first().copied())
            .or_else(|| all.iter().find(is_suitable))
            .cloned();
        let conflicting = exported
            .iter()
            .map(|root| root.fingerprint.clone())
            .filter(|other| active.as_ref().is_some_and(|root| root.fingerprint != *other))
            .filter(|other| !selection.dismissed.contains(other))
            .collect();
        ResolverRoots { all, active, conflicting }
    }

    /// Creates a root unless the resolver has an active one.
    pub(super) async fn ensure_root(
        &self,
        resolver: &str,
        settings: &LocalResolver,
        now: u64,
    ) -> Result<(), LocalCaError> {
        if self.roots(resolver, settings, now).active.is_some() {
            return Ok(());
        }
        if !self.store.has_disk() {
            return Err(LocalCaError::NoStorage);
        }
        let root = Root::generate(resolver, settings.canonical_constraints(), now)?;
        let key = format!("{ROOTS_PREFIX}{}", root.fingerprint);
        self.store.put(&key, json!(root)).await?;
        tracing::info!(resolver, fingerprint = root.fingerprint.as_str(), "created a local CA");
        Ok(())
    }

    fn stored_roots(&self) -> impl Iterator<Item = Root> {
        let records = self.store.list(ROOTS_PREFIX).into_iter();
        records.filter_map(|record| Root::deserialize(&record.value).ok())
    }

    fn selection(&self, resolver: &str) -> RootSelection {
        let stored = self.store.value(&selection_key(resolver)).unwrap_or_default();
        RootSelection::deserialize(stored).unwrap_or_default()
    }

    fn is_exported(&self, root: &Root) -> bool {
        self.store.value(&export_key(root)).is_some()
    }
}

/// Returns `true` for the keys of roots and their exports, which even a restore must keep.
pub fn is_local_root_record(key: &str) -> bool {
    key.starts_with(ROOTS_PREFIX) || key.starts_with(EXPORTS_PREFIX)
}

pub(super) fn unix_now() -> u64 {
    util::unix_seconds(SystemTime::now())
}

fn export_key(root: &Root) -> String {
    format!("{EXPORTS_PREFIX}{}", root.fingerprint)
}

fn selection_key(resolver: &str) -> String {
    format!("{KEY_PREFIX}selections/{}", sha256_hex(resolver.as_bytes()))
}

/// Records of the default kind: control nodes relay them, and data nodes get none.
pub(super) const KEY_PREFIX: &str = "local-ca/";
const ROOTS_PREFIX: &str = "local-ca/roots/";
const EXPORTS_PREFIX: &str = "local-ca/exports/";
