//! Replaces the state of a stopped node.
//!
//! The files may be on several file systems, so no rename can switch them all. Instead, a marker
//! keeps the node from starting until a restore has run to its end.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use acme::safe_write;
use anyhow::{Context, Result, ensure};

use crate::archive::{self, FileContent, Manifest};
use crate::changed_files::ChangedFiles;
use crate::data_dir_lock::{DataDirLock, incomplete_marker};
use crate::editor_files::{EditorListing, is_optional};
use crate::files::{self, PathContext};
use crate::layout::{Listing, NodeLayout};
use crate::owner::FileOwner;
use crate::{journal, snapshot};

/// The result of a restore.
#[derive(Debug)]
pub struct RestoreReport {
    pub file_count: usize,
    /// When the backup was taken, in Unix seconds.
    pub created: u64,
    /// The name or ID of the files' owner.
    pub user: String,
    /// A backup of the replaced state.
    pub replaced: PathBuf,
    /// Sentences about served files that the backup lacks, and that were kept. In a cluster, also
    /// about those that were replaced.
    pub warnings: Vec<String>,
}

/// Replaces a node's state by a backup, except that logouts stay. `owner` overrides the user that
/// the files are given to.
///
/// # Errors
/// Changes nothing if the backup is invalid or does not fit the layout, or if the node runs.
pub fn restore(
    layout: &NodeLayout,
    backup: &[u8],
    owner: Option<FileOwner>,
) -> Result<RestoreReport> {
    let plan = RestorePlan::new(layout, backup, owner)?;
    files::create_directory(&layout.data_dir, plan.owner)?;
    let _lock = DataDirLock::exclusive(&layout.data_dir)?;
    let mut obsolete = plan.list_obsolete_data()?;
    let (extra, mut kept) = plan.list_extra_editor_files()?;
    plan.paths()
        .chain(&obsolete)
        .chain(extra.values())
        .try_for_each(|path| plan.check_writable(path))?;
    let marker = files::resolve(&incomplete_marker(&layout.data_dir))?;
    let replaced = plan.save_replaced_state(&marker)?;
    let saved = list_saved(&replaced, &extra);
    kept.extend(extra.into_values().filter(|path| !saved.contains(path)));
    obsolete.extend(saved);
    let warnings = plan
        .apply(backup, &obsolete)
        .and_then(|()| plan.record_changed_files(backup, &replaced))
        .and_then(|warnings| files::remove(&marker).map(|()| warnings))
        .context("the restore is incomplete; fix the cause and run it again")?;
    let describe =
        |path: &PathBuf| format!("{} is not in the backup, and was kept", files::escape(path));
    Ok(RestoreReport {
        file_count: plan.targets.len(),
        created: plan.manifest.created,
        user: plan.owner.user_name().unwrap_or_else(|| plan.owner.uid.to_string()),
        replaced,
        warnings: kept.iter().map(describe).chain(warnings).collect(),
    })
}

/// Returns those of the editor's files that a backup has as they are now. The backup of an
/// interrupted restore may be older than they are, or gone.
fn list_saved(backup: &Path, editor_files: &Listing) -> Vec<PathBuf> {
    let mut saved = Vec::new();
    let Ok(Some(backup)) = files::read(backup) else { return saved };
    let result = archive::read(&backup.bytes, |name, content| {
        if let Some(path) = name.strip_prefix("files/").and_then(|name| editor_files.get(name))
            && files::read(path)?.is_some_and(|current| current.bytes == content.bytes)
        {
            saved.push(path.clone());
        }
        Ok(())
    });
    result.map(|_| saved).unwrap_or_default()
}

/// A verified backup, mapped to this machine.
struct RestorePlan<'a> {
    layout: &'a NodeLayout,
    manifest: Manifest,
    /// The paths for each name in the backup.
    targets: BTreeMap<String, Vec<PathBuf>>,
    /// The editor's files that need no change. They may be read-only.
    unchanged: BTreeSet<PathBuf>,
    owner: FileOwner,
}

