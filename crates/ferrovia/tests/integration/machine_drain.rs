//! `ferrovia machine`: it exits with 0 only when a reboot is safe.

pub(crate) mod fixture;

use std::io::Write;
use std::net::UdpSocket;
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::ports::ReservedPort;
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use self::fixture::{
    Machine, UPGRADE, await_listed, check, command, expect_cut, expect_from, proxy, routes, send,
};
use crate::alerts::receivers::HttpReceiver;
use crate::alerts::short_timers;
use crate::binary::ferrovia;

const SAFE: &str = "safe to reboot";

fn start(options: Value) -> (RunningProxy, Machine, Machine) {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    (proxy(&routes(&[one.url(), two.url()], options)).start(), one, two)
}

fn await_requests(site: &RunningProxy, machine: &Machine, count: usize) {
    eventually("the requests are in flight", || {
        let (_, body) = get(site.api(), "localhost", &format!("/api/machines/{}", machine.address));
        serde_json::from_str::<Value>(&body).is_ok_and(|it| it["remaining"]["requests"] == count)
    });
}

#[test]
fn drain_waits_for_a_removed_server_and_covers_it_when_it_returns() {
    let (mut site, one, two) = start(json!({}));
    let mut upload = send(site.web(), "POST /upload", "Content-Length: 2\r\n");
    upload.write_all(b"x").expect("a byte");
    await_requests(&site, &one, 1);
    site.apply_file("r.yml", &routes(&[two.url()], json!({})).to_string());
    site.wait_for_config(&["r@file"], &[&one.address]);
    check(&site, &format!("drain {} --timeout=2s", one.address), 1, "draining: 1 request,");
    upload.write_all(b"\n").expect("a byte");
    expect_from(&upload, "one");
    check(&site, &format!("drain {}", one.address), 0, SAFE);

    let by_name = one.url().replace("127.0.0.1", "localhost");
    site.apply_file("r.yml", &routes(&[by_name.clone(), two.url()], json!({})).to_string());
    site.wait_for_config(&[&by_name], &[]);
    assert_eq!(site.get("a.test", "/").1, "<two>");
    check(&site, &format!("resume {by_name}"), 1, "resume it by that name");
    check(&site, &format!("resume {}", one.address), 0, "in service");
    assert_eq!(site.get("a.test", "/").1, "<one>");
}

#[test]
fn deadline_closes_every_protocol_and_resends_what_it_may() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let port = ReservedPort::reserve().expect("a port");
    let mut file = routes(&[one.url(), two.url()], json!({}));
    for protocol in ["tcp", "udp"] {
        // UDP has no backups, so a zone makes the first server the preferred one.
        let servers = json!([{"address": one.address, "zone": "a"}, {"address": two.address}]);
        file[protocol] = json!({
            "routers": {"r": {"service": "s", "entryPoints": [protocol]}},
            "services": {"s": {"loadBalancer": {"servers": servers}}},
        });
    }
    file["tcp"]["routers"]["r"]["rule"] = json!("HostSNI(`*`)");
    let udp = json!({"address": format!("{}/udp", port.address()), "udp": {"timeout": "1h"}});
    let site = proxy(&file)
        .settings(json!({"core": {"zone": "a"}}))
        .entry_point("tcp", json!({"address": port.address()}))
        .entry_point("udp", udp)
        .start();
    let client = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    client.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let check_datagram = |expected: &[u8; 3]| {
        let mut reply = [0; 3];
        client
            .send_to(b"?", port.address())
            .and_then(|_| client.recv(&mut reply))
            .expect("a reply");
        assert_eq!(&reply, expected);
    };
    let streams = [
        send(site.web(), "GET /stream", ""),
        send(site.web(), "GET /tunnel", UPGRADE),
        send(port.address(), "GET /", ""),
    ];
    for stream in &streams {
        expect_from(stream, "one");
    }
    check_datagram(b"one");
    // This leaves a pooled connection, whose loss is otherwise retried on the same server.
    assert_eq!(site.get("a.test", "/").1, "<one>");
    let hanging = send(site.web(), "GET /hang", "");
    await_requests(&site, &one, 2);

    check(&site, &format!("drain {} --timeout=1s", one.address), 1, "2 requests, 3 connections");
    check_datagram(b"one");
    expect_from(&send(port.address(), "GET /", ""), "two");
    check(&site, &format!("drain {} --deadline=0s", one.address), 0, SAFE);
    streams.into_iter().for_each(expect_cut);
    expect_from(&hanging, "two");
    check_datagram(b"two");
}

