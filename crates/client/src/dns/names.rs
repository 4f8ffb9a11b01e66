//! Names of addresses.

use std::fmt::Write;
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use super::{Data, Kind, ask, with_port};

/// The DNS servers of the system. Blocks for as long as a small file takes.
pub fn system_servers() -> Vec<String> {
    let file = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let server = |line: &str| {
        Some(with_port(line.trim().strip_prefix("nameserver")?.split_whitespace().next()?))
    };
    file.lines().filter_map(server).collect()
}

/// Finds the name of an address that is accepted, and leads back to the address: whoever has an address can give it any
/// name, but the name's domain says where it leads. `None`: there is none.
///
/// # Errors
/// If no server answers.
pub async fn proven_name(
    servers: &[String],
    address: IpAddr,
    is_accepted: impl Fn(&str) -> bool,
) -> Result<Option<String>, String> {
    let pointer = pointer(address);
    let found = ask_any(servers, &pointer, Kind::Ptr).await?;
    let names = found.into_iter().filter_map(|(_, data)| match data {
        Data::Name(name) if is_accepted(&name) => Some(name),
        _ => None,
    });
    let kind = if address.is_ipv4() { Kind::A } else { Kind::Aaaa };
    for name in names.take(NAMES_MAX) {
        let found = ask_any(servers, &name, kind).await?;
        if found.contains(&(name.clone(), Data::Address(address))) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Asks one server after the other until one answers.
async fn ask_any(
    servers: &[String],
    name: &str,
    kind: Kind,
) -> Result<Vec<(String, Data)>, String> {
    let mut problem = "there is no DNS server".to_owned();
    for server in servers {
        match ask(server, name, kind, true, (PATIENCE, 1)).await {
            // No such name is an answer, too.
            Ok(answer) if matches!(answer.code, 0 | 3) => return Ok(answer.records),
            Ok(answer) => problem = format!("DNS server {server} refuses: {}", answer.code),
            Err(error) => problem = error,
        }
    }
    Err(problem)
}

/// Where the names of an address stand (RFC 1035, 3.5; RFC 3596, 2.5).
fn pointer(address: IpAddr) -> String {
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

const PATIENCE: Duration = Duration::from_secs(2);
/// An address with more names proves nothing by them.
const NAMES_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_addresses_stand_in_their_own_domains() {
        let check = |address: &str, expected: &str| {
            assert_eq!(pointer(address.parse().expect("an address")), expected);
        };
        check("192.0.2.7", "7.2.0.192.in-addr.arpa");
        check(
            "2001:db8::1",
            "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6.arpa",
        );
    }
}
