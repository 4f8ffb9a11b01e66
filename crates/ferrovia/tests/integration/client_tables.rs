//! The tables that clients can grow share a part of the memory limit.

use serde_json::json;
use testkit::wait::eventually;

use crate::binary::ferrovia;

#[test]
fn flood_of_keys_evicts_only_the_least_limited_clients_of_the_largest_tables() {
    let quota = json!({"rateLimit": {
        "average": 1, "period": "24h", "burst": 2,
        "sourceCriterion": {"requestHeaderName": "X-Key"},
    }});
    let mut routes = json!({"http": {"routers": {}, "middlewares": {}}});
    // Each request adds a key to each of these tables.
    let names: Vec<_> = (0..40).map(|number| format!("quota-{number}")).collect();
    for name in &names {
        routes["http"]["middlewares"][name] = quota.clone();
    }
    for (router, host, chain) in [("r", "small", &names[..1]), ("flooded", "flooded", &names[..])] {
        routes["http"]["routers"][router] = json!({
            "rule": format!("Host(`{host}`)"), "service": "ping@internal", "middlewares": chain,
        });
    }
    for (limit, is_short) in [("64Mi", true), ("1Gi", false)] {
        let settings = json!({"core": {"workers": 1, "memoryLimit": limit}, "ping": {}});
        let proxy = ferrovia().settings(settings).routes(&routes.to_string()).start();
        let mut client = proxy.connect();
        let mut is_allowed = |host: &str, key: usize| {
            let request = format!("GET /ping HTTP/1.1\r\nHost: {host}\r\nX-Key: {key}\r\n\r\n");
            client.send(request.as_bytes());
            client.read_response().expect("a response").status == 200
        };
        assert!(is_allowed("small", 0) && is_allowed("flooded", 0));
        assert!((0..2500).all(|key| is_allowed("flooded", key)), "a new client was refused");

        // Only an evicted key has two requests left.
        let mut is_evicted = |host, key| is_allowed(host, key) && is_allowed(host, key);
        if is_short {
            let mut key = 0;
            eventually("an early key is evicted", || {
                key = key % 2000 + 1;
                is_evicted("flooded", key)
            });
        } else {
            assert!(!is_evicted("flooded", 1));
        }
        assert!(!is_evicted("small", 0));
        assert!(!is_allowed("flooded", 0));
    }
}
