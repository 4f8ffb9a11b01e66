//! The store clients with client certificates, a full store, a silent member and many bans.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::SystemTime;

use cluster::{Cluster, NodeSettings, PeerSettings};
use config::static_config::ClientTls;
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::mock_kubernetes::MockKubernetes;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually_within;
use tokio::runtime::Runtime;

use crate::cluster_store::{kubernetes_url, request};
use crate::external_programs::{Program, TIMEOUT, reserve_port};

/// A node with an empty data directory. Dropping it stops it.
struct Node {
    cluster: Cluster,
    runtime: Runtime,
    _directory: TempDir,
}

impl Node {
    fn start(url: &str, store_tls: Option<ClientTls>) -> Self {
        let peers = PeerSettings {
            addresses: Vec::new(),
            store_url: Some(url.to_owned()),
            store_tls,
            secrets: vec!["the secret of the engine tests".into()],
            listen_addresses: vec![([127, 0, 0, 1], 0).into()],
        };
        let (directory, runtime) = (TempDir::new("store"), Runtime::new().expect("a runtime"));
        let (name, data_dir) = ("edge".to_owned(), directory.join("data"));
        let settings =
            NodeSettings { name, data_dir, peers: Some(peers), ..NodeSettings::default() };
        let cluster = runtime.block_on(Cluster::start(settings, Arc::default())).expect("a node");
        Self { cluster, runtime, _directory: directory }
    }

    fn put(&self, key: &str, value: Value) {
        self.runtime.block_on(self.cluster.replicated_store().put(key, value)).expect("a write");
    }

    fn wait_for_records(&self, prefix: &str, count: usize) {
        eventually_within(prefix, TIMEOUT, || {
            self.cluster.replicated_store().list(prefix).len() == count
        });
    }
}

fn start_etcd(
    program: &Path,
    directory: &TempDir,
    scheme: &str,
    client: SocketAddr,
    flags: &[String],
) -> Program {
    let mut command = Command::new(program);
    command.current_dir(&directory.0).args(flags).arg("--listen-peer-urls=http://127.0.0.1:0");
    command
        .args(["listen", "advertise"].map(|it| format!("--{it}-client-urls={scheme}://{client}")));
    Program::start(&mut command, client)
}

#[test]
fn etcd_store_connects_with_mtls_and_skips_unresponsive_endpoints() {
    let Some(etcd) = testkit::require_program("etcd") else { return };
    let (directory, (_port, address)) = (TempDir::new("etcd"), reserve_port());
    let mut pki = TestPki::new(&directory.0);
    let ca = pki.ca_path("ca").expect("a CA").display().to_string();
    let issued = pki.issue("127.0.0.1").expect("a certificate");
    let [cert, key] =
        [&issued.certificate_path, &issued.key_path].map(|it| it.display().to_string());
    let flags = [
        "--client-cert-auth".to_owned(),
        format!("--trusted-ca-file={ca}"),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
    ];
    let _etcd = start_etcd(&etcd, &directory, "https", address, &flags);
    let tls = Some(ClientTls { ca, cert, key, insecure_skip_verify: false });
    let writer = Node::start(&format!("etcd://{address}"), tls.clone());
    writer.put("orders/1", json!(1));
    // Ten timeouts in a row would exceed the test's.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = format!("{},", silent.local_addr().expect("an address")).repeat(10);
    Node::start(&format!("etcd://{silent}{address}"), tls).wait_for_records("orders/", 1);
}

#[test]
fn full_etcd_reports_a_quota_error_and_receives_missed_writes_after_recovery() {
    let Some(etcd) = testkit::require_program("etcd") else { return };
    let (directory, (_port, address)) = (TempDir::new("etcd"), reserve_port());
    let _etcd = start_etcd(&etcd, &directory, "http", address, &[]);
    let alarm = |action: &str| {
        let body = json!({"action": action, "memberID": "1", "alarm": "NOSPACE"}).to_string();
        eventually_within(action, TIMEOUT, || {
            request(address, "POST /v3/maintenance/alarm", &body).is_some()
        });
    };
    alarm("ACTIVATE");
    let url = format!("etcd://{address}");
    let node = Node::start(&url, None);
    let store = node.cluster.replicated_store();
    node.put("orders/1", json!(1));
    eventually_within("only a quota error", TIMEOUT, || {
        store.engine_quota_error().is_some() && store.storage_errors().engine_error.is_none()
    });
    alarm("DEACTIVATE");
    Node::start(&url, None).wait_for_records("orders/", 1);
    eventually_within("no quota error", TIMEOUT, || store.engine_quota_error().is_none());
}

#[test]
fn bans_are_batched_into_config_maps_without_plaintext_ips() {
    let server = MockKubernetes::start(true);
    let node = Node::start(&kubernetes_url(&server), None);
    let until = util::unix_seconds(SystemTime::now()) + 3600;
    let ban =
        |it| json!({"key": format!("bans/m/2001:db8::{it}"), "value": until, "expires": until});
    let bans = (0..1000).map(|it| serde_json::from_value(ban(it)).expect("a record"));
    node.cluster.replicated_store().merge(bans);
    Node::start(&kubernetes_url(&server), None).wait_for_records("bans/", 1000);
    let objects = server.config_maps();
    assert!(objects.len() < 10 && !json!(objects).to_string().contains("2001:"));
}
