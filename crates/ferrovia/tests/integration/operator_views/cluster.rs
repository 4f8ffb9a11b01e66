//! Drains and statuses in a cluster of two.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use testkit::browser::Browser;
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::{add_site, await_match, await_output, open, read, run};
use crate::binary::BINARY;
use crate::machine_drain::fixture::{Machine, check, proxy, routes, send};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

struct Pair {
    first: RunningProxy,
    second: RunningProxy,
    _secrets: TempDir,
    _ports: [ReservedPort; 2],
}

impl Pair {
    fn start(routes: &Value) -> Self {
        let pair = Self::with_secrets(routes, ["a", "a"]);
        for node in [&pair.first, &pair.second] {
            await_output(node, "cluster nodes", "c1 ready");
            await_output(node, "cluster nodes", "c2 ready");
        }
        pair
    }

    fn with_secrets(routes: &Value, letters: [&str; 2]) -> Self {
        let secrets = TempDir::new("pair");
        let ports = [(); 2].map(|()| ReservedPort::reserve().expect("a port"));
        let peers = ports.each_ref().map(ReservedPort::address);
        let [first, second] = [0, 1].map(|at| {
            let name = format!("c{}", at + 1);
            let secret = secrets.write(&name, letters[at].repeat(32));
            let own =
                json!({"nodeName": name, "address": peers[at], "peers": peers, "secretFile": secret});
            proxy(routes).api(json!({"token": TOKEN})).settings(json!({"cluster": own})).start()
        });
        Self { first, second, _secrets: secrets, _ports: ports }
    }
}

fn confirm_with_token(browser: &mut Browser) {
    browser.click_when_present("dialog .main");
    browser.wait_for("document.querySelector('dialog:has([name=token]) .main:enabled')");
    browser.evaluate(&format!("document.querySelector('[name=token]').value = '{TOKEN}'"));
    browser.click_when_present("dialog .main");
}

#[test]
fn dashboard_speaks_for_both_nodes_or_says_that_it_cannot() {
    let Some(mut browser) = Browser::start() else { return };
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let mut file = routes(&[one.url(), two.url()], json!({}));
    let closed = ReservedPort::reserve().expect("a port");
    add_site(&mut file, "dead", "Host(`dead.test`)", &[format!("http://{}", closed.address())]);
    let mut pair = Pair::start(&file);
    let Pair { first, second, .. } = &mut pair;
    open(&mut browser, first, "");
    browser.wait_for_text("No issues detected.");

    // A server is drained only when the other node's request has ended.
    let hanging = send(second.web(), "GET /hang", "");
    eventually("the request is in flight", || {
        read(first, "/api/http/services/s@file/servers")[0]["active"] == 1
    });
    open(&mut browser, first, "http/services/s@file");
    browser.click_when_present(&format!("[aria-label='Drain {}']", one.url()));
    confirm_with_token(&mut browser);
    await_match(&mut browser, ".servers tbody tr", r"Draining\s+1 request");
    drop(hanging);
    await_match(&mut browser, ".servers tbody tr", r"Drained\s+no clients");
    second.signal("STOP");
    await_match(&mut browser, ".servers tbody tr", r"Draining\s+not confirmed by c2");
    second.signal("CONT");
    await_match(&mut browser, ".servers tbody tr", "Drained");

    // The last ready node has its own question, and its drain is an issue and an event.
    open(&mut browser, first, "nodes");
    browser.wait_for("document.querySelector(`[aria-label='Drain c2']`)");
    assert_eq!(run(first, "cluster drain c2").0, Some(0));
    browser.click_when_present("[aria-label='Drain c1']");
    await_match(&mut browser, "dialog", "This is the last ready node");
    browser.wait_for_text("The last ready node");
    confirm_with_token(&mut browser);
    browser.wait_for("document.querySelector(`[aria-label='Resume c1']`)");
    open(&mut browser, first, "");
    await_match(&mut browser, ".attention", "No node is ready");
    await_match(&mut browser, ".changes", "Node c[12] is drained. No node is ready.");
    assert_eq!(run(first, "cluster undrain").0, Some(0));

    // Only the other node has tried the dead server.
    assert_eq!(second.get("dead.test", "/").0, "502");
    open(&mut browser, first, "http/services/dead@file");
    await_match(
        &mut browser,
        ".servers tbody tr",
        r"(Failing|Unreachable)\s+on c2: .* is unreachable",
    );

    // A node that has shut down has no status, but no clients either.
    second.signal("TERM");
    second.wait_for_exit();
    open(&mut browser, first, "?node=c2");
    await_match(&mut browser, ".attention", "Status unknown: no data from c2");
    open(&mut browser, first, "diagnostics?node=c2");
    browser.wait_for_text("No findings are known.");
    open(&mut browser, first, "requests?node=c2");
    browser.wait_for_text("No matching requests are known.");
    open(&mut browser, first, "http/services/s@file");
    await_match(&mut browser, ".servers tbody tr", r"Drained\s+no clients");
}

