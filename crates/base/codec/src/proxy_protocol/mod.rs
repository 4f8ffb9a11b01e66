//! The PROXY protocol, versions 1 and 2, which passes the client address from one proxy to the
//! next.

mod write;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

pub use self::write::{ProxyProtocolVersion, encode_header, encode_local_header};

/// The result of parsing a PROXY header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyHeader {
    /// The connection starts with something else; the header is optional.
    Absent,
    /// More bytes are needed.
    Unfinished,
    /// The header length and the addresses, which are absent if the load balancer connects on its
    /// own behalf.
    Whole(usize, Option<ProxiedAddresses>),
    Malformed,
}

/// A client's connection to the first load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxiedAddresses {
    pub client: SocketAddr,
    /// The address that the client connected to.
    pub destination: SocketAddr,
}

impl ProxiedAddresses {
    fn new(client: (IpAddr, u16), destination: (IpAddr, u16)) -> Self {
        let address = |(ip, port): (IpAddr, u16)| SocketAddr::new(ip.to_canonical(), port);
        Self { client: address(client), destination: address(destination) }
    }
}

/// Parses the optional header at the start of a connection.
pub fn parse(bytes: &[u8]) -> ProxyHeader {
    let matches_prefix = |signature: &[u8]| {
        let length = signature.len().min(bytes.len());
        bytes[..length] == signature[..length]
    };
    if matches_prefix(V2_SIGNATURE) {
        return parse_v2(bytes);
    }
    if matches_prefix(V1_PREFIX) { parse_v1(bytes) } else { ProxyHeader::Absent }
}

/// Version 1: `PROXY TCP4 192.0.2.1 198.51.100.1 56324 443`.
fn parse_v1(bytes: &[u8]) -> ProxyHeader {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return if bytes.len() < LINE_MAX {
            ProxyHeader::Unfinished
        } else {
            ProxyHeader::Malformed
        };
    };
    let line = bytes[..end].strip_suffix(b"\r").filter(|_| end < LINE_MAX);
    let Some(line) = line.and_then(|line| std::str::from_utf8(line).ok()) else {
        return ProxyHeader::Malformed;
    };
    let words: Vec<&str> = line.split(' ').collect();
    let endpoints = match words[..] {
        [_, "UNKNOWN", ..] => return ProxyHeader::Whole(end + 1, None),
        [_, family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let ip = |text: &str| -> Option<IpAddr> {
                match family {
                    "TCP4" => text.parse::<Ipv4Addr>().ok().map(IpAddr::V4),
                    _ => text.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
                }
            };
            let client = ip(from).zip(from_port.parse().ok());
            client.zip(ip(to).zip(to_port.parse().ok()))
        }
        _ => None,
    };
    match endpoints {
        Some((client, to)) => ProxyHeader::Whole(end + 1, Some(ProxiedAddresses::new(client, to))),
        None => ProxyHeader::Malformed,
    }
}

/// Version 2: signature, command, family, length, addresses, and TLVs, which are ignored.
fn parse_v2(bytes: &[u8]) -> ProxyHeader {
    let Some((&[command, family, high, low], rest)) =
        bytes.get(V2_SIGNATURE.len()..).and_then(|rest| rest.split_first_chunk::<4>())
    else {
        return ProxyHeader::Unfinished;
    };
    let length = usize::from(u16::from_be_bytes([high, low]));
    if !matches!(command, 0x20 | 0x21) || length > V2_PAYLOAD_MAX {
        return ProxyHeader::Malformed;
    }
    let Some(addresses) = rest.get(..length) else { return ProxyHeader::Unfinished };
    let complete = |endpoints| ProxyHeader::Whole(V2_SIGNATURE.len() + 4 + length, endpoints);
    let port = |at: usize| Some(u16::from_be_bytes([*addresses.get(at)?, *addresses.get(at + 1)?]));
    let endpoints = match (command, family) {
        // A LOCAL connection, or a client without an IP address.
        (0x20, _) | (_, 0x00 | 0x31 | 0x32) => return complete(None),
        (_, 0x11 | 0x12) => {
            let ip = |at: usize| Some(IpAddr::from(*addresses.get(at..)?.first_chunk::<4>()?));
            ip(0).zip(port(8)).zip(ip(4).zip(port(10)))
        }
        (_, 0x21 | 0x22) => {
            let ip = |at: usize| Some(IpAddr::from(*addresses.get(at..)?.first_chunk::<16>()?));
            ip(0).zip(port(32)).zip(ip(16).zip(port(34)))
        }
        _ => None,
    };
    match endpoints {
        Some((client, to)) => complete(Some(ProxiedAddresses::new(client, to))),
        None => ProxyHeader::Malformed,
    }
}

