//! Ferrovia's own annotations of a Service. They apply to every kind of route that leads to it.

use config::dynamic::ServersLoadBalancer;
use config::{Diagnostic, Duration};

use super::{ClusterView, Kind};

/// The options that a Service sets for its HTTP load balancers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct BalancerOptions {
    hold_timeout: Option<Duration>,
    disable_avoidance: Option<bool>,
}

impl BalancerOptions {
    /// Returns a load balancer that has only these options.
    pub(crate) fn to_load_balancer(self) -> ServersLoadBalancer {
        let Self { hold_timeout, disable_avoidance } = self;
        ServersLoadBalancer { hold_timeout, disable_avoidance, ..ServersLoadBalancer::default() }
    }
}

impl ClusterView<'_> {
    pub(crate) fn balancer_options(&self, namespace: &str, name: &str) -> BalancerOptions {
        let parse_duration = |text: &str| {
            let duration = Duration::parse(text).ok().filter(|it| !it.is_negative());
            duration.ok_or("is not a duration such as 30s")
        };
        let service = (namespace, name);
        BalancerOptions {
            hold_timeout: self.annotation(service, "ferrovia/hold-timeout", parse_duration),
            disable_avoidance: self.annotation(service, "ferrovia/disable-avoidance", parse_flag),
        }
    }

    /// Returns `true` if a Service opts in to zones. Most EndpointSlices have them regardless.
    pub(super) fn is_zone_aware(&self, namespace: &str, name: &str) -> bool {
        self.annotation((namespace, name), "ferrovia/zone-aware", parse_flag) == Some(true)
    }

    /// An invalid value gives a warning, and counts as absent.
    fn annotation<T>(
        &self,
        (namespace, name): (&str, &str),
        key: &str,
        parse: impl Fn(&str) -> Result<T, &'static str>,
    ) -> Option<T> {
        let service = self.get(Kind::Service, namespace, name)?;
        let value = service.annotation(key)?;
        let warn = |problem| {
            let message = format!("{key}: {value:?} {problem}");
            let location = Some(service.location(key));
            self.warn(Diagnostic::warning("invalid-value", message).with_location(location));
        };
        parse(&value.trim().to_ascii_lowercase()).map_err(warn).ok()
    }
}

fn parse_flag(text: &str) -> Result<bool, &'static str> {
    text.parse().map_err(|_| "is neither true nor false")
}
