//! Sends a cluster's requests to the binary, which reads the objects from a mock API server. It must
//! serve the same clients from the same pods as the routes in memory, on which the checks have run.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use testkit::client::{
    ClientStream, CompleteResponse, RawClientConnection, TlsOptions, client_config,
};
use testkit::http1_reader::{Http1MessageReader, MessageHead};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::ports::ReservedPort;
use testkit::proxy_builder::ProxyBuilder;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::wait::wait_for;

use crate::guarantees::Violation;
use crate::in_memory::Installation;
use crate::model::{Cluster, Settings};
use crate::objects;
use crate::requests::{ORIGIN, Outcomes, Probe, Reply, Transport, client_address};
use crate::surroundings::{
    Ports, Surroundings, TOKEN_HEADER, all_pods, authenticate, operator_file,
};

/// Starts the pods and the authentication server, which run until the process exits.
pub(crate) fn start_surroundings() -> Surroundings {
    let [web, websecure] = [(); 2].map(|()| ReservedPort::reserve().expect("a free port").leak());
    let auth_server = serve(|head| {
        let path = head.start_line.split(' ').nth(1).unwrap_or_default();
        authenticate(path, |name| head.header(name).unwrap_or_default().to_owned())
    });
    // A request for an error page names its status.
    let status =
        |head: &MessageHead| head.header("x-code").and_then(|it| it.parse().ok()).unwrap_or(200);
    let pods = all_pods().map(|_| serve(status)).collect();
    Surroundings { ports: Ports { web, websecure, auth_server, pods }, ..Surroundings::new() }
}

/// Starts the binary on a damaged cluster, and repairs that in a way that forces a relist.
pub(crate) fn check(cluster: &Cluster, surroundings: &Surroundings) -> Result<(), Violation> {
    let installation = Installation::new(surroundings, cluster.settings);
    let mut process = installation.start(cluster);
    let mut proxy = RealProxy::start(surroundings, cluster.settings, installation.objects(cluster));
    proxy.await_outcomes(&process.outcomes())?;
    let valid = cluster.repaired();
    process.change_to(&valid);
    if process.has_errors() {
        // Which version of an invalid object was the last good one depends on timing.
        return Ok(());
    }
    proxy.replace_objects(installation.objects(&valid));
    proxy.api_server.compact_history();
    proxy.await_outcomes(&process.outcomes())
}

pub(crate) struct RealProxy<'a> {
    process: ProxyProcess,
    api_server: MockKubernetes,
    surroundings: &'a Surroundings,
    objects: Vec<Value>,
    _directory: TempDir,
}

impl<'a> RealProxy<'a> {
    pub(crate) fn start(
        surroundings: &'a Surroundings,
        settings: Settings,
        objects: Vec<Value>,
    ) -> Self {
        let api_server = MockKubernetes::start(true);
        for object in &objects {
            api_server.apply(&plural(object), object.clone());
        }
        let directory = TempDir::new("namespace-isolation");
        let endpoint = format!("http://{}", api_server.address);
        let connection = json!({"endpoint": endpoint, "token": directory.write("token", TOKEN)});
        let file = directory.write("operator.yml", operator_file().to_string());
        let providers = json!({"file": {"filename": file}, "providersThrottleDuration": "1ms"});
        let process = ProxyBuilder::new(BINARY)
            .settings(surroundings.static_configuration(settings, &connection))
            .settings(json!({"providers": providers}))
            .spawn_in(&directory);
        Self { process, api_server, surroundings, objects, _directory: directory }
    }

    pub(crate) fn replace_objects(&mut self, objects: Vec<Value>) {
        let [written, deleted] = objects::difference(&self.objects, &objects);
        for object in written {
            self.api_server.apply(&plural(object), object.clone());
        }
        for object in deleted {
            self.api_server.delete(&plural(object), &objects::identify(object).1);
        }
        self.objects = objects;
    }