const V1_PREFIX: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Maximum length of a version 1 line, including CRLF.
const LINE_MAX: usize = 107;
const V2_PAYLOAD_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects client and destination.
    fn check(bytes: &[u8], expected: Result<Option<[&str; 2]>, &ProxyHeader>) {
        let told = |addresses: [&str; 2]| {
            let [client, destination] = addresses.map(|it| it.parse().expect("an address"));
            ProxiedAddresses { client, destination }
        };
        let expected = match expected {
            Ok(addresses) => ProxyHeader::Whole(bytes.len(), addresses.map(told)),
            Err(ProxyHeader::Absent) => ProxyHeader::Absent,
            Err(_) => ProxyHeader::Malformed,
        };
        assert_eq!(parse(bytes), expected, "{}", String::from_utf8_lossy(bytes));
        if matches!(expected, ProxyHeader::Whole(..)) {
            for length in 0..bytes.len() {
                assert_eq!(parse(&bytes[..length]), ProxyHeader::Unfinished, "{length}");
            }
        }
    }

    #[test]
    fn v1_header_is_parsed_and_validated() {
        check(
            b"PROXY TCP4 192.0.2.1 198.51.100.1 56324 443\r\n",
            Ok(Some(["192.0.2.1:56324", "198.51.100.1:443"])),
        );
        check(b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n", Ok(Some(["[2001:db8::1]:1", "[::1]:2"])));
        check(b"PROXY TCP6 ::ffff:192.0.2.1 ::1 1 2\r\n", Ok(Some(["192.0.2.1:1", "[::1]:2"])));
        check(b"PROXY UNKNOWN\r\n", Ok(None));
        check(b"PROXY UNKNOWN ff 1 2 3\r\n", Ok(None));
        for malformed in [
            &b"PROXY TCP4 192.0.2.1 198.51.100.1 65536 443\r\n"[..],
            b"PROXY TCP4 ::1 ::1 1 2\r\n",
            b"PROXY TCP4 192.0.2.1 198.51.100.1 1 2\n",
            b"PROXY TCP5 192.0.2.1 198.51.100.1 1 2\r\n",
            &[&b"PROXY UNKNOWN "[..], &[b'x'; 100]].concat(),
        ] {
            check(malformed, Err(&ProxyHeader::Malformed));
        }
        check(b"POST / HTTP/1.1\r\n", Err(&ProxyHeader::Absent));
        check(b"\r\nGET / HTTP/1.1\r\n", Err(&ProxyHeader::Absent));
        check(b"\x16\x03\x01", Err(&ProxyHeader::Absent));
    }

    #[test]
    fn v2_header_is_parsed_and_validated() {
        let header = |command: u8, family: u8, addresses: &[u8]| {
            let length = u16::try_from(addresses.len()).expect("short").to_be_bytes();
            [V2_SIGNATURE, &[command, family], &length, addresses].concat()
        };
        let four = [192, 0, 2, 1, 198, 51, 100, 1, 0, 80, 1, 187];
        let told = Ok(Some(["192.0.2.1:80", "198.51.100.1:443"]));
        check(&header(0x21, 0x11, &four), told);
        check(&header(0x21, 0x11, &[&four[..], b"more"].concat()), told);
        check(&header(0x20, 0x00, &[]), Ok(None));
        check(&header(0x21, 0x31, &[0; 216]), Ok(None));
        let mut six = [0; 36];
        (six[15], six[31], six[33], six[35]) = (1, 2, 7, 8);
        check(&header(0x21, 0x21, &six), Ok(Some(["[::1]:7", "[::2]:8"])));
        check(&header(0x21, 0x11, &four[..11]), Err(&ProxyHeader::Malformed));
        check(&header(0x31, 0x11, &four), Err(&ProxyHeader::Malformed));
    }
}
