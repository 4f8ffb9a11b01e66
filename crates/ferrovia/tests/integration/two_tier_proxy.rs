//! The setup in `examples/two-layers`, without Swarm: an outer layer with TLS
//! passthrough, inner nodes that terminate TLS, and application instances. HAProxy replaces the
//! outer layer if it is installed.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use testkit::certificates::TestPki;
use testkit::client::{ClientStream, TlsOptions, client_config, status_code};
use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader, MessageHead};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

const HOST: &str = "portal.example.org";
const CLIENTS: u8 = 120;

/// Returns a file of the example, without the cluster and the certificate resolver at its end.
fn example(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/two-layers").join(name);
    let mut text = fs::read_to_string(path).expect("the example has the file");
    text.truncate(text.find("\ncluster:").unwrap_or(text.len()));
    text
}

fn replaced(mut text: String, changes: &[(&str, &str)]) -> String {
    for (before, after) in changes {
        assert!(text.contains(before), "the example has {before:?}:\n{text}");
        text = text.replace(before, after);
    }
    text
}

/// An inner node; it runs until it is dropped.
struct Node {
    port: ReservedPort,
    ping: ReservedPort,
    static_file: std::path::PathBuf,
    process: Option<ProxyProcess>,
}

struct Layers {
    directory: TempDir,
    nodes: Vec<Node>,
    log: RequestLog,
    _instances: Vec<MockUpstream>,
}

fn claim() -> ReservedPort {
    ReservedPort::reserve().expect("a free port")
}

fn local(port: &ReservedPort) -> String {
    format!("127.0.0.1:{}", port.number())
}

impl Layers {
    fn start() -> Self {
        let directory = TempDir::new("layers");
        let log = RequestLog::default();
        let instance = |name: &str| {
            let reply = MockReply {
                headers: vec!["Set-Cookie: JSESSIONID=session; Path=/".to_owned()],
                ..MockReply::default()
            };
            let spec = UpstreamSpec { name: name.into(), reply: vec![reply], ..Default::default() };
            MockUpstream::start_plaintext(spec, &log).expect("an instance")
        };
        let instances = vec![instance("one"), instance("two")];
        let folder = directory.join("certificates");
        fs::create_dir(&folder).expect("a folder");
        let mut certificates = TestPki::new(&directory.0);
        let issued = certificates.issue(HOST).expect("a certificate");
        let read = |path: &Path| fs::read_to_string(path).expect("PEM");
        let both = read(&issued.certificate_path) + &read(&issued.key_path);
        fs::write(folder.join("portal.pem"), both).expect("a file");

        let urls: Vec<String> =
            instances.iter().map(|it| format!("{{url: \"http://{}\"}}", it.address())).collect();
        let nodes = (0..3).map(|number| {
            let (ping, port) = (claim(), claim());
            let routes = directory.join(format!("routes{number}.yml"));
            let text = replaced(
                example("inner/routes.yml"),
                &[
                    ("{url: \"http://apps_portal:8080\", resolve: {}}", &urls.join(", ")),
                    ("{url: \"http://apps_notebooks:8080\", resolve: {}}", &urls.join(", ")),
                    ("interval: 500ms, timeout: 1s", "interval: 1h"),
                    (
                        "http:\n",
                        &format!("tls: {{certificates: [{{certFile: {folder:?}}}]}}\nhttp:\n"),
                    ),
                    (
                        "stsSeconds: 63072000",
                        &format!(
                            "stsSeconds: 63072000, customResponseHeaders: {{X-Node: \"{number}\"}}"
                        ),
                    ),
                ],
            );
            fs::write(&routes, text).expect("a file");
            let text = replaced(
                example("inner/ferrovia.yml"),
                &[
                    ("certResolver: dns", ""),
                    (":8082", &local(&ping)),
                    ("\":443\"", &format!("\"{}\"", local(&port))),
                    ("192.0.2.11, 192.0.2.12", "127.0.0.0/8"),
                    ("/etc/ferrovia/routes.yml", &routes.display().to_string()),
                ],
            );
            let static_file = directory.join(format!("inner{number}.yml"));
            fs::write(&static_file, text).expect("a file");
            Node { port, ping, static_file, process: None }
        });
        let nodes: Vec<Node> = nodes.collect();
        let mut site = Self { directory, nodes, log, _instances: instances };
        (0..3).for_each(|number| site.start_node(number));
        site
    }

