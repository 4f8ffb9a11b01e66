//! An operator's main path in two browsers, and the words for its changes.

use serde_json::json;
use testkit::browser::Browser;
use testkit::firefox::Firefox;
use testkit::running_proxy::RunningProxy;
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};

use super::setup_key;
use crate::binary::ferrovia;

const STEPS: &str = include_str!("main-path.js");

fn start_editor() -> (RunningProxy, String) {
    let builder = ferrovia().with_data_dir().api(json!({"editor": {}}));
    let proxy = builder.routes(super::SHOP).start();
    let url = format!("http://{}/dashboard/", proxy.api());
    (proxy, url)
}

fn follow_main_path(proxy: &RunningProxy, mut evaluate: impl FnMut(&str)) {
    let [old, new] = ["old", "new"].map(|name| {
        let spec = UpstreamSpec { name: name.into(), ..UpstreamSpec::default() };
        MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream")
    });
    let visit = || proxy.get("shop.localhost", "/");
    evaluate(STEPS);
    evaluate(&format!("STEPS.createAccount('{}')", setup_key(proxy)));
    evaluate(&format!("STEPS.publish('{}')", old.address()));
    assert_eq!(visit().1, "old");
    for step in ["STEPS.protect()", "STEPS.previewUndo()"] {
        evaluate(step);
        assert_eq!(visit().0, "401", "{step}");
    }
    evaluate("STEPS.undo()");
    assert_eq!(visit().1, "old");
    evaluate(&format!("STEPS.stage('{}')", new.address()));
    evaluate("STEPS.promote()");
    assert_eq!(visit().1, "new");
}

#[test]
fn operator_publishes_undoes_and_promotes_in_chromium() {
    let Some(mut browser) = Browser::start() else { return };
    let (proxy, url) = start_editor();
    browser.navigate(&url);
    follow_main_path(&proxy, |expression| drop(browser.evaluate(expression)));
}

#[test]
fn operator_publishes_undoes_and_promotes_in_firefox() {
    let Some(mut browser) = Firefox::start() else { return };
    let (proxy, url) = start_editor();
    browser.navigate(&url);
    follow_main_path(&proxy, |expression| browser.run(expression));
}
