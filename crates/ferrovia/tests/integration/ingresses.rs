//! Kubernetes Ingress, with an API server mocked from its documentation and real servers as pods.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::wait_for;

const TIMEOUT: Duration = Duration::from_secs(40);

/// A proxy beside an API server.
struct Site {
    proxy: ProxyProcess,
    web: SocketAddr,
    api: SocketAddr,
    directory: TempDir,
    _ports: [ReservedPort; 2],
}

impl Site {
    fn start(cluster: &MockKubernetes, provider: &str) -> Self {
        let directory = TempDir::create("ingresses").expect("a folder");
        let ports = [(); 2].map(|()| ReservedPort::claim().expect("a free port"));
        let [web, api] = [0, 1].map(|index: usize| format!("127.0.0.1:{}", ports[index].number()));
        let token = directory.0.join("token");
        fs::write(&token, TOKEN).expect("a file");
        let access = format!("endpoint: 'http://{}', token: {}", cluster.address, token.display());
        let provider = provider.replace("ACCESS", &access);
        let text = format!(
            "entryPoints: {{web: {{address: '{web}'}}, traefik: {{address: '{api}'}}}}\n\
             api: {{insecure: true}}\n\
             ping: {{}}\n\
             providers: {{{provider}}}\n"
        );
        let file = directory.0.join("static.yml");
        fs::write(&file, text).expect("a file");
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_ferrovia")));
        command.arg(format!("--configFile={}", file.display()));
        command.env_remove("KUBECONFIG").env_remove("KUBERNETES_SERVICE_HOST");
        let proxy = ProxyProcess::run(&mut command, &directory.0).expect("ferrovia starts");
        let [web, api] = [web, api].map(|address| address.parse().expect("an address"));
        let site = Self { proxy, web, api, directory, _ports: ports };
        site.eventually("a listening proxy", || TcpStream::connect(web).is_ok());
        site
    }

    /// What a readiness probe learns.
    fn ping(&self) -> Option<u16> {
        let answer = RawClientConnection::plain(self.api).ok()?.get("pod.test", "/ping").ok()?;
        Some(answer.status)
    }

    /// The status, or the body if it is 200.
    fn get(&self, host: &str) -> String {
        let answer =
            RawClientConnection::plain(self.web).ok().and_then(|mut it| it.get(host, "/").ok());
        let Some(answer) = answer else { return "no answer".to_owned() };
        match answer.status {
            200 => answer.body.trim().to_owned(),
            status => status.to_string(),
        }
    }

    #[track_caller]
    fn answers(&self, host: &str, expected: &str) {
        let mut last = String::new();
        let awaited = wait_for("an answer", TIMEOUT, || {
            last = self.get(host);
            Ok((last == expected).then_some(()))
        });
        assert!(awaited.is_ok(), "{host}: {last}, not {expected}\n{}", self.proxy.log());
    }

    #[track_caller]
    fn eventually(&self, what: &str, mut is_so: impl FnMut() -> bool) {
        let awaited = wait_for(what, TIMEOUT, || Ok(is_so().then_some(())));
        awaited.unwrap_or_else(|error| panic!("{error:#}\n{}", self.proxy.log()));
    }
}

fn pod(name: &str) -> MockUpstream {
    let spec = UpstreamSpec {
        name: name.to_owned(),
        reply: vec![MockReply { quiet: true, ..MockReply::default() }],
        ..UpstreamSpec::default()
    };
    MockUpstream::plain(spec, &RequestLog::default()).expect("a server")
}

/// Adds a Service, and an Ingress that leads to it. The host is the name.
fn expose(cluster: &MockKubernetes, name: &str, annotations: Value) {
    let metadata = json!({"name": name, "namespace": "shop"});
    let ports = json!([{"name": "http", "port": 80}]);
    cluster.apply("services", json!({"metadata": metadata, "spec": {"ports": ports}}));
    let backend = json!({"service": {"name": name, "port": {"name": "http"}}});
    let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
    cluster.apply(
        "ingresses",
        json!({
            "metadata": {"name": name, "namespace": "shop", "annotations": annotations},
            "spec": {"rules": [{"host": name, "http": {"paths": paths}}]},
        }),
    );
}

/// Says where the pods of a service are: each pod on a port of its own, so each in a slice of its own.
fn place(cluster: &MockKubernetes, service: &str, pods: &[(usize, SocketAddr, bool)]) {
    for (number, address, is_ready) in pods {
        cluster.apply(
            "endpointslices",
            json!({
                "metadata": {
                    "name": format!("{service}-{number}"),
                    "namespace": "shop",
                    "labels": {"kubernetes.io/service-name": service},
                },
                "ports": [{"name": "http", "port": address.port()}],
                "endpoints": [{
                    "addresses": [address.ip().to_string()],
                    "conditions": {"ready": is_ready, "serving": is_ready, "terminating": false},
                }],
            }),
        );
    }
}

