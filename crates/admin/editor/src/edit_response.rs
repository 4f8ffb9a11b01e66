//! The JSON response to an edit.

use config::Diagnostic;
use config_edit::excerpt::SourceExcerpts;
use serde_json::{Value, json};

use crate::config_dir::FileReplacement;
use crate::validate::ValidationReport;

/// Builds the response of `preview` and `apply`. Each file comes with a hash and its redacted text.
pub(crate) fn build_response<'r>(
    files: impl Iterator<Item = (&'r FileReplacement, String, String)>,
    report: Option<&ValidationReport>,
) -> Value {
    let file = |(replacement, hash, text): (&FileReplacement, String, String)| json!({"file": replacement.target.name, "hash": hash, "text": text});
    let nothing = || json!({"changes": [], "withoutEffect": []});
    json!({
        "number": null,
        "summary": report.map_or("no changes", |report| &report.summary),
        "files": files.map(file).collect::<Value>(),
        "findings": report.map_or_else(|| json!([]), |report| findings_to_json(&report.findings)),
        "routes": report.map_or_else(nothing, |report| report.route_changes.clone()),
    })
}

/// Formats findings like `/api/diagnostics`, without excerpts, because the files are not written
/// yet.
pub(crate) fn findings_to_json(findings: &[Diagnostic]) -> Value {
    let mut excerpts = SourceExcerpts::default();
    let view = |finding| {
        let mut view =
            serde_json::to_value(excerpts.render_diagnostic(finding)).unwrap_or_default();
        if let Value::Object(view) = &mut view {
            view.remove("excerpt");
        }
        view
    };
    findings.iter().map(view).collect()
}