#[test]
fn machine_drain_finishes_beside_a_stopped_node_but_not_a_killed_one() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let (file, drain) =
        (routes(&[one.url(), two.url()], json!({})), format!("drain {}", one.address));
    for (signal, timeout, code, expected) in
        [("TERM", "90s", 0, "safe to reboot"), ("KILL", "2s", 1, "node c2 does not respond")]
    {
        let mut pair = Pair::start(&file);
        pair.second.signal(signal);
        pair.second.wait_for_exit();
        await_output(&pair.first, "cluster nodes", "c2 down");
        check(&pair.first, &format!("{drain} --timeout={timeout}"), code, expected);
    }
}

#[test]
fn drain_of_the_last_ready_node_asks_on_a_terminal_and_warns_a_script() {
    let Some(script) = testkit::require_program("script") else { return };
    let one = Machine::start("one");
    let Pair { first, second, .. } = &Pair::start(&routes(&[one.url()], json!({})));
    let (code, text) = run(second, "cluster drain");
    assert!(code == Some(0) && !text.contains("warning"), "{text}");
    await_output(first, "cluster nodes", "c2 drained");
    let (code, text) = run(first, "status --strict");
    assert_eq!(code, Some(0), "{text}");

    let line = format!("{BINARY} cluster drain --configFile={}", first.static_file().display());
    let mut terminal = Command::new(script);
    terminal.args(["-qec", &line, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = terminal.spawn().expect("a terminal");
    terminal.stdin.as_mut().expect("a pipe").write_all(b"n\n").expect("a reply");
    let text =
        String::from_utf8(terminal.wait_with_output().expect("output").stdout).expect("text");
    assert!(text.contains("Drain it? [y/N]") && text.contains("nothing was changed"), "{text}");
    assert!(run(first, "cluster nodes").1.contains("c1 ready"));

    let (code, text) = run(first, "cluster drain");
    assert!(code == Some(0) && text.contains("warning: this is the last ready node"), "{text}");
    let (code, text) = run(first, "status --strict");
    assert!(code == Some(1) && text.contains("No node is ready"), "{text}");
    assert_eq!(run(first, "status").0, Some(0));
}

#[test]
fn status_lists_a_server_once_although_the_nodes_word_its_failure_differently() {
    let (one, two) = (Machine::start("one"), Machine::start("two"));
    let check =
        |path| json!({"healthCheck": {"path": path, "interval": "300ms", "timeout": "200ms"}});
    let urls = [one.url(), two.url()];
    let Pair { first, second, .. } = &Pair::start(&routes(&urls, check("/")));
    one.is_failing.store(true, Ordering::Relaxed);
    second.apply_file("r.yml", &routes(&urls, check("/hang")).to_string());
    eventually("the nodes have different causes", || {
        let [own, other] = ["c1", "c2"].map(|it| read(first, &format!("/api/alerts?node={it}")));
        let causes = [&own[0]["cause"], &other[0]["cause"]];
        causes[0] != causes[1] && causes.iter().all(|it| it.to_string().contains(&one.address))
    });
    let alerts = read(first, "/api/alerts");
    let alerts = alerts.as_array().expect("a list").iter();
    assert_eq!(alerts.filter(|it| it["object"]["name"] == "s@file").count(), 1);
}

#[test]
fn status_names_a_node_that_has_another_secret() {
    let one = Machine::start("one");
    let pair = Pair::with_secrets(&routes(&[one.url()], json!({})), ["a", "b"]);
    assert_eq!(await_output(&pair.first, "status", "has another cluster secret").0, Some(1));
    pair.second.signal("KILL");
    await_output(&pair.first, "status", "no heartbeat");
}
