//! The directory entries to watch in order to detect changes of a path.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};

use config::parse::FileFormat;
use notify::event::{AccessKind, CreateKind, ModifyKind, RemoveKind};
use notify::{Event, EventKind};

/// The directory entries of interest. Events for other entries are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedDirEntries(BTreeMap<PathBuf, Names>);

/// The entries of interest in one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Names {
    exact: BTreeSet<OsString>,
    /// Whether all configuration files and subdirectories are of interest too.
    includes_config_files: bool,
}

impl WatchedDirEntries {
    /// Returns the entries that `path` depends on: its own, those of all symlinks leading to it,
    /// and the path itself if it is a directory. For a missing path, the first missing entry.
    pub fn for_path(path: &Path) -> Self {
        let mut entries = Self::default();
        let Ok(absolute) = std::path::absolute(path) else { return entries };
        let mut current = PathBuf::new();
        let mut rest = segments(&absolute);
        let mut links = 0;
        while let Some(segment) = rest.pop_front() {
            if segment == ".." {
                current.pop();
                continue;
            }
            let next = current.join(&segment);
            match next.symlink_metadata() {
                Ok(metadata) if metadata.is_symlink() && links < SYMLINKS_MAX => {
                    links += 1;
                    entries.add(&current, segment);
                    let Ok(leads_to) = next.read_link() else { return entries };
                    if leads_to.is_absolute() {
                        current = PathBuf::new();
                    }
                    let mut segments = segments(&leads_to);
                    segments.append(&mut rest);
                    rest = segments;
                }
                Ok(_) => {
                    if rest.is_empty() {
                        entries.add(&current, segment);
                    }
                    current = next;
                }
                Err(_) => {
                    entries.add(&current, segment);
                    return entries;
                }
            }
        }
        if current.is_dir() {
            entries.0.entry(current).or_default();
        }
        entries
    }

    /// Adds all configuration files and subdirectories of a directory.
    pub fn add_config_directory(&mut self, directory: &Path) {
        self.0.entry(directory.to_owned()).or_default().includes_config_files = true;
    }

    /// Merges another set into this one.
    pub fn extend(&mut self, others: Self) {
        for (directory, names) in others.0 {
            let known = self.0.entry(directory).or_default();
            known.exact.extend(names.exact);
            known.includes_config_files |= names.includes_config_files;
        }
    }

    /// Canonicalizes the directory paths.
    pub(super) fn canonicalize(self) -> Self {
        let mut resolved = Self::default();
        for (directory, names) in self.0 {
            let directory = directory.canonicalize().unwrap_or(directory);
            resolved.extend(Self([(directory, names)].into()));
        }
        resolved
    }

    /// Returns `true` if this set is a superset of `others`.
    pub(super) fn is_superset(&self, others: &Self) -> bool {
        others.0.iter().all(|(directory, names)| {
            self.0.get(directory).is_some_and(|known| {
                known.exact.is_superset(&names.exact)
                    && known.includes_config_files >= names.includes_config_files
            })
        })
    }

    pub(super) fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        self.0.keys()
    }

    /// Returns the individually mounted files, as in containers. Their directory reports no events
    /// for them.
    pub(super) fn mounted_files(&self) -> impl Iterator<Item = PathBuf> {
        let files = self
            .0
            .iter()
            .flat_map(|(directory, names)| names.exact.iter().map(|name| directory.join(name)));
        files.filter(|file| system::is_mount_point(file) && !file.is_dir())
    }

    /// Returns `true` if an event affects one of the entries.
    pub(super) fn matches_event(&self, event: &Event) -> bool {
        // An event without a path means that events were lost.
        event.paths.is_empty() || event.paths.iter().any(|path| self.matches_path(path, event.kind))
    }

    fn matches_path(&self, path: &Path, kind: EventKind) -> bool {
        // The event is for a watched directory itself.
        if self.0.contains_key(path) {
            return true;
        }
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else { return false };
        self.0.get(directory).is_some_and(|names| {
            names.exact.contains(name)
                || names.includes_config_files && (!is_file_event(kind) || is_config_file(name))
        })
    }

    fn add(&mut self, directory: &Path, name: OsString) {
        if !directory.as_os_str().is_empty() {
            self.0.entry(directory.to_owned()).or_default().exact.insert(name);
        }
    }
}

