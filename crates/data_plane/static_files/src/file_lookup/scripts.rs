//! Resolves request paths to the scripts that an upstream executes.

use std::sync::Arc;

use exchange::CgiScript;
use exchange::cgi::{decode_full_path, decode_path_info, script_path_candidates};

use super::{FileResolver, LookupOutcome};
use crate::php_scripts::is_script;
use crate::request_path_mapping::RequestPath;
use crate::root_dir::OpenRootDir;

impl FileResolver {
    /// Finds a script that is followed by path info.
    pub(super) fn find_path_info_script(
        &self,
        root: &OpenRootDir,
        escaped: &str,
    ) -> Option<LookupOutcome> {
        for (script, rest) in script_path_candidates(escaped) {
            let script_path = RequestPath::new(script, self.hide_rules.allows_dotfiles())?;
            if self.hide_rules.hides_path(script_path.as_str()) {
                return Some(LookupOutcome::Missing);
            }
            // The rest is passed to the script as path info, if it is safe.
            let found = self.resolve_script(
                root,
                script_path.as_str(),
                decode_path_info(rest).unwrap_or_default(),
            );
            if found.is_some() {
                return Some(
                    found
                        .filter(|_| decode_path_info(rest).is_some())
                        .unwrap_or(LookupOutcome::Missing),
                );
            }
        }
        None
    }

    /// Finds the front controller for a path that no served file can have. The path never reaches
    /// the file system.
    pub(super) fn find_front_controller(
        &self,
        root: &OpenRootDir,
        escaped: &str,
    ) -> Option<LookupOutcome> {
        let last = self.try_files.last().filter(|_| self.has_scripts)?;
        let decoded = decode_path_info(escaped).filter(|path| path.starts_with(b"/"))?;
        // The application could resolve it to a path that the rules did not see.
        if decoded.split(|byte| *byte == b'/').any(|name| name == b".") {
            return None;
        }
        match last.suffix.as_deref() {
            None => self.resolve_script(root, &last.prefix, Vec::new()),
            Some("") => self.resolve_script(
                root,
                last.prefix.strip_suffix('/')?,
                decode_full_path(escaped)?,
            ),
            Some(_) => None,
        }
    }

    pub(super) fn resolve_script(
        &self,
        folder: &OpenRootDir,
        path: &str,
        path_info: Vec<u8>,
    ) -> Option<LookupOutcome> {
        let is_plain = !path.as_bytes().iter().chain(&path_info).any(u8::is_ascii_control);
        if !is_script(path)
            || !is_plain
            || self.hide_rules.hides_path(path)
            || !folder.has_file(path)
        {
            return None;
        }
        // A symlink may point to a new release with different scripts under the same names.
        let root = std::fs::canonicalize(self.root.path()).ok()?;
        let root = root.to_str()?.trim_end_matches('/').into();
        let name = format!("/{}", path.trim_start_matches('/'));
        Some(LookupOutcome::Script(Arc::new(CgiScript {
            root,
            name,
            path_info,
            ..CgiScript::default()
        })))
    }
}
