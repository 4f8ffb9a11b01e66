//! `/api/edit/sync`: lists what differs between control nodes, and applies an owner's choice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::static_config::Editor as Settings;
use config_edit::check_editable;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use revisions::LostEdit;
use serde::Deserialize;
use serde_json::{Value, json};

use super::ClusterState;
use super::publish::DiscardedContents;
use crate::active_files::loaded_files;
use crate::api_request::EditorRequest;
use crate::authorization::Principal;
use crate::config_dir::{ConfigDir, FileReplacement, sha256_hex};
use crate::error::EditorError;
use crate::{Author, Editor, accounts};

/// Chooses the version of files or users that all nodes get.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChoiceRequest {
    #[serde(default)]
    files: BTreeSet<String>,
    #[serde(default)]
    users: Vec<String>,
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
        let view = |name: &String| {
            let hashes = nodes.iter().map(|(node, files)| (node, files.get(name)));
            let hashes: Vec<_> = hashes.collect();
            let problems = problems.iter().filter(|it| it.file == *name);
            let problems: Vec<_> = problems.map(|it| &it.message).collect();
            let differs = hashes.windows(2).any(|pair| pair[0].1 != pair[1].1);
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
        json!({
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
        let ChoiceRequest { files, users, node } = accounts::parse_body(request)?;
        let Some(cluster) = &self.cluster else {
            return Err(EditorError::bad_request("this node is not a control node of a cluster"));
        };
        if files.is_empty() == users.is_empty() || files.len() + users.len() > CHOICES_MAX {
            let message = format!("a choice requires either files or users, {CHOICES_MAX} at most");
            return Err(EditorError::bad_request(message));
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
        self.finish_commit(committed, settings)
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
        let path = format!("files/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
        let others = self.runtime.block_on(cluster.nodes.query_all(&path)).into_iter();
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
