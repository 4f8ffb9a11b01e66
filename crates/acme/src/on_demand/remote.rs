//! Certificates on demand at a data node. Control nodes ask the application, order and renew; this node keeps what it
//! got, so that known names work while no control node answers.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use storage::BoxFuture;
use tls::Demanded;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::desk::Wish;
use super::refusal::{Refusal, Why};
use super::{Desk, Desks, orderable};
use crate::storage::{Disk, Spot, hexadecimal};

/// The desks of a data node, by resolver.
pub struct RemoteDesks {
    folder: PathBuf,
    ask: AskControl,
    desks: RwLock<HashMap<String, Arc<Desk>>>,
    runtime: Handle,
}

/// Asks a control node; `None`: it has nothing for that, or none answers.
pub type AskControl = Arc<dyn Fn(String) -> BoxFuture<'static, Option<Bytes>> + Send + Sync>;

/// What gets the certificates of one desk.
struct Errands {
    ask: AskControl,
    /// In hexadecimal.
    resolver: String,
    places: Semaphore,
}

impl RemoteDesks {
    /// Keeps certificates in a folder. Must be called on a runtime.
    #[must_use]
    pub fn new(folder: PathBuf, ask: AskControl) -> Self {
        Self { folder, ask, desks: RwLock::default(), runtime: Handle::current() }
    }

    /// Takes the names of the resolvers that have certificates on demand.
    pub fn set(&self, resolvers: &[String]) {
        let mut desks = self.desks.write().unwrap_or_else(PoisonError::into_inner);
        desks.retain(|name, _| resolvers.contains(name));
        for name in resolvers {
            desks.entry(name.clone()).or_insert_with(|| self.open(name));
        }
    }

    fn open(&self, resolver: &str) -> Arc<Desk> {
        let resolver = hexadecimal(resolver.as_bytes());
        let disk = Arc::new(Disk::open(&self.folder.join(&resolver)));
        let (desk, wishes) = Desk::new(disk, WAIT);
        let (ask, places) = (Arc::clone(&self.ask), Semaphore::new(AT_ONCE_MAX));
        let errands = Arc::new(Errands { ask, resolver, places });
        self.runtime.spawn(errands.run(Arc::downgrade(&desk), wishes));
        desk
    }

    fn desk(&self, resolver: &str, server_name: &str) -> Option<(Arc<Desk>, String)> {
        let desks = self.desks.read().unwrap_or_else(PoisonError::into_inner);
        Some((Arc::clone(desks.get(resolver)?), orderable(server_name)?))
    }
}

impl tls::OnDemand for RemoteDesks {
    fn is_needed(&self) -> bool {
        !self.desks.read().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    fn find(&self, resolver: &str, server_name: &str, client: IpAddr) -> Demanded {
        let found = self.desk(resolver, server_name);
        found.map_or(Demanded::Usual, |(desk, name)| desk.find(&name, client))
    }

    fn find_now(&self, resolver: &str, server_name: &str) -> Demanded {
        let found = self.desk(resolver, server_name);
        found.map_or(Demanded::Usual, |(desk, name)| desk.find_now(&name))
    }
}

impl Errands {
    /// Serves a desk for as long as there is one.
    async fn run(self: Arc<Self>, desk: Weak<Desk>, mut wishes: mpsc::UnboundedReceiver<Wish>) {
        loop {
            tokio::select! {
                wish = wishes.recv() => {
                    let (Some(wish), Some(desk)) = (wish, desk.upgrade()) else { return };
                    if let Wish::Client(name) = wish {
                        let errands = Arc::clone(&self);
                        tokio::spawn(async move { errands.answer(&desk, &name).await });
                    }
                }
                () = sleep(CARE_PAUSE) => {
                    let Some(desk) = desk.upgrade() else { return };
                    self.care(&desk).await;
                }
            }
        }
    }

    /// Gets the certificate for those who wait for a name.
    async fn answer(&self, desk: &Arc<Desk>, name: &str) {
        if desk.give_stored(name).await || desk.is_refused(name) {
            return;
        }
        let Ok(_place) = self.places.acquire().await else { return };
        if !desk.is_awaited(name) {
            return;
        }
        self.fetch(desk, name).await;
        if !desk.give_stored(name).await {
            // The control node remembers why, and for how long.
            desk.refuse(name, Refusal::new(Why::Silence));
        }
    }

    async fn fetch(&self, desk: &Desk, name: &str) {
        let found = (self.ask)(format!("{}/{name}", self.resolver)).await;
        let (disk, spot) = (Arc::clone(&desk.disk), Spot::of(name));
        let take = move || found.and_then(|bytes| disk.take(&spot, &bytes));
        let _ = spawn_blocking(take).await;
    }

    /// Gets the successors of certificates that should have one by now.
    async fn care(&self, desk: &Arc<Desk>) {
        let disk = Arc::clone(&desk.disk);
        let due = spawn_blocking(move || {
            disk.index.refresh();
            disk.remove_ended();
            if let Err(error) = disk.index.write() {
                tracing::debug!(%error, "the index of certificates is made anew after a restart");
            }
            disk.due()
        });
        for (_, issued) in due.await.unwrap_or_default() {
            for name in &issued.facts.names {
                self.fetch(desk, name).await;
                desk.give_stored(name).await;
            }
        }
    }
}

impl Desks {
    /// Answers a data node with the certificate for a name, as soon as there is one.
    pub async fn hand_out(&self, question: &str) -> Option<Vec<u8>> {
        let (resolver, name) = question.split_once('/')?;
        let (_, desk) =
            self.all().into_iter().find(|(own, _)| hexadecimal(own.as_bytes()) == resolver)?;
        let name = orderable(name)?;
        // The data node has given its clients their places: here each name has one of its own.
        let [client, ..] = Spot::of(&name).halves();
        match desk.find(&name, Ipv6Addr::from(client).into()) {
            Demanded::Certificate(_) => {}
            Demanded::Later(later) => _ = later.await?,
            Demanded::Usual | Demanded::Refused => return None,
        }
        spawn_blocking(move || desk.disk.copy(&name)).await.ok().flatten()
    }
}

/// Control nodes let nobody wait for longer.
const WAIT: Duration = Duration::from_secs(60);
/// Questions at a time. Each has a connection, and control nodes have better things to do.
const AT_ONCE_MAX: usize = 16;
const CARE_PAUSE: Duration = Duration::from_secs(60 * 60);
