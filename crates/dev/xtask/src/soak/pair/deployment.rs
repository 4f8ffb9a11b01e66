//! The two nodes, their configuration, and the servers around them.

use std::fs;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::proxy_process::ProxyProcess;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::wait_for;

use crate::bench::upstream::start_grpc_server;
use crate::chaos::configuration::{self, ROUTES_FILE, SECRET, TLS_PORT};
use crate::chaos::docker_hosts::DockerHosts;
use crate::chaos::local_ca::IntranetClient;
use crate::chaos::network::{self, CLUSTER_PORT, Host, ROUTER};
use crate::chaos::node::{Node, WAIT_TIMEOUT};
use crate::chaos::site::{self, Site};
use crate::external_programs::capture_output;

/// The port of the TCP router and of the UDP router.
pub(super) const ECHO_PORT: u16 = 7000;
pub(super) const PAGE_BYTES: usize = 60_000;
/// The routers that each reload replaces, under new names and hostnames.
pub(super) const PASSING_SITES: u64 = 20;

pub(super) struct Deployment {
    pub(super) nodes: Arc<[Node]>,
    /// Its OIDC provider serves one login at a time.
    pub(super) site: Arc<Mutex<Site>>,
    pub(super) docker: DockerHosts,
    /// Trusts only the ACME server's root.
    pub(super) verifying_client: Arc<IntranetClient>,
    pub(super) upstreams: [MockUpstream; 2],
    grpc_upstream: MockUpstream,
    /// The ports of the WebSocket, TCP and UDP servers.
    echo_ports: [u16; 3],
    webhook: MockUpstream,
    alerts: RequestLog,
    acme_server: ProxyProcess,
}

impl Deployment {
    /// Returns once both nodes serve all routes, with a trusted certificate.
    pub(super) fn start(binary: &Path, root: &Path) -> Result<Self> {
        network::create()?;
        let create = |number: usize| {
            let host = Host::create(&format!("edge{}", number + 1), number)?;
            Node::create(host, true, binary, root, "1g")
        };
        let (acme_server, issuing_root) = start_acme_server(root)?;
        let (site, alerts) = (Site::start()?, RequestLog::default());
        let websocket_port = testkit::websocket::start_echo()?.port();
        let deployment = Self {
            nodes: [create(0)?, create(1)?].into(),
            docker: DockerHosts::start(site.upstream().port())?,
            site: Mutex::new(site).into(),
            verifying_client: IntranetClient::new(&issuing_root)?.into(),
            upstreams: [start_upstream()?, start_upstream()?],
            grpc_upstream: start_grpc_server()?,
            echo_ports: [websocket_port, start_tcp_echo()?, start_udp_echo()?],
            webhook: MockUpstream::start_plaintext(UpstreamSpec::default(), &alerts)?,
            alerts,
            acme_server,
        };
        deployment.write_routes(1)?;
        for node in &*deployment.nodes {
            node.write_file("secret", SECRET)?;
            node.write_file("static.yml", &format!("{:#}", deployment.static_config(node, root)))?;
            // The kernel gives up on a vanished client after 100 seconds instead of 15 minutes.
            let setting = "echo 8 > /proc/sys/net/ipv4/tcp_retries2";
            capture_output(node.host.command().args(["/bin/sh", "-c", setting]))?;
            node.start()?;
        }
        deployment.await_routes(1)?;
        deployment.await_containers()?;
        retry("a certificate", || deployment.verifying_client.check(&deployment.nodes))?;
        Ok(deployment)
    }

    fn static_config(&self, node: &Node, root: &Path) -> Value {
        let peer = |node: &Node| SocketAddr::from((node.host.address, CLUSTER_PORT));
        let peers = Vec::from_iter(self.nodes.iter().map(peer));
        let mut config =
            configuration::static_config(node, json!({"peers": peers, "nodeName": node.name()}));
        let entry_points = &mut config["entryPoints"];
        entry_points["websecure"] = json!({"address": format!(":{TLS_PORT}"), "http3": {}});
        entry_points["tcp"] = json!({"address": format!(":{ECHO_PORT}")});
        entry_points["udp"] = json!({"address": format!(":{ECHO_PORT}/udp")});
        config["api"]["dashboard"] = true.into();
        config["providers"]["docker"] = self.docker.provider_config();
        config["accessLog"] = json!({"filePath": node.path("access.log"), "format": "json"});
        config["metrics"] = json!({"prometheus": {"addRoutersLabels": true}});
        let webhook = format!("http://{}/", site::routed_address(&self.webhook));
        config["alerts"] = json!({"destinations": {"operator": {"url": webhook}}});
        config["certificatesResolvers"] = json!({"lan": {"acme": {
            "caServer": format!("https://{ROUTER}:{ACME_PORT}/dir"),
            "caCertificates": [root.join(ACME_CA_FILE)],
            "storage": node.path("disk/data/acme.json"),
            "httpChallenge": {"entryPoint": "web"},
        }}});
        config
    }

