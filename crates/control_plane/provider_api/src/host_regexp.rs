//! Writes matchers for hostnames that a router must not claim.

/// Returns a `HostRegexp` that matches like a `Host` for each of the hostnames, of which there must
/// be at least one. Unlike `Host`, it selects no TLS options and takes no TCP router's connections.
pub fn host_regexp<'n>(
    hostnames: impl IntoIterator<Item = &'n String>,
    rule_syntax: &str,
) -> String {
    let patterns: Vec<String> = hostnames.into_iter().map(|name| to_pattern(name)).collect();
    let pattern = format!(r"(?:{})\.*", patterns.join("|"));
    match rule_syntax {
        "v2" => format!("HostRegexp(`{{host:{pattern}}}`)"),
        _ => format!("HostRegexp(`^{pattern}$`)"),
    }
}

fn to_pattern(hostname: &str) -> String {
    if hostname == "*" {
        return ".*".to_owned();
    }
    let mut pattern = String::new();
    for byte in hostname.trim_end_matches('.').to_ascii_lowercase().bytes() {
        match byte {
            b'*' if pattern.is_empty() => pattern.push_str("[^.]*"),
            b'.' => pattern.push_str(r"\."),
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => pattern.push(char::from(byte)),
            _ => pattern.push_str(&format!(r"\x{byte:02x}")),
        }
    }
    pattern
}
