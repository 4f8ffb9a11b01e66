//! Encoding of DNS queries and parsing of responses (RFC 1035), limited to what Ferrovia needs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A DNS record type and its numeric code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsRecordType {
    A = 1,
    Ns = 2,
    Cname = 5,
    Soa = 6,
    Ptr = 12,
    Txt = 16,
    Aaaa = 28,
    Srv = 33,
}

/// The data of a resource record (RDATA).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsRecordData {
    Address(IpAddr),
    /// The target of an `NS`, `CNAME` or `PTR` record.
    Name(String),
    /// A start of authority. The record's owner name is the zone.
    Soa,
    Text(String),
    Srv(SrvRecord),
    Other,
}

/// The location of a service (RFC 2782).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SrvRecord {
    pub priority: u16,
    /// Empty for `.`, which means that the service is not offered.
    pub target: String,
    pub port: u16,
    pub weight: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsResponse {
    /// The response code: 0 is NOERROR, 3 is NXDOMAIN.
    pub rcode: u8,
    /// Whether the response was truncated (the TC bit).
    pub is_truncated: bool,
    /// The records of the queried type and name, or of the name that its `CNAME` chain ends at.
    pub records: Vec<(String, DnsRecordData)>,
    /// For an SRV query, the addresses in the additional section, with their owner names.
    pub additional_addresses: Vec<(String, IpAddr)>,
}

/// Encodes a query. Returns `None` if the name is invalid.
pub(super) fn encode_query(
    id: u16,
    name: &str,
    kind: DnsRecordType,
    is_recursive: bool,
) -> Option<Vec<u8>> {
    let mut message = id.to_be_bytes().to_vec();
    message.extend([u8::from(is_recursive), 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    put_name(&mut message, name)?;
    let is_short = message.len() <= HEADER_BYTES + NAME_BYTES_MAX;
    message.extend([0, kind as u8, 0, 1]);
    is_short.then_some(message)
}

/// Returns `query` with an OPT record that accepts larger datagrams (EDNS, RFC 6891), and with
/// another ID, so that the responses to both can be told apart.
pub(super) fn with_edns(query: &[u8]) -> Vec<u8> {
    let mut message = query.to_vec();
    message[0] = !message[0];
    message[11] = 1;
    message.push(0);
    message.extend(OPT_TYPE.to_be_bytes());
    message.extend(EDNS_PAYLOAD_BYTES.to_be_bytes());
    message.extend([0; 6]);
    message
}

/// Appends a name in wire format. Returns `None` if the name is invalid.
pub fn put_name(message: &mut Vec<u8>, name: &str) -> Option<()> {
    for label in
        name.trim_end_matches('.').split('.').filter(|_| !name.trim_matches('.').is_empty())
    {
        let length = u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?;
        message.push(length);
        message.extend(label.bytes());
    }
    message.push(0);
    Some(())
}

/// Returns `true` if `message` has the ID and the opcode of `request` and is marked as a response.
pub fn is_response_to(message: &[u8], request: &[u8]) -> bool {
    match (message, request) {
        ([a, b, flags, ..], [c, d, sent, ..]) => {
            (a, b) == (c, d) && flags & QR_FLAG != 0 && (flags ^ sent) & OPCODE_MASK == 0
        }
        _ => false,
    }
}

/// Parses the response to `query`. Returns `None` if it is malformed or its question does not match
/// (RFC 5452, 9.1).
pub fn parse_response(message: &[u8], query: &[u8]) -> Option<DnsResponse> {
    let (queried, query_end) = parse_name(query, HEADER_BYTES)?;
    let (echoed, end) = parse_name(message, HEADER_BYTES)?;
    let is_same_question = read_u16(message, 4)? == 1
        && echoed == queried
        && message.get(end..end + 4)? == query.get(query_end..query_end + 4)?;
    if !is_response_to(message, query) || !is_same_question {
        return None;
    }
    let (rcode, is_truncated) = (message[3] & 15, message[2] & 2 != 0);
    // A truncated response may end within a record (RFC 2181, 9).
    if is_truncated {
        return Some(DnsResponse {
            rcode,
            is_truncated,
            records: Vec::new(),
            additional_addresses: Vec::new(),
        });
    }
    let kind = read_u16(query, query_end)?;
    let mut count = usize::from(read_u16(message, 6)?);
    // SOA and NS records may be in the authority section.
    if kind == DnsRecordType::Soa as u16 || kind == DnsRecordType::Ns as u16 {
        count += usize::from(read_u16(message, 8)?);
    }
    let (records, end) = parse_records(message, end + 4, count)?;
    // A server without EDNS may append its records to the whole query.
    if records.iter().any(|record| record.kind == OPT_TYPE) {
        return None;
    }
    let additional_addresses = match kind == DnsRecordType::Srv as u16 {
        true => parse_additional_addresses(message, end).unwrap_or_default(),
        false => Vec::new(),
    };
    let records = follow_cnames(&records, &queried, kind);
    Some(DnsResponse { rcode, is_truncated, records, additional_addresses })
}

fn parse_additional_addresses(message: &[u8], answers_end: usize) -> Option<Vec<(String, IpAddr)>> {
    let (_, start) = parse_records(message, answers_end, read_u16(message, 8)?.into())?;
    let (records, _) = parse_records(message, start, read_u16(message, 10)?.into())?;
    let address = |record: Record| match record.data {
        DnsRecordData::Address(ip) => Some((record.owner, ip)),
        _ => None,
    };
    Some(records.into_iter().filter_map(address).collect())
}

struct Record {
    owner: String,
    kind: u16,
    data: DnsRecordData,
}

/// Parses `count` records, and returns OPT and those of the class `IN` with the end offset.
fn parse_records(message: &[u8], mut at: usize, count: usize) -> Option<(Vec<Record>, usize)> {
    let mut records = Vec::new();
    for _ in 0..count {
        let (owner, after) = parse_name(message, at)?;
        let (kind, class) = (read_u16(message, after)?, read_u16(message, after + 2)?);
        let start = after + 10;
        at = start + usize::from(read_u16(message, after + 8)?);
        let content = message.get(start..at)?;
        let data = match kind {
            OPT_TYPE => DnsRecordData::Other,
            _ if class != 1 => continue,
            1 => DnsRecordData::Address(Ipv4Addr::from(<[u8; 4]>::try_from(content).ok()?).into()),
            28 => {
                DnsRecordData::Address(Ipv6Addr::from(<[u8; 16]>::try_from(content).ok()?).into())
            }
            2 | 5 | 12 => {
                DnsRecordData::Name(parse_name(message, start).filter(|it| it.1 == at)?.0)
            }
            6 => DnsRecordData::Soa,
            16 => DnsRecordData::Text(parse_txt(content)?),
            33 => DnsRecordData::Srv(SrvRecord {
                priority: read_u16(content, 0)?,
                weight: read_u16(content, 2)?,
                port: read_u16(content, 4)?,
                target: parse_name(message, start + 6).filter(|it| it.1 == at)?.0,
            }),
            _ => DnsRecordData::Other,
        };
        records.push(Record { owner, kind, data });
    }
    Some((records, at))
}

/// Returns the records of this type at `owner`, or at the end of its `CNAME` chain.
fn follow_cnames<'a>(
    records: &'a [Record],
    mut owner: &'a str,
    kind: u16,
) -> Vec<(String, DnsRecordData)> {
    for _ in 0..=CNAMES_MAX {
        let own = |kind| records.iter().filter(move |it| it.kind == kind && it.owner == owner);
        let found: Vec<_> = own(kind).map(|it| (it.owner.clone(), it.data.clone())).collect();
        let alias = own(DnsRecordType::Cname as u16).next();
        match alias {
            Some(Record { data: DnsRecordData::Name(target), .. }) if found.is_empty() => {
                owner = target
            }
            _ => return found,
        }
    }
    Vec::new()
}

fn read_u16(message: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes([*message.get(at)?, *message.get(at + 1)?]))
}