    /// Gives both nodes a generation of the routes.
    pub(super) fn write_routes(&self, generation: u64) -> Result<()> {
        let mut config = {
            let site = self.site.lock().unwrap_or_else(PoisonError::into_inner);
            configuration::routes_config(generation, site.upstream(), &site.issuer())
        };
        let balancer = |servers: Vec<String>| {
            let servers = Vec::from_iter(servers.iter().map(|url| json!({"url": url})));
            json!({"loadBalancer": {"servers": servers}})
        };
        let pair = self.upstreams.iter().map(|it| format!("http://{}", site::routed_address(it)));
        let [websocket, tcp, udp] = self.echo_ports.map(|port| format!("{ROUTER}:{port}"));
        let grpc = format!("h2c://{}", site::routed_address(&self.grpc_upstream));

        let http = &mut config["http"];
        http["services"]["pool"] = balancer(pair.collect());
        http["services"]["pool"]["loadBalancer"]["healthCheck"] =
            json!({"path": "/health", "interval": "5s"});
        http["services"]["grpc"] = balancer(vec![grpc]);
        http["services"]["chat"] = balancer(vec![format!("http://{websocket}")]);
        http["middlewares"]["cache"] = json!({"httpCache": {}});
        http["middlewares"]["compress"] = json!({"compress": {}});
        let redirect = format!("redirect{generation}");
        http["middlewares"][&redirect] = json!({"redirectScheme": {"scheme": "https"}});
        let routers = &mut http["routers"];
        routers["moved"] = json!({
            "rule": "PathPrefix(`/moved`)", "entryPoints": ["web"],
            "service": "pool", "middlewares": [redirect],
        });
        routers["pool"]["middlewares"] = json!(["compress", "cache"]);
        routers["api"]["rule"] = "PathPrefix(`/api`) || PathPrefix(`/dashboard`)".into();
        routers["intranet"] = configuration::intranet_router();
        for service in ["pool", "grpc", "chat"] {
            routers[format!("secure-{service}")] = json!({
                "rule": format!("Host(`example.org`) && PathPrefix(`/{service}`)"),
                "entryPoints": ["websecure"], "service": service, "tls": {"certResolver": "lan"},
            });
        }
        // A generation's sites outlive the next reload, so that their last visitors are served.
        for number in (generation - 1) * PASSING_SITES..(generation + 1) * PASSING_SITES {
            routers[format!("site{number}")] = json!({
                "rule": format!("Host(`site{number}.test`)"), "priority": 1000,
                "entryPoints": ["web"], "service": "pool",
            });
        }
        config["tcp"] = json!({
            "routers": {"echo": {"rule": "HostSNI(`*`)", "entryPoints": ["tcp"], "service": "echo"}},
            "services": {"echo": {"loadBalancer": {"servers": [{"address": tcp}]}}},
        });
        config["udp"] = json!({
            "routers": {"echo": {"entryPoints": ["udp"], "service": "echo"}},
            "services": {"echo": {"loadBalancer": {"servers": [{"address": udp}]}}},
        });
        self.nodes.iter().try_for_each(|node| node.write_file(ROUTES_FILE, &format!("{config:#}")))
    }

    pub(super) fn await_routes(&self, generation: u64) -> Result<()> {
        let check = |node: &Node| {
            let response = site::get(node, "/", "")?;
            let active = response.head.header("X-Generation");
            ensure!(active == Some(&generation.to_string()), "{} has {active:?}", node.name());
            Ok(())
        };
        retry("a reload", || self.nodes.iter().try_for_each(check))
    }

