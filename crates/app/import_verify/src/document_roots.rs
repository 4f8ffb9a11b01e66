//! Lists the files below a document root. No directive names a private file that lies there, so
//! only a request for it shows whether the import serves it.

use std::collections::{BTreeSet, VecDeque};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use util::CompactSort;
use util::percent;

/// Returns the URL paths of files and directories, shallow ones first. A large directory
/// contributes its first files and one of each further extension.
pub(crate) fn list_url_paths(root: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    let mut directories = VecDeque::from([(root.to_owned(), "/".to_owned())]);
    while paths.len() < PATHS_MAX
        && let Some((directory, prefix)) = directories.pop_front()
    {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let mut entries: Vec<_> = entries.take(ENTRIES_MAX).collect();
        entries.compact_sort_by_key(fs::DirEntry::file_name);
        let mut extensions = BTreeSet::new();
        for (index, entry) in entries.iter().enumerate() {
            let path = format!("{prefix}{}", percent::encode(entry.file_name().as_bytes()));
            if entry.file_type().is_ok_and(|it| it.is_dir()) {
                directories.push_back((entry.path(), path + "/"));
            } else if extensions.insert(entry.path().extension().map(ToOwned::to_owned))
                || index < LEADING_FILES_MAX
            {
                paths.push(path);
            }
        }
        paths.push(prefix);
    }
    paths.truncate(PATHS_MAX);
    paths
}

const PATHS_MAX: usize = 500;
const ENTRIES_MAX: usize = 5000;
const LEADING_FILES_MAX: usize = 20;
