//! What an operator with only a shell can find out.

use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::running_proxy::get;
use testkit::temp_dir::TempDir;
use testkit::wait::{eventually, eventually_within};

use super::{add_site, await_output, read, run};
use crate::alerts::short_timers;
use crate::binary::ferrovia_command;
use crate::machine_drain::fixture::{Machine, check, proxy, routes, send};

#[test]
fn status_of_a_site_shows_its_servers_paths_and_clients() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let mut file = routes(&[one.url()], json!({}));
    file["http"]["services"]["s"]["loadBalancer"]["servers"][0]["maxConnections"] = json!(1);
    add_site(&mut file, "tools", r"HostRegexp(`^.+\.tools\.test$`)", &[two.url()]);
    let site = proxy(&file).start();
    for path in ["/item/1", "/item/2"] {
        site.get("a.test", path);
    }
    one.is_failing.store(true, Ordering::Relaxed);
    site.get("a.test", "/item/3");
    site.get("x.tools.test", "/tool");
    let _waiting = [(); 3].map(|()| send(site.web(), "GET /hang", ""));

    let (_, text) = await_output(&site, "status https://A.test/cart", "ms 1 2 ");
    assert!(text.contains(&format!("{} s@file ", one.url())), "{text}");
    let (_, text) = await_output(&site, "status a.test", "/item/{id} 3 1 ");
    assert!(
        text.contains("BUSIEST CLIENT REQUESTS 127.0.0.1 3 ") && !text.contains("/tool"),
        "{text}"
    );

    // A rule without a hostname is listed, and found by its router or by a name that it matches.
    await_output(&site, "status", r"HostRegexp(`^.+\.tools\.test$`)");
    for name in ["tools", "tools@file", "x.tools.test"] {
        let (code, text) = await_output(&site, &format!("status {name}"), "/tool 1 0 ");
        assert!(
            code == Some(0) && text.contains(&two.url()) && !text.contains(&one.url()),
            "{text}"
        );
    }
    let (code, text) = run(&site, "status other.test");
    assert!(code == Some(2) && text.contains("no site or router matches"), "{text}");

    site.reload_with(json!({"api": {"requests": {"enabled": false}}}));
    await_output(&site, "status a.test", "requests are not recorded");
}

#[test]
fn cause_of_a_hanging_site_names_its_server() {
    let hung = TcpListener::bind("127.0.0.1:0").expect("a listener");
    let url = format!("http://{}", hung.local_addr().expect("an address"));
    // A site check would name the server itself.
    let settings = json!({"alerts": {"delay": "2s"}, "siteChecks": {"sites": "none"}});
    let site = proxy(&routes(std::slice::from_ref(&url), json!({}))).settings(settings).start();
    let mut clients: Vec<(Instant, TcpStream)> = Vec::new();
    eventually_within("the cause names the server", Duration::from_secs(90), || {
        clients.retain(|(began, _)| began.elapsed() < Duration::from_secs(2));
        if clients.last().is_none_or(|(began, _)| began.elapsed() > Duration::from_millis(500)) {
            clients.push((Instant::now(), send(site.web(), "GET /", "")));
        }
        let cause = read(&site, "/api/sites/a.test")["status"]["cause"].to_string();
        cause.contains(&format!("Most wait for `{url}`"))
    });
}