    pub(super) fn await_containers(&self) -> Result<()> {
        retry("the containers", || {
            self.nodes.iter().try_for_each(|it| self.docker.check_routes(it))
        })
    }

    /// Returns the bodies of the alerts since the last call.
    pub(super) fn take_alerts(&self) -> Vec<String> {
        let requests = self.alerts.wait_and_take(0, Duration::ZERO);
        requests.iter().map(|request| String::from_utf8_lossy(&request.body).into_owned()).collect()
    }

    pub(super) fn certificate_count(&self) -> usize {
        self.acme_server.read_log().matches("Issued certificate").count()
    }

    pub(super) fn break_upstreams(&self) {
        let reply = MockReply { status: Some(503), quiet: true, ..MockReply::default() };
        self.upstreams.iter().for_each(|it| it.set_reply_override(Some(reply.clone())));
    }

    /// Kills the nodes, and copies their data directories off the disks, which end with the run.
    pub(super) fn stop(&self) {
        for node in &*self.nodes {
            let _ = (node.kill(), node.back_up());
        }
    }
}

/// Repeats a check until it passes. After the timeout, returns its last error.
fn retry(what: &str, check: impl Fn() -> Result<()>) -> Result<()> {
    let attempt = || {
        thread::sleep(Duration::from_millis(200));
        Ok(check().ok())
    };
    wait_for(what, WAIT_TIMEOUT, attempt).or_else(|_| check())
}

/// Starts Pebble, and returns the root of its certificates.
fn start_acme_server(root: &Path) -> Result<(ProxyProcess, String)> {
    let directory = root.join("pebble");
    fs::create_dir(&directory)?;
    let mut pki = TestPki::new(&directory);
    let certificate = pki.issue(&ROUTER.to_string())?;
    let settings = json!({"pebble": {
        "listenAddress": format!("127.0.0.1:{ACME_PORT}"),
        "managementListenAddress": format!("127.0.0.1:{ACME_MANAGEMENT_PORT}"),
        "certificate": certificate.certificate_path,
        "privateKey": certificate.key_path,
        "certificateValidityPeriod": CERTIFICATE_SECONDS,
    }});
    fs::write(directory.join("pebble.json"), settings.to_string())?;
    fs::copy(pki.ca_path("ca")?, root.join(ACME_CA_FILE))?;
    let mut command = Command::new("pebble");
    command.arg("-config").arg(directory.join("pebble.json"));
    command.envs([("PEBBLE_VA_ALWAYS_VALID", "1"), ("PEBBLE_VA_NOSLEEP", "1")]);
    let server = ProxyProcess::spawn(&mut command, &directory)?;
    let url = format!("https://127.0.0.1:{ACME_MANAGEMENT_PORT}/roots/0");
    let options = ["--silent", "--insecure", "--retry", "60", "--retry-connrefused"];
    Ok((server, capture_output(Command::new("curl").args(options).arg(url))?))
}

fn start_upstream() -> Result<MockUpstream> {
    let plain = MockReply { quiet: true, ..MockReply::default() };
    let page = |path: &str, cache_control: &str| MockReply {
        path: Some(path.to_owned()),
        headers: vec!["Content-Type: text/html".into(), format!("Cache-Control: {cache_control}")],
        body_bytes: Some(PAGE_BYTES),
        ..plain.clone()
    };
    let video = MockReply { times: 200, ..page("/pool/video", "no-store") };
    let reply =
        vec![page("/pool/page", "no-store"), page("/pool/cached", "max-age=5"), video, plain];
    let spec = UpstreamSpec { name: "pool".to_owned(), reply, ..UpstreamSpec::default() };
    MockUpstream::start_plaintext(spec, &RequestLog::default())
}

fn start_tcp_echo() -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || io::copy(&mut &stream, &mut &stream));
        }
    });
    Ok(port)
}

fn start_udp_echo() -> Result<u16> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    let port = socket.local_addr()?.port();
    thread::spawn(move || {
        let mut buffer = [0; 2048];
        while let Ok((length, peer)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(&buffer[..length], peer);
        }
    });
    Ok(port)
}

const ACME_PORT: u16 = 14000;
const ACME_MANAGEMENT_PORT: u16 = 15000;
/// The CA of the ACME server's own certificate.
const ACME_CA_FILE: &str = "acme-ca.pem";
const CERTIFICATE_SECONDS: u64 = 300;
