//! Keeps the address lists current. A change needs no new snapshot.
//!
//! Data nodes receive the definitions, and the entries of files. They refresh URLs and hostnames
//! themselves, so their allowlists do not expire while the control nodes are down.

mod closed_routers;
mod json_format;
mod references;
mod source;
mod status;
mod stored_entries;
mod text_format;
mod tracked_source;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use config::Diagnostic;
use config::static_config::StaticConfiguration;
use exchange::AddressList;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::closed_routers::{
    find_missing_list, find_missing_tcp_list, is_reachable, lists_in_use,
};
pub(crate) use self::references::find_undefined;
use self::source::{Definitions, Source};
pub use self::status::AddressListStatus;
use self::tracked_source::TrackedSource;

/// Refreshes the address lists of this process.
#[derive(Default)]
pub struct AddressListRefresher {
    state: Mutex<RefresherState>,
    /// Notified when the diagnostics may have changed.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct RefresherState {
    configuration: Option<Arc<StaticConfiguration>>,
    /// The control nodes' lists, which replace local ones of the same name.
    received: Definitions,
    lists: BTreeMap<String, ActiveList>,
    /// Increases when the export may have changed.
    export_version: u64,
    /// Until when snapshots wait for new sources.
    loading_deadline: Option<Instant>,
    /// Whether a source is added by a reload.
    has_started: bool,
}

struct ActiveList {
    shared: Arc<AddressList>,
    /// Each with its refresh task, which ends when it is dropped.
    sources: Vec<(Arc<TrackedSource>, JoinSet<()>)>,
}

impl AddressListRefresher {
    /// Loads files and stored entries once, for a command that does not start the proxy. The lists
    /// stay loaded while anything refers to them.
    pub fn load_offline(configuration: &StaticConfiguration) -> Self {
        let configuration = Some(Arc::new(configuration.clone()));
        let mut state = RefresherState { configuration, ..RefresherState::default() };
        state.reconcile();
        Self { state: Mutex::new(state), changed: Notify::new() }
    }

    /// Warns about files that fail to load. They would not stop the proxy from starting.
    pub fn check_files(configuration: &StaticConfiguration) -> Vec<Diagnostic> {
        let files = source::definitions(configuration).into_values().flatten();
        let check = |file: Source| {
            let Source::File { path, json_path } = file else { return None };
            let error = source::read_file(&path, json_path.as_deref()).err()?;
            let message = format!("failed to load address list {path}: {error}");
            Some(Diagnostic::warning(CODE, message).with_hint(MISSING_HINT))
        };
        files.filter_map(check).collect()
    }

    pub(crate) fn configure(self: &Arc<Self>, configuration: &Arc<StaticConfiguration>) {
        let mut state = self.lock();
        state.configuration = Some(Arc::clone(configuration));
        self.apply(&mut state);
        state.has_started = true;
    }

    /// Applies a control node's [`Self::export`]. A list that cannot be decoded is missing.
    pub fn import(self: &Arc<Self>, lists: &BTreeMap<String, Value>) {
        let decode = |sources: &Value| Vec::<Source>::deserialize(sources).unwrap_or_default();
        let mut received = Definitions::new();
        for (name, sources) in lists {
            let name = name.strip_suffix(PARTIAL_SUFFIX).unwrap_or(name);
            received.entry(name.to_owned()).or_default().extend(decode(sources));
        }
        let mut state = self.lock();
        if state.received != received {
            state.received = received;
            self.apply(&mut state);
        }
    }

    /// Returns the lists for data nodes.
    pub fn export(&self) -> BTreeMap<String, Value> {
        let mut lists = BTreeMap::new();
        for (name, list) in &self.lock().lists {
            let sources = Vec::from_iter(list.sources().map(TrackedSource::export));
            lists.insert(name.clone(), json!(sources));
            let partial = Vec::from_iter(list.sources().filter_map(TrackedSource::export_partial));
            if !partial.is_empty() {
                lists.insert(format!("{name}{PARTIAL_SUFFIX}"), json!(partial));
            }
        }
        lists
    }

    /// Returns `true` if `other`, the export of another node, differs at most in these files.
    pub fn differs_only_in(&self, other: &Value, files: &[String]) -> bool {
        let is_excepted =
            |it: &Source| matches!(it, Source::FileCopy { path, .. } if files.contains(path));
        let remainder = |export: &Value| {
            let mut lists = Definitions::deserialize(export).ok()?;
            lists.values_mut().for_each(|sources| sources.retain(|it| !is_excepted(it)));
            Some(lists)
        };
        remainder(other).is_some_and(|other| remainder(&json!(self.export())) == Some(other))
    }

    /// Returns the files of lists that cannot be opened.
    pub fn missing_files(&self) -> Vec<String> {
        let sources: Vec<_> = self
            .lock()
            .lists
            .values()
            .flat_map(ActiveList::sources)
            .filter_map(TrackedSource::failed_file)
            .collect();
        sources.into_iter().filter(|path| source::read_content(path).is_err()).collect()
    }

    /// Returns the files that have entries for allowlists.
    pub fn usable_files(&self) -> BTreeSet<String> {
        let state = self.lock();
        let sources = state.lists.values().flat_map(ActiveList::sources);
        sources.filter_map(TrackedSource::usable_file).collect()
    }

    /// Returns the state of each list on this node.
    pub fn statuses(&self) -> Vec<AddressListStatus> {
        let state = self.lock();
        state
            .lists
            .iter()
            .map(|(name, list)| AddressListStatus::new(name, list.sources()))
            .collect()
    }

    pub fn export_version(&self) -> u64 {
        self.lock().export_version
    }

