//! What a caller may see of other people's requests.

use config::static_config::Api;
use editor::{Principal, Role};
use exchange::Request;
use request_log::RequestFilter;
use serde::{Deserialize, Serialize};

/// The default sees neither paths nor clients.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "ReaderRights", into = "ReaderRights")]
pub(crate) struct Reader {
    /// Paths can be private, so an open API does not show them by default.
    pub(super) can_view_paths: bool,
    /// Set for editors and owners.
    editor: Option<Principal>,
}

/// A reader as other nodes get it, without the user's name.
#[derive(Serialize, Deserialize)]
struct ReaderRights {
    paths: bool,
    clients: bool,
    /// Limits `clients` to these hosts.
    hosts: Option<Vec<String>>,
}

impl Reader {
    pub(crate) fn new(caller: Option<Principal>, request: &Request, api: Option<&Api>) -> Self {
        let is_authenticated = caller.is_some() || request.is_user_specific;
        Self {
            can_view_paths: is_authenticated || api.is_some_and(|it| it.requests.anonymous_paths),
            editor: caller.filter(|it| matches!(it.role, Role::Editor | Role::Owner)),
        }
    }

    /// The user of the command socket, who can read all of Ferrovia's files.
    pub(crate) fn local_operator() -> Self {
        Self { can_view_paths: true, editor: Some(Principal::for_api_token()) }
    }

    pub(super) fn can_view_client_ips(&self) -> bool {
        self.editor.is_some()
    }

    pub(super) fn can_view_client_ips_for(&self, hostname: &str) -> bool {
        self.editor.as_ref().is_some_and(|it| it.covers_host(hostname))
    }

    /// Rejects a filter on a hidden field.
    pub(super) fn authorize_filter(&self, filter: &RequestFilter) -> Result<(), &'static str> {
        if filter.client_ip_range.is_some() && !self.can_view_client_ips() {
            return Err("a search by client requires the editor role or the API token");
        }
        if filter.has_path() && !self.can_view_paths {
            return Err("a search by path requires authentication or api.requests.anonymousPaths");
        }
        Ok(())
    }
}

impl From<Reader> for ReaderRights {
    fn from(Reader { can_view_paths: paths, editor }: Reader) -> Self {
        Self { paths, clients: editor.is_some(), hosts: editor.and_then(|it| it.hosts) }
    }
}

impl From<ReaderRights> for Reader {
    fn from(ReaderRights { paths, clients, hosts }: ReaderRights) -> Self {
        let mut editor = Principal::for_api_token();
        editor.hosts = hosts;
        Self { can_view_paths: paths, editor: clients.then_some(editor) }
    }
}
