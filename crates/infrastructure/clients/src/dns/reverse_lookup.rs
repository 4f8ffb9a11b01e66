//! Forward-confirmed reverse DNS.

use std::fmt::Write;
use std::net::IpAddr;
use std::time::Duration;

use super::{DnsError, DnsRecordData, DnsRecordType, query_server};

/// Returns a PTR name of `address` that passes `is_accepted` and resolves back to `address`, if
/// there is one. The forward lookup is needed because the owner of an address can set any PTR name.
///
/// # Errors
/// Fails if no server responds.
pub async fn forward_confirmed_name(
    servers: &[String],
    address: IpAddr,
    is_accepted: impl Fn(&str) -> bool,
) -> Result<Option<String>, DnsError> {
    let pointer = ptr_name(address);
    let found = query_with_failover(servers, &pointer, DnsRecordType::Ptr).await?;
    let names = found.into_iter().filter_map(|(_, data)| match data {
        DnsRecordData::Name(name) if is_accepted(&name) => Some(name),
        _ => None,
    });
    let kind = if address.is_ipv4() { DnsRecordType::A } else { DnsRecordType::Aaaa };
    for name in names.take(NAMES_MAX) {
        let found = query_with_failover(servers, &name, kind).await?;
        if found.contains(&(name.clone(), DnsRecordData::Address(address))) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Queries the servers in order until one responds.
async fn query_with_failover(
    servers: &[String],
    name: &str,
    kind: DnsRecordType,
) -> Result<Vec<(String, DnsRecordData)>, DnsError> {
    let mut problem = DnsError::NoServer;
    for server in servers {
        match query_server(server, name, kind, true, (TIMEOUT, 1)).await {
            // NXDOMAIN is a valid response.
            Ok(answer) if matches!(answer.rcode, 0 | 3) => return Ok(answer.records),
            Ok(answer) => problem = DnsError::ResponseCode(server.clone(), answer.rcode),
            Err(error) => problem = error,
        }
    }
    Err(problem)
}

/// Returns the reverse lookup name of an address (RFC 1035, 3.5; RFC 3596, 2.5).
fn ptr_name(address: IpAddr) -> String {
    let mut name = String::new();
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            let _ = write!(name, "{d}.{c}.{b}.{a}.in-addr.arpa");
        }
        IpAddr::V6(address) => {
            for byte in address.octets().into_iter().rev() {
                let _ = write!(name, "{:x}.{:x}.", byte & 15, byte >> 4);
            }
            name.push_str("ip6.arpa");
        }
    }
    name
}

const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of PTR names to verify for one address.
const NAMES_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ptr_names_use_in_addr_arpa_and_ip6_arpa() {
        let check = |address: &str, expected: &str| {
            assert_eq!(ptr_name(address.parse().expect("an address")), expected);
        };
        check("192.0.2.7", "7.2.0.192.in-addr.arpa");
        check(
            "2001:db8::1",
            "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa",
        );
    }
}
