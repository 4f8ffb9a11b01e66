//! Load balancer settings for hashing, ejection and retries.

use serde::{Deserialize, Serialize};

use crate::Duration;
use crate::keyword::Keyword;
use crate::keyword_enums::HashSource;

/// The part of a request that the `hash` strategy maps to a server. Not in Traefik.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HashKey {
    /// `header`, `cookie`, `query` (one parameter), `path`, or `uri` (path and query). Required.
    /// Not in Traefik. Example: `header`.
    #[serde(skip_serializing_if = "Keyword::is_empty")]
    pub by: Keyword<HashSource>,
    /// Name of the header, cookie or query parameter. Requests without it are balanced by round
    /// robin. Not in Traefik. Example: `X-User`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
}

/// Ejection of servers by error rate. Not in Traefik.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OutlierDetection {
    /// Share of 5xx responses and failed requests that ejects a server, from 1 to 100. Default: 50.
    /// Not in Traefik.
    pub error_percent: u32,
    /// Requests within `window` that a server must have before it can be ejected. Default: 10. Not
    /// in Traefik.
    pub min_requests: u32,
    /// Time over which requests are counted. Default: 10s. Not in Traefik.
    pub window: Duration,
    /// Duration of an ejection. Default: 30s. Not in Traefik.
    pub ejection_time: Duration,
    /// Largest share of the servers that may be ejected or down, from 1 to 100. The last available
    /// server is never ejected. Default: 50. Not in Traefik.
    pub max_ejection_percent: u32,
}

impl Default for OutlierDetection {
    fn default() -> Self {
        Self {
            error_percent: 50,
            min_requests: 10,
            window: Duration::from_millis(10_000),
            ejection_time: Duration::from_millis(30_000),
            max_ejection_percent: 50,
        }
    }
}

/// A limit on retries, relative to the requests of the last ten seconds. Not in Traefik.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RetryBudget {
    /// Retries per 100 requests, from 0 to 100. Default: 20. Not in Traefik.
    pub percent: u32,
    /// Retries in ten seconds that are allowed however few requests there are. Default: 10. Not in
    /// Traefik.
    pub min_retries: u32,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self { percent: 20, min_retries: 10 }
    }
}
