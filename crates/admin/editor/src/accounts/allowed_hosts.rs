//! Parses the `hosts` of an account, so that no stored entry can match nothing.

use std::net::IpAddr;

use util::url::{UrlParts, split_host_port};

use crate::error::EditorError;

/// Returns the hostnames as rules spell them, without repetitions.
pub(super) fn parse(entries: &[String]) -> Result<Vec<String>, EditorError> {
    if entries.is_empty() {
        return Err(EditorError::bad_request(
            "hosts must not be empty: use null to allow all hosts",
        ));
    }
    let mut hosts = Vec::new();
    for entry in entries {
        let host = parse_entry(entry.trim()).map_err(|problem| {
            EditorError::bad_request(format!("invalid allowed host {entry:?}: {problem}"))
        })?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

fn parse_entry(entry: &str) -> Result<String, String> {
    if entry.parse::<IpAddr>().is_ok() {
        return Ok(entry.to_ascii_lowercase());
    }
    let url = if entry.contains("://") { entry.to_owned() } else { format!("http://{entry}") };
    let parts = UrlParts::split(&url);
    let (host, port) = split_host_port(parts.authority);
    let host = routing::punycode::to_ascii(host.strip_suffix('.').unwrap_or(host));
    let is_label = |label: &str| {
        !label.is_empty()
            && label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if host == "*" {
        return Err("to allow all hosts, set no limit".to_owned());
    }
    let labels = host.strip_prefix("*.").unwrap_or(&host);
    if host.parse::<IpAddr>().is_err() && !labels.split('.').all(is_label) {
        return Err("write a hostname such as blog.example.org, or *.example.org".to_owned());
    }
    // Dropping either would grant more than the owner asked for.
    if port.is_some() || !matches!(parts.path_and_query(), "" | "/") {
        return Err(format!("a limit covers all ports and paths of a hostname; write {host}"));
    }
    Ok(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(entry: &str, expected: Result<&str, &str>) {
        match (parse(&[entry.to_owned()]), expected) {
            (Ok(hosts), Ok(host)) => assert_eq!(hosts, [host]),
            (Err(error), Err(part)) => assert!(error.message.contains(part), "{}", error.message),
            (result, _) => panic!("{entry}: {result:?}"),
        }
    }

    #[test]
    fn hosts_are_stored_as_rules_spell_them() {
        check("https://blog.localhost/", Ok("blog.localhost"));
        check(" Blog.Example.ORG. ", Ok("blog.example.org"));
        check("bücher.localhost", Ok("xn--bcher-kva.localhost"));
        check("*.lab.example.org", Ok("*.lab.example.org"));
        check("10.0.0.1", Ok("10.0.0.1"));
        check("http://[::1]/", Ok("::1"));
    }

    #[test]
    fn hosts_that_would_match_nothing_are_rejected() {
        check("*", Err("set no limit"));
        check("", Err("write a hostname"));
        check("blog*.example.org", Err("write a hostname"));
        check("*.*.example.org", Err("write a hostname"));
        check(".example.org", Err("write a hostname"));
        check("a.org, b.org", Err("write a hostname"));
        check("blog.example.org:8443", Err("write blog.example.org"));
        check("https://example.org/blog", Err("write example.org"));
    }
}
