//! Black-box tests of the data plane, with raw clients and scripted servers.
//!
//! No test sleeps. Each waits for bytes, a closed connection or an event, and [`support::LIMIT`] is
//! only the timeout for that wait.

mod bodies;
mod deadlines;
mod desync;
mod drain;
mod fd_exhaustion_fairness;
mod files;
mod flow_control;
mod http2;
mod http2_upstreams;
mod interim;
mod keep_alive;
mod large_bodies;
mod listener_handover;
mod middleware_contract;
mod middlewares;
mod observers;
mod pool;
mod protocol_upgrade;
mod service_response_handling;
mod slow_readers;
mod smuggling;
mod stress;
mod support;
mod timeouts;
mod tls_upstreams;
mod truncated_responses;
mod uploads;
