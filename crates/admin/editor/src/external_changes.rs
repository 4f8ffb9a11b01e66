//! Editor tasks outside API requests: startup recovery, and tracking of external file edits.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::static_config::StaticConfiguration;
use storage::staged_file::StagedFile;
use storage::store::{Store, WriteCondition};

use crate::active_files::{LoadedFile, loaded_files};
use crate::cluster::ClusterState;
use crate::config_dir::{
    ConfigDir, EditableFile, FileReplacement, remove_stale_temp_files, sha256_hex,
};
use crate::history::is_storable;
use crate::redaction_cache::RedactionCache;
use crate::{Editor, PENDING_COMMIT_KEY, editor_settings};

impl Editor {
    /// Completes a change that was interrupted when the process exited, and applies the edits that
    /// this node has missed. Must run before the files are read.
    pub async fn recover(self: &Arc<Self>, configuration: &StaticConfiguration) {
        let Some((_, settings)) = editor_settings(configuration) else { return };
        // A new machine has no directory yet. If creating it fails, the first change reports the
        // error.
        let _ = std::fs::create_dir_all(&settings.folder);
        remove_stale_temp_files(Path::new(&settings.folder));
        self.resume_pending_commit().await;
        let editor = Arc::clone(self);
        let _ = tasks::spawn_blocking(move || editor.join_cluster()).await;
    }

    async fn resume_pending_commit(&self) {
        let Ok(Some(pending)) = self.store.get(PENDING_COMMIT_KEY).await else { return };
        let staged: Vec<StagedFile> = serde_json::from_value(pending.value).unwrap_or_default();
        match StagedFile::resume_commit(&staged) {
            Ok(()) => drop(self.store.delete(PENDING_COMMIT_KEY, WriteCondition::Any).await),
            Err(error) => {
                tracing::error!(%error, "failed to complete an interrupted multi-file change")
            }
        }
    }

    /// Records external file edits in the history, and applies the edits of other nodes, for as long
    /// as the future is polled.
    pub async fn watch_changes(self: Arc<Self>) {
        if self.cluster.is_none() {
            let editor = Arc::clone(&self);
            let unconfirmed = tasks::spawn_blocking(move || editor.history.unconfirmed_entries());
            unconfirmed
                .await
                .unwrap_or_default()
                .iter()
                .for_each(|entry| self.schedule_rollback(entry));
        }
        tokio::join!(Arc::clone(&self).follow_cluster(), self.watch_files());
    }

    async fn watch_files(self: Arc<Self>) {
        let mut state = self.state.clone();
        let mut last_updates = Arc::clone(&state.borrow_and_update().updates);
        let mut is_first = true;
        let mut warmed_at: Option<Instant> = None;
        let mut names = None;
        loop {
            let updates = Arc::clone(&state.borrow_and_update().updates);
            if is_first || !Arc::ptr_eq(&updates, &last_updates) {
                (last_updates, is_first) = (updates, false);
                let editor = Arc::clone(&self);
                let record = move || editor.record_external_changes(names.as_ref());
                names = tasks::spawn_blocking(record).await.unwrap_or_default();
                self.cluster.iter().for_each(ClusterState::on_local_change);
                if warmed_at.is_none_or(|it| it.elapsed() >= WARM_UP_INTERVAL) {
                    let editor = Arc::clone(&self);
                    let count = tasks::spawn_blocking(move || editor.warm_up_redactions()).await;
                    warmed_at = count.is_ok_and(|count| count > 0).then(Instant::now);
                }
            }
            if state.changed().await.is_err() {
                return;
            }
        }
    }

    /// Prepares the first preview of each large file, and returns their number.
    fn warm_up_redactions(&self) -> usize {
        let state = Arc::clone(&self.state.borrow());
        let Some((_, settings)) = editor_settings(&state.static_configuration) else { return 0 };
        let Ok(config_dir) = ConfigDir::new(&settings.folder) else { return 0 };
        let found = loaded_files(&state).filter_map(|LoadedFile { path, content }| {
            let text = content.text().filter(|it| RedactionCache::covers(content.file(), it))?;
            config_edit::check_editable(text, "").ok()?;
            self.redactions.find(&config_dir.relative_name(path)?, text)
        });
        found.take(RedactionCache::ENTRIES_MAX).count()
    }

