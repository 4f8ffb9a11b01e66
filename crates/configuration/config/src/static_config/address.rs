//! Entry point addresses: `[host]:port[/protocol]`.

use super::EntryPoint;

/// A parsed entry point address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// Hostname or IP without brackets. Empty: all interfaces.
    pub host: String,
    /// 0: any free port.
    pub port: u16,
    pub protocol: ListenProtocol,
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
            return Ok(ListenAddress { host: String::new(), port: 0, protocol });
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
        let port = match port {
            "http" => 80,
            "https" => 443,
            digits => digits.parse().map_err(|_| format!("invalid port {digits:?}"))?,
        };
        Ok(ListenAddress { host: host.to_owned(), port, protocol })
    }

    /// Returns `true` for a UDP address.
    pub fn is_udp(&self) -> bool {
        self.address.rsplit_once('/').is_some_and(|(_, name)| name.eq_ignore_ascii_case("udp"))
    }
}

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
}
