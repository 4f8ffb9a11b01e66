//! A single LDAP connection with one operation in flight at a time (RFC 4511).

use std::time::Instant;

use clients::AsyncStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::ber::{self, BerReader, encode_constructed, encode_element};

pub(super) struct Connection {
    io: Box<dyn AsyncStream>,
    pub(super) connected_at: Instant,
    last_message_id: u32,
    /// Received bytes that have not been parsed yet.
    read_buffer: Vec<u8>,
}

/// A search result entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LdapEntry {
    pub dn: String,
    pub attributes: Vec<(String, String)>,
}

/// LDAP result code. Zero means success.
pub(super) type ResultCode = u64;

/// I/O or protocol error on an LDAP connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("invalid LDAP response")]
    Malformed,
}

/// An optional bind followed by an optional search. The search is skipped if the bind fails.
pub(super) struct LdapOperation<'a> {
    /// Bind DN and password.
    pub(super) bind_credentials: Option<(&'a str, &'a [u8])>,
    pub(super) search: Option<SearchRequest<'a>>,
    /// Whether a search that the server denies counts as a success without entries.
    pub(super) is_search_optional: bool,
}

/// Parameters of a search request.
pub(super) struct SearchRequest<'a> {
    pub(super) base_dn: &'a str,
    /// Subtree scope if `true`, otherwise base object scope.
    pub(super) is_subtree: bool,
    pub(super) filter: Vec<u8>,
    pub(super) attributes: &'a [&'a str],
    pub(super) size_limit: u8,
}

pub(super) const SUCCESS: ResultCode = 0;
pub(super) const SIZE_LIMIT_EXCEEDED: ResultCode = 4;

const BIND_REQUEST: u8 = 0x60;
const BIND_RESPONSE: u8 = 0x61;
const SEARCH_REQUEST: u8 = 0x63;
const SEARCH_RESULT_ENTRY: u8 = 0x64;
const SEARCH_RESULT_DONE: u8 = 0x65;
const SEARCH_RESULT_REFERENCE: u8 = 0x73;
const EXTENDED_REQUEST: u8 = 0x77;
const EXTENDED_RESPONSE: u8 = 0x78;
const START_TLS_OID: &[u8] = b"1.3.6.1.4.1.1466.20037";
const MESSAGE_BYTES_MAX: usize = 1 << 20;

impl Connection {
    pub(super) fn new(io: Box<dyn AsyncStream>) -> Self {
        Self { io, connected_at: Instant::now(), last_message_id: 0, read_buffer: Vec::new() }
    }

    pub(super) async fn execute(
        &mut self,
        operation: &LdapOperation<'_>,
    ) -> Result<(ResultCode, Vec<LdapEntry>), ConnectionError> {
        if let Some((name, password)) = operation.bind_credentials {
            let code = self.bind(name, password).await?;
            if code != SUCCESS || operation.search.is_none() {
                return Ok((code, Vec::new()));
            }
        }
        match &operation.search {
            Some(search) => match self.search(search).await? {
                (code, _) if code != SUCCESS && operation.is_search_optional => {
                    Ok((SUCCESS, Vec::new()))
                }
                result => Ok(result),
            },
            None => Ok((SUCCESS, Vec::new())),
        }
    }

    /// Performs a simple bind. The caller must reject empty passwords, because an unauthenticated
    /// bind succeeds.
    pub(super) async fn bind(
        &mut self,
        name: &str,
        password: &[u8],
    ) -> Result<ResultCode, ConnectionError> {
        let version = ber::encode_unsigned(ber::INTEGER, &[3]);
        let name = encode_element(ber::OCTET_STRING, name.as_bytes());
        let id = self
            .send(encode_constructed(
                BIND_REQUEST,
                &[version, name, encode_element(0x80, password)],
            ))
            .await?;
        let (tag, response) = self.receive(id).await?;
        if tag == BIND_RESPONSE {
            decode_result_code(&response)
        } else {
            Err(ConnectionError::Malformed)
        }
    }

