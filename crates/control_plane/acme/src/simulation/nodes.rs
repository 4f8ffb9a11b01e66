//! The simulated processes: control nodes that run the ACME provider, and a data node.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, LazyLock, Mutex};

use bytes::Bytes;
use config::dynamic::{Router, RouterTls};
use config::static_config::{Acme, DnsChallenge, DnsPropagation, HttpChallenge, OnDemand};
use control::{ControlPlaneState, OnDemandCertificateManager};
use provider_api::{ProviderSignal, UnmergedProviderConfig};
use rcgen::KeyPair;
use routing::compile::{RouterInfo, RuntimeStatus};
use rule_language::{Rule, RuleSyntax};
use serde_json::Value;
use storage::store::MemoryStore;
use tls::{OnDemandCertificates, OnDemandLookupOutcome};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_local};

use super::ca::CA_URL;
use super::plan::{Command, Plan, Site, ZONE};
use super::world::World;
use crate::account_key::AccountKey;
use crate::environment::ControlLink;
use crate::storage::{AcmeStorage, IssuedCertificate, StoredAccount};
use crate::x509_and_csr::ChainInfo;
use crate::{
    AcmeProcessHandles, AcmeProvider, CertReplicationHandles, DataNodeOnDemandCaches,
    PeerFetchHandler,
};

pub(super) struct Nodes {
    pub(super) control: Vec<ControlNode>,
    data: Option<DataNodeOnDemandCaches>,
    data_directory: PathBuf,
    state: watch::Sender<Arc<ControlPlaneState>>,
}

pub(super) struct ControlNode {
    pub(super) provider: Rc<AcmeProvider>,
    pub(super) storage: String,
    pub(super) published: Rc<RefCell<UnmergedProviderConfig>>,
    process: Option<(JoinHandle<()>, mpsc::UnboundedSender<ProviderSignal>)>,
}

struct Link {
    signals: mpsc::UnboundedReceiver<ProviderSignal>,
    published: Rc<RefCell<UnmergedProviderConfig>>,
}

/// The RPC handler of each control node.
type Handlers = Arc<Mutex<[Option<PeerFetchHandler>; 2]>>;

impl Nodes {
    pub(super) fn start(world: &World, directory: &Path) -> Self {
        let plan = &world.plan;
        let state = watch::Sender::<Arc<ControlPlaneState>>::default();
        let (store, handlers) = (MemoryStore::default(), Handlers::default());
        let create = |number: usize| {
            let ending = if plan.uses_directory { "/" } else { ".json" };
            let storage = format!("{}/acme{number}{ending}", directory.display());
            let handles = AcmeProcessHandles {
                state: state.subscribe(),
                http_challenges: Arc::default(),
                certificate_statuses: watch::Sender::default(),
                on_demand: Arc::default(),
                renewals: Default::default(),
                cluster: (plan.control_nodes > 1).then(|| cluster(number, &store, &handlers)),
            };
            let provider = AcmeProvider {
                resolvers: [(RESOLVER.to_owned(), settings(plan, &storage))].into(),
                data_dir: directory.join(format!("data{number}")),
                resolv_conf_path: directory.join("resolv.conf"),
                handles,
            };
            ControlNode {
                provider: provider.into(),
                storage,
                published: Rc::default(),
                process: None,
            }
        };
        let mut control = Vec::from_iter((0..plan.control_nodes).map(create));
        fill_storage(world, &control);
        control.iter_mut().for_each(ControlNode::start);
        let mut nodes = Self { control, data: None, data_directory: directory.join("last"), state };
        if plan.has_data_node {
            nodes.start_data_node();
        }
        nodes
    }

    fn start_data_node(&mut self) {
        let control = Arc::clone(&self.control[0].provider.handles.on_demand);
        let data = DataNodeOnDemandCaches::new(
            self.data_directory.clone(),
            Arc::new(move |request| {
                let control = Arc::clone(&control);
                Box::pin(async move { control.serve_data_node(&request).await.map(Bytes::from) })
            }),
        );
        data.set_resolvers(&[RESOLVER.to_owned()]);
        self.data = Some(data);
    }

    pub(super) fn set_routers(&self, sites: &[&Site]) {
        let mut runtime = RuntimeStatus::default();
        for site in sites {
            let hosts = Vec::from_iter(site.names.iter().map(|name| format!("Host(`{name}`)")));
            let rule = Rule::parse(&hosts.join(" || "), RuleSyntax::V3).ok().map(Arc::new);
            let tls = RouterTls { cert_resolver: RESOLVER.to_owned(), ..RouterTls::default() };
            let router = Router { tls: Some(tls), ..Router::default() }.into();
            let info = RouterInfo { router, rule, ..RouterInfo::default() };
            runtime.routers.insert(site.names[0].clone(), info);
        }
        let state =
            ControlPlaneState { runtime: runtime.into(), generation: 1, ..Default::default() };
        self.state.send_replace(state.into());
    }

