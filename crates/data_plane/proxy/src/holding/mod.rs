//! The outages of services that have been answering, during which requests wait for a server.
//!
//! `outages.rs` knows which services are in one. `outage.rs` has the requests that wait for one
//! service, and releases them when `watch.rs` sees a server. A request's own part, including a
//! change of its route, is in `crates/data_plane/proxy/src/http/hold.rs`.
//!
//! An outage belongs to a service's name, not to its pool, because a container that is replaced
//! takes its service with it.

mod outage;
mod outages;
pub(crate) mod watch;

pub(crate) use self::outage::{Outage, Release};
pub(crate) use self::outages::Outages;
