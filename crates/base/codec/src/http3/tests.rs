//! Decoder tests with handwritten client bytes, split at arbitrary points.

use bytes::{Bytes, BytesMut};
use header_list::HeaderList;
use http::{HeaderName, HeaderValue, StatusCode};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::frame::{
    CANCEL_PUSH, DATA, GOAWAY, HEADERS, MAX_PUSH_ID, PRIORITY_UPDATE, PUSH_PROMISE, SETTINGS,
};
use super::{
    Http3ControlEvent, Http3ControlReader, Http3ErrorCode, Http3ProtocolError, Http3RequestPart,
    Http3RequestReader, Http3UniStream, put_head, put_trailers, qpack, varint,
};
use crate::ResponsePriority;
use crate::field_section::{FieldEntry, FieldLimits, FieldName};

const LIMITS: FieldLimits = FieldLimits { max_bytes: 1000, max_count: 10 };
/// `GET https://a/`: four fields of which three are everybody's.
const GET: &[u8] = &[0, 0, 0xd1, 0xd7, 0xc1, 0x50, 1, b'a'];
const GREASE: u64 = 0x21;

fn frame(kind: u64, payload: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    varint::encode(&mut out, kind);
    varint::encode(&mut out, payload.len() as u64);
    [&out[..], payload].concat()
}

/// Reads a request that comes in pieces; gives a word for each thing that came of it.
fn read(bytes: &[u8], size: usize, length: Option<u64>) -> Result<Vec<String>, Http3ProtocolError> {
    let mut reader = Http3RequestReader::default();
    let mut parts: Vec<String> = Vec::new();
    for piece in bytes.chunks(size) {
        let mut input = Bytes::copy_from_slice(piece);
        while let Some(part) = reader.decode(&mut input, LIMITS, HeaderList::new)? {
            match part {
                Http3RequestPart::Head(fields) => {
                    if let Some(length) = length {
                        reader.set_content_length(length);
                    }
                    parts.push(format!("{:?} {}", fields.method, fields.headers.len()));
                }
                Http3RequestPart::Data(data) => {
                    match parts.last_mut().filter(|part| part.starts_with("data")) {
                        Some(last) => last.push_str(&format!("{data:x}")),
                        None => parts.push(format!("data{data:x}")),
                    }
                }
                Http3RequestPart::Trailers(trailers) => {
                    parts.push(format!("trailers {}", trailers.len()))
                }
                Http3RequestPart::Idle => parts.push("idle".to_owned()),
            }
        }
        assert!(input.is_empty(), "all is taken");
    }
    reader.handle_stream_end().map(|()| parts)
}

#[track_caller]
fn check_request(frames: &[(u64, &[u8])], expected: Result<usize, Http3ProtocolError>) {
    let bytes: Vec<u8> = frames.iter().flat_map(|(kind, payload)| frame(*kind, payload)).collect();
    for size in [1, 3, 1000] {
        let parts = read(&bytes, size, None).map(|parts| parts.len());
        assert_eq!(parts, expected, "{frames:?} in pieces of {size}");
    }
}

#[test]
fn request_stream_frame_order_is_enforced() {
    let trailer = [0, 0, 0x21, b'a', 1, b'b'];
    let unexpected = Err(Http3ProtocolError::Connection(Http3ErrorCode::FrameUnexpected));
    check_request(&[(HEADERS, GET)], Ok(1));
    check_request(&[(GREASE, b"x"), (HEADERS, GET), (DATA, b"ab"), (HEADERS, &trailer)], Ok(4));
    check_request(&[(HEADERS, GET), (HEADERS, &trailer), (GREASE, b"")], Ok(3));
    check_request(&[(DATA, b"ab")], unexpected);
    check_request(&[(HEADERS, GET), (HEADERS, &trailer), (DATA, b"")], unexpected);
    check_request(&[(HEADERS, GET), (HEADERS, &trailer), (HEADERS, &trailer)], unexpected);
    for kind in [SETTINGS, GOAWAY, MAX_PUSH_ID, CANCEL_PUSH, PUSH_PROMISE, PRIORITY_UPDATE, 0x8] {
        check_request(&[(HEADERS, GET), (kind, b"\0")], unexpected);
    }
    check_request(&[], Err(Http3ProtocolError::Stream(Http3ErrorCode::RequestIncomplete)));
    check_request(
        &[(GREASE, b"x")],
        Err(Http3ProtocolError::Stream(Http3ErrorCode::RequestIncomplete)),
    );
}

