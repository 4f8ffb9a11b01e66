//! The services that answer from inside the process: `api@internal`, `dashboard@internal`,
//! `ping@internal`, `prometheus@internal` and `rest@internal`.
//!
//! The API's JSON is Traefik's, byte for byte where the facts are the same, so that scripts and
//! dashboards written for it go on working. What it shows is the [`control::State`] of the moment;
//! nothing here opens a socket. What it changes are the orders to servers and for certificates, what caches hold, and with
//! [`editor::Editor`] the files of the file provider, and only for those who may. Answers are made on the control plane's threads; the
//! data plane's workers send them.

mod certificate_orders;
mod dashboard;
mod debug;
mod events;
mod index;
mod list;
mod orders;
mod ping;
mod prometheus;
mod purges;
mod records;
mod rest;
mod routes;
mod service;
mod support_dump;
mod version;
mod views;

pub use self::dashboard::DashboardService;
pub use self::events::Journal;
pub use self::ping::{PingService, Terminating};
pub use self::prometheus::{PrometheusService, ReadPage};
pub use self::records::keep_records;
pub use self::rest::{Put, RestService};
pub use self::service::{ApiService, Explainer, Nodes};
pub use self::version::VersionInfo;
