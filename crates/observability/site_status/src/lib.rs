//! The status of servers, services, routers and sites, with its cause and fix.
//!
//! Traefik's `status` and `serverStatus` say whether an object is configured and in rotation. A
//! [`Verdict`] says whether it is known to work. The evidence is the last site check, which takes
//! the path of a real request, and what traffic and health checks have shown since. Nothing here
//! affects how requests are handled.
//!
//! Start at `evaluator.rs`.
//!
//! - Sites and their routers: `site_index.rs`; `site_routes.rs` finds the routers that win
//! - Checks: `site_check.rs` sends the requests, `check_verdict.rs` judges them, `monitor.rs`
//!   repeats them, and `probes.rs` keeps the results; `redirect_destination.rs` leads to other sites
//! - Visitors: `visitors.rs`, `visit_outcome.rs`; `wait_checks.rs` checks a site at which they wait
//! - Outages: `evaluator/request_path.rs` and `tcp_services.rs` call the crate `availability`
//! - Input for alerts: `health_step.rs` takes the evidence and the time, and runs
//!   `health_evaluation.rs`; for single servers, `health_evaluation/servers.rs`
//! - Crashed containers: `failed_instances.rs`; sites that are gone: `missed_routers.rs`, and
//!   `unused_sites.rs` for those that no one misses
//! - When a server or a machine counts as drained: `drain_progress.rs`
//! - The last change to a site: `change_log.rs`
//! - Seeded days of traffic and outages: `simulation/`

mod access;
mod certificate;
mod change_log;
mod check_verdict;
mod code;
mod configuration;
mod counters;
mod dns;
mod drain_progress;
mod evaluator;
mod failed_instances;
mod health_evaluation;
mod health_step;
mod indexed_router;
mod missed_routers;
mod moment;
mod monitor;
mod observations;
mod probes;
mod redirect_destination;
mod service_tree;
#[cfg(test)]
mod simulation;
mod site_check;
mod site_health;
mod site_index;
mod site_routes;
mod tcp_services;
mod timestamp;
mod traffic_evidence;
mod unused_sites;
mod upstream;
mod verdict;
mod visit_outcome;
mod visitors;
mod wait_checks;

pub use self::access::SiteAccess;
pub use self::certificate::{CertificateStatus, issuer};
pub use self::change_log::SiteChange;
pub use self::code::{Aspect, Code};
pub use self::counters::{Rates, Step};
pub use self::drain_progress::DrainProgress;
pub use self::evaluator::{StatusEvaluator, is_disabled_admin_router};
pub use self::indexed_router::{IndexedRouter, router_hostnames};
pub use self::monitor::SiteMonitor;
pub use self::observations::{Observation, RemoteObservations, outranks};
pub use self::probes::{StatusProbes, TooManyChecks};
pub use self::service_tree::reachable_balancers;
pub use self::site_health::{SiteHealth, SiteHealthMap};
pub use self::site_index::{Site, SiteIndex};
pub use self::timestamp::{parse_optional_time, parse_time, time_to_millis};
pub use self::upstream::ServerSubject;
pub use self::verdict::{ObjectKind, ObjectRef, OrderRef, State, Verdict};

/// Locks a mutex. No critical section in this crate leaves its data invalid if it panics.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