#[test]
fn malformed_request_headers_are_a_stream_error_not_a_connection_error() {
    let malformed = Err(Http3ProtocolError::Stream(Http3ErrorCode::MessageError));
    let with = |more: &[u8]| [GET, more].concat();
    check_request(&[(HEADERS, &with(&[0x21, b'a', 0]))], Ok(1));
    // A name in upper case, a control character, a field of the connection, a late and a repeated
    // pseudo-header field, that of a response.
    check_request(&[(HEADERS, &with(&[0x21, b'A', 0]))], malformed);
    check_request(&[(HEADERS, &with(&[0x21, b'a', 1, b'\n']))], malformed);
    check_request(&[(HEADERS, &with(b"\x27\0upgrade\0"))], malformed);
    check_request(&[(HEADERS, &with(&[0x21, b'a', 0, 0xc1]))], malformed);
    check_request(&[(HEADERS, &with(&[0xd1]))], malformed);
    check_request(&[(HEADERS, &with(&[0xd9]))], malformed);
    // Trailers have none at all.
    check_request(&[(HEADERS, GET), (HEADERS, GET)], malformed);
}

#[test]
fn invalid_qpack_references_are_connection_errors() {
    let unreadable = Err(Http3ProtocolError::Connection(Http3ErrorCode::DecompressionFailed));
    for section in [
        // A dynamic table is needed; one of its entries, one that came later, the name of either.
        &[1, 0][..],
        &[0, 0, 0x80],
        &[0, 0, 0x10],
        &[0, 0, 0x40, 0],
        &[0, 0, 0x00, 0],
        // There is no such entry, and no end.
        &[0, 0, 0xff, 36],
        &[0, 0, 0xff],
        &[0, 0, 0x21],
        &[0],
        &[],
    ] {
        check_request(&[(HEADERS, section)], unreadable);
    }
}

#[test]
fn huge_headers_frame_is_rejected_before_buffering() {
    let field = |length: u8| {
        [&[0x21, b'a', 0x7f, length][..], &vec![b'x'; 127 + usize::from(length)]].concat()
    };
    let with = |count: usize| [&[GET][..], &vec![&field(100)[..]; count]].concat().concat();
    check_request(&[(HEADERS, &with(3))], Ok(1));
    check_request(&[(HEADERS, &with(5))], Ok(1));
    check_request(
        &[(HEADERS, &with(20))],
        Err(Http3ProtocolError::Connection(Http3ErrorCode::ExcessiveLoad)),
    );
    let head = frame(HEADERS, &vec![0; 20_000]);
    let refused = Err(Http3ProtocolError::Connection(Http3ErrorCode::ExcessiveLoad));
    assert_eq!(read(&head[..5], 5, None), refused, "before it came");
}

#[test]
fn body_must_match_content_length() {
    let malformed = Err(Http3ProtocolError::Stream(Http3ErrorCode::MessageError));
    let request = |data: &[&[u8]]| {
        let data = data.iter().flat_map(|data| frame(DATA, data));
        let bytes: Vec<u8> = frame(HEADERS, GET).into_iter().chain(data).collect();
        read(&bytes, 2, Some(4)).map(|parts| parts.len())
    };
    assert_eq!(request(&[b"ab", b"cd"]), Ok(2));
    assert_eq!(request(&[b"ab"]), malformed);
    assert_eq!(request(&[b"abc", b"de"]), malformed);
    let cut = [frame(HEADERS, GET), vec![0, 4, b'a']].concat();
    assert_eq!(
        read(&cut, 100, None),
        Err(Http3ProtocolError::Connection(Http3ErrorCode::FrameError))
    );
}

