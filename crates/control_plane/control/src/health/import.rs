//! Coordinates active health checks with the import of the previous process's results.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

/// Keeps an import and the recording of a probe apart. Both read a server's health before they
/// write it, so a verdict that lacked the server's history could overwrite that history.
#[derive(Debug, Default)]
pub struct HealthImport {
    lock: Mutex<()>,
    pub(super) finished: Notify,
}

impl HealthImport {
    /// Runs `import`. The checks then continue from the imported state.
    pub fn run(&self, import: impl FnOnce()) {
        let _guard = self.lock();
        import();
        self.finished.notify_waiters();
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ()> {
        self.lock.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