#[test]
fn http2_stream_counts_until_the_deadline_cuts_it() {
    let (inner, _one, two) = start(json!({}));
    let site = proxy(&routes(&[format!("h2c://{}", inner.web()), two.url()], json!({}))).start();
    let stream = send(site.web(), "GET /stream", "");
    expect_from(&stream, "one");
    check(&site, &format!("drain {} --deadline=1h --timeout=2s", inner.web()), 1, "1 request,");
    check(&site, &format!("drain {} --deadline=0s", inner.web()), 0, SAFE);
    expect_cut(stream);
}

#[test]
fn sticky_clients_stay_until_a_deadline_is_set() {
    let (site, one, _two) = start(json!({"sticky": {"cookie": {"name": "head"}}}));
    let response = expect_from(&send(site.web(), "GET /", ""), "one");
    let cookie = response.split([' ', ';', '\r']).find(|it| it.starts_with("head="));
    let cookie = format!("Cookie: {}\r\n", cookie.expect("a cookie"));
    check(&site, &format!("drain {} --timeout=2s", one.address), 1, "1 sticky client");
    expect_from(&send(site.web(), "GET /", &cookie), "one");
    expect_from(&send(site.web(), "GET /", ""), "two");
    check(&site, &format!("drain {} --deadline=1h", one.address), 0, SAFE);
    expect_from(&send(site.web(), "GET /", &cookie), "two");
}

#[test]
fn resume_fails_a_waiting_drain_cancels_its_deadline_and_awaits_health() {
    let (site, one, _two) = start(json!({"healthCheck": {"path": "/", "interval": "100ms"}}));
    let tunnel = send(site.web(), "GET /tunnel", UPGRADE);
    expect_from(&tunnel, "one");
    let line = format!("machine drain {} --deadline=1h --timeout=90s", one.address);
    await_listed(&site, "");
    let waiting = command(&site, &line).stderr(Stdio::piped()).spawn().expect("a process");
    await_listed(&site, "deadline");
    one.is_failing.store(true, Ordering::Relaxed);
    eventually("the server is down", || site.log().contains("server is down"));
    check(&site, &format!("resume {} --timeout=2s", one.address), 1, "of s@file to be healthy");
    let output = waiting.wait_with_output().expect("output");
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("undone"));
    assert!(!get(site.api(), "localhost", "/api/machines").1.contains("deadline"));
    one.is_failing.store(false, Ordering::Relaxed);
    site.wait_for_response("a.test", "<one>");
}

#[test]
fn drain_rejects_unknown_names_and_the_last_server() {
    let (site, one, two) = start(json!({}));
    check(&site, "drain 127.0.0.9", 1, "no server matches 127.0.0.9");
    check(&site, "resume 127.0.0.9", 1, "no server matches");
    check(&site, "drain head*", 1, "invalid machine");
    check(&site, "drain 127.0.0.1 --deadline=-1s", 1, "negative");
    check(&site, "drain localhost", 1, "last available server of s@file");
    check(&site, &format!("drain {}", one.address), 0, SAFE);
    check(&site, &format!("drain {}", two.address), 1, "last available server");
    check(&site, "drain localhost --force", 0, SAFE);
    assert_eq!(site.get("a.test", "/").0, "503");
    check(&site, &format!("resume {}", one.address), 1, "covered by the drain of localhost");
    check(&site, "resume localhost", 0, "in service");
}

#[test]
fn reboot_is_not_safe_without_another_working_server() {
    let (site, one, _two) = start(json!({}));
    let drain = format!("drain {}", one.address);
    check(&site, &drain, 0, SAFE);
    let closed = ReservedPort::reserve().expect("a port");
    let servers = [one.url(), format!("http://{}", closed.address())];
    site.apply_file("r.yml", &routes(&servers, json!({})).to_string());
    check(&site, &format!("{drain} --timeout=2s"), 1, "s@file has no other server");
    check(&site, &format!("{drain} --force"), 0, SAFE);
    check(&site, &format!("resume {}", one.address), 0, "in service");
    check(&site, &drain, 1, "last available server of s@file");
}

