//! Nodes that share certificates and the decisions of their operators.
//!
//! Every node keeps all shared objects and merges what the others send ([`record`]). There is no election and no
//! quorum: two nodes are enough, and one that is left goes on alone. A machine without other nodes has the same
//! objects and answers the same commands.

mod command;
mod counts;
mod data;
mod discovery;
mod engine;
mod following;
mod nodes;
mod offers;
mod peers;
mod questions;
mod record;
mod revision;
mod server;
mod shared;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use storage::store::{Condition, Error, Folder, Store};
use tls::Seals;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

pub use self::counts::{Count, Counts};
pub use self::data::{FORMAT, version_of};
pub use self::following::Received;
pub use self::nodes::{Node, Status};
pub use self::offers::{Document, PublishedConfiguration};
pub use self::questions::{Answers, HandOut};

use self::counts::CountExchange;
use self::data::{DATA, DataNodes};
use self::discovery::Discovery;
use self::engine::Engine;
use self::following::Following;
use self::nodes::{Hello, Nodes};
use self::peers::Peers;
use self::questions::Questions;
use self::revision::RevisionFile;
use self::shared::Shared;

/// The settings of a node.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Of this node.
    pub name: String,
    pub version: String,
    /// The folder for what must outlive the program.
    pub data_dir: PathBuf,
    /// `None`: there are no other nodes.
    pub peers: Option<PeerSettings>,
    /// This is a data node.
    pub is_data: bool,
}

/// What a node needs for others.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// Host and port of every node, this one among them.
    pub addresses: Vec<String>,
    /// The URL of the store in which the nodes find each other, in the place of addresses.
    pub store: Option<String>,
    /// The first is shown, all are taken.
    pub secrets: Vec<Vec<u8>>,
    /// Where to listen: the first of these that works.
    pub listen: Vec<SocketAddr>,
}

/// This node among the others. Clones are the same.
#[derive(Clone)]
pub struct Cluster {
    shared: Shared,
    nodes: Arc<Nodes>,
    is_drained: Arc<AtomicBool>,
    tasks: Arc<Mutex<JoinSet<()>>>,
    told: CountExchange,
    questions: Arc<Questions>,
    is_data: bool,
    /// Those that this control node knows.
    data: Arc<DataNodes>,
    /// What a data node knows.
    following: Arc<Following>,
    reloads: Arc<Mutex<Option<mpsc::Sender<Reload>>>>,
}

/// Somebody wants everything to be read again, and waits for what was refused.
pub type Reload = oneshot::Sender<Result<(), String>>;

