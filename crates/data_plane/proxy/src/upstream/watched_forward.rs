//! Forwards a request that is aborted when its server is marked down.

use std::any::Any;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use exchange::{Body, BodyError, BodyFrame, BodyStream, ProxyError, Request, Response};
use telemetry::ReasonCode;

use crate::net::ConnectMode;
use crate::upstream::attempt::Attempt;
use crate::upstream::connect::connect_with_timeout;
use crate::upstream::forward::forward;
use crate::upstream::server_watch::ServerWatch;

/// Long enough for the kernel to repeat a lost SYN.
const SILENCE_MIN: Duration = Duration::from_millis(1500);

/// Forwards a request, and aborts it or its response body when the server is marked down.
pub(crate) async fn forward_watched(
    attempt: &Attempt<'_>,
    request: &mut Request,
) -> Result<Response, ProxyError> {
    let watch = attempt.worker.server_watches.watch(&attempt.server.endpoint);
    let outcome = watch.cancel_on_down(pin!(forward(attempt, request))).await;
    let Some(result) = outcome else {
        // The request itself may have blocked the server. It moves only if the machine is silent.
        let is_abandoned = attempt.history.may_duplicate() && is_silent(attempt).await;
        return Err(ProxyError {
            is_abandoned,
            ..ProxyError::after_sending(ReasonCode::ServerMarkedDown)
        });
    };
    let mut response = result?;
    response.body = match response.body.take() {
        Body::Stream(body) => Body::Stream(Box::new(WatchedBody { body: Some(body), watch })),
        body => body,
    };
    Ok(response)
}

/// Returns `true` if the server's machine neither accepts nor refuses a connection.
async fn is_silent(attempt: &Attempt<'_>) -> bool {
    let (endpoint, client) = (&attempt.server.endpoint, attempt.connections.client);
    let mode = ConnectMode::EitherSendsFirst;
    let connected = connect_with_timeout(endpoint, client, mode, Some(SILENCE_MIN)).await;
    connected.is_err_and(|it| {
        matches!(it.reason, ReasonCode::ConnectTimeout | ReasonCode::ConnectFailed)
    })
}

/// A streaming response body that fails when its server is marked down.
struct WatchedBody {
    /// `None` once the server is down. Dropping it closes the upstream connection or stream.
    body: Option<Box<dyn BodyStream>>,
    watch: ServerWatch,
}

impl WatchedBody {
    fn close_if_down(&mut self, context: &Context<'_>) {
        if self.watch.poll_down(context) && self.body.take().is_some() {
            // A reader that splices waits for the socket that has just been closed.
            context.waker().wake_by_ref();
        }
    }
}

impl BodyStream for WatchedBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        self.close_if_down(context);
        match &mut self.body {
            Some(body) => body.poll_frame(context),
            None => Poll::Ready(Some(Err(BodyError::ServerDown))),
        }
    }

    fn remaining(&self) -> Option<u64> {
        self.body.as_ref()?.remaining()
    }

    fn zero_copy_source(&mut self) -> Option<&mut dyn Any> {
        self.body.as_mut()?.zero_copy_source()
    }

    fn hint_read_size(&mut self, size: usize) {
        if let Some(body) = &mut self.body {
            body.hint_read_size(size);
        }
    }

    fn poll_upload(&mut self, context: &mut Context<'_>) {
        self.close_if_down(context);
        if let Some(body) = &mut self.body {
            body.poll_upload(context);
        }
    }
}
