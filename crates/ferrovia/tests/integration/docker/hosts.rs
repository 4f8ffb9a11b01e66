//! Two Docker daemons, each in a network namespace behind a virtual cable.

use std::process::Command;

use serde_json::json;
use testkit::running_proxy::{RunningProxy, get};
use testkit::wait::eventually_within;

use super::{Docker, LIMIT, command, tools};
use crate::binary::ferrovia;

#[test]
fn two_docker_hosts_are_balanced_and_survive_a_power_loss() {
    if testkit::require_condition("Docker", tools().join("usr/sbin/dockerd").exists())
        && testkit::require_program("ip").is_some()
    {
        crate::namespaces::run_test(
            module_path!(),
            "silent_host_keeps_its_routes_and_delays_no_other",
        );
    }
}

#[test]
#[ignore = "needs namespaces, which another test makes"]
fn silent_host_keeps_its_routes_and_delays_no_other() {
    let one = start_host(1);
    let two = start_host(2);
    publish(&one, "shop1", "shop");
    publish(&two, "shop2", "shop");
    publish(&two, "wiki2", "wiki");
    let hosts = json!({
        "one": {"endpoint": "tcp://10.77.1.2:2375"},
        "two": {"endpoint": "tcp://10.77.2.2:2375"},
    });
    let mut proxy =
        ferrovia().providers(json!({"docker": {"hosts": hosts}})).start_with_router("wiki@docker");
    proxy.wait_for_response("shop.test", "shop1");
    proxy.wait_for_response("shop.test", "shop2");

    check_access_control(&proxy, [&one, &two]);

    // Without its address, the host drops all packets and closes no connection.
    run_on(&two, "ip address flush dev eth0");
    publish(&one, "blog1", "blog");
    proxy.wait_for_response("blog.test", "blog1");
    proxy.reload_with(json!({"providers": {"docker": {"httpClientTimeout": "1s"}}}));
    let api = proxy.api();
    let has_finding = |text: &str| get(api, "127.0.0.1", "/api/diagnostics").1.contains(text);
    eventually_within("a finding", LIMIT, || has_finding("Docker host two"));
    proxy.wait_for_config(&["wiki@docker", "blog@docker"], &[]);

    run_on(&two, "ip address add 10.77.2.2/24 dev eth0");
    let limited =
        json!({"httpClientTimeout": null, "hosts": {"two": {"hostnames": ["wiki.test"]}}});
    proxy.reload_with(json!({"providers": {"docker": limited}}));
    proxy.wait_for_config(&["wiki@docker-two"], &["shop@docker-two", "\"wiki@docker\""]);
    proxy.wait_for_response("wiki.test", "wiki2");
    assert!(has_finding("host two, container shop2"));
    for _ in 0..4 {
        assert_eq!(proxy.body_or_status("shop.test"), "shop1");
    }

    proxy.reload_with(json!({"providers": {"docker": {"hosts": {"two": {"hostnames": []}}}}}));
    proxy.wait_for_config(&["shop@docker"], &["wiki@docker"]);
    proxy.wait_for_response("wiki.test", "404");
    assert_eq!(proxy.body_or_status("shop.test"), "shop1");
}

/// Runs a container named `app` on each host, and revokes the access to the second.
fn check_access_control(proxy: &RunningProxy, [one, two]: [&Docker; 2]) {
    let start = |docker: &Docker, site: &str, labels: &[&str]| {
        let rule = format!("--label=traefik.http.routers.{site}.rule=Host(`{site}.test`)");
        let common = ["run", "-d", "-p", "0.0.0.0::80", "--name", "app", "-h", site, &rule];
        docker.run(&[&common[..], labels, &["web"]].concat());
    };
    let list = "--label=traefik.http.routers.private.middlewares=lan";
    let guard = "--label=traefik.http.middlewares.lan.ipallowlist.sourcerange=127.0.0.1";
    start(one, "public", &[]);
    start(two, "private", &[list, guard]);
    proxy.wait_for_response("private.test", "private");
    proxy.wait_for_response("public.test", "public");
    for _ in 0..4 {
        assert_eq!(proxy.body_or_status("public.test"), "public");
    }
    let (misspelled, emptied) = (list.replace("routers", "router"), guard.replace("127.0.0.1", ""));
    for (labels, finding) in
        [([&*misspelled, guard], "not understood"), ([list, &emptied], "sourceRange")]
    {
        two.run(&["rm", "-f", "app"]);
        start(two, "private", &labels);
        eventually_within(finding, LIMIT, || {
            get(proxy.api(), "127.0.0.1", "/api/diagnostics").1.contains(finding)
        });
        assert_eq!(proxy.body_or_status("private.test"), "404");
    }
}

/// Starts a daemon at `10.77.NUMBER.2`.
fn start_host(number: u8) -> Docker {
    let mut dockerd = command("bin/busybox");
    dockerd.args(["unshare", "-n"]).arg(tools().join("usr/sbin/dockerd"));
    dockerd.args(["--host=tcp://0.0.0.0:2375", "--tls=false"]);
    let docker = Docker::start_with(&format!("host{number}"), dockerd);
    let pid = docker.daemon.id();
    run(&format!("ip link add host{number} type veth peer name eth0 netns {pid}"));
    run(&format!("ip address add 10.77.{number}.1/24 dev host{number}"));
    run(&format!("ip link set host{number} up"));
    run_on(&docker, &format!("ip address add 10.77.{number}.2/24 dev eth0"));
    run_on(&docker, "ip link set eth0 up");
    docker
}

/// Starts a container of the site `SITE.test` with a published port.
fn publish(docker: &Docker, name: &str, site: &str) {
    let rule = format!("--label=traefik.http.routers.{site}.rule=Host(`{site}.test`)");
    let port = format!("--label=traefik.http.services.{site}.loadbalancer.server.port=80");
    docker.run(&[
        "run",
        "-d",
        "-p",
        "0.0.0.0::80",
        "--name",
        name,
        "-h",
        name,
        &rule,
        &port,
        "web",
    ]);
}

fn run_on(docker: &Docker, line: &str) {
    run(&format!("nsenter --net --target {} {line}", docker.daemon.id()));
}

fn run(line: &str) {
    let output = Command::new("sh").args(["-c", line]).output().expect("a shell");
    assert!(output.status.success(), "{line}: {output:?}");
}
