//! Decides when a dual-stack hostname expands to the family that its resolver does not prefer.
//!
//! The other family is no standby tier: its health checks would fail and alert for a healthy site
//! that listens on one family. Nothing is probed until every preferred address has failed.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use balance::CoarseInstant;
use routing::Endpoint;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// The family that a hostname expands to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Family {
    #[default]
    Preferred,
    /// The preferred one. It has accepted a probe, so its servers fail for another reason. The
    /// pause doubles, because MySQL blocks a client after 100 connections without a login.
    Confirmed {
        at: Instant,
        pause: Duration,
        /// A further failure ends the pause. A standby's service may fail for months.
        failing_count: usize,
    },
    Other,
}

/// The endpoints that have a fixed port, by each of their addresses.
#[derive(Default)]
pub(super) struct EndpointsByIp(HashMap<IpAddr, Vec<Arc<Endpoint>>>);

impl EndpointsByIp {
    pub(super) fn new(endpoints: &[Arc<Endpoint>]) -> Self {
        let mut index = Self::default();
        for endpoint in endpoints.iter().filter(|it| !it.uses_client_port) {
            let resolved = endpoint.addresses.load();
            let addresses = resolved.iter().map(SocketAddr::ip).chain(endpoint.ip());
            for ip in BTreeSet::from_iter(addresses) {
                index.0.entry(ip).or_default().push(Arc::clone(endpoint));
            }
        }
        index
    }

    /// Returns `true` if each address has a server that is down or unreachable.
    pub(super) fn are_all_failing(&self, addresses: &[IpAddr]) -> bool {
        addresses.iter().all(|ip| self.count_failing(*ip) > 0)
    }

    fn count_failing(&self, ip: IpAddr) -> usize {
        let now = CoarseInstant::from_instant(Instant::now());
        let is_failing = |endpoint: &&Arc<Endpoint>| {
            let health = &endpoint.health;
            !health.is_up(now) || health.reachability.worst_state().is_unreachable()
        };
        self.at(ip).iter().filter(is_failing).count()
    }

    /// Probes the families. Chooses `other` if `preferred` accepts no connection, and `other` does
    /// or is in use. All services share the result, so the ports of all of them count.
    pub(super) async fn choose_family(
        &self,
        preferred: &[IpAddr],
        other: &[IpAddr],
        current: Family,
        now: Instant,
    ) -> Family {
        if other.is_empty() {
            return Family::Preferred;
        }
        let failing_count = preferred.iter().map(|ip| self.count_failing(*ip)).sum();
        let pause = match current {
            Family::Confirmed { failing_count: before, .. } if failing_count > before => {
                FIRST_PAUSE
            }
            Family::Confirmed { at, pause, .. } if now.duration_since(at) < pause => {
                return Family::Confirmed { at, pause, failing_count };
            }
            Family::Confirmed { pause, .. } => pause * 2,
            Family::Preferred | Family::Other => FIRST_PAUSE,
        };
        let mut ports = BTreeSet::new();
        for ip in preferred.iter().chain(other) {
            ports.extend(self.at(*ip).iter().map(|endpoint| endpoint.port));
        }
        if accepts_connection(preferred, &ports).await {
            Family::Confirmed { at: now, pause, failing_count }
        } else if current == Family::Other || accepts_connection(other, &ports).await {
            Family::Other
        } else {
            Family::Preferred
        }
    }

    fn at(&self, ip: IpAddr) -> &[Arc<Endpoint>] {
        self.0.get(&ip).map(Vec::as_slice).unwrap_or_default()
    }
}

async fn accepts_connection(addresses: &[IpAddr], ports: &BTreeSet<u16>) -> bool {
    let mut probes = JoinSet::new();
    for ip in addresses.iter().take(PROBED_ADDRESSES_MAX) {
        for port in ports {
            let connect = TcpStream::connect(SocketAddr::new(*ip, *port));
            probes.spawn(tasks::boxed(tokio::time::timeout(PROBE_TIMEOUT, connect)));
        }
    }
    while let Some(result) = probes.join_next().await {
        if matches!(result, Ok(Ok(Ok(_)))) {
            return true;
        }
    }
    false
}