    async fn search(
        &mut self,
        search: &SearchRequest<'_>,
    ) -> Result<(ResultCode, Vec<LdapEntry>), ConnectionError> {
        let octets = |text: &str| encode_element(ber::OCTET_STRING, text.as_bytes());
        let number = |tag: u8, number: u8| ber::encode_unsigned(tag, &[number]);
        let attributes: Vec<Vec<u8>> = search.attributes.iter().map(|name| octets(name)).collect();
        let operation = encode_constructed(
            SEARCH_REQUEST,
            &[
                octets(search.base_dn),
                number(ber::ENUMERATED, if search.is_subtree { 2 } else { 0 }),
                number(ber::ENUMERATED, 0),
                number(ber::INTEGER, search.size_limit),
                number(ber::INTEGER, 0),
                encode_element(ber::BOOLEAN, &[0]),
                search.filter.clone(),
                encode_constructed(ber::SEQUENCE, &attributes),
            ],
        );
        let id = self.send(operation).await?;
        let mut found = Vec::new();
        loop {
            match self.receive(id).await? {
                (SEARCH_RESULT_ENTRY, entry) if found.len() <= usize::from(search.size_limit) => {
                    found.push(LdapEntry::decode(&entry).ok_or(ConnectionError::Malformed)?);
                }
                (SEARCH_RESULT_REFERENCE, _) => {}
                (SEARCH_RESULT_DONE, response) => {
                    return Ok((decode_result_code(&response)?, found));
                }
                _ => return Err(ConnectionError::Malformed),
            }
        }
    }

    /// Negotiates StartTLS and returns the stream, ready for the TLS handshake.
    pub(super) async fn start_tls(mut self) -> Result<Box<dyn AsyncStream>, ConnectionError> {
        let id = self
            .send(encode_constructed(EXTENDED_REQUEST, &[encode_element(0x80, START_TLS_OID)]))
            .await?;
        let (tag, response) = self.receive(id).await?;
        // Reject buffered plaintext, so that it cannot be injected into the TLS session.
        let is_agreed = tag == EXTENDED_RESPONSE
            && self.read_buffer.is_empty()
            && decode_result_code(&response)? == SUCCESS;
        if is_agreed { Ok(self.io) } else { Err(ConnectionError::Malformed) }
    }

    async fn send(&mut self, operation: Vec<u8>) -> Result<u64, ConnectionError> {
        self.last_message_id += 1;
        let id = ber::encode_unsigned(ber::INTEGER, &self.last_message_id.to_be_bytes());
        self.io.write_all(&encode_constructed(ber::SEQUENCE, &[id, operation])).await?;
        self.io.flush().await?;
        Ok(u64::from(self.last_message_id))
    }

    /// Waits for the next response message with this message ID.
    async fn receive(&mut self, id: u64) -> Result<(u8, Vec<u8>), ConnectionError> {
        loop {
            let message = self.read_message().await?;
            let mut message = BerReader::new(&message)
                .read_constructed(ber::SEQUENCE)
                .ok_or(ConnectionError::Malformed)?;
            let found = message.read_unsigned(ber::INTEGER).ok_or(ConnectionError::Malformed)?;
            let (tag, content) = message.read_any().ok_or(ConnectionError::Malformed)?;
            match found {
                // Notice of Disconnection (RFC 4511, 4.4.1).
                0 => return Err(std::io::Error::from(std::io::ErrorKind::ConnectionReset).into()),
                found if found == id => return Ok((tag, content.to_vec())),
                _ => {}
            }
        }
    }

    async fn read_message(&mut self) -> Result<Vec<u8>, ConnectionError> {
        loop {
            match ber::parse_header(&self.read_buffer) {
                Some((_, length, head)) if length <= MESSAGE_BYTES_MAX => {
                    if self.read_buffer.len() >= head + length {
                        let rest = self.read_buffer.split_off(head + length);
                        return Ok(std::mem::replace(&mut self.read_buffer, rest));
                    }
                }
                None if ber::is_partial_header(&self.read_buffer) => {}
                _ => return Err(ConnectionError::Malformed),
            }
            if self.io.read_buf(&mut self.read_buffer).await? == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

impl LdapEntry {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut entry = BerReader::new(bytes);
        let name = text(entry.read_tagged(ber::OCTET_STRING)?);
        let mut all = entry.read_constructed(ber::SEQUENCE)?;
        let mut attributes = Vec::new();
        while !all.is_empty() {
            let mut attribute = all.read_constructed(ber::SEQUENCE)?;
            let name = text(attribute.read_tagged(ber::OCTET_STRING)?);
            let mut values = attribute.read_constructed(ber::SET)?;
            while !values.is_empty() {
                attributes.push((name.clone(), text(values.read_tagged(ber::OCTET_STRING)?)));
            }
        }
        Some(Self { dn: name, attributes })
    }

    /// Returns the first value of an attribute.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut found = self.attributes.iter().filter(|(it, _)| it.eq_ignore_ascii_case(name));
        found.next().map(|(_, value)| value.as_str())
    }
}

fn decode_result_code(response: &[u8]) -> Result<ResultCode, ConnectionError> {
    BerReader::new(response).read_unsigned(ber::ENUMERATED).ok_or(ConnectionError::Malformed)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ldap::testing::bind_and_search;

    /// Lets a directory say these bytes to whoever binds.
    fn bind(said: Vec<u8>) -> Result<ResultCode, ConnectionError> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(async {
            let (ours, mut theirs) = tokio::io::duplex(1 << 20);
            theirs.write_all(&said).await.expect("room");
            drop(theirs.shutdown().await);
            Connection::new(Box::new(ours)).bind("cn=ann", b"secret").await
        })
    }

