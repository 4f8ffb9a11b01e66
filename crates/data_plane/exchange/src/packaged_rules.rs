//! Finds the Core Rule Set of the package or image, which stands in for the default directory.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use config::dynamic::Waf;

/// Returns the directory to read for the option `waf.rules`. Blocks.
pub fn resolve_rules_directory(configured: &Path) -> PathBuf {
    /// An operator's rules that vanish are an error, not a reason to switch to other rules.
    static HAD_OWN_RULES: AtomicBool = AtomicBool::new(false);

    if configured != Path::new(Waf::default().rules.as_str()) {
        return configured.to_owned();
    }
    let exists = !configured.symlink_metadata().is_err_and(|it| it.kind() == ErrorKind::NotFound);
    if HAD_OWN_RULES.fetch_or(exists, Ordering::Relaxed) || exists {
        return configured.to_owned();
    }
    let program = std::env::current_exe().unwrap_or_default();
    let prefix = program.parent().filter(|it| it.ends_with("bin")).and_then(Path::parent);
    let prefixes = prefix.into_iter().chain([Path::new("/usr")]);
    let packaged = prefixes.map(|it| it.join("share/ferrovia/crs")).find(|it| it.is_dir());
    packaged.unwrap_or_else(|| configured.to_owned())
}
