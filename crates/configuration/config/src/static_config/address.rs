//! Entry point addresses: `[host]:port[-port][/protocol]`.

use std::ops::RangeInclusive;

use super::EntryPoint;

/// A parsed entry point address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// Hostname or IP without brackets. Empty: all interfaces.
    pub host: String,
    /// 0: any free port. The first port of a range.
    pub port: u16,
    /// The end of a range of several ports.
    pub last_port: Option<u16>,
    pub protocol: ListenProtocol,
}

impl ListenAddress {
    pub fn ports(&self) -> RangeInclusive<u16> {
        self.port..=self.last_port.unwrap_or(self.port)
    }
}

/// The transport protocol of an entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenProtocol {
    Tcp,
    Udp,
}

impl EntryPoint {
    /// Parses the address. The error is a message fragment.
    pub fn listen_address(&self) -> Result<ListenAddress, String> {
        let (address, protocol) = match self.address.split_once('/') {
            None => (self.address.as_str(), ListenProtocol::Tcp),
            Some((address, name)) if name.eq_ignore_ascii_case("tcp") => {
                (address, ListenProtocol::Tcp)
            }
            Some((address, name)) if name.eq_ignore_ascii_case("udp") => {
                (address, ListenProtocol::Udp)
            }
            Some((_, name)) => {
                return Err(format!("invalid protocol {name:?}, expected tcp or udp"));
            }
        };
        // Traefik: an entry point without an address listens on an ephemeral port.
        if address.is_empty() {
            return Ok(ListenAddress { host: String::new(), port: 0, last_port: None, protocol });
        }
        if address.contains("-:") {
            return Err(format!("invalid port range in {address:?}, write [host]:first-last"));
        }
        let Some((host, port)) = address.rsplit_once(':') else {
            return Err(format!("missing port in address {address:?}"));
        };
        let host = match host.strip_prefix('[') {
            Some(inner) => match inner.strip_suffix(']') {
                Some(inner) => inner,
                None => return Err(format!("missing ']' in address {address:?}")),
            },
            None if host.contains(':') => {
                return Err(format!("too many colons in address {address:?}, write [host]:port"));
            }
            None => host,
        };
        let (port, last_port) = match port {
            "http" => (80, None),
            "https" => (443, None),
            range if range.find('-').is_some_and(|index| index > 0) => {
                let (first, last) = parse_ports(range)?.into_inner();
                (first, (last > first).then_some(last))
            }
            digits => (digits.parse().map_err(|_| format!("invalid port {digits:?}"))?, None),
        };
        Ok(ListenAddress { host: host.to_owned(), port, last_port, protocol })
    }

    /// Returns `true` for a UDP address.
    pub fn is_udp(&self) -> bool {
        self.address.rsplit_once('/').is_some_and(|(_, name)| name.eq_ignore_ascii_case("udp"))
    }
}

/// Parses `first-last`, or one port other than 0. The error is a message fragment.
pub fn parse_ports(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (Ok(first @ 1..), Ok(last)) = (first.parse::<u16>(), last.parse::<u16>()) else {
        return Err(format!("invalid port range {text:?}, expected two ports from 1 to 65535"));
    };
    let ports = first..=last;
    match ports.len() {
        0 => Err(format!("invalid port range {text:?}, write the lower port first")),
        1..=RANGE_PORTS_MAX => Ok(ports),
        count => {
            Err(format!("port range {text:?} has {count} ports, the limit is {RANGE_PORTS_MAX}"))
        }
    }
}

/// Returns the lowest port that is in both ranges.
pub fn first_shared_port(one: &RangeInclusive<u16>, other: &RangeInclusive<u16>) -> Option<u16> {
    let port = *one.start().max(other.start());
    (one.contains(&port) && other.contains(&port)).then_some(port)
}

/// The size of the dynamic port range (RFC 6335), which TURN servers use by default.
const RANGE_PORTS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    fn check(address: &str, expected: Result<(&str, u16, ListenProtocol), &str>) {
        let entry_point = EntryPoint { address: address.to_owned(), ..EntryPoint::default() };
        let found = entry_point.listen_address();
        let found = found
            .as_ref()
            .map(|address| (address.host.as_str(), address.port, address.protocol))
            .map_err(String::as_str);
        assert_eq!(found, expected, "address {address:?}");
    }

    #[test]
    fn entry_point_address_parses_to_host_port_and_protocol() {
        check(":80", Ok(("", 80, ListenProtocol::Tcp)));
        check("127.0.0.1:0", Ok(("127.0.0.1", 0, ListenProtocol::Tcp)));
        check("[::1]:443/tcp", Ok(("::1", 443, ListenProtocol::Tcp)));
        check("example.org:53/UDP", Ok(("example.org", 53, ListenProtocol::Udp)));
        check("", Ok(("", 0, ListenProtocol::Tcp)));
        check("/udp", Ok(("", 0, ListenProtocol::Udp)));
        check(":http", Ok(("", 80, ListenProtocol::Tcp)));
    }

    #[test]
    fn invalid_entry_point_addresses_are_rejected() {
        check("80", Err("missing port in address \"80\""));
        check(":70000", Err("invalid port \"70000\""));
        check(":80/sctp", Err("invalid protocol \"sctp\", expected tcp or udp"));
        check("::1:80", Err("too many colons in address \"::1:80\", write [host]:port"));
        check("[::1:80", Err("missing ']' in address \"[::1:80\""));
    }

    #[test]
    fn port_range_parses_only_if_ascending_and_within_the_limit() {
        let edges: [u32; 9] = [0, 1, 2, 16_384, 16_385, 49_151, 49_152, 65_535, 65_536];
        for first in edges {
            for last in edges {
                let address = format!("my-host:{first}-{last}/udp");
                let parsed = EntryPoint { address, ..EntryPoint::default() }.listen_address().ok();
                let found =
                    parsed.map(|parsed| (u32::from(parsed.port), parsed.last_port.map(u32::from)));
                let is_valid =
                    first > 0 && (first..65_536).contains(&last) && last - first < 16_384;
                let expected = is_valid.then_some((first, (last > first).then_some(last)));
                assert_eq!(found, expected, "{first}-{last}");
            }
        }
    }

    #[test]
    fn port_range_errors_name_the_fix() {
        check(":9-1", Err("invalid port range \"9-1\", write the lower port first"));
        check(":1-", Err("invalid port range \"1-\", expected two ports from 1 to 65535"));
        check(":1-:9", Err("invalid port range in \":1-:9\", write [host]:first-last"));
        check(":1-20000", Err("port range \"1-20000\" has 20000 ports, the limit is 16384"));
    }
}
