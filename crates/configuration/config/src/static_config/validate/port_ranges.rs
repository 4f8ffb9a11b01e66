//! Validation of the entry points that listen on a port range.

use std::net::IpAddr;

use super::Findings;
use crate::static_config::address::first_shared_port;
use crate::static_config::{EntryPoint, StaticConfiguration};

pub(super) fn check(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let entry_points = &configuration.entry_points;
    for (name, range) in entry_points.iter().filter(|(_, entry_point)| is_range(entry_point)) {
        if range.http3.is_some() {
            let message = "is not supported on a port range; use an entry point with one port";
            findings.report_error(&format!("entryPoints.{name}.http3"), message);
        }
        for (other_name, other) in entry_points {
            // Each pair of ranges is reported once.
            if is_range(other) && other_name >= name {
                continue;
            }
            if let Some(port) = find_conflict(range, other) {
                let usage = if range.is_udp() == other.is_udp() { "" } else { " for HTTP/3" };
                let message = format!(
                    "{} overlaps {other_name} ({}), which also uses port {port}{usage}",
                    range.address, other.address
                );
                findings.report_error(&format!("entryPoints.{name}.address"), message);
            }
        }
    }
}

fn is_range(entry_point: &EntryPoint) -> bool {
    entry_point.listen_address().is_ok_and(|address| address.last_port.is_some())
}

/// Returns the first port that both entry points need.
fn find_conflict(range: &EntryPoint, other: &EntryPoint) -> Option<u16> {
    let own = range.listen_address().ok()?;
    let others = other.listen_address().ok()?;
    let shares_transport = match range.is_udp() {
        true => other.is_udp() || other.http3.is_some(),
        false => !other.is_udp(),
    };
    let shares_host = match (covers(&own.host, &others.host), covers(&others.host, &own.host)) {
        (true, true) => true,
        (false, false) => false,
        // With `reusePort`, the more specific address gets its clients.
        _ => !(range.reuse_port && other.reuse_port),
    };
    first_shared_port(&own.ports(), &others.ports()).filter(|_| shares_transport && shares_host)
}

/// Returns `true` if a listener on `host` also listens on `other`.
fn covers(host: &str, other: &str) -> bool {
    let other_ip = other.parse::<IpAddr>().ok();
    match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => ip.is_ipv6() || matches!(other_ip, Some(IpAddr::V4(_))),
        Ok(ip) => other_ip == Some(ip),
        Err(_) => host.is_empty() || host.eq_ignore_ascii_case(other),
    }
}

#[cfg(test)]
mod tests {
    use super::{EntryPoint, find_conflict};

    fn entry_point(address: &str) -> EntryPoint {
        EntryPoint { address: address.to_owned(), ..EntryPoint::default() }
    }

    fn check(range: &str, other: &str, expected: Option<u16>) {
        let found = find_conflict(&entry_point(range), &entry_point(other));
        assert_eq!(found, expected, "{range} {other}");
    }

    #[test]
    fn ranges_conflict_on_a_shared_port_host_and_transport() {
        check(":10-20", ":20-30", Some(20));
        check(":10-20", "127.0.0.1:15", Some(15));
        check("127.0.0.1:10-20", "0.0.0.0:1-99", Some(10));
        check("[::1]:10-20", "[0::1]:10", Some(10));
        check(":10-20", ":21-30", None);
        check(":10-20", ":10-20/udp", None);
        check("0.0.0.0:10-20", "[::1]:15", None);
        check("127.0.0.1:10-20", "127.0.0.2:10-20", None);
    }

    #[test]
    fn udp_range_conflicts_with_an_http3_port() {
        let secure = EntryPoint { http3: Some(Default::default()), ..entry_point(":443") };
        assert_eq!(find_conflict(&entry_point(":400-500/udp"), &secure), Some(443));
    }
}
