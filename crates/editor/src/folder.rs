//! The files that may be changed: those of one folder, and nothing else.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use config::edit::{check_text, editable};
use serde::{Deserialize, Serialize};
use storage::files;

use crate::refusal::Refused;

/// The folder, without links.
pub(crate) struct Folder {
    root: PathBuf,
}

/// A file that is there, or could be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// Below the folder, with `/`.
    pub(crate) name: String,
    /// Without links.
    pub(crate) path: PathBuf,
}

/// A file's new text, and the bytes that it takes the place of.
pub(crate) struct Replacement {
    pub(crate) place: Place,
    pub(crate) before: Vec<u8>,
    /// Empty: the file goes.
    pub(crate) text: String,
}

/// A new text that stands beside its file, whole and on the disk.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Prepared {
    /// `None`: the file goes.
    beside: Option<PathBuf>,
    path: PathBuf,
}

impl Folder {
    pub(crate) fn new(folder: &str) -> Result<Self, Refused> {
        let root = Path::new(folder).canonicalize().map_err(|error| {
            Refused::text(
                "read_only",
                folder,
                format!("the folder {folder:?} cannot be used: {error}"),
            )
        })?;
        Ok(Self { root })
    }

    /// Finds the place of a name that somebody sent.
    pub(crate) fn place(&self, name: &str) -> Result<Place, Refused> {
        editable(name).map_err(|problem| Refused::file(name, problem))?;
        let path = self.root.join(name);
        // What is not there yet leads where the nearest folder does that is.
        let mut missing = Vec::new();
        let mut there = path.as_path();
        while fs::symlink_metadata(there).is_err() {
            missing.extend(there.file_name());
            there = there.parent().unwrap_or(&self.root);
        }
        let leads_out =
            || Refused::text("link", name, "a link leads out of the folder, or nowhere");
        let whole = there.canonicalize().map_err(|_| leads_out())?;
        if !whole.starts_with(&self.root) {
            return Err(leads_out());
        }
        let whole = missing.iter().rev().fold(whole, |path, part| path.join(part));
        // A link may lead to a hidden file, or to one of another kind.
        self.name_of(&whole).ok_or_else(leads_out)?;
        if fs::metadata(&whole).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(Refused::file(name, "is no file"));
        }
        Ok(Place { name: name.to_owned(), path: whole })
    }

    /// The name of a file in the folder that may be changed.
    pub(crate) fn name_of(&self, path: &Path) -> Option<String> {
        let whole = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let parts = whole.strip_prefix(&self.root).ok()?.iter();
        let name = parts.map(|part| part.to_str()).collect::<Option<Vec<_>>>()?.join("/");
        editable(&name).is_ok().then_some(name)
    }
}

impl Place {
    /// Reads the file; one that is not there counts as empty.
    pub(crate) fn read(&self) -> Result<Vec<u8>, Refused> {
        match fs::read(&self.path) {
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(self.refuse(&error)),
        }
    }

    /// Says why nobody may change the file. The text is that of the file.
    pub(crate) fn check(&self, text: &str) -> Result<(), Refused> {
        if fs::metadata(&self.path).is_ok_and(|metadata| metadata.permissions().readonly()) {
            return Err(Refused::text("read_only", &self.name, "the file is read-only"));
        }
        check_text(text, &self.name).map_err(|declined| Refused::declined(declined, &self.name))
    }

    fn refuse(&self, error: &io::Error) -> Refused {
        let message = format!("{:?} cannot be read or written: {error}", self.name);
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
                let user = "let the user and the service that Ferrovia runs as write its folder: see docs/editor.md";
                Refused::text("read_only", &self.name, format!("{message}; {user}"))
            }
            _ => Refused::failed(message),
        }
    }
}

impl Replacement {
    /// Writes the new text beside the file, with its owner and mode.
    pub(crate) fn prepare(&self) -> Result<Prepared, Refused> {
        let path = &self.place.path;
        if self.text.is_empty() {
            return Ok(Prepared { beside: None, path: path.clone() });
        }
        let folder = path.parent().unwrap_or(path);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let beside = folder.join(format!("{BESIDE}{name}.{:016x}", fastrand::u64(..)));
        let written = (|| {
            fs::create_dir_all(folder)?;
            let mut file = OpenOptions::new().write(true).create_new(true).open(&beside)?;
            file.write_all(self.text.as_bytes())?;
            keep_owner(path, &file)?;
            file.sync_all()
        })();
        match written {
            Ok(()) => Ok(Prepared { beside: Some(beside), path: path.clone() }),
            Err(error) => {
                let _ = fs::remove_file(&beside);
                Err(self.place.refuse(&error))
            }
        }
    }

    /// Tells whether the file is as it was read.
    pub(crate) fn is_current(&self) -> bool {
        self.place.read().is_ok_and(|bytes| bytes == self.before)
    }
}

impl Prepared {
    /// Puts all texts in the places of the old ones. Nobody here reads some new and some old ones.
    pub(crate) fn finish(all: &[Self]) -> io::Result<()> {
        {
            let _others_wait = files::replacing();
            all.iter().try_for_each(Self::replace)?;
        }
        all.iter().try_for_each(|prepared| sync_folder(&prepared.path))
    }

    /// Does the same for what was under way when the program ended: some of it may be done.
    pub(crate) fn finish_again(all: &[Self]) -> io::Result<()> {
        let is_left = |prepared: &&Self| match &prepared.beside {
            Some(beside) => beside.exists(),
            None => prepared.path.exists(),
        };
        all.iter().filter(is_left).try_for_each(Self::replace)?;
        all.iter().try_for_each(|prepared| sync_folder(&prepared.path))
    }