/// Reads what a client says on streams of its own, each in pieces.
fn control(streams: &[Vec<u8>], size: usize) -> Result<Vec<Http3ControlEvent>, Http3ErrorCode> {
    let mut reader = Http3ControlReader::default();
    let mut said = Vec::new();
    for bytes in streams {
        let mut stream = Http3UniStream::default();
        for piece in bytes.chunks(size) {
            let mut input = Bytes::copy_from_slice(piece);
            while let Some(control) = reader.decode(&mut stream, &mut input)? {
                said.push(control);
                if control == Http3ControlEvent::Unknown {
                    return Ok(said);
                }
            }
        }
    }
    Ok(said)
}

#[track_caller]
fn check_control(frames: &[(u64, &[u8])], expected: Result<&[Http3ControlEvent], Http3ErrorCode>) {
    let frames = frames.iter().flat_map(|(kind, payload)| frame(*kind, payload));
    let stream: Vec<u8> = [0].into_iter().chain(frames).collect();
    for size in [1, 1000] {
        let said = control(std::slice::from_ref(&stream), size);
        assert_eq!(said.as_deref().map_err(|code| *code), expected, "{stream:x?}");
    }
}

#[test]
fn control_stream_requires_settings_first_and_valid_frames() {
    let settings = (SETTINGS, &[0x6, 0x10, 0x21, 0x7][..]);
    let idle = Http3ControlEvent::Idle;
    check_control(&[settings, (GREASE, b""), (MAX_PUSH_ID, &[8])], Ok(&[idle; 3]));
    check_control(&[(SETTINGS, b""), (GOAWAY, &[0])], Ok(&[idle, Http3ControlEvent::Leaving]));
    check_control(&[(GOAWAY, &[0])], Err(Http3ErrorCode::MissingSettings));
    check_control(&[settings, settings], Err(Http3ErrorCode::FrameUnexpected));
    check_control(&[(SETTINGS, &[0x4, 0x1])], Err(Http3ErrorCode::SettingsError));
    check_control(&[(SETTINGS, &[0x8, 0x2])], Err(Http3ErrorCode::SettingsError));
    check_control(&[(SETTINGS, &[0x6, 0x1, 0x6, 0x1])], Err(Http3ErrorCode::SettingsError));
    check_control(&[(SETTINGS, &[0x6])], Err(Http3ErrorCode::FrameError));
    for (kind, payload, code) in [
        (DATA, &b"x"[..], Http3ErrorCode::FrameUnexpected),
        (HEADERS, GET, Http3ErrorCode::FrameUnexpected),
        (PUSH_PROMISE, b"\0", Http3ErrorCode::FrameUnexpected),
        (0x2, b"", Http3ErrorCode::FrameUnexpected),
        (CANCEL_PUSH, &[0], Http3ErrorCode::IdError),
        (GOAWAY, &[0, 0], Http3ErrorCode::FrameError),
        (GREASE, &[0; 5000], Http3ErrorCode::ExcessiveLoad),
        (PRIORITY_UPDATE, &[1], Http3ErrorCode::IdError),
    ] {
        check_control(&[settings, (kind, payload)], Err(code));
    }
    let urgent = ResponsePriority { urgency: 1, is_incremental: false };
    let update = (PRIORITY_UPDATE, &b"\x04u=1"[..]);
    check_control(&[settings, update], Ok(&[idle, Http3ControlEvent::Priority(4, urgent)]));
    check_control(
        &[settings, (MAX_PUSH_ID, &[8]), (MAX_PUSH_ID, &[7])],
        Err(Http3ErrorCode::IdError),
    );
    check_control(&[settings, (GOAWAY, &[4]), (GOAWAY, &[8])], Err(Http3ErrorCode::IdError));
}

