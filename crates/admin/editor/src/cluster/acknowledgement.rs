//! Checks that the objects of an edit are in effect on this node, once it has loaded the files.

use std::path::Path;

use config::Diagnostic;
use config::decode_dynamic::{ConfigObjectKind as Kind, DecodedConfig};
use control::ControlPlaneState;
use edit_history::object_path;
use routing::compile::{CompileError, ObjectStatus, RuntimeStatus};

use crate::active_files::find_loaded;
use crate::history::ChangedFile;

/// Returns the finding about a changed object that this node does not serve as written.
pub(super) fn find_rejection<'a>(
    state: &'a ControlPlaneState,
    path: &Path,
    change: &ChangedFile,
) -> Option<&'a Diagnostic> {
    let source = find_loaded(state, path).map(|file| file.content);
    let paths: Vec<_> = change.paths.iter().map(|path| path.to_lowercase() + ".").collect();
    let is_changed = |kind: Kind, name: &str| {
        // A very large change, or the choice of a version, lists no paths.
        if change.hunks.is_empty() {
            return kind == Kind::Certificate
                || source.is_some_and(|file| file.defines(kind, name));
        }
        let prefix = format!(".{}.", object_path(kind, name).to_lowercase());
        paths.iter().any(|path| path.starts_with(&prefix))
    };
    state.diagnostics.iter().find(|finding| {
        let Some((kind, qualified)) = finding.dynamic_object() else {
            // Certificates are the only objects without a name.
            let files = finding.place.as_ref().zip(source);
            return finding.is_error()
                && files.is_some_and(|(place, source)| place.file == *source.file())
                && is_changed(Kind::Certificate, "");
        };
        let name = qualified.strip_suffix("@file").unwrap_or(qualified);
        let is_rejected = match finding.code {
            "duplicate-name" => source.is_some_and(|source| is_shadowed(state, source, kind, name)),
            "unknown-entry-point" => true,
            _ => has_failed(&state.runtime, kind, qualified).unwrap_or(finding.is_error()),
        };
        is_rejected && configured_names(state, kind, name).any(|name| is_changed(kind, name))
    })
}

/// A router on several entry points may have a copy for each, with that prefix.
fn configured_names<'a>(
    state: &'a ControlPlaneState,
    kind: Kind,
    name: &'a str,
) -> impl Iterator<Item = &'a str> {
    let prefixes =
        state.static_configuration.entry_points.keys().filter(move |_| kind == Kind::Router);
    prefixes
        .filter_map(|prefix| name.strip_prefix(prefix.as_str())?.strip_prefix('-'))
        .chain([name])
}

/// Returns `true` if another file's definition of an object applies.
fn is_shadowed(state: &ControlPlaneState, source: &DecodedConfig, kind: Kind, name: &str) -> bool {
    let mut files = state.updates.iter().filter(|update| *update.provider == *"file");
    files.any(|files| !files.configuration.has_equal_object(&source.configuration, kind, name))
}

/// Returns `true` if an object is disabled, or runs on its last known good version. Returns `None`
/// if it has no status.
fn has_failed(runtime: &RuntimeStatus, kind: Kind, name: &str) -> Option<bool> {
    let check = |status: ObjectStatus, errors: &[CompileError]| {
        status == ObjectStatus::Disabled
            || errors.iter().any(|error| error.code == "last-good-version")
    };
    macro_rules! look_up {
        ($objects:ident) => {
            runtime.$objects.get(name).map(|info| check(info.status, &info.errors))
        };
    }
    match kind {
        Kind::Router => look_up!(routers),
        Kind::Service => look_up!(services),
        Kind::Middleware => look_up!(middlewares),
        Kind::TcpRouter => look_up!(tcp_routers),
        Kind::TcpService => look_up!(tcp_services),
        Kind::TcpMiddleware => look_up!(tcp_middlewares),
        Kind::UdpRouter => look_up!(udp_routers),
        Kind::UdpService => look_up!(udp_services),
        _ => None,
    }
}
