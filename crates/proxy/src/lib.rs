//! The data plane: entry points, connections, the exchange loop, pools.
//!
//! One single-threaded runtime per core; a connection lives and dies on its worker. The control
//! plane hands over an immutable [`routing::Snapshot`] and nothing else; neither plane waits for
//! the other. Request handling takes no lock, resolves no name, reads no file.

mod accept;
mod clock;
mod connection_log;
pub mod dry_run;
mod handshake;
mod header_pool;
mod http;
mod http1;
mod http2;
mod http3;
mod listener;
mod net;
mod observe;
mod on_demand;
mod plane;
mod proxy_protocol;
mod quic;
mod redis;
mod relay;
mod runners;
mod settings;
mod streams;
mod tcp;
mod ticks;
mod udp;
mod upstream;
mod worker;
mod workers;

pub use self::listener::{Listener, Transport};
pub use self::on_demand::OnDemand;
pub use self::plane::{DataPlane, EntryPointConnections, OpenError};
pub use self::quic::Http3Sockets;
pub use self::settings::{
    ClientAddress, EntryPointSettings, ForwardedSettings, HeaderAliases, Http2Settings,
    Http3Settings, HttpSettings, LoadBalancers, Protocol, Trusted,
};
pub use self::streams::AbuseCounts;
