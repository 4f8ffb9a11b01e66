//! Traefik plugins with the services that they call. A test whose service is not installed is
//! skipped with a note.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::json;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::proxy_builder::ProxyBuilder;
use testkit::running_proxy::{RunningProxy, get, status_and_body};
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

fn with_proxy_protocol() -> ProxyBuilder {
    ferrovia().web(json!({"proxyProtocol": {"trustedIPs": ["127.0.0.1"]}}))
}

/// Asks as a client with this address; gives status and body.
fn get_as(site: &RunningProxy, client: &str, path: &str) -> (String, String) {
    let Ok(mut connection) = RawClientConnection::connect(site.web()) else {
        return Default::default();
    };
    let port = site.web().port();
    connection.send(
        format!(
            "PROXY TCP4 {client} 127.0.0.1 4711 {port}\r\nGET {path} HTTP/1.1\r\nHost: a\r\n\r\n"
        )
        .as_bytes(),
    );
    status_and_body(&connection.read_raw_response("GET", b"", b""))
}

fn status_as(site: &RunningProxy, client: &str) -> String {
    get_as(site, client, "/").0
}

/// What the dashboard has on its page of findings.
fn findings(site: &RunningProxy) -> String {
    get(site.api(), "a", "/api/diagnostics").1
}

/// A dynamic file with one router, whose middleware has this section.
fn file(section: &str) -> String {
    format!(
        "http:\n  routers: {{r: {{rule: PathPrefix(`/`), service: s, middlewares: [m]}}}}\n  \
         services: {{s: {{answer: {{status: 200, body: served}}}}}}\n  middlewares: {{m: {{{section}}}}}\n"
    )
}

/// CrowdSec's own daemon, without its central API.
struct CrowdSec {
    folder: PathBuf,
    port: ReservedPort,
    process: Option<Child>,
}

const KEY: &str = "a-key-of-a-bouncer";

impl CrowdSec {
    /// `None`: it is not installed.
    fn new(folder: &Path) -> Option<Self> {
        let folder = folder.join("crowdsec");
        for part in ["data", "hub"] {
            fs::create_dir_all(folder.join(part)).expect("a folder");
        }
        let port = ReservedPort::reserve().expect("a free port");
        let files = [
            ("hub/.index.json", "{}".to_owned()),
            ("simulation.yaml", "simulation: false\n".to_owned()),
            (
                "profiles.yaml",
                "name: x\nfilters: ['true']\ndecisions: [{type: ban, duration: 1h}]\n".to_owned(),
            ),
            ("local.yaml", String::new()),
            ("config.yaml", CONFIG.replace("PORT", &port.number().to_string())),
        ];
        for (name, text) in files {
            fs::write(folder.join(name), text).expect("a written file");
        }
        let daemon = Self { folder, port, process: None };
        daemon.tell(&[
            "machines",
            "add",
            "test",
            "--password",
            "long-enough",
            "-f",
            "local.yaml",
            "--force",
        ])?;
        daemon.tell(&["bouncers", "add", "ferrovia", "-k", KEY])?;
        Some(daemon)
    }

    /// Runs `cscli`. `None`: there is none.
    fn tell(&self, arguments: &[&str]) -> Option<()> {
        let mut command = Command::new(installed("cscli"));
        command.args(["-c", "config.yaml"]).args(arguments).current_dir(&self.folder);
        let output = command.output().ok()?;
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Some(())
    }

    fn start(&mut self) {
        let mut command = Command::new(installed("crowdsec"));
        command.args(["-c", "config.yaml", "-no-cs"]).current_dir(&self.folder);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        self.process = Some(command.spawn().expect("the daemon starts"));
        let address = ([127, 0, 0, 1], self.port.number()).into();
        eventually("CrowdSec listens", || RawClientConnection::connect(address).is_ok());
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("a running daemon");
            process.wait().expect("its end");
        }
    }
}

