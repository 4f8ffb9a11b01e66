//! Maps listeners to the entry points that Gateways share.

use std::collections::HashSet;

use config::static_config::address::ListenProtocol;
use config::static_config::{EntryPoint, StaticConfiguration};

use crate::object_store::ClusterView;
use crate::published_addresses;

/// The entry points available to listeners.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EntryPoints(Vec<SharedEntryPoint>);

#[derive(Clone, Debug, PartialEq)]
struct SharedEntryPoint {
    name: String,
    port: u16,
    last_port: Option<u16>,
    is_udp: bool,
    settings: EntryPoint,
}

impl EntryPoints {
    pub(super) fn new(configuration: &StaticConfiguration) -> Self {
        let entry_points = configuration.entry_points.iter().filter_map(|(name, entry_point)| {
            let address = entry_point.listen_address().ok()?;
            Some(SharedEntryPoint {
                name: name.clone(),
                port: address.port,
                last_port: address.last_port,
                is_udp: address.protocol == ListenProtocol::Udp,
                settings: entry_point.clone(),
            })
        });
        Self(entry_points.collect())
    }

    /// Finds the entry point on a listener's port, or on the target of that port in Ferrovia's own
    /// Service.
    // Traefik: only does the former, so a listener on port 80 does not work with its Helm chart,
    // which listens on 8000.
    pub(super) fn find_for_listener(
        &self,
        view: &ClusterView<'_>,
        port: u16,
        protocol: &str,
    ) -> Option<&str> {
        let is_fitting =
            |it: &&SharedEntryPoint| protocol != "HTTP" || it.settings.http.tls.is_none();
        let found = self.find_by_port(view, port, protocol == "UDP", is_fitting)?;
        Some(&found.name)
    }

    /// Returns the settings for a dedicated entry point, copied from the shared one on this port so
    /// that clients are treated the same.
    pub(super) fn dedicated_settings(
        &self,
        view: &ClusterView<'_>,
        port: u16,
        is_udp: bool,
    ) -> EntryPoint {
        let found = self.find_by_port(view, port, is_udp, |_| true);
        let mut like = found.map(|it| it.settings.clone()).unwrap_or_else(|| EntryPoint {
            address: if is_udp { ":0/udp".to_owned() } else { ":0".to_owned() },
            ..EntryPoint::default()
        });
        // The listener decides whether TLS is used.
        like.http.tls = None;
        like
    }

    fn find_by_port(
        &self,
        view: &ClusterView<'_>,
        port: u16,
        is_udp: bool,
        is_fitting: impl Fn(&&SharedEntryPoint) -> bool,
    ) -> Option<&SharedEntryPoint> {
        let on_port = |port: u16| {
            // A listener on a range would also get the clients of all its other ports.
            let single = self.0.iter().filter(|shared| shared.last_port.is_none());
            let mut fitting = single.filter(|it| (it.port, it.is_udp) == (port, is_udp));
            fitting.find(&is_fitting)
        };
        on_port(port).or_else(|| on_port(published_addresses::own_target_port(view, port)?))
    }

    pub(super) fn ports(&self) -> HashSet<u16> {
        self.0
            .iter()
            .flat_map(|shared| shared.port..=shared.last_port.unwrap_or(shared.port))
            .collect()
    }

    /// Lists the entry points for messages, such as `web (8000), websecure (8443)`.
    pub(super) fn describe(&self) -> String {
        let described =
            self.0.iter().filter(|shared| shared.last_port.is_none()).map(|it| {
                format!("{} ({}{})", it.name, it.port, if it.is_udp { "/udp" } else { "" })
            });
        described.collect::<Vec<String>>().join(", ")
    }
}
