//! The data plane: entry points, connections, the exchange loop and connection pools.
//!
//! It runs one single-threaded runtime per core, and a connection stays on its worker. The control
//! plane passes only an immutable [`routing::RoutingSnapshot`]; neither plane waits for the other.
//! Request handling takes no locks, resolves no names and reads no files.
//!
//! Start at `http/exchange_loop.rs`, which handles a request. ARCHITECTURE.md follows one through
//! the crate.
//!
//! # Clients
//!
//! - The sample of requests for the status of sites: `visits.rs`
//! - Listeners, transports and worker assignment: `data_plane.rs`, `accept_loop.rs`,
//!   `worker_pool.rs`, `worker_thread.rs`; hung workers: `worker_liveness.rs`
//! - Connections: `accept.rs`, then `http1/request_loop.rs` or `http2/connection_task.rs`; for QUIC
//!   `quic/endpoint.rs`, then `http3/connection_task.rs`
//! - Opening entry points, and resizing port ranges: `data_plane/listen.rs`
//! - `transport.maxConnections`: `connection_limit.rs`
//! - Fairness between a worker's connections: `scheduler.rs`
//! - The order of TLS handshakes in a reconnect storm: `handshake_queue.rs`
//! - QUIC packet steering to workers and processes: `quic/socket_group.rs`,
//!   `quic/upgrade_forwarding.rs`
//! - Filling the packets of a busy QUIC socket: `quic/small_packets.rs`
//! - TCP: `tcp/match_route.rs` picks the router, `tcp/connect.rs` the server; `relay.rs` copies
//!   bytes, also for WebSockets; `tcp/dead_peer.rs` ends connections to a host without power
//! - UDP: `udp/`
//! - Zero-copy with `splice`: `net/pipe_pool.rs`; `http1/splice.rs` for responses,
//!   `net/body_copies.rs` for popular bodies in memory
//! - Running short of memory or file descriptors: `overload/`; `work.rs` counts what each service
//!   holds, through `current_work.rs`. `accept_pause.rs` pauses listeners, and
//!   `coarse_clock.rs` picks the idle clients to close
//!
//! # Requests
//!
//! - Steps common to all HTTP versions: `http/serve.rs`; to HTTP/2 and HTTP/3: `multiplexed/`
//! - Validation and normalization: `http/admission.rs`, `http/normalize_target.rs`
//! - Request IDs: `http/request_id.rs`; a flag of `Response` marks the error pages that show one
//! - Router and transport timeouts: `deadline.rs`, used by `http/router_deadlines.rs` and
//!   `upstream/attempt_deadlines.rs`; compiled in `crates/data_plane/routing/src/timeouts.rs`
//! - Bandwidth limits: `throttle.rs` waits for the buckets; `http/bandwidth.rs` paces bodies
//! - Slow uploads: `http/minimum_rate.rs` ends them; `http/upload_wait.rs` keeps their time from
//!   the upstream's
//! - Mirroring and failover: `http/failover_and_mirroring.rs`
//! - Flow control windows and their memory budget: `flow_control.rs`; stalled HTTP/3 uploads:
//!   `http3/receive_window.rs`, `http3/spill.rs`
//! - Shrinking caches, and returning freed memory to the system: `memory_release.rs`
//! - Response priorities: `crates/base/codec/src/priority/`, `http3/send_queue.rs`
//! - Background requests: `http/background_requests.rs`
//! - Site checks: `http/site_check.rs`
//! - Access log records, metrics and spans: `observe/`
//!
//! # Upstreams
//!
//! - Forwarding: `upstream/forward.rs`, then `upstream/non_multiplexed/send.rs` or
//!   `upstream/http2/send.rs`
//! - When a request is sent twice: `upstream/resend.rs`, `upstream/close_evidence.rs`
//! - Holding requests while a service restarts: `holding/`, `http/hold.rs`; what has its turn
//!   first: `http/alternatives.rs`
//! - Probing a server: `upstream/recovery_probes.rs`, `upstream/application_probe.rs`
//! - Following a reload after any wait: `http/resume.rs`, `tcp/resume.rs`
//! - Idle connections: `upstream/pool.rs`, `upstream/idle_expiry.rs`, `upstream/idle_list.rs`
//! - Pinned connections (NTLM): `upstream/ntlm_pinning.rs`
//! - Closing connections to a server that is down: `upstream/server_watch.rs`;
//!   `crates/control_plane/control/src/health/mod.rs` keeps its check running
//! - Loop detection: `upstream/loop_detection.rs`
//! - Rate limits in Redis: `redis/mod.rs`
//!
//! # Design decisions
//!
//! - A listener is not an entry point. It has one transport, and a socket per port. Settings,
//!   routers and metrics belong to the entry point, which can have a listener per transport.
//! - Downstream HTTP/2 is our own code. A proxy has thousands of mostly idle clients, and `h2`
//!   allocates a fixed 28 KiB of buffers for each. Our code also decodes directly into the header
//!   list. Upstream connections are few and busy, so `h2` suffices there.
//! - Upstream HTTP/2 connections have a 1 GiB window, so a stalled client blocks only its own
//!   stream. A stream starts with 1 MiB while memory is spare, and otherwise with 128 KiB. From a
//!   round trip of 2 ms, it grows with its reader, up to 16 MiB
//!   (`upstream/http2/stream_window.rs`).
//! - A new HTTP/2 connection waits for the upstream's SETTINGS. That costs a round trip. In return,
//!   Ferrovia never exceeds the stream limit, and detects an HTTP/1 upstream before sending a
//!   request.
//! - QUIC is quinn-proto, and HTTP/3 our own code. quinn-proto is sans-IO, so a connection stays on
//!   its worker without a lock.
//! - The receiver sets the chunk size of a body (`net/chunk_sizer.rs`). It starts at 24 KiB, which
//!   bounds what a slow client holds. After 512 KiB without a stall of 20 ms, a connection gets
//!   128 KiB per read and write, within its HTTP/2 window. After 4 MiB on a very fast link, it gets
//!   up to 250 KiB if the memory limit allows. Under memory pressure, and for bodies that a
//!   middleware inspects, the size stays at 24 KiB. Over HTTP/3, it follows the congestion window.
//! - Ferrovia does not request gzip on a client's behalf, unlike Go's transport in Traefik, so it
//!   never has to decompress for the client.
//! - Writes are not deferred to the next poll for I/O. That saves 1 to 5% of the CPU time, but
//!   delays requests and responses. Sending a handshake's last ACK with the request also delays
//!   the ACKs of the response. Huge pages and larger buffer pools save nothing.