/// Parses a name, and returns it with its end offset.
fn parse_name(message: &[u8], mut at: usize) -> Option<(String, usize)> {
    let mut labels: Vec<String> = Vec::new();
    let (mut end, mut bytes) = (None, 1);
    for _ in 0..LABELS_MAX {
        let length = usize::from(*message.get(at)?);
        if length == 0 {
            return Some((labels.join("."), end.unwrap_or(at + 1)));
        }
        if length >= 0xc0 {
            // A compression pointer.
            end.get_or_insert(at + 2);
            at = (length & 0x3f) << 8 | usize::from(*message.get(at + 1)?);
            continue;
        }
        let label = message.get(at + 1..at + 1 + length)?;
        bytes += 1 + length;
        if length > 63 || bytes > NAME_BYTES_MAX {
            return None;
        }
        // A dot within a label must not compare equal to one between labels.
        labels.push(String::from_utf8_lossy(label).to_ascii_lowercase().replace('.', "\\046"));
        at += 1 + length;
    }
    None
}

/// Concatenates the character strings of a TXT record.
fn parse_txt(mut content: &[u8]) -> Option<String> {
    let mut text = Vec::new();
    while let Some((&length, rest)) = content.split_first() {
        let (part, rest) = rest.split_at_checked(usize::from(length))?;
        text.extend_from_slice(part);
        content = rest;
    }
    Some(String::from_utf8_lossy(&text).into_owned())
}

