//! The requests of `ferrovia history`. Access to the command socket stands for an owner's login.

use std::sync::Arc;

use api_http::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::drafts::IfMatchHashes;
use crate::error::EditorError;
use crate::history::HistoryEntry;
use crate::preview::HealthChecks;
use crate::{Author, CallerRoute, Editor, editor_settings};

/// A request on the command socket.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum HistoryCommand {
    List,
    /// Returns what an undo would do.
    Preview {
        entry: String,
    },
    Undo {
        entry: String,
        confirm_open_api: bool,
    },
}

impl HistoryCommand {
    /// Runs the command, and may block. The result and the error are the JSON of the API.
    pub fn run(&self, editor: &Arc<Editor>) -> Result<String, String> {
        match self.respond(editor) {
            Ok(response) => Ok(response.to_string()),
            Err(error) => Err(String::from_utf8_lossy(&ApiResponse::from(error).body).into_owned()),
        }
    }

    fn respond(&self, editor: &Arc<Editor>) -> Result<Value, EditorError> {
        let configuration = Arc::clone(&editor.state.borrow().static_configuration);
        let (_, settings) = editor_settings(&configuration)
            .ok_or_else(|| EditorError::bad_request("this node has no api.editor"))?;
        let route = CallerRoute::default();
        match self {
            Self::List => {
                let entries = editor.history.list_with_diffs(&settings.folder)?;
                Ok(entries.iter().map(|entry| entry.to_json(true)).collect())
            }
            Self::Preview { entry } => {
                let entry = editor.history.find(entry)?;
                editor.preview_revert(
                    &entry,
                    &command_author(&entry, &route),
                    HealthChecks::Count,
                    settings,
                )
            }
            Self::Undo { entry, confirm_open_api } => {
                let committed = editor.change_latest(|| {
                    let entry = editor.history.find(entry)?;
                    let mut author = command_author(&entry, &route);
                    author.allows_api_exposure = *confirm_open_api;
                    editor.revert(&entry, &author, &IfMatchHashes::Any, settings)
                })?;
                editor.finish_commit(committed, settings)
            }
        }
    }
}

fn command_author<'a>(entry: &'a HistoryEntry, route: &'a CallerRoute) -> Author<'a> {
    Author {
        name: Some("command line"),
        hosts: None,
        client_ip: None,
        route,
        reverted_entry: Some(entry),
        discarded_contents: None,
        allows_api_exposure: false,
    }
}