mod accept;
mod accept_loop;
mod accept_pause;
mod coarse_clock;
mod connection_limit;
mod connection_log;
mod current_work;
mod data_plane;
mod deadline;
pub mod dry_run;
pub mod entry_point_config;
mod entry_point_settings;
mod flow_control;
mod future_pool;
mod handshake_queue;
mod header_pool;
mod holding;
mod http;
mod http1;
mod http2;
mod http3;
mod listener;
mod listener_id;
mod memory_release;
mod multiplexed;
mod net;
mod observe;
mod on_demand_tls;
mod overload;
mod protocol_detection;
mod proxy_protocol;
mod quic;
mod redis;
mod relay;
mod scheduler;
mod tcp;
mod throttle;
mod tick_loop;
mod tls_handshake;
mod udp;
mod upstream;
mod visits;
mod work;
mod worker;
mod worker_liveness;
mod worker_pool;
mod worker_thread;

pub use self::data_plane::{DataPlane, EntryPointConnections, ListenError};
pub use self::entry_point_settings::{
    AmbiguousHeaderPolicy, ClientIpSettings, EntryPointProtocol, EntryPointSettings,
    ForwardedSettings, Http2Settings, Http3Settings, HttpSettings, OnDemandTls,
    ProxyProtocolSettings, RequestIdSettings, TrustedIps,
};
pub use self::listener_id::{ListenerId, ListenerProtocol};
pub use self::multiplexed::AbuseCounts;
pub use self::net::abort_http_connections;
pub use self::overload::state::MemoryStatus;
pub use self::quic::Http3SocketHandover;
pub use self::worker_liveness::WorkerLiveness;