#[test]
fn drain_needs_no_force_behind_a_failover() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let mut file = routes(&[one.url()], json!({"healthCheck": {"path": "/"}}));
    file["http"]["routers"]["r"]["service"] = json!("pair");
    let services = &mut file["http"]["services"];
    services["pair"] = json!({"failover": {"service": "s", "fallback": "spare"}});
    services["spare"] = json!({"loadBalancer": {"servers": [{"url": two.url()}]}});
    let site = proxy(&file).start();
    check(&site, &format!("drain {}", one.address), 0, SAFE);
    assert_eq!(site.get("a.test", "/").1, "<two>");
    check(&site, &format!("drain {}", two.address), 1, "last available server of spare@file");
}

#[test]
fn drain_survives_a_crash() {
    let (mut site, one, _two) = start(json!({}));
    check(&site, &format!("drain {}", one.address), 0, SAFE);
    site.signal("KILL");
    site.wait_for_exit();
    let _restarted = ferrovia().config_file(site.static_file()).spawn_in(site.directory());
    await_listed(&site, SAFE);
    site.wait_for_response("a.test", "<two>");
}

#[test]
fn drain_waits_for_the_old_process_of_a_binary_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (site, one, two) = start(json!({}));
    let tunnel = send(site.web(), "GET /tunnel", UPGRADE);
    expect_from(&tunnel, "one");
    site.signal("USR2");
    eventually("the new process serves", || site.log().contains("serves now"));
    check(&site, &format!("drain {}", two.address), 0, SAFE);
    let drain = format!("drain {} --force", one.address);
    check(&site, &format!("{drain} --timeout=2s"), 1, "from before its upgrade");
    drop(tunnel);
    check(&site, &drain, 0, SAFE);
    site.signal("TERM");
}

#[test]
fn drain_counts_all_nodes_and_names_a_frozen_one() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let (file, secrets) = (routes(&[one.url(), two.url()], json!({})), TempDir::new("machines"));
    let secret = secrets.write("secret", "0123456789abcdef0123456789abcdef\n");
    let ports = [(); 2].map(|()| ReservedPort::reserve().expect("a port"));
    let peers = ports.each_ref().map(ReservedPort::address);
    let [first, second] = [("c1", peers[0]), ("c2", peers[1])].map(|(name, address)| {
        let own =
            json!({"nodeName": name, "address": address, "peers": peers, "secretFile": secret});
        proxy(&file).settings(json!({"cluster": own})).start()
    });
    let token = command(&first, "cluster token --role=data").output().expect("a token").stdout;
    let token = secrets.write("token", String::from_utf8_lossy(&token).trim());
    let own = json!({"nodeName": "d1", "role": "data", "peers": peers, "secretFile": token});
    let data =
        ferrovia().with_data_dir().settings(json!({"cluster": own, "providers": null})).start();
    let streams = [&second, &data].map(|node| send(node.web(), "GET /stream", ""));
    await_requests(&first, &one, 2);
    let drain = format!("drain {}", one.address);
    assert!(
        !command(&data, &format!("machine {drain}")).output().expect("output").status.success()
    );
    check(&first, &format!("{drain} --deadline=0s"), 0, SAFE);
    streams.into_iter().for_each(expect_cut);
    for node in [&first, &second, &data] {
        assert_eq!(node.get("a.test", "/").1, "<two>");
    }

    data.signal("STOP");
    await_listed(&first, "node d1 does not respond");
    check(&first, &format!("{drain} --timeout=1s"), 1, "node d1");
    data.signal("CONT");
    check(&second, &format!("resume {}", one.address), 0, "in service");
    data.wait_for_response("a.test", "<one>");
}