    /// Starts a node and waits until it listens: for a second, others come before one that refused a client.
    fn start_node(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        node.process = Some(ferrovia().config_file(&node.static_file).spawn_in(&self.directory));
        eventually("the node listens", || TcpStream::connect(local(&node.port)).is_ok());
    }

    /// Starts the outer layer of the example.
    fn outer(&self) -> (ProxyProcess, SocketAddr) {
        let (http, https, ping) = (claim(), claim(), claim());
        let routes = self.directory.join("outer-routes.yml");
        let [first, second, third] = [0, 1, 2].map(|number: usize| {
            let Node { port, ping, .. } = &self.nodes[number];
            format!("\"{}\", healthCheck: {{port: {}}}", local(port), ping.number())
        });
        let text = replaced(
            example("outer/routes.yml"),
            &[
                ("\"192.0.2.21:443\"", &first),
                ("\"192.0.2.22:443\"", &second),
                ("\"192.0.2.23:443\"", &third),
                ("interval: 500ms, timeout: 1s", "interval: 100ms"),
            ],
        );
        fs::write(&routes, text).expect("a file");
        let text = replaced(
            example("outer/ferrovia.yml"),
            &[
                ("\":80\"", &format!("\"{}\"", local(&http))),
                ("\":443\"", &format!("\"{}\"", local(&https))),
                ("127.0.0.1:8082", &local(&ping)),
                ("/etc/ferrovia/routes.yml", &routes.display().to_string()),
            ],
        );
        let file = self.directory.write("outer.yml", text);
        let process = ferrovia().config_file(file).spawn_in(&self.directory.join("outer"));
        let [_, https, _] = [http, https, ping].map(ReservedPort::leak);
        (process, SocketAddr::from(([127, 0, 0, 1], https)))
    }

    /// Starts HAProxy with the outer layer of the site that the example is made after.
    fn haproxy(&self) -> Option<(ProxyProcess, SocketAddr)> {
        testkit::require_program("haproxy")?;
        let https = claim();
        let servers = self.nodes.iter().enumerate().map(|(number, node)| {
            let address = local(&node.port);
            format!("  server node{number} {address} check fall 1 rise 1 inter 1s downinter 100ms send-proxy\n")
        });
        let text = format!(
            "defaults\n  timeout connect 5s\n  timeout client 60s\n  timeout server 60s\n\
             frontend all\n  bind {}\n  mode tcp\n  default_backend nodes\n\
             backend nodes\n  mode tcp\n  balance source\n  hash-type consistent\n  \
             option tcp-check\n  tcp-check connect ssl send-proxy\n{}",
            local(&https),
            servers.collect::<String>()
        );
        let file = self.directory.join("haproxy.cfg");
        fs::write(&file, format!("global\n  ssl-server-verify none\n{text}")).expect("a file");
        let mut command = Command::new("haproxy");
        command.args(["-db", "-f"]).arg(&file);
        let logs = self.directory.join("haproxy");
        fs::create_dir(&logs).expect("a folder");
        let process = ProxyProcess::spawn(&mut command, &logs);
        Some((process.expect("HAProxy"), SocketAddr::from(([127, 0, 0, 1], https.leak()))))
    }

