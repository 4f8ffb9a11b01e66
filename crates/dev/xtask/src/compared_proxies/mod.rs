//! The proxies under comparison, and an equivalent configuration for each.

mod configuration;
mod everyday_site;
mod fixture;
mod install;
mod network_site;
mod routing_tables;

pub(crate) use self::configuration::{DYNAMIC_FILE, nginx_temp_paths};
pub(crate) use self::fixture::{BenchFixture, EverydayPorts, RunningProxy};
pub(crate) use self::install::{InstalledProxy, install_dir};
pub(crate) use self::routing_tables::{
    BODY_PATH, BenchRequest, FILES_PREFIX, GRPC_PREFIX, HOST, RoutingTable,
};

/// A proxy that can be measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyKind {
    Ferrovia,
    /// A second Ferrovia binary, to compare two builds in one run.
    Baseline,
    Haproxy,
    Nginx,
    Traefik,
    Envoy,
    Caddy,
}

impl ProxyKind {
    /// The proxies that `--peers` can select.
    pub(crate) const ALL: [Self; 6] =
        [Self::Ferrovia, Self::Haproxy, Self::Nginx, Self::Traefik, Self::Envoy, Self::Caddy];

    /// Returns the name of the proxy and its binary.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ferrovia => "ferrovia",
            Self::Baseline => "baseline",
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
            Self::Traefik => "traefik",
            Self::Envoy => "envoy",
            Self::Caddy => "caddy",
        }
    }

    /// Returns `true` for either build of Ferrovia.
    pub(crate) fn is_ferrovia(self) -> bool {
        matches!(self, Self::Ferrovia | Self::Baseline)
    }

    /// Returns the arguments that print its version.
    pub(crate) fn version_args(self) -> &'static [&'static str] {
        match self {
            Self::Haproxy | Self::Nginx => &["-v"],
            Self::Envoy => &["--version"],
            Self::Ferrovia | Self::Baseline | Self::Traefik | Self::Caddy => &["version"],
        }
    }

    /// Returns `true` if the proxy loads Traefik's configuration files, which rows with many
    /// routers require.
    pub(crate) fn reads_traefik_files(self) -> bool {
        self.is_ferrovia() || self == Self::Traefik
    }

    /// Returns `true` if the proxy is configured with a cache here.
    pub(crate) fn has_cache(self) -> bool {
        self.is_ferrovia() || self == Self::Nginx
    }

    /// Returns `true` if the proxy is configured for HTTP/3 here. Envoy would need a separate
    /// listener.
    pub(crate) fn serves_http3(self) -> bool {
        self != Self::Envoy
    }

    /// Returns `true` if the proxy can serve static files.
    pub(crate) fn serves_files(self) -> bool {
        self.is_ferrovia() || matches!(self, Self::Nginx | Self::Caddy)
    }
}
