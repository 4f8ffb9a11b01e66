use super::*;
use crate::error::BodyError::*;

struct Body {
    data: String,
    trailers: Vec<(String, String)>,
    /// What was left in the buffer or not fed yet.
    rest: Vec<u8>,
}

/// Feeds `input` in pieces of `size`; `None` means that its end is missing.
fn decode(limits: &ParseLimits, input: &[u8], size: usize) -> Result<Option<Body>, BodyError> {
    let mut decoder = ChunkedDecoder::new(limits);
    let mut buffer = BytesMut::new();
    let mut data = Vec::new();
    let mut pieces = input.chunks(size);
    loop {
        match decoder.decode(&mut buffer)? {
            ChunkedEvent::Data(piece) => {
                assert!(!piece.is_empty());
                data.extend_from_slice(&piece);
            }
            ChunkedEvent::NeedMore => match pieces.next() {
                Some(piece) => buffer.extend_from_slice(piece),
                None => return Ok(None),
            },
            ChunkedEvent::End(trailers) => {
                assert!(decoder.is_done());
                assert!(matches!(decoder.decode(&mut buffer), Ok(ChunkedEvent::End(None))));
                let trailers = trailers.unwrap_or_default();
                let trailers = trailers
                    .iter()
                    .map(|(name, value)| {
                        let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
                        (name.to_string(), value)
                    })
                    .collect();
                let rest = [&buffer[..], &pieces.collect::<Vec<_>>().concat()].concat();
                let data = String::from_utf8(data).expect("text");
                return Ok(Some(Body { data, trailers, rest }));
            }
        }
    }
}

#[track_caller]
fn check_within(limits: &ParseLimits, input: &[u8], expected: Result<Option<&str>, BodyError>) {
    for size in [1, 2, 3, 7, input.len()] {
        let result = decode(limits, input, size).map(|body| {
            body.map(|body| {
                assert_eq!(body.rest, b"", "rest");
                assert!(body.trailers.is_empty(), "trailers");
                body.data
            })
        });
        let result = result.as_ref().map(Option::as_deref).map_err(|&error| error);
        assert_eq!(result, expected, "pieces of {size}: {}", input.escape_ascii());
    }
}

#[track_caller]
fn check(input: &[u8], expected: Result<Option<&str>, BodyError>) {
    check_within(&ParseLimits::default(), input, expected);
}

#[track_caller]
fn check_trailers(input: &[u8], expected: &[(&str, &str)]) {
    for size in [1, 2, 3, 7, input.len()] {
        let body = decode(&ParseLimits::default(), input, size).expect("valid").expect("whole");
        let trailers: Vec<_> =
            body.trailers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(trailers, expected);
        assert_eq!(body.rest, b"next");
    }
}

#[test]
fn chunked_body_decodes_to_concatenated_chunk_data() {
    check(b"0\r\n\r\n", Ok(Some("")));
    check(b"000\r\n\r\n", Ok(Some("")));
    check(b"3\r\nabc\r\n0\r\n\r\n", Ok(Some("abc")));
    check(b"3\r\nabc\r\n0002\r\n\r\n\r\n0\r\n\r\n", Ok(Some("abc\r\n")));
    check(b"A\r\n0123456789\r\na\r\n0123456789\r\n0\r\n\r\n", Ok(Some("01234567890123456789")));
}

#[test]
fn truncated_chunked_body_is_incomplete() {
    check(b"3", Ok(None));
    check(b"3\r\nab", Ok(None));
    check(b"3\r\nabc", Ok(None));
    check(b"3\r\nabc\r\n", Ok(None));
    check(b"3\r\nabc\r\n0", Ok(None));
    check(b"3\r\nabc\r\n0\r\n", Ok(None));
    check(b"3\r\nabc\r\n0\r\n\r", Ok(None));
    check(b"3\r\nabc\r\n0\r\nX: a\r\n", Ok(None));
    check(b"ffffffffffffffff\r\nabc", Ok(None));
}

#[test]
fn chunk_size_with_non_hex_characters_or_over_16_digits_is_rejected() {
    for size in ["", "0x1", "+1", "-1", " 1", "1 ", "1\t", "g", "1g", "_", "1_0", ","] {
        check(format!("{size}\r\na\r\n0\r\n\r\n").as_bytes(), Err(InvalidChunkSize));
    }
    check(b"\r\n0\r\n\r\n", Err(InvalidChunkSize));
    check(b"0000000000000001\r\na\r\n0\r\n\r\n", Ok(Some("a")));
    check(b"10000000000000001\r\na", Err(ChunkSizeTooLarge));
    check(b"00000000000000001\r\na", Err(ChunkSizeTooLarge));
}

#[test]
fn lines_end_in_crlf_only() {
    check(b"3\nabc\r\n0\r\n\r\n", Err(InvalidChunkSize));
    check(b"3\rabc\r\n0\r\n\r\n", Err(InvalidChunkSize));
    check(b"3\r\nabc\n0\r\n\r\n", Err(MissingChunkEnd));
    check(b"3\r\nabc\r0\r\n\r\n", Err(MissingChunkEnd));
    check(b"3\r\nabcd\r\n0\r\n\r\n", Err(MissingChunkEnd));
    check(b"3\r\nabc\r\n0\n\r\n", Err(InvalidChunkSize));
    check(b"3\r\nabc\r\n0\r\n\n", Err(InvalidTrailer(HeadError::BareLineFeed)));
}

