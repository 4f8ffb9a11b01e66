//! Changes that could remove access control.

use serde_json::json;

use super::{Stage, TOKEN};

#[test]
fn preview_names_the_path_that_a_new_router_opens_also_among_many_sites() {
    for site_count in [0, 200] {
        let site = |number| format!("    r{number}: {{rule: Host(`h{number}`), service: s}}\n");
        let sites: String = (0..site_count).map(site).collect();
        let stage = Stage::with_token(&[("r.yml", &format!("{ROUTES}{sites}"))]);
        let changes = |middlewares: &[&str]| {
            let rule = "Host(`shop`) && Path(`/login`)";
            let router = json!({"rule": rule, "middlewares": middlewares, "service": "s"});
            json!([{"path": ["http", "routers", "login"], "value": router}])
        };
        let preview = |changes| stage.call("POST preview", TOKEN, &json!({"changes": changes})).1;

        let open = preview(changes(&["limit"]));
        let url = format!("http://shop:{}/login", stage.0.web().port());
        let expected = json!([{
            "request": {"url": url, "entryPoint": "web"},
            "previousRouter": "r@file",
            "router": "login@file",
            "lost": [{"name": "staff@file", "kind": "basicAuth"}],
            "remaining": [],
        }]);
        assert_eq!(open["routes"]["lostGuards"], expected, "{open}");
        let summary = open["summary"].as_str().expect("a summary");
        assert!(summary.starts_with("`shop/login` loses access control (staff@file); "));

        // The manual's recipe.
        let protected = stage.applied(changes(&["limit", "staff"]));
        assert!(protected["routes"].get("lostGuards").is_none(), "{protected}");
        let statuses = ["/login", "/login", "/"].map(|path| stage.0.get("shop", path).0);
        assert_eq!(statuses, ["401", "429", "401"]);
    }
}

#[test]
fn removing_the_last_item_of_an_ldap_allowlist_keeps_the_list() {
    let stage = Stage::with_token(&[("r.yml", ROUTES)]);
    let ldap = json!({"url": "ldap://127.0.0.1:1", "baseDN": "dc=a", "allowedUsers": ["a", "b"]});
    stage.applied(json!([{"path": ["http", "middlewares", "m"], "value": {"ldap": ldap}}]));
    let path = json!(["http", "middlewares", "m", "ldap", "allowedUsers", 0]);
    for is_empty in [false, true] {
        stage.applied(json!([{"path": path, "remove": true}]));
        assert_eq!(stage.files().contains("allowedUsers: []"), is_empty, "{}", stage.files());
    }
}

const ROUTES: &str = "\
http:
  middlewares:
    staff: {basicAuth: {users: ['kim:x']}}
    limit: {rateLimit: {average: 1, period: 1h}}
  services:
    s: {answer: {status: 200}}
  routers:
    r: {rule: Host(`shop`), service: s, middlewares: [staff]}
";
