//! Forwarding errors, their only mapping to status codes, and what they mean for load balancing.
//!
//! Every protocol asks the same methods:
//! - Whose fault is it? [`ProxyError::side`] and [`ProxyError::counts_against_server`].
//! - May another server get the request? [`ProxyError::is_unprocessed`].
//! - Does a sticky client stay? [`ProxyError::moves_sticky_client`].

use http::StatusCode;
use telemetry::ReasonCode;

use crate::body::BodyError;

impl BodyError {
    /// Returns the failure reason for a request whose body failed with this error.
    pub fn request_failure_reason(self) -> ReasonCode {
        match self {
            Self::Cut | Self::StreamReset | Self::StreamCancelled | Self::ClientLeft => {
                ReasonCode::ClientGone
            }
            Self::TimedOut => ReasonCode::ClientTimeout,
            Self::UpstreamTimedOut(reason) => reason,
            Self::ServerDown => ReasonCode::ServerMarkedDown,
            Self::Malformed => ReasonCode::ClientMalformed,
            Self::TooLarge => ReasonCode::RequestBodyTooLarge,
            Self::Transform | Self::Spent => ReasonCode::Internal,
            Self::Denied => ReasonCode::Middleware,
        }
    }
}

/// The party responsible for a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureSide {
    Client,
    Upstream,
    Internal,
}

/// What an HTTP/2 server has turned down, without processing the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http2Refusal {
    /// It closed the connection during the handshake.
    Connection,
    /// It sent REFUSED_STREAM, or a GOAWAY that excludes the stream.
    Stream,
}

/// Why a request could not be forwarded or served.
#[derive(Clone, Debug)]
pub struct ProxyError {
    pub reason: ReasonCode,
    /// Whether any byte of the request reached the upstream. If not, a retry is safe.
    pub request_was_sent: bool,
    /// Whether this side gave up on the connection, so that the upstream may yet run the request.
    pub is_abandoned: bool,
    /// Whether the upstream reset its HTTP/2 stream with CANCEL.
    pub is_cancelled: bool,
    pub refusal: Option<Http2Refusal>,
    /// The OS or TLS library error, for the log.
    pub detail: Option<Box<str>>,
}

impl ProxyError {
    /// Creates a failure that occurred before any byte reached an upstream.
    pub fn before_sending(reason: ReasonCode) -> Self {
        Self {
            reason,
            request_was_sent: false,
            is_abandoned: false,
            is_cancelled: false,
            refusal: None,
            detail: None,
        }
    }

    /// Creates a failure that occurred after at least one byte reached the upstream.
    pub fn after_sending(reason: ReasonCode) -> Self {
        Self { request_was_sent: true, ..Self::before_sending(reason) }
    }

    /// Creates a failure of a connection that the upstream has not closed.
    pub fn abandoned(reason: ReasonCode) -> Self {
        Self { is_abandoned: true, ..Self::after_sending(reason) }
    }

    /// Creates the failure of a request that an HTTP/2 server has turned down.
    pub fn refused(reason: ReasonCode, refusal: Http2Refusal) -> Self {
        Self { refusal: Some(refusal), ..Self::before_sending(reason) }
    }

    /// Attaches the underlying error.
    #[must_use]
    pub fn with_detail(mut self, detail: impl ToString) -> Self {
        self.detail = Some(detail.to_string().into_boxed_str());
        self
    }

    /// Returns the reason code followed by the detail, if any.
    pub fn message(&self) -> String {
        match &self.detail {
            None => self.reason.as_str().to_owned(),
            Some(detail) => format!("{}: {detail}", self.reason.as_str()),
        }
    }

    /// Returns `true` if no connection was established, so the upstream never saw the request.
    pub fn is_unreachable(&self) -> bool {
        let is_connect_error = matches!(
            self.reason,
            ReasonCode::DnsFailed
                | ReasonCode::ConnectRefused
                | ReasonCode::ConnectTimeout
                | ReasonCode::ConnectFailed
                | ReasonCode::TlsHandshakeFailed
        );
        (is_connect_error || self.refusal == Some(Http2Refusal::Connection))
            && !self.request_was_sent
    }

    /// Returns `true` if the server has processed nothing, and another may do better. Any request
    /// may then go there.
    pub fn is_unprocessed(&self) -> bool {
        let is_specific_to_server = match self.reason {
            // Each server has its own supply of local ports.
            ReasonCode::PortsExhausted => true,
            _ if self.is_connection_lost() => self.refusal.is_some(),
            _ => self.side() == FailureSide::Upstream && !self.is_loop(),
        };
        is_specific_to_server && !self.request_was_sent
    }

    /// Returns `true` if a sticky client must give up its session at once, because the server
    /// offers no usable connection. Any other single failure may be that of one URL or one moment.
    pub fn moves_sticky_client(&self) -> bool {
        self.is_unprocessed()
            && self.counts_against_server()
            && self.refusal != Some(Http2Refusal::Stream)
    }

    /// Returns `true` if a forwarding loop was detected. A retry would loop too.
    pub fn is_loop(&self) -> bool {
        self.reason == ReasonCode::Loop
    }

