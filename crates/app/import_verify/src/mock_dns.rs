//! A mock DNS server that resolves the names of the mock upstreams.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread;

use crate::upstream_scan::ServerAddress;

/// Serves DNS at these addresses until the process exits.
pub(crate) fn start(addresses: &BTreeSet<SocketAddr>, names: BTreeMap<String, Ipv4Addr>) {
    let names = Arc::new(names);
    for address in addresses {
        // If something else listens on the address, it handles the queries.
        let Ok(socket) = UdpSocket::bind(address) else { continue };
        let names = Arc::clone(&names);
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut query) {
                if let Some(answer) = build_response(&query[..length], &names) {
                    let _ = socket.send_to(&answer, from);
                }
            }
        });
    }
}

/// Responds to an `A` or `SRV` query (RFC 1035, RFC 2782). Returns `None` if the query is malformed.
fn build_response(query: &[u8], names: &BTreeMap<String, Ipv4Addr>) -> Option<Vec<u8>> {
    let mut labels = Vec::new();
    let mut at = HEADER_BYTES;
    loop {
        let length = usize::from(*query.get(at)?);
        at += 1;
        if length == 0 {
            break;
        }
        labels.push(String::from_utf8_lossy(query.get(at..at + length)?).to_ascii_lowercase());
        at += length;
    }
    let kind = query.get(at..at + 4)?;
    let name = ServerAddress { host: labels.join("."), port: 0 };
    let (mut answers, mut additional, mut code) = (Vec::new(), Vec::new(), NXDOMAIN);
    for target in name.targets() {
        let Some(ip) = names.get(&target.host) else { continue };
        code = 0;
        if target == name && kind == [0, TYPE_A, 0, 1] {
            answers.push(encode_record(&QUERIED_NAME, TYPE_A, &ip.octets())?);
        } else if target != name && kind == [0, TYPE_SRV, 0, 1] {
            let host = encode_name(&target.host)?;
            // Priority 1 and weight 256, which is HAProxy's weight 1.
            let data = [&[0, 1, 1, 0][..], &target.port.to_be_bytes(), &host].concat();
            answers.push(encode_record(&QUERIED_NAME, TYPE_SRV, &data)?);
            additional.push(encode_record(&host, TYPE_A, &ip.octets())?);
        }
    }
    let [found, more] = [answers.len(), additional.len()].map(|it| u8::try_from(it).ok());
    let header = [0x81, 0x80 | code, 0, 1, 0, found?, 0, 0, 0, more?];
    Some(
        [
            &query[..2],
            &header,
            &query[HEADER_BYTES..at + 4],
            &answers.concat(),
            &additional.concat(),
        ]
        .concat(),
    )
}

/// Encodes a record with a TTL of one minute.
fn encode_record(name: &[u8], kind: u8, data: &[u8]) -> Option<Vec<u8>> {
    Some([name, &[0, kind, 0, 1, 0, 0, 0, 60, 0, data.len().try_into().ok()?], data].concat())
}

fn encode_name(name: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for label in name.split('.').chain([""]) {
        bytes.push(label.len().try_into().ok()?);
        bytes.extend(label.bytes());
    }
    Some(bytes)
}

/// A pointer to the name in the question section.
const QUERIED_NAME: [u8; 2] = [0xc0, 0x0c];
const TYPE_A: u8 = 1;
const TYPE_SRV: u8 = 33;
const HEADER_BYTES: usize = 12;
const NXDOMAIN: u8 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_names_resolve_and_others_get_nxdomain() {
        let names = BTreeMap::from([("app.lan".to_owned(), Ipv4Addr::new(10, 254, 0, 3))]);
        let ask = |name: &[u8], kind: u8| {
            let head = [7, 8, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
            build_response(&[&head[..], name, &[0, kind, 0, 1]].concat(), &names)
        };
        let found = ask(b"\x03App\x03lan\x00", 1).expect("an answer");
        assert_eq!(
            (&found[..8], &found[found.len() - 4..]),
            (&[7, 8, 0x81, 0x80, 0, 1, 0, 1][..], &[10, 254, 0, 3][..])
        );
        let counts = |answer: Option<Vec<u8>>| answer.map(|it| (it[3] & 15, it[7]));
        assert_eq!(counts(ask(b"\x03App\x03lan\x00", 28)), Some((0, 0)));
        assert_eq!(counts(ask(b"\x05other\x00", 1)), Some((3, 0)));
        assert_eq!(ask(b"\x3fx", 1), None);
    }
}