    /// Returns the names of the loaded files, if they are known. `earlier` is the previous result.
    fn record_external_changes(
        &self,
        earlier: Option<&BTreeSet<String>>,
    ) -> Option<BTreeSet<String>> {
        let _guard = self.lock_changes();
        let state = Arc::clone(&self.state.borrow());
        let (_, settings) = editor_settings(&state.static_configuration)?;
        let config_dir = ConfigDir::new(&settings.folder).ok()?;
        // Before the provider has delivered, all files would look deleted.
        state.updates.iter().find(|update| *update.provider == *"file")?;
        let names: BTreeSet<String> = loaded_files(&state)
            .filter_map(|source| config_dir.relative_name(source.path))
            .collect();
        if let Some(earlier) = earlier {
            // It logs its errors.
            let _ = self.record_created_and_deleted(&config_dir, earlier, &names, settings);
        }
        for name in &names {
            let Ok(place) = config_dir.resolve_file(name) else { continue };
            if let Err(refused) = self.record_external_change(place, settings) {
                tracing::debug!(
                    reason = refused.reason,
                    file = name,
                    "failed to record an external edit in the history"
                );
            }
        }
        if earlier.is_none_or(|earlier| !earlier.is_subset(&names)) {
            // It logs its errors.
            let _ = self.history.drop_deleted_texts(&names, settings.history);
        }
        Some(names)
    }

    /// Records the files that have appeared or disappeared as one change, because a deployment may
    /// bring hundreds. Must run before the snapshots are updated.
    fn record_created_and_deleted(
        &self,
        config_dir: &ConfigDir,
        earlier: &BTreeSet<String>,
        names: &BTreeSet<String>,
        settings: &config::static_config::Editor,
    ) -> Result<(), super::EditorError> {
        let mut changes = Vec::new();
        for name in earlier.symmetric_difference(names) {
            let Ok(target) = config_dir.resolve_file(name) else { continue };
            let Ok(Ok(text)) = target.read().map(String::from_utf8) else { continue };
            let seen = self.history.load_snapshot(name)?;
            let (event, old) = match (seen, target.path.exists()) {
                // The editor updates the snapshot of a file that it creates or deletes.
                (Some((hash, old)), false) if hash != sha256_hex(b"") => ("deleted", old),
                (None, true) => ("created", None),
                // One that returns with other contents is recorded as changed.
                (Some((_, old)), true)
                    if old.as_ref() == Some(&text) && self.history.was_deleted(name) =>
                {
                    ("created", None)
                }
                _ => continue,
            };
            tracing::info!(file = name, "file {event} outside of the editor");
            if event == "created" {
                // It may be deleted again before the other snapshots are updated.
                self.history.save_snapshot(name, &sha256_hex(text.as_bytes()), &text)?;
            }
            let old_content = old.unwrap_or_default().into_bytes();
            changes.push((event, FileReplacement { target, old_content, new_content: text }));
        }
        let events = BTreeSet::from_iter(changes.iter().map(|(event, _)| *event));
        if events.is_empty() {
            return Ok(());
        }
        let summary = format!("{} outside of the editor", Vec::from_iter(events).join(" and "));
        let changes = Vec::from_iter(changes.into_iter().map(|(_, change)| change));
        let mut entry = self.history.new_entry(summary, &changes, &self.current_state())?;
        entry.has_whole_files = true;
        self.history.add(&entry, settings.history)
    }

    fn record_external_change(
        &self,
        target: EditableFile,
        settings: &config::static_config::Editor,
    ) -> Result<(), super::EditorError> {
        let bytes = target.read()?;
        // The provider's next update lacks this file, which is then recorded as deleted.
        if !target.path.exists() {
            return Ok(());
        }
        let current_hash = sha256_hex(&bytes);
        // An undo would write a recorded text back, so a file that is not UTF-8 has none.
        let new_content = String::from_utf8(bytes).ok();
        let seen = self.history.load_snapshot(&target.name)?;
        // A deleted file that returns unchanged needs its text again.
        let needs_text = new_content.as_deref().is_some_and(is_storable);
        let is_current = |(hash, text): &(String, Option<String>)| {
            *hash == current_hash && (text.is_some() || !needs_text)
        };
        if seen.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        let Some(new_content) = new_content else {
            return self.history.save_snapshot_without_text(&target.name, &current_hash);
        };
        self.history.save_snapshot(&target.name, &current_hash, &new_content)?;
        // There is no earlier version to compare with the first time a file is seen.
        let Some((_, Some(before))) = seen else { return Ok(()) };
        tracing::info!(file = target.name, "file changed outside of the editor");
        let change = FileReplacement { target, old_content: before.into_bytes(), new_content };
        let summary = "changed outside of the editor".to_owned();
        let mut entry = self.history.new_entry(summary, &[change], &self.current_state())?;
        entry.is_external = true;
        self.history.add(&entry, settings.history)
    }
}

/// Limits the work for generated files that change often.
const WARM_UP_INTERVAL: Duration = Duration::from_mins(10);
