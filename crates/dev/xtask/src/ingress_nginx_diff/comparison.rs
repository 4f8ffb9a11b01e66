//! Differential test of access control against ingress-nginx. Generates random Ingresses, runs the
//! real nginx with the configuration that ingress-nginx would write, and sends bypass attempts to
//! both proxies.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use serde_json::json;
use socket2::{Domain, Socket, Type};
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::wait::wait_for;

use super::generator::{POD_COUNT, ProbeRequest, Site};
use super::nginx_config::{self, NginxEndpoints};

/// The result of a comparison.
#[derive(Debug, Default)]
pub(super) struct IngressAccessDiff {
    pub(super) site_count: usize,
    pub(super) request_count: usize,
    /// Requests that nginx denies and Ferrovia allows.
    pub(super) bypasses: Vec<String>,
    /// Requests with an ordinary path that nginx allows and Ferrovia denies.
    pub(super) false_denials: Vec<String>,
    /// Like `false_denials`, but with an ambiguous path, or where `satisfy` relaxes the checks.
    pub(super) tolerated_denials: Vec<String>,
    /// Requests that reach a different pod.
    pub(super) misrouted_requests: Vec<String>,
}

/// Compares both proxies on `count` random sites.
pub(super) fn compare(
    ferrovia: &Path,
    nginx: &Path,
    seed: u64,
    count: usize,
) -> Result<IngressAccessDiff> {
    let mut random = Rng::with_seed(seed);
    let [dir, of_ferrovia] = [TempDir::create("nginx")?, TempDir::create("ingresses")?];
    let pods = (0..POD_COUNT).map(|number| spawn_server(move |_| (200, format!("pod{number}"))));
    let pods: Vec<u16> = pods.collect::<Result<_>>()?;
    let auth_port = spawn_server(auth_response)?;
    let mut sites: Vec<Site> = (0..count).map(|number| Site::random(number, &mut random)).collect();
    for ingress in sites.iter_mut().flat_map(|site| &mut site.ingresses) {
        for (_, value) in &mut ingress.annotations {
            *value = value.replace("AUTH", &format!("127.0.0.1:{auth_port}"));
        }
    }
    let users = dir.0.join("users");
    fs::write(&users, HTPASSWD)?;
    let port = ReservedPort::reserve()?;
    let users = users.display().to_string();
    let places = NginxEndpoints {
        listen_port: port.number(),
        pod_ports: &pods,
        auth_port,
        htpasswd_path: &users,
    };
    fs::write(dir.0.join("nginx.conf"), nginx_config::render(&sites, &places))?;
    let mut command = Command::new(nginx);
    command.arg("-p").arg(&dir.0).args([
        "-c",
        "nginx.conf",
        "-g",
        "daemon off; master_process off;",
    ]);
    command.args(["-e", "error.log"]);
    let mut judge = ProxyProcess::spawn(&mut command, &dir.0)?;
    let judge_at = SocketAddr::from((Ipv4Addr::LOCALHOST, port.number()));
    judge.await_ready(TIMEOUT, || TcpStream::connect(judge_at).is_ok()).context("nginx")?;
    let cluster = start_mock_cluster(&sites, &pods);
    let (mut proxy, proxy_at, _port) = start_ferrovia(ferrovia, &cluster, &of_ferrovia)?;
    wait_for("the routes", TIMEOUT, || {
        proxy.check_running()?;
        let request = ProbeRequest {
            method: "GET",
            is_absolute_form: false,
            host: "ready.test".to_owned(),
            path: "/".to_owned(),
            headers: Vec::new(),
            client_last_octet: 1,
        };
        Ok((send_probe(proxy_at, &request)?.0 == 200).then_some(()))
    })?;
    let mut found = IngressAccessDiff { site_count: count, ..IngressAccessDiff::default() };
    for site in &sites {
        for _ in 0..REQUESTS_PER_SITE {
            let request = ProbeRequest::random(site, &mut random);
            found.request_count += 1;
            let (mut right, got) =
                (send_probe(judge_at, &request)?, send_probe(proxy_at, &request)?);
            // nginx redirects `/data` to `/data/`; Ferrovia serves it directly.
            if right.0 == 301 {
                right = send_probe(judge_at, &request.with_trailing_slash())?;
            }
            let list = match (right.0, got.0) {
                (200, 200) if right.1 == got.1 => continue,
                (200, 200) => &mut found.misrouted_requests,
                // No Ingress has the path, and no other path is restricted.
                (404, 200) if !site.has_access_control() => &mut found.misrouted_requests,
                (_, 200) => &mut found.bypasses,
                (200, _) if request.has_unambiguous_path() && !site.has_annotation("satisfy") => {
                    &mut found.false_denials
                }
                (200, _) => &mut found.tolerated_denials,
                _ => continue,
            };
            let describe = |(status, body): (u16, String)| match status {
                200 => body,
                status => status.to_string(),
            };
            list.push(format!(
                "seed {seed}: {} {}{}{} {:?} from 127.0.0.{}: nginx {}, Ferrovia {}\n{site}",
                request.method,
                if request.is_absolute_form { "http://" } else { "" },
                request.host,
                request.path,
                request.headers,
                request.client_last_octet,
                describe(right),
                describe(got)
            ));
        }
    }
    Ok(found)
}