impl Drop for CrowdSec {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A program in the path, or where `scripts/test --all` unpacks it.
fn installed(name: &str) -> PathBuf {
    let unpacked = testkit::tools_dir().join("crowdsec/usr/bin").join(name);
    if unpacked.exists() { unpacked } else { name.into() }
}

const CONFIG: &str = "\
common: {daemonize: false, log_media: stdout, log_level: info, working_dir: .}
config_paths: {config_dir: ., data_dir: ./data/, hub_dir: ./hub/, index_path: ./hub/.index.json, simulation_path: ./simulation.yaml}
crowdsec_service: {enable: false}
db_config: {type: sqlite, db_path: ./data/crowdsec.db, use_wal: false}
api:
  client: {credentials_path: ./local.yaml}
  server: {enable: true, listen_uri: '127.0.0.1:PORT', profiles_path: ./profiles.yaml}
prometheus: {enabled: false}
";

#[test]
fn crowdsec_bans_are_enforced_and_its_errors_reported() {
    let directory = TempDir::new("crowdsec");
    let Some(mut crowdsec) = CrowdSec::new(&directory) else {
        return testkit::skip_test("CrowdSec");
    };
    crowdsec.start();
    crowdsec.tell(&["decisions", "add", "--ip", "203.0.113.7", "-d", "10m"]);
    let port = crowdsec.port.number();
    let section = |key: &str, mode: &str| {
        file(&format!(
            "crowdsec: {{enabled: true, crowdsecMode: {mode}, crowdsecLapiHost: '127.0.0.1:{port}', \
             crowdsecLapiKey: {key}, updateIntervalSeconds: 1, updateMaxFailure: -1, \
             defaultDecisionSeconds: 0}}"
        ))
    };
    let (stream, live, wrong) =
        (section(KEY, "stream"), section(KEY, "live"), section("old", "live"));
    let site = with_proxy_protocol().routes(&stream).start();

    assert_eq!(status_as(&site, "203.0.113.7"), "403");
    assert_eq!(status_as(&site, "198.51.100.9"), "200");
    crowdsec.tell(&["decisions", "add", "--range", "198.51.100.0/24", "-d", "10m"]);
    eventually("a range is banned", || status_as(&site, "198.51.100.9") == "403");
    crowdsec.tell(&["decisions", "delete", "--ip", "203.0.113.7"]);
    eventually("an address is free again", || status_as(&site, "203.0.113.7") == "200");

    crowdsec.stop();
    eventually("its end is told", || findings(&site).contains("cannot be reached since"));
    assert_eq!(status_as(&site, "198.51.100.9"), "403");
    assert_eq!(status_as(&site, "203.0.113.7"), "200");
    crowdsec.start();
    eventually("its return is noticed", || !findings(&site).contains("cannot be reached"));

    site.replace_file("r.yml", &live);
    eventually("each client is asked about", || {
        crowdsec.tell(&["decisions", "delete", "--all"]);
        status_as(&site, "198.51.100.9") == "200"
    });
    crowdsec.tell(&["decisions", "add", "--ip", "203.0.113.8", "-d", "10m"]);
    assert_eq!(status_as(&site, "203.0.113.8"), "403");
    site.replace_file("r.yml", &wrong);
    eventually("a wrong key is told", || {
        status_as(&site, "198.51.100.9") == "403"
            && findings(&site).contains("rejects the API key since")
    });
}

/// CrowdSec's local API as far as it tells news: of each ban it speaks once, unless somebody begins anew.
#[derive(Default)]
struct News {
    bans: Vec<String>,
    told: usize,
}

impl News {
    fn start() -> (u16, Arc<Mutex<Self>>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let news = Arc::<Mutex<Self>>::default();
        let shared = Arc::clone(&news);
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let mut head = Vec::new();
                let mut byte = [0];
                while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap_or(0) == 1 {
                    head.push(byte[0]);
                }
                let answer =
                    shared.lock().expect("no panic").answer(&String::from_utf8_lossy(&head));
                let head = format!("Connection: close\r\nContent-Length: {}", answer.len());
                let _ = write!(stream, "HTTP/1.1 200 OK\r\n{head}\r\n\r\n{answer}");
            }
        });
        (port, news)
    }

    fn answer(&mut self, question: &str) -> String {
        let first = if question.contains("startup=true") { 0 } else { self.told };
        self.told = self.bans.len();
        let bans = self.bans[first..].iter().map(
            |address| json!({"type": "ban", "scope": "Ip", "value": address, "duration": "1h"}),
        );
        json!({"new": bans.collect::<Vec<_>>(), "deleted": null}).to_string()
    }
}

#[test]
fn crowdsec_bans_reach_all_middlewares_and_survive_an_upgrade() {
    if !testkit::require_condition("Linux", system::HAS_SUBREAPER) {
        return;
    }
    let (port, news) = News::start();
    let section = |seconds: u64| {
        format!(
            "crowdsec: {{enabled: true, crowdsecMode: stream, crowdsecLapiHost: '127.0.0.1:{port}', \
             crowdsecLapiKey: {KEY}, updateIntervalSeconds: {seconds}, updateMaxFailure: {seconds}}}"
        )
    };
    let other = format!(
        "    other: {{{}}}\n  routers:\n    r: {{rule: PathPrefix(`/`), service: s, middlewares: [m]}}\n    \
         o: {{rule: PathPrefix(`/other`), service: s, middlewares: [other]}}\n",
        section(2)
    );
    let file = format!(
        "http:\n  services: {{s: {{answer: {{status: 200, body: served}}}}}}\n  middlewares:\n    m: {{{}}}\n{other}",
        section(1)
    );
    let mut site = with_proxy_protocol().routes(&file).start();
    let ban = |address: &str| news.lock().expect("no panic").bans.push(address.to_owned());
    let is_out =
        |address: &str| ["/", "/other"].iter().all(|path| get_as(&site, address, path).0 == "403");
    assert_eq!(status_as(&site, "203.0.113.1"), "200");
    ban("203.0.113.1");
    eventually("a ban counts everywhere", || is_out("203.0.113.1"));

    site.signal("USR2");
    let mut banned = Vec::new();
    eventually("another program serves", || {
        // It waits for its first list.
        assert_ne!(status_as(&site, "203.0.113.1"), "200", "a ban goes on during an update");
        let address = format!("198.51.{}.{}", banned.len() / 250, 1 + banned.len() % 250);
        ban(&address);
        banned.push(address);
        site.log().contains(" serves now")
    });
    banned.iter().for_each(|address| eventually("a ban is not lost", || is_out(address)));
    // Otherwise the next program would outlive the test.
    site.signal("TERM");
    assert!(site.wait_for_exit().success());
}

