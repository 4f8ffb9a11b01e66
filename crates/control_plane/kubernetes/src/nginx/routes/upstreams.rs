//! Builds the services of one path: its own, its canary's, and the one that splits traffic.

use config::dynamic::{Service, WeightedRoundRobin, WeightedService};

use super::{HostRouterBuilder, PathContext};
use crate::nginx::backends::{self, CANARY_COOKIE_SUFFIX, affinity_cookie};
use crate::nginx::hosts::{Host, Location};
use crate::nginx::location_rules::CanarySettings;
use crate::nginx::names::unique_name;
use crate::object_store::{BalancerOptions, UpstreamAddress};

/// The inputs for building the services of a path with one scheme.
#[derive(Clone, Copy)]
pub(super) struct UpstreamPlan<'a> {
    /// The name of the path's own service.
    pub(super) service: &'a str,
    /// A suffix that separates the names from those for another scheme.
    pub(super) suffix: &'a str,
    pub(super) scheme: &'a str,
    pub(super) servers: &'a [UpstreamAddress],
    pub(super) options: BalancerOptions,
    pub(super) transport: &'a str,
    /// The name of the middleware for all requests to the services.
    pub(super) middleware: &'a str,
}

/// The names of a path's services.
pub(super) struct Upstreams {
    pub(super) primary_service: String,
    /// The service for requests that neither choose nor refuse the canary.
    pub(super) default_service: String,
    pub(super) canary: Option<(CanarySettings, String)>,
}

impl HostRouterBuilder<'_> {
    /// Adds the services of a path.
    pub(super) fn add_upstreams(
        &mut self,
        context: &PathContext<'_>,
        plan: &UpstreamPlan<'_>,
    ) -> Upstreams {
        let (view, ingress) = (self.view, context.ingress);
        let path = cookie_path(context.location, self.host);
        let balancer = |servers| {
            let (transport, guard) = (plan.transport.to_owned(), plan.middleware.to_owned());
            backends::build_service(
                ingress,
                plan.scheme,
                path,
                servers,
                plan.options,
                transport,
                guard,
            )
        };
        let primary_service = match plan.suffix {
            "" => plan.service.to_owned(),
            ending => unique_name(view, ingress, &format!("{}{ending}", plan.service)),
        };
        self.output.add_service(
            primary_service.clone(),
            balancer(plan.servers.to_vec()),
            &context.source_location,
        );
        let (Some(canary), Some(servers)) =
            (&context.location.canary, self.canary_servers(context))
        else {
            return Upstreams {
                default_service: primary_service.clone(),
                primary_service,
                canary: None,
            };
        };
        let base =
            if canary.needs_unique_name { context.router_name.as_str() } else { plan.service };
        let [other, default_service] = ["canary", "wrr"]
            .map(|end| unique_name(view, ingress, &format!("{base}-{end}{}", plan.suffix)));
        self.output.add_service(other.clone(), balancer(servers), &context.source_location);
        let terms = CanarySettings::new(&canary.ingress.object);
        let share =
            |name: &str, weight| WeightedService { name: name.to_owned(), weight: Some(weight) };
        let divided = WeightedRoundRobin {
            services: vec![
                share(&primary_service, terms.weight_total - terms.weight),
                share(&other, terms.weight),
            ],
            sticky: affinity_cookie(ingress, path, CANARY_COOKIE_SUFFIX),
            ..WeightedRoundRobin::default()
        };
        let divided = Service { weighted: Some(divided), ..Service::default() };
        self.output.add_service(default_service.clone(), divided, &context.source_location);
        Upstreams { primary_service, default_service, canary: Some((terms, other)) }
    }

    /// Returns the servers of the path's canary, if it has one with ready pods.
    fn canary_servers(&mut self, context: &PathContext<'_>) -> Option<Vec<UpstreamAddress>> {
        let canary = context.location.canary.as_ref()?;
        let found = backends::resolve_own(
            self.translator.settings,
            self.view,
            context.ingress,
            canary.backend()?,
        );
        if found.servers.is_empty() {
            let problem = "no pod of the canary is ready".to_owned();
            let place = canary.ingress.object.location("spec.rules");
            let hint = "the main Ingress gets all traffic";
            self.output.warn("invalid-service", problem, hint, place);
            return None;
        }
        Some(found.servers)
    }
}

/// Returns the path of the affinity cookie: the rule's path, or `/` if that is a regex or the
/// service also has other paths.
fn cookie_path<'a>(location: &'a Location, host: &Host) -> &'a str {
    let backend = location.backend();
    let others = location.ingress.spec.rules.iter().flatten().flat_map(|rule| &rule.http);
    let others = others.flat_map(|http| &http.paths).filter(|path| {
        let service = path.backend.service.as_ref();
        service.map(|it| (&it.name, it.port())) == backend.map(|it| (&it.name, it.port()))
    });
    let mut others = others.map(|path| path.path.as_str());
    match !location.is_regex(host) && others.all(|path| path == location.path()) {
        true => location.path(),
        false => "/",
    }
}
