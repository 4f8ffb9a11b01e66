//! Traffic history across restarts and binary upgrades.

use std::fs;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get};
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use crate::binary::ferrovia;

fn start(state: Option<&TempDir>) -> RunningProxy {
    let file = "http:
  routers: {r: {rule: Host(`a`), service: s}}
  services: {s: {loadBalancer: {servers: [{url: 'http://127.0.0.1:1'}]}}}";
    ferrovia().settings(json!({"dataDir": state.map(|it| it.join("data"))})).routes(file).start()
}

#[track_caller]
fn wait_for_requests(site: &RunningProxy, query: &str, expected: u64) {
    eventually(&format!("the history has {expected} requests"), || {
        let (_, body) = get(site.api(), "api", &format!("/api/traffic/history?{query}"));
        let history: Value = serde_json::from_str(&body).unwrap_or_default();
        let steps = history["requests"].as_array().into_iter().flatten();
        steps.filter_map(Value::as_u64).sum::<u64>() == expected
    });
}

fn upgrade(site: &RunningProxy) {
    site.signal("USR2");
    eventually("the upgrade is complete", || site.log().contains("serves now"));
}

#[test]
fn each_request_counts_once_after_an_upgrade_and_a_restart() {
    let data = TempDir::new("test");
    let mut site = start(Some(&data));
    site.get("a", "/");
    upgrade(&site);
    site.get("a", "/");
    site.signal("TERM");
    site.wait_for_exit();
    let site = start(Some(&data));
    for query in [
        "",
        "hours=1&entryPoint=web",
        "router=r@file",
        "service=s@file",
        "site=a",
        "site=a,b&days=30",
    ] {
        wait_for_requests(&site, query, 2);
    }
    assert_eq!(get(site.api(), "api", "/api/traffic/history?hours=25").0, "400");
}

#[test]
fn traffic_history_survives_an_upgrade_without_a_data_directory() {
    let mut site = start(None);
    site.get("a", "/");
    upgrade(&site);
    wait_for_requests(&site, "", 1);
    site.signal("TERM");
    site.wait_for_exit();
}

#[test]
fn traffic_history_loads_v1_files_and_skips_corrupt_newer_and_expired_ones() {
    let data = TempDir::new("test");
    let directory = data.path().join("data/traffic");
    fs::create_dir_all(&directory).expect("a directory");
    let earlier = UNIX_EPOCH.elapsed().expect("a time").as_secs() / 300 * 300 - 20 * 3600;
    let write = |start: u64, writer: u32, format: u32, length: usize| {
        let block = json!({
            "format": format, "start": start, "writer": writer, "revision": 1, "isPartial": false,
            "entryPoints": {}, "routers": {"r@file": [0, 1, [[16, 5], [255, 2]]]}, "services": {},
        });
        let mut text = json!({"format": 1, "version": 1, "value": block}).to_string();
        text.truncate(length);
        let path = directory.join(format!("{start}-{writer:08x}.json"));
        fs::write(&path, text).expect("a file");
        path
    };
    write(earlier, 1, 1, usize::MAX);
    write(earlier, 2, 1, 50);
    let newer = write(earlier, 3, 3, usize::MAX);
    let expired = write(earlier - 5 * 3600, 4, 1, usize::MAX);
    wait_for_requests(&start(Some(&data)), "router=r@file", 7);
    assert!(newer.exists() && !expired.exists());
}
