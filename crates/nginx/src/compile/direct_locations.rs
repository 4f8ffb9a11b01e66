//! Finds the locations that can forward requests without the interpreter.

use crate::settings::Protocol;
use crate::tree::{Block, Server};

pub(super) fn mark(server: &mut Server) {
    let top = &server.blocks[server.top];
    if top.settings.is_denied || !top.script.is_empty() || server.reads_real_root {
        return;
    }
    for block in &mut server.blocks {
        block.passes_directly = only_passes(block);
        block.edits_responses = edits_responses(block);
        server.has_direct_locations |= block.passes_directly;
    }
}

/// Returns `true` if no phase has work, and the upstream gets the client's method, target and body.
fn only_passes(block: &Block) -> bool {
    let Some(pass) = block.pass.as_ref().filter(|it| it.protocol == Protocol::Http) else {
        return false;
    };
    let (settings, proxy) = (&block.settings, &block.settings.upstream[Protocol::Http as usize]);
    let has_phases = block.is_denied
        || block.is_guarded()
        || settings.is_internal
        || !block.script.is_empty()
        || block.limit_except.is_some()
        || block.try_files.is_some()
        || !settings.request_edits.is_empty();
    let changes_request = pass.url.constant().is_none()
        || !pass.uri.is_empty()
        || proxy.method.is_some()
        || proxy.body.is_some()
        || proxy.omits_body
        || proxy.intercepts_errors;
    !has_phases && !changes_request && block.upstreams.iter().all(|it| !it.is_cached)
}

/// Returns `true` if a directive may change a response that is neither a redirect nor a failure.
fn edits_responses(block: &Block) -> bool {
    let (settings, proxy) = (&block.settings, &block.settings.upstream[Protocol::Http as usize]);
    !block.filters.is_empty()
        || settings.has_ssi
        || settings.charset.is_some()
        || settings.expires.is_some()
        || !settings.added_headers.is_empty()
        || !settings.response_edits.is_empty()
        || !proxy.hidden_headers.is_empty()
        || !proxy.passed_headers.is_empty()
        || !proxy.cookie_domains.is_empty()
        || !proxy.cookie_paths.is_empty()
        || !proxy.cookie_flags.is_empty()
}
