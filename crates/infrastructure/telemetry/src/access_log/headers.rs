//! Header logging: which headers are kept, dropped or redacted.

use header_list::HeaderList;
use http::HeaderValue;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, UPGRADE};

use super::json_primitives::{self, canonical_case};

/// Logging mode of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderLogMode {
    Keep,
    Drop,
    /// Logs the header's presence but not its value.
    Redact,
}

/// Logging modes by header name.
#[derive(Clone, Debug)]
pub struct HeaderLogPolicy {
    default_mode: HeaderLogMode,
    /// Sorted in output order.
    overrides: Vec<(HeaderName, HeaderLogMode)>,
}

/// A message whose headers are logged.
pub(super) struct Message<'a> {
    /// Key prefix, such as `request_`.
    pub(super) prefix: &'static str,
    pub(super) headers: &'a HeaderList,
    /// Headers that Traefik logs but that are stored outside the header list here.
    pub(super) extra_headers: [Option<(HeaderName, HeaderValue)>; 2],
}

impl HeaderLogPolicy {
    pub fn new(default_mode: HeaderLogMode) -> Self {
        Self { default_mode, overrides: Vec::new() }
    }

    /// Sets the mode of one header. Invalid header names are ignored.
    pub fn set_mode(&mut self, name: &str, mode: HeaderLogMode) {
        let Ok(name) = HeaderName::try_from(name) else { return };
        self.overrides.retain(|(known, _)| *known != name);
        self.overrides.push((name, mode));
        self.overrides
            .sort_by(|(one, _), (other, _)| canonical_case(one).cmp(canonical_case(other)));
    }

    /// Returns the logging mode of a header.
    pub fn mode(&self, name: &HeaderName) -> HeaderLogMode {
        let named = self.overrides.iter().find(|(known, _)| known == name);
        named.map_or(self.default_mode, |(_, mode)| *mode)
    }

    /// Returns `true` if any header is logged.
    pub fn keeps_any(&self) -> bool {
        self.default_mode != HeaderLogMode::Drop
            || self.overrides.iter().any(|(_, mode)| *mode != HeaderLogMode::Drop)
    }

    /// Writes a message's headers as JSON members, each preceded by a comma.
    pub(super) fn write_headers(&self, out: &mut Vec<u8>, message: &Message<'_>) {
        if self.default_mode == HeaderLogMode::Drop {
            for (name, mode) in &self.overrides {
                let is_there = message.headers.contains_key(name);
                let extras = message.extra_headers.iter().flatten();
                let extras = extras.filter(|(known, _)| !is_there && known == name);
                let extras = extras.map(|(_, value)| value);
                let values = message.headers.get_all(name).chain(extras);
                write_header(out, message.prefix, name, values, *mode);
            }
            return;
        }
        // Sort as Go sorts object keys. This cost applies only when all headers are logged.
        let extras = message.extra_headers.iter().flatten().map(|(name, value)| (name, value));
        let extras = extras.filter(|(name, _)| !message.headers.contains_key(*name));
        let mut fields: Vec<(&HeaderName, &HeaderValue)> =
            message.headers.iter().chain(extras).collect();
        fields.sort_by(|(one, _), (other, _)| canonical_case(one).cmp(canonical_case(other)));
        for fields in fields.chunk_by(|(one, _), (other, _)| one == other) {
            let name = fields[0].0;
            let values = fields.iter().map(|(_, value)| *value);
            write_header(out, message.prefix, name, values, self.mode(name));
        }
    }
}

/// Writes all values of one header as a single member.
fn write_header<'a>(
    out: &mut Vec<u8>,
    prefix: &str,
    name: &HeaderName,
    mut values: impl Iterator<Item = &'a HeaderValue>,
    mode: HeaderLogMode,
) {
    let (Some(first), HeaderLogMode::Keep | HeaderLogMode::Redact) = (values.next(), mode) else {
        return;
    };
    out.extend_from_slice(b",\"");
    out.extend_from_slice(prefix.as_bytes());
    out.extend(canonical_case(name));
    out.extend_from_slice(b"\":\"");
    if mode == HeaderLogMode::Redact {
        out.extend_from_slice(REDACTED);
    } else {
        json_primitives::escape(out, first.as_bytes());
        for value in values {
            out.push(b',');
            json_primitives::escape(out, value.as_bytes());
        }
    }
    out.push(b'"');
}

/// Placeholder for a redacted value.
pub(super) const REDACTED: &[u8] = b"REDACTED";

/// Returns the body length as a `Content-Length` header, which Traefik logs with the other headers.
pub(super) fn content_length_header(length: Option<u64>) -> Option<(HeaderName, HeaderValue)> {
    length.map(|length| (CONTENT_LENGTH, HeaderValue::from(length)))
}

/// Returns the empty `Content-Type` that Traefik logs for a response without one.
pub(super) fn empty_content_type() -> Option<(HeaderName, HeaderValue)> {
    Some((CONTENT_TYPE, HeaderValue::from_static("")))
}

/// Returns the `Connection` and `Upgrade` headers of an upgrade request.
pub(super) fn upgrade_headers(
    protocol: Option<&HeaderValue>,
) -> [Option<(HeaderName, HeaderValue)>; 2] {
    let Some(protocol) = protocol else { return [None, None] };
    let connection = HeaderValue::from_static("Upgrade");
    [Some((CONNECTION, connection)), Some((UPGRADE, protocol.clone()))]
}