    fn answer(id: u8, tag: u8, code: u8) -> Vec<u8> {
        let octets = || encode_element(ber::OCTET_STRING, b"");
        let result = [ber::encode_unsigned(ber::ENUMERATED, &[code]), octets(), octets()];
        encode_constructed(
            ber::SEQUENCE,
            &[ber::encode_unsigned(ber::INTEGER, &[id]), encode_constructed(tag, &result)],
        )
    }

    #[test]
    fn response_must_match_message_id_and_operation() {
        assert!(matches!(bind(answer(1, BIND_RESPONSE, 0)), Ok(SUCCESS)));
        assert!(matches!(
            bind([answer(7, BIND_RESPONSE, 0), answer(1, BIND_RESPONSE, 49)].concat()),
            Ok(49)
        ));
        assert!(matches!(bind(answer(1, SEARCH_RESULT_DONE, 0)), Err(ConnectionError::Malformed)));
        assert!(matches!(bind(answer(0, EXTENDED_RESPONSE, 0)), Err(ConnectionError::Io(_))));
        assert!(matches!(
            bind(answer(1, BIND_RESPONSE, 0)[..9].to_vec()),
            Err(ConnectionError::Io(_))
        ));
        assert!(matches!(bind(vec![0x30, 0x84, 0x7f, 0, 0, 0]), Err(ConnectionError::Malformed)));
    }

    /// The responses to a bind and a search: a referral, an entry with these values, and the result.
    fn login_responses(bind_code: u8, values: &[Vec<u8>]) -> Vec<u8> {
        let octets = |text: &str| encode_element(ber::OCTET_STRING, text.as_bytes());
        let message = |content| {
            encode_constructed(ber::SEQUENCE, &[ber::encode_unsigned(ber::INTEGER, &[2]), content])
        };
        let attribute = encode_constructed(
            ber::SEQUENCE,
            &[octets("memberOf"), encode_constructed(ber::SET, values)],
        );
        let entry = encode_constructed(
            SEARCH_RESULT_ENTRY,
            &[octets("cn=ann"), encode_constructed(ber::SEQUENCE, &[attribute])],
        );
        let referral = encode_constructed(SEARCH_RESULT_REFERENCE, &[octets("ldap://b.test")]);
        [
            answer(1, BIND_RESPONSE, bind_code),
            message(referral),
            message(entry),
            answer(2, SEARCH_RESULT_DONE, 0),
        ]
        .concat()
    }

    #[test]
    fn malformed_attribute_value_fails_the_whole_search() {
        let values =
            [encode_element(ber::INTEGER, &[1]), encode_element(ber::OCTET_STRING, b"banned")];
        assert_eq!(bind_and_search(&login_responses(0, &values)), None);
    }

    #[test]
    fn mutated_responses_cannot_fake_bind_and_search_success() {
        let values = [
            encode_element(ber::OCTET_STRING, b"staff"),
            encode_element(ber::OCTET_STRING, &[b'a'; 130]),
        ];
        for bind_code in [0, 49] {
            let valid = login_responses(bind_code, &values);
            let count = bind_and_search(&valid).map(|entries| entries[0].attributes.len());
            assert_eq!(count, (bind_code == 0).then_some(2));
            for bytes in testkit::mutation::mutants(&valid, 5000) {
                let successes = bytes.windows(3).filter(|it| matches!(it, [ber::ENUMERATED, _, 0]));
                let may_succeed = successes.count() >= 2 && !valid.starts_with(&bytes);
                assert!(bind_and_search(&bytes).is_none() || may_succeed, "{bytes:?}");
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn arbitrary_bytes_never_bind_successfully(bytes: Vec<u8>) {
            prop_assert!(!matches!(bind(bytes.clone()), Ok(SUCCESS)));
            let _ = LdapEntry::decode(&bytes);
        }
    }
}
