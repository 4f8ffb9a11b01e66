//! Orders that go on after a restart.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use aws_lc_rs::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::json;
use storage::store::{Condition, Folder, Store};

use crate::key::encode;
use crate::readiness;
use crate::schedule::{Plan, seconds};
use crate::sharing::{ClusterLinks, SharedCertificate};
use crate::storage::{Account, Issued};

/// A resolver and the names of a certificate.
pub(crate) type Subject = (String, Vec<String>);

/// Plans in the folder for what must outlive the process, or where all nodes of a cluster have them.
pub(crate) struct Records {
    store: Arc<dyn Store>,
    /// Of this node alone.
    own: Folder,
    /// The resolvers whose plans are there: those with so many certificates that nodes share none of them in memory.
    local: BTreeSet<String>,
    cluster: Option<ClusterLinks>,
    has_failed: Cell<bool>,
}

impl Records {
    pub(crate) fn new(data_dir: &Path, cluster: Option<&ClusterLinks>) -> Self {
        let own = Folder::new(data_dir);
        let store: Arc<dyn Store> = match cluster {
            Some(links) => Arc::clone(&links.store),
            None => Arc::new(own.clone()),
        };
        let (local, has_failed) = (BTreeSet::new(), Cell::new(false));
        Self { store, own, local, cluster: cluster.cloned(), has_failed }
    }

    /// Keeps the plans of these resolvers to this node.
    pub(crate) fn keeping(mut self, local: impl Iterator<Item = String>) -> Self {
        self.local = local.collect();
        self
    }

    fn store_of(&self, (resolver, _): &Subject) -> &dyn Store {
        if self.local.contains(resolver) { &self.own } else { &*self.store }
    }

    /// Gives other nodes an account. One that they have already counts for all.
    pub(crate) async fn share_account(&self, resolver: &str, account: Option<Account>) {
        let Some(account) = account.filter(|_| self.cluster.is_some()) else { return };
        let created = seconds(SystemTime::now());
        let value = json!({"created": created, "account": account});
        let key = format!("accounts/{resolver}");
        let _ = self.store.put(&key, value, Condition::Absent).await;
    }

    /// Waits until all nodes can answer for an account.
    pub(crate) async fn await_account(&self, thumbprint: &str) {
        if let Some(links) = &self.cluster {
            readiness::wait(links, |ready| ready.accounts.contains(thumbprint)).await;
        }
    }

    /// Gives other nodes a certificate, unless they have one that goes before it at this authority.
    pub(crate) async fn share_certificate(
        &self,
        subject: &Subject,
        issued: &Issued,
        authority: &str,
    ) {
        if self.cluster.is_none() {
            return;
        }
        let key = certificate_key(subject);
        let known = self.store.get(&key).await.ok().flatten();
        let known = known.and_then(|known| SharedCertificate::deserialize(known.value).ok());
        let mut shared = SharedCertificate::new(&subject.1, issued);
        if let Some(known) = known {
            shared.replace(&known);
            let stays = |known: Issued| known.precedence(authority) > issued.precedence(authority);
            if known.chain == issued.chain || known.issued().is_some_and(stays) {
                return;
            }
        }
        if let Err(error) = self.store.put(&key, json!(shared), Condition::Any).await {
            tracing::error!(%error, "other nodes do not get a certificate");
        }
    }

    /// Tells other nodes that a certificate has taken the place of one with more names, which they would serve until
    /// it ends. An object that is deleted would come back from a node that was away.
    pub(crate) async fn share_replacement(
        &self,
        (resolver, wanted): &Subject,
        replaced: &Issued,
        issued: &Issued,
    ) {
        let names = &replaced.facts.names;
        // An authority may give other names than those that were wanted.
        if self.cluster.is_none() || names == wanted || *names == issued.facts.names {
            return;
        }
        let key = certificate_key(&(resolver.clone(), names.clone()));
        let mut known = BTreeMap::from([(key, SharedCertificate::new(names, replaced))]);
        // Another object has it if its names were wanted in another order.
        let prefix = format!("{CERTIFICATES}{resolver}/");
        for object in self.store.list(&prefix).await.unwrap_or_default() {
            let Ok(shared) = SharedCertificate::deserialize(&object.value) else { continue };
            if shared.facts().is_some_and(|facts| facts.names == *names) {
                known.insert(object.key, shared);
            }
        }
        for (key, known) in known {
            let replacement = json!(known.replaced_by(issued));
            if let Err(error) = self.store.put(&key, replacement, Condition::Any).await {
                tracing::error!(%error, "other nodes keep a certificate that was replaced");
            }
        }
    }

    pub(crate) async fn read(&self) -> BTreeMap<Subject, Plan> {
        let mut objects = self.store.list(PREFIX).await.unwrap_or_default();
        if self.cluster.is_some() && !self.local.is_empty() {
            objects.extend(self.own.list(PREFIX).await.unwrap_or_default());
        }
        let objects = objects.into_iter();
        let plans = objects.filter_map(|object| {
            let resolver = object.key.strip_prefix(PREFIX)?.split('/').next()?.to_owned();
            let plan: Plan = serde_json::from_value(object.value).ok()?;
            Some(((resolver, plan.names.clone()), plan))
        });
        plans.collect()
    }

    /// Forgets an order. What cannot be deleted is read after a restart, and forgotten again.
    pub(crate) async fn remove(&self, subject: &Subject) {
        let _ = self.store_of(subject).delete(&key(subject), Condition::Any).await;
    }

    pub(crate) async fn write(&self, subject: &Subject, plan: &Plan) {
        let key = key(subject);
        let mut value = serde_json::to_value(plan).unwrap_or_default();
        if let Some(links) = &self.cluster {
            value["node"] = links.node.as_str().into();
        }
        if let Err(error) = self.store_of(subject).put(&key, value, Condition::Any).await
            && !self.has_failed.replace(true)
        {
            tracing::warn!(%error, "orders of certificates begin anew after a restart; set dataDir");
        }
    }
}

fn key((resolver, names): &Subject) -> String {
    let hash = encode(&digest(&SHA256, names.join(" ").as_bytes()).as_ref()[..12]);
    format!("{PREFIX}{resolver}/{hash}")
}

fn certificate_key(subject: &Subject) -> String {
    key(subject).replacen(PREFIX, CERTIFICATES, 1)
}

const PREFIX: &str = "orders/";
const CERTIFICATES: &str = "certificates/";
