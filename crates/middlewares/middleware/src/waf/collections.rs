//! The persistent collections that the WAF middlewares of a process share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use config::dynamic::WafCollectionScope;
use exchange::{MiddlewareBuildContext, SharedMiddlewareState};
use util::table_budget::{BudgetedTable, ClientTable};
use waf::{CollectionScope, CollectionStore, SharedCollections};

/// Returns the store, which outlives reloads. Only rules that use a collection take its lock.
pub(super) fn shared_store(
    scope: Option<WafCollectionScope>,
    context: &mut dyn MiddlewareBuildContext,
) -> Result<Arc<dyn SharedCollections>, String> {
    let store: Arc<SharedStore> =
        context.get_or_create_state("waf-collections", || Ok(SharedStore::default()))?;
    Ok(match scope {
        Some(scope) => Arc::new(ScopedStore { store, scope }),
        None => store,
    })
}

/// The store, as one tenant sees it.
struct ScopedStore {
    store: Arc<SharedStore>,
    scope: WafCollectionScope,
}

impl SharedCollections for ScopedStore {
    fn with_store(&self, action: &mut dyn FnMut(&mut CollectionStore)) {
        self.store.with_store(action);
    }

    fn scope(&self) -> Option<CollectionScope<'_>> {
        let WafCollectionScope { name, confines_writes } = &self.scope;
        Some(CollectionScope { name, confines_writes: *confines_writes })
    }
}

#[derive(Default)]
struct SharedStore(BudgetedTable<LockedStore>);

#[derive(Default)]
struct LockedStore(Mutex<CollectionStore>);

impl SharedMiddlewareState for SharedStore {}

impl SharedCollections for SharedStore {
    fn with_store(&self, action: &mut dyn FnMut(&mut CollectionStore)) {
        let mut store = self.0.lock();
        let bytes_before = store.used_bytes();
        action(&mut store);
        self.0.record_growth(store.used_bytes().saturating_sub(bytes_before));
    }
}

impl LockedStore {
    fn lock(&self) -> MutexGuard<'_, CollectionStore> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientTable for LockedStore {
    fn used_bytes(&self) -> usize {
        self.lock().used_bytes()
    }

    fn shrink_to(&self, bytes: usize) {
        // Requests can take the lock between two evictions.
        while self.used_bytes() > bytes {
            self.lock().evict_one();
        }
    }
}
