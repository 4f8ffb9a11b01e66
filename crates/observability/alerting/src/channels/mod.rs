//! Sends one message to one destination. Errors are stored and shown, so they contain no secret.

mod email;
mod smtp_stream;
mod webhook;

use std::time::Duration;

use config::static_config::{AlertChannel, ClientTls};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::destination::Destination;
use crate::message::{MessageView, TEST};
use crate::observation::{TEXT_BYTES_MAX, single_line};

/// The result of a delivery to at least one recipient.
#[derive(Debug, Default)]
pub(crate) struct Receipt {
    /// The addresses that a mail server has refused for now.
    pub(crate) deferred: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct SendError {
    pub(crate) message: String,
    pub(crate) retry_after: Option<Duration>,
}

impl From<String> for SendError {
    fn from(message: String) -> Self {
        Self { message, retry_after: None }
    }
}

pub(crate) async fn send(
    destination: &Destination,
    message: &MessageView,
) -> Result<Receipt, SendError> {
    let channel = destination.valid_channel()?;
    let sending = async {
        let (endpoint, payload) = match channel {
            AlertChannel::Email(mailboxes) => return Ok(email::send(mailboxes, message).await?),
            AlertChannel::Webhook(endpoint) => (endpoint, webhook::generic(message)),
            AlertChannel::Slack(endpoint) => (endpoint, webhook::slack(message)),
            AlertChannel::Ntfy(endpoint) => (endpoint, webhook::ntfy(message)),
            AlertChannel::Heartbeat(endpoint) => (endpoint, webhook::heartbeat()),
        };
        webhook::send(endpoint, payload).await.map(|()| Receipt::default())
    };
    // SMTP has a timeout for each step.
    let result = if matches!(channel, AlertChannel::Email(_)) && message.status != TEST {
        sending.await
    } else {
        tokio::time::timeout(TIMEOUT, sending)
            .await
            .map_err(|_| format!("no response within {TIMEOUT:?}"))?
    };
    result.map_err(|error| SendError {
        message: single_line(&error.message, TEXT_BYTES_MAX),
        ..error
    })
}

pub(crate) fn is_certificate_pem(text: &str) -> bool {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    !text.contains("PRIVATE KEY") && certificates.is_ok_and(|all| !all.is_empty())
}

/// Returns `None` for the system's CAs.
async fn load_tls(ca: &str) -> Result<Option<clients::ClientTlsConfig>, String> {
    if ca.is_empty() {
        return Ok(None);
    }
    let tls = ClientTls { ca: ca.to_owned(), ..ClientTls::default() };
    let loaded = tasks::spawn_blocking(move || clients::load_tls_config(&tls)).await;
    loaded.map_err(|error| error.to_string())?.map(Some).map_err(|error| error.to_string())
}

/// Shorter than the dashboard waits for the result of a test.
const TIMEOUT: Duration = Duration::from_secs(15);
