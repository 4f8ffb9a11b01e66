//! A control node's API shows the other nodes, which have no `api` section.

use serde_json::{Value, json};
use testkit::browser::Browser;
use testkit::client::RawClientConnection;
use testkit::ports::ReservedPort;
use testkit::wait::eventually_within;

use super::Node;
use crate::data_nodes::LIMIT;

/// The `Authorization` values of the API's readers. The users' password is `password`.
const TOKEN: &str = "Bearer secret";
const VIEWER: &str = "Basic dmlld2VyOnBhc3N3b3Jk";
const LIMITED_EDITOR: &str = "Basic bGltaXRlZDpwYXNzd29yZA==";

const ROUTES: &str = "http:
  routers:
    shop: {rule: Host(`shop.test`), service: shop}
    blog: {rule: Host(`blog.test`), service: blog}
    admin: {rule: Host(`admin.test`), service: api@internal, middlewares: [users]}
  middlewares:
    users: {basicAuth: {users: ['viewer:HASH', 'limited:HASH']}}
  services:
    shop: {loadBalancer: {servers: [{url: 'http://kim:horse@CLOSED'}]}}
    blog: {loadBalancer: {servers: []}}
";

/// `near` follows `one`, which has the API. `far` follows `two`.
struct Fleet {
    one: Node,
    two: Node,
    near: Node,
    far: Node,
    api: ReservedPort,
}

impl Fleet {
    /// Returns once `two` and `near` have served `blog.test`, and `far` has served `shop.test`.
    fn start() -> Self {
        let [mut one, mut two] = ["one", "two"].map(Node::control);
        let (peers, api) =
            ([one.address(), two.address()], ReservedPort::reserve().expect("a port"));
        let [mut near, mut far] = peers.map(|control| Node::data(&[control]));
        let hosts = json!({"limited": ["shop.test"]});
        let editor = json!({"viewers": ["viewer"], "editors": ["limited"], "hosts": hosts});
        one.settings["entryPoints"]["traefik"] = json!({"address": api.address()});
        one.settings["api"] = json!({"insecure": true, "token": "secret", "editor": editor});
        // A data node does not listen on its port.
        let routes = ROUTES
            .replace("HASH", "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=")
            .replace("CLOSED", &far.address().to_string());
        for node in [&mut one, &mut two] {
            node.settings["cluster"]["peers"] = json!(peers);
            node.settings["providers"] = json!({"file": {"directory": "dynamic"}});
            node.write("dynamic/routes.yml", &routes);
            node.start();
        }
        for (node, name) in [(&mut near, "near"), (&mut far, "far")] {
            node.settings["cluster"]["nodeName"] = name.into();
            node.start();
        }
        two.wait_for_status("blog", 503);
        near.wait_for_status("blog", 503);
        far.wait_for_status("shop", 502);
        let fleet = Self { one, two, near, far, api };
        fleet.expect(TOKEN, "requests?status=5xx", "/matched", json!(3));
        fleet
    }

