//! What keeps a client with its server.

use serde::{Deserialize, Serialize};

use super::{is_false, is_zero};
use crate::Duration;
use crate::references::{Secret, with_role};

/// Keeps a client with its server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Sticky {
    /// By a cookie.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<StickyCookie>,
    /// By the client's address, for load balancers. A cookie that names a server goes first. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<StickySource>,
}

/// Keeps a client with the server that its address had last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StickySource {
    /// Clients that are remembered; a full table forgets the oldest. Default: 100000. Not in
    /// Traefik.
    pub size: u32,
    /// How long a client is remembered that does not come back. Default: 30m. Not in Traefik.
    pub expire: Duration,
}

impl Default for StickySource {
    fn default() -> Self {
        Self { size: 100_000, expire: std::time::Duration::from_secs(30 * 60).into() }
    }
}

/// The cookie that names a client's server.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StickyCookie {
    /// Name of the cookie. Default: `_` and the first five hexadecimal digits of a SHA-1 of the
    /// service's name. Example: `server`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Adds `Secure`. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub secure: bool,
    /// Adds `HttpOnly`. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub http_only: bool,
    /// Adds `SameSite`: `none`, `lax` or `strict`. Default: none. Example: `lax`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub same_site: String,
    /// Seconds that the cookie lives. 0 (default): as long as the browser runs; negative: it is
    /// deleted at once. Example: `3600`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_age: i64,
    /// Path it is for. Default: `/`. Example: `/shop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Domain it is for. Default: the host that was asked. Example: `example.org`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// `insert` (default), or `prefix`: puts the server's name before the value of a cookie that the application
    /// sets, and takes it off again. Not in Traefik. Example: `prefix`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mode: String,
    /// Names servers by this key and their addresses, as HAProxy's `dynamic-cookie-key` does. Not in Traefik.
    /// Example: `shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "with_role::<Secret, _>")]
    pub dynamic_key: String,
}

impl Default for StickyCookie {
    fn default() -> Self {
        Self {
            name: String::new(),
            secure: false,
            http_only: false,
            same_site: String::new(),
            max_age: 0,
            path: Some("/".to_owned()),
            domain: String::new(),
            mode: String::new(),
            dynamic_key: String::new(),
        }
    }
}
