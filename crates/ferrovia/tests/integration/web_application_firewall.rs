//! The WAF, as seen by clients and operators.

mod bodies;
mod evasion;
mod findings;
mod rule_set;
mod seclang;
mod streams;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::ferrovia;

/// A site behind a firewall, with the servers that it needs.
struct Guarded {
    site: RunningProxy,
    folder: PathBuf,
    log: PathBuf,
    _servers: Vec<MockUpstream>,
}

/// Looks for a word wherever rules can look. Too much work is refused, so one rule is slow.
const RULES: &str = "\
SecRequestBodyLimit 2000000
SecRule ARGS|ARGS_NAMES|FILES|XML:/*|REQUEST_HEADERS \"@contains WORD\" \"id:7,phase:2,deny,t:urlDecodeUni\"
SecRule RESPONSE_BODY \"@contains leak\" \"id:8,phase:4,deny\"
SecRule ARGS:slow \"@rx (?:a|b)*c\" \"id:9,phase:2,pass,nolog\"
";

impl Guarded {
    /// `middlewares`: those of the routers, and more of them after `shield`, as a member of JSON each.
    fn start(middlewares: &str, more: &str, server: UpstreamSpec, received: &RequestLog) -> Self {
        let directory = TempDir::new("test");
        let (folder, log) = (directory.join("crs"), directory.join("access.log"));
        fs::create_dir_all(folder.join("rules")).expect("a folder");
        let setup =
            "SecDefaultAction \"phase:2,log,pass\"\nSecDefaultAction \"phase:4,log,pass\"\n";
        fs::write(folder.join("crs-setup.conf"), setup).expect("a written file");
        write_rules(&folder, "attack");
        let named = |name: &str, reply: Vec<MockReply>| {
            let spec = UpstreamSpec { name: name.to_owned(), reply, ..UpstreamSpec::default() };
            MockUpstream::start_plaintext(spec, received).expect("an upstream")
        };
        let app = MockUpstream::start_plaintext(server, received).expect("an upstream");
        let pages = named("pages", Vec::new());
        let file = format!(
            "{{http: {{routers: {{r: {{rule: 'Host(`example.org`)', service: app, middlewares: [{middlewares}]}}}}, \
             middlewares: {{shield: {{waf: {{rules: '{}', mode: block}}}}{}}}, services: {{\
             app: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}, \
             pages: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}}}}}}}",
            folder.display(),
            more.replace("PAGES", &pages.address().to_string()),
            app.address(),
            pages.address(),
        );
        let site = ferrovia().directory(directory).access_log(&log).routes(&file).start();
        Self { site, folder, log, _servers: vec![app, pages] }
    }

    fn app(replies: Vec<MockReply>) -> UpstreamSpec {
        UpstreamSpec { name: "app".to_owned(), reply: replies, ..UpstreamSpec::default() }
    }

    /// Sends bytes and gives the status of the answer.
    fn send(&self, request: &str) -> u16 {
        let mut connection = self.site.connect();
        connection.send(request.as_bytes());
        connection.read_response().expect("an answer").status
    }

    fn get(&self, target: &str, fields: &str) -> u16 {
        self.send(&format!("GET {target} HTTP/1.1\r\nHost: example.org\r\n{fields}\r\n"))
    }

    fn post(&self, fields: &str, body: &str) -> u16 {
        let length = body.len();
        let head = format!("POST / HTTP/1.1\r\nHost: example.org\r\nContent-Length: {length}\r\n");
        self.send(&format!("{head}{fields}\r\n{body}"))
    }
}

fn write_rules(folder: &Path, word: &str) {
    fs::write(folder.join("rules/a.conf"), RULES.replace("WORD", word)).expect("a written file");
}

#[test]
fn waf_rules_from_a_directory_block_and_log_requests_and_reload_on_change() {
    let guarded = Guarded::start("shield", "", Guarded::app(Vec::new()), &RequestLog::default());
    assert_eq!((guarded.get("/?q=peace", ""), guarded.get("/?q=at%2574ack", "")), (200, 403));
    let found = || -> Option<Value> {
        let text = fs::read_to_string(&guarded.log).ok()?;
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.find(|line| line["DownstreamStatus"] == 403)
    };
    eventually("the request is in the log", || found().is_some());
    let line = found().expect("a line");
    assert_eq!(line["Firewall"], json!([{"id": 7, "in": "ARGS:q"}]));
    assert_eq!(line["Reason"], "middleware:shield@file");

    let path = "/api/http/middlewares/shield@file";
    let (_, told) = get(guarded.site.api(), "x", path);
    let told: Value = serde_json::from_str(&told).expect("JSON");
    let firewall = &told["firewall"];
    assert_eq!((&firewall["blocks"], &firewall["refused"]), (&json!(true), &json!(1)), "{told}");
    let finding = &firewall["findings"][0];
    assert_eq!(finding["allow"], r#"{id: 7, in: "ARGS:q", pathPattern: "/"}"#, "{told}");
    assert_eq!((&finding["router"], &finding["count"]), (&json!("r@file"), &json!(1)), "{told}");

    write_rules(&guarded.folder, "peace");
    eventually("the rules follow their folder", || guarded.get("/?q=peace", "") == 403);
    assert_eq!(guarded.get("/?q=attack", ""), 200);
    // Rules that cannot be read change nothing.
    write_rules(&guarded.folder, "war\" \"id:x");
    eventually("the log names the mistake", || guarded.site.log().contains("a.conf:2"));
    assert_eq!((guarded.get("/?q=peace", ""), guarded.get("/?q=attack", "")), (403, 200));
}