    fn get(&self, reader: &str, path: &str) -> Option<Value> {
        let port = if reader.starts_with("Basic") { &self.one.web } else { &self.api };
        let mut connection = RawClientConnection::connect(port.address()).ok()?;
        let headers = format!("Host: admin.test\r\nAuthorization: {reader}");
        connection.send(format!("GET /api/{path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        let body = connection.read_response().ok()?.body;
        assert!(!body.contains("horse"), "{body}");
        serde_json::from_str(&body).ok()
    }

    /// Waits for a value at a JSON pointer.
    #[track_caller]
    fn expect(&self, reader: &str, path: &str, pointer: &str, expected: Value) {
        eventually_within(&format!("{expected} at {pointer} of {path}"), LIMIT, || {
            self.get(reader, path).is_some_and(|it| it.pointer(pointer) == Some(&expected))
        });
    }
}

#[test]
fn requests_traffic_and_findings_of_all_nodes_are_merged() {
    let fleet = Fleet::start();
    let check = |path, pointer, expected| fleet.expect(TOKEN, path, pointer, expected);
    check("requests?status=502", "/requests/0/node", json!("far"));
    check("requests?status=5xx", "/topErrors/items/0/count", json!(2));
    check("requests?status=5xx&node=near", "/matched", json!(1));
    check("requests?node=_local", "/matched", json!(0));
    check("sites?node=x", "/message", json!("node: this node cannot query a node named \"x\""));
    check("traffic/routers?name=blog@file", "/0/errors", json!(2));
    check("http/routers?health=error&search=shop", "/0/name", json!("shop@file"));
    check("sites/shop.test", "/status/node", json!("far"));
    check("sites?status=error&search=shop", "/0/status/code", json!("upstream-unreachable"));
    check("sites/shop.test?node=near", "/status/state", json!("unchecked"));
    check("alerts?search=shop", "/0/nodes", json!(["far"]));
    check("diagnostics?name=admin@file&status=error", "/0/nodes", json!(["two"]));
    check("diagnostics?name=admin@file&status=error&node=near", "", json!([]));
    check("diagnostics?name=blog@file&node=far", "/0/nodes", json!(["far"]));
    check("sites/admin.test?node=near", "/status/state", json!("unchecked"));
    check("nodes?details=true", "/1/findings/errors", json!(1));
    for path in ["traffic/entrypoints/web", "traffic/history?hours=1"] {
        eventually_within(path, LIMIT, || {
            let found = fleet.get(TOKEN, path).unwrap_or_default();
            let steps = found["errors5xx"].as_array().into_iter().flatten();
            steps.filter_map(Value::as_u64).sum::<u64>() == 3
        });
    }

    let (shop, blog) = ("requests?status=502", "requests?status=503");
    fleet.expect("", shop, "/requests/0/path", Value::Null);
    fleet.expect(VIEWER, shop, "/requests/0/path", json!("/"));
    fleet.expect(VIEWER, shop, "/requests/0/client", Value::Null);
    fleet.expect(LIMITED_EDITOR, shop, "/requests/0/client", json!("127.0.0.1"));
    fleet.expect(LIMITED_EDITOR, blog, "/requests/0/client", Value::Null);
    fleet.expect(LIMITED_EDITOR, "requests?status=5xx", "/topClients/counted", json!(1));
    fleet.expect(LIMITED_EDITOR, "requests?status=5xx&client=127.0.0.1", "/matched", json!(1));
}

#[test]
fn cluster_api_lists_hung_nodes_as_unreachable_and_returns_the_others_data() {
    let fleet = Fleet::start();
    for (node, names) in
        [(&fleet.near, &["near"][..]), (&fleet.far, &["far"]), (&fleet.two, &["far", "two"])]
    {
        node.signal("STOP");
        let missing = names.iter().map(|name| json!({"node": name, "reason": "unreachable"}));
        fleet.expect(TOKEN, "requests", "/missingNodes", missing.collect());
        fleet.expect(TOKEN, "requests?status=5xx", "/matched", json!(3 - names.len()));
        node.signal("CONT");
        fleet.expect(TOKEN, "requests?status=5xx", "/matched", json!(3));
    }
}

#[test]
fn dashboard_filters_requests_by_node_and_flags_an_unreachable_node() {
    let Some(mut browser) = Browser::start() else { return };
    let mut fleet = Fleet::start();
    let shown = "[...document.querySelectorAll('td.of-node')].map(it => it.innerText).join()";
    browser.navigate(&format!("http://{}/dashboard/#/requests?status=5xx", fleet.api.address()));
    browser.wait_for(&format!("{shown}.split(',').sort().join() === 'far,near,two'"));
    browser.wait_for("window.menu = document.querySelector('#node-bar select')");
    browser.evaluate("menu.value = 'far'; menu.dispatchEvent(new Event('change'))");
    browser.wait_for(&format!("{shown} === 'far'"));
    fleet.far.kill();
    browser.wait_for("document.body.innerText.includes('lacks data from far (unreachable)')");
    browser.evaluate("location.hash = '#/nodes'");
    browser.wait_for_text("No data: unreachable");
    assert_eq!(browser.take_page_errors(), [""; 0]);
}
