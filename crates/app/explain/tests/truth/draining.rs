//! Checks that sticky clients stay on a draining server, including behind a failover.

use std::time::Instant;

use balance::{AdminState, CoarseInstant};
use control::evaluate;
use explain::{ExplainRequest, ExplainableConfig};
use header_list::HeaderList;
use routing::PickContext;

use crate::data_plane::{TestDataPlane, built_in, update};
use crate::told;

#[test]
fn explain_and_proxy_keep_sticky_clients_on_a_draining_server_and_fail_over_others() {
    let plane = TestDataPlane::start();
    let [one, other] = plane.servers;
    let text = format!(
        "http:
  routers: {{r: {{rule: 'PathPrefix(`/`)', service: app}}}}
  services:
    app: {{failover: {{service: main, fallback: spare}}}}
    main:
      loadBalancer:
        healthCheck: {{path: /}}
        sticky: {{cookie: {{name: s}}}}
        servers: [{{url: 'http://{one}'}}]
    spare: {{loadBalancer: {{healthCheck: {{path: /}}, servers: [{{url: 'http://{other}'}}]}}}}
"
    );
    let evaluated = evaluate(plane.static_configuration(), &[update(&text)], &built_in());
    plane.publish(&evaluated.compiled.snapshot);
    let site = ExplainableConfig::from_offline(plane.entry_points(), &evaluated);
    let built = evaluated.runtime.services["main@test"].compiled.as_ref().expect("it is used");
    let balancer = built.0.load_balancer().expect("a load balancer");
    let headers = HeaderList::default();
    let context = PickContext {
        hash_key: None,
        headers: &headers,
        client_ip: b"127.0.0.1",
        now: CoarseInstant::from_instant(Instant::now()),
    };
    let cookie =
        balancer.pool.pick(context, &[]).and_then(|pick| pick.set_cookie).expect("a cookie");
    let cookie = String::from_utf8_lossy(cookie.as_bytes()).into_owned();
    let own = cookie.split(';').next().unwrap_or_default();
    balancer.servers[0].endpoint.overrides.set_admin_state(AdminState::Drain);
    for (cookie, service) in [(own, "main@test"), ("s=x", "spare@test")] {
        let question = ExplainRequest {
            method: Some("GET".to_owned()),
            url: "http://localhost/".to_owned(),
            headers: vec![("Cookie".to_owned(), cookie.to_owned())],
            entry_point: Some("open".to_owned()),
            ..ExplainRequest::default()
        };
        let explanation = explain::explain(&site, &question).expect("a good question");
        let told = told(&explanation, &evaluated.runtime);
        let text = explain::render(&explanation, explain::OutputStyle::Plain);
        assert_eq!(told.service.as_deref(), Some(service), "{text}");
        assert_eq!(told, plane.serve(&question));
    }
}
