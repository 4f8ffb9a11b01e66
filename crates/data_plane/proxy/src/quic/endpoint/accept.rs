//! hot path
//!
//! Accepts, refuses or retries new QUIC connections.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::{AcceptError, Incoming};
use util::memory_pressure::MemoryPressure;

use super::{ConnectionEntry, Endpoint, State};
use crate::on_demand_tls;
use crate::quic::ready_list::QuicConnection;
use crate::quic::transport_parameters;

/// Handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Above this many in-flight handshakes, clients must validate their address with a Retry, which
/// costs a round trip.
const HANDSHAKE_RETRY_THRESHOLD: usize = 1000;
/// Above this many, new connections are ignored.
const HANDSHAKES_MAX: usize = 10 * HANDSHAKE_RETRY_THRESHOLD;

impl Endpoint {
    pub(super) fn accept(&mut self, incoming: Incoming, now: Instant) {
        let snapshot = self.worker.snapshot();
        let settings = self.entry_point.settings.load();
        // Browsers fall back to TCP, whose connections are smaller and can be evicted.
        let is_accepting = self.is_accepting && !MemoryPressure::CloseIdle.is_reached();
        let routes = snapshot.entry_points.get(&settings.name).filter(|_| is_accepting);
        let routes = routes.filter(|_| self.entry_point.limit.admits_connection());
        let acceptor = routes.and_then(|routes| {
            let acceptor =
                tls::quic::QuicAcceptor::new(Arc::clone(&routes.tls), incoming.local_ip());
            Some(acceptor.ok()?.with_on_demand(on_demand_tls::build_quic_lookup(&settings, routes)))
        });
        let Some(acceptor) = acceptor else {
            let transmit = self.quic.refuse(incoming, &mut self.response_buffer);
            return self.send_stateless_response(&transmit);
        };
        if self.handshake_count >= HANDSHAKES_MAX {
            return self.quic.ignore(incoming);
        }
        if self.handshake_count >= HANDSHAKE_RETRY_THRESHOLD && incoming.may_retry() {
            if let Ok(transmit) = self.quic.retry(incoming, &mut self.response_buffer) {
                self.send_stateless_response(&transmit);
            }
            return;
        }
        let server = Arc::new(transport_parameters::server_config(
            &settings,
            &self.token_keys,
            Arc::new(acceptor),
        ));
        let peer = incoming.remote_address();
        match self.quic.accept(incoming, now, &mut self.response_buffer, Some(server)) {
            Ok((connection, quic)) => {
                let transport = Rc::new(QuicConnection::new(connection, quic, &self.ready_list));
                transport.wake();
                let state = State::Handshake(now + HANDSHAKE_TIMEOUT);
                let entry = ConnectionEntry {
                    transport,
                    peer,
                    state,
                    scheduled_deadline: None,
                    probe: None,
                    paused_until: None,
                };
                self.connections.insert(connection, entry);
                self.handshake_count += 1;
                self.switch_connection(Some(connection), now);
            }
            Err(AcceptError { response, .. }) => {
                if let Some(transmit) = response {
                    self.send_stateless_response(&transmit);
                }
            }
        }
    }
}
