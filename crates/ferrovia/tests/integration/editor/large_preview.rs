//! A preview of a large configuration examines only a part of it, and `apply` examines everything.

use serde_json::{Value, json};

use super::{HASH, Stage, TOKEN};

fn large_file() -> String {
    let sites = |line: fn(usize) -> String| (0..55).map(line).collect::<String>();
    let routers = sites(|it| {
        format!("    s{it}:\n      rule: Host(`s{it}.zone{}.test`)\n      service: s{it}\n", it / 2)
    });
    let services = sites(|it| {
        format!(
            "    s{it}:\n      loadBalancer:\n        servers:\n          - url: http://kim:hunter2@127.0.0.1:1{it}\n"
        )
    });
    let padding = "x".repeat(30_000);
    format!(
        "http:
  routers:
    r: {{rule: 'HostRegexp(`^any`)', service: s0, priority: 1, description: {padding}}}
    wild: {{rule: 'Host(`*.zone9.test`)', service: s1, middlewares: [chain], priority: 2}}
{routers}  services:
{services}  middlewares:
    chain: {{chain: {{middlewares: [login]}}}}
    login: {{basicAuth: {{users: ['kim:{HASH}']}}}}
"
    )
}

#[test]
fn preview_of_an_undo_shows_what_the_undo_then_does() {
    let stage = Stage::with_token(&[("r.yml", &large_file())]);
    let router = json!({"rule": "Host(`any.test`)", "service": "noop@internal"});
    let changes = [
        json!({"path": ["http", "routers", "s18", "rule"], "value": "Host(`any.test`)"}),
        json!({"path": ["http", "routers", "added"], "value": router}),
        json!({"path": ["http", "routers", "with.dots"], "value": router}),
        json!({"path": ["http", "routers", "s25"], "remove": true}),
    ];
    for (index, change) in changes.iter().enumerate() {
        stage.applied(json!([change]));
        let call = |action| {
            stage.call(&format!("POST history/{}/{action}", 2 * index + 1), TOKEN, &json!({}))
        };
        let ((status, preview), (undo_status, undone)) = (call("preview"), call("undo"));
        assert_eq!([status, undo_status], [200, 200], "{change}");
        for key in ["/summary", "/routes", "/files/0/text"] {
            assert_eq!(preview.pointer(key), undone.pointer(key), "{change}");
        }
        assert_eq!(stage.file("r.yml"), large_file());
    }
}

#[test]
fn preview_and_apply_return_the_same_status_diagnostics_and_diff() {
    let stage = Stage::with_token(&[("r.yml", &large_file())]);
    let router = |rule: &str| json!({"rule": rule, "service": "noop@internal", "priority": 99});
    for (path, value) in [
        ("routers.s18.rule", json!("Host(`any.test`)")),
        ("routers.s1.service", json!("s30")),
        ("routers.s25", router("Host(`*.ZONE20.test`) || Host(`S7.zone3.test`)")),
        ("middlewares.login.basicAuth.users", json!(["kim:***", format!("tom:{HASH}")])),
        ("services.s35.loadBalancer.passHostHeader", json!("perhaps")),
        ("routers.s45.service", json!("s450")),
    ] {
        let path = Vec::from_iter(["http"].into_iter().chain(path.split('.')));
        let changes = json!([{"path": path, "value": value}]);
        let (status, preview) = stage.call("POST preview", TOKEN, &json!({"changes": changes}));
        let (applied_status, applied) = stage.apply(changes);
        assert_eq!(status, applied_status, "{path:?}");
        for key in ["/summary", "/findings", "/routes", "/files/0/text"] {
            assert_eq!(preview.pointer(key), applied.pointer(key), "{path:?}");
        }
        assert!(!preview.to_string().contains("hunter2"), "{path:?}");
        if status == 200 {
            assert_eq!(
                preview["lines"],
                stage.call("GET history", TOKEN, &Value::Null).1[0]["lines"]
            );
        }
    }
}