    /// Waits until all requests get an expected reply. Any denial may stand for another.
    fn await_outcomes(&self, expected: &Outcomes) -> Result<(), Violation> {
        let mut detail = String::new();
        let agreement = wait_for("the expected replies", TIMEOUT, || {
            let mut differences = expected.iter().filter_map(|(probe, replies)| {
                let reply = self.send(*probe);
                let is_denial =
                    |reply: &Reply| !matches!(reply, Reply::Served { .. } | Reply::Faulty(_));
                let agrees =
                    replies.contains(&reply) || is_denial(&reply) && replies.iter().any(is_denial);
                (!agrees).then(|| format!("{probe:?} gets {reply:?} instead of {replies:?}"))
            });
            detail = differences.next().unwrap_or_default();
            Ok(detail.is_empty().then_some(()))
        });
        let detail = format!("{detail}\n{}", self.process.log_tail());
        agreement.map_err(|_| Violation { promise: "the binary does the same", detail })
    }

    pub(crate) fn send(&self, probe: Probe) -> Reply {
        let Some(CompleteResponse { status, head, body, .. }) = self.exchange(probe, &probe.head())
        else {
            return Reply::HandshakeFailed;
        };
        if status == 401 && head.header("www-authenticate").is_none() {
            return Reply::Faulty("the challenge is missing");
        }
        if head.header("access-control-allow-origin") == Some(ORIGIN) {
            return Reply::Faulty("an unlisted origin may read a user's responses");
        }
        let served = body.split_once(' ').filter(|_| status == 200).and_then(|(port, token)| {
            let pod = self.surroundings.pod_at(port.parse().ok()?)?;
            Some(Reply::Served { pod, token: token.to_owned() })
        });
        served.unwrap_or(Reply::from_status(status))
    }

    /// Sends a request head as the probe's client. Returns `None` if the connection fails.
    pub(crate) fn exchange(&self, probe: Probe, head: &str) -> Option<CompleteResponse> {
        let socket = self.connect(probe)?;
        let stream = if probe.is_tls() {
            let identity = probe.member_of.map(|it| &self.surroundings.identities[it]);
            let client_certificate = identity.map(|(own, key)| (own.clone(), key.clone_key()));
            let options = TlsOptions { client_certificate, ..TlsOptions::default() };
            let config = client_config(&options).expect("a TLS configuration");
            ClientStream::handshake(socket, &config.into(), Some(probe.host)).ok()?
        } else {
            ClientStream::Plain(socket)
        };
        let mut connection = RawClientConnection::from_stream(stream);
        connection.send(head.as_bytes());
        connection.read_response().ok()
    }

    fn connect(&self, probe: Probe) -> Option<TcpStream> {
        let Ports { web, websecure, .. } = self.surroundings.ports;
        let port = if probe.transport == Transport::Tls { websecure } else { web };
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let source = SocketAddr::from((client_address(probe.member_of), 0));
        socket.bind(&source.into()).expect("a loopback address");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        socket.set_tcp_nodelay(true).expect("a TCP option");
        socket.connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into()).ok()?;
        Some(socket.into())
    }
}

/// Starts a server, and returns its port. Each response has that port and the request's token.
fn serve(choose_status: fn(&MessageHead) -> u16) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let respond = move |mut stream: TcpStream| {
        let mut reader = Http1MessageReader::new(stream.try_clone()?);
        while let Some(head) = reader.read_head()? {
            let body = format!("{port} {}", head.header(TOKEN_HEADER).unwrap_or_default());
            let (status, length) = (choose_status(&head), body.len());
            let is_auth_denial = status == 401 && head.header("x-code").is_none();
            let challenge = if is_auth_denial { "WWW-Authenticate: Key\r\n" } else { "" };
            let response =
                format!("HTTP/1.1 {status} X\r\n{challenge}Content-Length: {length}\r\n\r\n{body}");
            stream.write_all(response.as_bytes())?;
        }
        std::io::Result::Ok(())
    };
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || respond(stream));
        }
    });
    port
}

/// Returns the name of an object's resource type in URLs.
fn plural(object: &Value) -> String {
    let kind = objects::identify(object).0.to_lowercase();
    if kind.ends_with('s') { format!("{kind}es") } else { format!("{kind}s") }
}

const TIMEOUT: Duration = Duration::from_secs(40);
/// `FERROVIA_TEST_BINARY` names another build, such as the static one.
const BINARY: &str = match option_env!("FERROVIA_TEST_BINARY") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_ferrovia"),
};
