//! Ignores a parent service's `healthCheck: []` if a child does not report its health.
//!
//! Data nodes get the result, so they need not know how the section was written.

use std::sync::Arc;

use config::Diagnostic;
use config::decode::empty_lists::ignored_warning;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{HealthCheck, ObjectMap, Service};
use routing::compile::reports_health;
use routing::qualify;

/// Returns a warning for each ignored section.
pub(super) fn drop_unusable(services: &mut ObjectMap<Arc<Service>>) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    // A service that loses its check stops reporting to its own parents.
    loop {
        let unusable: Vec<_> = services
            .iter()
            .filter_map(|(name, it)| check(services, name, it).map(|found| (name.clone(), found)))
            .collect();
        if unusable.is_empty() {
            return warnings;
        }
        for (name, warning) in unusable {
            let service = services.get_mut(&name).map(Arc::make_mut);
            service.and_then(Service::child_health_check_mut).and_then(Option::take);
            warnings.push(warning);
        }
    }
}

fn check(services: &ObjectMap<Arc<Service>>, name: &str, service: &Service) -> Option<Diagnostic> {
    let (path, children) = optionally_checked_children(service)?;
    let mut children = children.into_iter().map(|child| qualify(child, name));
    let child = children.find(|it| services.contains_key(it) && !reports_health(services, it))?;
    let warning = ignored_warning(path, &format!("service {child:?} has no health check"));
    Some(warning.with_object((ConfigObjectKind::Service, name)))
}

/// Returns the path of an optional health check, and the children whose health it needs.
fn optionally_checked_children(service: &Service) -> Option<(&'static str, Vec<&String>)> {
    let is_optional = |check: &Option<HealthCheck>| check.as_ref().is_some_and(|it| it.is_optional);
    if let Some(weighted) = &service.weighted {
        let names = weighted.services.iter().map(|child| &child.name);
        is_optional(&weighted.health_check).then(|| ("weighted.healthCheck", names.collect()))
    } else if let Some(hashed) = &service.highest_random_weight {
        let names = hashed.services.iter().map(|child| &child.name);
        is_optional(&hashed.health_check)
            .then(|| ("highestRandomWeight.healthCheck", names.collect()))
    } else {
        let failover = service.failover.as_ref().filter(|it| is_optional(&it.health_check))?;
        Some(("failover.healthCheck", vec![&failover.fallback]))
    }
}
