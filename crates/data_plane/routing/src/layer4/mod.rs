//! Compiled TCP and UDP routers, and the services behind them.

mod routes;
mod service;
#[cfg(test)]
mod tests;

pub(crate) use self::routes::TcpRouterEntry;
pub use self::routes::{
    AlpnFallback, ConnectionRouteMatch, TcpRoute, TcpRouterSummary, TcpRoutes, TcpTlsMode,
    TlsTermination, UdpRoute,
};
pub use self::service::{
    Layer4Client, Layer4LoadBalancer, Layer4Server, Layer4Service, Layer4ServiceKind, PickedServer,
    TcpUpstreamTransport, WeightedLayer4Services,
};
