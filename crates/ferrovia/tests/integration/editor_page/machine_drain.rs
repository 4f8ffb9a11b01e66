//! Draining a machine in the dashboard.

use serde_json::json;
use testkit::browser::require_axe_core;
use testkit::websocket::{WebSocketClient, start_echo};

use super::SHOP;
use super::site_routing::upstream;
use super::sites::start;

#[test]
fn machine_drain_shows_its_progress_until_a_reboot_is_safe() {
    let Some(axe) = require_axe_core() else { return };
    let address = start_echo().expect("a server").to_string();
    let Some(mut desk) = start(&SHOP.replace("127.0.0.1:1", &address)) else { return };
    let _socket = WebSocketClient::open(desk.site.web(), "shop.localhost", "/").expect("a tunnel");
    desk.browser.resize(375, 700);
    desk.open("http/services/s@file");
    desk.press("Drain machine");
    desk.click_on("dialog .main");
    desk.browser.wait_for_text("has the last available server of s@file");
    desk.click_on("[name=force]");
    desk.click_on("dialog .main");
    desk.browser.wait_for_text("Do not reboot yet. Waiting for 1 connection.");
    desk.browser.evaluate(&axe);
    let violations = "axe.run('.machines').then((all) => all.violations.map((one) => one.id))";
    assert_eq!(desk.browser.evaluate(violations), json!([]));
    assert_eq!(desk.browser.evaluate("document.documentElement.scrollWidth <= innerWidth"), true);

    desk.press("Set deadline");
    desk.browser.evaluate("document.querySelector('[name=deadline]').value = '0s'");
    desk.click_on("dialog .main");
    desk.browser.wait_for_text("Safe to reboot.");
    desk.open("");
    desk.browser.wait_for_text("The machine 127.0.0.1 is out of service.");
    desk.reopen_site("r");
    desk.browser.wait_for_text("its machine is out of service");

    desk.open("http/servers");
    desk.press("Resume machine");
    let buttons = "[...document.querySelectorAll('button')]";
    desk.browser.wait_for(&format!("{buttons}.some((one) => one.textContent === 'Drain machine')"));
    WebSocketClient::open(desk.site.web(), "shop.localhost", "/").expect("a tunnel");
}

#[test]
fn drain_switch_and_drain_button_show_each_other() {
    let (first, second) = (upstream(), upstream());
    let servers = format!("{}\n          - url: http://{}", first.1, second.1);
    let Some(mut desk) = start(&SHOP.replace("127.0.0.1:1", &servers)) else { return };
    desk.toggle_and_save("drain-0");
    desk.open("http/services/s@file");
    desk.browser.wait_for_text("no clients, weight 0 (the site form's Drain switch)");
    desk.press("Drain");
    desk.click_on("dialog .main");
    desk.browser.wait_for_text("Resume");
    desk.reopen_site("r");
    desk.browser.wait_for_text(&format!("{} gets no new clients", first.1));
}
