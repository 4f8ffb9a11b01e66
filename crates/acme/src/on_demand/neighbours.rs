//! Certificates on demand on several nodes: each has all files, and one orders.
//!
//! A hundred thousand certificates are too many for the objects that nodes keep in memory. So nodes tell each other only
//! what has just happened, in a few places that are written again and again, and fetch the files that they lack.

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use storage::store::Condition;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::Desk;
use crate::schedule::seconds;
use crate::sharing::ClusterLinks;
use crate::storage::{Disk, Spot, hexadecimal};

/// The other nodes, as one resolver sees them.
pub(crate) struct Neighbours {
    links: ClusterLinks,
    resolver: String,
    /// The place of the next news.
    place: Cell<u8>,
}

/// What has happened at another node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct News {
    pub(crate) resolver: String,
    node: String,
    /// Unix seconds.
    time: u64,
    pub(super) what: What,
    pub(crate) names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum What {
    /// One certificate for these names is wanted.
    Wanted,
    /// There is one.
    Issued,
    /// An operator wants them forgotten.
    Forgotten,
}

impl News {
    /// Reads what another node has told; `None`: it is this node's own, or long ago.
    pub(crate) fn read(value: &Value, own_node: &str) -> Option<Self> {
        let news = Self::deserialize(value).ok()?;
        let age = seconds(SystemTime::now()).abs_diff(news.time);
        (news.node != own_node && age < NEWS_TIME).then_some(news)
    }
}

impl News {
    /// Tells whether a certificate has come.
    pub(crate) fn is_of_certificate(&self) -> bool {
        self.what == What::Issued
    }
}

impl Neighbours {
    pub(crate) fn new(links: &ClusterLinks, resolver: &str) -> Self {
        Self { links: links.clone(), resolver: resolver.to_owned(), place: Cell::new(0) }
    }

    /// Tells the others what has happened here.
    pub(super) fn tell(&self, what: What, names: &[String]) {
        let place = self.place.get();
        self.place.set(place.wrapping_add(1));
        let news = News {
            resolver: self.resolver.clone(),
            node: self.links.node.clone(),
            time: seconds(SystemTime::now()),
            what,
            names: names.to_vec(),
        };
        let node = self.links.node.replace('/', "-");
        let key = format!("{NEWS}{}-{node}/{place}", hexadecimal(self.resolver.as_bytes()));
        let put = self.links.store.put(&key, json!(news), Condition::Any);
        tokio::spawn(async move {
            if let Err(error) = put.await {
                tracing::error!(%error, "other nodes do not hear of a certificate");
            }
        });
    }

    /// Tells whether this node is the one that cares for a certificate with these names.
    pub(super) fn is_first(&self, names: &[String]) -> bool {
        (self.links.rank_alive)(&names.join(" ")) == 0
    }

    /// Gets the certificate for a name, if another node has one that is newer.
    pub(super) async fn fetch(&self, disk: &Arc<Disk>, spot: Spot) {
        let mut next = Some(spot);
        // A further name leads to the main one.
        for _ in 0..2 {
            let Some(spot) = next.take() else { return };
            let path = format!("{}/{}", hexadecimal(self.resolver.as_bytes()), spot.hash());
            let found = timeout(PATIENCE, (self.links.ask)(path)).await.unwrap_or_default();
            let disk = Arc::clone(disk);
            let taken = spawn_blocking(move || {
                let taken = found.into_iter().filter_map(|bytes| disk.take(&spot, &bytes));
                taken.flatten().last()
            });
            next = taken.await.ok().flatten();
        }
    }

    /// Gets everything that others have and this node lacks.
    pub(super) async fn catch_up(&self, disk: &Arc<Disk>) {
        let path = format!("{}/{INDEX}", hexadecimal(self.resolver.as_bytes()));
        for index in (self.links.ask)(path).await {
            for spot in disk.index.lacks(&index) {
                self.fetch(disk, spot).await;
            }
        }
    }
}

/// Answers a question of another node.
pub(super) fn answer(desks: &HashMap<String, Arc<Desk>>, path: &str) -> Option<Vec<u8>> {
    let (resolver, what) = path.split_once('/')?;
    let (_, desk) = desks.iter().find(|(name, _)| hexadecimal(name.as_bytes()) == resolver)?;
    match what {
        INDEX => Some(desk.disk.index.bytes()),
        hash => desk.disk.bytes(&Spot::of_hash(hash)?),
    }
}

const NEWS: &str = "demands/";
const INDEX: &str = "index";
/// News that are older are in the index of other nodes.
const NEWS_TIME: u64 = 10 * 60;
/// Somebody may wait for it.
const PATIENCE: Duration = Duration::from_secs(2);
