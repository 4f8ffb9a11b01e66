//! Finds the file for a change that names none.

use config::decode_dynamic::ConfigObjectKind;
use config::parse::{FileFormat, parse};
use config_edit::KeyPathSegment;
use control::ControlPlaneState;

use super::{Draft, FileDrafts, object_kind};
use crate::config_dir::ConfigDir;
use crate::error::EditorError;

impl FileDrafts {
    /// Finds the file that defines the object at a path.
    pub(super) fn find_defining_file(
        &self,
        path: &[KeyPathSegment],
        config_dir: &ConfigDir,
        state: &ControlPlaneState,
    ) -> Result<Option<String>, EditorError> {
        let [KeyPathSegment::Name(protocol), KeyPathSegment::Name(section), rest @ ..] = path
        else {
            return Ok(None);
        };
        let Some(kind) = object_kind(protocol, section) else { return Ok(None) };
        let name = match rest.first() {
            Some(KeyPathSegment::Name(name)) => name.clone(),
            Some(KeyPathSegment::Index(at)) => at.to_string(),
            None => return Ok(None),
        };
        // An earlier change in this edit may have created or moved it.
        let is_there = |draft: &&Draft| draft.contains_path(&path[..3]);
        if let Some(draft) = self.0.values().find(is_there) {
            return Ok(Some(draft.target.name.clone()));
        }
        let update = state.updates.iter().find(|update| *update.provider == *"file");
        let sources = update.map(|update| update.locations.sources.as_slice()).unwrap_or_default();
        for source in sources.iter().filter(|source| source.defines(kind, &name)) {
            let file = source.file().trim_end_matches(config::SourceLocation::RENDERED_SUFFIX);
            let Some(file) = config_dir.relative_name(std::path::Path::new(file)) else {
                let message = format!(
                    "{name:?} is defined in {file}, which is outside the editable directory"
                );
                return Err(EditorError::not_editable("other_provider", file, message));
            };
            // If the file has a draft without the object, this edit removed it.
            if !self.0.contains_key(&file) {
                return Ok(Some(file));
            }
        }
        match rest.len() > 1 {
            true => other_provider_error(kind, &name, state).map_or(Ok(None), Err),
            false => Ok(None),
        }
    }
}

impl Draft {
    /// Returns `true` if the draft has a value at `path`.
    fn contains_path(&self, path: &[KeyPathSegment]) -> bool {
        let format = FileFormat::from_file_name(&self.target.name).unwrap_or(FileFormat::Yaml);
        let Ok(root) = parse(&self.new_content, "", format) else { return false };
        let mut node = Some(&root);
        for (at, key) in path.iter().enumerate() {
            node = node.and_then(|node| match key {
                KeyPathSegment::Index(at) => node.item(*at),
                KeyPathSegment::Name(name) if at < 2 => node.child(name),
                KeyPathSegment::Name(name) => {
                    node.entries().iter().find(|(key, _)| key.text == *name).map(|(_, node)| node)
                }
            });
        }
        node.is_some()
    }
}

/// Returns an error with the object's source location if another provider defines it.
fn other_provider_error(
    kind: ConfigObjectKind,
    name: &str,
    state: &ControlPlaneState,
) -> Option<EditorError> {
    let others = state.updates.iter().filter(|update| *update.provider != *"file");
    let (provider, place) = others
        .filter(|update| update.configuration.names(kind).iter().any(|it| *it == name))
        .map(|update| (&update.provider, update.locations.find(kind, name, "")))
        .next()?;
    let place = place.map_or_else(|| format!("provider {provider}"), |place| place.to_string());
    let message =
        format!("the {kind} {name:?} is defined in {place} and can only be changed there");
    Some(EditorError::not_editable("other_provider", &place, message))
}
