//! Comparison of hostnames and `*.parent` wildcards.

/// Returns `true` if `pattern` matches every request for `host`. `*` matches one label.
pub fn pattern_covers_host(pattern: &str, host: &str) -> bool {
    let (label, parent) = host.split_once('.').unwrap_or_default();
    pattern.eq_ignore_ascii_case(host)
        || pattern.strip_prefix("*.").is_some_and(|it| {
            it.eq_ignore_ascii_case(parent) && !label.is_empty() && !label.contains('*')
        })
}

/// Returns `true` if a request can match both patterns.
pub fn patterns_overlap(one: &str, other: &str) -> bool {
    pattern_covers_host(one, other) || pattern_covers_host(other, one)
}
