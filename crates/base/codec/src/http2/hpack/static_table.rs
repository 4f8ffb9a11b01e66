//! hot path: the HPACK static table (RFC 7541, appendix A).

use http::header::HeaderName;

use crate::field_section::{FieldEntry, FieldName, entry, header_entry, status_entry};

/// The static table. Indexes start at 1.
pub(super) static STATIC_TABLE: [FieldEntry; 61] = [
    entry(FieldName::Authority, 10, ""),
    entry(FieldName::Method, 7, "GET"),
    entry(FieldName::Method, 7, "POST"),
    entry(FieldName::Path, 5, "/"),
    entry(FieldName::Path, 5, "/index.html"),
    entry(FieldName::Scheme, 7, "http"),
    entry(FieldName::Scheme, 7, "https"),
    status_entry("200"),
    status_entry("204"),
    status_entry("206"),
    status_entry("304"),
    status_entry("400"),
    status_entry("404"),
    status_entry("500"),
    header_entry("accept-charset", ""),
    header_entry("accept-encoding", "gzip, deflate"),
    header_entry("accept-language", ""),
    header_entry("accept-ranges", ""),
    header_entry("accept", ""),
    header_entry("access-control-allow-origin", ""),
    header_entry("age", ""),
    header_entry("allow", ""),
    header_entry("authorization", ""),
    header_entry("cache-control", ""),
    header_entry("content-disposition", ""),
    header_entry("content-encoding", ""),
    header_entry("content-language", ""),
    header_entry("content-length", ""),
    header_entry("content-location", ""),
    header_entry("content-range", ""),
    header_entry("content-type", ""),
    header_entry("cookie", ""),
    header_entry("date", ""),
    header_entry("etag", ""),
    header_entry("expect", ""),
    header_entry("expires", ""),
    header_entry("from", ""),
    header_entry("host", ""),
    header_entry("if-match", ""),
    header_entry("if-modified-since", ""),
    header_entry("if-none-match", ""),
    header_entry("if-range", ""),
    header_entry("if-unmodified-since", ""),
    header_entry("last-modified", ""),
    header_entry("link", ""),
    header_entry("location", ""),
    header_entry("max-forwards", ""),
    header_entry("proxy-authenticate", ""),
    header_entry("proxy-authorization", ""),
    header_entry("range", ""),
    header_entry("referer", ""),
    header_entry("refresh", ""),
    header_entry("retry-after", ""),
    header_entry("server", ""),
    header_entry("set-cookie", ""),
    header_entry("strict-transport-security", ""),
    entry(FieldName::Malformed, "transfer-encoding".len(), ""),
    header_entry("user-agent", ""),
    header_entry("vary", ""),
    header_entry("via", ""),
    header_entry("www-authenticate", ""),
];

/// Returns the static table index of a status, if any.
pub(super) fn status_index(status: u16) -> Option<usize> {
    Some(match status {
        200 => 8,
        204 => 9,
        206 => 10,
        304 => 11,
        400 => 12,
        404 => 13,
        500 => 14,
        _ => return None,
    })
}

/// Index of an entry with the name `:status`.
pub(super) const STATUS_NAME_INDEX: usize = 8;

/// Returns the static table index of a response field name, if any.
pub(super) fn name_index(name: &HeaderName) -> Option<usize> {
    Some(match name.as_str() {
        "accept-ranges" => 18,
        "access-control-allow-origin" => 20,
        "age" => 21,
        "allow" => 22,
        "cache-control" => 24,
        "content-disposition" => 25,
        "content-encoding" => 26,
        "content-language" => 27,
        "content-length" => 28,
        "content-location" => 29,
        "content-range" => 30,
        "content-type" => 31,
        "date" => 33,
        "etag" => 34,
        "expires" => 36,
        "last-modified" => 44,
        "link" => 45,
        "location" => 46,
        "proxy-authenticate" => 48,
        "refresh" => 52,
        "retry-after" => 53,
        "server" => 54,
        "set-cookie" => 55,
        "strict-transport-security" => 56,
        "vary" => 59,
        "via" => 60,
        "www-authenticate" => 61,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_status_indices_match_static_table() {
        for (at, entry) in STATIC_TABLE.iter().enumerate() {
            if let FieldName::Field(name) = &entry.name
                && let Some(found) = name_index(name)
            {
                assert_eq!(found, at + 1, "{name}");
            }
        }
        for status in 100..600 {
            if let Some(at) = status_index(status) {
                let value = STATIC_TABLE[at - 1].value.as_ref().expect("a value");
                assert_eq!(value.as_bytes(), status.to_string().as_bytes());
            }
        }
    }
}