/// Limit on labels and compression pointers, which could form a loop. More than a valid name has.
const LABELS_MAX: usize = 256;
/// The largest datagram that no IPv6 path fragments.
pub(super) const EDNS_PAYLOAD_BYTES: u16 = 1232;
const OPT_TYPE: u16 = 41;
const NAME_BYTES_MAX: usize = 255;
const CNAMES_MAX: usize = 16;
const HEADER_BYTES: usize = 12;
/// Bits in the third byte of the header.
const QR_FLAG: u8 = 0x80;
const OPCODE_MASK: u8 = 0x78;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn txt_response_is_parsed_and_matched_to_its_query() {
        let query = encode_query(7, "_a.b.org", DnsRecordType::Txt, true).expect("a name");
        let mut message = query.clone();
        message[2] |= 0x80;
        message[7] = 2;
        message.extend([0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 4, 1, b'X', 0xc0, 15]);
        message.extend([0xc0, 38, 0, 16, 0, 1, 0, 0, 0, 9, 0, 6, 2, b'h', b'i', 2, b'h', b'o']);
        let found = parse_response(&message, &query).expect("an answer");
        assert_eq!(found.records, [("x.b.org".to_owned(), DnsRecordData::Text("hiho".to_owned()))]);
        let other = encode_query(8, "_a.b.org", DnsRecordType::Txt, true).expect("a name");
        assert_eq!(parse_response(&message, &other), None);
        message[2] |= 2;
        assert!(parse_response(&message[..40], &query).expect("a truncated answer").is_truncated);
        assert_eq!(encode_query(1, &"a".repeat(64), DnsRecordType::A, true), None);
    }

    /// A name whose rest stands where the name begins (GHSA-f7cq-5v43-8pwp of Traefik).
    #[test]
    fn compression_pointer_loops_are_rejected() {
        assert_eq!(parse_name(&[1, b'a', 0xc0, 0], 0), None);
        assert_eq!(parse_name(&[0xc0, 0], 0), None);
    }

    #[test]
    fn dot_inside_a_label_is_escaped() {
        assert_eq!(parse_name(b"\x03a.b\x00", 0), Some(("a\\046b".to_owned(), 5)));
    }

    const QUERY: &[u8] = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01a\x04test\0\0\x10\0\x01";

    /// `a.test` is an alias of `b.test`, which has a TXT record.
    fn aliased_response() -> Vec<u8> {
        let alias = [0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 4, 1, b'b', 0xc0, 14];
        let text = [0xc0, 36, 0, 16, 0, 1, 0, 0, 0, 9, 0, 3, 2, b'h', b'i'];
        let mut message = [QUERY, &alias, &text].concat();
        (message[2], message[7]) = (0x81, 2);
        message
    }

    #[test]
    fn cname_length_must_match_rdlength() {
        let mut message = aliased_response();
        message[7] = 1;
        let accepted = [0, 3, 4, 5].map(|length| {
            message[35] = length;
            parse_response(&message, QUERY).is_some()
        });
        assert_eq!(accepted, [false, false, true, false]);
    }

    #[test]
    fn fuzzed_dns_response_parses_only_if_its_id_and_question_match_the_query() {
        let valid = aliased_response();
        assert_eq!(parse_response(&valid, QUERY).expect("a response").records.len(), 1);
        for message in testkit::mutation::mutants(&valid, 20_000) {
            let Some(response) = parse_response(&message, QUERY) else { continue };
            assert!(!valid.starts_with(&message), "truncated: {message:?}");
            assert_eq!(message[..2], QUERY[..2]);
            assert!(message[12..QUERY.len()].eq_ignore_ascii_case(&QUERY[12..]), "{message:?}");
            assert!(response.records.iter().all(|it| matches!(it.1, DnsRecordData::Text(_))));
        }
    }

    #[test]
    fn srv_records_come_with_the_additional_addresses() {
        let query = encode_query(7, "a.test", DnsRecordType::Srv, true).expect("a name");
        let srv = [0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 10, 0, 1, 0, 2, 0, 80, 1, b'B', 0xc0, 14];
        let authority = [0xc0, 14, 0, 2, 0, 1, 0, 0, 0, 9, 0, 2, 0xc0, 12];
        let address = [0xc0, 42, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 1];
        let mut valid = [query.as_slice(), &srv, &authority, &address].concat();
        (valid[2], valid[7], valid[9], valid[11]) = (0x81, 1, 1, 1);
        let whole = parse_response(&valid, &query).expect("a response");
        let record = SrvRecord { priority: 1, weight: 2, port: 80, target: "b.test".to_owned() };
        assert_eq!(whole.records, [("a.test".to_owned(), DnsRecordData::Srv(record))]);
        assert_eq!(whole.additional_addresses, [("b.test".to_owned(), [192, 0, 2, 1].into())]);
        let cut = parse_response(&valid[..valid.len() - 1], &query).expect("a response");
        assert_eq!((cut.records, cut.additional_addresses), (whole.records, Vec::new()));
        for message in testkit::mutation::mutants(&valid, 20_000) {
            let Some(response) = parse_response(&message, &query) else { continue };
            assert!(response.records.iter().all(|it| matches!(it.1, DnsRecordData::Srv(_))));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_responses_do_not_panic(rest in prop::collection::vec(any::<u8>(), 0..200)) {
            let query = encode_query(7, "a.test", DnsRecordType::A, true).expect("a name");
            let mut message = [query.as_slice(), &rest].concat();
            (message[2], message[7]) = (0x80, 1);
            let _ = parse_response(&message, &query);
            let _ = parse_response(&rest, &query);
        }
    }
}
