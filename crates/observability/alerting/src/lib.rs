//! Turns lasting problems into stored alerts, and delivers them (docs/alerts.md).
//!
//! Every control node polls all nodes and runs the same state machine, so any of them can take
//! over at once. Only the first live one by name writes the ledger, a record of the replicated
//! store with the open alerts and the latest messages. Each destination has a cursor into those
//! messages. Delivery is at least once: a crash or a partition can repeat a message.
//! Heartbeats show whether any node has a problem, so a healthy cluster skips nearly all polls.
//!
//! Start at `tracker.rs`, which has no I/O and takes the time as input.
//!
//! - Input: `observation.rs`, `polling.rs`; `crates/admin/api/src/alert_source.rs` finds problems
//! - Stored state: `ledger.rs`, `message.rs`, `outages.rs`; mutes, dismissals and checks: `site_settings.rs`
//! - The background task: `runner.rs`; which node acts: `roles.rs`; retries: `delivery.rs`
//! - Events for a recovery that has no message yet: `recovery.rs`
//! - Webhooks and email: `destination.rs`, `channels/`
//! - The API, metrics and the Settings page: `manager.rs`, `views.rs`, `settings_section.rs`

mod channels;
mod delivery;
mod destination;
mod ledger;
mod manager;
mod message;
mod observation;
mod outages;
mod polling;
mod recovery;
mod roles;
mod runner;
mod settings_section;
mod site_settings;
mod timeline;
mod tracker;
mod views;

pub use self::manager::{AlertInputs, AlertManager};
pub use self::message::MessageView;
pub use self::observation::{
    ALL_SERVERS, AlertKey, AlertKind, AlertSource, Condition, Dismissals, EmptiedService,
    EmptiedServices, Extent, LocalReport, OpenAlerts, Problem,
};
pub use self::polling::{AlertCluster, ClusterMember, QUERY_PREFIX};
pub use self::recovery::RecoveryView;
pub use self::site_settings::{ALL_SITES, CheckSettings, SiteChecks};
pub use self::timeline::AlertTimeline;
pub use self::views::{DestinationView, NotificationsView, OutageView};

/// Locks a mutex. No critical section in this crate leaves its data invalid if it panics.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Returns the Unix time in milliseconds, the unit of all stored times.
fn unix_millis() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

fn format_time(unix_millis: u64) -> String {
    util::rfc3339::format((unix_millis / 1000).cast_signed())
}
