//! Network providers against real etcd, Redis, Consul and ZooKeeper, if installed
//! (`scripts/test --all`). Nomad and Rancher are mocked from their documentation.

mod router_mistakes;

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::client::RawClientConnection;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::wait::{eventually_within, wait_for};

use crate::binary::{ferrovia, ferrovia_command};
use crate::external_programs::{
    Program, TIMEOUT, has_zookeeper, reserve_port, start_consul, start_etcd, start_zookeeper,
};

fn start_proxy(providers: Value) -> RunningProxy {
    ferrovia().providers(providers).start_listening()
}

/// A server that answers each request with what `answer` makes of its first line and its body.
pub(crate) fn serve(
    answer: impl Fn(&str, &str) -> (u16, String) + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let answer = Arc::new(answer);
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let answer = Arc::clone(&answer);
            thread::spawn(move || {
                let (mut head, mut byte) = (Vec::new(), [0]);
                while !head.ends_with(b"\r\n\r\n") {
                    if stream.read(&mut byte).unwrap_or(0) == 0 {
                        return;
                    }
                    head.push(byte[0]);
                }
                let head = String::from_utf8_lossy(&head).into_owned();
                let (status, body) = answer(head.lines().next().unwrap_or(""), &head);
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nX-Nomad-Index: {}\r\n\
                     Connection: close\r\n\r\n{body}",
                    body.len(),
                    body.len()
                );
            });
        }
    });
    address
}

/// A server that answers with its name.
fn named(name: &'static str) -> SocketAddr {
    serve(move |_, _| (200, name.to_owned()))
}

/// Sends a request and expects success.
pub(crate) fn send(address: SocketAddr, method: &str, path: &str, body: &str) -> Value {
    let mut connection = RawClientConnection::connect(address).expect("a connection");
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    connection.send(head.as_bytes());
    let answer = connection.read_response().expect("an answer");
    assert_eq!(answer.status / 100, 2, "{method} {path}: {}", answer.body);
    serde_json::from_str(&answer.body).unwrap_or_default()
}

/// Writes, changes and removes routes in a store, and kills it in between. `start` starts it with what it had;
/// `put` writes a key or, without a value, deletes it.
fn check_store(
    provider: Value,
    start: impl Fn() -> Program,
    put: impl Fn(&str, Option<&str>),
    keeps: bool,
) {
    let (one, two) = (named("one"), named("two"));
    let mut store = start();
    let site = start_proxy(provider);
    let write = |host: &str, to: SocketAddr| {
        put("traefik/http/services/s/loadBalancer/servers/0/url", Some(&format!("http://{to}")));
        put("traefik/http/routers/r/service", Some("s"));
        put("traefik/http/routers/r/rule", Some(&format!("Host(`{host}`)")));
    };
    write("a.org", one);
    site.wait_for_response("a.org", "one");
    // A mistake in one router is no matter of the others.
    put("traefik/http/routers/bad/priority", Some("high"));
    write("b.org", two);
    site.wait_for_response("b.org", "two");
    assert_eq!(site.body_or_status("a.org"), "404");
    drop(store);
    assert_eq!(site.body_or_status("b.org"), "two");
    store = start();
    assert_eq!(site.body_or_status("b.org"), "two");
    if !keeps {
        put("traefik/http/routers/bad/priority", Some("high"));
    }
    write("c.org", one);
    site.wait_for_response("c.org", "one");
    put("traefik/http/routers/r/rule", None);
    put("traefik/http/routers/r/service", None);
    // A folder of ZooKeeper is a node of its own.
    put("traefik/http/routers/r", None);
    site.wait_for_response("c.org", "404");
    drop(store);
}

