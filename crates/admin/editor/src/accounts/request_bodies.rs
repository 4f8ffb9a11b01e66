//! The JSON request bodies of the account endpoints.

use serde::Deserialize;

use crate::authorization::Role;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoginRequest {
    pub(super) name: String,
    pub(super) password: String,
    #[serde(default)]
    pub(super) code: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SetupRequest {
    /// The ACME contact address.
    #[serde(default)]
    pub(crate) email: Option<String>,
    pub(super) key: String,
    pub(super) name: String,
    pub(super) password: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PasswordChangeRequest {
    pub(super) password: String,
    pub(super) new: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TotpRequest {
    pub(super) password: String,
    #[serde(default)]
    pub(super) secret: Option<String>,
    #[serde(default)]
    pub(super) code: Option<String>,
    #[serde(default)]
    pub(super) remove: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UserUpdateRequest {
    pub(super) name: String,
    #[serde(default)]
    pub(super) password: Option<String>,
    #[serde(default)]
    pub(super) role: Option<Role>,
    /// The caller's password. It or the token is needed for a user who may download backups.
    #[serde(default, rename = "currentPassword")]
    pub(super) current_password: Option<String>,
    /// Fails if the user exists, instead of updating it.
    #[serde(default)]
    pub(super) create: bool,
    /// Fails if the user does not exist, instead of adding it.
    #[serde(default)]
    pub(super) update: bool,
    /// Disables the user's two-factor authentication. It needs `currentPassword` and `code`.
    #[serde(default, rename = "removeFactor")]
    pub(super) remove_factor: bool,
    /// The caller's TOTP code, if the caller has two-factor authentication.
    #[serde(default)]
    pub(super) code: Option<String>,
    /// `null` removes the restriction.
    #[serde(default, deserialize_with = "deserialize_nullable")]
    pub(super) hosts: Option<Option<Vec<String>>>,
    #[serde(default)]
    pub(super) remove: bool,
}

/// Distinguishes `null` from an absent field.
fn deserialize_nullable<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}
