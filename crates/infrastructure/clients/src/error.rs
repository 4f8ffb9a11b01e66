//! Client errors.

use std::io;
use std::time::Duration;

use http::StatusCode;
use rustls::CertificateError;

/// The step of a request that failed. Addresses are shown without passwords and query strings.
#[derive(Debug, thiserror::Error)]
pub enum HttpRequestError {
    #[error("{url:?} {reason}")]
    Url { url: String, reason: &'static str },
    #[error("invalid request: {0}")]
    Request(#[from] http::Error),
    #[error("TLS settings: {0}")]
    TlsSettings(#[from] tls::Error),
    #[error("cannot resolve {host}: {source}")]
    Resolve { host: String, source: io::Error },
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("TLS handshake with {address} failed: {}", describe_tls_error(source))]
    Tls { address: String, source: io::Error },
    #[error("proxy {address} returned {status}")]
    Proxy { address: String, status: StatusCode },
    #[error("{address}: {}", format_error_chain(source))]
    Exchange { address: String, source: hyper::Error },
    #[error("{address}: no {phase} within {limit:?}")]
    Timeout { address: String, phase: &'static str, limit: Duration },
    #[error("{address}: response exceeds {limit} bytes")]
    TooLong { address: String, limit: usize },
    #[error("{address}: stopped after {count} redirects")]
    Redirects { address: String, count: usize },
    #[error("{address} returned {status}{}", detail_suffix(text))]
    Status { address: String, status: StatusCode, text: String, retry_after: Option<Duration> },
    #[error("{address} returned gRPC status {code}{}", detail_suffix(text))]
    Grpc { address: String, code: String, text: String, retry_after: Option<Duration> },
    #[error("{address}: failed to parse the response: {source}")]
    Json { address: String, source: serde_json::Error },
    /// The credentials or the region for signing the request are unavailable.
    #[error("{0}")]
    Credentials(String),
}

impl HttpRequestError {
    /// Returns the retry delay that the server requested.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status { retry_after, .. } | Self::Grpc { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Returns `true` if the server's CA is not trusted, which a setting can fix.
    pub fn is_untrusted_ca(&self) -> bool {
        matches!(self, Self::Tls { source, .. } if untrusted_ca_reason(source).is_some())
    }
}

/// Describes a TLS error. For an untrusted CA, adds rustls's error name so that users can search
/// for it.
fn describe_tls_error(error: &io::Error) -> String {
    match untrusted_ca_reason(error) {
        Some(word) => format!("the server's certificate is not signed by a trusted CA ({word})"),
        None => error.to_string(),
    }
}

fn untrusted_ca_reason(error: &io::Error) -> Option<&'static str> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => Some("UnknownIssuer"),
        rustls::Error::InvalidCertificate(error) => {
            // The server presents a CA certificate as its own. That is accepted only if this
            // certificate is itself trusted.
            tls::is_ca_used_as_leaf(error).then_some("CaUsedAsEndEntity")
        }
        _ => None,
    }
}

fn detail_suffix(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(": {text}") }
}

/// Appends the source chain, because hyper's top-level errors are terse.
fn format_error_chain(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
