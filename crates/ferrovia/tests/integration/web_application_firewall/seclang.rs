//! Rules block what they block in ModSecurity 3, and rules that fail to load deny requests.

use std::fs;

use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::{ferrovia, ferrovia_command};

const DENY: &str = "SecRule ARGS \"@contains bad\" id:9,phase:2,deny";

/// A site with one WAF. The rule files are in the directory `crs`.
struct Protected {
    site: RunningProxy,
    _upstream: MockUpstream,
}

impl Protected {
    /// `waf` has the options as members of a YAML flow mapping, with `CRS` for the directory.
    fn start(waf: &str, files: &[(&str, &str)]) -> Self {
        let directory = TempDir::new("test");
        let rules = directory.join("crs");
        fs::create_dir_all(rules.join("rules")).expect("a directory");
        for (name, text) in files {
            fs::write(rules.join(name), text).expect("a written file");
        }
        let spec = UpstreamSpec { name: "app".to_owned(), ..UpstreamSpec::default() };
        let upstream =
            MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
        let file = format!(
            "http:\n  routers:\n    r: {{rule: 'PathPrefix(`/`)', service: s, middlewares: [w]}}\n  \
             middlewares:\n    w:\n      waf: {{{}}}\n  \
             services:\n    s: {{loadBalancer: {{servers: [{{url: 'http://{}'}}]}}}}\n",
            waf.replace("CRS", &format!("'{}'", rules.display())),
            upstream.address(),
        );
        Self { site: ferrovia().directory(directory).routes(&file).start(), _upstream: upstream }
    }

    fn with_directives(mode: &str, directives: &[&str]) -> Self {
        Self::start(&format!("rules: '', mode: '{mode}', directives: {}", json!(directives)), &[])
    }

    fn send(&self, target: &str, headers: &str, body: &str) -> u16 {
        let mut connection = self.site.connect();
        let length = body.len();
        let head =
            format!("POST {target} HTTP/1.1\r\nHost: Example.org:80\r\nContent-Length: {length}");
        connection.send(format!("{head}\r\n{headers}\r\n{body}").as_bytes());
        connection.read_response().expect("a response").status
    }

    fn status(&self, target: &str) -> u16 {
        self.send(target, "", "")
    }

    /// Returns the output of `ferrovia check`, and whether it succeeded.
    fn check(&self) -> (String, bool) {
        let file = format!("--configFile={}", self.site.static_file().display());
        let output = ferrovia_command().args(["check", &file]).output();
        let output = output.expect("a finished check");
        let text = [output.stdout, output.stderr].concat();
        (String::from_utf8_lossy(&text).into_owned(), output.status.success())
    }
}

#[test]
fn ctl_rule_engine_off_applies_only_if_the_whole_rule_chain_matches() {
    let waf = Protected::with_directives(
        "block",
        &[
            "SecRule REQUEST_HEADERS:X-Real-IP \"@ipMatch 127.0.0.0/8\" id:1,phase:1,ctl:ruleEngine=Off",
            "SecRule REQUEST_FILENAME ^/hook id:2,phase:1,ctl:ruleEngine=Off,chain",
            "SecRule REMOTE_ADDR \"@ipMatch 192.0.2.1\"",
            "SecRule SERVER_NAME \"@streq example.org\" id:3,phase:1,ctl:ruleEngine=Off,chain",
            "SecRule REQUEST_FILENAME ^/public",
            DENY,
        ],
    );
    assert_eq!(waf.send("/?q=bad", "X-Real-IP: 203.0.113.5\r\n", ""), 403);
    assert_eq!(waf.send("/?q=bad", "X-Real-IP: 127.0.0.9\r\n", ""), 200);
    let targets = ["/hook?q=bad", "/public?q=bad", "/public/../a?q=bad"];
    assert_eq!(targets.map(|it| waf.status(it)), [403, 200, 403]);
}

#[test]
fn ctl_rule_engine_on_overrides_detection_only_unless_middleware_mode_is_detect() {
    let on = "SecRule REQUEST_FILENAME ^/shop id:1,phase:1,pass,ctl:ruleEngine=On";
    for (mode, expected) in [("", [403, 200]), ("detect", [200, 200])] {
        let waf = Protected::with_directives(mode, &["SecRuleEngine DetectionOnly", on, DENY]);
        assert_eq!(["/shop?q=bad", "/blog?q=bad"].map(|it| waf.status(it)), expected, "{mode}");
    }
}

#[test]
fn request_uri_rule_matches_percent_encoded_and_unnormalized_paths() {
    let waf = Protected::with_directives(
        "block",
        &["SecRule REQUEST_URI ^/(admin|büro) id:1,phase:1,deny"],
    );
    let targets = ["/%61dmin", "/b%C3%BCro", "//admin", "/a/../admin", "/a"];
    assert_eq!(targets.map(|it| waf.status(it)), [403, 403, 403, 403, 200]);
}

#[test]
fn persistent_collections_count_finished_requests_across_a_reload() {
    let count = "SecRule REQUEST_FILENAME ^/login id:1,phase:5,pass,setvar:ip.n=+1";
    let files = [("crs-setup.conf", "# Defaults"), ("rules/a.conf", count)];
    let waf = Protected::start("rules: CRS, mode: block", &files);
    assert_eq!(["/login", "/login"].map(|it| waf.status(it)), [200, 200]);
    let limit = "SecRule IP:n \"@eq 2\" id:2,phase:1,deny,status:429";
    waf.site.directory().write("crs/rules/b.conf", limit);
    eventually("the new rule reads the count", || waf.status("/") == 429);
}