#[test]
fn resume_after_reboot_waits_until_the_machine_has_gone_and_returned() {
    let (site, one, _two) = start(json!({"healthCheck": {"path": "/", "interval": "100ms"}}));
    let resume = format!("resume {} --after-reboot", one.address);
    check(&site, &resume, 1, "is not drained");
    check(&site, &format!("drain {}", one.address), 0, SAFE);
    check(&site, &format!("{resume} --timeout=2s"), 1, "of s@file to go down");
    assert_eq!(site.get("a.test", "/").1, "<two>");
    one.is_failing.store(true, Ordering::Relaxed);
    await_listed(&site, "of s@file to be healthy");
    one.is_failing.store(false, Ordering::Relaxed);
    site.wait_for_response("a.test", "<one>");
}

#[test]
fn server_that_fails_its_checks_is_no_survivor() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    two.is_failing.store(true, Ordering::Relaxed);
    let mut file = routes(&[one.url(), two.url()], json!({}));
    file["http"]["services"]["s"]["loadBalancer"]["strategy"] = json!("wrr");
    let hook = HttpReceiver::start();
    let alerts = json!({"alerts": {"destinations": {"hook": {"url": hook.url()}}}});
    let site = proxy(&file).settings(short_timers()).settings(alerts).start();
    testkit::wait::eventually_within("a warning about it", Duration::from_secs(90), || {
        hook.has_received(&two.address)
    });
    check(&site, &format!("drain {}", one.address), 1, "last available server of s@file");
}

#[test]
fn server_that_fails_requests_is_no_survivor_without_alerts() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let mut file = routes(&[one.url(), two.url()], json!({}));
    file["http"]["services"]["s"]["loadBalancer"]["strategy"] = json!("wrr");
    let site = proxy(&file).start();
    two.is_failing.store(true, Ordering::Relaxed);
    let failures = (0..16).filter(|_| site.get("a.test", "/").0 == "503").count();
    assert!(failures >= 3, "{failures}");
    check(&site, &format!("drain {}", one.address), 1, "last available server of s@file");
}

#[test]
fn drain_names_middlewares_that_need_the_machine_and_shows_in_the_status() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let mut file = routes(&[one.url(), two.url()], json!({}));
    file["http"]["routers"]["r"]["middlewares"] = json!(["login"]);
    file["http"]["middlewares"] = json!({"login": {"forwardAuth": {"address": one.url()}}});
    let site = proxy(&file).start();
    check(&site, &format!("drain {}", one.address), 0, "middleware login@file still needs it");
    let (_, body) = get(site.api(), "localhost", "/api/sites/a.test");
    assert_eq!(body.parse::<Value>().expect("JSON")["drainedMachines"], json!([one.address]));
    let status = command(&site, "status").output().expect("output");
    assert!(String::from_utf8_lossy(&status.stdout).contains("out of service"), "{status:?}");
}

#[test]
fn standby_has_neither_gone_down_nor_delays_a_resume() {
    let check_options = json!({"path": "/", "interval": "100ms", "allowStandby": true});
    let (site, one, _two) = start(json!({"healthCheck": check_options}));
    one.is_failing.store(true, Ordering::Relaxed);
    eventually("the server is down", || site.log().contains("server is down"));
    check(&site, &format!("drain {}", one.address), 0, SAFE);
    check(&site, &format!("resume {} --after-reboot --timeout=3s", one.address), 1, "to go down");
    check(&site, &format!("resume {}", one.address), 0, "in service");
}

#[test]
fn standby_is_not_back_while_only_its_check_port_responds() {
    let (agent, primary) = (Machine::start("agent"), Machine::start("two"));
    agent.is_failing.store(true, Ordering::Relaxed);
    let closed = ReservedPort::reserve().expect("a port");
    let port: u16 =
        agent.address.rsplit_once(':').and_then(|it| it.1.parse().ok()).expect("a port");
    let options = json!({"path": "/", "port": port, "interval": "100ms", "allowStandby": true});
    let urls = [format!("http://{}", closed.address()), primary.url()];
    let site = proxy(&routes(&urls, json!({"healthCheck": options}))).start();
    eventually("the server is down", || site.log().contains("server is down"));
    check(&site, &format!("drain {} --force", closed.address()), 0, SAFE);
    check(&site, &format!("resume {} --timeout=3s", closed.address()), 1, "to be healthy");
}
