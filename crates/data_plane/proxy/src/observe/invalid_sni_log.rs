//! Rate-limited logging of handshakes whose SNI is no hostname. rustls rejects them without
//! reporting the name.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Instant;

use rustls::PeerMisbehaved;

use super::certificate_rejection_log::RecentCauses;

/// Logs a rejected ClientHello if its server name caused the error.
#[cold]
pub(crate) fn log_invalid_sni(peer: Option<SocketAddr>, error: &rustls::Error, records: &[u8]) {
    if *error != rustls::Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) {
        return;
    }
    let sni = parse_server_name(records).unwrap_or_default();
    if LOGGED.with_borrow_mut(|logged| logged.try_record(&sni, Instant::now())) {
        let client = peer.map(tracing::field::display);
        tracing::warn!(
            client,
            sni,
            "TLS handshake rejected: the SNI must be a hostname without a port"
        );
    }
}

/// Returns the escaped server name of a ClientHello (RFC 8446, 4.1.2; RFC 6066, 3).
fn parse_server_name(mut records: &[u8]) -> Option<String> {
    let mut message = Vec::new();
    while let Some(fragment) = take_vector(&mut records, 3, 2) {
        message.extend_from_slice(fragment);
    }
    let mut hello = take_vector(&mut message.as_slice(), 1, 3)?;
    // The session ID after version and random, the cipher suites, and the compression methods.
    for (offset, length_bytes) in [(34, 1), (0, 2), (0, 1)] {
        take_vector(&mut hello, offset, length_bytes)?;
    }
    let mut extensions = take_vector(&mut hello, 0, 2)?;
    while !extensions.starts_with(&SERVER_NAME_EXTENSION) {
        take_vector(&mut extensions, 2, 2)?;
    }
    let name = take_vector(&mut take_vector(&mut extensions, 2, 2)?, 3, 2)?;
    Some(name[..name.len().min(NAME_BYTES_MAX)].escape_ascii().to_string())
}

/// Skips `offset` bytes, and consumes the length-prefixed vector that follows.
fn take_vector<'a>(input: &mut &'a [u8], offset: usize, length_bytes: usize) -> Option<&'a [u8]> {
    let (length, rest) = input.get(offset..)?.split_at_checked(length_bytes)?;
    let length = length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte));
    let (vector, rest) = rest.split_at_checked(length)?;
    *input = rest;
    Some(vector)
}

thread_local! {
    static LOGGED: RefCell<RecentCauses> = RefCell::default();
}

const SERVER_NAME_EXTENSION: [u8; 2] = [0, 0];
const NAME_BYTES_MAX: usize = 300;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sni_is_parsed_across_records_and_always_printable() {
        let settings = tls::ClientSettings { insecure_skip_verify: true, ..Default::default() };
        let (mut config, _) = tls::build_client_config(&settings).expect("a TLS client");
        std::sync::Arc::make_mut(&mut config).max_fragment_size = Some(64);
        let name = "example.org".try_into().expect("a name");
        let mut client = rustls::ClientConnection::new(config, name).expect("a client");
        let mut records = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut records).expect("a ClientHello");
        }
        assert_eq!(parse_server_name(&records).as_deref(), Some("example.org"));
        for (at, byte) in (0..records.len()).flat_map(|at| [(at, b'\n'), (at, 0xff)]) {
            let mut mutated = records.clone();
            mutated[at] = byte;
            assert!(parse_server_name(&mutated).is_none_or(|it| !it.contains(char::is_control)));
        }
    }
}
