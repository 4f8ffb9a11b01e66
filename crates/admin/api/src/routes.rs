//! Maps request paths to API endpoints.

use std::borrow::Cow;

use config::decode_dynamic::ConfigObjectKind;
use http::Method;
use percent_encoding::percent_decode_str;
use site_status::ObjectKind;
use telemetry::traffic;

/// An API endpoint. Names are percent-decoded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ApiRoute<'a> {
    RawData,
    Overview,
    Version,
    OpenApi,
    SupportDump,
    Diagnostics,
    AddressLists,
    /// Documentation of a finding code.
    Explanation(&'a str),
    /// Dry-run routing of a request.
    Explain,
    Events,
    Journal,
    Search,
    /// What the caller may change.
    Permissions,
    EntryPoints,
    EntryPoint(Cow<'a, str>),
    Objects(ConfigSection),
    Object(ConfigSection, Cow<'a, str>),
    /// Source location of an object.
    Source(ConfigSection, Cow<'a, str>),
    /// The servers of all HTTP services.
    AllServers,
    /// The servers of an HTTP service.
    Servers(Cow<'a, str>),
    /// One server of an HTTP service, by URL.
    Server(Cow<'a, str>, Cow<'a, str>),
    /// Purges an HTTP cache.
    Purge(Cow<'a, str>),
    Certificates,
    Certificate(Cow<'a, str>),
    /// ACME certificate orders.
    CertificateOrders,
    /// Retries or renews an ACME order.
    CertificateRenewal,
    Status(StatusRoute<'a>),
    /// Whether anything needs attention.
    OverallStatus,
    /// Probes a site, by hostname.
    SiteCheck(Cow<'a, str>),
    SiteCheckSettings(Cow<'a, str>),
    SiteMute(Cow<'a, str>),
    SiteDismissal(Cow<'a, str>),
    SiteOutages(Cow<'a, str>),
    /// Stored alerts and their deliveries.
    Notifications,
    /// Sends a test message to a destination.
    NotificationTest(Cow<'a, str>),
    /// On-demand TLS statistics.
    CertificateDemands,
    /// The roots of the local CA.
    LocalRoots,
    /// The active root certificate of a resolver.
    LocalRoot(Cow<'a, str>),
    /// Recent requests.
    Requests,
    Traffic,
    TrafficHistory,
    /// Last-minute rates of all objects of a kind.
    TrafficRates(traffic::TrafficScope),
    TrafficOf(traffic::TrafficScope, Cow<'a, str>),
    DebugVariables,
    /// The nodes of a cluster.
    Nodes,
    /// Drains a node.
    Node(Cow<'a, str>),
    /// An upstream machine, or all that have a drain.
    Machines(Option<Cow<'a, str>>),
    /// The servers of all TCP or all UDP services.
    AllLayer4Servers(ConfigSection),
    /// The servers of a TCP or UDP service.
    Layer4Servers(ConfigSection, Cow<'a, str>),
    /// A runtime profile. An empty name is the profile index.
    Profile(&'a str),
}

/// An endpoint that reports verdicts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StatusRoute<'a> {
    Sites,
    Site(Cow<'a, str>),
    Alerts,
    Objects(ObjectKind),
}

/// An object kind of the dynamic configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigSection {
    Routers,
    Services,
    Middlewares,
    TcpRouters,
    TcpServices,
    TcpMiddlewares,
    UdpRouters,
    UdpServices,
}

impl<'a> ApiRoute<'a> {
    /// Returns the endpoint for a path relative to the API's base path, if any.
    pub(crate) fn from_path(path: &'a str) -> Option<Self> {
        if let Some(path) = path.strip_prefix("/debug/") {
            return match path {
                "vars" => Some(Self::DebugVariables),
                _ => path.strip_prefix("pprof/").map(Self::Profile),
            };
        }
        let segments: Vec<&str> = path.strip_prefix("/api/")?.splitn(6, '/').collect();
        Some(match segments[..] {
            ["rawdata"] => Self::RawData,
            ["overview"] => Self::Overview,
            ["version"] => Self::Version,
            ["openapi.json"] => Self::OpenApi,
            ["support-dump"] => Self::SupportDump,
            ["diagnostics"] => Self::Diagnostics,
            ["diagnostics", code] => Self::Explanation(code),
            ["address-lists"] => Self::AddressLists,
            ["explain"] => Self::Explain,
            ["machines"] => Self::Machines(None),
            ["machines", name] => Self::Machines(Some(decode_name(name)?)),
            ["nodes"] => Self::Nodes,
            ["nodes", name] => Self::Node(decode_name(name)?),
            ["sites"] => Self::Status(StatusRoute::Sites),
            ["sites", hostname] => Self::Status(StatusRoute::Site(decode_name(hostname)?)),
            ["sites", hostname, "check"] => Self::SiteCheck(decode_name(hostname)?),
            ["sites", hostname, "check-settings"] => {
                Self::SiteCheckSettings(decode_name(hostname)?)
            }
            ["sites", hostname, "dismiss"] => Self::SiteDismissal(decode_name(hostname)?),
            ["sites", hostname, "mute"] => Self::SiteMute(decode_name(hostname)?),
            ["sites", hostname, "outages"] => Self::SiteOutages(decode_name(hostname)?),
            ["alerts"] => Self::Status(StatusRoute::Alerts),
            ["status"] => Self::OverallStatus,
            ["status", kind] => {
                Self::Status(StatusRoute::Objects(ConfigSection::parse("http", kind)?.http_kind()?))
            }
            ["notifications"] => Self::Notifications,
            ["notifications", name, "test"] => Self::NotificationTest(decode_name(name)?),
            ["events"] => Self::Events,
            ["journal"] => Self::Journal,
            ["search"] => Self::Search,
            ["permissions"] => Self::Permissions,
            ["entrypoints"] => Self::EntryPoints,
            ["entrypoints", name] => Self::EntryPoint(decode_name(name)?),
            ["certificates"] => Self::Certificates,
            ["certificates", "orders"] => Self::CertificateOrders,
            ["certificates", "renew"] => Self::CertificateRenewal,
            ["certificates", "demands"] => Self::CertificateDemands,
            ["certificates", name] => Self::Certificate(decode_name(name)?),
            ["local-ca"] => Self::LocalRoots,
            ["local-ca", name, "root"] => Self::LocalRoot(decode_name(name)?),
            ["http", "servers"] => Self::AllServers,
            ["tcp" | "udp", "servers"] => {
                Self::AllLayer4Servers(ConfigSection::parse(segments[0], "services")?)
            }
            ["requests"] => Self::Requests,
            ["traffic"] => Self::Traffic,
            ["traffic", "history"] => Self::TrafficHistory,
            ["traffic", kind] => Self::TrafficRates(parse_traffic_scope(kind)?),
            ["traffic", kind, name] => {
                Self::TrafficOf(parse_traffic_scope(kind)?, decode_name(name)?)
            }
            [protocol, kind] => Self::Objects(ConfigSection::parse(protocol, kind)?),
            [protocol, kind, name] => {
                Self::Object(ConfigSection::parse(protocol, kind)?, decode_name(name)?)
            }
            [protocol, kind, name, "source"] => {
                Self::Source(ConfigSection::parse(protocol, kind)?, decode_name(name)?)
            }
            ["http", "middlewares", name, "purge"] => Self::Purge(decode_name(name)?),
            ["http", "services", name, "servers"] => Self::Servers(decode_name(name)?),
            ["tcp" | "udp", "services", name, "servers"] => Self::Layer4Servers(
                ConfigSection::parse(segments[0], "services")?,
                decode_name(name)?,
            ),
            ["http", "services", name, "servers", url] => {
                Self::Server(decode_name(name)?, decode_name(url)?)
            }
            _ => return None,
        })
    }

    /// Returns `true` if this method takes a runtime action, which needs authorization.
    pub(crate) fn is_action(&self, method: &Method) -> bool {
        match self {
            Self::CertificateOrders => method == Method::POST || method == Method::DELETE,
            Self::Servers(_)
            | Self::Server(..)
            | Self::Machines(Some(_))
            | Self::Purge(_)
            | Self::CertificateRenewal
            | Self::SiteCheck(_)
            | Self::SiteCheckSettings(_)
            | Self::SiteMute(_)
            | Self::SiteDismissal(_)
            | Self::NotificationTest(_)
            | Self::Node(_) => method == Method::POST,
            _ => false,
        }
    }

    /// Returns `true` if a `GET` responds with servers.
    pub(crate) fn lists_servers(&self) -> bool {
        matches!(
            self,
            Self::AllServers
                | Self::Servers(_)
                | Self::Server(..)
                | Self::AllLayer4Servers(_)
                | Self::Layer4Servers(..)
        )
    }

    /// Returns `true` if the response has verdicts, which a recheck may clear.
    pub(crate) fn includes_verdicts(&self) -> bool {
        matches!(
            self,
            Self::Status(_)
                | Self::AllServers
                | Self::AllLayer4Servers(_)
                | Self::Layer4Servers(..)
        )
    }
}

impl ConfigSection {
    /// Returns `None` for TCP and UDP.
    pub(crate) fn http_kind(self) -> Option<ObjectKind> {
        match self {
            Self::Routers => Some(ObjectKind::Routers),
            Self::Services => Some(ObjectKind::Services),
            Self::Middlewares => Some(ObjectKind::Middlewares),
            _ => None,
        }
    }

    /// Returns the corresponding configuration kind.
    pub(crate) fn kind(self) -> ConfigObjectKind {
        match self {
            Self::Routers => ConfigObjectKind::Router,
            Self::Services => ConfigObjectKind::Service,
            Self::Middlewares => ConfigObjectKind::Middleware,
            Self::TcpRouters => ConfigObjectKind::TcpRouter,
            Self::TcpServices => ConfigObjectKind::TcpService,
            Self::TcpMiddlewares => ConfigObjectKind::TcpMiddleware,
            Self::UdpRouters => ConfigObjectKind::UdpRouter,
            Self::UdpServices => ConfigObjectKind::UdpService,
        }
    }

    fn parse(protocol: &str, kind: &str) -> Option<Self> {
        Some(match (protocol, kind) {
            ("http", "routers") => Self::Routers,
            ("http", "services") => Self::Services,
            ("http", "middlewares") => Self::Middlewares,
            ("tcp", "routers") => Self::TcpRouters,
            ("tcp", "services") => Self::TcpServices,
            ("tcp", "middlewares") => Self::TcpMiddlewares,
            ("udp", "routers") => Self::UdpRouters,
            ("udp", "services") => Self::UdpServices,
            _ => return None,
        })
    }
}

fn parse_traffic_scope(word: &str) -> Option<traffic::TrafficScope> {
    Some(match word {
        "entrypoints" => traffic::TrafficScope::EntryPoint,
        "routers" => traffic::TrafficScope::Router,
        "services" => traffic::TrafficScope::Service,
        _ => return None,
    })
}

/// Percent-decodes a name. Returns `None` if it is empty.
fn decode_name(name: &str) -> Option<Cow<'_, str>> {
    (!name.is_empty()).then(|| percent_decode_str(name).decode_utf8_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(path: &str, expected: Option<ApiRoute<'_>>) {
        assert_eq!(ApiRoute::from_path(path), expected, "path {path}");
    }

    #[test]
    fn list_and_object_paths_are_parsed() {
        check("/api/rawdata", Some(ApiRoute::RawData));
        check("/api/entrypoints", Some(ApiRoute::EntryPoints));
        check("/api/entrypoints/web", Some(ApiRoute::EntryPoint("web".into())));
        check("/api/http/routers", Some(ApiRoute::Objects(ConfigSection::Routers)));
        let object = |section, name: &'static str| Some(ApiRoute::Object(section, name.into()));
        check("/api/http/routers/a%2Fb%40file", object(ConfigSection::Routers, "a/b@file"));
        check("/api/http/routers/%FF", object(ConfigSection::Routers, "\u{fffd}"));
        check("/api/udp/services/a", object(ConfigSection::UdpServices, "a"));
        let source = Some(ApiRoute::Source(ConfigSection::Middlewares, "a@file".into()));
        check("/api/http/middlewares/a@file/source", source);
        check("/api/certificates/orders", Some(ApiRoute::CertificateOrders));
        check("/api/certificates/demands", Some(ApiRoute::CertificateDemands));
        check("/api/http/middlewares/a@file/purge", Some(ApiRoute::Purge("a@file".into())));
        check("/api/tcp/middlewares", Some(ApiRoute::Objects(ConfigSection::TcpMiddlewares)));
        check("/api/certificates/x", Some(ApiRoute::Certificate("x".into())));
    }

    #[test]
    fn server_paths_are_parsed() {
        check("/api/http/services/s@file/servers", Some(ApiRoute::Servers("s@file".into())));
        let server = ApiRoute::Server("s@file".into(), "http://a:1".into());
        check("/api/http/services/s@file/servers/http%3A%2F%2Fa%3A1", Some(server));
        check("/api/http/servers", Some(ApiRoute::AllServers));
        check("/api/tcp/servers", Some(ApiRoute::AllLayer4Servers(ConfigSection::TcpServices)));
        check("/api/http/routers/s@file/servers", None);
        let servers = ApiRoute::Layer4Servers(ConfigSection::UdpServices, "dns@file".into());
        check("/api/udp/services/dns@file/servers", Some(servers));
        check("/api/http/services/s@file/servers/a/b", None);
    }

    #[test]
    fn traffic_paths_are_parsed() {
        check("/api/traffic", Some(ApiRoute::Traffic));
        check(
            "/api/traffic/services",
            Some(ApiRoute::TrafficRates(traffic::TrafficScope::Service)),
        );
        let router = ApiRoute::TrafficOf(traffic::TrafficScope::Router, "a/b@file".into());
        check("/api/traffic/routers/a%2Fb@file", Some(router));
        check("/api/traffic/middlewares", None);
        check("/api/traffic/routers/", None);
    }

    #[test]
    fn debug_paths_are_parsed() {
        check("/debug/vars", Some(ApiRoute::DebugVariables));
        check("/debug/pprof/", Some(ApiRoute::Profile("")));
        check("/debug/pprof/heap", Some(ApiRoute::Profile("heap")));
        check("/debug/pprof", None);
        check("/debug", None);
    }

    #[test]
    fn unknown_paths_match_no_api_route() {
        check("/api", None);
        check("/api/", None);
        check("/api/version/", None);
        check("/api/http/routers/", None);
        check("/api/http/routers/a/b", None);
        check("/api/udp/middlewares", None);
        check("/other", None);
    }
}
