//! Matches the sockets from systemd with entry points.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use lifecycle::socket_passing;
use lifecycle::systemd::{self, SystemdPort};
use proxy::{DataPlane, EntryPointSettings, ListenerProtocol};
use rustix::net::getsockname;

/// Assigns systemd's sockets to entry points by name, or else by port. Returns the TCP ports that
/// systemd holds.
pub(super) fn adopt_systemd_sockets(
    data_plane: &DataPlane,
    entry_points: &BTreeMap<String, EntryPointSettings>,
) -> Vec<SystemdPort> {
    let sockets = systemd::take_activated_sockets();
    let names: Vec<String> = sockets.iter().map(|(name, _)| name.clone()).collect();
    let mut held = Vec::new();
    for (name, socket) in sockets {
        let Some(opened) = socket_passing::listener_id(&name, &socket) else { continue };
        let address = getsockname(&socket).ok().and_then(|it| SocketAddr::try_from(it).ok());
        let port = address.map(|address| address.port());
        let fitting =
            || entry_points.values().filter(|it| it.listener_id().transport == opened.transport);
        let by_port =
            || fitting().find(|settings| port.is_some_and(|port| settings.ports().contains(&port)));
        let by_name = || fitting().find(|it| *it.name == *name);
        // By default, all sockets of a unit share its name.
        let is_own_name = names.iter().filter(|other| **other == name).count() == 1;
        let found =
            if is_own_name { by_name().or_else(by_port) } else { by_port().or_else(by_name) };
        if let Some(entry_point) = found {
            // A socket named after an entry point is used regardless of its address.
            match *entry_point.name == *name {
                true => data_plane.adopt_socket(entry_point.listener_id(), socket),
                false => data_plane.adopt_socket_for_port(entry_point.listener_id(), socket),
            }
            tracing::info!("entry point {:?} uses a socket from systemd", entry_point.name);
        }
        held.extend(
            port.filter(|_| opened.transport == ListenerProtocol::Tcp)
                .map(|port| SystemdPort { name, port }),
        );
    }
    held
}

/// Returns the names and ports of the TCP entry points.
pub(super) fn tcp_ports(entry_points: &BTreeMap<String, EntryPointSettings>) -> Vec<(&str, u16)> {
    let tcp =
        entry_points.values().filter(|it| it.listener_id().transport == ListenerProtocol::Tcp);
    tcp.flat_map(|settings| settings.ports().map(move |port| (&*settings.name, port))).collect()
}
