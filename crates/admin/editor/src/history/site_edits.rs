//! Finds the sites that new file contents change.

use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Configuration;
use control::ControlPlaneState;
use control::sites::{SiteEdit, SiteReader, compare, explained_objects};

use crate::config_dir::FileReplacement;
use crate::drafts::decode_content;

/// A site may span several files, so the active objects fill in what has not changed. Either
/// version may be the active one, and the texts may be excerpts.
/// Also returns the objects that need no other mention.
pub(super) fn find(
    state: &ControlPlaneState,
    replacements: &[&FileReplacement],
) -> (Vec<SiteEdit>, BTreeSet<(ConfigObjectKind, String)>) {
    let decode = |FileReplacement { target, old_content, new_content }: &&FileReplacement| {
        let old = decode_content(&target.name, &String::from_utf8_lossy(old_content), None)?;
        let new = decode_content(&target.name, new_content, Some(&old))?;
        Some([old, new])
    };
    let Some(files) = replacements.iter().map(decode).collect::<Option<Vec<_>>>() else {
        return Default::default();
    };
    let mut changed = Vec::new();
    for [old, new] in &files {
        for kind in KINDS {
            let names = old.configuration.changed_names(&new.configuration, kind);
            changed.extend(names.into_iter().map(|name| (kind, name)));
        }
    }
    let active = state.updates.iter().find(|update| *update.provider == *"file");
    let [old, new] = [0, 1].map(|side| {
        let http = active.map(|update| update.configuration.http.clone()).unwrap_or_default();
        let mut objects = Configuration { http, ..Configuration::default() };
        for (kind, name) in &changed {
            objects.remove(*kind, name);
            files.iter().for_each(|it| objects.copy_object(&it[side].configuration, *kind, name));
        }
        let rejected = Vec::from_iter(files.iter().flat_map(|it| it[side].rejected.clone()));
        SiteReader::new(&objects.http, &rejected, state)
    });
    let edits = compare(&old, &new);
    let explained = explained_objects(&edits, [&old, &new], state);
    (edits, explained)
}

const KINDS: [ConfigObjectKind; 4] = [
    ConfigObjectKind::Router,
    ConfigObjectKind::Service,
    ConfigObjectKind::Middleware,
    ConfigObjectKind::ServersTransport,
];
