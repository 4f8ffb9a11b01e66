//! Sticky session settings.

use serde::{Deserialize, Serialize};

use super::{is_false, is_zero};
use crate::Duration;
use crate::keyword::Keyword;
use crate::keyword_enums::{CookieMode, SameSite};
use crate::secret_resource_refs::{Secret, deserialize_with_role};

/// Sticky sessions (session affinity).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Sticky {
    /// Cookie-based affinity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cookie: Option<StickyCookie>,
    /// Client IP affinity, for load balancers. A sticky cookie takes precedence. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<StickySourceIp>,
}

/// Client IP affinity with a stick table.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StickySourceIp {
    /// Stick table size; when full, the oldest client is evicted. Default: 100000. Not in Traefik.
    pub size: u32,
    /// Idle time after which an entry expires. Default: 30m. Not in Traefik.
    pub expire: Duration,
}

impl Default for StickySourceIp {
    fn default() -> Self {
        Self { size: 100_000, expire: std::time::Duration::from_secs(30 * 60).into() }
    }
}

/// The sticky session cookie.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StickyCookie {
    /// Cookie name. Default: `_` and the first five hexadecimal digits of a SHA-1 of the service's
    /// name. Example: `server`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Adds `Secure`. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub secure: bool,
    /// Adds `HttpOnly`. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub http_only: bool,
    /// Adds `SameSite`: `none`, `lax` or `strict`. Default: none. Example: `lax`.
    #[serde(skip_serializing_if = "Keyword::is_empty")]
    pub same_site: Keyword<SameSite>,
    /// Cookie lifetime in seconds. 0 (default): session cookie; negative: expires immediately.
    /// Example: `3600`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_age: i64,
    /// Time after which a client is balanced again, even if it keeps the cookie, like HAProxy's
    /// `maxlife`. Not with `mode: prefix`. 0 (default): no limit. Not in Traefik. Example: `8h`.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_life: Duration,
    /// Cookie path. Default: `/`. Example: `/shop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Cookie domain. Default: the request host. Example: `example.org`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub domain: String,
    /// `insert` (default), or `prefix`, which prepends the server's name to an application cookie
    /// and strips it from requests. Not in Traefik. Example: `prefix`.
    #[serde(skip_serializing_if = "Keyword::is_empty")]
    pub mode: Keyword<CookieMode>,
    /// Key for deriving cookie values from server addresses, like HAProxy's `dynamic-cookie-key`.
    /// Not in Traefik. Example: `shop`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "deserialize_with_role::<Secret, _>")]
    pub dynamic_key: String,
}

impl Default for StickyCookie {
    fn default() -> Self {
        Self {
            name: String::new(),
            secure: false,
            http_only: false,
            same_site: Keyword::default(),
            max_age: 0,
            max_life: Duration::default(),
            path: Some("/".to_owned()),
            domain: String::new(),
            mode: Keyword::default(),
            dynamic_key: String::new(),
        }
    }
}