    /// Asks for the portal as a client with an address of its own.
    fn ask(&self, address: SocketAddr, client: u8, cookie: &str) -> io::Result<MessageHead> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from(([127, 1, 0, client], 0)).into())?;
        socket.connect(&address.into())?;
        socket.set_read_timeout(Some(Duration::from_secs(15)))?;
        let config = client_config(&TlsOptions::default()).expect("a TLS client").into();
        let mut wire =
            Http1MessageReader::new(ClientStream::handshake(socket.into(), &config, Some(HOST))?);
        let request =
            format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{cookie}Connection: close\r\n\r\n");
        wire.stream.send(request.as_bytes())?;
        let head = wire.read_head()?.ok_or(io::ErrorKind::UnexpectedEof)?;
        wire.read_body(head.framing(Http1BodyFraming::UntilClose));
        Ok(head)
    }

    /// The node of each client.
    fn nodes_of_clients(&self, address: SocketAddr) -> io::Result<BTreeMap<u8, String>> {
        let node = |client| {
            let head = self.ask(address, client, "")?;
            let node = head.header("X-Node").filter(|_| status_code(&head) == "200");
            Ok((client, node.ok_or_else(|| io::Error::other(format!("{head:?}")))?.to_owned()))
        };
        (1..=CLIENTS).map(node).collect()
    }
}

/// A node that dies moves its own clients only, and they return with it.
fn check_outer_layer(site: &mut Layers, outer: &ProxyProcess, address: SocketAddr) {
    // A node whose certificates are read only now gets its clients a moment later.
    let mut before = BTreeMap::new();
    eventually("the outer layer uses all nodes", || {
        let nodes = site.nodes_of_clients(address).unwrap_or_default();
        let clients = |node| nodes.values().filter(|its| **its == node).count();
        let are_used =
            ["0", "1", "2"].into_iter().all(|node| clients(node) > usize::from(CLIENTS) / 8);
        let is_settled = are_used && nodes == before;
        before = nodes;
        is_settled
    });
    let nodes = site.nodes_of_clients(address).expect("answers");
    assert_eq!(nodes, before, "{}", outer.read_log());

    site.nodes[1].process = None;
    eventually("the others serve all", || site.nodes_of_clients(address).is_ok());
    let without = site.nodes_of_clients(address).expect("answers");
    let moved = without.iter().filter(|(client, node)| before[*client] != **node);
    assert!(moved.into_iter().all(|(client, _)| before[client] == "1"), "{}", outer.read_log());

    site.start_node(1);
    eventually("all have returned", || {
        site.nodes_of_clients(address).is_ok_and(|after| after == before)
    });
}

#[test]
fn two_tier_example_keeps_stickiness_and_client_ip_and_blocks_direct_access() {
    let mut site = Layers::start();
    let (outer, address) = site.outer();
    check_outer_layer(&mut site, &outer, address);
    if let Some((haproxy, address)) = site.haproxy() {
        check_outer_layer(&mut site, &haproxy, address);
    }

    // The application's cookie names the instance, for all inner nodes alike.
    site.log.wait_and_take(0, Duration::ZERO);
    let head = site.ask(address, 1, "").expect("an answer");
    let cookie = head.header("Set-Cookie").and_then(|cookie| cookie.split(';').next());
    let cookie = cookie.expect("the application's cookie").to_owned();
    let (name, value) = cookie.split_once('~').expect("the name of the instance");
    assert_eq!((name.len(), value), ("JSESSIONID=".len() + 16, "session"));
    assert_eq!(head.header("Strict-Transport-Security"), Some("max-age=63072000"));
    let first = site.log.wait_and_take(1, Duration::from_secs(5)).remove(0);
    for client in 1..=12 {
        site.ask(address, client, &format!("Cookie: a=b; {cookie}\r\n")).expect("an answer");
        let received = site.log.wait_and_take(1, Duration::from_secs(5)).remove(0);
        assert_eq!(received.upstream, first.upstream);
        let field = |name: &str| {
            received.headers.iter().find(|(field, _)| field == name).map(|(_, value)| &**value)
        };
        assert_eq!(field("Cookie"), Some("a=b; JSESSIONID=session"));
        assert_eq!(field("X-Forwarded-For"), Some(&*format!("127.1.0.{client}")));
    }

    // Nobody gets past the outer layer.
    let node = SocketAddr::from((IpAddr::from([127, 0, 0, 1]), site.nodes[0].port.number()));
    assert!(site.ask(node, 1, "").is_err());
}
