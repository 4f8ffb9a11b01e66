//! Role-based access control.

use crate::error::EditorError;

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq)]
pub struct Principal {
    pub name: String,
    pub role: Role,
    /// The hosts whose routers a limited editor may change.
    pub hosts: Option<Vec<String>>,
    pub(crate) auth_method: AuthMethod,
}

/// Roles, in ascending order of privilege.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Viewer,
    Editor,
    Owner,
}

impl Role {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Editor => "editor",
            Self::Owner => "owner",
        }
    }
}

/// Authentication method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AuthMethod {
    Token,
    Login,
    Password,
}

impl Principal {
    /// Returns the caller who has the API token.
    pub fn for_api_token() -> Self {
        Self {
            name: "token".to_owned(),
            role: Role::Owner,
            hosts: None,
            auth_method: AuthMethod::Token,
        }
    }

    /// Reads an optional confirmation. Scripts with the token predate it, and confirm by default.
    pub(crate) fn has_confirmed(&self, confirmation: Option<bool>) -> bool {
        confirmation.unwrap_or(self.auth_method == AuthMethod::Token)
    }

    /// Requires at least the given role.
    pub(crate) fn require_role(&self, role: Role) -> Result<(), EditorError> {
        match self.role >= role {
            true => Ok(()),
            false => Err(EditorError::forbidden(format!(
                "{:?} does not have permission for this action: it needs the role {}",
                self.name,
                role.as_str()
            ))),
        }
    }

    /// Returns the end of a refusal, which tells a limited editor what is allowed.
    pub fn allowed_hosts_note(&self) -> String {
        let note = |hosts: &Vec<String>| format!("; your allowed hosts are {}", hosts.join(", "));
        self.hosts.as_ref().filter(|hosts| !hosts.is_empty()).map(note).unwrap_or_default()
    }
}
