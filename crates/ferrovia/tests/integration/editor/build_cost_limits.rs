//! Cost limits for changes and files that are small but expensive to build.

use serde_json::{Map, Value, json};

use crate::editor::host_restrictions::{Lab, put};
use crate::editor::{Stage, TOKEN, call_as};

/// Objects `n1` to `n<levels>`, each made by `level` from the name of the one before.
fn levels(levels: usize, level: impl Fn(String) -> Value) -> Map<String, Value> {
    (1..=levels).map(|at| (format!("n{at}"), level(format!("n{}", at - 1)))).collect()
}

fn weighted(fan_out: usize) -> impl Fn(String) -> Value {
    move |name| json!({"weighted": {"services": vec![json!({"name": name}); fan_out]}})
}

fn chain(fan_out: usize) -> impl Fn(String) -> Value {
    move |name| json!({"chain": {"middlewares": vec![name; fan_out]}})
}

/// Files whose router `big` exceeds the limits on nesting.
fn oversized() -> Vec<Value> {
    let mut files = Vec::new();
    for (depth, fan_out) in [(40, 2), (3000, 1)] {
        let top = format!("n{depth}");
        let mut services = levels(depth, weighted(fan_out));
        services.insert("n0".to_owned(), json!({"weighted": {"services": [{"name": "s"}]}}));
        let router = json!({"rule": "Host(`big`)", "service": top});
        files.push(json!({"http": {"routers": {"big": router}, "services": services}}));
        let router = json!({"rule": "HostSNI(`big`)", "service": top, "tls": {}});
        files.push(json!({"tcp": {"routers": {"big": router}, "services": services}}));
        let mut middlewares = levels(depth, chain(fan_out));
        middlewares.insert("n0".to_owned(), json!({"compress": {}}));
        let router = json!({"rule": "Host(`big`)", "service": "s", "middlewares": [top]});
        files.push(json!({"http": {"routers": {"big": router}, "middlewares": middlewares}}));
    }
    let mut routers = levels(3000, |parent| json!({"rule": "Path(`/`)", "parentRefs": [parent]}));
    routers.insert("n0".to_owned(), json!({"rule": "Host(`big`)"}));
    files.push(json!({"http": {"routers": routers}}));
    files
}

/// JSON without `{{` and `}}`, which make a template.
fn text(file: &Value) -> String {
    file.to_string().replace('}', " }")
}

#[test]
fn preview_of_config_over_the_nesting_limit_gets_422() {
    let stage = Stage::with_token(&[("r.yml", crate::editor::SHOP)]);
    for file in oversized() {
        let edit = json!({"changes": [{"file": "big.yml", "text": text(&file)}]});
        let (status, answer) = stage.call("POST preview", TOKEN, &edit);
        let answer = answer.to_string();
        assert!(status == 422 && answer.contains("nesting-limit"), "{status} {answer:.400}");
    }
}

#[test]
fn router_over_the_nesting_limit_gets_404_while_other_files_are_served() {
    for file in oversized() {
        let stage = Stage::with_token(&[("r.yml", crate::editor::SHOP), ("big.yml", &text(&file))]);
        assert_eq!(
            (stage.0.get("r", "/").1.as_str(), stage.0.get("big", "/").0.as_str()),
            ("shop", "404")
        );
    }
}

#[test]
fn preview_of_routers_nested_40_levels_deep_returns_200() {
    let stage = Stage::with_token(&[("r.yml", crate::editor::SHOP)]);
    let mut routers = levels(40, |parent| json!({"rule": "Path(`/`)", "parentRefs": [parent]}));
    routers["n40"]["service"] = json!("s");
    routers.insert("n0".to_owned(), json!({"rule": "Host(`big`)"}));
    let file = json!({"http": {"routers": routers}});
    let edit = json!({"changes": [{"file": "big.yml", "text": text(&file)}]});
    let (status, answer) = stage.call("POST preview", TOKEN, &edit);
    assert_eq!(status, 200, "{answer}");
}

#[test]
fn preview_of_12_nested_weighted_services_uses_under_40_mib() {
    if !testkit::require_condition("/proc", std::path::Path::new("/proc/self/status").exists()) {
        return;
    }
    let lab = Lab::start();
    let peak_kib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", lab.stage.0.id()))
            .expect("a status");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("the peak");
        line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number")
    };
    let mut changes =
        vec![put("services/n0", json!({"answer": {"status": 200, "body": "x".repeat(20_000)}}))];
    changes.extend(
        levels(12, weighted(2)).into_iter().map(|(name, it)| put(&format!("services/{name}"), it)),
    );
    changes.push(put("routers/mine/service", json!("n12")));
    let before = peak_kib();
    let (status, answer) = call_as(&lab.stage, "kim", "POST preview", &json!({"changes": changes}));
    assert_eq!(status, 200, "{answer}");
    assert!(peak_kib() - before < 40 << 10, "{before} KiB became {}", peak_kib());
}

#[test]
fn oversized_edits_are_rejected_for_every_role() {
    let lab = Lab::start();
    let before = lab.stage.files();
    let deep = put(&format!("routers/x{}", "/a".repeat(10_000)), json!(1));
    let nested = put("routers/x", (0..100).fold(json!("\\"), |value, _| json!([value])));
    let regexes =
        put("middlewares/x", json!({"stripPrefixRegex": {"regex": vec!["\\pL{200}"; 100]}}));
    let headers: Map<_, _> = (0..5000).map(|at| (format!("h{at}"), json!("a"))).collect();
    let headers = [
        put("middlewares/x", json!({"headers": {"customRequestHeaders": headers}})),
        put("routers/mine/middlewares", json!(["x"])),
    ];
    for user in ["ann", "kim"] {
        let answer = call_as(&lab.stage, user, "POST preview", &json!({"changes": headers}));
        lab.stage.refused(answer, (422, "too_large"), &before);
        for change in [&deep, &nested, &regexes] {
            let answer = call_as(&lab.stage, user, "POST preview", &json!({"changes": [change]}));
            lab.stage.refused(answer, (422, "too_large"), &before);
        }
    }
    let users = put("middlewares/login/basicAuth/usersFile", json!(lab.pipe()));
    let answer = call_as(&lab.stage, "ann", "POST preview", &json!({"changes": [users]}));
    lab.stage.refused(answer, (422, "special_file"), &before);
}
