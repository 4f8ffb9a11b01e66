//! An HTTP/2 connection that the threads of the load share.

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use bytes::Bytes;
use h2::Reason;
use h2::client::SendRequest;
use hyper::Request;
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio_rustls::TlsConnector;

use super::request::{AppResponse, Pacing, TIMEOUT, UPLOAD_CHUNK};

pub(super) struct Http2Client {
    runtime: Handle,
    origin: String,
    sender: SendRequest<Bytes>,
    has_failed: AtomicBool,
}

impl Http2Client {
    /// Without TLS, it uses prior knowledge. Another thread must drive the runtime.
    pub(super) fn open(
        runtime: &Handle,
        socket: TcpStream,
        tls: Option<&Arc<ClientConfig>>,
        host: &str,
    ) -> Result<Self> {
        socket.set_nonblocking(true)?;
        let sender = block_with_timeout(runtime, async {
            let socket = tokio::net::TcpStream::from_std(socket)?;
            let Some(config) = tls else { return handshake(socket).await };
            let connector = TlsConnector::from(Arc::clone(config));
            let stream = connector.connect(host.to_owned().try_into()?, socket).await;
            handshake(stream.context("TLS handshake")?).await
        })?;
        let origin = format!("{}://{host}", if tls.is_some() { "https" } else { "http" });
        Ok(Self { runtime: runtime.clone(), origin, sender, has_failed: AtomicBool::new(false) })
    }

    /// Sends a GET, or a POST with an upload. Returns `None` if the connection was unusable, or if
    /// the proxy guarantees that it has not processed the request (RFC 9113 section 8.7).
    pub(super) fn send(&self, path: &str, upload: Option<Pacing>) -> Result<Option<AppResponse>> {
        if self.has_failed.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let request = Request::builder()
            .method(if upload.is_some() { "POST" } else { "GET" })
            .uri(format!("{}{path}", self.origin))
            .body(())?;
        let Ok((response, mut stream)) =
            self.sender.clone().send_request(request, upload.is_none())
        else {
            return Ok(None);
        };
        let mut sent_bytes = 0;
        if let Some(pacing) = upload {
            // If sending fails, the response has the reason.
            let mut send_chunk = || stream.send_data(Bytes::from_static(UPLOAD_CHUNK), false);
            sent_bytes =
                pacing.ticks().map_while(|()| send_chunk().ok()).count() * UPLOAD_CHUNK.len();
            let _ = stream.send_data(Bytes::new(), true);
        }
        let result = block_with_timeout(&self.runtime, async {
            let mut response = match response.await {
                Err(error) if is_unprocessed(&error) => return Ok(None),
                result => result?,
            };
            let mut body = String::new();
            while let Some(chunk) = response.body_mut().data().await.transpose()? {
                body.push_str(&String::from_utf8_lossy(&chunk));
                response.body_mut().flow_control().release_capacity(chunk.len())?;
            }
            Ok(Some(AppResponse { status: response.status().as_u16(), body, sent_bytes }))
        });
        result.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }
}

async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<Bytes>> {
    let (sender, driver) = h2::client::handshake(socket).await?;
    tokio::spawn(driver);
    Ok(sender)
}

fn is_unprocessed(error: &h2::Error) -> bool {
    let reason = if error.is_go_away() { Reason::NO_ERROR } else { Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(reason)
}

fn block_with_timeout<T>(runtime: &Handle, future: impl Future<Output = Result<T>>) -> Result<T> {
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, future).await })?
}