    /// Returns the failures of sources, and the lists of trusted proxies without entries.
    pub(crate) fn diagnostics(&self) -> Vec<Diagnostic> {
        let state = self.lock();
        let mut diagnostics = Vec::new();
        for (name, list) in &state.lists {
            diagnostics.extend(list.sources().filter_map(|source| source.diagnostic(name)));
        }
        let entry_points = state.configuration.iter().flat_map(|it| it.entry_points.values());
        let trusted = entry_points.flat_map(|it| it.trusted_lists()).map(|(_, name)| name);
        for name in BTreeSet::from_iter(trusted) {
            if state
                .lists
                .get(name)
                .is_none_or(|list| list.sources.is_empty() || list.shared.has_empty_source())
            {
                let message = format!(
                    "address list {name:?} of trusted proxies is undefined, or has an empty file"
                );
                diagnostics.push(Diagnostic::error(CODE, message).with_hint(MISSING_HINT));
            }
        }
        diagnostics
    }

    /// Gives new sources a moment, so that their routers do not start closed.
    pub(crate) async fn wait_for_new_sources(&self) {
        let Some(deadline) = self.lock().loading_deadline.take() else { return };
        while self.is_loading() && timeout_at(deadline, self.changed.notified()).await.is_ok() {}
    }

    /// Returns `true` while a source of these lists has no entries, and is in its first attempt.
    pub(crate) fn is_loading_any(&self, names: &BTreeSet<&String>) -> bool {
        let state = self.lock();
        let lists = names.iter().filter_map(|name| state.lists.get(*name));
        lists.flat_map(ActiveList::sources).any(TrackedSource::is_loading)
    }

    /// Waits for the first attempt of the sources that reloads have added. Returns each list in
    /// which one has never loaded, with the reason.
    pub async fn wait_for_added_sources(&self) -> BTreeMap<String, String> {
        let deadline = Instant::now() + FIRST_ATTEMPT_TIMEOUT;
        loop {
            let (mut missing, mut is_loading) = (BTreeMap::new(), false);
            for (name, list) in &self.lock().lists {
                for source in list.sources().filter(|it| it.is_added && it.entries().is_none()) {
                    is_loading |= source.is_loading();
                    let waiting = || format!("address list {name:?} has not loaded yet");
                    let reason = source.diagnostic(name).map_or_else(waiting, |it| it.message);
                    missing.insert(name.clone(), reason);
                }
            }
            if !is_loading || Instant::now() >= deadline {
                return missing;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn is_loading(&self) -> bool {
        self.lock().lists.values().flat_map(ActiveList::sources).any(TrackedSource::is_loading)
    }

    fn apply(self: &Arc<Self>, state: &mut RefresherState) {
        state.reconcile();
        let sources = state.lists.values_mut().flat_map(|list| &mut list.sources);
        for (source, task) in sources.filter(|(_, task)| task.is_empty()) {
            let (refresher, is_file) = (Arc::downgrade(self), source.source.schedule().is_none());
            task.spawn(tasks::boxed(Arc::clone(source).run_refresh_loop(move || {
                let Some(refresher) = refresher.upgrade() else { return };
                let mut state = refresher.lock();
                state.export_version += u64::from(is_file);
                state.lists.values().for_each(ActiveList::publish);
                refresher.changed.notify_one();
            })));
            state.loading_deadline = Some(Instant::now() + LOADING_TIMEOUT);
        }
        self.changed.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, RefresherState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RefresherState {
    /// Makes the active lists match the definitions. Unchanged sources keep their state.
    fn reconcile(&mut self) {
        let Some(configuration) = &self.configuration else { return };
        let state_directory = std::env::var("STATE_DIRECTORY").ok();
        let data_dir = configuration.effective_data_dir(state_directory.as_deref());
        let mut definitions = source::definitions(configuration);
        definitions.extend(self.received.clone());
        let mut before = std::mem::take(&mut self.lists);
        self.export_version += u64::from(!before.is_empty() || !definitions.is_empty());
        for (name, sources) in definitions {
            let shared = AddressList::named(&name);
            let mut known = before.remove(&name).map(|list| list.sources).unwrap_or_default();
            let track = |source: Source| {
                if let Some(index) = known.iter().position(|(it, _)| it.source == source) {
                    return known.swap_remove(index);
                }
                let mut others = known.iter().map(|(it, _)| &**it);
                let previous = others.find(|it| it.source.identity() == source.identity());
                let path = stored_entries::path(&data_dir, &name, &source);
                let mut tracked = TrackedSource::new(source, path, previous);
                tracked.is_added = previous.map_or(self.has_started, |it| it.is_added);
                (Arc::new(tracked), JoinSet::new())
            };
            let list = ActiveList { shared, sources: sources.into_iter().map(track).collect() };
            list.publish();
            self.lists.insert(name, list);
        }
        before.values().for_each(|removed| removed.shared.publish(Vec::new()));
    }
}

impl ActiveList {
    fn sources(&self) -> impl Iterator<Item = &TrackedSource> {
        self.sources.iter().map(|(source, _)| &**source)
    }

    fn publish(&self) {
        let partial = self.sources().filter_map(TrackedSource::partial_entries).map(Some);
        self.shared.publish(self.sources().map(TrackedSource::entries).chain(partial).collect());
    }
}

/// Omits the sources, because a URL may contain a secret.
impl fmt::Debug for AddressListRefresher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("AddressListRefresher")
    }
}

/// These sources are sent as a separate list, so a node that cannot decode them keeps the others.
const PARTIAL_SUFFIX: &str = "@partial";
const CODE: &str = "address-list";
const MISSING_HINT: &str = "routers whose access depends on the list fail closed";
const LOADING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long readiness and `ferrovia reload` wait for a source.
pub(crate) const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