#[test]
fn chunk_extensions_are_skipped_up_to_a_limit() {
    check(b"1;a=b;c=\"d;e\" ; f\r\na\r\n0;x\r\n\r\n", Ok(Some("a")));
    check(b"1 ;a\r\na\r\n0\t;x\r\n\r\n", Ok(Some("a")));
    check(b"1;\r\na\r\n0\r\n\r\n", Ok(Some("a")));
    check(b"1 a\r\n", Err(InvalidChunkSize));
    check(b"1;a\nb\r\n", Err(InvalidChunkExtension));
    check(b"1;a\rb\r\n", Err(InvalidChunkSize));
    check(b"1;a\0\r\n", Err(InvalidChunkExtension));
    check(b"1;a\x7f\r\n", Err(InvalidChunkExtension));
    let limits = ParseLimits { chunk_extension_bytes: 10, ..ParseLimits::default() };
    check_within(&limits, b"1;23\r\na\r\n0;2345\r\n\r\n", Ok(Some("a")));
    check_within(&limits, b"1;23\r\na\r\n0;23456\r\n\r\n", Err(ChunkExtensionsTooLarge));
}

#[test]
fn trailers_are_returned_without_the_forbidden_ones() {
    check_trailers(b"0\r\n\r\nnext", &[]);
    check_trailers(
        b"1\r\na\r\n0\r\nGrpc-Status: 0\r\nX:\t a \r\n\r\nnext",
        &[("grpc-status", "0"), ("x", "a")],
    );
    check_trailers(
        b"0\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\nHOST: b\r\nAuthorization: c\r\n\
          X-Forwarded-For: d\r\nCookie: e\r\nConnection: f\r\n\r\nnext",
        &[],
    );
}

#[test]
fn malformed_oversized_or_too_many_trailers_are_rejected() {
    let invalid = |error| Err(InvalidTrailer(error));
    check(b"0\r\nX : a\r\n\r\n", invalid(HeadError::SpaceBeforeColon));
    check(b"0\r\nX: a\r\n b\r\n\r\n", invalid(HeadError::ObsoleteFold));
    check(b"0\r\nX\r\n\r\n", invalid(HeadError::MissingColon));
    check(b"0\r\nHost: a\0\r\n\r\n", invalid(HeadError::InvalidFieldValue));
    check(b"0\r\nX: a\nY: b\r\n\r\n", invalid(HeadError::BareLineFeed));
    let limits = ParseLimits { trailer_bytes: 20, trailer_fields: 2, ..ParseLimits::default() };
    check_within(&limits, b"0\r\nHost: 0123456789\r\n\r\n", Ok(Some("")));
    check_within(&limits, b"0\r\nHost: 01234567890\r\n\r\n", Err(TrailersTooLarge));
    check_within(&limits, b"0\r\nHost:\r\nHost:\r\n\r\n", Ok(Some("")));
    check_within(&limits, b"0\r\nTe:\r\nTe:\r\nTe:\r\n\r\n", Err(TooManyTrailers));
}

#[test]
fn a_million_chunks_of_one_byte_cost_linear_time() {
    let mut buffer = BytesMut::from(&b"1\r\na\r\n".repeat(1_000_000)[..]);
    buffer.extend_from_slice(b"0\r\n\r\n");
    let mut decoder = ChunkedDecoder::new(&ParseLimits::default());
    let mut bytes = 0;
    while let ChunkedEvent::Data(data) = decoder.decode(&mut buffer).expect("valid") {
        bytes += data.len();
    }
    assert_eq!(bytes, 1_000_000);
    assert!(decoder.is_done());
}

fn encode_chunks(sizes: &[usize]) -> (String, String) {
    let chunks = sizes.iter().zip(('a'..='z').cycle());
    let chunks = chunks.map(|(size, letter)| letter.to_string().repeat(*size));
    chunks.map(|data| (format!("{:x}\r\n{data}\r\n", data.len()), data)).unzip()
}

#[test]
fn merged_chunks_decode_like_single_bytes_wherever_a_read_ends() {
    let (chunks, _) = encode_chunks(&[MERGE_BYTES_MIN, 1, 200, 16]);
    let endings = [
        "0\r\n\r\nGET /next",
        "1;a=b\r\nx\r\n0\r\nX-Sum: 1\r\n\r\nGET /next",
        "0\r\n\nGET /next\r\n\r\n",
        "1\nx\r\n0\r\n\r\n",
        "1\r\nxy\r\n0\r\n\r\n",
        "1;\n\r\nx\r\n0\r\n\r\n",
        "ffffffffffffffff\r\nx",
        "10000000000000000\r\n\r\n",
    ];
    for ending in endings {
        let input = format!("{chunks}{ending}");
        let outcome = |size| {
            let body = decode(&ParseLimits::default(), input.as_bytes(), size)?;
            Ok::<_, BodyError>(body.map(|body| (body.data, body.trailers, body.rest)))
        };
        let expected = outcome(1);
        for size in MERGE_BYTES_MIN - 10..=input.len() {
            assert_eq!(outcome(size), expected, "{ending:?} in pieces of {size}");
        }
    }
}

#[test]
fn only_large_reads_are_merged_and_data_precedes_an_error() {
    for (sizes, ending, length, is_done) in [
        ([15_000, 15_000], "0\r\n\r\n", 30_000, true),
        ([15_000, 15_000], "?", 30_000, false),
        ([9000, 9000], "0\r\n\r\n", 9000, false),
        ([9000, 0], "", 9000, true),
    ] {
        let (chunks, data) = encode_chunks(&sizes);
        let mut buffer = BytesMut::from(format!("{chunks}{ending}").as_str());
        let mut decoder = ChunkedDecoder::new(&ParseLimits::default());
        let first = decoder.decode(&mut buffer);
        assert!(matches!(first, Ok(ChunkedEvent::Data(first)) if first == data[..length]));
        assert_eq!(decoder.is_done(), is_done);
        assert_eq!(decoder.decode(&mut buffer).is_err(), ending == "?");
    }
}
