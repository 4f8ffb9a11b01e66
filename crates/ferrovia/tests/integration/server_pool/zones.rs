//! Zone-aware balancing.

use serde_json::{Value, json};
use testkit::running_proxy::RunningProxy;
use testkit::wait::eventually;

use super::{Host, PROTOCOLS, answers, routes, send};
use crate::binary::ferrovia;

fn start_in_east(routes: &Value) -> RunningProxy {
    ferrovia().settings(json!({"core": {"zone": "east"}})).routes(&routes.to_string()).start()
}

fn zone(name: &str) -> Value {
    json!({"zone": name})
}

#[test]
fn zone_that_loses_power_fails_no_get_and_gets_its_traffic_back() {
    for protocol in PROTOCOLS {
        let [a, b, c] = ["a", "b", "c"].map(Host::start);
        if !a.can_lose_power() {
            return;
        }
        let hosts = [(&a, zone("east")), (&b, zone("east")), (&c, zone("west"))];
        let proxy = start_in_east(&routes(protocol, json!({}), &hosts));
        eventually("traffic stays in the zone", || answers(&proxy, "GET /", 4) == "aabb");
        a.set_power(false);
        b.set_power(false);
        assert_eq!(answers(&proxy, "GET /", 4), "cccc", "{protocol}");
        a.set_power(true);
        eventually("traffic returns", || answers(&proxy, "GET /", 4) == "aaaa");
    }
}

#[test]
fn full_zone_spills_over_instead_of_queueing() {
    for protocol in PROTOCOLS {
        let [a, b] = ["a", "b"].map(Host::start);
        let hosts = [(&a, json!({"zone": "east", "maxConnections": 1})), (&b, zone("west"))];
        let proxy = start_in_east(&routes(protocol, json!({}), &hosts));
        let _held = send(&proxy, "GET /hold-a", "");
        a.await_request("/hold-a");
        assert_eq!(answers(&proxy, "GET /", 2), "bb", "{protocol}");
    }
}

#[test]
fn reload_of_core_zone_moves_new_clients() {
    let [a, b] = ["a", "b"].map(Host::start);
    let hosts = [(&a, zone("east")), (&b, zone("west"))];
    let proxy = start_in_east(&routes("http", json!({}), &hosts));
    proxy.reload_with(json!({"core": zone("west")}));
    eventually("traffic goes west", || answers(&proxy, "GET /", 4) == "bbbb");
}
