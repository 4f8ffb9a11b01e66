//! The UDP session table of an entry point. When it is full, a recently idle session is evicted.

use std::collections::VecDeque;
use std::rc::Rc;

use foldhash::{HashMap, HashMapExt};
use rustix::process::{Resource, getrlimit};
use tokio::task::AbortHandle;
use util::memory_pressure::MemoryPressure;

use super::session::{Session, SessionKey};

/// Sessions by client and port.
pub(super) struct SessionTable {
    by_client: HashMap<SessionKey, (Rc<Session>, AbortHandle)>,
    /// The scan order for second-chance eviction.
    eviction_queue: VecDeque<SessionKey>,
    capacity: usize,
}

/// The number of ports of one address.
const SESSIONS_MAX: usize = 65_536;
/// A larger table stops growing while memory is short.
const SESSIONS_GUARANTEED: usize = 256;

impl Default for SessionTable {
    /// Leaves half of the process's file descriptors for other uses.
    fn default() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 2;
        Self::with_capacity(usize::try_from(descriptors).unwrap_or(usize::MAX))
    }
}

impl SessionTable {
    fn with_capacity(capacity: usize) -> Self {
        Self { by_client: HashMap::new(), eviction_queue: VecDeque::new(), capacity }
    }

    pub(super) fn len(&self) -> usize {
        self.by_client.len()
    }

    pub(super) fn find(&self, client: SessionKey) -> Option<Rc<Session>> {
        self.by_client.get(&client).map(|(session, _)| Rc::clone(session))
    }

    /// Adds a session and its task. Returns `true` if another session was evicted.
    pub(super) fn insert(
        &mut self,
        session: &Rc<Session>,
        task: AbortHandle,
        range_ports: usize,
    ) -> bool {
        // A port holds two descriptors, one of which comes from the sessions' half.
        let capacity = self.capacity.saturating_sub(range_ports).clamp(1, SESSIONS_MAX);
        let length = self.by_client.len();
        let is_full = length >= capacity
            || length >= SESSIONS_GUARANTEED && MemoryPressure::CloseIdle.is_reached();
        if is_full {
            self.evict_idle();
        }
        self.by_client.insert(session.key(), (Rc::clone(session), task));
        self.eviction_queue.push_back(session.key());
        is_full
    }

    /// Evicts the first queued session that has been idle since it was last scanned.
    fn evict_idle(&mut self) {
        // Each session is skipped at most once, because that clears its mark.
        while let Some(client) = self.eviction_queue.pop_front() {
            match self.by_client.get(&client) {
                None => {}
                Some((session, _)) if session.was_active.replace(false) => {
                    self.eviction_queue.push_back(client);
                }
                Some((session, _)) => {
                    session.eviction_signal.notify_one();
                    self.by_client.remove(&client);
                    return;
                }
            }
        }
    }

    /// Removes a session that has ended.
    pub(super) fn remove(&mut self, session: &Rc<Session>) {
        let is_same = |(stored, _): &(Rc<Session>, AbortHandle)| Rc::ptr_eq(stored, session);
        if self.by_client.get(&session.key()).is_some_and(is_same) {
            self.by_client.remove(&session.key());
        }
        // Compact the queue when it is twice as long as needed.
        if self.eviction_queue.len() > 2 * self.by_client.len() + 16 {
            self.eviction_queue.retain(|client| self.by_client.contains_key(client));
        }
    }

    /// Aborts all sessions.
    pub(super) fn abort_all(&mut self) {
        self.by_client.drain().for_each(|(_, (_, task))| task.abort());
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn full_table_evicts_idle_sessions() {
        let mut sessions = SessionTable::with_capacity(3);
        let mut begin = |port: u16| {
            let client = SocketAddr::from(([127, 0, 0, 1], port));
            let session = Rc::new(Session::new(client, None, 53, Instant::now()));
            session.was_active.set(false);
            let task = tokio::spawn(std::future::pending::<()>()).abort_handle();
            let has_displaced = sessions.insert(&session, task, 0);
            (session, has_displaced, sessions.by_client.len())
        };
        let (first, _, _) = begin(1);
        let (second, _, _) = begin(2);
        first.was_active.set(true);
        assert!(!begin(3).1);
        let (_, has_displaced, length) = begin(4);
        assert!(has_displaced);
        assert_eq!(length, 3);
        assert!(sessions.find(first.key()).is_some(), "it was active");
        assert!(sessions.find(second.key()).is_none());
        sessions.remove(&first);
        assert!(sessions.find(first.key()).is_none());
    }
}
