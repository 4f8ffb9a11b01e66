//! Version-independent HTTP processing, from the request head to the last response byte.
//!
//! Start with `serve.rs` for the request lifecycle, then `route_request.rs` and `exchange_loop.rs`
//! for how the response is produced.
//! `http1/` and `http2/` read requests and write responses; `upstream/` forwards to
//! upstreams.

pub(crate) mod admission;
mod alternatives;
mod background_requests;
pub(crate) mod bandwidth;
mod cache_reports;
mod cache_sides;
pub(crate) mod chain;
mod challenge_guard;
pub(crate) mod client_address;
mod client_auth;
pub(crate) mod client_connection_state;
mod error_page_trust;
pub(crate) mod exchange_client;
pub(crate) mod exchange_loop;
mod failover_and_mirroring;
mod foreign_identity;
pub(crate) mod grpc;
pub(crate) mod hold;
pub(crate) mod hop_by_hop;
pub(crate) mod local_responses;
pub(crate) mod minimum_rate;
mod nginx_host;
mod normalize_target;
mod original_request;
mod parent_service;
pub(crate) mod request_id;
pub(crate) mod request_origin;
mod response_phases;
mod resume;
mod route_request;
pub(crate) mod router_deadlines;
pub(crate) mod serve;
mod server_choice;
pub(crate) mod site_check;
mod subrequest;
pub(crate) mod upload_wait;
mod upstream_attempts;

pub(crate) use self::subrequest::Subrequests;
