//! hot path: the QPACK static table (RFC 9204, appendix A).

use http::header::HeaderName;

use crate::field_section::{FieldEntry, FieldName, entry, header_entry, status_entry};

/// The static table. Indexes start at 0.
pub(super) static STATIC_TABLE: [FieldEntry; 99] = [
    entry(FieldName::Authority, 10, ""),
    entry(FieldName::Path, 5, "/"),
    header_entry("age", "0"),
    header_entry("content-disposition", ""),
    header_entry("content-length", "0"),
    header_entry("cookie", ""),
    header_entry("date", ""),
    header_entry("etag", ""),
    header_entry("if-modified-since", ""),
    header_entry("if-none-match", ""),
    header_entry("last-modified", ""),
    header_entry("link", ""),
    header_entry("location", ""),
    header_entry("referer", ""),
    header_entry("set-cookie", ""),
    entry(FieldName::Method, 7, "CONNECT"),
    entry(FieldName::Method, 7, "DELETE"),
    entry(FieldName::Method, 7, "GET"),
    entry(FieldName::Method, 7, "HEAD"),
    entry(FieldName::Method, 7, "OPTIONS"),
    entry(FieldName::Method, 7, "POST"),
    entry(FieldName::Method, 7, "PUT"),
    entry(FieldName::Scheme, 7, "http"),
    entry(FieldName::Scheme, 7, "https"),
    status_entry("103"),
    status_entry("200"),
    status_entry("304"),
    status_entry("404"),
    status_entry("503"),
    header_entry("accept", "*/*"),
    header_entry("accept", "application/dns-message"),
    header_entry("accept-encoding", "gzip, deflate, br"),
    header_entry("accept-ranges", "bytes"),
    header_entry("access-control-allow-headers", "cache-control"),
    header_entry("access-control-allow-headers", "content-type"),
    header_entry("access-control-allow-origin", "*"),
    header_entry("cache-control", "max-age=0"),
    header_entry("cache-control", "max-age=2592000"),
    header_entry("cache-control", "max-age=604800"),
    header_entry("cache-control", "no-cache"),
    header_entry("cache-control", "no-store"),
    header_entry("cache-control", "public, max-age=31536000"),
    header_entry("content-encoding", "br"),
    header_entry("content-encoding", "gzip"),
    header_entry("content-type", "application/dns-message"),
    header_entry("content-type", "application/javascript"),
    header_entry("content-type", "application/json"),
    header_entry("content-type", "application/x-www-form-urlencoded"),
    header_entry("content-type", "image/gif"),
    header_entry("content-type", "image/jpeg"),
    header_entry("content-type", "image/png"),
    header_entry("content-type", "text/css"),
    header_entry("content-type", "text/html; charset=utf-8"),
    header_entry("content-type", "text/plain"),
    header_entry("content-type", "text/plain;charset=utf-8"),
    header_entry("range", "bytes=0-"),
    header_entry("strict-transport-security", "max-age=31536000"),
    header_entry("strict-transport-security", "max-age=31536000; includesubdomains"),
    header_entry("strict-transport-security", "max-age=31536000; includesubdomains; preload"),
    header_entry("vary", "accept-encoding"),
    header_entry("vary", "origin"),
    header_entry("x-content-type-options", "nosniff"),
    header_entry("x-xss-protection", "1; mode=block"),
    status_entry("100"),
    status_entry("204"),
    status_entry("206"),
    status_entry("302"),
    status_entry("400"),
    status_entry("403"),
    status_entry("421"),
    status_entry("425"),
    status_entry("500"),
    header_entry("accept-language", ""),
    header_entry("access-control-allow-credentials", "FALSE"),
    header_entry("access-control-allow-credentials", "TRUE"),
    header_entry("access-control-allow-headers", "*"),
    header_entry("access-control-allow-methods", "get"),
    header_entry("access-control-allow-methods", "get, post, options"),
    header_entry("access-control-allow-methods", "options"),
    header_entry("access-control-expose-headers", "content-length"),
    header_entry("access-control-request-headers", "content-type"),
    header_entry("access-control-request-method", "get"),
    header_entry("access-control-request-method", "post"),
    header_entry("alt-svc", "clear"),
    header_entry("authorization", ""),
    header_entry(
        "content-security-policy",
        "script-src 'none'; object-src 'none'; base-uri 'none'",
    ),
    header_entry("early-data", "1"),
    header_entry("expect-ct", ""),
    header_entry("forwarded", ""),
    header_entry("if-range", ""),
    header_entry("origin", ""),
    header_entry("purpose", "prefetch"),
    header_entry("server", ""),
    header_entry("timing-allow-origin", "*"),
    header_entry("upgrade-insecure-requests", "1"),
    header_entry("user-agent", ""),
    header_entry("x-forwarded-for", ""),
    header_entry("x-frame-options", "deny"),
    header_entry("x-frame-options", "sameorigin"),
];

/// Returns the static table index of a status, if any.
pub(super) fn status_index(status: u16) -> Option<usize> {
    Some(match status {
        100 => 63,
        103 => 24,
        200 => 25,
        204 => 64,
        206 => 65,
        302 => 66,
        304 => 26,
        400 => 67,
        403 => 68,
        404 => 27,
        421 => 69,
        425 => 70,
        500 => 71,
        503 => 28,
        _ => return None,
    })
}

/// Index of an entry with the name `:status`.
pub(super) const STATUS_NAME_INDEX: usize = 24;

/// Returns the static table indexes of a response field name.
pub(super) fn name_indices(name: &HeaderName) -> &'static [u8] {
    match name.as_str() {
        "accept-ranges" => &[32],
        "access-control-allow-credentials" => &[73, 74],
        "access-control-allow-headers" => &[33, 34, 75],
        "access-control-allow-methods" => &[76, 77, 78],
        "access-control-allow-origin" => &[35],
        "access-control-expose-headers" => &[79],
        "age" => &[2],
        "alt-svc" => &[83],
        "cache-control" => &[36, 37, 38, 39, 40, 41],
        "content-disposition" => &[3],
        "content-encoding" => &[42, 43],
        "content-length" => &[4],
        "content-security-policy" => &[85],
        "content-type" => &[44, 45, 46, 47, 48, 49, 50, 51, 52, 53, 54],
        "date" => &[6],
        "etag" => &[7],
        "last-modified" => &[10],
        "link" => &[11],
        "location" => &[12],
        "server" => &[92],
        "set-cookie" => &[14],
        "strict-transport-security" => &[56, 57, 58],
        "timing-allow-origin" => &[93],
        "vary" => &[59, 60],
        "x-content-type-options" => &[61],
        "x-frame-options" => &[97, 98],
        "x-xss-protection" => &[62],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_status_indices_match_static_table() {
        for entry in &STATIC_TABLE {
            if let FieldName::Field(name) = &entry.name {
                let places =
                    name_indices(name).iter().map(|at| &STATIC_TABLE[usize::from(*at)].name);
                assert!(places.clone().all(|found| *found == entry.name), "{name}");
            }
        }
        for status in 100..600 {
            if let Some(at) = status_index(status) {
                let value = STATIC_TABLE[at].value.as_ref().expect("a value");
                assert_eq!(value.as_bytes(), status.to_string().as_bytes());
            }
        }
    }
}
