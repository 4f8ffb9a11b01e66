//! Whether anything needs attention. The dashboard and `ferrovia status` both show this verdict.

use serde::Serialize;
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OverallState {
    Ok,
    /// Includes a node whose data is missing, because nothing is known about it.
    Warning,
    Error,
}

impl OverallState {
    /// Judges the report of `ferrovia status`, whose lists start with their worst entries.
    pub fn of_report(report: &Value) -> Self {
        let items = |key: &str| report[key].as_array().into_iter().flatten();
        let has = |state: &str| {
            items("sites").chain(items("routers")).any(|it| it["status"]["state"] == state)
                || items("alerts").any(|it| it["state"] == state)
        };
        let is_failing =
            |node: &Value| node["status"] == "down" || !node["rejections"][0].is_null();
        if has("error") || items("nodes").any(is_failing) || items("errors").next().is_some() {
            Self::Error
        } else if has("warning") || items("missingNodes").next().is_some() {
            Self::Warning
        } else {
            Self::Ok
        }
    }
}
