//! The state of an entry point that its listeners and connections share.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use exchange::TlsInfo;
use routing::site_check::{SiteCheck, SiteCheckReport};
use telemetry::metrics::LiveGauge;
use tokio::sync::{mpsc, oneshot, watch};

use crate::connection_limit::ConnectionLimit;
use crate::entry_point_settings::EntryPointSettings;
use crate::listener_id::ListenerProtocol;

/// The runtime state of an entry point, shared by its connections.
pub(crate) struct EntryPoint {
    /// Its open connections.
    pub(crate) connections: LiveGauge,
    /// Shared by the TCP and HTTP/3 listeners.
    pub(crate) limit: Arc<ConnectionLimit>,
    pub(crate) settings: ArcSwap<EntryPointSettings>,
    /// Number of UDP sessions evicted for new ones.
    evicted_sessions: AtomicU64,
}

impl EntryPoint {
    pub(crate) fn new(settings: EntryPointSettings, limit: Arc<ConnectionLimit>) -> Arc<Self> {
        Arc::new(Self {
            connections: LiveGauge::default(),
            limit,
            settings: ArcSwap::from_pointee(settings),
            evicted_sessions: AtomicU64::new(0),
        })
    }

    /// Counts an evicted session and logs at powers of two.
    pub(crate) fn record_evicted_session(&self) {
        let sessions = self.evicted_sessions.fetch_add(1, Ordering::Relaxed) + 1;
        if sessions.is_power_of_two() {
            let entry_point = &*self.settings.load().name;
            tracing::warn!(entry_point, sessions, "too many UDP sessions; evicting idle sessions");
        }
    }

    pub(crate) fn evicted_sessions(&self) -> u64 {
        self.evicted_sessions.load(Ordering::Relaxed)
    }
}

/// A listener, for the worker that serves it.
pub(crate) struct ListenerJob {
    pub(crate) transport: ListenerProtocol,
    pub(crate) entry_point: Arc<EntryPoint>,
    /// Its ports. A reload can add more.
    pub(crate) ports: mpsc::UnboundedReceiver<PortJob>,
}

/// The socket of one port.
pub(crate) struct PortJob {
    pub(crate) socket: OwnedFd,
    /// Closed when the port closes, and changed on shutdown. Dropped when the port stops accepting.
    pub(crate) stop_signal: watch::Receiver<()>,
}

/// A site check that enters at an entry point, after its TLS handshake.
pub(crate) struct SiteCheckJob {
    pub(crate) check: SiteCheck,
    pub(crate) settings: Arc<EntryPointSettings>,
    pub(crate) local: SocketAddr,
    pub(crate) tls: Option<TlsInfo>,
    pub(crate) reply: oneshot::Sender<SiteCheckReport>,
}