fn segments(path: &Path) -> VecDeque<OsString> {
    let components = path.components().filter(|component| *component != Component::CurDir);
    components.map(|component| component.as_os_str().to_owned()).collect()
}

/// Returns `true` if an event can only concern a file. A rename may also concern a directory.
fn is_file_event(kind: EventKind) -> bool {
    matches!(
        kind,
        EventKind::Access(AccessKind::Close(_))
            | EventKind::Create(CreateKind::File)
            | EventKind::Modify(ModifyKind::Data(_))
            | EventKind::Remove(RemoveKind::File)
    )
}

fn is_config_file(name: &OsStr) -> bool {
    name.to_str().is_none_or(|name| FileFormat::from_file_name(name).is_some())
}

/// Linux's limit on symlinks in a path.
const SYMLINKS_MAX: usize = 40;

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use notify::event::{AccessMode, RenameMode};

    use super::*;
    use testkit::temp_dir::TempDir;

    /// Asserts the entries for a path, relative to the directory.
    fn assert_entries(folder: &TempDir, path: &str, expected: &[(&str, &[&str])]) {
        let expected = expected.iter().map(|(directory, names)| {
            let directory: PathBuf = folder.0.join(directory).components().collect();
            let exact = names.iter().map(OsString::from).collect();
            (directory, Names { exact, includes_config_files: false })
        });
        assert_eq!(
            WatchedDirEntries::for_path(&folder.0.join(path)),
            WatchedDirEntries(expected.collect()),
            "{path}"
        );
    }

    #[test]
    fn a_file_is_watched_through_its_directory() {
        let folder = TempDir::create("files").expect("a folder");
        fs::write(folder.0.join("a.yml"), "").expect("a written file");
        assert_entries(&folder, "a.yml", &[("", &["a.yml"])]);
        assert_entries(&folder, "missing/deeper/a.yml", &[("", &["missing"])]);
    }

    #[test]
    fn every_symlink_in_the_path_is_watched() {
        let folder = TempDir::create("files").expect("a folder");
        fs::create_dir(folder.0.join("v1")).expect("a new directory");
        fs::write(folder.0.join("v1/a.yml"), "").expect("a written file");
        symlink("v1", folder.0.join("current")).expect("a new link");
        fs::create_dir(folder.0.join("mount")).expect("a new directory");
        symlink("../current/a.yml", folder.0.join("mount/a.yml")).expect("a new link");
        let expected: [(&str, &[&str]); 3] =
            [("mount", &["a.yml"]), ("", &["current"]), ("v1", &["a.yml"])];
        assert_entries(&folder, "mount/a.yml", &expected);
    }

    #[test]
    fn collecting_watch_paths_of_a_symlink_loop_lists_each_link_once() {
        let folder = TempDir::create("files").expect("a folder");
        symlink("b", folder.0.join("a")).expect("a new link");
        symlink("a", folder.0.join("b")).expect("a new link");
        assert_entries(&folder, "a", &[("", &["a", "b"])]);
    }

    #[test]
    fn events_match_only_watched_entries() {
        let mut entries = WatchedDirEntries(BTreeMap::new());
        entries.add(Path::new("/tls"), "web.pem".into());
        entries.add_config_directory(Path::new("/dynamic"));
        let written = EventKind::Access(AccessKind::Close(AccessMode::Write));
        let renamed = EventKind::Modify(ModifyKind::Name(RenameMode::To));
        let concern =
            |kind, path: &str| entries.matches_event(&Event::new(kind).add_path(path.into()));
        assert!(concern(written, "/tls/web.pem"));
        assert!(!concern(written, "/tls/web.log"));
        assert!(!concern(renamed, "/tls/web.old"));
        assert!(concern(written, "/dynamic/a.yml"));
        assert!(!concern(written, "/dynamic/access.log"));
        assert!(concern(renamed, "/dynamic/more"), "it may be a directory");
        assert!(concern(EventKind::Remove(RemoveKind::Folder), "/dynamic"));
        assert!(!concern(written, "/elsewhere/a.yml"));
        assert!(entries.matches_event(&Event::new(EventKind::Other)), "events were lost");
    }
}
