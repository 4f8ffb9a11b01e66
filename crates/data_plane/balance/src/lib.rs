//! Load balancing strategies, session affinity and health state, without I/O or a clock.
//!
//! All state is shared between workers, mostly as atomic counters and timestamps. No worker waits.
//! Strategies return an index; the caller maps it to a server and supplies the current time.
//!
//! Start at `strategy.rs`.
//!
//! - Weighted round robin: `round_robin.rs` is a precomputed cycle with one atomic counter, so it
//!   is exact across workers
//! - Other strategies: `least_loaded.rs`, `power_of_two.rs`, `rendezvous.rs`
//! - Sticky cookies and stick tables: `sticky_cookie.rs`, `stick_table.rs`
//! - Health: `health.rs`, `rise_fall.rs`
//! - What counts as a success, also for alerts: `success.rs`
//! - Suspect, refusing and silent servers: `reachability/`
//! - The results of a server's requests, and what follows from them: `results/`
//! - The shares of errors and of retries: `rate_window.rs`
//! - The order of a queue whose clients leave: `abandonment.rs`
//! - Latency: `load.rs`, `connect_time.rs`
//! - Rate and concurrency limits: `counter_table.rs`. Workers share it, because with per-worker
//!   counters a limit of two requests would allow two per core

mod abandonment;
mod coarse_instant;
mod connect_time;
pub mod counter_table;
mod health;
mod least_loaded;
mod load;
mod mirror_sampling;
mod overrides;
mod power_of_two;
mod rate_window;
pub mod reachability;
mod rendezvous;
pub mod results;
mod rise_fall;
mod round_robin;
mod session_lifetime;
mod stick_table;
mod sticky_cookie;
mod strategy;
mod success;

pub use self::abandonment::Abandonment;
pub use self::coarse_instant::CoarseInstant;
pub use self::connect_time::ConnectTime;
pub use self::health::{HealthSnapshot, HealthState, HealthStatus, transition_count};
pub use self::least_loaded::{LeastConnections, LeastTime};
pub use self::load::LoadStats;
pub use self::mirror_sampling::MirrorShare;
pub use self::overrides::{AdminState, DrainPhase, RuntimeOverrides};
pub use self::power_of_two::PowerOfTwo;
pub use self::rate_window::RateWindow;
pub use self::rendezvous::RendezvousHash;
pub use self::rise_fall::RiseFallCounter;
pub use self::round_robin::RoundRobin;
pub use self::session_lifetime::SessionLifetime;
pub use self::stick_table::StickTable;
pub use self::sticky_cookie::{StickyCookies, StickyMatch, cookie_name};
pub use self::strategy::{BalancingStrategy, PoolMembers};
pub use self::success::{ResponseClass, effective_status};
