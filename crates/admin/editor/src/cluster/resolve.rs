//! `/api/edit/sync`: lists what differs between control nodes, and applies an owner's choice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::static_config::Editor as Settings;
use config_edit::check_editable;
use edit_history::LostEdit;
use serde::Deserialize;
use serde_json::{Value, json};

use super::ClusterState;
use super::publish::DiscardedContents;
use super::status::describe_conflict;
use crate::active_files::loaded_files;
use crate::api_request::EditorRequest;
use crate::authorization::Principal;
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::error::EditorError;
use crate::records::await_writes;
use crate::{Author, Editor, accounts};

/// Chooses the version of files or users that all nodes get, or dismisses conflicts.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChoiceRequest {
    #[serde(default)]
    files: BTreeSet<String>,
    #[serde(default)]
    users: Vec<String>,
    /// The IDs of lost edits.
    #[serde(default)]
    dismiss: BTreeSet<String>,
    /// The node that has this version. For files, `None` is the latest edit.
    node: Option<String>,
}

impl Editor {
    /// Lists the files and users that differ.
    pub(crate) fn list_differences(&self, settings: &Settings) -> Value {
        let Some(cluster) = &self.cluster else {
            return json!({"node": null, "files": [], "users": []});
        };
        let own = (cluster.node_name().to_owned(), self.file_hashes(cluster, settings));
        let others = self.runtime.block_on(cluster.nodes.query_all("files/")).into_iter();
        let others =
            others.filter_map(|(node, it)| Some((node, serde_json::from_slice(&it.ok()?).ok()?)));
        let nodes: BTreeMap<String, BTreeMap<String, String>> = others.chain([own]).collect();
        let problems = cluster.file_problems();
        let head = cluster.repository.head().revision;
        let edited = &head.files;
        let empty = sha256_hex(b"");
        let view = |name: &String| {
            let hashes = nodes.iter().map(|(node, files)| (node, files.get(name)));
            let hashes: Vec<_> = hashes.collect();
            let problems = problems.iter().filter(|it| it.file == *name);
            let problems: Vec<_> = problems.map(|it| &it.message).collect();
            // The findings lag behind a change by hand.
            let edit = edited.get(name).filter(|state| !state.is_deployed());
            let lacks_edit = edit.is_some_and(|edit| *hashes[0].1.unwrap_or(&empty) != edit.hash);
            let differs = lacks_edit || hashes.windows(2).any(|pair| pair[0].1 != pair[1].1);
            let versions = hashes.iter().map(|(node, hash)| json!({"node": node, "hash": hash}));
            (differs || !problems.is_empty()).then(|| {
                json!({
                    "file": name,
                    "latestEdit": edited.get(name).map(|it| &it.hash),
                    "versions": versions.collect::<Value>(),
                    "problems": problems,
                })
            })
        };
        let names: BTreeSet<_> =
            nodes.values().flat_map(BTreeMap::keys).chain(edited.keys()).collect();
        let files: Value = names.into_iter().filter_map(view).collect();
        let lost = head.lost.iter().map(|LostEdit { edit, objects, .. }| {
            json!({"id": edit.id, "number": edit.number, "node": edit.node, "objects": objects})
        });
        let conflicts = cluster.repository.open_conflicts().into_iter().map(|conflict| {
            json!({
                "id": conflict.lost.edit.id,
                "file": conflict.lost.file,
                "message": describe_conflict(&conflict),
                "discardsAccessControl": conflict.discards_access_control,
            })
        });
        json!({
            "conflicts": conflicts.collect::<Value>(),
            "node": cluster.node_name(),
            "revision": head.id,
            "files": files,
            "lost": lost.collect::<Value>(),
            "users": self.accounts.list_differing_users(),
        })
    }