/// Why a node cannot take part.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cluster.address: cannot listen: {0}")]
    Listen(std::io::Error),
    #[error("cluster.secretFile: {0}")]
    Secret(#[from] tls::Error),
    #[error("dataDir: {0}")]
    Store(#[from] Error),
    #[error("cluster.store {0}")]
    Engine(String),
}

impl Cluster {
    /// Starts to take part. Ends with the runtime. `is_drained` is set while an operator wants no requests here.
    pub async fn start(
        settings: Settings,
        is_drained: Arc<AtomicBool>,
    ) -> Result<Self, StartError> {
        let (pushes, pushed) = mpsc::unbounded_channel();
        let is_data = settings.is_data;
        let pushes = (settings.peers.is_some() && !is_data).then_some(pushes);
        let folder = Folder::new(&settings.data_dir);
        let file = |key| RevisionFile { folder: folder.clone(), key };
        let data = Arc::new(DataNodes::open(file("revisions/offered")).await);
        let following = Arc::new(Following::open(file("revisions/served")).await);
        let shared = Shared::open(folder, &settings.name, pushes).await?;
        let peers = settings.peers.as_ref().filter(|_| !is_data);
        let addresses = peers.map(|peers| peers.addresses.clone());
        let hello = Hello {
            id: fastrand::u64(..),
            name: settings.name.clone(),
            status: Status::Ready,
            version: settings.version.clone(),
        };
        let nodes = Arc::new(Nodes::new(hello, addresses.unwrap_or_default()));
        let cluster = Self {
            shared,
            nodes,
            is_drained,
            tasks: Arc::default(),
            told: CountExchange::default(),
            questions: Arc::default(),
            is_data,
            data,
            following,
            reloads: Arc::default(),
        };
        cluster.look_at_drain();
        cluster.spawn(cluster.clone().follow_drain());
        if let Some(peers) = settings.peers.as_ref().filter(|_| is_data) {
            let tls = tls::data_tls(&peers.secrets)?;
            cluster.spawn(following::follow(cluster.clone(), peers.addresses.clone(), tls));
        } else if let Some(peers) = settings.peers {
            let tls = tls::peer_tls(&peers.secrets)?;
            cluster.spawn(Arc::clone(&cluster.data).tick());
            let listener = listen(&peers.listen).map_err(StartError::Listen)?;
            let talks = Peers::start(&cluster, &tls.client, pushed);
            peers.addresses.iter().for_each(|address| talks.add(address));
            let mut met = match &peers.store {
                Some(store) => cluster.meet(store, &peers, &listener, &talks).await?,
                None => watch::Sender::new(true).subscribe(),
            };
            cluster.spawn(server::serve_peers(cluster.clone(), listener, tls));
            let placed = async {
                let _ = met.wait_for(|has_met| *has_met).await;
                while !cluster.nodes.is_placed() {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            if tokio::time::timeout(PLACED_TIME, placed).await.is_err() {
                let list: Vec<String> =
                    cluster.nodes.list().into_iter().map(|node| node.address).collect();
                let list = list.join(", ");
                tracing::warn!(
                    "this node does not find itself at any address of the cluster: {list}"
                );
            }
        }
        command::listen(&cluster, &settings.data_dir);
        Ok(cluster)
    }

    /// Looks for the others in a store, and lets them find this one.
    async fn meet(
        &self,
        store: &str,
        settings: &PeerSettings,
        listener: &TcpListener,
        peers: &Arc<Peers>,
    ) -> Result<watch::Receiver<bool>, StartError> {
        let engine = Engine::new(store).map_err(StartError::Engine)?;
        let listen = listener.local_addr().map_err(StartError::Listen)?;
        let address = discovery::own_address(&engine, listen).await;
        let address = address.unwrap_or_else(|| format!("{}:{}", self.name(), listen.port()));
        tracing::info!(
            "other nodes look for this one at {address}; cluster.address can say another"
        );
        peers.meet(&address);
        let seals = Seals::new(&settings.secrets)?;
        let peers = Arc::clone(peers);
        let (has_met, met) = watch::channel(false);
        let meeting = Discovery { cluster: self.clone(), engine, seals, peers, address };
        self.spawn(meeting.follow(has_met));
        Ok(met)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).spawn(task);
    }

    /// Counts limits together with the other nodes from now on.
    pub fn share(&self, counts: Arc<dyn Counts>) {
        if self.has_peers() || self.is_data {
            self.spawn(self.told.clone().follow(counts, self.name()));
        }
    }

    /// Leaves the cluster to another process, which takes part in the name of this node.
    pub fn leave(&self) {
        self.data.offers().is_retired = true;
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }

    /// The objects that all nodes have.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::new(self.shared.clone())
    }

    /// The name of this node.
    pub fn name(&self) -> String {
        self.nodes.own_name()
    }

    /// Tells whether there are other nodes.
    pub fn has_peers(&self) -> bool {
        self.nodes.has_peers()
    }

    /// How many nodes go before this one in a matter that only one shall care for. All nodes agree on it without
    /// a word, whoever is alive.
    pub fn rank(&self, matter: &str) -> usize {
        self.nodes.rank(matter)
    }

    /// The same among those that are alive: nobody waits for a node that is down.
    pub fn rank_alive(&self, matter: &str) -> usize {
        self.nodes.rank_alive(matter)
    }

    /// All nodes, as this one knows them.
    pub fn nodes(&self) -> Vec<Node> {
        let mut nodes = self.nodes.list();
        if self.is_data {
            let Some(own) = nodes.pop() else { return nodes };
            let age = self.configuration_age().map(|age| age.as_secs());
            let role = DATA.to_owned();
            let own = Node { role, leader: false, configuration_age: age, ..own };
            return self.following.nodes(own);
        }
        nodes.extend(self.data.list());
        nodes
    }

    /// Tells whether this is a data node.
    pub fn is_data(&self) -> bool {
        self.is_data
    }

    /// Returns `true` if the cluster has data nodes. Any of them may fail over to this node.
    pub fn has_data_nodes(&self) -> bool {
        self.data.has_any()
    }

    /// Returns `true` if a data node that reports no format follows this node.
    pub fn has_legacy_data_nodes(&self) -> bool {
        self.data.has_legacy()
    }

    /// Gives data nodes another configuration. The caller must keep it up to date, or withdraw it.
    pub async fn offer(&self, offer: PublishedConfiguration) {
        self.data.offer(&self.name(), offer).await;
    }

    /// Offers nothing until the next [`Self::offer`]. Data nodes keep what they have.
    pub fn withdraw_offer(&self) {
        self.data.offers().latest = None;
    }

    /// Lets a data node without a stored configuration accept one of any age.
    pub fn accept_any_revision(&self) {
        self.following.forget_revision();
    }

    /// The configuration that control nodes have for this data node.
    pub fn received(&self) -> watch::Receiver<Received> {
        self.following.received.subscribe()
    }

    /// Gets a file that the last configuration names. `None`: it does not come now.
    pub async fn file(&self, version: &str) -> Option<Bytes> {
        self.following.file(version).await
    }

    /// Gets a certificate that no configuration has. `None`: control nodes have none, or do not answer.
    pub async fn certificate(&self, path: &str) -> Option<Bytes> {
        self.following.certificate(path).await
    }

    /// Says which version is in service at this data node.
    pub fn serve(&self, version: &str) {
        self.following.serve(version);
    }

    /// How long ago a control node has said that this data node's configuration is the one; `None`: none has.
    pub fn configuration_age(&self) -> Option<Duration> {
        self.following.age()
    }

    /// Gives the wishes of a command to read everything again. Without a reader they are refused.
    pub fn reloads(&self) -> mpsc::Receiver<Reload> {
        let (sender, reloads) = mpsc::channel(1);
        *self.reloads.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        reloads
    }

    async fn reload(&self) -> Result<(), String> {
        let reader = self.reloads.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (answer, answered) = oneshot::channel();
        let nobody = || "this Ferrovia has nothing to read again".to_owned();
        reader.ok_or_else(nobody)?.send(answer).await.map_err(|_| nobody())?;
        answered.await.unwrap_or_else(|_| Err("Ferrovia is ending".to_owned()))
    }

    /// Says that this node is about to end.
    pub fn end(&self) {
        self.nodes.set_status(Status::Draining);
    }

    /// Wants a node to take no requests, or to take them again.
    async fn drain(&self, name: &str, is_drained: bool) -> Result<(), Error> {
        let key = drain_key(name);
        match is_drained {
            true => {
                let value = json!({"drained": true});
                self.store().put(&key, value, Condition::Any).await?;
            }
            false => self.store().delete(&key, Condition::Any).await?,
        }
        self.look_at_drain();
        Ok(())
    }

    fn look_at_drain(&self) {
        let is_drained = self.shared.value(&drain_key(&self.nodes.own_name())).is_some();
        let was_drained = self.is_drained.swap(is_drained, Ordering::Relaxed);
        if is_drained != was_drained {
            tracing::info!(
                "{}",
                if is_drained {
                    "drained: /ping says so to load balancers"
                } else {
                    "no longer drained"
                }
            );
        }
        self.nodes.set_status(if is_drained { Status::Drained } else { Status::Ready });
    }

    async fn follow_drain(self) {
        let mut changed = self.shared.changed();
        while changed.changed().await.is_ok() {
            self.look_at_drain();
        }
    }
}

/// Listens at the first address that works, beside a process that this one takes over from.
fn listen(addresses: &[SocketAddr]) -> std::io::Result<TcpListener> {
    let mut last = std::io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        let listen = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            system::take_both_families(&socket, *address)?;
            socket.set_reuseaddr(true)?;
            socket.set_reuseport(system::SHARES_PORTS_SAFELY)?;
            socket.bind(*address)?;
            socket.listen(128)
        };
        match listen() {
            Ok(listener) => return Ok(listener),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn drain_key(name: &str) -> String {
    format!("nodes/{}", name.replace('/', "-"))
}

const PLACED_TIME: Duration = Duration::from_secs(2);
/// The socket for commands, in the data folder.
pub const SOCKET: &str = "ferrovia.sock";
