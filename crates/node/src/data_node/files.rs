//! The files that middlewares read on a data node: its own, or copies of a control node's.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::{Cluster, version_of};
use config::dynamic::Middleware;
use control::RemoteConfiguration;

use super::PARTIAL;

/// Files that control nodes have, each under the same name for as long as a configuration names it: middlewares follow
/// them here as they do there.
pub(super) struct Files {
    folder: PathBuf,
    /// Versions, by the names here.
    versions: Mutex<HashMap<PathBuf, String>>,
}

impl Files {
    pub(super) fn new(folder: PathBuf) -> Self {
        Self { folder, versions: Mutex::default() }
    }

    /// Where a file is here. Its end tells what is in it.
    fn path(&self, name: &str) -> PathBuf {
        let end = Path::new(name).extension().and_then(|end| end.to_str()).unwrap_or_default();
        let end = end.chars().filter(char::is_ascii_alphanumeric).take(8).collect::<String>();
        self.folder.join(format!("{}.{end}", version_of(name.as_bytes())))
    }

    /// Gets what a configuration names and has changed. Gives the names of those that do not come.
    pub(super) async fn fetch(
        &self,
        cluster: &Cluster,
        named: &BTreeMap<String, String>,
    ) -> Vec<String> {
        let mut missing = Vec::new();
        for (name, version) in named.clone() {
            let path = self.path(&name);
            if self.version(&path).as_ref() == Some(&version) {
                continue;
            }
            let written = match cluster.file(&version).await {
                Some(content) => self.write(&path, &content),
                None => Err(io::Error::other("no control node has it now")),
            };
            match written {
                Ok(()) => _ = self.known().insert(path, version),
                Err(error) => {
                    tracing::debug!(%error, "the file {name} of a control node does not come");
                    missing.push(name);
                }
            }
        }
        missing
    }

    /// Looks for the copies of these files, and for this node's own.
    pub(super) fn locate(&self, named: &BTreeMap<String, String>) -> Locations {
        let copies = named.keys().map(|name| (name.clone(), self.path(name)));
        let copies: BTreeMap<_, _> = copies.filter(|(_, copy)| copy.exists()).collect();
        let mut without_own = copies.clone();
        without_own.retain(|name, _| !Path::new(name).exists());
        Locations { copies, without_own }
    }

    /// Returns `true` if there is a copy of each of these files.
    pub(super) fn has_all(&self, named: &BTreeMap<String, String>) -> bool {
        named.keys().all(|name| self.path(name).exists())
    }

    fn known(&self) -> MutexGuard<'_, HashMap<PathBuf, String>> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The version of what is here.
    fn version(&self, path: &Path) -> Option<String> {
        if let Some(known) = self.known().get(path) {
            return Some(known.clone());
        }
        let version = version_of(&fs::read(path).ok()?);
        self.known().insert(path.to_owned(), version.clone());
        Some(version)
    }

    fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let partial = self.folder.join(PARTIAL);
        write_private(&partial, &[content])?;
        fs::rename(partial, path)
    }

    /// Removes what no configuration names any more.
    pub(super) fn forget_others(&self, named: &BTreeMap<String, String>) {
        let named: Vec<PathBuf> = named.keys().map(|name| self.path(name)).collect();
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if !named.contains(&path) {
                self.known().remove(&path);
                let _ = fs::remove_file(path);
            }
        }
    }
}

/// Writes a file that only this user can read, in a folder of that kind.
pub(super) fn write_private(path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    parts.iter().try_for_each(|part| file.write_all(part))?;
    file.sync_all()
}

/// Where the files that came with a configuration are, by what the settings call them.
#[derive(Default, PartialEq)]
pub(super) struct Locations {
    /// The copies that have arrived. Without one, the node's own file or variable is used.
    copies: BTreeMap<String, PathBuf>,
    /// Those of them for which this node has no file of its own.
    without_own: BTreeMap<String, PathBuf>,
}

impl Locations {
    /// Lets middlewares read the copies. A file of this node takes precedence: it may have the key
    /// of this node, or a list that a local program maintains.
    pub(super) fn apply(&self, provider: &mut RemoteConfiguration) {
        for middleware in provider.configuration.http.middlewares.values_mut() {
            self.add_deny_lists(middleware);
        }
        // These kinds have always read the control node's files.
        provider.use_files(|middleware| match middleware.kind() {
            "waf" | "browserCheck" => &self.copies,
            _ => &self.without_own,
        });
    }

    /// The files of which both nodes have one, with different contents.
    pub(super) fn conflicts(&self) -> impl Iterator<Item = &str> {
        let both = self.copies.iter().filter(|(name, _)| !self.without_own.contains_key(*name));
        let differs = |name, copy| fs::read(name).is_ok_and(|own| Some(own) != fs::read(copy).ok());
        both.filter(move |(name, copy)| differs(*name, *copy)).map(|(name, _)| name.as_str())
    }

    /// A deny list of this node adds to that of the control node.
    fn add_deny_lists(&self, middleware: &mut Arc<Middleware>) {
        let Some(settings) = &middleware.fail2ban else { return };
        let names = settings.denylist.files.iter().map(|name| name.as_str());
        let own = names.filter(|name| !self.without_own.contains_key(*name));
        let copies: Vec<_> = own.filter_map(|name| self.copies.get(name)).collect();
        if let Some(settings) = &mut Arc::make_mut(middleware).fail2ban {
            let copies = copies.into_iter().map(|copy| copy.to_string_lossy().into_owned().into());
            Arc::make_mut(settings).denylist.files.extend(copies);
        }
    }
}
