//! Joining the cluster, catching up before serving, and leaving.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use replication::{Event, Record, Scope};
use storage::store::{DirectoryStore, StoreError};
use tls::StoreCipher;
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::{sleep, timeout};

use crate::data_node_client::{self, DataNodeClient};
use crate::data_node_enrollment::EnrollmentClient;
use crate::data_node_overrides::{OverrideCopy, OverrideSource};
use crate::data_node_sync::bridge_control_nodes;
use crate::discovery::{self, PeerDiscovery};
use crate::kv_store::KvStore;
use crate::local_storage::{self, is_override_or_ban};
use crate::member_reconciler::{self, MemberReconciler};
use crate::membership::{Membership, NodeStatus};
use crate::migrations::record_files;
use crate::migrations::snapshot_files::has_offered_snapshots;
use crate::node_http_server::PeerAcceptor;
use crate::object_store::ObjectStore;
use crate::peer_transport::ControlNodeTransport;
use crate::rate_limit_sync::CountExchange;
use crate::revisions::follower::Follower;
use crate::revisions::head::Head;
use crate::revisions::lag::LagMonitor;
use crate::revisions::peer_sync;
use crate::state_file::StateFile;
use crate::store_engine::StoreEngine;
use crate::{Cluster, NodeSettings, PeerSettings, command_socket, drain_key, node_http_server};