    /// Returns `true` if the connection closed before the response started.
    pub fn is_connection_lost(&self) -> bool {
        matches!(
            self.reason,
            ReasonCode::UpstreamClosedBeforeHeaders
                | ReasonCode::UpstreamResetBeforeHeaders
                | ReasonCode::ServerMarkedDown
        )
    }

    /// Returns `true` if the server itself has closed or reset the connection of a request.
    pub fn is_dropped(&self) -> bool {
        self.is_connection_lost()
            && self.counts_against_server()
            && self.refusal.is_none()
            && !self.is_abandoned
            && !self.is_cancelled
    }

    /// Returns `true` if the upstream was too slow for one of the transport's timeouts.
    pub fn is_upstream_timeout(&self) -> bool {
        matches!(
            self.reason,
            ReasonCode::ConnectTimeout
                | ReasonCode::ResponseHeaderTimeout
                | ReasonCode::UpstreamReadTimeout
                | ReasonCode::UpstreamWriteTimeout
                | ReasonCode::UpstreamUnresponsive
                | ReasonCode::AttemptTimeout
        )
    }

    /// Returns `true` if health checks and the server's status count the failure.
    pub fn counts_against_server(&self) -> bool {
        // A consequence of an outage must not prolong it.
        self.side() == FailureSide::Upstream && self.reason != ReasonCode::ServerMarkedDown
    }

    /// Returns the party responsible. There is no default, because clients could eject a server
    /// with any reason that is wrongly the upstream's.
    pub fn side(&self) -> FailureSide {
        match self.reason {
            ReasonCode::NoRouterMatched
            | ReasonCode::DeniedCharacter
            | ReasonCode::AmbiguousPath
            | ReasonCode::MisdirectedRequest
            | ReasonCode::MalformedRequest
            | ReasonCode::RequestHeadTooLarge
            | ReasonCode::HeaderAlias
            | ReasonCode::NotSupported
            | ReasonCode::RequestBodyTooLarge
            | ReasonCode::ClientGone
            | ReasonCode::ClientTimeout
            | ReasonCode::ClientWriteTimeout
            | ReasonCode::ClientMalformed => FailureSide::Client,
            ReasonCode::RouterClosed
            | ReasonCode::Middleware
            | ReasonCode::BrowserCheck
            | ReasonCode::InternalService
            | ReasonCode::NoFile
            | ReasonCode::DescriptorsExhausted
            | ReasonCode::PortsExhausted
            | ReasonCode::MemoryShort
            | ReasonCode::DescriptorsShort
            | ReasonCode::UnsupportedScheme
            // A slow client or middleware can cause these two.
            | ReasonCode::RouterTimeout
            | ReasonCode::IdleTimeout
            | ReasonCode::Shutdown
            | ReasonCode::Internal => FailureSide::Internal,
            ReasonCode::NoHealthyServer
            | ReasonCode::ServersBusy
            | ReasonCode::ServerMarkedDown
            | ReasonCode::Loop
            | ReasonCode::DnsFailed
            | ReasonCode::ConnectRefused
            | ReasonCode::ConnectTimeout
            | ReasonCode::ConnectFailed
            | ReasonCode::TlsHandshakeFailed
            | ReasonCode::TlsVerifyFailed
            | ReasonCode::ResponseHeaderTimeout
            | ReasonCode::UpstreamReadTimeout
            | ReasonCode::UpstreamWriteTimeout
            | ReasonCode::UpstreamUnresponsive
            | ReasonCode::AttemptTimeout
            | ReasonCode::UpstreamClosedBeforeHeaders
            | ReasonCode::UpstreamResetBeforeHeaders
            | ReasonCode::UpstreamMalformed
            | ReasonCode::UpstreamHeadTooLarge
            | ReasonCode::AccelRedirectFailed
            | ReasonCode::UpstreamCutBody => FailureSide::Upstream,
        }
    }

    /// Returns the status for the client, like Traefik's `ComputeStatusCode`: 502 for EOF, 499 for
    /// cancellation, 504 for timeouts, 502 for other network errors, and 500 otherwise.
    pub fn status(&self) -> StatusCode {
        let code = match self.reason {
            ReasonCode::NoHealthyServer
            | ReasonCode::ServersBusy
            | ReasonCode::MemoryShort
            | ReasonCode::DescriptorsShort => 503,
            ReasonCode::Loop => 508,
            ReasonCode::DnsFailed
            | ReasonCode::ConnectRefused
            | ReasonCode::ConnectFailed
            | ReasonCode::AccelRedirectFailed
            | ReasonCode::DescriptorsExhausted
            | ReasonCode::PortsExhausted
            | ReasonCode::ServerMarkedDown
            | ReasonCode::TlsHandshakeFailed
            | ReasonCode::UpstreamClosedBeforeHeaders
            | ReasonCode::UpstreamResetBeforeHeaders => 502,
            ReasonCode::RouterTimeout => 504,
            _ if self.is_upstream_timeout() => 504,
            // Traefik: 499 or 504, depending on timing. RFC 9110, 15.5.9: the client did not finish
            // in time; it did not disconnect, and the upstream was not slow.
            ReasonCode::ClientTimeout => 408,
            ReasonCode::ClientGone => 499,
            ReasonCode::ClientMalformed => 400,
            ReasonCode::RequestBodyTooLarge => 413,
            ReasonCode::RequestHeadTooLarge => 431,
            _ => 500,
        };
        StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}
