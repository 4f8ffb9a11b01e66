//! `/api/support-dump`: a gzipped tar archive of the version and the configuration, with secrets
//! redacted.

use std::io::{self, Write};
use std::time::SystemTime;

use api_http::json;
use api_http::response::ApiResponse;
use config::static_config::StaticConfiguration;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::StatusCode;
use http::header::CONTENT_DISPOSITION;
use serde::Serialize;
use serde_json::Value;

use crate::version::VersionInfo;
use crate::views::RawData;

/// `version.json`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version<'a> {
    version: &'a str,
    codename: &'a str,
    start_date: &'a str,
}

/// Builds the archive.
pub(crate) fn respond(
    version: &VersionInfo,
    configuration: &StaticConfiguration,
    raw_data: &RawData<'_>,
) -> ApiResponse {
    match build_archive(version, configuration, raw_data) {
        Ok(body) => ApiResponse::from_body(body, "application/gzip")
            .with_header(CONTENT_DISPOSITION, "attachment; filename=support-dump.tar.gz"),
        Err(error) => ApiResponse::error(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

fn build_archive(
    VersionInfo { version, codename, start_date }: &VersionInfo,
    configuration: &StaticConfiguration,
    raw_data: &RawData<'_>,
) -> io::Result<Vec<u8>> {
    let mut configuration = serde_json::to_value(configuration)?;
    redact("", &mut configuration);
    let files = [
        ("version.json", json::encode(&Version { version, codename, start_date })?),
        ("static-config.json", json::encode(&configuration)?),
        ("runtime-config.json", json::encode(raw_data)?),
    ];
    let now = util::unix_seconds(SystemTime::now());
    let mut archive = GzEncoder::new(Vec::new(), Compression::default());
    for (name, content) in files {
        archive.write_all(&tar_header(name, content.len(), now))?;
        archive.write_all(&content)?;
        archive.write_all(
            &[0; TAR_BLOCK_BYTES]
                [..content.len().next_multiple_of(TAR_BLOCK_BYTES) - content.len()],
        )?;
    }
    // Two empty blocks end an archive.
    archive.write_all(&[0; 2 * TAR_BLOCK_BYTES])?;
    archive.finish()
}

/// Builds a tar entry header in POSIX.1-1988 (ustar) format.
fn tar_header(name: &str, length: usize, modified: u64) -> [u8; TAR_BLOCK_BYTES] {
    let mut header = [0; TAR_BLOCK_BYTES];
    let mut put = |at: usize, text: &str| {
        header[at..at + text.len()].copy_from_slice(text.as_bytes());
    };
    put(0, name);
    put(100, "0000600");
    put(108, "0000000");
    put(116, "0000000");
    put(124, &format!("{length:011o}"));
    put(136, &format!("{modified:011o}"));
    // The checksum counts its own field as spaces.
    put(148, "        ");
    put(156, "0");
    put(257, "ustar\0");
    put(263, "00");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}

/// Redacts strings that may be secret or identify the user: all except durations, names that the
/// configuration itself defines, and the values of a few options. Also removes empty values.
fn redact(key: &str, value: &mut Value) {
    match value {
        Value::String(text) => {
            if !is_public_value(key, text) {
                *text = REDACTED.to_owned();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| redact(key, item)),
        Value::Object(members) => {
            members.retain(|_, member| !is_empty(member));
            for (key, member) in members.iter_mut() {
                redact(key, member);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => false,
    }
}

fn is_public_value(key: &str, text: &str) -> bool {
    PUBLIC_OPTIONS.contains(&key) || (is_duration(text) && !is_secret_key(key))
}

fn is_duration(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
        && text.ends_with(['s', 'm', 'h'])
        && text.chars().all(|character| "0123456789.hmsnuµ".contains(character))
}

fn is_secret_key(key: &str) -> bool {
    let key = key.to_lowercase();
    ["token", "password", "secret", "key"].iter().any(|word| key.contains(word))
}

const REDACTED: &str = "xxxx";
const TAR_BLOCK_BYTES: usize = 512;

/// Options whose values are keywords or names of configuration objects.
const PUBLIC_OPTIONS: [&str; 25] = [
    "aliasHeadersStrategy",
    "basePath",
    "certResolver",
    "certificateAuthority",
    "dashboardName",
    "defaultMode",
    "defaultRuleSyntax",
    "directory",
    "entryPoint",
    "filename",
    "format",
    "keyType",
    "level",
    "manualRoutingEntryPoint",
    "middlewares",
    "network",
    "options",
    "precedence",
    "scheme",
    "statusCodes",
    "storage",
    "to",
    "traceVerbosity",
    "underscoreHeadersStrategy",
    "watchNamespace",
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(mut value: Value, expected: &Value) {
        redact("", &mut value);
        assert_eq!(value, *expected);
    }

    #[test]
    fn secrets_are_redacted_and_empty_values_omitted() {
        check(
            json!({"api": {"token": "1s", "basePath": "/", "debug": true}, "log": null}),
            &json!({"api": {"token": "xxxx", "basePath": "/", "debug": true}}),
        );
        check(
            json!({"a": {"address": ":80", "timeout": "3s", "users": ["a:b"], "x": [], "y": ""}}),
            &json!({"a": {"address": "xxxx", "timeout": "3s", "users": ["xxxx"]}}),
        );
    }

    #[test]
    fn tar_header_has_a_valid_checksum() {
        let header = tar_header("version.json", 86, 1_795_258_000);
        assert_eq!(&header[124..136], b"00000000126\0");
        let mut blank = header;
        blank[148..156].fill(b' ');
        let sum: u32 = blank.iter().map(|byte| u32::from(*byte)).sum();
        assert_eq!(&header[148..156], format!("{sum:06o}\0 ").as_bytes());
    }
}
