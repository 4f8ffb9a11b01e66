//! A preview follows redirects and runs health checks, as the change would.

use serde_json::{Value, json};
use testkit::upstream::{MockReply, MockUpstream, RequestLog, UpstreamSpec};

use super::{Stage, TOKEN};

fn redirects(more_routers: &str) -> String {
    format!(
        "http:
  routers:
    r: {{rule: 'Host(`shop.test`)', service: s}}
    www: {{rule: 'Host(`www.test`) && PathPrefix(`/a`)', service: s, middlewares: [chained]}}
    old: {{rule: 'Host(`old.test`)', service: s, middlewares: [to-www]}}
{more_routers}  middlewares:
    chained: {{chain: {{middlewares: [to-shop]}}}}
    to-shop: {{redirectRegex: {{regex: '^.*', replacement: 'http://shop.test/'}}}}
    to-www: {{redirectRegex: {{regex: '^.*', replacement: 'http://www.test/a'}}}}
  services:
    s: {{answer: {{status: 200}}}}
"
    )
}

#[test]
fn preview_follows_redirects_to_own_sites_in_small_and_large_configurations() {
    let router =
        |number| format!("    n{number}: {{rule: 'Host(`n{number}.test`)', service: s}}\n");
    for count in [0, 150] {
        let file = redirects(&(0..count).map(router).collect::<String>());
        let stage = Stage::with_token(&[("r.yml", &file)]);
        let check = |change: Value, expected: Option<(&str, &str)>| {
            let (status, answer) = stage.call("POST preview", TOKEN, &json!({"changes": [change]}));
            assert_eq!(status, 200, "{answer}");
            let broken = answer["brokenRedirects"].as_array().cloned().unwrap_or_default();
            let www = broken.iter().find(|it| it["url"] == "http://www.test/a");
            assert_eq!(www.and_then(|it| it["reason"].as_str().zip(it["end"].as_str())), expected);
            // The redirect that leads to this one fails with it.
            assert_eq!(broken.iter().any(|it| it["url"] == "http://old.test/"), expected.is_some());
        };
        let shop = |option: &str, value: Value| json!({"path": ["http", "routers", "r", option], "value": value});
        let destination = |url: &str| json!({"path": ["http", "middlewares", "to-shop", "redirectRegex", "replacement"], "value": url});
        let gone = Some(("not_served", "http://shop.test/"));
        check(json!({"path": ["http", "routers", "r"], "remove": true}), gone);
        check(shop("rule", json!("Host(`store.test`)")), gone);
        check(shop("tls", json!({})), gone);
        check(shop("middlewares", json!(["to-www"])), Some(("loop", "http://www.test/a")));
        check(destination("https://shop.test/"), Some(("not_served", "https://shop.test/")));
        check(destination("https://elsewhere.test/"), None);
        check(destination("http://shop.test/other"), None);
        check(shop("priority", json!(5)), None);
    }
}

#[test]
fn preview_runs_a_new_health_check_only_on_request() {
    let missing =
        MockReply { path: Some("/health".into()), status: Some(404), ..Default::default() };
    let spec = UpstreamSpec { reply: vec![missing], ..Default::default() };
    let upstream =
        MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let url = format!("http://localhost:{}", upstream.address().port());
    let file = format!(
        "http:\n  routers: {{r: {{rule: 'Host(`r`)', service: s}}}}\n  services:\n    s:\n      loadBalancer:\n        servers: [{{url: '{url}'}}]\n"
    );
    let stage = Stage::with_token(&[("r.yml", &file)]);
    let preview = |path: &str, runs: bool| {
        let check = json!({"path": ["http", "services", "s", "loadBalancer", "healthCheck", "path"], "value": path});
        stage.call("POST preview", TOKEN, &json!({"changes": [check], "runHealthChecks": runs})).1
    };
    let counted = preview("/health", false);
    assert_eq!(
        (&counted["untriedHealthChecks"], &counted["failingHealthChecks"]),
        (&json!(1), &Value::Null)
    );
    assert_eq!(preview("/", true)["failingHealthChecks"], json!([]));
    let failure = &preview("/health", true)["failingHealthChecks"][0];
    assert_eq!((&failure["service"], &failure["server"]), (&json!("s@file"), &json!(url)));
    assert!(failure["error"].as_str().is_some_and(|it| it.contains("404")), "{failure}");
}
