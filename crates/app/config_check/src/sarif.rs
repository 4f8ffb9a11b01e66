//! SARIF 2.1.0 output, for code scanning tools.

use std::path::Path;

use config::load_static::StaticConfigSource;
use config::{Diagnostic, Severity, diagnostic_codes};
use serde_json::{Value, json};
use util::percent;

/// Renders a SARIF log with one run.
pub(crate) fn render(
    diagnostics: &[Diagnostic],
    source: &StaticConfigSource,
    version: &str,
) -> String {
    let mut used: Vec<&str> = diagnostics.iter().map(|diagnostic| diagnostic.code).collect();
    used.sort_unstable();
    used.dedup();
    let rules: Vec<Value> = used.iter().map(|code| build_rule(code)).collect();
    let result = |diagnostic: &Diagnostic| {
        let index = used.binary_search(&diagnostic.code).unwrap_or_default();
        build_result(diagnostic, index, source)
    };
    let results: Vec<Value> = diagnostics.iter().map(result).collect();
    let mut log = json!({
        "$schema": SCHEMA,
        "version": "2.1.0",
        "runs": [{
            "tool": {"driver": {
                "name": "Ferrovia",
                "semanticVersion": version,
                "rules": rules,
            }},
            "columnKind": "unicodeCodePoints",
            "results": results,
        }],
    });
    if !env!("CARGO_PKG_HOMEPAGE").is_empty() {
        log["runs"][0]["tool"]["driver"]["informationUri"] = env!("CARGO_PKG_HOMEPAGE").into();
    }
    serde_json::to_string_pretty(&log).expect("the report should serialize")
}

fn build_rule(code: &str) -> Value {
    let explanation = diagnostic_codes::explanation(code).unwrap_or_default();
    // The first paragraph describes the finding; the rest gives an example and the fix.
    let first = explanation.split("\n\n").next().unwrap_or_default().replace('\n', " ");
    let sentence = first.split_inclusive(". ").next().unwrap_or_default().trim();
    let mut rule = json!({
        "id": code,
        "shortDescription": {"text": sentence},
        "fullDescription": {"text": first},
        "help": {"text": explanation, "markdown": explanation},
    });
    if let Some(page) = diagnostic_codes::docs_url(code) {
        rule["helpUri"] = page.into();
    }
    rule
}

fn build_result(diagnostic: &Diagnostic, rule: usize, source: &StaticConfigSource) -> Value {
    let level = match diagnostic.severity {
        Severity::Warning => "warning",
        Severity::Error => "error",
    };
    let mut text = diagnostic.message.clone();
    if let Some(hint) = &diagnostic.hint {
        text.push_str(&format!(" ({hint})"));
    }
    let mut location = serde_json::Map::new();
    // Consumers such as GitHub reject results without a file, so findings without a location are
    // attributed to the static configuration file.
    let (file, region) = match &diagnostic.place {
        Some(place) if place.line > 0 => {
            match place.file.strip_suffix(config::SourceLocation::RENDERED_SUFFIX) {
                // Line numbers of a rendered template do not map to the file.
                Some(template) => (Some(template.to_owned()), json!({"startLine": 1})),
                None => {
                    let region =
                        json!({"startLine": place.line, "startColumn": place.column.max(1)});
                    (Some(place.file.to_string()), region)
                }
            }
        }
        _ => {
            let file = if let StaticConfigSource::File(path) = source { Some(path) } else { None };
            (file.map(|path| path.display().to_string()), json!({"startLine": 1}))
        }
    };
    if let Some(file) = file {
        let physical = json!({"artifactLocation": artifact_location(&file), "region": region});
        location.insert("physicalLocation".to_owned(), physical);
    }
    if let Some(object) = diagnostic.object.as_deref() {
        text = format!("{object}: {text}");
        let logical = json!([{"fullyQualifiedName": object}]);
        location.insert("logicalLocations".to_owned(), logical);
    }
    json!({
        "ruleId": diagnostic.code,
        "ruleIndex": rule,
        "level": level,
        "message": {"text": text},
        "locations": if location.is_empty() { json!([]) } else { json!([location]) },
    })
}

/// Returns a path relative to the working directory, which is the repository root in CI.
fn artifact_location(file: &str) -> Value {
    let path = Path::new(file);
    let here = std::env::current_dir().unwrap_or_default();
    let relative = path.strip_prefix(&here).unwrap_or(path);
    let relative = relative.strip_prefix(".").unwrap_or(relative);
    let text = relative.to_string_lossy();
    let escaped = text.split('/').map(percent::encode).collect::<Vec<_>>().join("/");
    if relative.is_absolute() {
        json!({"uri": format!("file://{escaped}")})
    } else {
        json!({"uri": escaped, "uriBaseId": "%SRCROOT%"})
    }
}

const SCHEMA: &str = "https://json.schemastore.org/sarif-2.1.0.json";

#[cfg(test)]
mod tests {
    use config::SourceLocation;

    use super::*;

    #[test]
    fn sarif_result_for_a_rendered_template_points_to_line_1_of_its_source() {
        let check = |file: &str, line: u32| {
            let place = Some(SourceLocation::new(file, 7, 3));
            let found = Diagnostic::error("unknown-key", "unknown key").with_location(place);
            let result = build_result(&found, 0, &StaticConfigSource::Defaults);
            let physical = &result["locations"][0]["physicalLocation"];
            assert_eq!(physical["artifactLocation"]["uri"], "dynamic/a.yml");
            assert_eq!(physical["region"]["startLine"], line);
        };
        check("dynamic/a.yml (rendered)", 1);
        check("dynamic/a.yml", 7);
    }
}
