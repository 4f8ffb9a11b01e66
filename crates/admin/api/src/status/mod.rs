//! The status of servers, services, routers and sites, with its cause and fix.
//!
//! Traefik's `status` and `serverStatus` say whether an object is configured and in rotation. A
//! [`Verdict`] says whether it is known to work. The evidence is the last site check, which takes
//! the path of a real request, and what traffic and health checks have shown since. Nothing here
//! affects how requests are handled.

mod access;
mod certificate;
mod check_verdict;
mod configuration;
mod dns;
mod evaluator;
mod monitor;
mod observations;
mod probes;
mod site_check;
mod site_health;
mod site_index;
mod site_routes;
mod traffic_evidence;
mod upstream;
mod verdict;

pub(crate) use self::access::SiteAccess;
pub(crate) use self::certificate::{CertificateStatus, issuer};
pub(crate) use self::evaluator::{StatusEvaluator, is_disabled_admin_router};
pub use self::monitor::SiteMonitor;
pub(crate) use self::observations::{Observation, RemoteObservations};
pub use self::probes::StatusProbes;
pub use self::site_health::{SiteHealth, SiteHealthMap};
pub(crate) use self::site_index::{IndexedRouter, Site, SiteIndex};
pub(crate) use self::upstream::{ServerSubject, reachable_balancers};
pub(crate) use self::verdict::{ObjectKind, State, Verdict};