impl<'a> RestorePlan<'a> {
    fn new(layout: &'a NodeLayout, backup: &[u8], owner: Option<FileOwner>) -> Result<Self> {
        let mut entries = Vec::new();
        let manifest = archive::read(backup, |name, content| {
            let text = name.starts_with("files/").then_some(content.bytes);
            entries.push((name, text));
            Ok(())
        })?;
        ensure!(
            manifest.is_data_node == layout.is_data_node,
            "the backup is of a node with another cluster.role"
        );
        let (mut targets, mut unchanged) = (BTreeMap::new(), BTreeSet::new());
        let owner = choose_owner(layout, &manifest, owner)?;
        let mut seen = BTreeSet::new();
        for (name, text) in entries {
            let paths = layout.locate(&name, &manifest)?;
            for path in &paths {
                let shown = path.display();
                ensure!(path.is_file() || !path.exists(), "{shown} is not a regular file");
                // The editor's directory may be inside a directory of `dataDir`.
                let is_new = seen.insert((path.clone(), text.is_some()));
                ensure!(is_new, "the backup has several files for {shown}");
                let is_foreign = path.starts_with(&layout.data_dir)
                    && FileOwner::of_nearest(path).uid != owner.uid;
                if text.is_some() && !is_foreign && files::read(path)?.map(|it| it.bytes) == text {
                    unchanged.insert(path.clone());
                }
            }
            targets.insert(name, paths);
        }
        for name in targets.keys() {
            let mut parents = name.match_indices('/').map(|(end, _)| &name[..end]);
            ensure!(!parents.any(|it| targets.contains_key(it)), "invalid path {name:?}");
        }

        Ok(Self { layout, manifest, targets, unchanged, owner })
    }

    fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.targets.values().flatten()
    }

    /// Lists the state that the backup lacks. Certificates stay, because CAs limit new orders.
    fn list_obsolete_data(&self) -> Result<BTreeSet<PathBuf>> {
        let mut all = BTreeSet::from_iter(self.layout.list_data(|_| true)?.into_values());
        self.paths().for_each(|path| _ = all.remove(path));
        Ok(all)
    }

    /// Lists the editor's files that the backup lacks: those that are newer than it, and those
    /// that it may have omitted.
    fn list_extra_editor_files(&self) -> Result<(Listing, BTreeSet<PathBuf>)> {
        if !self.manifest.has_editor {
            return Ok(Default::default());
        }
        let EditorListing { mut files, omitted, .. } = self.layout.list_editor_files()?;
        files.retain(|name, _| !self.targets.contains_key(&format!("files/{name}")));
        let (newer, unknown): (Listing, Listing) = files
            .into_iter()
            .partition(|(name, _)| self.manifest.is_complete || !is_optional(Path::new(name)));
        let omitted = omitted.into_iter().map(|(path, _)| path);
        Ok((newer, unknown.into_values().chain(omitted).collect()))
    }

    fn is_acme_json(&self, path: &Path) -> bool {
        self.layout.storages.iter().any(|it| it.path == path)
    }

    fn check_writable(&self, path: &Path) -> Result<()> {
        if self.is_acme_json(path) && path.exists() {
            return File::options().write(true).open(path).map(drop).at(path);
        }
        let directory = files::parent(path);
        ensure!(
            self.unchanged.contains(path) || system::can_create_files_in(directory),
            "{} is not a writable directory",
            directory.display()
        );
        Ok(())
    }

    /// Takes a backup and sets the marker, unless an interrupted restore has done so.
    fn save_replaced_state(&self, marker: &Path) -> Result<PathBuf> {
        if let Some(name) = files::read(marker)? {
            return Ok(marker.with_file_name(&*String::from_utf8_lossy(&name.bytes)));
        }
        self.adopt_empty_directories()?;
        files::create_directory(files::parent(marker), self.owner)?;
        let time = util::rfc3339::format(util::unix_seconds(SystemTime::now()).cast_signed());
        let time = time.replace([':', '-'], "");
        let name = format!("before-{time}-{:08x}.tar.gz", fastrand::u32(..));
        let path = marker.with_file_name(&name);
        let save = |file: &File| {
            self.owner.assign(file)?;
            snapshot::write_archive(self.layout, file)
        };
        files::replace(&path, save).context("failed to save the current state")?;
        self.write(marker, &FileContent::private(name.into()))?;
        Ok(path)
    }

    /// Gives the service `dataDir`, and the empty directories that root has prepared for it.
    fn adopt_empty_directories(&self) -> Result<()> {
        let NodeLayout { data_dir, storages, editor, .. } = self.layout;
        let storages = storages.iter().filter(|it| it.is_directory).map(|it| &it.path);
        for directory in storages.chain(editor.iter().map(|it| &it.directory)) {
            if directory.is_dir() && is_unused(directory) {
                self.owner.assign_path(directory)?;
            }
        }
        self.owner.assign_path(data_dir)
    }

    fn apply(&self, backup: &[u8], obsolete: &BTreeSet<PathBuf>) -> Result<()> {
        let permanent = FileContent::private(journal::read_permanent_records(self.layout)?);
        if !permanent.bytes.is_empty() {
            let name = format!("data/{}", journal::new_segment_name());
            for path in self.layout.locate(&name, &self.manifest)? {
                self.write(&path, &permanent)?;
            }
        }
        obsolete.iter().try_for_each(|path| files::remove(path))?;
        archive::read(backup, |name, mut content| {
            if !name.starts_with("files/") {
                content = FileContent::private(content.bytes);
            }
            if name == "data/membership.json" && !self.layout.is_data_node {
                content.bytes = NEW_MEMBER.into();
            }
            let paths = self.targets.get(&name).into_iter().flatten();
            let mut changed = paths.filter(|it| !self.unchanged.contains(*it));
            changed.try_for_each(|path| self.write(path, &content))
        })?;
        Ok(())
    }

    /// Tells a control node which of its files have changed, and returns the warnings about them.
    fn record_changed_files(&self, backup: &[u8], replaced: &Path) -> Result<Vec<String>> {
        let Some(editor) = self.layout.editor.as_ref().filter(|_| self.layout.is_clustered) else {
            return Ok(Vec::new());
        };
        let changed = ChangedFiles::find(&editor.directory, backup, replaced)?;
        self.write(&replaced.with_file_name("changed-files.json"), &changed.to_object())?;
        Ok(changed.warnings(&editor.directory))
    }

    fn write(&self, path: &Path, content: &FileContent) -> Result<()> {
        if self.is_acme_json(path) {
            files::remove(&safe_write::staging_path(path))?;
            if path.exists() {
                return files::overwrite(path, content, self.owner);
            }
        }
        files::write(path, content, self.owner)?;
        let mut own = path.ancestors().take_while(|it| it.starts_with(&self.layout.data_dir));
        own.try_for_each(|directory| self.owner.assign_path(directory))
    }
}

/// Returns the user that the node runs as.
fn choose_owner(
    layout: &NodeLayout,
    manifest: &Manifest,
    requested: Option<FileOwner>,
) -> Result<FileOwner> {
    let (uid, gid) = system::effective_uid_gid();
    let present = FileOwner::of_nearest(&layout.data_dir);
    if uid != 0 {
        ensure!(requested.is_none_or(|it| it.uid == uid), "only root can choose an owner");
        return Ok(FileOwner { uid, gid });
    }
    match (requested, &manifest.user) {
        (Some(owner), _) => Ok(owner),
        _ if present.uid != 0 || !layout.list_data(|_| true)?.is_empty() => Ok(present),
        (None, Some(name)) => name.parse().context("pass --owner with the node's user"),
        (None, None) => Ok(manifest.owner),
    }
}

fn is_unused(directory: &Path) -> bool {
    files::read_dir(directory).is_ok_and(|all| all.iter().all(|(name, _)| name == "lost+found"))
}

/// A restored control node joins like an empty one: with a new ID, and after reading the store.
const NEW_MEMBER: &str = r#"{"format": 1, "version": 1, "value": {"needsSync": true}}"#;
