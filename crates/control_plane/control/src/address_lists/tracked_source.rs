//! The state of one source, and the task that refreshes it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use config::Diagnostic;
use exchange::{SortedRanges, SourceEntries};
use storage::file_watch::WatchedFiles;
use tasks::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use util::{Backoff, IpRange};

use super::source::{Fetched, NO_ADDRESSES, Source, read_file, read_valid_lines};
use super::{CODE, MISSING_HINT, stored_entries, text_format};
use crate::evaluate::GRACE_PERIOD;
use crate::middleware_file_reload::wait_for_writers;

pub(super) struct TrackedSource {
    pub(super) source: Source,
    /// Whether a reload has added it.
    pub(super) is_added: bool,
    stored_path: PathBuf,
    state: Mutex<SourceState>,
}

#[derive(Default)]
struct SourceState {
    entries: Option<SourceEntries>,
    /// The valid lines that a file has had since it became invalid.
    partial_entries: Option<SourceEntries>,
    /// The addresses of a hostname whose other family fails. Half a result would shorten a
    /// denylist, so they do not count as loaded.
    one_family: Option<SourceEntries>,
    /// Why the last refresh failed.
    error: Option<String>,
    store_error: Option<String>,
    /// Until when allowlists keep the entries of a file that has become unusable.
    grace_end: Option<Instant>,
}

impl TrackedSource {
    /// Loads what needs no network. `previous` has the same identity.
    pub(super) fn new(source: Source, stored_path: PathBuf, previous: Option<&Self>) -> Self {
        let entries =
            previous.and_then(Self::entries).or_else(|| stored_entries::read(&stored_path));
        let one_family = previous.and_then(|it| it.lock().one_family.clone());
        let mut state = SourceState { entries, one_family, ..SourceState::default() };
        match &source {
            Source::File { path, json_path } => {
                state.record(read_file(path, json_path.as_deref()).map(loaded_now));
                if state.error.is_some() {
                    let stored = stored_entries::read(&partial_path(&stored_path));
                    state.partial_entries = stored.map(partial);
                    state.add_valid_lines(read_valid_lines(path, json_path.as_deref()));
                }
            }
            Source::PartialCopy { entries, .. } => {
                state.entries = text_format::decode(entries).map(loaded_now).map(partial);
            }
            Source::FileCopy { entries, error, .. } => {
                let entries = entries.as_deref().and_then(text_format::decode).map(loaded_now);
                (state.entries, state.error) = (entries, error.clone());
            }
            Source::Url { .. } | Source::Hostname { .. } => {}
        }
        state.update_expiry(&source);
        Self { source, is_added: false, stored_path, state: Mutex::new(state) }
    }

    pub(super) fn entries(&self) -> Option<SourceEntries> {
        self.lock().entries.clone()
    }

    /// Returns what a failing source has beside its last complete entries.
    pub(super) fn partial_entries(&self) -> Option<SourceEntries> {
        let state = self.lock();
        state.partial_entries.as_ref().or(state.one_family.as_ref()).cloned()
    }

    pub(super) fn failed_file(&self) -> Option<String> {
        let Source::File { path, .. } = &self.source else { return None };
        self.lock().error.is_some().then(|| path.clone())
    }

    pub(super) fn usable_file(&self) -> Option<String> {
        let Source::File { path, .. } = &self.source else { return None };
        let entries = self.entries().filter(|it| !it.is_expired)?;
        (!entries.ranges.as_slice().is_empty()).then(|| path.clone())
    }

    pub(super) fn export_partial(&self) -> Option<Source> {
        let entries = text_format::encode(&self.lock().partial_entries.as_ref()?.ranges);
        Some(Source::PartialCopy { path: self.source.describe(), entries })
    }

    /// Returns `true` if it has no usable entries, and its first refresh is in flight.
    pub(super) fn is_loading(&self) -> bool {
        let state = self.lock();
        state.error.is_none() && state.entries.as_ref().is_none_or(|it| it.is_expired)
    }

    /// Returns the source for a data node, which cannot read this node's files.
    pub(super) fn export(&self) -> Source {
        let Source::File { path, .. } = &self.source else { return self.source.clone() };
        let state = self.lock();
        let entries = state.entries.as_ref().map(|it| text_format::encode(&it.ranges));
        // A data node drops the entries from its allowlists as soon as there is an error.
        let is_usable = state.entries.as_ref().is_some_and(|it| !it.is_expired);
        let error = state.error.clone().filter(|_| !is_usable);
        Source::FileCopy { path: path.clone(), entries, error }
    }

