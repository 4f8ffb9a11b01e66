//! Requests wait for containers that restart, and reach no other site's container.

use serde_json::{Value, json};
use testkit::mock_docker::{MockContainer, MockDocker};
use testkit::ports::ReservedPort;
use testkit::running_proxy::RunningProxy;
use testkit::temp_dir::TempDir;
use testkit::wait::eventually;

use super::{Host, answer, send};
use crate::binary::ferrovia;

struct Machine {
    docker: MockDocker,
    directory: TempDir,
}

impl Machine {
    fn new() -> Self {
        let directory = TempDir::new("containers");
        let docker = MockDocker::start(&directory.join("docker.sock")).expect("a daemon");
        Self { docker, directory }
    }

    fn start_proxy(&self, mut providers: Value) -> RunningProxy {
        let endpoint = format!("unix://{}", self.directory.join("docker.sock").display());
        providers["docker"] = json!({"endpoint": endpoint});
        let routes = "http: {routers: {r: {rule: Host(`other`), service: noop@internal}}}";
        ferrovia().settings(json!({"providers": providers})).routes(routes).start()
    }

    fn run(&self, name: &str, rule: &str, host: &Host) {
        let labels = [
            (format!("traefik.http.routers.{name}.rule"), rule.to_owned()),
            (format!("traefik.http.services.{name}.loadbalancer.holdtimeout"), "10m".to_owned()),
        ];
        let (name, address) = (name.to_owned(), host.address);
        self.docker.run(&MockContainer { name, created: 1, address, labels: labels.into() });
    }

    fn remove(&self, name: &str, proxy: &mut RunningProxy) {
        self.docker.remove(name);
        proxy.wait_for_config(&[], &[&format!("\"{name}@docker")]);
    }
}

fn await_hold(proxy: &RunningProxy) {
    eventually("a request is held", || proxy.log().contains("holding its requests"));
}

#[test]
fn path_waits_for_its_container_and_does_not_fall_to_the_rest_of_its_site() {
    for site_rule in ["Host(`a`)", "PathPrefix(`/`)"] {
        let (machine, [front, api]) = (Machine::new(), ["f", "a"].map(Host::start));
        let api_rule = "Host(`a`) && PathPrefix(`/api`)";
        machine.run("front", site_rule, &front);
        machine.run("api", api_rule, &api);
        let mut proxy = machine.start_proxy(json!({}));
        eventually("the path is served", || answer(send(&proxy, "GET /api", "")) == "a");
        machine.remove("api", &mut proxy);
        let waiting = send(&proxy, "POST /api", "");
        await_hold(&proxy);
        drop(send(&proxy, "POST /api/abandoned", ""));
        assert_eq!(answer(send(&proxy, "GET /", "")), "f");
        // A container with another name takes the path as well as the old one would.
        machine.run("api-2", api_rule, &api);
        assert_eq!((&*answer(waiting), front.count("/api")), ("a", 0));
    }
}

#[test]
fn catch_all_stands_in_for_a_whole_site_at_once() {
    let (machine, [maintenance, shop]) = (Machine::new(), ["m", "a"].map(Host::start));
    machine.run("maintenance", "Method(`GET`)", &maintenance);
    machine.run("shop", "Host(`a`) && PathPrefix(`/`)", &shop);
    let mut proxy = machine.start_proxy(json!({}));
    proxy.wait_for_response("a", "a");
    machine.remove("shop", &mut proxy);
    assert_eq!(answer(send(&proxy, "GET /", "")), "m");
}

#[test]
fn first_of_many_containers_is_still_awaited_after_all_have_stopped() {
    let (machine, host) = (Machine::new(), Host::start("a"));
    let names = Vec::from_iter((0..40).map(|number| format!("site{number}")));
    machine.run("shop", "Host(`a`)", &host);
    names.iter().for_each(|name| machine.run(name, &format!("Host(`{name}`)"), &host));
    let mut proxy = machine.start_proxy(json!({"providersThrottleDuration": 0}));
    proxy.wait_for_response("a", "a");
    machine.remove("shop", &mut proxy);
    for name in &names {
        proxy.wait_for_response(name, "a");
        machine.remove(name, &mut proxy);
    }
    let waiting = send(&proxy, "POST /", "");
    await_hold(&proxy);
    machine.run("shop", "Host(`a`)", &host);
    assert_eq!(answer(waiting), "a");
}

#[test]
fn heir_of_an_address_gets_no_held_request_while_updates_are_throttled() {
    let (machine, port) = (Machine::new(), ReservedPort::reserve().expect("a free port"));
    let shop = Host::start_at("a", port.address());
    machine.run("shop", "Host(`a`)", &shop);
    let mut proxy = machine.start_proxy(json!({"providersThrottleDuration": "1h"}));
    proxy.wait_for_response("a", "a");
    shop.stop();
    let _waiting = send(&proxy, "POST /", "");
    await_hold(&proxy);
    machine.docker.remove("shop");
    let wiki = Host::start_at("w", port.address());
    machine.run("wiki", "Host(`wiki`)", &wiki);
    // Only the held request can have made the proxy ask.
    proxy.wait_for_config(&[], &["shop@docker"]);
    assert_eq!(wiki.count("POST"), 0);
}
