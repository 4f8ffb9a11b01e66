//! Bandwidth limits for HTTP and TCP.

use serde::{Deserialize, Serialize};

use super::SourceCriterion;
use crate::keyword::Keyword;
use crate::keyword_enums::{BandwidthScope, TcpBandwidthScope};

/// Limits the speed of downloads and uploads.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BandwidthLimit {
    /// Bytes per second to the client, with an optional unit: k, M, G, Ki, Mi or Gi. Default: no
    /// limit. Not in Traefik. Example: `2M`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub download: String,
    /// Bytes per second from the client. Default: no limit. Not in Traefik. Example: `500k`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub upload: String,
    /// Bytes that pass at full speed after a pause, in each direction. Default: a twentieth of the
    /// rate, which is also the minimum. Not in Traefik. Example: `10M`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub burst: String,
    /// The scope of the limit: `client` (default), `request` or `router`. Not in Traefik. Example:
    /// `router`.
    #[serde(skip_serializing_if = "Keyword::is_empty")]
    pub per: Keyword<BandwidthScope>,
    /// Identifies a client. Default: its IP address. Not in Traefik.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_criterion: Option<SourceCriterion>,
}

/// Limits the speed of TCP connections.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TcpBandwidthLimit {
    /// Bytes per second to the client, with an optional unit: k, M, G, Ki, Mi or Gi. Default: no
    /// limit. Not in Traefik. Example: `2M`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub download: String,
    /// Bytes per second from the client. Default: no limit. Not in Traefik. Example: `500k`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub upload: String,
    /// Bytes that pass at full speed after a pause, in each direction. Default: a twentieth of the
    /// rate, which is also the minimum. Not in Traefik. Example: `10M`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub burst: String,
    /// The scope of the limit: `client` (default), `connection` or `router`. Not in Traefik.
    /// Example: `router`.
    #[serde(skip_serializing_if = "Keyword::is_empty")]
    pub per: Keyword<TcpBandwidthScope>,
}
