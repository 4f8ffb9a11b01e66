//! Extracts SNI and ALPN from a TLS ClientHello (RFC 8446, 4.1.2).
//!
//! The rest is not validated, so a connection can be passed through to an upstream that supports
//! newer or older TLS features than Ferrovia.

/// Incrementally parses a ClientHello from TLS records.
#[derive(Debug, Default)]
pub struct ClientHelloReader {
    /// The handshake message without record headers.
    message: Vec<u8>,
    /// Number of connection bytes consumed.
    consumed_bytes: usize,
}

/// The parts of a ClientHello that are used for routing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientHello {
    /// In lower case, without a trailing dot.
    pub server_name: Option<String>,
    pub alpn_protocols: Vec<Vec<u8>>,
}

/// The input is not a ClientHello, or exceeds the size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientHelloError;

const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const SERVER_NAME: u16 = 0;
const ALPN: u16 = 16;
/// Maximum record size (RFC 8446, 5.1).
const RECORD_MAX: usize = 16 * 1024;
/// Maximum message size, as in rustls.
const MESSAGE_MAX: usize = 64 * 1024;
/// Maximum size including record headers, which may occur every few bytes.
const WIRE_BYTES_MAX: usize = 2 * MESSAGE_MAX;

impl ClientHelloReader {
    /// Continues parsing. `input` holds all bytes received so far. Returns `None` if more are
    /// needed.
    pub fn parse(&mut self, input: &[u8]) -> Result<Option<ClientHello>, ClientHelloError> {
        while let Some(rest) = input.get(self.consumed_bytes..)
            && let Some((&[kind, _, _, high, low], rest)) = rest.split_first_chunk::<5>()
        {
            let length = usize::from(u16::from_be_bytes([high, low]));
            if kind != HANDSHAKE || length == 0 || length > RECORD_MAX {
                return Err(ClientHelloError);
            }
            let Some(fragment) = rest.get(..length) else { break };
            self.message.extend_from_slice(fragment);
            self.consumed_bytes += 5 + length;
            if let Some(hello) = parse_message(&self.message)? {
                return Ok(Some(hello));
            }
        }
        if input.len() > WIRE_BYTES_MAX { Err(ClientHelloError) } else { Ok(None) }
    }
}

/// Parses a ClientHello without the record layer, as QUIC carries it. Returns `None` if it is
/// incomplete.
pub fn parse_message(message: &[u8]) -> Result<Option<ClientHello>, ClientHelloError> {
    let Some((&[kind, high, middle, low], body)) = message.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    if kind != CLIENT_HELLO || length > MESSAGE_MAX {
        return Err(ClientHelloError);
    }
    match body.get(..length) {
        Some(body) => parse_body(body).map(Some).ok_or(ClientHelloError),
        None => Ok(None),
    }
}

/// Parses the message body.
fn parse_body(mut body: &[u8]) -> Option<ClientHello> {
    // Version and random value.
    take_bytes(&mut body, 34)?;
    take_vector(&mut body, 1)?;
    // Cipher suites and compression methods.
    take_vector(&mut body, 2)?;
    take_vector(&mut body, 1)?;
    let mut hello = ClientHello::default();
    if body.is_empty() {
        // Legacy clients send no extensions.
        return Some(hello);
    }
    let mut extensions = take_vector(&mut body, 2)?;
    while !extensions.is_empty() {
        let kind = u16::from_be_bytes(take_bytes(&mut extensions, 2)?.try_into().ok()?);
        let mut content = take_vector(&mut extensions, 2)?;
        match kind {
            SERVER_NAME => {
                let mut names = take_vector(&mut content, 2)?;
                while !names.is_empty() {
                    let is_host = take_bytes(&mut names, 1)? == [0];
                    let name = take_vector(&mut names, 2)?;
                    if is_host && name.is_ascii() {
                        let name = String::from_utf8_lossy(name).to_ascii_lowercase();
                        hello.server_name = Some(name.trim_end_matches('.').to_owned());
                    }
                }
            }
            ALPN => {
                let mut names = take_vector(&mut content, 2)?;
                while !names.is_empty() {
                    hello.alpn_protocols.push(take_vector(&mut names, 1)?.to_vec());
                }
            }
            _ => {}
        }
    }
    Some(hello)
}

