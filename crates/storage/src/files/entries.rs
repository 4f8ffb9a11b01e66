//! Where something happens when what one looks at changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};

use config::parse::Format;
use notify::event::{AccessKind, CreateKind, ModifyKind, RemoveKind};
use notify::{Event, EventKind};

/// Entries of directories that matter: of all that happens in a directory, the rest is not looked at.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries(BTreeMap<PathBuf, Names>);

/// Which entries of one directory matter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Names {
    these: BTreeSet<OsString>,
    /// Besides, all that can be configuration, or a directory with some.
    has_configuration: bool,
}

impl Entries {
    /// What `path` depends on: its entry in its directory, those of all symbolic links on the way, and
    /// the directory that it is. For a path that does not exist, the first entry that is missing.
    pub fn of(path: &Path) -> Self {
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
                Ok(metadata) if metadata.is_symlink() && links < LINKS_MAX => {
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

    /// Adds all files of a directory that can be configuration, and the directories in it.
    pub fn add_configuration(&mut self, directory: &Path) {
        self.0.entry(directory.to_owned()).or_default().has_configuration = true;
    }

    /// Adds others.
    pub fn extend(&mut self, others: Self) {
        for (directory, names) in others.0 {
            let known = self.0.entry(directory).or_default();
            known.these.extend(names.these);
            known.has_configuration |= names.has_configuration;
        }
    }

    /// The same under the one name that the system has for each directory.
    pub(super) fn resolved(self) -> Self {
        let mut resolved = Self::default();
        for (directory, names) in self.0 {
            let directory = directory.canonicalize().unwrap_or(directory);
            resolved.extend(Self([(directory, names)].into()));
        }
        resolved
    }

    /// Tells whether all of the others are among these.
    pub(super) fn include(&self, others: &Self) -> bool {
        others.0.iter().all(|(directory, names)| {
            self.0.get(directory).is_some_and(|known| {
                known.these.is_superset(&names.these)
                    && known.has_configuration >= names.has_configuration
            })
        })
    }

    pub(super) fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        self.0.keys()
    }

    /// Files that are mounted one by one, as in containers. Their directory does not tell of their changes.
    pub(super) fn mounted_files(&self) -> impl Iterator<Item = PathBuf> {
        let files = self
            .0
            .iter()
            .flat_map(|(directory, names)| names.these.iter().map(|name| directory.join(name)));
        files.filter(|file| system::is_mounted(file) && !file.is_dir())
    }

    /// Tells whether an event happened to one of them.
    pub(super) fn concern(&self, event: &Event) -> bool {
        // Without a path: events were lost.
        event.paths.is_empty() || event.paths.iter().any(|path| self.concern_path(path, event.kind))
    }

    fn concern_path(&self, path: &Path, kind: EventKind) -> bool {
        // A directory itself.
        if self.0.contains_key(path) {
            return true;
        }
        let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else { return false };
        self.0.get(directory).is_some_and(|names| {
            names.these.contains(name)
                || names.has_configuration && (!is_of_file(kind) || is_configuration(name))
        })
    }

    fn add(&mut self, directory: &Path, name: OsString) {
        if !directory.as_os_str().is_empty() {
            self.0.entry(directory.to_owned()).or_default().these.insert(name);
        }
    }
}

fn segments(path: &Path) -> VecDeque<OsString> {
    let components = path.components().filter(|component| *component != Component::CurDir);
    components.map(|component| component.as_os_str().to_owned()).collect()
}

/// Tells whether an event can only be one of a file. Of a new name it is not known whose it is.
fn is_of_file(kind: EventKind) -> bool {
    matches!(
        kind,
        EventKind::Access(AccessKind::Close(_))
            | EventKind::Create(CreateKind::File)
            | EventKind::Modify(ModifyKind::Data(_))
            | EventKind::Remove(RemoveKind::File)
    )
}

fn is_configuration(name: &OsStr) -> bool {
    name.to_str().is_none_or(|name| Format::of_file(name).is_some())
}

/// As Linux has it.
const LINKS_MAX: usize = 40;

#[cfg(all(test, unix))]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use notify::event::{AccessMode, RenameMode};

    use super::*;
    use testkit::directory::Directory;

    /// Expects these entries, relative to the folder, for a path.
    fn check(folder: &Directory, path: &str, expected: &[(&str, &[&str])]) {
        let expected = expected.iter().map(|(directory, names)| {
            let directory: PathBuf = folder.0.join(directory).components().collect();
            let these = names.iter().map(OsString::from).collect();
            (directory, Names { these, has_configuration: false })
        });
        assert_eq!(Entries::of(&folder.0.join(path)), Entries(expected.collect()), "{path}");
    }

    #[test]
    fn a_file_is_watched_through_its_directory() {
        let folder = Directory::create("files").expect("a folder");
        fs::write(folder.0.join("a.yml"), "").expect("a written file");
        check(&folder, "a.yml", &[("", &["a.yml"])]);
        check(&folder, "missing/deeper/a.yml", &[("", &["missing"])]);
    }

    #[test]
    fn every_link_on_the_way_counts() {
        let folder = Directory::create("files").expect("a folder");
        fs::create_dir(folder.0.join("v1")).expect("a new directory");
        fs::write(folder.0.join("v1/a.yml"), "").expect("a written file");
        symlink("v1", folder.0.join("current")).expect("a new link");
        fs::create_dir(folder.0.join("mount")).expect("a new directory");
        symlink("../current/a.yml", folder.0.join("mount/a.yml")).expect("a new link");
        let expected: [(&str, &[&str]); 3] =
            [("mount", &["a.yml"]), ("", &["current"]), ("v1", &["a.yml"])];
        check(&folder, "mount/a.yml", &expected);
    }

    #[test]
    fn links_in_a_circle_end() {
        let folder = Directory::create("files").expect("a folder");
        symlink("b", folder.0.join("a")).expect("a new link");
        symlink("a", folder.0.join("b")).expect("a new link");
        check(&folder, "a", &[("", &["a", "b"])]);
    }

    #[test]
    fn only_what_is_looked_at_concerns() {
        let mut entries = Entries(BTreeMap::new());
        entries.add(Path::new("/tls"), "web.pem".into());
        entries.add_configuration(Path::new("/dynamic"));
        let written = EventKind::Access(AccessKind::Close(AccessMode::Write));
        let renamed = EventKind::Modify(ModifyKind::Name(RenameMode::To));
        let concern = |kind, path: &str| entries.concern(&Event::new(kind).add_path(path.into()));
        assert!(concern(written, "/tls/web.pem"));
        assert!(!concern(written, "/tls/web.log"));
        assert!(!concern(renamed, "/tls/web.old"));
        assert!(concern(written, "/dynamic/a.yml"));
        assert!(!concern(written, "/dynamic/access.log"));
        assert!(concern(renamed, "/dynamic/more"), "it may be a directory");
        assert!(concern(EventKind::Remove(RemoveKind::Folder), "/dynamic"));
        assert!(!concern(written, "/elsewhere/a.yml"));
        assert!(entries.concern(&Event::new(EventKind::Other)), "events were lost");
    }
}
