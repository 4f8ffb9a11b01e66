//! The file or directory behind a reloadable value. Reads block, so they happen only where
//! middlewares are built and watched.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest;
use bytes::Bytes;

use crate::packaged_rules::resolve_rules_directory;

/// The file or directory that a value is loaded from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchedPath {
    File(PathBuf),
    /// All rule files of a directory.
    Folder(PathBuf),
}

impl WatchedPath {
    /// Reads the content. For a directory, this is a list of its files with their digests.
    ///
    /// # Errors
    /// If a file cannot be read or is larger than 64 MiB.
    pub fn read_content(&self) -> io::Result<Bytes> {
        let path = match self {
            Self::File(path) => path,
            Self::Folder(path) => {
                // On a data node, the directory is bundled into one file.
                if !path.is_file() {
                    fs::read_dir(resolve_rules_directory(path))?;
                }
                let mut listing = String::new();
                for file in self.paths_to_watch().iter().filter(|file| file.is_file()) {
                    let digest = digest::digest(&digest::SHA256, &read_file(file)?);
                    let digest = util::hex::encode(digest.as_ref());
                    listing += &format!("{} SHA256:{digest}\n", file.display());
                }
                return Ok(listing.into());
            }
        };
        read_file(path).map(Bytes::from)
    }

    /// Returns the paths to watch: the file, or the directory, its immediate subdirectories and
    /// their rule files and lists.
    pub fn paths_to_watch(&self) -> Vec<PathBuf> {
        let configured = match self {
            Self::File(path) => return vec![path.clone()],
            Self::Folder(path) => path,
        };
        let entries = |dir: &Path| -> Vec<PathBuf> {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            entries.map(|entry| entry.path()).take(FILES_MAX).collect()
        };
        let dir = resolve_rules_directory(configured);
        let mut paths = entries(&dir);
        let subdirs: Vec<PathBuf> = paths.iter().filter(|path| path.is_dir()).cloned().collect();
        paths.extend(subdirs.iter().flat_map(|dir| entries(dir)));
        paths.retain(|path| path.is_file());
        // Other files are left alone: they may be logs that change constantly, or secrets.
        let rules = paths.iter().filter(|path| has_extension(path, &["conf"]));
        let lists: BTreeSet<OsString> =
            rules.flat_map(|path| referenced_list_files(path)).collect();
        paths.retain(|path| {
            has_extension(path, &RULE_EXTENSIONS)
                || path.file_name().is_some_and(|it| lists.contains(it))
        });
        paths.extend(subdirs);
        paths.extend([dir, configured.clone()]);
        paths.sort();
        paths.dedup();
        paths.truncate(FILES_MAX);
        paths
    }
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().and_then(|it| it.to_str()).is_some_and(|it| extensions.contains(&it))
}

/// Returns the file names that the list operators of a rule file have as arguments.
fn referenced_list_files(rule_file: &Path) -> Vec<OsString> {
    let content = read_file(rule_file).unwrap_or_default();
    let text = String::from_utf8_lossy(&content);
    let operators = text.split('@').skip(1).filter_map(|rest| rest.split_once([' ', '\t']));
    operators
        .filter(|(name, _)| LIST_OPERATORS.iter().any(|it| it.eq_ignore_ascii_case(name)))
        .filter_map(|(_, rest)| rest.split('"').next())
        .flat_map(str::split_whitespace)
        .filter_map(|argument| Some(Path::new(argument).file_name()?.to_owned()))
        .collect()
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut content)?;
    if content.len() as u64 > BYTES_MAX {
        return Err(io::Error::other("larger than 64 MiB"));
    }
    Ok(content)
}

const BYTES_MAX: u64 = 64 << 20;
/// A rule set has about fifty.
const FILES_MAX: usize = 1000;
/// Extensions of rule files, including `crs-setup.conf.example`, and the usual ones of lists.
const RULE_EXTENSIONS: [&str; 5] = ["conf", "data", "example", "list", "txt"];
const LIST_OPERATORS: [&str; 4] = ["pmFromFile", "pmf", "ipMatchFromFile", "ipMatchF"];
