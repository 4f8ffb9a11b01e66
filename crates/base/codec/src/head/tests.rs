use http::header::HeaderName;

use super::*;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

#[track_caller]
fn check_limits(limits: ParseLimits, head: &[u8], expected: Result<bool, HeadError>) {
    let mut buffer = BytesMut::from(head);
    let whole = parse_request(&mut buffer, &limits, HeaderList::new()).map(|head| head.is_some());
    assert_eq!(whole, expected, "whole");

    let mut reader = HeadReader::new(limits);
    let mut buffer = BytesMut::new();
    let mut dripped = Ok(false);
    for &byte in head {
        buffer.extend_from_slice(&[byte]);
        dripped = reader.read_request(&mut buffer, HeaderList::new()).map(|head| head.is_some());
        if dripped != Ok(false) {
            break;
        }
    }
    assert_eq!(dripped, expected, "dripped");
}

#[test]
fn pipelined_data_stays_in_the_buffer() {
    let mut reader = HeadReader::new(ParseLimits::default());
    let mut buffer = BytesMut::new();
    buffer.extend_from_slice(REQUEST);
    buffer.extend_from_slice(b"POST /2 HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc");
    let first = reader.read_request(&mut buffer, HeaderList::new());
    assert_eq!(first.unwrap().unwrap().target, "/");
    let second = reader.read_request(&mut buffer, HeaderList::new());
    assert_eq!(second.unwrap().unwrap().target, "/2");
    assert_eq!(buffer, "abc");
}

#[test]
fn http2_preface_is_detected_without_being_consumed() {
    let preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let mut buffer = BytesMut::from(preface);
    let result = parse_request(&mut buffer, &ParseLimits::default(), HeaderList::new());
    assert_eq!(result.map(|_| ()), Err(HeadError::Http2Preface));
    assert_eq!(buffer, preface);
}

#[test]
fn leading_crlf_is_consumed_while_waiting_for_request_line() {
    let mut reader = HeadReader::new(ParseLimits::default());
    let mut buffer = BytesMut::from("\r\n");
    let result = reader.read_request(&mut buffer, HeaderList::new());
    assert!(matches!(result, Ok(None)));
    assert!(buffer.is_empty());
}

#[test]
fn request_head_at_size_or_header_limit_passes_and_above_is_rejected() {
    let head_bytes = |head_bytes| ParseLimits { head_bytes, ..ParseLimits::default() };
    check_limits(head_bytes(27), REQUEST, Ok(true));
    check_limits(head_bytes(26), REQUEST, Err(HeadError::HeadTooLarge));
    check_limits(head_bytes(15), REQUEST, Err(HeadError::RequestLineTooLong));

    let line_bytes =
        |request_line_bytes| ParseLimits { request_line_bytes, ..ParseLimits::default() };
    check_limits(line_bytes(16), REQUEST, Ok(true));
    check_limits(line_bytes(15), REQUEST, Err(HeadError::RequestLineTooLong));

    let fields = |fields| ParseLimits { field_count: fields, ..ParseLimits::default() };
    let two = b"GET / HTTP/1.1\r\nHost: a\r\nX: b\r\n\r\n";
    check_limits(fields(2), two, Ok(true));
    check_limits(fields(1), two, Err(HeadError::TooManyFields));
}

#[test]
fn endless_request_line_is_rejected_at_limit() {
    let limits = ParseLimits { head_bytes: 1000, ..ParseLimits::default() };
    let mut buffer = BytesMut::from(&[b'a'; 1000][..]);
    let mut reader = HeadReader::new(limits);
    assert!(matches!(reader.read_request(&mut buffer, HeaderList::new()), Ok(None)));
    buffer.extend_from_slice(b"a");
    let result = reader.read_request(&mut buffer, HeaderList::new());
    assert_eq!(result.map(|_| ()), Err(HeadError::RequestLineTooLong));
}

#[test]
fn oversized_header_name_is_rejected_without_panic() {
    let name = "x".repeat(70_000);
    let head = format!("GET / HTTP/1.1\r\nHost: a\r\n{name}: b\r\n\r\n");
    check_limits(ParseLimits::default(), head.as_bytes(), Err(HeadError::HeadTooLarge));
}

#[test]
fn a_large_head_dripped_byte_by_byte_costs_linear_time() {
    // Quadratic scanning would look at 5 * 10^11 bytes here, which takes minutes.
    let mut head = b"GET / HTTP/1.1\r\nHost: a\r\nX: ".to_vec();
    head.resize(1_000_000, b'x');
    head.extend_from_slice(b"\r\n\r\n");
    check_limits(ParseLimits::default(), &head[..], Ok(true));
}

#[test]
fn reused_header_list_is_cleared_and_keeps_its_capacity() {
    let mut recycled = HeaderList::with_capacity(100);
    recycled.insert(HeaderName::from_static("old"), "1".parse().unwrap());
    let capacity = recycled.capacity();
    let mut reader = HeadReader::new(ParseLimits::default());
    let mut buffer = BytesMut::from(&REQUEST[..20]);
    assert!(matches!(reader.read_request(&mut buffer, recycled), Ok(None)));
    buffer.extend_from_slice(&REQUEST[20..]);
    let head = reader.read_request(&mut buffer, HeaderList::new());
    let headers = head.unwrap().unwrap().headers;
    assert_eq!(headers.capacity(), capacity);
    assert!(headers.is_empty());
}

#[test]
fn oversized_header_list_is_not_reused_for_next_request() {
    let mut buffer = BytesMut::from(REQUEST);
    let recycled = HeaderList::with_capacity(5000);
    let head = parse_request(&mut buffer, &ParseLimits::default(), recycled);
    assert!(head.unwrap().unwrap().headers.capacity() < 100);
}

#[test]
fn buffered_103_and_200_responses_parse_as_separate_heads() {
    let mut reader = HeadReader::new(ParseLimits::default());
    let mut buffer = BytesMut::from(
        "HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx",
    );
    let mut statuses = Vec::new();
    while let Ok(Some(head)) = reader.read_response(&mut buffer, &Method::GET, HeaderList::new()) {
        statuses.push((head.status.as_u16(), head.body_length));
    }
    assert_eq!(statuses, [(103, BodyLength::None), (200, BodyLength::Fixed(1))]);
}

#[test]
fn oversized_status_line_is_head_too_large() {
    let limits = ParseLimits { head_bytes: 10, ..ParseLimits::default() };
    let mut buffer = BytesMut::from("HTTP/1.1 200 OK\r\n");
    let result = parse_response(&mut buffer, &Method::GET, &limits, HeaderList::new());
    assert_eq!(result.map(|_| ()), Err(HeadError::HeadTooLarge));
}
