//! The entries of `cluster.peers`, and the addresses behind their hostnames.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt, join_all};
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::kubernetes_seeds::ServiceLookup;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Seed {
    /// `host:port`, as configured.
    pub(crate) entry: String,
    /// The last successful lookup, sorted.
    pub(crate) resolved: Vec<SocketAddr>,
    /// Whether the hostname has ever had several addresses of one family. Otherwise it is one node.
    pub(crate) is_group: bool,
    has_lookup_ended: bool,
}

impl Seed {
    pub(crate) fn new(entry: &str) -> Self {
        Self { entry: entry.to_owned(), ..Self::default() }
    }

    /// Records a lookup. A failed one has no addresses, and keeps the previous ones.
    pub(crate) fn record_lookup(&mut self, mut found: Vec<SocketAddr>) {
        self.has_lookup_ended = true;
        found.sort();
        found.dedup();
        found.truncate(ADDRESSES_MAX);
        self.is_group |= found.windows(2).any(|pair| pair[0].is_ipv4() == pair[1].is_ipv4());
        if !found.is_empty() {
            self.resolved = found;
        }
    }

    /// Returns an address for each node.
    pub(crate) fn addresses(&self) -> Vec<String> {
        match self.is_group {
            true => self.resolved.iter().map(ToString::to_string).collect(),
            false => vec![self.entry.clone()],
        }
    }
}

#[derive(Default)]
pub(crate) struct PeerSeeds {
    seeds: watch::Sender<Vec<Seed>>,
}

impl PeerSeeds {
    pub(crate) fn set_entries(&self, entries: &[String]) {
        self.seeds.send_modify(|seeds| {
            let known = |entry: &String| seeds.iter().find(|it| it.entry == *entry).cloned();
            *seeds = entries.iter().map(|it| known(it).unwrap_or_else(|| Seed::new(it))).collect();
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<Seed>> {
        self.seeds.subscribe()
    }

    /// Returns an address for each node.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.seeds.borrow().iter().flat_map(Seed::addresses).collect()
    }

    /// Returns the addresses in turn, from a random one, and follows their changes.
    pub(crate) fn cycle(&self) -> impl Iterator<Item = String> {
        (usize::from(fastrand::u16(..))..).map_while(|turn| {
            let mut addresses = self.addresses();
            Some(addresses.swap_remove(turn.checked_rem(addresses.len())?))
        })
    }

    /// Waits until an address is no longer among the seeds.
    pub(crate) async fn wait_for_removal(&self, address: &str) {
        let has_it = |seed: &Seed| seed.addresses().iter().any(|it| it == address);
        let _ = self.subscribe().wait_for(|seeds| !seeds.iter().any(has_it)).await;
    }

    /// Waits briefly for the first lookup of each entry.
    pub(crate) async fn wait_for_lookups(&self) {
        let have_ended = |seeds: &Vec<Seed>| seeds.iter().all(|seed| seed.has_lookup_ended);
        let _ = timeout(LOOKUP_INTERVAL, self.subscribe().wait_for(have_ended)).await;
    }

    /// Repeats the lookups for the life of the process.
    pub(crate) async fn run(self: Arc<Self>) {
        let entries_of = |seeds: &[Seed]| Vec::from_iter(seeds.iter().map(|it| it.entry.clone()));
        let mut changes = self.subscribe();
        loop {
            let entries = entries_of(&changes.borrow());
            let lookups = async {
                join_all(entries.iter().map(|entry| self.follow_entry(entry))).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = lookups => {}
                _ = changes.wait_for(|seeds| entries_of(seeds) != entries) => {}
            }
        }
    }

    /// Has no timeout, because an abandoned lookup would keep its thread.
    async fn follow_entry(&self, entry: &str) {
        let service = ServiceLookup::new(entry);
        let record = |found: Vec<SocketAddr>, is_from_api: bool| {
            self.seeds.send_if_modified(|seeds| {
                let before = seeds.clone();
                for seed in seeds.iter_mut().filter(|seed| seed.entry == entry) {
                    seed.record_lookup(found.clone());
                    // Even a single pod cannot be reached by a name that does not resolve.
                    seed.is_group |= is_from_api && !found.is_empty();
                }
                *seeds != before
            });
        };
        loop {
            let lookup = async { Vec::from_iter(lookup_host(entry).await.into_iter().flatten()) };
            let lookup = lookup.shared();
            if let Some(service) = &service
                && timeout(FALLBACK_DELAY, lookup.clone()).await.unwrap_or_default().is_empty()
            {
                record(service.addresses().await, true);
            }
            record(lookup.await, false);
            if entry.parse::<SocketAddr>().is_ok() {
                return;
            }
            sleep(LOOKUP_INTERVAL).await;
        }
    }
}

/// Per hostname. Further control nodes are found through their records.
const ADDRESSES_MAX: usize = 64;
/// Short enough that a starting node finds its peers although DNS is silent.
const FALLBACK_DELAY: Duration = Duration::from_millis(500);
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
