//! `/api/version`.

use config::static_config::StaticConfiguration;
use serde::Serialize;

/// Version information, constant for the life of the process.
#[derive(Clone, Debug)]
pub struct VersionInfo {
    pub version: String,
    pub codename: String,
    /// RFC 3339.
    pub start_date: String,
}

/// `/api/version`.
#[derive(Serialize)]
pub(crate) struct VersionView<'a> {
    #[serde(rename = "Version")]
    version: &'a str,
    #[serde(rename = "Codename")]
    codename: &'a str,
    #[serde(rename = "startDate")]
    start_date: &'a str,
    #[serde(rename = "disableDashboardAd", skip_serializing_if = "std::ops::Not::not")]
    disable_dashboard_ad: bool,
    #[serde(rename = "dashboardName", skip_serializing_if = "str::is_empty")]
    dashboard_name: &'a str,
    /// Whether the configuration editor is enabled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    editor: bool,
    /// The URL of the manual, if the project has a website.
    #[serde(skip_serializing_if = "str::is_empty")]
    documentation: &'a str,
}

impl<'a> VersionView<'a> {
    pub(crate) fn new(version: &'a VersionInfo, configuration: &'a StaticConfiguration) -> Self {
        let VersionInfo { version, codename, start_date } = version;
        let api = configuration.api.as_ref();
        Self {
            version,
            codename,
            start_date,
            disable_dashboard_ad: api.is_some_and(|api| api.disable_dashboard_ad),
            dashboard_name: api.map_or("", |api| api.dashboard_name.as_str()),
            editor: api.is_some_and(|api| api.editor.is_some()),
            documentation: env!("CARGO_PKG_HOMEPAGE"),
        }
    }
}