/// An error that prevents a node from joining the cluster.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("cluster.address: failed to listen: {0}")]
    Listen(std::io::Error),
    #[error("cluster.secretFile: {0}")]
    Secret(#[from] tls::Error),
    #[error("dataDir: {0}")]
    Store(#[from] StoreError),
    #[error("dataDir: {0}")]
    Journal(std::io::Error),
    #[error("cluster.store {0}")]
    Engine(String),
}

impl Cluster {
    /// Joins the cluster, and returns once this node has the shared state, or has waited in vain
    /// for another node. `is_drained` is set while an operator has drained this node.
    pub async fn start(
        settings: NodeSettings,
        is_drained: Arc<AtomicBool>,
    ) -> Result<Self, StartError> {
        let cluster = Self::open(&settings).await?;
        cluster.watch_drain_state(Arc::clone(&is_drained));
        if let Some(peers) = settings.peers.as_ref().filter(|_| !cluster.is_removed()) {
            cluster.spawn(Arc::clone(&cluster.membership.seeds).run());
            cluster.set_peers(&peers.addresses).await;
            if settings.is_data_node {
                cluster.follow_control_nodes(peers).await?;
                cluster.catch_up(settings.is_binary_upgrade).await;
            } else {
                cluster.spawn(cluster.clone().fence_on_removal(Arc::clone(&is_drained)));
                let members = cluster.join(peers, &settings).await?;
                let needs_sync = cluster.membership.file.get().await.needs_sync;
                let joined = async {
                    cluster.wait_for_first_sync(peers).await;
                    cluster.catch_up(settings.is_binary_upgrade).await;
                    members.register().await;
                    if needs_sync {
                        cluster.fetch_first_head().await;
                    }
                    cluster.share_access_rules().await;
                };
                cluster.while_member(joined).await;
            }
        }
        if cluster.is_removed() {
            cluster.clone().fence_on_removal(is_drained).await;
        }
        command_socket::listen(&cluster, &settings);
        Ok(cluster)
    }

    async fn open(settings: &NodeSettings) -> Result<Self, StartError> {
        let directory = DirectoryStore::new(&settings.data_dir);
        let replicated_store = local_storage::open(settings).await.map_err(StartError::Journal)?;
        match record_files::migrate(&directory, &replicated_store, settings.persistence).await {
            // A node without a cluster must start with any data directory.
            Err(error) if settings.peers.is_none() => {
                tracing::debug!(%error, "failed to read the record files");
            }
            migrated => migrated?,
        }
        let files = ["revisions/lag", "overrides"].map(|key| StateFile::new(&directory, key));
        let [lag, overrides] = files.clone();
        let overrides = OverrideCopy::open(overrides).await;
        let membership = Membership::open(settings, &replicated_store).await;
        let data_dir = &settings.data_dir;
        let is_control_node = settings.peers.is_some() && !settings.is_data_node;
        let mut head = Head::open(data_dir, is_control_node, has_offered_snapshots(data_dir));
        if membership.file.get().await.needs_sync {
            head.mark_restored();
        }
        let lag_monitor = LagMonitor::open(lag, &head).await;
        let follower = Follower::open(data_dir, settings.is_data_node);
        let cluster = Self {
            object_store: ObjectStore::new(&replicated_store),
            rate_limit_sync: CountExchange::new(),
            override_source: Arc::new(OverrideSource::new(&replicated_store)),
            replicated_store,
            directory,
            persistence: settings.persistence,
            membership,
            enrollment: Arc::default(),
            tasks: Arc::default(),
            documents: Arc::default(),
            rpc: Arc::default(),
            is_data_node: settings.is_data_node,
            data_nodes: Arc::default(),
            head: Arc::new(head),
            lag_monitor: Arc::new(lag_monitor.into()),
            data_node_client: Arc::new(DataNodeClient::new(follower, overrides)),
            reload_sender: Arc::default(),
            password_handler: Arc::default(),
            history_handler: Arc::default(),
            local_ca_handler: Arc::default(),
            machine_handler: Arc::default(),
            status_handler: Arc::default(),
        };
        cluster.spawn(Arc::clone(&cluster.membership.file.file).run_retry_loop());
        files.into_iter().for_each(|file| _ = cluster.spawn(file.run_retry_loop()));
        Ok(cluster)
    }

    fn watch_drain_state(&self, flag: Arc<AtomicBool>) {
        let (own_key, nodes) = (drain_key(&self.node_name()), Arc::clone(&self.membership));
        let listener = move |event: Event<'_>| {
            let is_drained = matches!(event, Event::Changed(record) if !record.is_deleted());
            match (flag.swap(is_drained, Ordering::Relaxed), is_drained) {
                (false, true) => tracing::info!("drained: /ping reports this to load balancers"),
                (true, false) => tracing::info!("no longer drained"),
                _ => {}
            }
            nodes.set_status(if is_drained { NodeStatus::Drained } else { NodeStatus::Ready });
        };
        self.replicated_store.subscribe_where(move |key| key == own_key, listener);
    }

    /// Replaces the entries of `cluster.peers`.
    pub async fn set_peers(&self, addresses: &[String]) {
        self.membership.seeds.set_entries(addresses);
        self.membership.seeds.wait_for_lookups().await;
    }

    async fn follow_control_nodes(&self, settings: &PeerSettings) -> Result<(), StartError> {
        let enrollment =
            Arc::new(EnrollmentClient::open(&self.membership, &settings.secrets).await?);
        let tls = Arc::clone(&self.enrollment.get_or_init(|| Arc::clone(&enrollment)).tls);
        self.spawn(enrollment.run(Arc::clone(&self.membership)));
        self.spawn(bridge_control_nodes(self.clone(), Arc::clone(&tls)));
        self.spawn(data_node_client::run(self.clone(), tls));
        self.spawn(crate::node_queries::run_poll_loop(self.clone()));
        let transport = ControlNodeTransport(Arc::clone(&self.data_node_client));
        self.replicated_store.add_peer("the control node", Arc::new(transport), Scope::DataNodes);
        Ok(())
    }

    async fn join(
        &self,
        settings: &PeerSettings,
        NodeSettings { revoked_secrets, former_store_secret, .. }: &NodeSettings,
    ) -> Result<Arc<MemberReconciler>, StartError> {
        let tls = tls::control_node_configs(&settings.secrets)?;
        let cipher = StoreCipher::new(&settings.secrets)?;
        self.override_source.cipher.get_or_init(|| cipher);
        self.announce_lag_start();
        self.spawn_while_member(peer_sync::start(self.clone()));
        let listener = bind_listener(&settings.listen_addresses).map_err(StartError::Listen)?;
        let address = listener.local_addr().map_err(StartError::Listen)?;
        self.membership.key_ids.get_or_init(|| tls.key_ids());
        let peers = Arc::new(MemberReconciler::new(self, &tls.client, address));
        if let Some(url) = &settings.store_url {
            let store = KvStore::new(url, settings.store_tls.as_ref());
            let store = Arc::new(store.map_err(StartError::Engine)?);
            let advertised = discovery::detect_advertised_address(&store, address).await;
            let name = self.node_name();
            let advertised = advertised.unwrap_or_else(|| format!("{name}:{}", address.port()));
            tracing::info!(
                "advertising this node at {advertised}; set cluster.address to override"
            );
            peers.registered_address.get_or_init(|| advertised.clone());
            let directory = self.directory.clone();
            let mut store_secrets = settings.secrets.clone();
            store_secrets.extend(former_store_secret.clone());
            let discovery = PeerDiscovery::open(
                Arc::clone(&store),
                StoreCipher::new(&store_secrets)?,
                Arc::clone(&peers),
                directory,
                (&name, advertised),
            )
            .await;
            self.spawn_while_member(Arc::clone(&discovery).run());
            StoreEngine::attach(self, store, &store_secrets, discovery)?;
        }
        peers.update_connections();
        self.spawn_while_member(Arc::clone(&peers).run_connections());
        let acceptor = PeerAcceptor::new(tls, &settings.secrets, revoked_secrets)?;
        self.spawn_while_member(node_http_server::serve_peers(self.clone(), listener, acceptor));
        Ok(peers)
    }

    /// Keeps a node without state from serving while the store is down: it would accept ended
    /// sessions. A peer that has caught up is as good as the store.
    async fn wait_for_first_sync(&self, settings: &PeerSettings) {
        if settings.store_url.is_some() && self.membership.file.get().await.needs_sync {
            let synced = || self.replicated_store.catch_up(Duration::MAX);
            if timeout(CATCH_UP_TIMEOUT, synced()).await.is_err() {
                tracing::warn!(
                    "this node has no state yet; waiting for cluster.store before serving"
                );
                synced().await;
            }
        }
        self.membership.file.modify(|file| file.needs_sync = false).await;
    }

    async fn catch_up(&self, is_binary_upgrade: bool) {
        // The previous process was up to date.
        let max_wait = if is_binary_upgrade { Duration::ZERO } else { CATCH_UP_TIMEOUT };
        let is_caught_up = self.replicated_store.catch_up(max_wait).await;
        if !is_caught_up && !is_binary_upgrade {
            tracing::warn!(
                "no other node has caught up or responds; starting with the local state"
            );
        }
        if self.is_data_node && is_caught_up {
            // After a takeover too: the previous process may have failed to store what it served.
            for is_current in
                [&self.data_node_client.is_synced, &self.data_node_client.overrides.is_synced]
            {
                let _ = timeout(CATCH_UP_TIMEOUT, is_current.subscribe().wait_for(|it| *it)).await;
            }
        }
    }

    /// Waits until this data node has the shared state of a control node.
    pub async fn wait_for_shared_state(&self) {
        while !self.replicated_store.catch_up(CATCH_UP_TIMEOUT).await {}
    }

    /// Reads what the previous process has stored since this one started, and keeps doing so while
    /// that process finishes its requests.
    pub async fn sync_from_previous_process(&self) {
        let (store, directory) = (self.replicated_store.clone(), self.directory.clone());
        let persistence = self.persistence;
        let load = async move |is_thorough: bool| {
            if let Err(error) = store.load_journal().await {
                tracing::warn!(%error, "failed to read the previous process's last changes");
            }
            if is_thorough {
                // That process may still write record files. A failure has been logged at startup.
                let _ = record_files::migrate(&directory, &store, persistence).await;
            }
        };
        load(true).await;
        self.spawn(async move {
            for round in 1..=UPGRADE_POLL_COUNT {
                sleep(UPGRADE_POLL_INTERVAL).await;
                load(round == 10 || round == UPGRADE_POLL_COUNT).await;
            }
        });
    }

    /// Returns the records that a binary upgrade must hand over, because they may not be on disk.
    pub fn handover_records(&self) -> Vec<Record> {
        let is_persistent = self.persistence.key_filter();
        self.replicated_store.list_where("", |key| is_override_or_ban(key) && !is_persistent(key))
    }

    /// Hands the membership over to another process, which continues under this node's name. The
    /// requests that still run here can write until [`Self::close`].
    pub fn hand_over_membership(&self) {
        self.data_nodes.retire();
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }

    /// Returns `true` after [`Self::hand_over_membership`].
    pub fn is_retired(&self) -> bool {
        self.data_nodes.is_retired()
    }

    /// Makes a last attempt to store pending changes, and stops replicating.
    pub async fn close(&self) {
        // After a binary upgrade, the node is still a member.
        if self.membership.local_hello().status == NodeStatus::Draining {
            if let Some(enrollment) = self.enrollment.get() {
                self.hand_over_membership();
                enrollment.leave(&self.membership).await;
            } else if self.has_peers() {
                self.hand_over_membership();
                member_reconciler::write_own_record(self, true).await;
            }
        }
        match timeout(CLOSE_TIMEOUT, self.replicated_store.flush()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!("failed to store the last changes: {error}"),
            Err(_) => tracing::error!("timed out storing the last changes"),
        }
        self.hand_over_membership();
        self.replicated_store.stop();
    }
}

/// Listens on the first address that can be bound. During a binary upgrade, the port is shared with
/// the old process.
fn bind_listener(addresses: &[SocketAddr]) -> std::io::Result<TcpListener> {
    let mut last = std::io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        let listen = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            system::enable_dual_stack(&socket, *address)?;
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

/// How long a starting node waits for an unreachable cluster. It covers a second attempt after a
/// timeout.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The previous process closes its store at most ten seconds after the upgrade.
const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const UPGRADE_POLL_COUNT: u32 = 150;
