//! Validation of the access log's keywords. Traefik ignores unknown ones, so these are warnings.

use super::Findings;
use crate::Keyword;
use crate::keyword_enums::FieldMode;
use crate::static_config::StaticConfiguration;

pub(super) fn check(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let Some(log) = &configuration.access_log else { return };
    if !log.format.is_empty() && log.format.known().is_none() {
        let message = format!("{:?} is not common, genericCLF or json; common is used", log.format);
        findings.report_warning("accessLog.format", message);
    }
    let Some(fields) = &log.fields else { return };
    // A mode without effect may log what it was meant to hide.
    let mut check_mode = |option: &str, mode: &Keyword<FieldMode>, fallback: &str| {
        let is_header = option.starts_with("headers.");
        let is_valid = mode.known().is_some_and(|mode| is_header || mode != FieldMode::Redact);
        if !is_valid && !mode.is_empty() {
            let valid = if is_header { "keep, drop or redact" } else { "keep or drop" };
            let message = format!("{mode:?} is not {valid}; {fallback} is used");
            findings.report_warning(&format!("accessLog.fields.{option}"), message);
        }
    };
    check_mode("defaultMode", &fields.default_mode, "keep");
    for (name, mode) in &fields.names {
        check_mode(&format!("names.{name}"), mode, "defaultMode");
    }
    if let Some(headers) = &fields.headers {
        check_mode("headers.defaultMode", &headers.default_mode, "keep");
        for (name, mode) in &headers.names {
            check_mode(&format!("headers.names.{name}"), mode, "defaultMode");
        }
    }
    if let Some(query) = &fields.query_parameters {
        check_mode("queryParameters.defaultMode", &query.default_mode, "keep");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::decode;
    use crate::parse::{FileFormat, parse};

    fn warning_count(settings: &str) -> usize {
        let text = format!("accessLog: {{{settings}}}");
        let node = parse(&text, "static.yml", FileFormat::Yaml).expect("YAML");
        let configuration = decode::<StaticConfiguration>(&node, None, "").into_valid();
        let mut findings = Findings { node: &node, diagnostics: Vec::new() };
        check(&configuration.expect("valid"), &mut findings);
        findings.diagnostics.len()
    }

    #[test]
    fn keywords_without_effect_get_a_warning() {
        for (settings, valid, invalid) in [
            ("format: WORD", "json", "JSON"),
            ("fields: {defaultMode: WORD}", "drop", "Drop"),
            ("fields: {names: {ClientUsername: WORD}}", "drop", "redact"),
            ("fields: {headers: {defaultMode: WORD}}", "redact", "redacted"),
            ("fields: {headers: {names: {Cookie: WORD}}}", "redact", "hide"),
            ("fields: {queryParameters: {defaultMode: WORD}}", "drop", "redact"),
        ] {
            assert_eq!(warning_count(&settings.replace("WORD", valid)), 0, "{settings}");
            assert_eq!(warning_count(&settings.replace("WORD", invalid)), 1, "{settings}");
        }
    }
}
