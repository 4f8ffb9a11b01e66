//! The token with which `ferrovia explain` passes `requireLogin`. It proves that the caller can
//! read `dataDir`, and is valid for `/api/explain` only.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use api_http::authorization::{bearer_token, constant_time_eq};
use exchange::Exchange;

use crate::Editor;
use crate::first_run::write_private_file;

/// Reads the token from a data directory.
pub fn read_explain_token(data_dir: &Path) -> Option<String> {
    let text = fs::read_to_string(data_dir.join(TOKEN_FILE_NAME)).ok()?;
    // A line without its end is left over from a failed write.
    text.strip_suffix('\n').filter(|token| !token.is_empty()).map(str::to_owned)
}

impl Editor {
    /// Returns `true` if the request has this node's explain token as its bearer token.
    pub async fn has_explain_token(self: &Arc<Self>, exchange: &Exchange) -> bool {
        let Some(given) = bearer_token(&exchange.request.headers).map(<[u8]>::to_vec) else {
            return false;
        };
        let editor = Arc::clone(self);
        let stored =
            tasks::spawn_blocking_on(&self.runtime, move || read_explain_token(&editor.data_dir));
        stored.await.ok().flatten().is_some_and(|token| constant_time_eq(&given, token.as_bytes()))
    }

    /// Keeps an existing token, so that it stays valid during a binary upgrade.
    pub(crate) fn ensure_explain_token(&self) {
        let (None, Some(token)) = (read_explain_token(&self.data_dir), auth::random_id()) else {
            return;
        };
        let path = self.data_dir.join(TOKEN_FILE_NAME);
        let _ = fs::remove_file(&path);
        if let Err(error) = write_private_file(&path, &token) {
            tracing::warn!(%error, "failed to write {}; ferrovia explain needs the API token", path.display());
        }
    }
}

const TOKEN_FILE_NAME: &str = "explain-token";
