use std::collections::BTreeSet;
use std::sync::Arc;

use config::static_config::{
    CertificateResolver, LocalResolver, NameConstraint, StaticConfiguration,
};
use futures_util::future::join_all;
use replication::{ReplicatedStore, Scope, StoreSettings};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde_json::json;

use super::issuer::{LeafIssuer, stored_leaves};
use super::roots::{LocalCa, LocalCaError, unix_now};
use super::x509::{DAY, Root, permits};

/// A node with the resolver `lan`, whose records are in memory.
struct Node {
    ca: LocalCa,
    issuer: LeafIssuer,
    settings: LocalResolver,
    now: u64,
}

impl Node {
    async fn start(name: &str) -> Self {
        let store = ReplicatedStore::open(StoreSettings::new(name)).await.unwrap();
        Self {
            issuer: LeafIssuer::new(store.clone()),
            ca: LocalCa::new(store),
            settings: LocalResolver::default(),
            now: unix_now(),
        }
    }

    fn configuration(&self) -> StaticConfiguration {
        let local = Some(self.settings.clone());
        let resolver = CertificateResolver { local, ..CertificateResolver::default() };
        let mut configuration = StaticConfiguration::default();
        configuration.certificates_resolvers.insert("lan".to_owned(), resolver);
        configuration
    }

    async fn root(&self) -> Root {
        if let Some(root) = self.ca.roots("lan", &self.settings, self.now).active {
            return root;
        }
        let root = Root::generate("lan", self.settings.canonical_constraints(), self.now).unwrap();
        let key = format!("local-ca/roots/{}", root.fingerprint);
        self.ca.store.put(&key, json!(root)).await.unwrap();
        root
    }

    /// Returns the fingerprint of the exported root.
    async fn export(&self) -> String {
        let root = self.root().await;
        assert_eq!(self.ca.export(&self.configuration(), "lan").await.unwrap(), root.certificate);
        root.fingerprint
    }

    /// Runs a round for `nas.lan`. Returns its chain and the number of writes.
    async fn serve(&mut self) -> (String, usize) {
        let root = self.root().await;
        self.issuer.require(&root, &words("nas.lan"), self.now).unwrap();
        let (mut certificates, writes) = self.issuer.finish_round();
        (certificates.remove(0).cert_file, join_all(writes).await.len())
    }

    fn conflicts(&self) -> BTreeSet<String> {
        self.ca.roots("lan", &self.settings, self.now).conflicting.into_iter().collect()
    }
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Exchanges all records until no node writes any more.
async fn settle(nodes: &mut [Node]) {
    for _ in 0..5 {
        let records: Vec<_> = nodes.iter().flat_map(|node| node.ca.store.list("")).collect();
        let mut write_count = 0;
        for node in nodes.iter_mut() {
            node.ca.store.merge(records.clone());
            write_count += node.serve().await.1;
        }
        if write_count == 0 {
            return;
        }
    }
    panic!("the nodes keep writing");
}

fn client_accepts(root: &Root, chain: &str, name: &str) -> bool {
    let decode = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(decode(&root.certificate)).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
    let name = ServerName::try_from(name).unwrap();
    verifier.verify_server_cert(&decode(chain), &[], &name, &[], UnixTime::now()).is_ok()
}

#[tokio::test]
async fn nodes_agree_on_one_root_ca_and_lose_no_exported_root_after_random_syncs() {
    let start = unix_now();
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut nodes = Vec::new();
        for number in 0..random.usize(2..5) {
            let mut node = Node::start(&format!("node{number}")).await;
            node.now = start - random.u64(..4) * 600;
            nodes.push(node);
        }
        let mut exported = BTreeSet::new();
        for _ in 0..random.usize(1..30) {
            let mut records = nodes[random.usize(..nodes.len())].ca.store.list("");
            let position = random.usize(..nodes.len());
            let node = &mut nodes[position];
            let mut losses = random.fork();
            match random.u8(..8) {
                0 => _ = exported.insert(node.export().await),
                // A restart.
                1 => node.issuer = LeafIssuer::new(node.ca.store.clone()),
                // A synchronization that delivers only some records.
                2 | 3 => {
                    records.retain(|_| losses.bool());
                    node.ca.store.merge(records);
                }
                _ => _ = node.serve().await,
            }
        }
        settle(&mut nodes).await;
        let root = nodes[0].root().await;
        let chain = nodes[0].serve().await.0;
        assert!(client_accepts(&root, &chain, "nas.lan"), "seed {seed}");
        assert!(exported.is_empty() || exported.remove(&root.fingerprint), "seed {seed}");
        for node in &mut nodes {
            assert_eq!(node.serve().await.0, chain, "seed {seed}");
            assert_eq!(node.conflicts(), exported, "seed {seed}");
        }
        for fingerprint in exported {
            let node = &nodes[random.usize(..nodes.len())];
            node.ca.select(&node.configuration(), &fingerprint).await.unwrap();
            settle(&mut nodes).await;
            for node in &nodes {
                assert_eq!(node.root().await.fingerprint, fingerprint, "seed {seed}");
                assert!(node.conflicts().is_empty(), "seed {seed}");
            }
        }
    }
}

