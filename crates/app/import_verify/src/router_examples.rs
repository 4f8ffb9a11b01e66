//! Derives one request from the rule of each HTTP router. Unlike the search of `ferrovia diff`,
//! this ignores the other routers, so its cost is linear.

use config::dynamic::Configuration;
use config::static_config::StaticConfiguration;
use explain::ExplainRequest;
use routing::rule::{ExampleRequest, ExampleRequestValues, RequestMatching};
use rule_language::{Rule, RuleSyntax};

pub(crate) fn example_requests(
    settings: &StaticConfiguration,
    dynamic: &Configuration,
) -> Vec<ExplainRequest> {
    let mut requests = Vec::new();
    for router in dynamic.http.routers.values() {
        let Some(example) = example_for_rule(&router.rule) else { continue };
        for (name, entry_point) in &settings.entry_points {
            if !router.entry_points.is_empty() && !router.entry_points.contains(name) {
                continue;
            }
            let Ok(address) = entry_point.listen_address() else { continue };
            let is_tls = router.tls.is_some() || entry_point.http.tls.is_some();
            let scheme = if is_tls { "https" } else { "http" };
            let target = format!("{}?{}", example.path, example.query);
            let origin = (scheme.to_owned(), example.authority(), address.port);
            requests.push(ExplainRequest {
                method: Some(example.method.clone()),
                url: crate::request::format_url(&origin, target.trim_end_matches('?')),
                headers: example.headers.clone(),
                from: (!example.has_default_client()).then(|| example.client_ip.to_string()),
                ..ExplainRequest::default()
            });
        }
    }
    requests
}

fn example_for_rule(rule: &str) -> Option<ExampleRequest> {
    let rule = Rule::parse(rule, RuleSyntax::V3).ok()?;
    let values = ExampleRequestValues::from_rules([&rule]);
    let (hosts, paths) = (values.hosts(), values.paths());
    let places = hosts.iter().flat_map(|host| paths.iter().map(move |path| (host, path)));
    let places = places.filter(|(host, path)| rule.may_match(host, path));
    let candidates = places.flat_map(|(host, path)| values.examples_for_path(host, path));
    candidates.take(CANDIDATES_MAX).find(|it| rule.matches_example(it))
}

const CANDIDATES_MAX: usize = 60;
