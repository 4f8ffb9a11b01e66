//! Shared informers: one watch and cache per query, used by all providers of an API server.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use clients::HttpRequestError;
use clients::kubernetes::KubernetesClient;
use config::{Diagnostic, Severity};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::watch::{WatchQuery, list_and_watch};
use super::{ApiServerSettings, ApiVersions, errors};
use crate::object_store::{DeniedList, Kind, Object, ObjectChange};

/// The informers of each API server in use. Usually there is one server.
#[derive(Default)]
pub(crate) struct InformerRegistry {
    by_server: Mutex<Vec<(ApiServerSettings, Weak<SharedInformers>)>>,
    /// Objects from manifest files, which replace all API servers.
    manifests: Option<Arc<SharedInformers>>,
}

/// The shared watches of one API server.
pub(crate) struct SharedInformers {
    /// The client, or `None` if the objects come from manifest files.
    pub(crate) api: Option<Arc<KubernetesClient>>,
    watches: Mutex<HashMap<WatchQuery, Weak<Watch>>>,
    manifest_objects: Vec<Arc<Object>>,
    /// The namespace in which the manifests deploy the proxy.
    pub(crate) manifest_namespace: Option<String>,
    pub(crate) versions: Arc<ApiVersions>,
}

/// A watch on one kind. It runs as long as it has subscribers.
struct Watch {
    query: WatchQuery,
    cache: Arc<WatchCache>,
    /// Makes the task list all objects again.
    relist_requests: Arc<Notify>,
    task: Option<JoinHandle<()>>,
}

impl Watch {
    fn is_awaited(&self) -> bool {
        let state = lock(&self.cache.0);
        // Only `nodePortLB` and published addresses use Nodes.
        let is_skipped =
            |error| self.query.kind == Kind::Node || errors::is_kind_unavailable(error);
        !state.has_synced && !state.last_error.as_deref().is_some_and(is_skipped)
    }

