//! Sends one message to one destination. Errors are stored and shown, so they contain no secret.

mod email;
mod webhook;

use std::time::Duration;

use config::keyword_enums::DestinationKind;
use config::static_config::AlertDestination;

pub(crate) use self::email::is_certificate_pem;
use crate::message::MessageView;
use crate::observation::{TEXT_BYTES_MAX, single_line};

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
    destination: &AlertDestination,
    message: &MessageView,
) -> Result<(), SendError> {
    let kind = destination.validate().map_err(|(option, problem)| format!("{option} {problem}"))?;
    let sending = async {
        match kind {
            DestinationKind::Email => email::send(destination, message).await.map_err(Into::into),
            DestinationKind::Webhook => webhook::post(destination, webhook::generic(message)).await,
            DestinationKind::Slack => webhook::post(destination, webhook::slack(message)).await,
            DestinationKind::Ntfy => webhook::post(destination, webhook::ntfy(message)).await,
        }
    };
    let result = tokio::time::timeout(TIMEOUT, sending).await;
    let result = result.map_err(|_| format!("no response within {TIMEOUT:?}"))?;
    result.map_err(|error| SendError {
        message: single_line(&error.message, TEXT_BYTES_MAX),
        ..error
    })
}

/// Shorter than the dashboard waits for the result of a test.
const TIMEOUT: Duration = Duration::from_secs(15);
