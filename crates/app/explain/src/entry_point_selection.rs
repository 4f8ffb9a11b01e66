//! Selects the entry point for a request.

use proxy::{EntryPointSettings, ListenerProtocol};

use crate::ExplainableConfig;
use crate::entry_point_checks::Admission;
use crate::request::ParsedRequest;

/// An entry point and why it was selected.
pub(crate) struct SelectedEntryPoint<'s> {
    pub(crate) settings: &'s EntryPointSettings,
    pub(crate) reason: String,
}

/// Selects the requested entry point, or else the one on the URL's port. Ports are often remapped,
/// so the fallback is an entry point with a matching router. Returns `None` if there is no entry
/// point.
///
/// # Errors
///
/// Fails if the requested entry point does not exist.
pub(crate) fn select<'s>(
    config: &'s ExplainableConfig,
    parsed: &ParsedRequest<'_>,
) -> Result<Option<SelectedEntryPoint<'s>>, String> {
    let is_fitting = |it: &&EntryPointSettings| it.listener_id().transport == ListenerProtocol::Tcp;
    let all: Vec<&EntryPointSettings> = config.entry_points.iter().filter(is_fitting).collect();
    if let Some(name) = parsed.original.entry_point.as_deref().filter(|name| !name.is_empty()) {
        let Some(settings) = all.iter().find(|settings| &*settings.name == name) else {
            let names: Vec<&str> = all.iter().map(|settings| &*settings.name).collect();
            return Err(format!("unknown entry point {name:?}; available: {}", names.join(", ")));
        };
        return Ok(Some(SelectedEntryPoint { settings, reason: "as requested".to_owned() }));
    }
    let port = parsed.port();
    if let Some(settings) = all.iter().find(|settings| settings.ports().contains(&port)) {
        return Ok(Some(SelectedEntryPoint {
            settings,
            reason: format!("it listens on port {port}"),
        }));
    }
    let taking = all.iter().find(|settings| {
        Admission::new(config, parsed, settings)
            .match_route(config)
            .is_some_and(|route| !is_internal_router(&route.name))
    });
    if let Some(settings) = taking {
        let reason =
            format!("no entry point listens on port {port}; this one has a matching router");
        return Ok(Some(SelectedEntryPoint { settings, reason }));
    }
    let serves = |settings: &&EntryPointSettings| {
        let routes = config.snapshot.entry_points.get(&settings.name);
        routes.is_some_and(|routes| {
            let routers = if parsed.is_tls { &routes.https } else { &routes.http };
            routers.entries().any(|entry| !is_internal_router(&entry.route.name))
        })
    };
    let scheme = if parsed.is_tls { "https" } else { "http" };
    let reason =
        format!("no entry point listens on port {port}; this is the first one for {scheme}");
    let first = all.first().copied();
    let found = all.into_iter().find(serves).or(first);
    Ok(found.map(|settings| SelectedEntryPoint { settings, reason }))
}

/// Returns `true` for the routers of the API, dashboard and similar. A request for a different port
/// is not meant for them.
fn is_internal_router(router: &str) -> bool {
    const INTERNAL_ROUTERS: [&str; 6] = ["api", "dashboard", "debug", "ping", "prometheus", "rest"];
    router.strip_suffix("@internal").is_some_and(|name| INTERNAL_ROUTERS.contains(&name))
}