/// The user `ann` with the password `secret`.
const HTPASSWD: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";
const TIMEOUT: Duration = Duration::from_secs(40);
/// Requests per site.
const REQUESTS_PER_SITE: usize = 120;

/// The `auth-url` server. Like many applications, it treats hyphens and underscores in header names
/// as equal.
fn auth_response(head: &str) -> (u16, String) {
    let fields = head.lines().skip(1).filter_map(|line| line.split_once(": "));
    let mut known = BTreeMap::new();
    for (name, value) in fields {
        known.insert(name.to_ascii_lowercase().replace('_', "-"), value.to_owned());
    }
    let is = |name: &str, end: &str| known.get(name).is_some_and(|value| value.ends_with(end));
    match is("x-pass", "yes") || is("x-original-url", "/public") {
        true => (200, String::new()),
        false => (401, String::new()),
    }
}

/// Starts a server that handles one request per connection. Returns its port.
fn spawn_server(handler: impl Fn(&str) -> (u16, String) + Send + 'static) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let Ok(head) = read_head(&mut stream) else { continue };
            let (status, body) = handler(&head);
            let length = body.len();
            // The client may have disconnected.
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            );
        }
    });
    Ok(port)
}

fn read_head(stream: &mut TcpStream) -> Result<String> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let (mut head, mut piece) = (Vec::new(), [0; 4096]);
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        let count = stream.read(&mut piece)?;
        ensure!(count > 0, "client disconnected");
        head.extend_from_slice(&piece[..count]);
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

/// Sends a request and returns the status and body.
fn send_probe(address: SocketAddr, request: &ProbeRequest) -> Result<(u16, String)> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    let from = SocketAddr::from((Ipv4Addr::new(127, 0, 0, request.client_last_octet), 0));
    socket.bind(&from.into())?;
    socket.connect(&address.into())?;
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.encode_head().as_bytes())?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.unwrap_or_default(), body.trim().to_owned()))
}

/// Starts a mock API server with all objects.
fn start_mock_cluster(sites: &[Site], pods: &[u16]) -> MockKubernetes {
    let cluster = MockKubernetes::start(true);
    for (number, port) in pods.iter().enumerate() {
        let name = format!("pod{number}");
        let metadata = json!({"name": name, "namespace": "shop"});
        let ports = json!([{"name": "http", "port": 80}]);
        cluster.apply("services", json!({"metadata": metadata, "spec": {"ports": ports}}));
        cluster.apply("endpointslices", json!({
            "metadata": {"name": name, "namespace": "shop", "labels": {"kubernetes.io/service-name": name}},
            "ports": [{"name": "http", "port": port}],
            "endpoints": [{"addresses": ["127.0.0.1"]}],
        }));
    }
    let users = json!({"metadata": {"name": "users", "namespace": "shop"}, "data": {"auth": HTPASSWD_BASE64}});
    cluster.apply("secrets", users);
    for site in sites {
        site.objects().for_each(|object| cluster.apply("ingresses", object));
    }
    let backend = json!({"service": {"name": "pod0", "port": {"number": 80}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    cluster.apply("ingresses", json!({
        "metadata": {"name": "ready", "namespace": "shop"},
        "spec": {"ingressClassName": "nginx", "rules": [{"host": "ready.test", "http": {"paths": paths}}]},
    }));
    cluster
}

const HTPASSWD_BASE64: &str = "YW5uOntTSEF9NWVuNkc2TWV6UnJvVDNYS3FrZFBPbVkvQmZRPQo=";

fn start_ferrovia(
    ferrovia: &Path,
    cluster: &MockKubernetes,
    dir: &TempDir,
) -> Result<(ProxyProcess, SocketAddr, ReservedPort)> {
    let port = ReservedPort::reserve()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.number()));
    fs::write(dir.0.join("token"), TOKEN)?;
    let provider = "--providers.kubernetesIngressNGINX";
    let mut command = Command::new(ferrovia);
    command.args([
        format!("--entryPoints.web.address={address}"),
        "--global.checkNewVersion=false".to_owned(),
        format!("{provider}.endpoint=http://{}", cluster.address),
        format!("{provider}.token={}", dir.0.join("token").display()),
        format!("{provider}.allowSnippetAnnotations=true"),
    ]);
    command.env_remove("KUBECONFIG").env_remove("KUBERNETES_SERVICE_HOST");
    let mut proxy = ProxyProcess::spawn(&mut command, &dir.0)?;
    proxy.await_ready(TIMEOUT, || TcpStream::connect(address).is_ok())?;
    Ok((proxy, address, port))
}
