//! The control plane: compiles provider configurations into snapshots for the data plane.
//!
//! [`ControlPlane`] runs each provider under its own supervisor. It merges and throttles their
//! updates, qualifies object names, applies entry point defaults, substitutes the last known good
//! version of broken objects, compiles the result, and passes a snapshot to the
//! [`SnapshotPublisher`]. It also keeps timers and network I/O off the request path: it resolves
//! upstream hostnames, runs health checks, and watches referenced files. It depends on neither the
//! data plane nor any provider. [`evaluate`] compiles a configuration offline, without starting
//! anything.
//!
//! Start at `control_loop.rs`, then `aggregate/` and `evaluate/`.
//!
//! - Last known good versions across restarts: `last_good_store/`, `evaluate/stored_objects.rs`
//! - Objects that pass from one container to another: `evaluate/reassigned.rs`
//! - The files and variables that labels may name: `aggregate/label_secrets/`
//! - Warnings: `evaluate/lint/`; `evaluate/lint/api_routes.rs` finds routes that publish the API
//! - Guards, as `ferrovia diff` and the linter compare them: `guards.rs`
//! - Sites, as the site form writes them: `sites/`
//! - Upstream DNS resolution: `dns_resolver.rs`, `dns_refresh.rs`, `system_resolver.rs`,
//!   `crates/data_plane/routing/src/endpoint.rs`
//! - DNS service discovery: `dns_discovery.rs`, `aggregate/dns_expansion.rs`
//! - Address lists from files, URLs and hostnames: `address_lists/`
//! - Health checks: `health/`
//! - Readiness for `/ping` and the hooks: `readiness.rs`, `control_loop/borrowing.rs`
//! - Fresh lists of containers for held requests: `control_loop/relists.rs`
//! - Entry points that a provider requests: `requested_entry_points.rs`;
//!   `crates/ferrovia/src/server.rs` opens them
//! - Files and tasks of middlewares: `middleware_file_reload.rs`, `middleware_tasks.rs`
//! - Explanations of ACME errors: `issuance_advice.rs`
//! - Configuration for data nodes: `remote_configuration/`
//! - Access rules that a control node has joined without: `evaluate/missing_access.rs`
//! - Binary upgrades: `handover.rs`, `served_inventory.rs`

mod address_lists;
mod aggregate;
mod broken_text;
mod built_in_services;
mod control_loop;
mod diagnostic_log;
mod dns_discovery;
mod dns_refresh;
mod dns_resolver;
mod empty_allowlists;
mod evaluate;
mod grouped_findings;
mod guards;
pub mod handover;
mod health;
mod issuance_advice;
mod issuance_status;
mod last_good_store;
mod lint_task;
pub mod local_ca_names;
mod middleware_file_reload;
mod middleware_tasks;
mod object_locations;
pub mod protected_files;
mod provider_throttle;
mod readiness;
mod remote_configuration;
mod requested_entry_points;
mod retry_backoff;
mod router_summary;
mod served_inventory;
pub mod sites;
mod snapshot_publisher;
mod state;
mod system_resolver;
#[cfg(test)]
mod testing;

pub use self::address_lists::{AddressListRefresher, AddressListStatus};
pub use self::built_in_services::BuiltInServices;
pub use self::control_loop::{ControlPlane, ControlPlaneSettings, PeerCatalogs};
pub use self::evaluate::{ApiRoute, EvaluatedConfig, evaluate};
pub use self::grouped_findings::group_diagnostics;
pub use self::guards::{EXTERNAL_CLIENTS, Guard, GuardLookup};
pub use self::health::{ConnectProbe, HealthCheckTrial, HealthImport};
pub use self::issuance_advice::{IssuanceAdvice, IssuanceFailure, IssuanceFailureKind};
pub use self::issuance_status::{
    IssuanceStatus, ManagedCertificateStatus, OnDemandCertificateManager, OnDemandCounts,
    RenewalError,
};
pub use self::last_good_store::{LastGoodError, LastGoodStore};
pub use self::middleware_tasks::format_outage;
pub use self::object_locations::ObjectLocator;
pub use self::readiness::Readiness;
pub use self::remote_configuration::fragment_export::{FragmentExporter, fragment_keys};
pub use self::remote_configuration::{
    ConfigInventory, ExportedConfig, ExportedFileVersions, ExportedProviderConfig,
    FragmentContents, FragmentDecoder, ObjectDifference, ProviderListError, WireFormatVersion,
    decode_providers, decode_snapshot, detach_optional_fields, encode_providers, merge_json,
    unknown_section_diagnostic, write_explicit_defaults,
};
pub use self::requested_entry_points::with_entry_points;
pub use self::served_inventory::ServedInventory;
pub use self::snapshot_publisher::SnapshotPublisher;
pub use self::state::ControlPlaneState;
pub use self::state::ExportableEvaluation;
pub use self::system_resolver::resolve_hostname;