#[tokio::test]
async fn second_exported_root_ca_is_reported_as_conflict_even_after_one_was_selected() {
    let mut nodes = [Node::start("a").await, Node::start("b").await];
    let selected = nodes[0].export().await;
    nodes[0].ca.select(&nodes[0].configuration(), &selected.to_uppercase()).await.unwrap();
    let other = nodes[1].export().await;
    settle(&mut nodes).await;
    assert_eq!(nodes[1].conflicts(), BTreeSet::from([other]));
}

#[tokio::test]
async fn changing_name_constraints_regenerates_root_ca_only_if_not_yet_exported() {
    let mut node = Node::start("a").await;
    let unconstrained = node.root().await.fingerprint;
    node.settings.name_constraints = words("lan");
    let exported = node.export().await;
    assert_ne!(exported, unconstrained);
    node.settings.name_constraints.clear();
    assert_eq!(node.root().await.fingerprint, exported);
}

#[tokio::test]
async fn certificate_is_renewed_after_45_days_and_deleted_with_its_router() {
    let mut node = Node::start("a").await;
    let first = node.serve().await.0;
    node.now += 44 * DAY;
    assert_eq!(node.serve().await.0, first);
    node.now += DAY;
    assert_ne!(node.serve().await.0, first);
    join_all(node.issuer.finish_round().1).await;
    assert!(stored_leaves(&node.ca.store, &node.root().await, node.now).is_empty());
}

#[tokio::test]
async fn peer_whose_clock_is_a_year_ahead_breaks_no_certificate() {
    let mut nodes = [Node::start("a").await, Node::start("b").await];
    nodes[0].export().await;
    nodes[1].now += 365 * DAY;
    settle(&mut nodes).await;
    let chain = nodes[0].serve().await.0;
    assert!(client_accepts(&nodes[0].root().await, &chain, "nas.lan"));
}

#[tokio::test]
async fn data_nodes_replicate_no_record_of_the_ca() {
    let mut node = Node::start("a").await;
    let empty = node.ca.store.digest(Scope::DataNodes);
    node.serve().await;
    node.export().await;
    assert_eq!(node.ca.store.digest(Scope::DataNodes), empty);
}

#[tokio::test]
async fn node_without_a_disk_creates_no_root() {
    let node = Node::start("a").await;
    let result = node.ca.ensure_root("lan", &node.settings, node.now).await;
    assert!(matches!(result, Err(LocalCaError::NoStorage)));
}

#[test]
fn issuer_and_clients_enforce_the_same_name_constraints() {
    let names = "nas.lan a.nas.lan mynas.lan lan.example.org 10.1.2.3 11.0.0.1 fd00::1";
    for (constraints, permitted) in [
        ("", names),
        ("NAS.lan.", "nas.lan a.nas.lan"),
        ("10.9.9.9/8", "10.1.2.3"),
        ("lan fd00::/8 11.0.0.1", "nas.lan a.nas.lan mynas.lan 11.0.0.1 fd00::1"),
        ("*.lan", ""),
    ] {
        let root = Root::generate("lan", words(constraints), unix_now()).unwrap();
        for name in words(names) {
            let expected = words(permitted).contains(&name);
            let leaf = root.issue(&words(&name), unix_now()).unwrap();
            assert_eq!(permits(&root.name_constraints, &name), expected, "{constraints}: {name}");
            assert_eq!(
                client_accepts(&root, &leaf.chain, &name),
                expected,
                "{constraints}: {name}"
            );
        }
    }
}

#[test]
fn random_constraints_have_a_stable_canonical_form() {
    let mut random = fastrand::Rng::with_seed(1);
    let parts = ["Lan", ".", "10.1.2.3", "/", "8", "fd00::", "*", "é", " ", "-", ""];
    for _ in 0..5000 {
        let text: String = (0..4).map(|_| parts[random.usize(..parts.len())]).collect();
        let Some(constraint) = NameConstraint::parse(&text) else { continue };
        let canonical = constraint.to_string();
        assert!(!canonical.contains(['*', 'é', ' ', 'L']), "{text}");
        assert_eq!(NameConstraint::parse(&canonical).unwrap().to_string(), canonical);
    }
}
