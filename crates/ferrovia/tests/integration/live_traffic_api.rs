//! Live traffic in the API, with no metrics configured.

use serde_json::{Value, json};
use testkit::running_proxy::{RunningProxy, get};
use testkit::upstream::{MockUpstream, RequestLog, UpstreamSpec};
use testkit::wait::eventually;

use crate::binary::start_proxy;

fn api(site: &RunningProxy, path: &str) -> (String, Value) {
    let (status, body) = get(site.api(), "api.org", path);
    (status, serde_json::from_str(&body).unwrap_or_default())
}

/// The sum of a series.
fn sum(series: &Value) -> u64 {
    series.as_array().into_iter().flatten().filter_map(Value::as_u64).sum()
}

#[test]
fn traffic_is_reported_per_router_service_and_server() {
    let spec = UpstreamSpec { name: "a".to_owned(), ..UpstreamSpec::default() };
    let upstream =
        MockUpstream::start_plaintext(spec, &RequestLog::default()).expect("an upstream");
    let url = format!("http://{}", upstream.address());
    let site = start_proxy(&format!(
        "http:\n  routers:\n    r: {{rule: \"Path(`/a`)\", service: s}}\n    idle: {{rule: \
         \"Path(`/b`)\", service: s}}\n  services:\n    s: {{loadBalancer: {{servers: [{{url: \
         \"{url}\"}}, {{url: \"http://127.0.0.1:1\", weight: 0}}]}}}}\n"
    ));
    for _ in 0..4 {
        assert_eq!(site.get("a.org", "/a").0, "200");
    }
    assert_eq!(site.get("a.org", "/nowhere").0, "404");

    let mut traffic = Value::Null;
    eventually("all requests are shown", || {
        traffic = api(&site, "/api/traffic").1;
        sum(&traffic["total"]["requests"]) == 5
    });
    assert_eq!(traffic["step"], 2);
    assert_eq!(sum(&traffic["total"]["errors4xx"]), 1);
    assert_eq!(sum(&traffic["entryPoints"]["web"]["requests"]), 5);
    assert_eq!(sum(&traffic["entryPoints"]["traefik"]["requests"]), 0, "the API does not count");
    assert!(traffic["total"]["p99"].as_array().expect("a series").iter().any(Value::is_number));

    let (_, routers) = api(&site, "/api/traffic/routers");
    assert_eq!(routers.as_array().map(Vec::len), Some(1), "{routers}");
    assert_eq!((&routers[0]["name"], &routers[0]["requests"]), (&json!("r@file"), &json!(4)));
    assert!(routers[0]["requestsPerSecond"].as_f64() > Some(0.0), "{routers}");

    let (_, service) = api(&site, "/api/traffic/services/s@file");
    assert_eq!(sum(&service["requests"]), 4);
    assert_eq!(service["servers"][0]["url"], url);
    assert!(service["servers"][0]["p50"].is_number(), "{service}");
    assert_eq!(service["servers"][1]["requestsPerSecond"], 0.0);

    let (status, idle) = api(&site, "/api/traffic/routers/idle%40file?steps=1");
    assert_eq!(
        (status.as_str(), &idle["requests"], &idle["p50"]),
        ("200", &json!([0]), &json!([null]))
    );
    assert_eq!(api(&site, "/api/traffic/routers/none@file").0, "404");
    assert_eq!(api(&site, "/api/traffic?steps=x").0, "400");
}