#[test]
fn routes_come_from_etcd() {
    let Some(etcd) = testkit::require_program("etcd") else { return };
    let claimed = [reserve_port(), reserve_port()];
    let ports = [claimed[0].1, claimed[1].1];
    let client = ports[0];
    let folder = TempDir::new("etcd");
    let start = || start_etcd(&etcd, &folder.0, ports);
    let put = |key: &str, value: Option<&str>| {
        let key = STANDARD.encode(key);
        let (path, body) = match value {
            Some(value) => ("/v3/kv/put", json!({"key": key, "value": STANDARD.encode(value)})),
            None => ("/v3/kv/deleterange", json!({"key": key})),
        };
        send(client, "POST", path, &body.to_string());
    };
    check_store(json!({"etcd": {"endpoints": [client]}}), start, put, true);
}

/// Starts a Redis that keeps nothing.
pub(crate) fn start_redis(
    redis: &Path,
    folder: &Path,
    address: SocketAddr,
    options: &[&str],
) -> Program {
    let mut command = Command::new(redis);
    command.args(["--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir"]);
    command.arg(folder).args(["--port", &address.port().to_string()]).args(options);
    Program::start(&mut command, address)
}

/// Writes a key of Redis or, without a value, deletes it.
pub(crate) fn put_into_redis(address: SocketAddr, key: &str, value: Option<&str>) {
    let words: Vec<&str> = match value {
        Some(value) => vec!["SET", key, value],
        None => vec!["DEL", key],
    };
    let mut command = format!("*{}\r\n", words.len());
    for word in words {
        command.push_str(&format!("${}\r\n{word}\r\n", word.len()));
    }
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.write_all(command.as_bytes()).expect("a command");
    let mut answer = [0];
    stream.read_exact(&mut answer).expect("an answer");
    assert_ne!(answer, *b"-");
}

/// Writes a route to a server.
fn route_in_redis(address: SocketAddr, server: SocketAddr) {
    let url = format!("http://{server}");
    put_into_redis(address, "traefik/http/services/s/loadBalancer/servers/0/url", Some(&url));
    put_into_redis(address, "traefik/http/routers/r/service", Some("s"));
    put_into_redis(address, "traefik/http/routers/r/rule", Some("Host(`a.org`)"));
}

#[test]
fn routes_come_from_redis() {
    let Some(redis) = testkit::require_program("redis-server") else { return };
    let (_port, address) = reserve_port();
    let folder = TempDir::new("redis");
    let start = || start_redis(&redis, &folder.0, address, &[]);
    let put = |key: &str, value: Option<&str>| put_into_redis(address, key, value);
    check_store(json!({"redis": {"endpoints": [address]}}), start, put, false);
}

#[test]
fn a_reload_keeps_the_connections_of_a_redis_that_refuses_new_ones() {
    let Some(redis) = testkit::require_program("redis-server") else { return };
    let ((_port, address), folder) = (reserve_port(), TempDir::new("redis-password"));
    let _redis = start_redis(&redis, &folder.0, address, &[]);
    route_in_redis(address, named("one"));
    let proxy = start_proxy(json!({"redis": {"endpoints": [address]}}));
    proxy.wait_for_response("a.org", "one");
    let mut operator = TcpStream::connect(address).expect("a connection");
    let mut run = |command: &str| {
        operator.write_all(format!("{command}\r\n").as_bytes()).expect("a command");
        let mut answer = [0; 5];
        operator.read_exact(&mut answer).expect("an answer");
        assert_eq!(&answer, b"+OK\r\n");
    };
    run("CONFIG SET requirepass new");
    run("CONFIG SET notify-keyspace-events ''");
    proxy.reload_with(json!({}));
    run("SET traefik/http/routers/r/rule Host(`b.org`)");
    proxy.wait_for_response("b.org", "one");
}

#[test]
fn redis_acl_user_needs_no_pubsub_permission() {
    let Some(redis) = testkit::require_program("redis-server") else { return };
    let (_port, address) = reserve_port();
    let folder = TempDir::new("redis-user");
    let user = ["--user", "proxy", "on", ">secret", "~traefik/*", "+@all"];
    let _redis = start_redis(&redis, &folder.0, address, &user);
    route_in_redis(address, named("one"));
    let provider =
        json!({"redis": {"endpoints": [address], "username": "proxy", "password": "secret"}});
    start_proxy(provider).wait_for_response("a.org", "one");
}