    pub(super) fn diagnostic(&self, list: &str) -> Option<Diagnostic> {
        let (state, source) = (self.lock(), self.source.describe());
        let Some(error) = &state.error else {
            let (error, path) = (state.store_error.as_ref()?, self.stored_path.display());
            let message = format!("address list {list:?}: failed to write {path}: {error}");
            let hint = "make dataDir writable, so that a restart does not depend on the source";
            return Some(Diagnostic::warning(CODE, message).with_hint(hint));
        };
        let message = format!("address list {list:?}: failed to load {source}: {error}");
        let kept = "denylists and trusted proxies keep its last entries";
        Some(match (&state.entries, state.expires_at(&self.source)) {
            _ if state.one_family.is_some() => Diagnostic::warning(CODE, message).with_hint(
                "the addresses of the other family apply; a denylist needs both to load first",
            ),
            (None, _) => Diagnostic::error(CODE, message).with_hint(MISSING_HINT),
            (Some(entries), Some(end)) if !entries.is_expired => {
                let hint = format!("{kept}; allowlists until {}", httpdate::fmt_http_date(end));
                Diagnostic::warning(CODE, message).with_hint(hint)
            }
            (Some(entries), None) if !entries.is_expired => Diagnostic::error(CODE, message)
                .with_hint(format!("{kept}; allowlists for {} s", GRACE_PERIOD.as_secs())),
            _ => Diagnostic::error(CODE, message)
                .with_hint(format!("{kept}; allowlists ignore them")),
        })
    }

    /// Refreshes the entries forever, and calls `publish` after each attempt.
    pub(super) async fn run_refresh_loop(self: Arc<Self>, publish: impl Fn()) {
        if let Source::File { path, .. } = &self.source {
            let mut files = WatchedFiles::default();
            files.set_files([PathBuf::from(path)]);
            loop {
                self.refresh().await;
                publish();
                let grace_end = self.lock().grace_end.filter(|end| *end > Instant::now());
                let changed = match grace_end {
                    Some(end) => timeout_at(end, files.changed()).await.unwrap_or_default(),
                    None => files.changed().await,
                };
                wait_for_writers(&changed).await;
            }
        }
        let Some(schedule) = self.source.schedule() else { return };
        let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        let mut delay = Duration::ZERO;
        loop {
            let pause = tokio::time::sleep(delay);
            let mut attempt = std::pin::pin!(async {
                pause.await;
                self.refresh().await
            });
            // Entries also expire while a server hangs.
            let time_left = self.lock().time_left(&self.source);
            let is_refreshed = match tokio::time::timeout(time_left, &mut attempt).await {
                Ok(is_refreshed) => is_refreshed,
                Err(_) => {
                    self.lock().entries.iter_mut().for_each(|it| it.is_expired = true);
                    publish();
                    attempt.await
                }
            };
            publish();
            delay = schedule.interval;
            match is_refreshed {
                true => backoff.reset(),
                false => delay = delay.min(backoff.next_delay()),
            }
        }
    }

    /// Returns `true` on success. Stores first, so that a crash cannot undo a revocation.
    async fn refresh(&self) -> bool {
        let known = self.entries();
        let mut outcome = match self.source.fetch().await {
            Fetched::Whole(outcome) => outcome.map(loaded_now),
            Fetched::OneFamily { is_ipv4, ranges, error } => {
                self.refresh_family(is_ipv4, ranges, error).await;
                return false;
            }
        };
        let is_deleted = matches!(self.source, Source::Hostname { .. })
            && outcome.as_ref().is_ok_and(|entries| entries.ranges.as_slice().is_empty());
        if is_deleted {
            // As with a deleted file, only allowlists drop the entries.
            outcome = known.map(withdrawn).ok_or_else(|| NO_ADDRESSES.to_owned());
        }
        if let Ok(entries) = outcome.clone() {
            self.store(entries).await;
        }
        if let Source::File { path, json_path } = self.source.clone() {
            self.refresh_partial_entries(path, json_path, outcome.is_ok()).await;
        }
        let mut state = self.lock();
        if self.source.schedule().is_none() && state.error.is_none() {
            state.grace_end = outcome.is_err().then(|| Instant::now() + GRACE_PERIOD);
        }
        state.record(outcome);
        if is_deleted {
            (state.one_family, state.error) = (None, Some(NO_ADDRESSES.to_owned()));
        }
        state.update_expiry(&self.source);
        state.error.is_none()
    }

