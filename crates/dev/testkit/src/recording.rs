//! The recorded result of one scenario request.

use std::collections::BTreeMap;
use std::io::Read;

use aws_lc_rs::digest;
use flate2::read::GzDecoder;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One recorded request and its response. Empty parts are omitted from the file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedExchange {
    /// The request's label, which identifies it in the file.
    pub request: String,
    /// Protocol version, ALPN and certificate of the handshake.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<String>,
    /// Interim (1xx) responses: the status line, then the headers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub interim: Vec<Vec<String>>,
    /// The status line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    /// Header lines sorted by name. Lines with the same name keep their order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    /// The body, unless empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// The body as JSON. Replaces `body`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<Value>,
    /// The body as Prometheus metrics: Traefik's families and samples, without values that vary
    /// between runs. Replaces `body`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub metrics: Vec<String>,
    /// Trailer field lines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trailers: Vec<String>,
    /// The bytes received through the tunnel after a 101.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<String>,
    /// How the connection ended, unless it stays open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// For repeated requests, the count of each distinct response.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub counts: BTreeMap<String, usize>,
    /// The runtime configuration that the API reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rawdata: Option<Value>,
    /// An access log line, with varying values masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<Value>,
    /// The span tree of one trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<Value>,
    /// The requests that the upstreams received: request line, headers sorted by name, empty line,
    /// body.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub upstream: Vec<Vec<String>>,
}

impl RecordedExchange {
    /// Returns a copy without the named parts.
    pub fn without_parts(&self, parts: &[String]) -> serde_json::Result<Self> {
        let mut value = serde_json::to_value(self)?;
        for part in parts {
            if let Some(members) = value.as_object_mut() {
                members.remove(part);
            }
        }
        serde_json::from_value(value)
    }
}

/// Returns header lines sorted by name. Lines with the same name keep their order.
pub fn sorted_header_lines(headers: &[(String, String)]) -> Vec<String> {
    let mut headers: Vec<_> = headers.iter().collect();
    headers.sort_by_cached_key(|(name, _)| name.to_ascii_lowercase());
    headers.into_iter().map(|(name, value)| format!("{name}: {value}")).collect()
}

/// Returns a body as a string, or its size and hash if it is long or binary.
pub fn body_text(bytes: &[u8]) -> Option<String> {
    match std::str::from_utf8(bytes) {
        _ if bytes.is_empty() => None,
        Ok(text) if bytes.len() <= INLINE_BODY_BYTES_MAX => Some(text.to_owned()),
        _ => {
            let digest = digest::digest(&digest::SHA256, bytes);
            let hash: String = digest.as_ref()[..6].iter().map(|b| format!("{b:02x}")).collect();
            Some(format!("({} bytes, sha256 {hash})", bytes.len()))
        }
    }
}

/// Decompresses a body. Returns `None` if the content coding is unknown or the data is corrupt.
///
/// Like many clients, it stops after one gzip member or zstd frame.
pub fn decompress(coding: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    match coding {
        "gzip" => GzDecoder::new(bytes).read_to_end(&mut content).ok()?,
        "br" => brotli::Decompressor::new(bytes, 4096).read_to_end(&mut content).ok()?,
        "zstd" => zstd::Decoder::new(bytes).ok()?.single_frame().read_to_end(&mut content).ok()?,
        _ => return None,
    };
    Some(content)
}

const INLINE_BODY_BYTES_MAX: usize = 600;