    fn replace(&self) -> io::Result<()> {
        match &self.beside {
            Some(beside) => fs::rename(beside, &self.path),
            None => fs::remove_file(&self.path),
        }
    }

    pub(crate) fn discard(all: &[Self]) {
        for beside in all.iter().filter_map(|prepared| prepared.beside.as_ref()) {
            let _ = fs::remove_file(beside);
        }
    }
}

/// Removes what was not finished when a program ended, some time ago: another one may be at work.
pub(crate) fn tidy(folder: &Path) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.flatten() {
        let is_left = entry.file_name().to_string_lossy().starts_with(BESIDE);
        let age = entry.metadata().and_then(|it| it.modified()).map(|time| time.elapsed());
        if is_left && age.is_ok_and(|age| age.is_ok_and(|age| age > UNFINISHED_AGE)) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Makes a rename last.
fn sync_folder(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

#[cfg(unix)]
fn keep_owner(path: &Path, file: &File) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

    let Ok(old) = fs::metadata(path) else {
        return Ok(());
    };
    let new = file.metadata()?;
    if (old.uid(), old.gid()) != (new.uid(), new.gid()) {
        fchown(file, Some(old.uid()), Some(old.gid()))?;
    }
    // A change of the owner may take bits of the mode.
    file.set_permissions(fs::Permissions::from_mode(old.mode() & 0o7777))
}

#[cfg(not(unix))]
fn keep_owner(path: &Path, file: &File) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(old) => file.set_permissions(old.permissions()),
        Err(_) => Ok(()),
    }
}

/// The SHA-256 of a file, as `If-Match` has it.
pub(crate) fn hash(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// How files begin that are not finished: the file provider leaves them alone.
const BESIDE: &str = ".#ferrovia-";
const UNFINISHED_AGE: Duration = Duration::from_secs(60);

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use testkit::directory::Directory;

    use super::*;

    fn reason(folder: &Folder, name: &str) -> Result<PathBuf, &'static str> {
        folder.place(name).map(|place| place.path).map_err(|refused| refused.reason)
    }

    #[test]
    fn nothing_outside_of_the_folder_is_reached() {
        let directory = Directory::create("editor-folder").expect("a folder");
        let (root, outside) = (directory.0.join("dynamic"), directory.0.join("outside"));
        fs::create_dir_all(root.join("sites")).expect("folders");
        fs::create_dir_all(&outside).expect("a folder");
        fs::write(outside.join("a.yml"), "").expect("a file");
        fs::write(root.join(".hidden.yml"), "").expect("a file");
        fs::write(root.join("a.yml"), "").expect("a file");
        fs::create_dir(root.join("folder.yml")).expect("a folder");
        let links = [
            (outside.join("a.yml"), "out.yml"),
            (outside.clone(), "away"),
            (PathBuf::from("../outside/new.yml"), "dangling.yml"),
            (PathBuf::from(".hidden.yml"), "shown.yml"),
            (PathBuf::from("a.yml"), "inside.yml"),
            (PathBuf::from("loop.yml"), "loop.yml"),
        ];
        for (to, name) in links {
            symlink(to, root.join(name)).expect("a link");
        }
        let folder = Folder::new(&root.display().to_string()).expect("the folder");
        let whole = root.canonicalize().expect("the folder");
        for (name, expected) in [
            ("a.yml", Ok(whole.join("a.yml"))),
            ("inside.yml", Ok(whole.join("a.yml"))),
            ("new/x.yml", Ok(whole.join("new/x.yml"))),
            ("sites/x.yml", Ok(whole.join("sites/x.yml"))),
            ("out.yml", Err("link")),
            ("away/a.yml", Err("link")),
            ("away/new.yml", Err("link")),
            ("dangling.yml", Err("link")),
            ("shown.yml", Err("link")),
            ("loop.yml", Err("link")),
            (".hidden.yml", Err("file")),
            ("folder.yml", Err("file")),
            ("../outside/a.yml", Err("file")),
            ("sites/../../outside/a.yml", Err("file")),
            ("/etc/passwd", Err("file")),
        ] {
            assert_eq!(reason(&folder, name), expected, "{name}");
        }
    }

    #[test]
    fn a_file_keeps_its_mode_and_is_whole_at_any_time() {
        let directory = Directory::create("editor-replace").expect("a folder");
        let path = directory.0.canonicalize().expect("a folder").join("a.yml");
        fs::write(&path, "old").expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("a mode");
        let place = Place { name: "a.yml".to_owned(), path: path.clone() };
        let replacement =
            Replacement { before: place.read().expect("bytes"), place, text: "new".to_owned() };
        let prepared = [replacement.prepare().expect("a file beside")];
        assert_eq!(fs::read(&path).expect("bytes"), b"old");
        assert!(replacement.is_current());
        Prepared::finish(&prepared).expect("the new file");
        assert_eq!(fs::read(&path).expect("bytes"), b"new");
        assert_eq!(fs::metadata(&path).expect("metadata").permissions().mode() & 0o777, 0o640);
        assert!(!replacement.is_current());
        // Whoever starts after a crash does it again.
        Prepared::finish_again(&prepared).expect("nothing to do");
        assert_eq!(fs::read_dir(&directory.0).expect("a folder").count(), 1);
    }
}
