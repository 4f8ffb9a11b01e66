//! Alerts about a Kubernetes Service that has lost its endpoints, and may be retired or broken.

use std::net::SocketAddr;

use testkit::mock_kubernetes::{MockKubernetes, TOKEN};
use testkit::wait::eventually_within;

use super::*;
use crate::ingresses::{TIMEOUT, expose, place};

#[test]
fn only_a_site_that_visitors_miss_gets_a_warning_until_it_is_dismissed() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let (cluster, secrets) = (MockKubernetes::start(true), TempDir::new("token"));
    let pod = upstream.url().trim_start_matches("http://").parse().expect("an address");
    for name in ["missed", "retired"] {
        expose(&cluster, name, json!({}));
        place(&cluster, name, &[(1, pod, true)]);
    }
    let (endpoint, token) = (format!("http://{}", cluster.address), secrets.write("token", TOKEN));
    let providers = json!({"kubernetesIngress": {"endpoint": endpoint, "token": token}});
    let node = Node::start(&upstream, webhook(&hook), json!({"providers": providers}));
    let visit = |host: &str, path: &str| get(node.ports[0].address(), host, path).0;
    eventually("both sites serve", || {
        visit("missed", "/") == "200" && visit("retired", "/") == "200"
    });
    assert_eq!(node.act("missed/dismiss", json!({})), "409");

    ["shop/missed-1", "shop/retired-1"].iter().for_each(|it| cluster.delete("endpointslices", it));
    eventually("the idle site is gone", || visit("retired\r\nUser-Agent: test", "/x") == "503");
    eventually_within("a warning arrives", TIMEOUT, || {
        visit("missed", "/");
        visit("retired\r\nUser-Agent: scanner", "/.env");
        !hook.alerts().is_empty()
    });
    assert_eq!(hook.alerts()[0]["severity"], "warning");
    assert!(hook.has_received("Site missed may be down") && hook.has_received("cannot tell"));
    node.wait_for("/api/sites/missed", "\"isGone\":true");

    assert_eq!(node.act("missed/dismiss", json!({})), "200");
    eventually_within("the warning ends", TIMEOUT, || {
        visit("missed", "/");
        hook.alerts().len() > 1
    });
    let states = hook.alerts().into_iter().map(|it| json!([it["subject"], it["state"]]));
    assert_eq!(Vec::from_iter(states), [json!(["missed", "firing"]), json!(["missed", "removed"])]);
}

#[test]
fn alert_stays_until_the_last_pod_has_terminated() {
    let [upstream, hook] = [(); 2].map(|()| HttpReceiver::start());
    let (cluster, secrets) = (MockKubernetes::start(true), TempDir::new("token"));
    let pod: SocketAddr = upstream.url().trim_start_matches("http://").parse().expect("an address");
    for name in ["stuck", "scaled"] {
        expose(&cluster, name, json!({}));
        place(&cluster, name, &[(1, pod, true)]);
    }
    let (endpoint, token) = (format!("http://{}", cluster.address), secrets.write("token", TOKEN));
    let providers = json!({"kubernetesIngress": {"endpoint": endpoint, "token": token}});
    let node = Node::start(&upstream, webhook(&hook), json!({"providers": providers}));
    eventually("the site serves", || get(node.ports[0].address(), "stuck", "/").0 == "200");
    let terminate = |name: &str| {
        let labels = json!({"kubernetes.io/service-name": name});
        let conditions = json!({"ready": false, "serving": false, "terminating": true});
        let slice = json!({
            "metadata": {"name": format!("{name}-1"), "namespace": "shop", "labels": labels},
            "ports": [{"name": "http", "port": pod.port()}],
            "endpoints": [{"addresses": [pod.ip()], "conditions": conditions}],
        });
        cluster.apply("endpointslices", slice);
    };

    terminate("scaled");
    place(&cluster, "stuck", &[(1, pod, false)]);
    hook.expect(&["Site stuck is down"]);
    terminate("stuck");
    node.wait_for("/api/alerts", "`shop/stuck` is terminating");
    assert_eq!(hook.alerts().len(), 1);

    cluster.delete("endpointslices", "shop/stuck-1");
    eventually_within("the alert ends", TIMEOUT, || hook.alerts().len() > 1);
    let states = hook.alerts().into_iter().map(|it| json!([it["subject"], it["state"]]));
    assert_eq!(Vec::from_iter(states), [json!(["stuck", "firing"]), json!(["stuck", "removed"])]);
}
