//! Validation of `providers.docker.hosts`.

use std::net::IpAddr;

use super::Findings;
use crate::host_limit::patterns_overlap;
use crate::static_config::{DockerHost, StaticConfiguration};

pub(super) fn check(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let docker = configuration.providers.docker.as_ref();
    let Some(docker) = docker.filter(|docker| !docker.hosts.is_empty()) else { return };
    for option in ["endpoint", "tls", "username", "password"] {
        let path = format!("providers.docker.{option}");
        if findings.node.get_path(&path).is_some() {
            findings.report_error(&path, "cannot be combined with hosts; move it to a host");
        }
    }
    for (name, host) in &docker.hosts {
        let path = format!("providers.docker.hosts.{name}");
        if !is_label(name) {
            findings.report_error(&path, "a name has only letters, digits, - and _");
        }
        check_connection(&path, host, findings);
        check_limit(&path, host, findings);
        let limit = host.hostname_limit();
        for (other_name, other) in docker.hosts.iter().take_while(|(other, _)| *other != name) {
            if other_name.eq_ignore_ascii_case(name) {
                findings.report_error(&path, format!("differs from {other_name:?} only in case"));
            }
            let other_limit = other.hostname_limit();
            let is_shared =
                |own: &String| other_limit.iter().any(|other| patterns_overlap(own, other));
            if limit != other_limit && limit.iter().any(is_shared) {
                let message = format!("overlaps with {other_name:?}; make them equal or disjoint");
                findings.report_error(&format!("{path}.hostnames"), message);
            }
        }
    }
}

fn check_connection(path: &str, host: &DockerHost, findings: &mut Findings<'_>) {
    let schemes = ["unix://", "tcp://", "ssh://", "http://", "https://"];
    if !schemes.iter().any(|scheme| host.endpoint.starts_with(scheme)) {
        let message = format!("must begin with one of {}", schemes.join(", "));
        findings.report_error(&format!("{path}.endpoint"), message);
    } else if let Some(address) = host.published_host()
        && address.parse::<IpAddr>().is_err()
        && !is_hostname(address)
    {
        let message = "must be a hostname or an IP address, without a port";
        findings.report_error(&format!("{path}.address"), message);
    }
    if host.local && !host.address.is_empty() {
        findings.report_error(&format!("{path}.local"), "cannot be combined with address");
    }
}

fn check_limit(host_path: &str, host: &DockerHost, findings: &mut Findings<'_>) {
    let path = format!("{host_path}.hostnames");
    let Some(hostnames) = &host.hostnames else { return };
    if hostnames.is_empty() {
        findings.report_warning(&path, "is empty, so no container of this host is served");
        return;
    }
    // Otherwise the daemon would choose the addresses that the proxy connects to.
    if host.published_host().is_none() {
        findings.report_error(&path, "needs published ports; set address, and not local");
    }
    for name in hostnames {
        if !is_hostname(name.strip_prefix("*.").unwrap_or(name)) {
            let message =
                format!("{name:?} is not a hostname such as shop.example.org or *.example.org");
            findings.report_error(&path, message);
        }
    }
}

fn is_hostname(name: &str) -> bool {
    name.strip_suffix('.').unwrap_or(name).split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    !label.is_empty()
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::decode;
    use crate::parse::{FileFormat, parse};

    /// Checks a host beside one that is limited to `*.a.test`.
    fn is_accepted(host: &str) -> bool {
        let first = "a: {endpoint: 'ssh://a', hostnames: ['*.a.test']}";
        let text = format!("providers:\n docker:\n  hosts:\n   {first}\n   b: {{{host}}}");
        let node = parse(&text, "static.yml", FileFormat::Yaml).expect("YAML");
        decode::<StaticConfiguration>(&node, None, "").into_valid().is_some_and(|configuration| {
            let mut findings = Findings { node: &node, diagnostics: Vec::new() };
            check(&configuration, &mut findings);
            findings.diagnostics.is_empty()
        })
    }

    #[test]
    fn invalid_or_overlapping_hostnames_of_a_docker_host_are_rejected() {
        let accepts =
            |limit: &str| is_accepted(&format!("endpoint: 'ssh://b', hostnames: {limit}"));
        assert!(accepts("[b.test]"));
        assert!(accepts("['*.A.test.']"));
        for limit in ["[b.test, '']", "['*']", "['b.test:80']", "[b.a.test]"] {
            assert!(!accepts(limit), "{limit}");
        }
    }

    #[test]
    fn missing_endpoint_and_unusable_address_are_errors() {
        assert!(is_accepted("endpoint: 'unix:///b', address: '::1', hostnames: [b.test]"));
        assert!(!is_accepted("endpoint: 'unix:///b', hostnames: [b.test]"));
        assert!(!is_accepted("endpoint: 'ssh://b', address: 'b:80'"));
        assert!(!is_accepted("address: b"));
    }
}
