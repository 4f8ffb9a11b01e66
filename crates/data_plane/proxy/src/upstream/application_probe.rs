//! Finds out whether an application listens behind a port, with connections that send nothing.
//!
//! A handshake proves little: Docker's published port accepts connections before the application
//! listens, and then closes them, or hangs while the container has no network. An application keeps
//! a new connection open, and closes it once the probe has closed its side.

use std::time::{Duration, Instant};

use routing::Endpoint;
use telemetry::ReasonCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::net::{ConnectMode, DialedStream};
use crate::upstream::connect::connect_with_timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a probe's connection must stay open, beyond two round trips.
const OPEN_TIME_MIN: Duration = Duration::from_millis(100);
const PROMPT_CLOSE_MAX: Duration = Duration::from_millis(300);
/// A little more than the 3 s after which Linux gives up on an absent neighbor.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(3500);

/// Why a probe has found no application.
#[derive(Clone, Copy)]
pub(super) enum ProbeFailure {
    NoConnection(ReasonCode),
    /// The port accepts connections, and closes them.
    Closed,
}

/// Probes a server. Calls `on_accepted` for each connection that its port accepts.
pub(super) async fn probe(endpoint: &Endpoint, on_accepted: impl Fn()) -> Result<(), ProbeFailure> {
    // A port that hangs closes the connection too, when it gives up. So only a prompt close counts,
    // and a late one is checked with another connection.
    loop {
        let mut stream = open_connection(endpoint, &on_accepted).await?;
        let (_, half_closed_at) = (stream.shutdown().await, Instant::now());
        let is_ignored = timeout(CLOSE_TIMEOUT, stream.read(&mut [0])).await.is_err();
        // The few servers that ignore a half-close pass after the timeout.
        if is_ignored || half_closed_at.elapsed() <= PROMPT_CLOSE_MAX {
            break;
        }
    }
    // The port may have given up at that very moment.
    open_connection(endpoint, &on_accepted).await.map(drop)
}

/// Returns a connection that has stayed open for a moment.
async fn open_connection(
    endpoint: &Endpoint,
    on_accepted: impl Fn(),
) -> Result<DialedStream, ProbeFailure> {
    let started_at = Instant::now();
    let mode = ConnectMode::EitherSendsFirst;
    let connected = connect_with_timeout(endpoint, None, mode, Some(CONNECT_TIMEOUT)).await;
    let mut stream = connected.map_err(|failure| ProbeFailure::NoConnection(failure.reason))?;
    on_accepted();
    // An HTTP/2 server sends its settings first.
    match timeout(OPEN_TIME_MIN + 2 * started_at.elapsed(), stream.read(&mut [0])).await {
        Ok(Ok(0) | Err(_)) => Err(ProbeFailure::Closed),
        Ok(Ok(1..)) | Err(_) => Ok(stream),
    }
}
