//! The life of the process: signals, supervision, binary upgrades, hooks and systemd.
//!
//! This crate starts neither plane. It knows the running server only as a
//! [`binary_upgrade::UpgradableServer`].
//!
//! The first process stays alive after a binary upgrade, because service managers watch its PID. It
//! becomes a small supervisor that forwards signals.
//!
//! Start at `binary_upgrade.rs`.
//!
//! - Upgrade and crash recovery: `binary_upgrade.rs` is the old process, `takeover.rs` the new one,
//!   `supervisor.rs` the first
//! - The old process's last connections: `replaced_drain.rs`, `grace_period.rs`
//! - What an upgrade would lose: `crates/control_plane/control/src/served_inventory.rs`
//! - Passing sockets and state: `socket_passing.rs`, `state_channel.rs`
//! - Signals and hooks: `signals.rs`, `lifecycle_hooks.rs`
//! - Detecting a hung process: `watchdog.rs`
//! - systemd: `systemd.rs`; `systemd_environment.rs` reads a unit's environment variables

pub mod binary_upgrade;
pub mod grace_period;
pub mod lifecycle_hooks;
mod pending_signals;
pub mod replaced_drain;
pub mod signals;
pub mod socket_passing;
mod state_channel;
pub mod supervisor;
pub mod systemd;
pub mod systemd_environment;
pub mod takeover;
pub mod upgrade_features;
pub mod upgrade_request;
pub mod watchdog;