#[test]
fn rules_that_fail_to_load_deny_requests_unless_they_only_detect() {
    for (mode, text, expected) in [
        ("", "SecRuleEngine On\nSecRul typo", 404),
        ("", "SecRulEngine On", 404),
        ("", "", 404),
        ("", "SecRuleEngine DetectionOnly\nInclude none/*.conf", 404),
        ("", "SecRuleEngine DetectionOnly\nSecRul typo", 200),
        ("", "SecRul typo", 200),
        ("detect", "SecRuleEngine On\nSecRul typo", 200),
    ] {
        let options = format!("rules: CRS, mode: '{mode}', directives: [Include main.conf]");
        let waf = Protected::start(&options, &[("main.conf", text)]);
        assert_eq!(waf.status("/"), expected, "{mode} {text}");
        let (output, is_valid) = waf.check();
        assert!(!is_valid && output.contains("main.conf:"), "{output}");
    }
    assert_eq!(Protected::start("rules: CRS", &[]).status("/"), 200, "detection is the default");
    let waf = Protected::with_directives("detect", &["SecRul typo"]);
    assert_eq!(waf.status("/"), 200);
    assert!(waf.check().0.contains("directives:1: unknown directive"));
}

#[test]
fn an_emptied_file_leaves_the_last_good_rules_active() {
    let files = [("crs-setup.conf", "# Defaults"), ("rules/a.conf", DENY)];
    let waf = Protected::start("rules: CRS, mode: block", &files);
    waf.site.directory().write("crs/rules/a.conf", "");
    eventually("the log names the file", || waf.site.log().contains("rules/a.conf:1"));
    assert_eq!(["/?q=bad", "/?q=good"].map(|it| waf.status(it)), [403, 200]);
}

#[test]
fn warnings_name_file_and_line_in_the_log_and_in_check() {
    let files = [("crs-setup.conf", "\nSecRequestBodyAccess true"), ("rules/a.conf", DENY)];
    let waf = Protected::start("rules: CRS, mode: block", &files);
    let form = "Content-Type: application/x-www-form-urlencoded\r\n";
    assert_eq!((waf.send("/", form, "q=bad"), waf.send("/", form, "q=good")), (403, 200));
    let warning = "crs-setup.conf:2: SecRequestBodyAccess takes On or Off";
    eventually("the log has the warning", || waf.site.log().contains(warning));
    let (output, is_valid) = waf.check();
    assert!(is_valid && output.contains(warning), "{output}");
    let added = waf.site.directory().join("crs/rules/b.conf");
    fs::write(added, "SecUnicodeMapFile unicode.mapping 20127").expect("a written file");
    eventually("a reload warns too", || waf.site.log().contains("rules/b.conf:1"));
}

#[test]
fn a_suggested_allow_entry_exempts_one_argument() {
    let options = format!("rules: '', mode: block, directives: {}", json!([DENY]));
    let names = ["x%7CARGS", "gr%C3%B6%C3%9Fe", "%F0%9F%98%80", "%2F.%2F", "%7B%7B", ""];
    let statuses = |waf: &Protected| names.map(|name| waf.status(&format!("/?{name}=bad")));
    let before = Protected::start(&options, &[]);
    assert_eq!(statuses(&before), [403; 6]);
    let (_, view) = get(before.site.api(), "x", "/api/http/middlewares/w@file");
    let view: Value = serde_json::from_str(&view).expect("JSON");
    let findings = view["firewall"]["findings"].as_array().expect("findings");
    let entries: Vec<&str> = findings.iter().filter_map(|it| it["allow"].as_str()).collect();
    let after = Protected::start(&format!("{options}, allow: [{}]", entries.join(", ")), &[]);
    assert_eq!((statuses(&after), after.status("/?other=bad")), ([200; 6], 403), "{entries:?}");
}

#[test]
fn xpath_rules_block_and_external_entities_stay_unresolved() {
    let rule = "SecRule XML:/cart/item bad id:1,phase:2,deny";
    let waf = Protected::with_directives("block", &["SecXmlExternalEntity On", rule]);
    let file = waf.site.directory().join("crs/entity");
    fs::write(&file, "bad").expect("a written file");
    let entity = format!(
        "<!DOCTYPE cart [<!ENTITY e SYSTEM 'file://{}'>]><cart><item>&e;</item></cart>",
        file.display()
    );
    let bodies = ["<cart><item>bad</item></cart>", "<cart><other>bad</other></cart>", &entity];
    assert_eq!(bodies.map(|it| waf.send("/", "Content-Type: text/xml\r\n", it)), [403, 200, 400]);
}

#[test]
fn unsupported_keywords_fail_closed_only_if_access_depends_on_them() {
    let rule = "SecRule ARGS|FILES_TMPNAMES bad id:1,phase:2,deny,setenv:a=1";
    let timer = "SecAction id:2,phase:1,pass,setvar:tx.time=%{DURATION}";
    let waf = Protected::with_directives("block", &[rule, timer]);
    assert_eq!(["/?q=good", "/?q=bad"].map(|it| waf.status(it)), [200, 403]);
    let (output, is_valid) = waf.check();
    assert!(
        is_valid && ["FILES_TMPNAMES", "setenv", "DURATION"].iter().all(|it| output.contains(it)),
        "{output}"
    );
    let slow = "SecRule TX:time \"@gt 9\" id:3,phase:2,deny";
    assert_eq!(Protected::with_directives("block", &[timer, slow]).status("/"), 404);
}
