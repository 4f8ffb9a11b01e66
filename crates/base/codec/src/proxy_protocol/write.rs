//! The encoder for PROXY headers sent to upstreams.

use std::net::{IpAddr, SocketAddr};

use super::V2_SIGNATURE;

/// A version of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyProtocolVersion {
    /// One line of text.
    V1,
    /// Binary.
    V2,
}

/// Returns the header for a connection from `client` to `destination`.
pub fn encode_header(
    version: ProxyProtocolVersion,
    client: SocketAddr,
    destination: SocketAddr,
) -> Vec<u8> {
    let (source, destination) = to_same_family(client, destination);
    match version {
        ProxyProtocolVersion::V1 => {
            let family = if source.is_ipv4() { "TCP4" } else { "TCP6" };
            let (client, destination, ports) =
                (source.ip(), destination.ip(), (source.port(), destination.port()));
            format!("PROXY {family} {client} {destination} {} {}\r\n", ports.0, ports.1)
                .into_bytes()
        }
        ProxyProtocolVersion::V2 => {
            let mut addresses = Vec::with_capacity(36);
            for address in [source, destination] {
                match address.ip() {
                    IpAddr::V4(ip) => addresses.extend(ip.octets()),
                    IpAddr::V6(ip) => addresses.extend(ip.octets()),
                }
            }
            addresses.extend(source.port().to_be_bytes());
            addresses.extend(destination.port().to_be_bytes());
            encode_v2(0x21, if source.is_ipv4() { 0x11 } else { 0x21 }, &addresses)
        }
    }
}

/// Returns the header for a connection without a client, such as a health check. Version 1 has no
/// LOCAL command, so it carries Ferrovia's own address.
pub fn encode_local_header(
    version: ProxyProtocolVersion,
    local: SocketAddr,
    destination: SocketAddr,
) -> Vec<u8> {
    match version {
        ProxyProtocolVersion::V1 => encode_header(version, local, destination),
        ProxyProtocolVersion::V2 => encode_v2(0x20, 0, &[]),
    }
}

fn encode_v2(command: u8, family: u8, addresses: &[u8]) -> Vec<u8> {
    // At most 36 bytes.
    [V2_SIGNATURE, &[command, family, 0, addresses.len() as u8], addresses].concat()
}

/// Converts both addresses to the same family, as the protocol requires.
fn to_same_family(first: SocketAddr, second: SocketAddr) -> (SocketAddr, SocketAddr) {
    let canonical =
        |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
    let (first, second) = (canonical(first), canonical(second));
    let mapped = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    };
    match first.is_ipv4() == second.is_ipv4() {
        true => (first, second),
        false => (mapped(first), mapped(second)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ProxiedAddresses, ProxyHeader, parse};
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    fn check(client: &str, to: &str, line: &str) {
        let text = encode_header(ProxyProtocolVersion::V1, address(client), address(to));
        assert_eq!(String::from_utf8_lossy(&text), format!("{line}\r\n"));
        for version in [ProxyProtocolVersion::V1, ProxyProtocolVersion::V2] {
            let bytes = encode_header(version, address(client), address(to));
            let told = |text| (address(text).ip(), address(text).port());
            let expected = Some(ProxiedAddresses::new(told(client), told(to)));
            assert_eq!(parse(&bytes), ProxyHeader::Whole(bytes.len(), expected), "{version:?}");
        }
    }

    #[test]
    fn encoded_headers_round_trip() {
        check("192.0.2.1:5000", "198.51.100.1:443", "PROXY TCP4 192.0.2.1 198.51.100.1 5000 443");
        check(
            "[::ffff:192.0.2.1]:5000",
            "[::ffff:198.51.100.1]:443",
            "PROXY TCP4 192.0.2.1 198.51.100.1 5000 443",
        );
        check("[2001:db8::1]:5", "[::1]:443", "PROXY TCP6 2001:db8::1 ::1 5 443");
        check("192.0.2.1:5", "[::1]:443", "PROXY TCP6 ::ffff:192.0.2.1 ::1 5 443");
    }

    #[test]
    fn local_header_uses_v2_local_command_or_v1_own_address() {
        let own = encode_local_header(
            ProxyProtocolVersion::V2,
            address("192.0.2.1:5"),
            address("192.0.2.2:6"),
        );
        assert_eq!(parse(&own), ProxyHeader::Whole(own.len(), None));
        let own = encode_local_header(
            ProxyProtocolVersion::V1,
            address("192.0.2.1:5"),
            address("192.0.2.2:6"),
        );
        assert_eq!(own, b"PROXY TCP4 192.0.2.1 192.0.2.2 5 6\r\n");
    }
}
