//! Internal services: `api@internal`, `dashboard@internal`, `ping@internal`, `prometheus@internal`
//! and `rest@internal`.
//!
//! The API's JSON matches Traefik's byte for byte where the data is the same, so existing scripts
//! and dashboards keep working. It reports the current [`control::ControlPlaneState`], and opens
//! sockets only for status probes. Authorized callers can check sites, drain servers and nodes,
//! order certificates, purge caches and, through [`editor::Editor`], edit the file provider's
//! files. Responses are built on control plane threads and sent by data plane workers.
//!
//! Start at `routes.rs`, which maps paths to endpoints, and `service.rs`, which dispatches them.
//!
//! - The endpoint table, which is also the source of the OpenAPI document: `endpoints.rs`
//! - Reading objects and their traffic: `service/object_reads.rs`
//! - JSON of each object kind: `views/`; search and pagination: `list_query.rs`
//! - Runtime actions and their authorization: `service/writes.rs`, `service/action_scope.rs`
//! - The login for reading: `service/read_access.rs`
//! - Site status: `service/status_reads.rs` serves the verdicts of the crate `site_status`
//! - Stored alerts: `alert_source.rs` feeds the crate `alerting`, and `service/notifications.rs`
//!   shows its state; `cluster_alerts.rs` adds stale nodes and lost access control
//! - `ferrovia status`: `service/status_report.rs`, `service/site_report.rs`, `overall_state.rs`
//! - A server's state on all nodes: `views/server_states.rs`
//! - Which site or trial stored traffic belongs to: `traffic_owners.rs`
//! - Recent requests: `requests/`; `requests/reader.rs` decides which a user sees
//! - Other nodes: `service/cluster_reads.rs` queries them, `service/node_reporter.rs` replies,
//!   `cluster_view/` has the reports, and each view merges its own
//! - Dashboard: `dashboard/` serves `crates/admin/api/dashboard/`
//! - Sites page: `crates/admin/api/dashboard/pages/sites.js`
//! - Editor pages: `crates/admin/api/dashboard/pages/edit/panel.js` previews and saves a change,
//!   `crates/admin/api/dashboard/pages/edit/form.js` renders the options
//! - Site form: `crates/admin/api/dashboard/pages/edit/site/stored.js` loads a site's objects,
//!   `crates/admin/api/dashboard/pages/edit/site/features.js` lists the switches,
//!   `crates/admin/api/dashboard/pages/edit/site/plan.js` computes the changes

mod alert_source;
mod background_tasks;
mod cache_purge;
mod certificate_orders;
mod cluster_alerts;
mod cluster_view;
mod dashboard;
mod debug;
mod endpoints;
mod events;
mod list_query;
mod machine_drain;
mod node_drain;
mod overall_state;
mod overload_alert;
mod ping;
mod prometheus;
mod requests;
mod rest_provider;
mod routes;
mod server_overrides;
mod service;
mod support_dump;
mod traffic_owners;
mod used_by_index;
mod version;
mod views;

pub use self::alert_source::NodeAlertSource;
pub use self::background_tasks::{run_event_recorder, run_traffic_sampler};
pub use self::certificate_orders::CertificateRenewer;
pub use self::cluster_view::{ClusterCondition, ClusterNodes, MissingReason};
pub use self::dashboard::DashboardService;
pub use self::endpoints::OPENAPI;
pub use self::events::EventJournal;
pub use self::machine_drain::MachineDrainer;
pub use self::node_drain::{NodeAdminState, NodeDrainer};
pub use self::overall_state::OverallState;
pub use self::ping::{PingCondition, PingService, ShutdownState};
pub use self::prometheus::PrometheusService;
pub use self::rest_provider::{RestConfigSender, RestService, decode_rest_config};
pub use self::server_overrides::{OverrideChange, OverrideWriter};
pub use self::service::{ActionHandlers, ApiService, ExplainHandler, NodeLister, NodeReporter};
pub use self::version::VersionInfo;