#[test]
fn failed_resume_gives_the_result_of_the_check() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let closed = ReservedPort::reserve().expect("a port");
    let options = json!({"healthCheck": {"path": "/", "interval": "100ms"}});
    let mut file = routes(&[one.url(), two.url()], options);
    add_site(
        &mut file,
        "b",
        "Host(`b.test`)",
        &[format!("http://{}", closed.address()), two.url()],
    );
    let site = proxy(&file).start();
    one.is_failing.store(true, Ordering::Relaxed);
    for (machine, result) in
        [(one.address.clone(), "503"), (closed.address().to_string(), "connect")]
    {
        check(&site, &format!("drain {machine}"), 0, "safe to reboot");
        check(&site, &format!("resume {machine} --timeout=1s"), 1, "timed out");
        let (_, text) = await_output(&site, "machine list", &format!("{machine} of"));
        eventually("the result is there", || {
            let (_, text) = run(&site, &format!("machine resume {machine} --timeout=0s"));
            text.split_once("last check: ").is_some_and(|(_, rest)| rest.contains(result))
        });
        assert!(text.contains("resuming"), "{text}");
    }
    assert!(run(&site, "machine undrain x").1.contains(r#"did you mean "resume""#));
    assert!(run(&site, "cluster resume").1.contains(r#"did you mean "undrain""#));
}

#[test]
fn refusal_to_drain_a_last_server_names_only_a_few_services() {
    let one = Machine::start("one");
    let mut file = routes(&[one.url()], json!({}));
    for number in 0..120 {
        add_site(
            &mut file,
            &format!("app{number}"),
            &format!("Host(`{number}.test`)"),
            &[one.url()],
        );
    }
    let (code, text) = run(&proxy(&file).start(), &format!("machine drain {}", one.address));
    assert!(code == Some(1) && text.contains("and at least 95 more") && text.len() < 300, "{text}");
}

#[test]
fn alerts_name_each_tcp_service_in_the_status_and_the_log() {
    let (one, closed) = (Machine::start("one"), ReservedPort::reserve().expect("a port"));
    let mut file = routes(&[one.url()], json!({}));
    for name in ["main_db", "queue"] {
        let rule = format!("HostSNI(`{name}.test`)").replace('_', "-");
        file["tcp"]["routers"][name] =
            json!({"rule": rule, "service": name, "tls": {"passthrough": true}});
        let (servers, check) =
            ([json!({"address": closed.address()})], json!({"interval": "200ms"}));
        file["tcp"]["services"][name] =
            json!({"loadBalancer": {"servers": servers, "healthCheck": check}});
    }
    let site = proxy(&file).settings(short_timers()).start();
    for name in ["TCP service main_db@file", "TCP service queue@file"] {
        await_output(&site, "status", name);
        eventually("the log names it", || site.log().contains(&format!("alert: {name} is down")));
    }
    assert!(
        get(site.api(), "localhost", "/api/notifications")
            .1
            .contains("TCP service main_db is down")
    );
}

#[test]
fn self_signed_site_of_the_proxy_command_is_no_error() {
    let (one, directory) = (Machine::start("one"), TempDir::new("proxy"));
    let port = ReservedPort::reserve().expect("a port");
    let data_dir = format!("--dataDir={}", directory.join("data").display());
    let mut proxy = ferrovia_command();
    let site = format!("https://app.localhost:{}", port.number());
    proxy.args(["proxy", "--from", &site, "--bind=127.0.0.1", "--to", &one.url(), &data_dir]);
    let _proxy = ProxyProcess::spawn(&mut proxy, directory.path()).expect("a process");
    let status =
        || ferrovia_command().args(["status", "--strict", &data_dir]).output().expect("output");
    eventually("the site is listed", || {
        String::from_utf8_lossy(&status().stdout).contains("app.localhost")
    });
    assert_eq!(status().status.code(), Some(0), "{:?}", status());
}

#[test]
fn gauges_show_drained_and_ejected_servers() {
    let machines = ["one", "two", "three"].map(Machine::start);
    let mut file = routes(&machines.each_ref().map(Machine::url), json!({"outlierDetection": {}}));
    file["http"]["services"]["s"]["loadBalancer"]["strategy"] = json!("wrr");
    let site = proxy(&file).settings(json!({"metrics": {"prometheus": {}}})).start();
    let scrape = || get(site.api(), "localhost", "/metrics").1;
    let has = |state: &str, machine: &Machine| {
        let labels = format!(r#"protocol="http",service="s@file",url="{}""#, machine.url());
        scrape().contains(&format!("ferrovia_service_server_{state}{{{labels}}} 1"))
    };
    assert!(!scrape().contains("_drained") && !scrape().contains("_ejected"));
    machines[0].is_failing.store(true, Ordering::Relaxed);
    eventually("the server is ejected", || {
        (0..30).for_each(|_| _ = site.get("a.test", "/"));
        has("ejected", &machines[0])
    });
    check(&site, &format!("drain {}", machines[1].address), 0, "safe to reboot");
    assert!(has("drained", &machines[1]) && !has("drained", &machines[2]));
    check(&site, &format!("resume {}", machines[1].address), 0, "in service");
    assert!(!has("drained", &machines[1]));
}

#[test]
fn prometheus_rules_of_the_manual_fire_on_a_high_error_rate() {
    let Some(promtool) = testkit::require_program("promtool") else { return };
    let page = include_str!("../../../../../docs/metrics.md");
    let lines =
        page.lines().skip_while(|it| *it != "    groups:").map_while(|it| it.strip_prefix("    "));
    let directory = TempDir::new("rules");
    directory.write("rules.yml", Vec::from_iter(lines).join("\n"));
    let requests = |service: &str, code: u16, per_minute: u32| {
        let labels = format!(r#"service="{service}",code="{code}""#);
        let values = format!("0+{per_minute}x20");
        json!({"series": format!("traefik_service_requests_total{{{labels}}}"), "values": values})
    };
    let series = [
        [requests("failing", 200, 480), requests("failing", 502, 120)],
        [requests("healthy", 200, 600), requests("healthy", 500, 6)],
        [requests("idle", 200, 0), requests("idle", 500, 1)],
    ];
    let firing: Value = json!([{"exp_labels": {"service": "failing"}}]);
    let expected =
        json!({"eval_time": "15m", "alertname": "FerroviaHighErrorRate", "exp_alerts": firing});
    let test =
        json!({"interval": "1m", "input_series": series.concat(), "alert_rule_test": [expected]});
    let test = directory
        .write("test.yml", json!({"rule_files": ["rules.yml"], "tests": [test]}).to_string());
    let output = Command::new(promtool).args(["test", "rules"]).arg(test).output().expect("output");
    assert!(output.status.success(), "{output:?}");
}