#[test]
fn unknown_plugin_is_reported_and_other_routers_keep_working() {
    let settings = json!({"experimental": {"plugins": {
        "cars": {"moduleName": "github.com/example/cars", "version": "v1.0.0"},
        "paths": {"moduleName": "github.com/traefik/plugin-blockpath", "version": "v0.2.1"},
    }}});
    let dynamic = "\
http:
  routers:
    r: {rule: PathPrefix(`/`), service: s, middlewares: [paths]}
    cars: {rule: PathPrefix(`/cars`), service: s, middlewares: [fast]}
  middlewares:
    paths: {plugin: {paths: {regex: '^/admin'}}}
    fast: {plugin: {cars: {colour: red}}}
  services: {s: {answer: {status: 200, body: served}}}
";
    let site = ferrovia().settings(settings).routes(dynamic).start();
    assert_eq!(site.get("a", "/").0, "200");
    assert_eq!(site.get("a", "/admin").0, "403");
    assert!(findings(&site).contains("the module github.com/example/cars of plugin"));
}

#[test]
fn fail2ban_bans_survive_a_configuration_change() {
    let backend = UpstreamSpec {
        reply: vec![MockReply { status: Some(401), ..MockReply::default() }],
        ..UpstreamSpec::default()
    };
    let backend = MockUpstream::start_plaintext(backend, &RequestLog::default()).expect("a server");
    let section = |seconds: usize| {
        file(&format!(
            "fail2ban: {{rules: {{maxretry: 3, statuscode: '401', findtime: {seconds}s}}}}"
        ))
        .replace(
            "answer: {status: 200, body: served}",
            &format!("loadBalancer: {{servers: [{{url: 'http://{}'}}]}}", backend.address()),
        )
    };
    let mut site = with_proxy_protocol().routes(&section(600)).start();
    let statuses: Vec<String> = (0..3).map(|_| status_as(&site, "203.0.113.7")).collect();
    assert_eq!(statuses, ["401", "401", "429"]);
    for seconds in 601..620 {
        site.apply_file("r.yml", &section(seconds));
        site.wait_for_config(&[&format!("{}m{}s", seconds / 60, seconds % 60)], &[]);
        assert_eq!(status_as(&site, "203.0.113.7"), "429");
    }
    assert_eq!(status_as(&site, "203.0.113.8"), "401");
}

/// Sends these header fields as a client with this address; gives the status.
fn status_with(site: &RunningProxy, client: &str, fields: &str) -> String {
    let Ok(mut connection) = RawClientConnection::connect(site.web()) else { return String::new() };
    let port = site.web().port();
    connection.send(
        format!(
            "PROXY TCP4 {client} 127.0.0.1 4711 {port}\r\nGET / HTTP/1.1\r\nHost: a\r\n{fields}\r\n\r\n"
        )
        .as_bytes(),
    );
    status_and_body(&connection.read_raw_response("GET", b"", b"")).0
}

#[test]
fn upgrade_header_does_not_bypass_waf_plugins() {
    let refuses = UpstreamSpec {
        reply: vec![MockReply { status: Some(403), ..MockReply::default() }],
        ..UpstreamSpec::default()
    };
    let firewall =
        MockUpstream::start_plaintext(refuses, &RequestLog::default()).expect("a server");
    let address = firewall.address();
    let appsec = format!(
        "crowdsec: {{enabled: true, crowdsecMode: appsec, crowdsecAppsecEnabled: true, \
         crowdsecAppsecHost: '{address}', crowdsecAppsecKey: {KEY}}}"
    );
    for section in [format!("modsecurity: {{modSecurityUrl: 'http://{address}'}}"), appsec] {
        let site = with_proxy_protocol().routes(&file(&section)).start();
        assert_eq!(status_as(&site, "203.0.113.7"), "403", "{section}");
        let upgrade = "Connection: Upgrade\r\nUpgrade: x";
        assert_eq!(status_with(&site, "203.0.113.7", upgrade), "403", "{section}");
    }
}

#[test]
fn spoofed_client_header_does_not_evade_fail2ban() {
    let section = "fail2ban: {rules: {maxretry: 2, statuscode: '200'}, \
                   sourceCriterion: {requestHeaderName: X-Client}}";
    let site = with_proxy_protocol().routes(&file(section)).start();
    let status = |from: &str, named: &str| status_with(&site, from, &format!("X-Client: {named}"));
    assert_eq!(status("203.0.113.7", "198.51.100.1"), "200");
    assert_eq!(status("203.0.113.7", "198.51.100.2"), "429");
    // A proxy of the local network adds who asked it.
    assert_eq!(status("10.0.0.1", "198.51.100.1, 203.0.113.7"), "429");
    assert_eq!(status("10.0.0.1", "203.0.113.7, 198.51.100.1"), "200");
}