#[test]
fn unidirectional_streams_are_unique_and_validated() {
    assert_eq!(control(&[vec![0], vec![0]], 1), Err(Http3ErrorCode::StreamCreationError));
    assert_eq!(control(&[vec![1]], 1), Err(Http3ErrorCode::StreamCreationError));
    assert_eq!(control(&[vec![0x40, 0x21]], 1), Ok(vec![Http3ControlEvent::Unknown]));
    // The compression's streams: a table without room, and streams that were cancelled.
    assert_eq!(control(&[vec![2, 0x20], vec![3, 0x44, 0x7f, 0x80, 0x01, 0x40]], 1), Ok(vec![]));
    assert_eq!(control(&[vec![2, 0x3f, 0]], 1), Err(Http3ErrorCode::EncoderStreamError));
    assert_eq!(control(&[vec![3, 0x80]], 1), Err(Http3ErrorCode::DecoderStreamError));
    let mut stream = Http3UniStream::default();
    let mut reader = Http3ControlReader::default();
    assert_eq!(reader.handle_stream_end(&stream), Ok(()));
    assert!(matches!(reader.decode(&mut stream, &mut Bytes::from_static(&[0])), Ok(None)));
    assert_eq!(reader.handle_stream_end(&stream), Err(Http3ErrorCode::ClosedCriticalStream));
}

/// Reads a response's fields as a client does.
fn unpack(section: &[u8]) -> Vec<(String, String)> {
    let mut read = Vec::new();
    let take = |FieldEntry { name, value, .. }| {
        let name = match name {
            FieldName::Field(name) => name.to_string(),
            name => format!("{name:?}"),
        };
        let value: HeaderValue = value.expect("a value");
        read.push((name, value.to_str().expect("text").to_owned()));
        Ok(())
    };
    qpack::decode(section, take).expect("a field section");
    read
}

#[test]
fn response_headers_and_trailers_round_trip() {
    let fields = [
        ("content-type", "text/html; charset=utf-8"),
        ("content-type", "text/x"),
        ("x-own", "1"),
        ("vary", "origin"),
    ];
    let list: HeaderList = fields
        .iter()
        .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
        .collect();
    let expected = fields.map(|(name, value)| (name.to_owned(), value.to_owned()));
    for status in [200, 201] {
        let mut out = BytesMut::new();
        put_head(&mut out, StatusCode::from_u16(status).expect("a status"), &list);
        assert_eq!(usize::from(out[1] & 0x3f) << 8 | usize::from(out[2]), out.len() - 3);
        let read = unpack(&out[3..]);
        assert_eq!(read[0].1, status.to_string());
        assert_eq!(read[1..], expected);
    }
    let mut long = HeaderList::new();
    long.append("x", HeaderValue::from_str(&"y".repeat(70_000)).expect("a value"));
    let mut out = BytesMut::from(&b"before"[..]);
    put_trailers(&mut out, &long);
    let mut rest = &out[7..];
    assert_eq!(varint::decode(&mut rest), Some(rest.len() as u64));
    assert_eq!(unpack(rest)[0].1.len(), 70_000);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(9114), ..ProptestConfig::default() })]

    /// However bytes are cut, the same comes of them, and never a panic.
    #[test]
    fn random_frames_decode_the_same_however_split(
        frames in prop::collection::vec(
            (0_u64..0x22, prop::collection::vec(any::<u8>(), 0..20), any::<bool>()),
            0..12,
        ),
        length in prop::option::of(0_u64..40),
        size in 1_usize..40,
    ) {
        let mut bytes = Vec::new();
        for (kind, payload, is_request) in &frames {
            // Mostly something that could be a request.
            let (kind, payload) = match (is_request, bytes.is_empty()) {
                (true, true) => (HEADERS, [GET, &payload[..payload.len() / 8]].concat()),
                (true, false) => (DATA, payload.clone()),
                (false, _) => (*kind, payload.clone()),
            };
            bytes.extend(frame(kind, &payload));
        }
        prop_assert_eq!(read(&bytes, 1000, length), read(&bytes, size, length));
        let stream = [&[0][..], &frame(SETTINGS, b""), &bytes].concat();
        let streams = [stream, [&[3], &bytes[..]].concat()];
        prop_assert_eq!(control(&streams, 1000), control(&streams, size));
    }

    #[test]
    fn arbitrary_qpack_input_does_not_panic(section in prop::collection::vec(any::<u8>(), 0..60)) {
        let _ = qpack::decode(&[&[0, 0], &section[..]].concat(), |_| Ok(()));
    }
}
