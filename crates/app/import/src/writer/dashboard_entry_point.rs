//! Adds a local entry point for the API, dashboard and ping, as the packaged configuration does, so
//! that operators can check the imported sites.

use std::net::IpAddr;

use config::static_config::address::parse_ports;
use util::url::{UrlParts, split_host_port};

use crate::model::ConfigModel;

/// Finds a local port that neither the source proxy nor its upstreams use. Returns `None` if the
/// dashboard already has an address.
pub(super) fn find_free_port(model: &ConfigModel) -> Option<u16> {
    let is_named =
        model.dashboard_path.is_some() || model.listeners.iter().any(|it| it.name == "traefik");
    let mut taken: Vec<u16> = Vec::new();
    let mut note = |address: &str| {
        taken.extend(
            address
                .rsplit(':')
                .next()
                .and_then(|ports| parse_ports(ports).ok())
                .into_iter()
                .flatten(),
        )
    };
    model.listeners.iter().for_each(|listen_socket| note(&listen_socket.address));
    for object in &model.objects {
        object.body.visit_strings("", &mut |key, text| {
            let authority = UrlParts::split(text).host_port();
            let (host, _) = split_host_port(authority);
            // An IP address may be this machine's, but a container name is not.
            let is_here = host == "localhost" || host.parse::<IpAddr>().is_ok();
            if is_here && ["url", "address"].contains(&key) {
                note(authority);
            }
        });
    }
    (8080..8090).find(|port| !taken.contains(port)).filter(|_| !is_named)
}

/// Formats the entry point.
pub(super) fn format_entry_point(port: u16) -> String {
    format!(
        "  # The dashboard, http://127.0.0.1:{port}/dashboard/, is local only. For remote access:\n  \
         # ssh -L {port}:127.0.0.1:{port} server\n  traefik:\n    address: \"127.0.0.1:{port}\"\n"
    )
}
