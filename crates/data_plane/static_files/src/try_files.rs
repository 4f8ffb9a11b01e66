//! `tryFiles`: the candidate locations of a file.

use crate::request_path_mapping::RequestPath;

/// One `tryFiles` candidate.
pub(crate) struct TryFilesEntry {
    pub(crate) prefix: String,
    /// The suffix after `{path}`, or `None` if the candidate has no placeholder.
    pub(crate) suffix: Option<String>,
    pub(crate) is_dir: bool,
}

impl TryFilesEntry {
    pub(crate) fn new(text: &str) -> Result<Self, String> {
        let is_path = text.starts_with('/') || text.starts_with("{path}");
        if !is_path || text.split('/').any(|name| name == "..") || text.matches('{').count() > 1 {
            return Err(format!(
                "files.tryFiles: invalid entry {text:?}: it must start with a slash or {{path}}, and may contain {{path}} only once"
            ));
        }
        let is_dir = text.ends_with('/');
        let (before, after) = match text.split_once("{path}") {
            // The request path starts with a slash, which `RequestPath` omits.
            Some((before, after)) => {
                (format!("{}/", before.trim_end_matches('/')), Some(after.to_owned()))
            }
            None => (text.to_owned(), None),
        };
        Ok(Self { prefix: before.trim_start_matches('/').to_owned(), suffix: after, is_dir })
    }

    /// Returns the root-relative path. Directory paths end with a slash, except the root's.
    pub(crate) fn expand_path(&self, request_path: &RequestPath) -> String {
        let Some(after) = &self.suffix else { return self.prefix.clone() };
        let mut path = format!("{}{}", self.prefix, request_path.as_str());
        match after.as_str() {
            "/" if path.is_empty() || path.ends_with('/') => {}
            after => path.push_str(after),
        }
        path
    }
}
