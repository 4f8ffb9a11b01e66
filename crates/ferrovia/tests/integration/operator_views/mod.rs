//! What the dashboard and the commands say must hold for all nodes, and for the period they name.

mod cluster;
mod commands;
mod site_page;

use std::process::Stdio;

use serde_json::{Value, json};
use testkit::browser::Browser;
use testkit::running_proxy::{RunningProxy, get};
use testkit::wait::eventually;

use crate::machine_drain::fixture::command;

/// Returns the exit code and the output of a command, with single spaces between its words.
fn run(node: &RunningProxy, line: &str) -> (Option<i32>, String) {
    let output = command(node, line).stdin(Stdio::null()).output().expect("output");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), Vec::from_iter(text.split_whitespace()).join(" "))
}

/// Repeats a command until its output has a text. Returns that exit code and output.
#[track_caller]
fn await_output(node: &RunningProxy, line: &str, expected: &str) -> (Option<i32>, String) {
    let mut result = (None, String::new());
    eventually(&format!("`{line}` prints {expected:?}"), || {
        let next = run(node, line);
        if next != result {
            eprintln!("{line}: {}", next.1);
        }
        result = next;
        result.1.contains(expected)
    });
    result
}

fn read(node: &RunningProxy, path: &str) -> Value {
    get(node.api(), "localhost", path).1.parse().unwrap_or_default()
}

fn open(browser: &mut Browser, node: &RunningProxy, page: &str) {
    browser.navigate("about:blank");
    browser.navigate(&format!("http://{}/dashboard/#/{page}", node.api()));
}

#[track_caller]
fn await_match(browser: &mut Browser, selector: &str, regex: &str) {
    let text = format!("document.querySelector({})?.innerText ?? ''", json!(selector));
    browser.wait_for(&format!("new RegExp({}).test({text})", json!(regex)));
}

/// Adds a router and a service with the same name to routes.
fn add_site(routes: &mut Value, name: &str, rule: &str, urls: &[String]) {
    let servers = Vec::from_iter(urls.iter().map(|url| json!({"url": url})));
    routes["http"]["routers"][name] =
        json!({"rule": rule, "service": name, "entryPoints": ["web"]});
    routes["http"]["services"][name] = json!({"loadBalancer": {"servers": servers}});
}