    pub(super) async fn execute(&mut self, command: Command) {
        let (Command::Reload(number) | Command::Restart(number) | Command::Crash(number)) = command;
        let Some(node) = self.control.get_mut(number) else { return self.start_data_node() };
        let (task, signals) = node.process.as_mut().expect("a process");
        match command {
            Command::Reload(_) => return signals.send(ProviderSignal::Reload).expect("a process"),
            Command::Restart(_) => signals.send(ProviderSignal::Stop).expect("a process"),
            Command::Crash(_) => task.abort(),
        }
        assert!(!task.await.is_err_and(|error| error.is_panic()));
        node.start();
    }

    /// Orders one on-demand certificate for several hostnames, as the API does.
    pub(super) fn order(&self, names: &[String]) {
        self.control[0].provider.handles.on_demand.order(RESOLVER, names).expect("an order");
    }

    /// Returns when the certificate of a handshake expires, in Unix seconds.
    pub(super) async fn handshake(&self, node: usize, name: &str) -> Option<i64> {
        let source: &dyn OnDemandCertificates = match self.control.get(node) {
            Some(node) => &*node.provider.handles.on_demand,
            None => self.data.as_ref()?,
        };
        let certificate = match source.find(RESOLVER, name, Ipv4Addr::LOCALHOST.into()) {
            OnDemandLookupOutcome::Certificate(certificate) => certificate,
            OnDemandLookupOutcome::Later(pending) => pending.await?,
            OnDemandLookupOutcome::Usual | OnDemandLookupOutcome::Refused => return None,
        };
        Some(certificate.info().not_after)
    }
}

impl ControlNode {
    fn start(&mut self) {
        let (sender, signals) = mpsc::unbounded_channel();
        let link = Link { signals, published: Rc::clone(&self.published) };
        let provider = Rc::clone(&self.provider);
        let task = spawn_local(async move { Box::pin(provider.serve(link)).await });
        self.process = Some((task, sender));
    }
}

impl ControlLink for Link {
    async fn next_signal(&mut self) -> ProviderSignal {
        self.signals.recv().await.unwrap_or(ProviderSignal::Stop)
    }

    fn publish(&self, config: UnmergedProviderConfig) {
        self.published.replace(config);
    }
}

fn settings(plan: &Plan, storage: &str) -> Acme {
    let dns = DnsChallenge {
        provider: "manual".to_owned(),
        resolvers: vec!["ns.test".to_owned()],
        propagation: Some(DnsPropagation { disable_checks: true, ..DnsPropagation::default() }),
        ..DnsChallenge::default()
    };
    let on_demand = OnDemand { names: vec![format!("*.{ZONE}")], ..OnDemand::default() };
    Acme {
        email: format!("ops@{ZONE}"),
        ca_server: CA_URL.to_owned(),
        storage: storage.to_owned(),
        key_type: "EC256".to_owned(),
        dns_challenge: plan.uses_dns.then_some(dns),
        http_challenge: Some(HttpChallenge::default()),
        on_demand: plan.is_on_demand.then_some(on_demand),
        ..Acme::default()
    }
}

fn cluster(number: usize, store: &MemoryStore, handlers: &Handlers) -> CertReplicationHandles {
    let rank = move |key: &str| (key.bytes().map(usize::from).sum::<usize>() + number) % 2;
    let (own, others) = (Arc::clone(handlers), Arc::clone(handlers));
    CertReplicationHandles {
        store: Arc::new(store.clone()),
        node: number.to_string(),
        rank: Arc::new(rank),
        live_rank: Arc::new(rank),
        query_peers: Arc::new(move |request| {
            let peer = others.lock().expect("handlers")[1 - number].clone();
            let responses = Vec::from_iter(peer.and_then(|it| it(&request)).map(Bytes::from));
            Box::pin(std::future::ready(responses))
        }),
        set_rpc_handler: Arc::new(move |it| own.lock().expect("handlers")[number] = Some(it)),
        live_nodes: Arc::new(|| vec!["0".to_owned(), "1".to_owned()]),
    }
}

/// Stores what the nodes start with. Generating an account key would cost as much as the year.
fn fill_storage(world: &World, nodes: &[ControlNode]) {
    static KEY: LazyLock<AccountKey> = LazyLock::new(|| AccountKey::generate().expect("a key"));
    let account = StoredAccount::new("", &KEY, &format!("{CA_URL}account/0/0"), Value::Null);
    let wildcard = world.plan.has_old_wildcard.then(|| {
        let key = KeyPair::generate().expect("a key");
        let chain = world.ca.borrow_mut().issue(&[format!("*.{ZONE}")], &key, 0);
        let info = ChainInfo::from_pem(chain.as_bytes()).expect("a chain");
        IssuedCertificate { chain, key: key.serialize_pem(), info, ca_host: String::new() }
    });
    for node in nodes {
        let storage = AcmeStorage::open(&node.storage);
        storage.put_account(RESOLVER, account.clone()).expect("an account");
        if let Some(issued) = &wildcard {
            storage.put_certificate(RESOLVER, &issued.info.names, issued, None).expect("a file");
        }
    }
}

const RESOLVER: &str = "le";
