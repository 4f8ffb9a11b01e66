//! Crashed containers raise alerts, and stopped ones do not.

use super::*;
use crate::alerts::receivers::HttpReceiver;

#[test]
fn only_failed_containers_raise_alerts() {
    in_namespaces("alerts::each_failure_gives_one_alert_and_one_recovery");
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn each_failure_gives_one_alert_and_one_recovery() {
    let docker = Docker::start("alerts");
    let hook = HttpReceiver::start();
    let flags = docker.directory.join("flags");
    fs::create_dir(&flags).expect("a directory");
    // Each container runs its action once the file `fail` exists.
    let run = |name: &str, options: &[&str], action: &str| {
        let volume = format!("--volume={}:/flags", flags.display());
        let label = format!("--label=traefik.http.routers.{name}.rule=Host(`{name}`)");
        let script = format!(
            "sh /run.sh & while busybox sleep 0.3; do [ -e /flags/fail ] && {action}; done"
        );
        docker.run(
            &[
                &["run", "--detach", "--name", name, &volume, &label],
                options,
                &["web", "sh", "-c", &script],
            ]
            .concat(),
        );
    };
    docker.run(&["run", "--name=old", "--detach", "web", "sh", "-c", "exit 1"]);
    run("crash", &[], "exit 3");
    // containerd sometimes loses the `oom` event of a container that ends at once.
    let exhaust_memory = "{ (a=a; while :; do a=$a$a; done); code=$?; \
                          until [ -e /flags/reported ]; do busybox sleep 0.1; done; exit $code; }";
    run("memory", &["--memory=16m", "--memory-swap=16m"], exhaust_memory);
    run("loop", &["--restart=always"], "exit 1");
    run("sick", &["--health-cmd=[ ! -e /flags/fail ]", "--health-interval=1s"], ":");
    run("job", &[], "exit 0");
    ["stopped", "updated", "removed"].into_iter().for_each(|name| run(name, &[], ":"));
    let start = || {
        ProxyBuilder::new(Path::new(BINARY))
            .with_data_dir()
            .web(json!({"address": ":8000"}))
            .entry_point("traefik", json!({"address": ":8080"}))
            .api(json!({"insecure": true}))
            .providers(json!({"docker": {"endpoint": docker.host()}}))
            .settings(
                json!({"alerts": {"delay": "5s", "destinations": {"hook": {"url": hook.url()}}}}),
            )
            .spawn_in(&docker.directory.join("proxy"))
    };
    let wait_for_site = |name: &str, text: &str| {
        let path = format!("/api/sites/{name}");
        eventually_within(text, LIMIT, || {
            testkit::running_proxy::get(
                SocketAddr::from(([127, 0, 0, 1], 8080)),
                "localhost",
                &path,
            )
            .1
            .contains(text)
        });
    };
    let proxy = start();
    wait_for_site("sick", "sick@docker");

    docker.run(&["stop", "--time=0", "stopped", "updated"]);
    docker.run(&["rm", "--force", "updated", "removed"]);
    run("updated", &[], ":");
    fs::write(flags.join("fail"), "").expect("a file");
    eventually_within("Docker reports the lack of memory", LIMIT, || {
        !docker.read(&["events", "--since=1h", "--until=0s", "--filter=event=oom"]).is_empty()
    });
    fs::write(flags.join("reported"), "").expect("a file");
    let causes = [
        "`crash` exited with code 3",
        "`memory` was killed for lack of memory",
        "`loop` exited with code 1",
        "`sick` is unhealthy",
    ];
    for cause in causes {
        eventually_within(cause, LIMIT, || hook.has_received(cause));
    }
    proxy.stop().expect("a shutdown");
    let _proxy = start();
    wait_for_site("crash", "upstream-crashed");

    fs::remove_file(flags.join("fail")).expect("a file");
    docker.run(&["start", "crash", "memory"]);
    eventually_within("all recover", LIMIT, || hook.alerts().len() >= 8);
    let mut states = BTreeMap::<String, Vec<Value>>::new();
    for alert in hook.alerts() {
        states
            .entry(alert["subject"].as_str().expect("a name").into())
            .or_default()
            .push(alert["state"].clone());
    }
    let both = ["firing", "recovered"];
    assert_eq!(json!(states), json!({"crash": both, "memory": both, "loop": both, "sick": both}));
}

#[test]
fn automatic_removal_and_a_failed_update_are_no_stop() {
    in_namespaces("alerts::removed_crash_and_start_error_raise_alerts");
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn removed_crash_and_start_error_raise_alerts() {
    let (docker, hook) = (Docker::start("removals"), HttpReceiver::start());
    let label = |name: &str| format!("--label=traefik.http.routers.{name}.rule=Host(`{name}`)");
    let script = "sh /run.sh & until [ -e /fail ]; do busybox sleep 0.3; done; exit 4";
    for name in ["disposable", "updated", "retired"] {
        let options = ["run", "--detach", "--rm", "--name", name, &label(name)];
        docker.run(&[&options[..], &["web", "sh", "-c", script]].concat());
    }
    let _proxy = ProxyBuilder::new(Path::new(BINARY))
        .with_data_dir()
        .web(json!({"address": ":8000"}))
        .entry_point("traefik", json!({"address": ":8080"}))
        .api(json!({"insecure": true}))
        .providers(json!({"docker": {"endpoint": docker.host()}}))
        .settings(json!({"alerts": {"delay": "2s", "destinations": {"hook": {"url": hook.url()}}}}))
        .spawn_in(&docker.directory.join("proxy"));
    eventually_within("the sites are listed", LIMIT, || {
        let api = SocketAddr::from(([127, 0, 0, 1], 8080));
        testkit::running_proxy::get(api, "localhost", "/api/sites").1.contains("retired@docker")
    });
    docker.run(&["rm", "--force", "retired", "updated"]);
    docker.run(&["create", "--name=successor", &label("updated"), "web", "/missing"]);
    let start = docker.command(&["start", "successor"]).output();
    assert!(!start.expect("it runs").status.success());
    docker.run(&["exec", "--detach", "disposable", "sh", "-c", ": > /fail"]);
    for cause in ["`disposable` exited with code 4", "`successor` failed to start"] {
        eventually_within(cause, LIMIT, || hook.has_received(cause));
    }
    assert!(!hook.has_received("retired"));
}

#[test]
fn removed_container_raises_no_alert_until_its_site_is_used() {
    in_namespaces("alerts::only_used_sites_of_removed_containers_raise_alerts");
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn only_used_sites_of_removed_containers_raise_alerts() {
    let (docker, hook) = (Docker::start("previews"), HttpReceiver::start());
    docker.container("first", &[]);
    let _proxy = ProxyBuilder::new(Path::new(BINARY))
        .with_data_dir()
        .web(json!({"address": ":8000"}))
        .entry_point("traefik", json!({"address": ":8080"}))
        .entry_point("database", json!({"address": ":9000"}))
        .entry_point("idle", json!({"address": ":9001"}))
        .api(json!({"insecure": true}))
        .providers(json!({"docker": {"endpoint": docker.host()}}))
        .settings(json!({"alerts": {"delay": "5s", "destinations": {"hook": {"url": hook.url()}}}}))
        .spawn_in(&docker.directory.join("proxy"));
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let get = |port, host: &str, path: &str| testkit::running_proxy::get(address(port), host, path);
    let wait_for_router = |name: &str| {
        let name = format!("{name}@docker");
        eventually_within(&name, LIMIT, || {
            get(8080, "localhost", "/api/rawdata").1.contains(&name)
        });
    };
    wait_for_router("first");
    let http =
        |name: &str| vec![format!("--label=traefik.http.routers.{name}.rule=Host(`{name}`)")];
    let tcp = |name: &str| {
        let options = ["rule=HostSNI(`*`)".to_owned(), format!("entrypoints={name}")];
        options.map(|option| format!("--label=traefik.tcp.routers.{name}.{option}")).to_vec()
    };
    let script = "sh /run.sh & until [ -e /fail ]; do busybox sleep 0.3; done; exit 4";
    let containers = [
        ("preview", http("preview")),
        ("idle", tcp("idle")),
        ("database", tcp("database")),
        ("shop", http("shop")),
    ];
    for (name, labels) in &containers {
        let mut arguments = vec!["run", "--detach", "--rm", "--name", name];
        arguments.extend(labels.iter().map(String::as_str).chain(["web", "sh", "-c", script]));
        docker.run(&arguments);
    }
    wait_for_router("shop");
    // The containers may not listen yet, but an error counts as a visit too.
    for (port, host) in [(8000, "shop"), (9000, "any")] {
        let mut client = TcpStream::connect(address(port)).expect("a connection");
        write!(client, "GET / HTTP/1.0\r\nHost: {host}\r\n\r\n").expect("a request");
        let _ = client.read(&mut [0]);
    }
    for (name, _) in &containers {
        docker.run(&["exec", "--detach", name, "sh", "-c", ": > /fail"]);
        eventually_within("its removal", LIMIT, || !docker.read(&["ps", "--all"]).contains(name));
    }
    for cause in ["`database` exited with code 4", "`shop` exited with code 4"] {
        eventually_within(cause, LIMIT, || hook.has_received(cause));
    }
    assert!(!hook.has_received("preview") && !hook.has_received("idle"));
    assert_eq!(get(8000, "preview", "/").0, "404");
    TcpStream::connect(address(9001)).expect("a connection");
    for cause in ["`preview` exited with code 4", "`idle` exited with code 4"] {
        eventually_within(cause, LIMIT, || hook.has_received(cause));
    }
}