    /// Replaces the addresses of one family. Those of the other keep their age.
    async fn refresh_family(&self, is_ipv4: bool, ranges: Vec<IpRange>, error: String) {
        let entries = self.entries().map(|known| {
            let (replaced, kept): (Vec<_>, Vec<_>) =
                known.ranges.as_slice().iter().partition(|it| it.first().is_ipv4() == is_ipv4);
            if ranges.is_empty() && !replaced.is_empty() {
                // The name may have been deleted.
                return withdrawn(known);
            }
            let ranges = Arc::new(SortedRanges::new([kept, ranges.clone()].concat()));
            SourceEntries { ranges, ..known }
        });
        if let Some(entries) = entries.clone() {
            self.store(entries).await;
        }
        let mut state = self.lock();
        state.one_family = (!ranges.is_empty()).then(|| loaded_now(SortedRanges::new(ranges)));
        (state.entries, state.error) = (entries, Some(error));
        state.update_expiry(&self.source);
    }

    async fn store(&self, entries: SourceEntries) {
        let path = self.stored_path.clone();
        let write = spawn_blocking(move || stored_entries::write(&path, &entries));
        let error = write.await.ok().and_then(Result::err);
        self.lock().store_error = error.map(|error| error.to_string());
    }

    /// A bad line must hold back no new entry of a denylist, and must not undo one at a restart.
    async fn refresh_partial_entries(
        &self,
        path: String,
        json_path: Option<String>,
        is_valid: bool,
    ) {
        let stored_path = partial_path(&self.stored_path);
        if is_valid {
            let _ = spawn_blocking(|| std::fs::remove_file(stored_path)).await;
            return;
        }
        let lines = spawn_blocking(move || read_valid_lines(&path, json_path.as_deref()))
            .await
            .unwrap_or_default();
        self.lock().add_valid_lines(lines);
        if let Some(entries) = self.partial_entries() {
            let _ = spawn_blocking(move || stored_entries::write(&stored_path, &entries)).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, SourceState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SourceState {
    fn record(&mut self, outcome: Result<SourceEntries, String>) {
        match outcome {
            Ok(entries) => {
                (self.entries, self.error) = (Some(entries), None);
                (self.partial_entries, self.one_family) = (None, None);
            }
            Err(error) => self.error = Some(error),
        }
    }

    fn add_valid_lines(&mut self, mut ranges: Vec<IpRange>) {
        ranges.extend(self.partial_entries.iter().flat_map(|it| it.ranges.entries()));
        self.partial_entries =
            (!ranges.is_empty()).then(|| partial(loaded_now(SortedRanges::new(ranges))));
    }

    fn update_expiry(&mut self, source: &Source) {
        let is_expired = match source.schedule() {
            Some(_) => self.time_left(source).is_zero(),
            // The edit that broke a file may also have revoked an entry.
            None => self.error.is_some() && self.grace_end.is_none_or(|end| end <= Instant::now()),
        };
        self.entries.iter_mut().for_each(|entries| entries.is_expired = is_expired);
        self.one_family
            .take_if(|it| expires_at(it, source).is_none_or(|end| end <= SystemTime::now()));
    }

    fn expires_at(&self, source: &Source) -> Option<SystemTime> {
        expires_at(self.entries.as_ref()?, source)
    }

    fn time_left(&self, source: &Source) -> Duration {
        let end = self.expires_at(source);
        end.and_then(|end| end.duration_since(SystemTime::now()).ok()).unwrap_or_default()
    }
}

/// Returns `None` for entries of unknown age, as after the clock was set back.
fn expires_at(entries: &SourceEntries, source: &Source) -> Option<SystemTime> {
    let (schedule, loaded_at) = (source.schedule()?, entries.loaded_at);
    let end = loaded_at.checked_add(schedule.interval.saturating_add(schedule.max_stale));
    end.filter(|_| loaded_at <= SystemTime::now() + CLOCK_TOLERANCE)
}

/// Takes entries from allowlists, and leaves them to denylists.
fn withdrawn(entries: SourceEntries) -> SourceEntries {
    SourceEntries { loaded_at: SystemTime::UNIX_EPOCH, ..entries }
}

fn loaded_now(ranges: SortedRanges) -> SourceEntries {
    SourceEntries {
        ranges: Arc::new(ranges),
        loaded_at: SystemTime::now(),
        is_expired: false,
        is_partial: false,
    }
}

fn partial(entries: SourceEntries) -> SourceEntries {
    SourceEntries { is_partial: true, ..entries }
}

fn partial_path(stored_path: &Path) -> PathBuf {
    stored_path.with_extension("partial.json")
}

const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5 * 60);
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);
