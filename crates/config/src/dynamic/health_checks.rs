//! How servers are found well or not.

use serde::{Deserialize, Serialize};

use super::{Named, is_zero};
use crate::Duration;
use crate::references::secret_values;

/// Asks servers whether they are well.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServerHealthCheck {
    /// Scheme to ask with. Default: that of the server's URL. Example: `https`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scheme: String,
    /// `http` (default) or `grpc`, and beyond Traefik `tcp`, which only connects. Example: `tcp`.
    pub mode: String,
    /// Path to ask for. Example: `/health`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Method of the request. Default: `GET`. Example: `HEAD`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// Expected status. Default: any from 200 to 399. Example: `204`.
    #[serde(skip_serializing_if = "is_zero")]
    pub status: u16,
    /// Port to ask. Default: that of the server's URL. Example: `8081`.
    #[serde(skip_serializing_if = "is_zero")]
    pub port: u16,
    /// Time between two checks. Default: 30s.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub interval: Duration,
    /// Interval for servers that are down. Default: `interval`. Example: `5s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy_interval: Option<Duration>,
    /// Time an answer may take. Default: 5s.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub timeout: Duration,
    /// Host header of the request. Default: that of the server's URL. Example: `shop.example.org`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Follows redirections. Default: true.
    pub follow_redirects: Option<bool>,
    /// Headers of the request. Example: `{X-Check: health}`.
    #[serde(skip_serializing_if = "Named::is_empty")]
    #[serde(deserialize_with = "secret_values")]
    pub headers: Named<String>,
    /// Body of the request. Not in Traefik. Example: `ping`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// Good answers in a row that take in a server which is out. Default: 1. Not in Traefik.
    /// Example: `2`.
    #[serde(skip_serializing_if = "is_zero")]
    pub rise: u32,
    /// Bad answers in a row that take out a server which is in. Default: 1. Not in Traefik.
    /// Example: `3`.
    #[serde(skip_serializing_if = "is_zero")]
    pub fall: u32,
    /// What a good answer looks like. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expect: Option<HealthCheckExpect>,
}

/// Says what a good answer to a health check looks like. Not in Traefik.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheckExpect {
    /// Statuses, in place of `status`: codes (`204`), ranges (`200-399`) and regular expressions
    /// for the whole code (`(2|3)[0-9][0-9]`). Example: `[200-299, "3[0-9]8"]`. Not in Traefik.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub status: Vec<String>,
    /// Text that the first 64 KiB of the body have to contain. Example: `ready`. Not in Traefik.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// A regular expression that has to match somewhere in the first 64 KiB of the body. Example:
    /// `^ready`. Not in Traefik.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub body_regex: String,
}

impl Default for ServerHealthCheck {
    fn default() -> Self {
        Self {
            scheme: String::new(),
            mode: "http".to_owned(),
            path: String::new(),
            method: String::new(),
            status: 0,
            port: 0,
            interval: std::time::Duration::from_secs(30).into(),
            unhealthy_interval: None,
            timeout: std::time::Duration::from_secs(5).into(),
            hostname: String::new(),
            follow_redirects: Some(true),
            headers: Named::new(),
            body: String::new(),
            rise: 0,
            fall: 0,
            expect: None,
        }
    }
}

/// Takes a server out for a while after failures of real requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PassiveServerHealthCheck {
    /// Time in which failures are counted, and for which the server is then out. Default: 10s.
    pub failure_window: Duration,
    /// Failures within that time that take the server out. Default: 1.
    pub max_failed_attempts: u32,
}

impl Default for PassiveServerHealthCheck {
    fn default() -> Self {
        Self { failure_window: std::time::Duration::from_secs(10).into(), max_failed_attempts: 1 }
    }
}

/// Turns health propagation on.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HealthCheck {}
