//! QUIC transport parameters and configuration.

use std::sync::Arc;
use std::time::Duration;

use quinn_proto::{
    EndpointConfig, IdleTimeout, MtuDiscoveryConfig, ServerConfig, TransportConfig, crypto,
};
use tls::quic::QuicTokenKeys;

use super::connection_id::SteeringIdGenerator;
use crate::entry_point_settings::EntryPointSettings;

/// Receive window of a stream, as for HTTP/2.
const STREAM_WINDOW: u32 = 512 * 1024;
/// The connection window in stream windows: the minimum, and the maximum with many streaming
/// bodies.
const WINDOW_STREAMS_MIN: u32 = 4;
const WINDOW_STREAMS_MAX: u32 = 33;
/// Initial concurrent request limit. quinn-proto allocates state for each allowed stream, even if
/// unused.
const INITIAL_REQUESTS_MAX: u32 = 250;
/// Maximum unacknowledged bytes, sent or queued.
const SEND_WINDOW: u64 = 2 * 1024 * 1024;
/// Maximum unidirectional client streams. Three are required.
const UNI_STREAMS_MAX: u32 = 8;
/// Idle timeout, after which the connection closes silently. Many NAT mappings expire just as soon.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Upper bound for MTU discovery: IPv6 in an Ethernet frame.
const DATAGRAM_MAX: u16 = 1452;

/// Returns the endpoint configuration of a socket.
pub(super) fn endpoint_config(ids: SteeringIdGenerator, keys: &QuicTokenKeys) -> EndpointConfig {
    let mut config = EndpointConfig::new(Arc::clone(&keys.stateless_reset_key));
    config.cid_generator(move || Box::new(ids)).supported_versions(vec![tls::quic::VERSION]);
    config
}

/// Returns the connection receive window for this many streaming request bodies. It always has room
/// for one more stream.
pub(crate) fn receive_window(bodies: u32) -> u32 {
    STREAM_WINDOW * bodies.saturating_add(1).clamp(WINDOW_STREAMS_MIN, WINDOW_STREAMS_MAX)
}

/// Returns the configuration of a connection.
pub(super) fn server_config(
    settings: &EntryPointSettings,
    keys: &QuicTokenKeys,
    tls: Arc<dyn crypto::ServerConfig>,
) -> ServerConfig {
    let mut transport = TransportConfig::default();
    let initial_requests = settings.http.http2.concurrent_streams_max.min(INITIAL_REQUESTS_MAX);
    let mut mtu_discovery = MtuDiscoveryConfig::default();
    mtu_discovery.upper_bound(DATAGRAM_MAX);
    transport
        .max_concurrent_bidi_streams(initial_requests.into())
        .max_concurrent_uni_streams(UNI_STREAMS_MAX.into())
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(receive_window(0).into())
        .send_window(SEND_WINDOW)
        .max_idle_timeout(IdleTimeout::try_from(IDLE_TIMEOUT).ok())
        .mtu_discovery_config(Some(mtu_discovery))
        // Datagrams are not offered (RFC 9221).
        .datagram_receive_buffer_size(None);
    if let Some(http3) = settings.http3 {
        transport
            .congestion_controller_factory(super::congestion::factory(http3.congestion_control));
    }
    let mut server = ServerConfig::new(tls, Arc::clone(&keys.address_validation_key));
    server.transport_config(Arc::new(transport));
    server
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_that_wait_leave_room_for_another_request() {
        assert_eq!(receive_window(0), 2 * 1024 * 1024);
        for bodies in 0..WINDOW_STREAMS_MAX {
            assert!(receive_window(bodies) > bodies * STREAM_WINDOW, "{bodies} bodies");
        }
        assert_eq!(receive_window(u32::MAX), WINDOW_STREAMS_MAX * STREAM_WINDOW);
    }
}
