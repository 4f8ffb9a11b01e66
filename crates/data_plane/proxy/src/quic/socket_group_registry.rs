//! The registry of all QUIC socket groups in the process, both active and draining.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;

use super::socket_group::{Http3SocketHandover, PortSharing, SocketGroup, SocketJob};
use crate::listener::EntryPoint;

/// Time allowed for clients to learn that their requests are canceled.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct GroupRegistry(Mutex<Vec<GroupEntry>>);

struct GroupEntry {
    address: SocketAddr,
    group: Weak<SocketGroup>,
    entry_point: Arc<EntryPoint>,
}

/// A newly opened group and its worker jobs.
pub(crate) struct OpenedGroup {
    pub(crate) group: Arc<SocketGroup>,
    pub(crate) jobs: Vec<SocketJob>,
    pub(crate) stop_signal: watch::Sender<()>,
}

impl GroupRegistry {
    /// Opens the sockets for an address, or takes over those in `handover` or those of a draining
    /// group.
    ///
    /// # Errors
    /// If the address is in use or binding is not permitted.
    pub(crate) fn open(
        &self,
        address: SocketAddr,
        workers: usize,
        entry_point: &Arc<EntryPoint>,
        handover: Option<Http3SocketHandover>,
    ) -> io::Result<OpenedGroup> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|it| it.group.strong_count() > 0);
        // If several groups had the sockets, the last one reads them.
        let predecessor = entries.iter().rev().find(|it| it.address == address);
        let predecessor =
            predecessor.and_then(|it| it.group.upgrade()).filter(|_| handover.is_none());
        let is_narrower =
            |it: &GroupEntry| it.address.port() == address.port() && address.ip().is_unspecified();
        let group = Arc::new(match (handover, &predecessor) {
            (Some(handover), _) => SocketGroup::from_handover(handover),
            (None, Some(predecessor)) => SocketGroup::from_predecessor(predecessor)?,
            (None, None) => {
                let sharing = match () {
                    () if entry_point.settings.load().reuse_port => PortSharing::Anybody,
                    () if entries.iter().any(is_narrower) => PortSharing::Former,
                    () => PortSharing::Exclusive,
                };
                SocketGroup::open(address, workers, sharing)?
            }
        });
        let (stop_signal, stopped) = watch::channel(());
        let jobs = group.create_jobs(entry_point, &stopped)?;
        if let Some(predecessor) = predecessor {
            predecessor.mark_handed_over();
        }
        let (weak, entry_point) = (Arc::downgrade(&group), Arc::clone(entry_point));
        entries.push(GroupEntry { address, group: weak, entry_point });
        Ok(OpenedGroup { group, jobs, stop_signal })
    }

    /// Aborts the connections of one entry point.
    pub(crate) fn abort_entry_point(&self, name: &str) {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = entries.iter().filter(|entry| *entry.entry_point.settings.load().name == *name);
        own.filter_map(|entry| entry.group.upgrade()).for_each(|group| group.abort_connections());
    }

    /// Aborts all remaining connections and waits for clients to be notified. Otherwise they would
    /// wait until they time out.
    pub(crate) async fn abort_all(&self) {
        let remaining: Vec<Arc<SocketGroup>> = {
            let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let remaining = entries.iter().filter(|it| it.entry_point.connections.value() > 0);
            remaining.filter_map(|it| it.group.upgrade()).collect()
        };
        remaining.iter().for_each(|group| group.abort_connections());
        let all = async {
            for group in &remaining {
                group.wait_drained().await;
            }
        };
        let _ = tokio::time::timeout(ABORT_TIMEOUT, all).await;
    }
}