fn take_bytes<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken)
}

/// Takes a vector whose length prefix has `length_bytes` bytes.
fn take_vector<'a>(bytes: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = take_bytes(bytes, length_bytes)?;
    let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    take_bytes(bytes, length)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn with_length(length_bytes: usize, content: &[u8]) -> Vec<u8> {
        let length = content.len().to_be_bytes();
        [&length[length.len() - length_bytes..], content].concat()
    }

    /// A hello for a server, with these protocols.
    fn message(server_name: &str, protocols: &[&str]) -> Vec<u8> {
        let mut extensions = vec![0, 43, 0, 3, 2, 3, 4];
        if !server_name.is_empty() {
            let name = [&[0][..], &with_length(2, server_name.as_bytes())].concat();
            extensions.extend([0, 0]);
            extensions.extend(with_length(2, &with_length(2, &name)));
        }
        let protocols: Vec<u8> =
            protocols.iter().flat_map(|name| with_length(1, name.as_bytes())).collect();
        extensions.extend([0, 16]);
        extensions.extend(with_length(2, &with_length(2, &protocols)));
        let body = [&[3; 34][..], &[0], &[0, 2, 19, 1], &[1, 0], &with_length(2, &extensions)];
        [&[CLIENT_HELLO][..], &with_length(3, &body.concat())].concat()
    }

    /// The message in records of that length.
    fn records(message: &[u8], length: usize) -> Vec<u8> {
        let record = |part: &[u8]| [&[HANDSHAKE, 3, 1][..], &with_length(2, part)].concat();
        message.chunks(length).flat_map(record).collect()
    }

    #[test]
    fn sni_and_alpn_parse_from_fragmented_records() {
        let expected = ClientHello {
            server_name: Some("a.example".to_owned()),
            alpn_protocols: vec![b"h2".to_vec(), b"imap".to_vec()],
        };
        for length in [1, 7, 1000] {
            let bytes = records(&message("A.example.", &["h2", "imap"]), length);
            let mut reader = ClientHelloReader::default();
            for end in 0..bytes.len() {
                assert_eq!(reader.parse(&bytes[..end]), Ok(None), "{end} of {}", bytes.len());
            }
            assert_eq!(reader.parse(&bytes), Ok(Some(expected.clone())));
        }
    }

    #[test]
    fn invalid_client_hello_is_rejected() {
        let read = |bytes: &[u8]| ClientHelloReader::default().parse(bytes);
        assert_eq!(read(b"GET / HTTP/1.1\r\n"), Err(ClientHelloError));
        assert_eq!(read(&records(&[2, 0, 0, 0], 4)), Err(ClientHelloError));
        assert_eq!(read(&records(&[CLIENT_HELLO, 255, 0, 0], 4)), Err(ClientHelloError));
        assert_eq!(read(&records(&[CLIENT_HELLO, 0, 0, 2, 3, 3], 6)), Err(ClientHelloError));
        let empty = [HANDSHAKE, 3, 1, 0, 0];
        assert_eq!(read(&empty), Err(ClientHelloError));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

        /// Any change of a hello is read or refused, and a name comes out as it went in.
        #[test]
        fn mutated_client_hello_does_not_panic(
            name in "[a-z]{1,20}\\.org",
            at in 0_usize..200,
            byte: u8,
            length in 1_usize..300,
        ) {
            let mut bytes = records(&message(&name, &["h2"]), length);
            let whole = ClientHelloReader::default().parse(&bytes);
            prop_assert_eq!(whole.ok().flatten().and_then(|hello| hello.server_name), Some(name));
            let at = at % bytes.len();
            bytes[at] = byte;
            let _ = ClientHelloReader::default().parse(&bytes);
        }
    }
}