#[test]
fn redis_provider_reads_from_the_sentinel_master() {
    let Some(redis) = testkit::require_program("redis-server") else { return };
    let claimed = [reserve_port(), reserve_port()];
    let [old, new] = [0, 1].map(|index: usize| claimed[index].1);
    let folders = ["old", "new"].map(|name| TempDir::new(name));
    let nobody = ["--replicaof", "127.0.0.1", "1"];
    let _old = start_redis(&redis, &folders[0].0, old, &nobody);
    let _new = start_redis(&redis, &folders[1].0, new, &[]);
    route_in_redis(new, named("one"));
    // A Sentinel that hears of the new master after the first question.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let sentinel = listener.local_addr().expect("an address");
    thread::spawn(move || {
        let masters = [old].into_iter().chain(std::iter::repeat(new));
        for (stream, master) in listener.incoming().zip(masters) {
            let Ok(mut stream) = stream else { return };
            let port = master.port().to_string();
            let answer = format!("*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{port}\r\n", port.len());
            let _ = stream.read(&mut [0; 1000]);
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    let provider =
        json!({"redis": {"endpoints": [sentinel], "sentinel": {"masterName": "mymaster"}}});
    start_proxy(provider).wait_for_response("a.org", "one");
}

#[test]
fn routes_come_from_keys_of_consul() {
    let Some(consul) = testkit::require_program("consul") else { return };
    let folder = TempDir::new("consul");
    let claimed = [reserve_port(), reserve_port(), reserve_port(), reserve_port()];
    let ports = [0, 1, 2, 3].map(|index: usize| claimed[index].1);
    let start = || start_consul(&consul, &folder.0, ports);
    let put = |key: &str, value: Option<&str>| {
        let method = if value.is_some() { "PUT" } else { "DELETE" };
        send(ports[0], method, &format!("/v1/kv/{key}"), value.unwrap_or(""));
    };
    check_store(json!({"consul": {"endpoints": [ports[0]]}}), start, put, true);
}

#[test]
fn routes_come_from_zookeeper() {
    if !has_zookeeper() {
        return;
    }
    let (_port, address) = reserve_port();
    let folder = TempDir::new("zookeeper");
    let start = || start_zookeeper(&folder.0, address);
    let put = |key: &str, value: Option<&str>| zookeeper(address, key, value);
    check_store(json!({"zooKeeper": {"endpoints": [address]}}), start, put, true);
}

/// Writes a node with its parents, or deletes it, in a session of its own.
pub(crate) fn zookeeper(address: SocketAddr, key: &str, value: Option<&str>) {
    const CREATE: i32 = 1;
    const DELETE: i32 = 2;
    const SET: i32 = 5;
    let text = |text: &str| {
        [&i32::try_from(text.len()).expect("short").to_be_bytes()[..], text.as_bytes()].concat()
    };
    let exchange = |stream: &mut TcpStream, frame: &[u8]| {
        let length = i32::try_from(frame.len()).expect("short").to_be_bytes();
        stream.write_all(&[&length, frame].concat())?;
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut answer = vec![0; usize::try_from(i32::from_be_bytes(length)).expect("a length")];
        stream.read_exact(&mut answer)?;
        Ok::<_, std::io::Error>(answer.get(12..16).map(<[u8]>::to_vec))
    };
    let password = [&16_i32.to_be_bytes()[..], &[0; 16]].concat();
    let greeting = [&[0; 12][..], &10_000_i32.to_be_bytes(), &[0; 8], &password, &[0]].concat();
    // It listens before it answers.
    let begin = || {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        Ok(exchange(&mut stream, &greeting).is_ok().then_some(stream))
    };
    let mut stream = wait_for("a session", TIMEOUT, begin).expect("ZooKeeper works");
    let mut ask = |operation: i32, rest: &[u8]| {
        let frame = [&1_i32.to_be_bytes()[..], &operation.to_be_bytes(), rest].concat();
        exchange(&mut stream, &frame).expect("an answer")
    };
    let any_version = (-1_i32).to_be_bytes();
    let path = format!("/{key}");
    let Some(value) = value else {
        ask(DELETE, &[text(&path), any_version.to_vec()].concat());
        return;
    };
    // Anybody may do anything.
    let list =
        [&1_i32.to_be_bytes()[..], &31_i32.to_be_bytes(), &text("world"), &text("anyone"), &[0; 4]]
            .concat();
    for (position, _) in path.match_indices('/').skip(1) {
        ask(CREATE, &[text(&path[..position]), text(""), list.clone()].concat());
    }
    ask(CREATE, &[text(&path), text(""), list].concat());
    let set = ask(SET, &[text(&path), text(value), any_version.to_vec()].concat());
    assert_eq!(set, Some(vec![0; 4]), "{key}");
}

#[test]
fn routes_come_from_services_of_consul() {
    let Some(consul) = testkit::require_program("consul") else { return };
    let folder = TempDir::new("catalogue");
    let claimed = [reserve_port(), reserve_port(), reserve_port(), reserve_port()];
    let ports = [0, 1, 2, 3].map(|index: usize| claimed[index].1);
    let (one, two) = (named("one"), named("two"));
    let program = start_consul(&consul, &folder.0, ports);
    let register = |id: &str, to: SocketAddr, rule: &str| {
        let service = json!({
            "ID": id, "Name": "web", "Address": "127.0.0.1", "Port": to.port(),
            "Tags": ["traefik.enable=true", format!("traefik.http.routers.web.rule={rule}")],
            "Check": {"CheckID": id, "TTL": "1h", "Status": "passing"},
        });
        send(ports[0], "PUT", "/v1/agent/service/register", &service.to_string());
    };
    let endpoint = json!({"address": ports[0], "scheme": "http"});
    let provider = json!({"consulCatalog": {"exposedByDefault": false, "endpoint": endpoint}});
    let site = start_proxy(provider);
    register("old", one, "Host(`a.org`)");
    site.wait_for_response("a.org", "one");
    // An update that changes a rule begins while the old instance is there.
    register("new", two, "Host(`b.org`)");
    let critical = json!({"Status": "critical"}).to_string();
    assert_eq!(site.body_or_status("a.org"), "one");
    send(ports[0], "PUT", "/v1/agent/check/update/old", &critical);
    site.wait_for_response("b.org", "two");
    drop(program);
    assert_eq!(site.body_or_status("b.org"), "two");
    let _program = start_consul(&consul, &folder.0, ports);
    register("new", two, "Host(`c.org`)");
    // Such a check begins anew with the agent.
    let passing = json!({"Status": "passing"}).to_string();
    send(ports[0], "PUT", "/v1/agent/check/update/new", &passing);
    site.wait_for_response("c.org", "two");
}

#[test]
fn routes_come_from_nomad() {
    let one = named("one");
    let tags = Arc::new(Mutex::new("Host(`a.org`)".to_owned()));
    let known = Arc::clone(&tags);
    let nomad = serve(move |line, head| {
        assert!(head.to_lowercase().contains("x-nomad-token: secret"), "{head}");
        let rule = known.lock().expect("no panic").clone();
        let tags =
            ["traefik.enable=true".to_owned(), format!("traefik.http.routers.a.rule={rule}")];
        let path = line.split(' ').nth(1).unwrap_or("");
        // A real Nomad would wait. This one answers at once, with the same index while nothing changed.
        let answer = match path.split('?').next().unwrap_or("") {
            "/v1/services" => {
                json!([{"Namespace": "default", "Services": [{"ServiceName": "web", "Tags": tags}]}])
            }
            "/v1/service/web" => json!([{
                "ID": "_nomad-task-1", "ServiceName": "web", "Namespace": "default", "Tags": tags,
                "Address": "127.0.0.1", "Port": one.port(), "CreateIndex": 7,
            }]),
            _ => return (404, String::new()),
        };
        (200, answer.to_string())
    });
    let endpoint = json!({"address": format!("http://{nomad}"), "token": "secret"});
    let provider = json!({"nomad": {"exposedByDefault": false, "endpoint": endpoint}});
    let site = start_proxy(provider);
    site.wait_for_response("a.org", "one");
    "Host(`longer.org`)".clone_into(&mut tags.lock().expect("no panic"));
    site.wait_for_response("longer.org", "one");
}

#[test]
fn routes_come_from_rancher() {
    let one = named("one");
    let domain = Arc::new(Mutex::new("local".to_owned()));
    let known = Arc::clone(&domain);
    let metadata = serve(move |line, head| {
        // Anything else gets a list of names.
        assert!(head.to_lowercase().contains("accept: application/json"), "{head}");
        let domain = known.lock().expect("no panic").clone();
        let path = line.split(' ').nth(1).unwrap_or("");
        let answer = match path.split('?').next().unwrap_or("") {
            "/latest/version" => json!(domain),
            "/latest/stacks" => json!([{"name": "proxy-test", "services": [{
                "name": "web-test",
                "labels": {
                    "traefik.enable": "true", "traefik.domain": domain,
                    "traefik.port": one.port().to_string(),
                },
                "containers": [
                    {"primary_ip": "127.0.0.1", "state": "running", "health_state": "healthy"},
                ],
            }]}]),
            _ => return (404, json!({"code": 404, "message": "Not found"}).to_string()),
        };
        (200, answer.to_string())
    });
    let site = start_proxy(json!({"rancher": {"endpoint": format!("http://{metadata}")}}));
    site.wait_for_response("web-test.proxy-test.local", "one");
    "other".clone_into(&mut domain.lock().expect("no panic"));
    site.wait_for_response("web-test.proxy-test.other", "one");
}

/// Plays Amazon's services and the metadata of a machine. `answer` gives what an operation answers.
fn start_with_ecs(
    mut settings: Value,
    answer: impl Fn(&str) -> Option<Value> + Send + Sync + 'static,
) -> RunningProxy {
    let asked = AtomicUsize::new(0);
    let aws = serve(move |_, head| {
        let field = |name: &str| {
            let mut lines = head.lines().filter_map(|line| line.split_once(": "));
            let found = lines.find(|(known, _)| known.eq_ignore_ascii_case(name));
            found.map_or("", |(_, value)| value).to_owned()
        };
        // The role of the machine has the keys.
        if head.starts_with("PUT /latest/api/token") {
            return (200, "token".to_owned());
        }
        if head.starts_with("GET /latest/meta-data") {
            assert_eq!(field("x-aws-ec2-metadata-token"), "token");
            let is_list = head.starts_with("GET /latest/meta-data/iam/security-credentials/ ");
            let keys = json!({
                "AccessKeyId": "AKID", "SecretAccessKey": "secret", "Token": "session",
                "Expiration": "2099-01-01T00:00:00Z",
            });
            return (200, if is_list { "proxy".to_owned() } else { keys.to_string() });
        }
        assert!(field("authorization").starts_with("AWS4-HMAC-SHA256 Credential=AKID/"), "{head}");
        assert_eq!(field("x-amz-security-token"), "session");
        // Every other call is one too many.
        if asked.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            let refusal = json!({"__type": "ThrottlingException", "message": "Rate exceeded"});
            return (400, refusal.to_string());
        }
        let target = field("x-amz-target");
        match answer(target.rsplit('.').next().unwrap_or("")) {
            Some(answer) => (200, answer.to_string()),
            None => (400, String::new()),
        }
    });
    let address = format!("http://{aws}");
    let names = ["AWS_ENDPOINT_URL", "AWS_EC2_METADATA_SERVICE_ENDPOINT"];
    let mut variables = names.map(|name| (name, address.clone())).to_vec();
    variables.push(("HOME", "/nowhere".to_owned()));
    settings["region"] = "eu-central-1".into();
    ferrovia().providers(json!({"ecs": settings})).envs(variables).start_listening()
}

/// A task with one container, and its definition.
fn task(operation: &str, place: Value, container: Value, port: u16) -> Option<Value> {
    let mut task = json!({
        "taskArn": "arn:task/1", "taskDefinitionArn": "arn:definition/1", "group": "service:shop",
        "lastStatus": "RUNNING", "containers": [container],
    });
    task["containerInstanceArn"] = place;
    Some(match operation {
        "ListTasks" => json!({"taskArns": ["arn:task/1"]}),
        "DescribeTasks" => json!({"tasks": [task]}),
        "DescribeTaskDefinition" => json!({"taskDefinition": {"containerDefinitions": [{
            "name": "web", "dockerLabels": {"traefik.http.routers.a.rule": "Host(`a.org`)"},
            "portMappings": [{"containerPort": port, "protocol": "tcp"}],
        }]}}),
        _ => return None,
    })
}

#[test]
fn routes_come_from_tasks_of_ecs() {
    let port = named("one").port();
    let site = start_with_ecs(json!({}), move |operation| {
        let own = json!([{"privateIpv4Address": "127.0.0.1"}]);
        task(operation, json!(""), json!({"name": "web", "networkInterfaces": own}), port)
    });
    site.wait_for_response("a.org", "one");
}

#[test]
fn ecs_anywhere_instance_lookup_follows_pagination() {
    let port = named("one").port();
    let pages = AtomicUsize::new(0);
    let site = start_with_ecs(json!({"ecsAnywhere": true}), move |operation| {
        let machine = json!({"containerInstanceArn": "arn:machine", "ec2InstanceId": "mi-2"});
        let listed = |id: &str, ip: &str| json!([{"InstanceId": id, "IPAddress": ip}]);
        match operation {
            "DescribeContainerInstances" => Some(json!({"containerInstances": [machine]})),
            "DescribeInstanceInformation" => {
                Some(match pages.fetch_add(1, Ordering::Relaxed) % 2 {
                    0 => {
                        json!({"InstanceInformationList": listed("mi-1", "192.0.2.1"), "NextToken": "2"})
                    }
                    _ => json!({"InstanceInformationList": listed("mi-2", "127.0.0.1")}),
                })
            }
            operation => {
                let bound = json!([{"containerPort": port, "hostPort": port, "protocol": "tcp"}]);
                let container = json!({"name": "web", "networkBindings": bound});
                task(operation, json!("arn:machine"), container, port)
            }
        }
    });
    site.wait_for_response("a.org", "one");
}

#[test]
fn http_provider_polls_routes_and_ignores_an_empty_response() {
    let one = named("one");
    let body = Arc::new(Mutex::new(String::new()));
    let known = Arc::clone(&body);
    let server = serve(move |_, head| {
        assert!(head.contains("proxy-1"), "{head}");
        (200, known.lock().expect("no panic").clone())
    });
    let set = |text: String| text.clone_into(&mut body.lock().expect("no panic"));
    let file = |host: &str| {
        let router = json!({"rule": format!("Host(`{host}`)"), "service": "s"});
        let service = json!({"loadBalancer": {"servers": [{"url": format!("http://{one}")}]}});
        json!({"http": {"routers": {"r": router}, "services": {"s": service}}}).to_string()
    };
    set(file("a.org"));
    let (url, headers) = (format!("http://{server}"), json!({"X-Name": "proxy-1"}));
    let provider = json!({"http": {"endpoint": url, "pollInterval": "10ms", "headers": headers}});
    let site = start_proxy(provider);
    site.wait_for_response("a.org", "one");
    set(String::new());
    eventually_within("a finding", TIMEOUT, || site.log().contains("the response is empty"));
    assert_eq!(site.body_or_status("a.org"), "one");
    set(file("b.org"));
    site.wait_for_response("b.org", "one");
    set("{}".to_owned());
    site.wait_for_response("b.org", "404");
}

#[test]
fn a_reload_reads_swarm_again_without_a_watch() {
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reads);
    let manager = serve(move |line, _| {
        counter.fetch_add(usize::from(line.contains("/services")), Ordering::Relaxed);
        (200, "[]".to_owned())
    });
    let proxy =
        start_proxy(json!({"swarm": {"endpoint": format!("tcp://{manager}"), "watch": false}}));
    eventually_within("readiness", TIMEOUT, || proxy.generation().0 > 0);
    eventually_within("the first read", TIMEOUT, || reads.load(Ordering::Relaxed) == 1);
    proxy.reload_with(json!({}));
    eventually_within("a second read", TIMEOUT, || reads.load(Ordering::Relaxed) == 2);
}

#[test]
fn rest_provider_accepts_routes_by_put() {
    let one = named("one");
    let site = start_proxy(json!({"rest": {"insecure": true}}));
    let router = json!({"rule": "Host(`a.org`)", "service": "s"});
    let service = json!({"loadBalancer": {"servers": [{"url": format!("http://{one}")}]}});
    let body = json!({"http": {"routers": {"r": router}, "services": {"s": service}}});
    eventually_within("the API", TIMEOUT, || {
        let answer = RawClientConnection::connect(site.api())
            .ok()
            .and_then(|mut it| it.get("x", "/api/providers/rest").ok());
        answer.is_some_and(|answer| answer.status == 405)
    });
    let echoed = send(site.api(), "PUT", "/api/providers/rest", &body.to_string());
    assert_eq!(echoed["http"]["routers"]["r"]["rule"], "Host(`a.org`)");
    site.wait_for_response("a.org", "one");
}

#[test]
fn check_command_validates_tags_in_consul_service_definitions() {
    let folder = TempDir::new("definitions");
    let check = |tag: &str| {
        let service = json!({"name": "shop", "port": 80, "tags": ["traefik.enable=true", tag]});
        let file = folder.0.join("shop.json");
        fs::write(&file, json!({"service": service}).to_string()).expect("a file");
        let mut command = ferrovia_command();
        command.arg("check").arg(file).args(["--entryPoints.web.address=:80", "--api"]);
        let output = command.output().expect("the command runs");
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (is_good, text) = check("traefik.http.routers.shop.rule=Host(`shop.org`)");
    assert!(is_good && text.contains("1 router"), "{text}");
    let (is_good, text) = check("traefik.http.routers.shop.priority=high");
    let place = "Consul service shop, tag traefik.http.routers.shop.priority";
    assert!(!is_good && text.contains(place), "{text}");
}

#[test]
fn consul_variables_supply_the_login_and_namespace_that_are_not_configured() {
    let check = |providers: fn(SocketAddr) -> Value, login: &str, namespace: &str| {
        let (sender, heads) = std::sync::mpsc::channel();
        let consul = serve(move |_, head| {
            let _ = sender.send(head.to_owned());
            (500, String::new())
        });
        let proxy = ferrovia().env("CONSUL_HTTP_AUTH", "env:a:b").env("CONSUL_NAMESPACE", "env");
        let _proxy = proxy.providers(providers(consul)).start_listening();
        let head = heads.recv_timeout(TIMEOUT).expect("a request");
        assert!(head.contains(&STANDARD.encode(login)) && head.contains(namespace), "{head}");
    };
    check(|at| json!({"consul": {"endpoints": [at]}}), "env:a:b", "&ns=env");
    check(|at| json!({"consulCatalog": {"endpoint": {"address": at}}}), "env:a:b", "&ns=env");
    let configured = |at: SocketAddr| {
        let endpoint = json!({"address": at, "httpAuth": {"username": "own", "password": "c"}});
        json!({"consulCatalog": {"endpoint": endpoint, "namespaces": ["own"]}})
    };
    check(configured, "own:c", "&ns=own");
}