const PROBED_ADDRESSES_MAX: usize = 16;
const FIRST_PAUSE: Duration = Duration::from_secs(4);
/// Allows for one lost SYN.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use balance::HealthState;
    use telemetry::ReasonCode;
    use testkit::ports::ReservedPort;
    use tokio::net::TcpListener;

    use super::*;

    const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const IPV6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

    fn endpoint(ip: IpAddr, port: u16) -> Arc<Endpoint> {
        Arc::new(Endpoint::new(&ip.to_string(), port, false, HealthState::default()))
    }

    #[test]
    fn nothing_is_probed_until_every_preferred_address_has_failed() {
        let preferred = [IPV4, IpAddr::from([127, 0, 0, 2])];
        let servers = preferred.map(|ip| endpoint(ip, 80));
        let endpoints = EndpointsByIp::new(&servers);
        for server in &servers {
            assert!(!endpoints.are_all_failing(&preferred));
            let now = CoarseInstant::from_instant(Instant::now());
            server.back_off(now, ReasonCode::ConnectRefused);
        }
        assert!(endpoints.are_all_failing(&preferred));
    }

    #[tokio::test]
    async fn other_family_is_used_only_while_the_preferred_one_accepts_no_connection() {
        let port = ReservedPort::reserve().expect("a free port");
        let endpoints = EndpointsByIp::new(&[endpoint(IPV6, port.number())]);
        let uses_other = async |preferred: IpAddr, other: IpAddr, current: Family| {
            let family =
                endpoints.choose_family(&[preferred], &[other], current, Instant::now()).await;
            family == Family::Other
        };
        assert!(!uses_other(IPV6, IPV4, Family::Preferred).await, "both are down");
        assert!(uses_other(IPV6, IPV4, Family::Other).await, "it stays in use");

        let _listener = TcpListener::bind(port.address()).await.expect("a listener");
        assert!(uses_other(IPV6, IPV4, Family::Preferred).await);
        assert!(!uses_other(IPV4, IPV6, Family::Other).await, "it switches back");
    }

    #[tokio::test]
    async fn failing_server_that_accepts_connections_gets_few_probes() {
        let port = ReservedPort::reserve().expect("a free port");
        let _listener = TcpListener::bind(port.address()).await.expect("a listener");
        let endpoints = EndpointsByIp::new(&[endpoint(IPV4, port.number())]);
        let (started_at, mut family) = (Instant::now(), Family::Preferred);
        let mut probe_seconds = Vec::new();
        for second in 0..300 {
            let now = started_at + Duration::from_secs(second);
            family = endpoints.choose_family(&[IPV4], &[IPV6], family, now).await;
            if matches!(family, Family::Confirmed { at, .. } if at == now) {
                probe_seconds.push(second);
            }
        }
        assert_eq!(probe_seconds, [0, 4, 12, 28, 60, 124, 252]);
    }

    #[tokio::test]
    async fn failure_of_another_service_ends_the_pause() {
        let port = ReservedPort::reserve().expect("a free port");
        let _listener = TcpListener::bind(port.address()).await.expect("a listener");
        // The listener is on IPv4, so the preferred family accepts no connection.
        let servers = [endpoint(IPV6, port.number()), endpoint(IPV6, port.number())];
        let endpoints = EndpointsByIp::new(&servers);
        let now = Instant::now();
        let paused = Family::Confirmed { at: now, pause: FIRST_PAUSE, failing_count: 1 };
        for (server, expected) in servers.iter().zip([paused, Family::Other]) {
            server.back_off(CoarseInstant::from_instant(now), ReasonCode::ConnectRefused);
            assert_eq!(endpoints.choose_family(&[IPV6], &[IPV4], paused, now).await, expected);
        }
    }
}