    /// Makes one node's version of some files or users that of all nodes.
    pub(crate) fn resolve_differences(
        self: &Arc<Self>,
        request: &EditorRequest,
        owner: &Principal,
        settings: &Settings,
    ) -> Result<Value, EditorError> {
        let ChoiceRequest { files, users, dismiss, node } = accounts::parse_body(request)?;
        let Some(cluster) = &self.cluster else {
            return Err(EditorError::bad_request("this node is not a control node of a cluster"));
        };
        let mut counts = [files.len(), users.len(), dismiss.len()];
        counts.sort_unstable();
        if !matches!(counts, [0, 0, 1..=CHOICES_MAX]) {
            let message =
                format!("a choice requires one of files, users and dismiss, {CHOICES_MAX} at most");
            return Err(EditorError::bad_request(message));
        }
        let conflicts = cluster.repository.open_conflicts();
        if !dismiss.is_empty() {
            let head = cluster.repository.head().revision;
            let is_open = |id: &str| conflicts.iter().any(|conflict| conflict.lost.edit.id == id);
            if let Some(unknown) = dismiss.iter().find(|id| !is_open(id) && !head.has_lost(id)) {
                return Err(EditorError::change_not_found(unknown));
            }
            self.dismiss_conflicts(cluster, dismiss.iter(), owner)?;
            return Ok(self.list_differences(settings));
        }
        if files.is_empty() {
            let node =
                node.ok_or_else(|| EditorError::bad_request("a choice of users requires node"))?;
            return self.accounts.resolve_user_conflicts(request, owner, &users, &node);
        }
        let config_dir = ConfigDir::new(&settings.folder)?;
        let committed = self.change_latest(|| {
            let (mut replacements, mut discarded) = (Vec::new(), DiscardedContents::new());
            for name in &files {
                let (replacement, hashes) =
                    self.fetch_chosen_version(cluster, &config_dir, name, node.as_deref())?;
                replacements.push(replacement);
                discarded.insert(name.clone(), hashes);
            }
            let author = Author {
                discarded_contents: Some(&discarded),
                ..Author::new(owner, request, None)
            };
            self.commit(replacements, &author, settings)
        })?;
        let response = self.finish_commit(committed, settings)?;
        let settled = conflicts.iter().filter(|conflict| {
            conflict.discards_access_control && files.contains(&conflict.lost.file)
        });
        self.dismiss_conflicts(cluster, settled.map(|conflict| &conflict.lost.edit.id), owner)?;
        Ok(response)
    }

    fn dismiss_conflicts<'a>(
        &self,
        cluster: &ClusterState,
        ids: impl Iterator<Item = &'a String>,
        owner: &Principal,
    ) -> Result<(), EditorError> {
        let dismiss = |id: &String| {
            tracing::info!(id, who = owner.name, "dismissed the conflict of a lost edit");
            cluster.repository.dismiss_conflict(id)
        };
        let result = self.runtime.block_on(await_writes(ids.map(dismiss).collect()));
        // The next list of differences must not have them.
        let _guard = self.lock_changes();
        self.apply_remote_edits();
        result
    }

    /// Returns the hashes of this node's active and edited files that exist.
    pub(super) fn file_hashes(
        &self,
        cluster: &ClusterState,
        settings: &Settings,
    ) -> BTreeMap<String, String> {
        let Ok(config_dir) = ConfigDir::new(&settings.folder) else { return BTreeMap::new() };
        let state = Arc::clone(&self.state.borrow());
        let active =
            loaded_files(&state).filter_map(|source| config_dir.relative_name(source.path));
        let with_hash = |name: String| {
            let bytes = config_dir.resolve_file(&name).ok()?.read().ok()?;
            (!bytes.is_empty()).then(|| (name, sha256_hex(&bytes)))
        };
        active
            .chain(cluster.repository.head().revision.files.keys().cloned())
            .filter_map(with_hash)
            .collect()
    }

    /// Returns the chosen contents of a file, and the hashes that it has on the other nodes.
    fn fetch_chosen_version(
        &self,
        cluster: &ClusterState,
        config_dir: &ConfigDir,
        name: &str,
        node: Option<&str>,
    ) -> Result<(FileReplacement, Vec<String>), EditorError> {
        let target = config_dir.resolve_file(name)?;
        let old_content = target.read()?;
        let others = self.query_file(cluster, name).into_iter();
        let others: BTreeMap<_, _> =
            others.filter_map(|(node, it)| Some((node, it.ok()?))).collect();
        let chosen = match node {
            Some(node) if node == cluster.node_name() => Some(old_content.clone()),
            Some(node) => others.get(node).map(|bytes| bytes.to_vec()),
            None => {
                let latest = cluster.repository.head().revision.files.get(name).cloned();
                latest.and_then(|it| cluster.repository.text(&it.hash)).map(String::into_bytes)
            }
        };
        let chosen = chosen.ok_or_else(|| {
            EditorError::bad_request(match node {
                Some(node) => format!("failed to get {name:?} from node {node:?}"),
                None => format!("the cluster has no edit of {name:?}: specify node"),
            })
        })?;
        let new_content = String::from_utf8(chosen)
            .map_err(|_| EditorError::not_editable("syntax", name, "the file is not UTF-8 text"))?;
        check_editable(&new_content, name)
            .map_err(|declined| EditorError::from_edit_error(declined, name))?;
        Ok((
            FileReplacement { target, old_content, new_content },
            others.values().map(|it| sha256_hex(it)).collect(),
        ))
    }
}

const CHOICES_MAX: usize = 100;
