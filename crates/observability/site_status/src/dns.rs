//! Checks that a site's hostname resolves.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, SystemTime};

use crate::code::Code;
use crate::verdict::{State, Verdict};

/// Resolves a hostname with the system resolver. Never connects to the addresses.
pub(crate) async fn check(hostname: &str) -> Verdict {
    if hostname.contains('*') {
        return Verdict::new(State::Unchecked, Code::DnsUnchecked, "Wildcards are not looked up.");
    }
    evaluate(hostname, resolve(hostname).await).with_time(SystemTime::now())
}

/// Returns no addresses if the hostname does not exist.
async fn resolve(hostname: &str) -> Result<Vec<IpAddr>, String> {
    // RFC 6761, 6.3 and 6.4: these names need no query.
    match hostname.rsplit('.').next() {
        Some("localhost") => return Ok(vec![Ipv4Addr::LOCALHOST.into()]),
        Some("invalid") => return Ok(Vec::new()),
        _ => {}
    }
    let lookup = control::resolve_hostname(hostname.trim_matches(['[', ']']));
    match tokio::time::timeout(TIMEOUT, lookup).await {
        Ok(Ok(found)) => Ok(found.into_iter().take(ADDRESSES_MAX).collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {TIMEOUT:?}")),
    }
}

fn evaluate(hostname: &str, result: Result<Vec<IpAddr>, String>) -> Verdict {
    let addresses = match result {
        Ok(addresses) if addresses.is_empty() => {
            return Verdict::new(
                State::Error,
                Code::DnsMissing,
                format!("{hostname} has no DNS record."),
            )
            .with_fix("Create an A or AAAA record with this server's public address.");
        }
        Ok(addresses) => addresses,
        Err(error) => {
            let cause = format!("The DNS lookup of {hostname} failed: {error}.");
            return Verdict::new(State::Warning, Code::DnsFailed, cause).with_fix(
                "Check the DNS record, its nameservers, and this server's DNS resolver.",
            );
        }
    };
    let listed = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
    // `/etc/hosts` often maps the machine's own name to a loopback address.
    if addresses.iter().any(IpAddr::is_loopback) && hostname.rsplit('.').next() != Some("localhost")
    {
        let cause = format!("{hostname} resolves to {listed}, which other machines cannot reach.");
        return Verdict::new(State::Unchecked, Code::DnsLoopback, cause).with_fix(
            "If `/etc/hosts` lists the name, check its DNS record from another machine.",
        );
    }
    if addresses.iter().all(is_local) {
        let cause = format!("{hostname} resolves to this server ({listed}).");
        return Verdict::new(State::Ok, Code::DnsVerified, cause);
    }
    // NAT, a load balancer or a CDN may forward these addresses, so this is not a failure.
    Verdict::new(State::Unchecked, Code::DnsExternal, format!("{hostname} resolves to {listed}."))
        .with_fix(
            "Check that each address belongs to this server, or to its NAT, load balancer or CDN.",
        )
}

/// Only an address of this machine can be bound. DNS blockers respond with the unspecified one.
fn is_local(address: &IpAddr) -> bool {
    !address.is_unspecified() && !address.is_multicast() && UdpSocket::bind((*address, 0)).is_ok()
}

const TIMEOUT: Duration = Duration::from_secs(5);
const ADDRESSES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_status_is_verified_only_if_all_addresses_belong_to_this_host() {
        let code = |result| evaluate("a.localhost", result).code;
        let (local, blocked) = (Ipv4Addr::LOCALHOST.into(), Ipv4Addr::UNSPECIFIED.into());
        assert_eq!(code(Ok(vec![local])), Code::DnsVerified);
        assert_eq!(evaluate("a.example", Ok(vec![local])).code, Code::DnsLoopback);
        assert_eq!(code(Ok(vec![local, blocked])), Code::DnsExternal);
        assert_eq!(code(Ok(Vec::new())), Code::DnsMissing);
        assert_eq!(code(Err("timeout".to_owned())), Code::DnsFailed);
    }
}
