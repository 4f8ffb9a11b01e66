//! The upstream client: gets a connection, sends the request and reads the response.
//!
//! Start with `forward.rs`. A connection carries either one request at a time (`non_multiplexed/`),
//! in a protocol from `protocol_trait.rs`, or many concurrently (`http2/`).
//!
//! A silent server shows as a slow connect (`hedged_connect.rs`) or as unacknowledged data
//! (`response_timer.rs`). `attempt.rs` decides whether the request may leave it, and
//! `recovery_probes.rs` probes it. `balance::reachability` decides whether it is gone.

mod application_probe;
pub(crate) mod attempt;
mod attempt_deadlines;
pub(crate) mod balancer_feedback;
mod cgi_variables;
mod close_evidence;
pub(crate) mod concurrency_queue;
pub(crate) mod connect;
mod directory;
mod fastcgi;
pub(crate) mod forward;
mod forward_proxy;
mod hedged_connect;
mod http1;
pub(crate) mod http2;
mod idle_expiry;
pub(crate) mod idle_list;
pub(crate) mod loop_detection;
pub(crate) mod non_multiplexed;
pub(crate) mod ntlm_pinning;
pub(crate) mod pool;
pub(crate) mod prepare_request;
mod protocol_trait;
pub(crate) mod recovery_probes;
mod resend;
mod response_timer;
pub(crate) mod server_watch;
mod uwsgi;
pub(crate) mod watched_forward;

use std::time::Duration;

use http::StatusCode;

pub(crate) use self::non_multiplexed::ResponseBody;

/// Time for an upstream to respond to `Expect: 100-continue` before the body is sent anyway. Go's
/// value.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

fn is_interim(status: StatusCode) -> bool {
    status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS
}
