//! What a source of configuration is, and what runs it.
//!
//! A [`Provider`] delivers what its sources have. A [`Supervisor`] runs it for as long as it is wanted, keeps the last good
//! version of each source, and makes one [`Update`] of them. A [`feed`] follows a source behind a network.
//! Nothing here knows what becomes of the configuration.

mod activity;
mod clock;
mod context;
pub mod feed;
mod guard;
mod provider;
mod remedy;
mod sources;
mod supervisor;
mod update;

pub use self::activity::{Activity, ProviderState};
pub use self::clock::{now, sleep_until};
pub use self::context::{Context, Signal};
pub use self::guard::{guarded, guarded_future, words};
pub use self::provider::{Comparable, Delivery, EntryPoints, Provider, Run, SameNames, Source};
pub use self::remedy::add_remedy;
pub use self::sources::{Sources, without_mistakes};
pub use self::supervisor::Supervisor;
pub use self::update::{Places, Update};
