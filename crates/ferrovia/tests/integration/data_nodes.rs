//! Data nodes, and the lifecycle hooks that run when a node starts and stops.

mod nodes;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::running_proxy::get;
use testkit::temp_dir::TempDir;

use crate::binary::{ferrovia, ferrovia_command};

const LIMIT: Duration = Duration::from_secs(30);

/// Returns a subcommand for the node whose `static.yml` is in this directory.
fn command(folder: &Path, words: &[&str]) -> Command {
    let mut command = ferrovia_command();
    command.args(words).arg("--configFile=static.yml").current_dir(folder);
    command
}

fn command_output(folder: &Path, words: &[&str]) -> String {
    let output = command(folder, words).output().expect("the command runs");
    let (good, bad) = (output.stdout, output.stderr);
    String::from_utf8_lossy(&[good, bad].concat()).into_owned()
}

fn write(folder: &Path, name: &str, value: &Value) {
    fs::create_dir_all(folder).expect("a folder");
    fs::write(folder.join(name), value.to_string()).expect("a file");
}

/// The status of an answer, with a login if there is one.
fn status(port: &ReservedPort, host: &str, login: &str) -> Option<u16> {
    let mut connection = RawClientConnection::connect(port.address()).ok()?;
    let login = match login {
        "" => String::new(),
        login => format!("Authorization: {login}\r\n"),
    };
    connection.send(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{login}\r\n").as_bytes());
    connection.read_response().ok().map(|answer| answer.status)
}

#[test]
#[expect(clippy::too_many_lines, reason = "each step needs the state that the last one left")]
fn data_node_serves_the_configuration_of_its_control_node() {
    let directory = TempDir::new("data-nodes");
    let (control, data) = (directory.join("control"), directory.join("data"));
    let claim = || ReservedPort::reserve().expect("a free port");
    let [peer, web, secure, api, orders] = [claim(), claim(), claim(), claim(), claim()];
    fs::create_dir_all(&control).expect("a folder");
    fs::create_dir_all(&data).expect("a folder");
    directory.write("secret", "0123456789abcdef0123456789abcdef\n");

    // Files that only the control node has, by relative paths.
    let mut certificates = TestPki::new(&control);
    certificates.issue("shop.test").expect("a certificate");
    fs::write(control.join("users"), "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n").expect("a file");
    fs::write(control.join("key"), "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n").expect("a file");
    fs::write(control.join("secret"), "what the provider knows\n").expect("a file");
    fs::write(control.join("closed.html"), "closed").expect("a file");
    fs::write(control.join("trigger"), "").expect("a file");
    fs::create_dir_all(control.join("crs/rules")).expect("a folder");
    fs::write(control.join("crs/crs-setup.conf"), "SecAction \"id:1,pass,nolog\"").expect("a file");
    let rule = |word: &str| {
        let rule =
            format!("SecRule ARGS \"@pmFromFile words.data\" \"id:2,phase:2,deny\"\n# {word}");
        fs::write(control.join("crs/rules/a.conf"), rule).expect("a file");
        fs::write(control.join("crs/rules/words.data"), word).expect("a file");
    };
    rule("attack");
    let cluster = |more: Value| {
        let mut cluster = json!({"peers": [peer.address().to_string()]});
        cluster.as_object_mut().expect("a map").extend(more.as_object().cloned().expect("a map"));
        cluster
    };
    write(
        &control,
        "static.yml",
        &json!({
            "entryPoints": {
                "web": {"address": "127.0.0.1:0"},
                "traefik": {"address": orders.address().to_string()},
            },
            "api": {"insecure": true, "token": "0123456789abcdef0123"},
            "providers": {"file": {"filename": "dynamic.yml"}, "providersThrottleDuration": "1ms"},
            "dataDir": "state",
            "cluster": cluster(json!({
                "secretFile": "../secret", "address": peer.address().to_string(), "nodeName": "c1",
            })),
        }),
    );
    let dynamic = |path: &str| {
        let router = |rule: &str, more: Value| {
            let mut router = json!({"rule": rule, "service": "noop@internal"});
            router.as_object_mut().expect("a map").extend(more.as_object().cloned().expect("one"));
            router
        };
        json!({
            "http": {
                "routers": {
                    "shop": router("Host(`shop.test`)", json!({"middlewares": ["staff"]})),
                    "secure": router("Host(`shop.test`)", json!({"tls": {}})),
                    "more": router(&format!("Host(`{path}.test`)"), json!({})),
                    "app": router("Host(`app.test`)", json!({"service": "app"})),
                    "key": router("Host(`key.test`)", json!({"middlewares": ["key"]})),
                    "login": router("Host(`login.test`)", json!({"middlewares": ["login"]})),
                    "closed": router("Host(`closed.test`)", json!({"middlewares": ["closed"]})),
                    "guarded": router("Host(`guarded.test`)", json!({"middlewares": ["shield"]})),
                },
                "middlewares": {
                    "staff": {"basicAuth": {"usersFile": "users"}},
                    "key": {"plugin": {"apiKey": {
                        "keySource": {"header": "Authorization", "headerAuthScheme": "Bearer"},
                        "secretNonBase64Encoded": true,
                        "secretValues": ["file:key"],
                    }}},
                    "login": {"oidc": {
                        "issuer": "http://127.0.0.1:1",
                        "clientId": "shop",
                        "clientSecret": "file:secret",
                        "redirectUrl": "/callback",
                        "unauthenticated": "unauthorized",
                    }},
                    "shield": {"waf": {"rules": "crs", "mode": "block"}},
                    "closed": {"maintenance": {
                        "enabled": true, "filename": "closed.html", "triggerFilename": "trigger",
                    }},
                },
                "services": {"app": {"loadBalancer": {"servers": [{"url": "http://127.0.0.1:1"}]}}},
            },
            "tls": {"certificates": [{"certFile": "shop.test.crt", "keyFile": "shop.test.key"}]},
        })
    };
    write(&control, "dynamic.yml", &dynamic("first"));
    let token = command_output(&control, &["cluster", "token", "--role=data"]);
    assert!(token.starts_with("ferrovia-data-"), "{token}");
    fs::write(data.join("token"), token).expect("a file");
    write(
        &data,
        "static.yml",
        &json!({
            "entryPoints": {
                "web": {"address": web.address().to_string()},
                "websecure": {"address": secure.address().to_string()},
                "traefik": {"address": api.address().to_string()},
            },
            "api": {"insecure": true},
            "ping": {},
            "metrics": {"prometheus": {}},
            "providers": {"providersThrottleDuration": "1ms"},
            "dataDir": "state",
            "cluster": cluster(json!({"secretFile": "token", "role": "data", "nodeName": "d1"})),
        }),
    );
    let start = |folder: &Path| ferrovia().spawn_in(folder);
    let mut second = start(&data);
    let mut first = start(&control);

    // noop@internal answers 418.
    let ann = "Basic YW5uOnNlY3JldA==";
    second.wait_until("the first routes", LIMIT, || status(&web, "first.test", "") == Some(418));
    assert_eq!(status(&web, "shop.test", ""), Some(401));
    assert_eq!(status(&web, "shop.test", ann), Some(418));
    assert_eq!(status(&web, "login.test", ""), Some(401));
    assert_eq!(status(&web, "key.test", ""), Some(401));
    assert_eq!(status(&web, "key.test", "Bearer secret"), Some(418));
    assert_eq!(status(&web, "closed.test", ""), Some(503));
    let asked = |query: &str| {
        let (status, _) = get(web.address(), "guarded.test", &format!("/?q={query}"));
        status.split_whitespace().find_map(|word| word.parse::<u16>().ok())
    };
    assert_eq!((asked("attack"), asked("peace")), (Some(403), Some(418)));
    let certificate = || {
        let options = TlsOptions { sni: Some("shop.test".to_owned()), ..TlsOptions::default() };
        RawClientConnection::connect_tls(secure.address(), &options).ok()??.tls?.certificate
    };
    let issued = certificates.issue("shop.test").expect("a certificate").certificate.clone();
    second.wait_until("the TLS entry point", LIMIT, || certificate().is_some());
    assert_eq!(certificate().map(|shown| shown.to_vec()), Some(issued.to_vec()));

    // Changes arrive, also those of files that the configuration names.
    write(&control, "dynamic.yml", &dynamic("second"));
    second.wait_until("the next routes", LIMIT, || status(&web, "second.test", "") == Some(418));
    assert_eq!(status(&web, "first.test", ""), Some(404));
    fs::write(control.join("users"), "bob:x\n").expect("a file");
    second.wait_until("the new users", LIMIT, || status(&web, "shop.test", ann) == Some(401));
    fs::write(control.join("key"), "{SHA}t8j/uPvGfBcTKODo9kNpTo5hszU=\n").expect("a file");
    second.wait_until("the new key", LIMIT, || {
        status(&web, "key.test", "Bearer secret") == Some(401)
    });
    rule("peace");
    second.wait_until("the new rules", LIMIT, || asked("peace") == Some(403));
    assert_eq!(asked("attack"), Some(418));
    fs::rename(control.join("crs"), control.join("moved")).expect("a folder");
    fs::remove_file(control.join("trigger")).expect("a file");
    second.wait_until("the end of a break", LIMIT, || status(&web, "closed.test", "") == Some(418));
    // Like the control node, a data node keeps rules that have vanished.
    assert_eq!((asked("peace"), asked("attack")), (Some(403), Some(418)));
    fs::rename(control.join("moved"), control.join("crs")).expect("a folder");

    let order = r#"{"url": "http://127.0.0.1:1", "state": "drain"}"#;
    let mut connection = RawClientConnection::connect(orders.address()).expect("a connection");
    let head = "POST /api/http/services/app@file/servers HTTP/1.1\r\nHost: x\r\n\
                Authorization: Bearer 0123456789abcdef0123\r\nContent-Type: application/json\r\n";
    connection.send(format!("{head}Content-Length: {}\r\n\r\n{order}", order.len()).as_bytes());
    assert_eq!(connection.read_response().expect("an answer").status, 200);
    second.wait_until("the order", LIMIT, || {
        get(api.address(), "x", "/api/http/services/app@file/servers").1.contains("DRAIN")
    });
    let (_, nodes) = get(orders.address(), "x", "/api/nodes");
    assert!(nodes.contains(r#""name":"d1","status":"ready","role":"data""#), "{nodes}");

    let list = || command_output(&control, &["nodes"]);
    assert!(list().contains("d1") && list().contains("data"), "{}", list());
    assert_eq!(command_output(&control, &["node", "drain", "d1"]), "d1 is drained\n");
    let ping = |status: &str| get(api.address(), "x", "/ping").0.contains(status);
    assert!(ping("503") && status(&web, "second.test", "") == Some(418));
    assert!(command_output(&data, &["node", "undrain"]).contains("is back in service"));
    assert!(ping("200"));
    let refused = command_output(&data, &["node", "drain", "c1"]);
    assert!(refused.contains("on a control node"), "{refused}");

    // Without any control node it starts and serves.
    first.signal("KILL").expect("a signal");
    first.wait(LIMIT).expect("an end");
    second.signal("KILL").expect("a signal");
    second.wait(LIMIT).expect("an end");
    let begun = Instant::now();
    let mut second = start(&data);
    second.wait_until("the old routes", LIMIT, || status(&web, "second.test", "") == Some(418));
    assert!(begun.elapsed() < LIMIT / 3, "it waits for nobody");
    assert!(
        command_output(&data, &["nodes"]).contains("ready"),
        "{}",
        command_output(&data, &["nodes"])
    );
    second.wait_until("the word", LIMIT, || {
        fs::read_to_string(data.join("proxy.log"))
            .is_ok_and(|log| log.contains("serving the last received configuration"))
    });
    let mut first = start(&control);
    second.wait_until("the confirmation", LIMIT, || {
        let (_, page) = get(api.address(), "x", "/metrics");
        page.contains("ferrovia_cluster_configuration_age_seconds 0.")
    });
    first.check_running().expect("the control node");
}

#[test]
fn on_ready_and_pre_drain_hooks_run_once_per_start_drain_undrain_or_sigterm() {
    let directory = TempDir::new("hooks");
    let folder = &directory.0;
    fs::create_dir(folder.join("state")).expect("a folder");
    let write_down =
        |word: &str| json!(["sh", "-c", format!("echo {word} $FERROVIA_HOOK >> done")]);
    write(
        folder,
        "static.yml",
        &json!({
            "entryPoints": {"web": {"address": "127.0.0.1:0"}},
            "dataDir": "state",
            "hooks": {
                "onReady": write_down("up"),
                "preDrain": write_down("down"),
                "postDrain": ["/does/not/exist"],
                "timeout": "20s",
            },
        }),
    );
    let mut process = ferrovia().spawn_in(folder);
    let wait = |process: &mut ProxyProcess, expected: &str| {
        let read = || fs::read_to_string(folder.join("done")).unwrap_or_default();
        process.wait_until(expected, LIMIT, || read() == expected);
    };
    wait(&mut process, "up onReady\n");
    assert!(command_output(folder, &["node", "drain"]).ends_with(", static.yml) is drained\n"));
    wait(&mut process, "up onReady\ndown preDrain\n");
    assert!(command_output(folder, &["node", "undrain"]).contains("is back in service"));
    wait(&mut process, "up onReady\ndown preDrain\nup onReady\n");
    process.signal("TERM").expect("a signal");
    assert!(process.wait(LIMIT).expect("an end").success());
    let text = || fs::read_to_string(folder.join("done")).expect("a file");
    let before = text();
    assert!(before.ends_with("up onReady\ndown preDrain\n"), "{before}");
    assert!(
        process.read_log().contains("hooks.postDrain: /does/not/exist"),
        "{}",
        process.read_log()
    );
    // A command that counts is not called twice for one step.
    let mut process = ferrovia().spawn_in(folder);
    wait(&mut process, &format!("{before}up onReady\n"));
    assert!(command_output(folder, &["node", "drain"]).ends_with(" is drained\n"));
    let drained = format!("{before}up onReady\ndown preDrain\n");
    wait(&mut process, &drained);
    process.signal("TERM").expect("a signal");
    assert!(process.wait(LIMIT).expect("an end").success());
    assert_eq!(text(), drained);
}

#[test]
fn a_reload_changes_the_hooks() {
    let directory = TempDir::new("hooks-reload");
    let folder = &directory.0;
    fs::create_dir(folder.join("state")).expect("a folder");
    let configure = |word: &str| {
        let hook = json!(["sh", "-c", format!("echo {word} >> done")]);
        let settings = json!({
            "entryPoints": {"web": {"address": "127.0.0.1:0"}},
            "dataDir": "state",
            "hooks": {"onReady": hook, "preDrain": hook},
        });
        write(folder, "static.yml", &settings);
    };
    let done = || fs::read_to_string(folder.join("done")).unwrap_or_default();
    configure("old");
    let mut process = ferrovia().spawn_in(folder);
    process.wait_until("the old hook", LIMIT, || done() == "old\n");
    configure("new");
    assert!(command_output(folder, &["reload"]).contains("reloaded"));
    assert!(command_output(folder, &["node", "drain"]).ends_with(" is drained\n"));
    process.wait_until("the new hook", LIMIT, || done() == "old\nnew\n");
}
