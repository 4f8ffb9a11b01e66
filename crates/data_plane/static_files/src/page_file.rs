//! Loads the page files of middlewares. Container labels may name them, so they follow the rules
//! of [`protected`]. They also never come from `/proc`, which shows the environment.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{PoisonError, RwLock};

use bytes::Bytes;
use exchange::{MiddlewareBuildContext, Reloadable, WatchedPath};

use crate::protected;

/// Loads a page like `MiddlewareBuildContext::load_and_watch`. For a protected file, `parse`
/// receives an error.
///
/// # Errors
/// If `parse` fails on the initial content.
pub fn load_and_watch<T: Send + Sync + 'static>(
    option: &'static str,
    file: &str,
    context: &mut dyn MiddlewareBuildContext,
    parse: impl Fn(io::Result<Bytes>, Option<&T>, &mut Vec<String>) -> Result<T, String>
    + Send
    + Sync
    + 'static,
) -> Result<Reloadable<T>, String> {
    debug_assert!(is_page_option(option), "{option} is missing from PAGE_OPTIONS");
    let path = PathBuf::from(file);
    context.load_and_watch(
        option,
        WatchedPath::File(file.into()),
        move |content, before, faults| {
            // A symlink may have changed since `content` was read, so the checked file is read again.
            parse(content.and_then(|_| read(&path)), before, faults)
        },
    )
}

/// Returns `true` if a middleware's option, such as `maintenance.filename`, names a page.
pub fn is_page_option(option: &str) -> bool {
    let name = option.rsplit('.').next().unwrap_or_default();
    option == "errors.file" || PAGE_OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(name))
}

/// Returns `true` if the file exists and must not be a page. Blocks.
pub fn is_protected(path: &Path) -> bool {
    !is_allowed_copy(path)
        && (protected::check(&path.to_string_lossy()).is_err() || is_in_procfs(path))
}

/// Allows the copy of a page that another node has checked. Copies are among Ferrovia's state.
pub fn allow_copy(path: &Path) {
    ALLOWED_COPIES.write().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned());
}

fn is_allowed_copy(path: &Path) -> bool {
    ALLOWED_COPIES.read().unwrap_or_else(PoisonError::into_inner).contains(path)
}

fn is_in_procfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|it| is_procfs(&it))
}

/// Also recognizes other mounts, such as the host's `/proc` in a container.
fn is_procfs(file_system: &rustix::fs::StatFs) -> bool {
    // `PROC_SUPER_MAGIC`, whose type differs between platforms.
    file_system.f_type == 0x9fa0
}

/// Reads a page, unless the opened file is protected.
fn read(path: &Path) -> io::Result<Bytes> {
    let file = match is_allowed_copy(path) {
        true => File::open(path)?,
        false => protected::open(path, || File::open(path))?,
    };
    if rustix::fs::fstatfs(&file).is_ok_and(|it| is_procfs(&it)) {
        return Err(io::Error::other("files in /proc are never served"));
    }
    let mut content = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut content)?;
    Ok(content.into())
}

static ALLOWED_COPIES: RwLock<BTreeSet<PathBuf>> = RwLock::new(BTreeSet::new());
const PAGE_OPTIONS: [&str; 6] = [
    "banFilePath",
    "banHTMLFilePath",
    "captchaFilePath",
    "captchaHTMLFilePath",
    "filename",
    "page",
];
/// The limit of all watched files.
const BYTES_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use testkit::temp_dir::TempDir;

    use super::*;
    use crate::protected::ProtectedPath;

    fn check(path: &Path, is_served: bool) {
        assert_eq!((read(path).is_ok(), is_protected(path)), (is_served, !is_served), "{path:?}");
    }

    #[test]
    fn state_is_no_page_except_for_an_allowed_copy() {
        let folder = TempDir::new("page-state");
        for name in ["503.html", "acme.json", "peers.json"] {
            folder.write(name, "text");
        }
        symlink(folder.0.join("acme.json"), folder.0.join("link.html")).expect("a link");
        protected::add_static([ProtectedPath::DataDir(folder.0.join("."))]);
        allow_copy(&folder.0.join("peers.json"));
        check(&folder.0.join("503.html"), true);
        check(&folder.0.join("peers.json"), true);
        check(&folder.0.join("acme.json"), false);
        check(&folder.0.join("link.html"), false);
    }

    #[test]
    fn the_environment_is_no_page() {
        let (folder, environment) = (TempDir::new("page-proc"), Path::new("/proc/self/environ"));
        if environment.exists() {
            symlink(environment, folder.0.join("link.html")).expect("a link");
            check(environment, false);
            check(&folder.0.join("link.html"), false);
        }
    }
}