#[test]
fn ingresses_come_change_and_go() {
    let cluster = MockKubernetes::start(true);
    let (one, two) = (pod("one"), pod("two"));
    for name in ["a.test", "b.test", "c.test", "d.test", "e.test"] {
        expose(&cluster, name, json!({}));
        place(&cluster, name, &[(1, one.address(), true)]);
    }
    let site =
        Site::start(&cluster, "kubernetesIngress: {ACCESS, ingressEndpoint: {ip: 203.0.113.7}}");
    site.answers("a.test", "one");
    site.answers("e.test", "one");
    place(&cluster, "a.test", &[(1, two.address(), true)]);
    site.answers("a.test", "two");
    assert_eq!(site.get("b.test"), "one");
    // Without pods there is still a route.
    place(&cluster, "a.test", &[(1, two.address(), false)]);
    site.answers("a.test", "503");
    cluster.delete("ingresses", "shop/a.test");
    site.answers("a.test", "404");
    site.eventually("a status", || {
        let ingress = cluster.get("ingresses", "shop/b.test");
        ingress["status"] == json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.7"}]}})
    });
}

#[test]
fn an_api_server_may_fail_in_many_ways() {
    let cluster = MockKubernetes::start(true);
    let one = pod("one");
    expose(&cluster, "a.test", json!({}));
    place(&cluster, "a.test", &[(1, one.address(), true)]);
    cluster.go_away(true);
    let site = Site::start(&cluster, "kubernetesIngress: {ACCESS}");
    assert_eq!(site.get("a.test"), "404");
    assert_eq!(site.ping(), Some(503));
    cluster.go_away(false);
    site.answers("a.test", "one");
    site.eventually("readiness", || site.ping() == Some(200));
    let appears = |host: &str| {
        expose(&cluster, host, json!({}));
        place(&cluster, host, &[(1, one.address(), true)]);
        assert_eq!(site.get("a.test"), "one");
        site.answers(host, "one");
    };
    // Once as a status, and once as an event, as chance has it.
    cluster.forget();
    appears("b.test");
    cluster.forget();
    appears("c.test");
    cluster.go_away(true);
    assert_eq!(site.get("a.test"), "one");
    cluster.go_away(false);
    appears("d.test");
    cluster.set_token("another");
    fs::write(site.directory.0.join("token"), "another").expect("a file");
    appears("e.test");
}

#[test]
fn a_kind_that_the_role_lacks_costs_that_kind_only() {
    let cluster = MockKubernetes::start(true);
    let one = pod("one");
    expose(&cluster, "a.test", json!({}));
    place(&cluster, "a.test", &[(1, one.address(), true)]);
    cluster.deny(&["nodes", "secrets"]);
    let site = Site::start(&cluster, "kubernetesIngress: {ACCESS}");
    site.answers("a.test", "one");
    let line = "{apiGroups: [\"\"], resources: [secrets], verbs: [get, list, watch]}";
    site.eventually("the missing line", || site.proxy.log().contains(line));
}

#[test]
fn a_misspelt_annotation_is_named_and_opens_nothing() {
    let cluster = MockKubernetes::start(true);
    let one = pod("one");
    let annotation =
        |word: &str| json!({format!("traefik.ingress.kubernetes.io/router.{word}"): "web"});
    expose(&cluster, "harmless.test", annotation("description"));
    expose(&cluster, "internal.test", annotation("entrypoint"));
    expose(&cluster, "protected.test", annotation("middleware"));
    for name in ["harmless.test", "internal.test", "protected.test"] {
        place(&cluster, name, &[(1, one.address(), true)]);
    }
    let site = Site::start(&cluster, "kubernetesIngress: {ACCESS}");
    site.answers("harmless.test", "one");
    assert_eq!(site.get("internal.test"), "404");
    assert_eq!(site.get("protected.test"), "404");
    for word in ["entryPoints", "middlewares"] {
        let hint = format!("did you mean \"{word}\"");
        site.eventually(&hint, || site.proxy.log().contains(&hint));
    }
}

/// Pods of programs that end at once when they are told to, which is most of them.
#[test]
fn pods_that_are_replaced_lose_no_request() {
    let cluster = MockKubernetes::start(true);
    let mut pods = [pod("x"), pod("x"), pod("x")];
    expose(&cluster, "a.test", json!({}));
    let placed: Vec<_> =
        pods.iter().enumerate().map(|(number, pod)| (number, pod.address(), true)).collect();
    place(&cluster, "a.test", &placed);
    let site = Site::start(&cluster, "kubernetesIngress: {ACCESS}");
    site.answers("a.test", "x");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let client = scope.spawn(|| {
            let mut lost = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let answer = site.get("a.test");
                if answer != "x" {
                    lost.push(answer);
                }
            }
            lost
        });
        for number in 0..9 {
            let next = pod("x");
            let address = next.address();
            // The old one is gone before the cluster says so.
            std::mem::replace(&mut pods[number % 3], next).leave();
            place(&cluster, "a.test", &[(number % 3, address, true)]);
            site.eventually("requests", || pods[number % 3].served() > 5);
        }
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(client.join().expect("no panic"), Vec::<String>::new());
    });
}

#[test]
fn nobody_asks_an_api_server_without_a_section() {
    let cluster = MockKubernetes::start(true);
    let site = Site::start(&cluster, "providersThrottleDuration: 1ms");
    assert_eq!(site.get("a.test"), "404");
    assert_eq!(cluster.connections(), 0);
}