    fn is_denied(&self) -> bool {
        let state = lock(&self.cache.0);
        state.was_denied && !state.has_synced
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// The cached objects of one watch.
#[derive(Default)]
pub(super) struct WatchCache(Mutex<State>);

#[derive(Default)]
struct State {
    objects: HashMap<String, Arc<Object>>,
    has_synced: bool,
    was_denied: bool,
    last_error: Option<Arc<HttpRequestError>>,
    subscribers: Vec<Weak<ChangeQueue>>,
}

/// The changes that one provider has not consumed yet.
#[derive(Default)]
struct ChangeQueue {
    changes: Mutex<Vec<ObjectChange>>,
    notify: Notify,
}

/// One provider's subscription to a set of watches.
pub(crate) struct WatchSubscription {
    queue: Arc<ChangeQueue>,
    watches: Vec<Arc<Watch>>,
}

impl InformerRegistry {
    /// Serves a fixed set of objects from manifest files.
    pub(crate) fn from_manifests(
        manifest_objects: Vec<Arc<Object>>,
        manifest_namespace: Option<String>,
    ) -> Self {
        let hub = SharedInformers {
            api: None,
            watches: Mutex::default(),
            manifest_objects,
            manifest_namespace,
            versions: Arc::default(),
        };
        Self { by_server: Mutex::default(), manifests: Some(Arc::new(hub)) }
    }

    /// Returns the shared watches of an API server, connecting to it if necessary.
    pub(crate) fn get_or_connect(
        &self,
        settings: &ApiServerSettings,
    ) -> Result<Arc<SharedInformers>, Diagnostic> {
        if let Some(files) = &self.manifests {
            return Ok(Arc::clone(files));
        }
        let mut informers = lock(&self.by_server);
        informers.retain(|(_, hub)| hub.strong_count() > 0);
        let known = informers.iter().find(|(known, _)| known.is_same_connection(settings));
        if let Some(hub) = known.and_then(|(_, hub)| hub.upgrade()) {
            return Ok(hub);
        }
        let api = Some(Arc::new(settings.build_client()?));
        let (watches, manifest_objects, versions) = (Mutex::default(), Vec::new(), Arc::default());
        let hub = Arc::new(SharedInformers {
            api,
            watches,
            manifest_objects,
            manifest_namespace: None,
            versions,
        });
        informers.push((settings.clone(), Arc::downgrade(&hub)));
        Ok(hub)
    }
}

impl SharedInformers {
    /// Subscribes to queries, and starts the watches that are not running yet. Must be called on a
    /// runtime.
    pub(crate) fn subscribe(
        &self,
        queries: impl IntoIterator<Item = WatchQuery>,
    ) -> WatchSubscription {
        let queue = Arc::new(ChangeQueue::default());
        let mut known = lock(&self.watches);
        known.retain(|_, watch| watch.strong_count() > 0);
        let queries: BTreeSet<WatchQuery> = queries.into_iter().collect();
        let watches = queries.into_iter().map(|query| {
            let watch = known.get(&query).and_then(Weak::upgrade).unwrap_or_else(|| {
                let watch = Arc::new(self.start_watch(query.clone()));
                known.insert(query, Arc::downgrade(&watch));
                watch
            });
            watch.cache.subscribe(&queue);
            watch
        });
        let watches = watches.collect();
        WatchSubscription { queue, watches }
    }

    fn start_watch(&self, query: WatchQuery) -> Watch {
        let cache = Arc::new(WatchCache::default());
        let relist_requests = Arc::new(Notify::new());
        let task = match &self.api {
            Some(api) => {
                let versions = Arc::clone(&self.versions);
                let (api, query, cache) = (Arc::clone(api), query.clone(), Arc::clone(&cache));
                let requests = Arc::clone(&relist_requests);
                Some(tasks::spawn(list_and_watch(api, query, cache, versions, requests)))
            }
            None => {
                // Selectors and namespaces only apply to an API server. All objects in a manifest
                // file are used.
                let objects =
                    self.manifest_objects.iter().filter(|object| object.kind == query.kind);
                cache.populate(
                    objects.map(|object| (object.id.clone(), Arc::clone(object))).collect(),
                );
                None
            }
        };
        Watch { query, cache, relist_requests, task }
    }
}

impl WatchCache {
    /// Sends a subscriber the current objects, and registers it for changes.
    fn subscribe(&self, queue: &Arc<ChangeQueue>) {
        let mut state = lock(&self.0);
        queue.push(state.objects.values().map(|object| ObjectChange::Set(Arc::clone(object))));
        state.subscribers.push(Arc::downgrade(queue));
    }

    fn populate(&self, objects: HashMap<String, Arc<Object>>) {
        *lock(&self.0) = State { objects, has_synced: true, ..State::default() };
    }

    /// Replaces the cache with the result of a list. Objects that are not in the list are deleted.
    pub(super) fn replace(&self, mut objects: HashMap<String, Object>) {
        let mut state = lock(&self.0);
        let mut changes = Vec::new();
        state.objects.retain(|id, object| {
            let is_there = objects.contains_key(id);
            if !is_there {
                changes.push(ObjectChange::Gone(object.kind, id.clone()));
            }
            is_there
        });
        for (id, object) in objects.drain() {
            if state
                .objects
                .get(&id)
                .is_none_or(|known| known.resource_version != object.resource_version)
            {
                let object = Arc::new(object);
                state.objects.insert(id, Arc::clone(&object));
                changes.push(ObjectChange::Set(object));
            }
        }
        state.has_synced = true;
        state.last_error = None;
        state.broadcast(changes);
    }

    pub(super) fn upsert(&self, object: Object) {
        let mut state = lock(&self.0);
        let object = Arc::new(object);
        state.objects.insert(object.id.clone(), Arc::clone(&object));
        state.broadcast([ObjectChange::Set(object)]);
    }

    pub(super) fn remove(&self, id: &str) {
        let mut state = lock(&self.0);
        if let Some(object) = state.objects.remove(id) {
            state.broadcast([ObjectChange::Gone(object.kind, id.to_owned())]);
        }
    }

    /// Records a failed request. Cached objects are kept.
    pub(super) fn record_error(&self, error: HttpRequestError) {
        let mut state = lock(&self.0);
        state.was_denied |= errors::is_forbidden(&error);
        let before = state.last_error.replace(Arc::new(errors::extract_status_message(error)));
        if before.map(|error| error.to_string())
            != state.last_error.as_ref().map(ToString::to_string)
        {
            state.broadcast([]);
        }
    }

    pub(super) fn clear_error(&self) {
        let mut state = lock(&self.0);
        if state.last_error.take().is_some() {
            state.broadcast([]);
        }
    }
}

impl State {
    fn broadcast(&mut self, changes: impl IntoIterator<Item = ObjectChange>) {
        let changes: Vec<ObjectChange> = changes.into_iter().collect();
        self.subscribers.retain(|inbox| {
            let Some(inbox) = inbox.upgrade() else { return false };
            inbox.push(changes.iter().cloned());
            true
        });
    }
}

impl ChangeQueue {
    fn push(&self, changes: impl IntoIterator<Item = ObjectChange>) {
        lock(&self.changes).extend(changes);
        self.notify.notify_one();
    }
}

impl WatchSubscription {
    /// Lists all objects again. After a restore of etcd, a watch can miss changes without an error.
    pub(crate) fn relist(&self) {
        for watch in &self.watches {
            watch.relist_requests.notify_one();
        }
    }

    /// Waits until an object changes, or a watch fails or recovers. Cancel safe.
    pub(crate) async fn changed(&self) {
        self.queue.notify.notified().await;
    }

    pub(crate) fn take_changes(&self) -> Vec<ObjectChange> {
        std::mem::take(&mut *lock(&self.queue.changes))
    }

    /// Returns `true` if all kinds have been listed, except those that are absent, denied or optional.
    pub(crate) fn has_synced(&self) -> bool {
        !self.watches.iter().any(|watch| watch.is_awaited())
    }

    /// Returns an error that keeps the first listing from completing.
    pub(crate) fn sync_failure(&self) -> Option<Diagnostic> {
        self.watches.iter().filter(|watch| watch.is_awaited()).find_map(|watch| {
            let error = lock(&watch.cache.0).last_error.clone()?;
            let mut failure = errors::watch_diagnostic(&watch.query, &error)?;
            failure.severity = Severity::Error;
            failure.message = format!(
                "cannot list {}, so no route is loaded: {error}",
                watch.query.kind.plural()
            );
            Some(failure)
        })
    }

    /// Returns the lists of Services and EndpointSlices that the first listing had to skip.
    pub(crate) fn denied_lists(&self) -> Vec<DeniedList> {
        let is_listed = |kind| {
            self.watches.iter().any(|it| it.query.kind == kind && lock(&it.cache.0).has_synced)
        };
        let denied = self.watches.iter().filter(|watch| watch.is_denied()).map(|it| &it.query);
        denied
            .filter(|query| matches!(query.kind, Kind::Service | Kind::EndpointSlice))
            .map(|query| DeniedList {
                kind: query.kind,
                namespace: query.namespace.clone(),
                is_denied_everywhere: !is_listed(query.kind),
            })
            .collect()
    }

    /// Returns the error if all watches are currently failing.
    pub(crate) fn outage_diagnostic(&self) -> Option<Diagnostic> {
        let mut first = None;
        for watch in &self.watches {
            let problem = lock(&watch.cache.0).last_error.clone()?;
            first.get_or_insert(problem);
        }
        first.map(|error| {
            provider_api::remote_source::unreachable_diagnostic(&error, errors::error_hint(&error))
        })
    }

    /// Returns a diagnostic for each kind that cannot be read.
    pub(crate) fn diagnostics(&self) -> Vec<Diagnostic> {
        let problem = |watch: &Arc<Watch>| {
            let error = lock(&watch.cache.0).last_error.clone()?;
            errors::watch_diagnostic(&watch.query, &error)
        };
        self.watches.iter().filter_map(problem).collect()
    }
}

fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code that can panic runs while the lock is held.
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[track_caller]
    fn check(kind: Kind, status: StatusCode, is_complete: bool) {
        let cache = Arc::new(WatchCache::default());
        let query = WatchQuery::all_namespaces(kind);
        let watch =
            Watch { query, cache: Arc::clone(&cache), relist_requests: Arc::default(), task: None };
        let subscription =
            WatchSubscription { queue: Arc::default(), watches: vec![Arc::new(watch)] };
        let state = || (subscription.has_synced(), subscription.sync_failure().is_some());
        assert_eq!(state(), (false, false));
        cache.record_error(HttpRequestError::Status {
            address: "kubernetes".to_owned(),
            status,
            text: String::new(),
            retry_after: None,
        });
        assert_eq!(state(), (is_complete, !is_complete));
        cache.replace(HashMap::new());
        assert_eq!(state(), (true, false));
    }

    #[test]
    fn initial_sync_tolerates_list_errors_only_for_missing_denied_or_optional_kinds() {
        check(Kind::Secret, StatusCode::SERVICE_UNAVAILABLE, false);
        check(Kind::Secret, StatusCode::UNAUTHORIZED, false);
        check(Kind::Secret, StatusCode::FORBIDDEN, true);
        check(Kind::Middleware, StatusCode::NOT_FOUND, true);
        check(Kind::EndpointSlice, StatusCode::TOO_MANY_REQUESTS, false);
        check(Kind::EndpointSlice, StatusCode::FORBIDDEN, true);
        check(Kind::Node, StatusCode::INTERNAL_SERVER_ERROR, true);
    }
}
