//! Fetches an upstream's certificate, so that an operator can review and pin it.

use std::time::Duration;

use clients::{HttpClientOptions, HttpRequestError, OutboundHttpClient, Scheme, Url};
use serde_json::{Value, json};
use tls::{CertificateInfo, ClientSettings, UpstreamPin};

use crate::accounts::parse_body;
use crate::api_request::EditorRequest;
use crate::authorization::Principal;
use crate::error::EditorError;
use crate::host_scope::scope_error;

/// Returns a certificate only if a transport that pins it would connect.
pub(crate) async fn inspect(
    request: &EditorRequest,
    principal: &Principal,
) -> Result<Value, EditorError> {
    if principal.hosts.is_some() {
        return Err(scope_error("pin an upstream's certificate"));
    }
    let body: Value = parse_body(request)?;
    let url = body["url"].as_str().filter(|text| clients::split_unix_socket(text).is_none());
    let url = url.and_then(|text| text.parse::<Url>().ok());
    let url = url
        .filter(|url| url.scheme == Scheme::Https)
        .ok_or_else(|| EditorError::bad_request("url must be https:// with a host"))?;
    let options = HttpClientOptions { connect_timeout: HANDSHAKE_TIMEOUT, ..Default::default() };
    let client = OutboundHttpClient::new(url, options);

    // This handshake only reads the certificate. The next one verifies that the upstream has its key.
    let unverified = ClientSettings { insecure_skip_verify: true, ..ClientSettings::default() };
    let leaf = client.server_certificate(&unverified).await.map_err(connection_error)?;
    let pin = leaf.as_ref().and_then(UpstreamPin::new).ok_or_else(|| {
        EditorError::test_failed("the upstream's certificate is malformed".to_owned())
    })?;
    let pinned = client.server_certificate(&pin.client_settings()).await;
    pinned.map_err(|error| pin_error(&pin.info, &error))?;
    let is_trusted = client.server_certificate(&ClientSettings::default()).await.is_ok();
    Ok(json!({
        "names": pin.info.server_names,
        "issuer": pin.info.issuer,
        "notAfter": util::rfc3339::format(pin.info.not_after),
        "fingerprint": pin.info.fingerprint,
        "isTrusted": is_trusted,
        "pem": pin.pem,
        "identity": pin.identity,
    }))
}

fn connection_error(error: HttpRequestError) -> EditorError {
    let advice = match error {
        HttpRequestError::Tls { .. } => {
            "use http:// if this port has no TLS, or enable TLS 1.2 there"
        }
        HttpRequestError::Timeout { .. } => {
            "check the address and firewalls, and that this port uses TLS"
        }
        _ => "check the address, and that the application is running",
    };
    EditorError::test_failed(format!("{error}; {advice}"))
}

fn pin_error(info: &CertificateInfo, error: &HttpRequestError) -> EditorError {
    let is_expired = u64::try_from(info.not_after).unwrap_or(0) < auth::unix_now();
    EditorError::test_failed(if is_expired {
        let end = util::rfc3339::format(info.not_after);
        format!("the upstream's certificate expired at {end}; renew it")
    } else if info.version < 3 {
        format!(
            "the upstream's certificate is X.509 version {}; replace it with version 3",
            info.version
        )
    } else {
        format!("the upstream's certificate cannot be pinned: {error}")
    })
}

/// Three handshakes fit into the dashboard's timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
