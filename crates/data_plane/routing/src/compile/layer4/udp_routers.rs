//! Builds UDP routers, one per entry point.

use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use foldhash::HashMap;

use super::services::Layer4ServiceBuilder;
use super::{assign_entry_points, service_reference_error};
use crate::compile::CompileInput;
use crate::compile::error::CompileError;
use crate::compile::route_settings::has_generated_name;
use crate::compile::router_tree::invalid_router;
use crate::compile::runtime_status::RuntimeStatus;
use crate::layer4::UdpRoute;
use crate::qualify;

/// Builds the routers of all entry points. If several share one, the last by name wins, as in
/// Traefik. A router that has lost its name yields to all others.
pub(super) fn build(
    input: &CompileInput<'_>,
    services: &mut Layer4ServiceBuilder<'_, '_>,
    runtime: &mut RuntimeStatus,
) -> HashMap<Arc<str>, Arc<UdpRoute>> {
    let configured: Vec<&Arc<str>> = input.udp_entry_points.iter().collect();
    let mut routes: HashMap<Arc<str>, Arc<UdpRoute>> = HashMap::default();
    let mut routers = Vec::from_iter(runtime.udp_routers.iter_mut());
    routers.sort_by_key(|(name, _)| !has_generated_name(name));
    for (name, info) in routers {
        let mut requested = info.settings.entry_points.clone();
        if requested.is_empty() {
            requested = configured.iter().map(ToString::to_string).collect();
        }
        if !assign_entry_points(info, &requested, &configured) {
            continue;
        }
        match build_route(name, &info.settings.service, services) {
            Ok(route) => {
                for entry_point in &info.entry_points {
                    routes.insert(Arc::clone(entry_point), Arc::clone(&route));
                }
            }
            Err(error) => {
                // A UDP router is a catch-all without guards, so a broken one closes no other.
                if (input.fails_closed)(ConfigObjectKind::UdpRouter, name) {
                    let hidden = info.entry_points.iter().filter_map(|it| routes.remove(it));
                    info.hidden_router = hidden.map(|route| Arc::clone(&route.name)).max();
                    info.fails_closed = true;
                }
                info.disable(error);
            }
        }
    }
    routes
}

fn build_route(
    name: &str,
    service: &str,
    services: &mut Layer4ServiceBuilder<'_, '_>,
) -> Result<Arc<UdpRoute>, CompileError> {
    if service.is_empty() {
        return Err(invalid_router("the service is missing on the udp router").at_field("service"));
    }
    let service = qualify(service, name);
    let built = services.get_or_build(&service);
    let built = built.map_err(|error| service_reference_error(error, &service))?;
    Ok(Arc::new(UdpRoute { name: name.into(), service: built }))
}
