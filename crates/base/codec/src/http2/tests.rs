//! Connection tests with handwritten frames: client bytes in, server bytes out.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use bytes::{Buf, Bytes, BytesMut};
use header_list::HeaderList;
use http::{HeaderName, HeaderValue, StatusCode};
use proptest::prelude::*;

use super::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, FrameHead, GOAWAY, HEAD_LENGTH, HEADERS,
    PADDED, PING, PRIORITY, RST_STREAM, SETTINGS, WINDOW_UPDATE,
};
use super::hpack::{Decoder, Encoder};
use super::{Http2AdvertisedSettings, Http2ErrorCode, Http2FrameEvent, Http2ServerConnection};
use crate::field_section::{FieldEntry, FieldName};
use crate::stream_error::StreamError;

const SETTINGS_FOR_ALL: Http2AdvertisedSettings = Http2AdvertisedSettings {
    streams_max: 3,
    stream_window: 100_000,
    connection_window: 200_000,
    head_bytes_max: 1000,
    head_fields_max: 10,
    table_bytes_max: 4096,
};
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// `GET https://a/`: four fields of which three are everybody's.
const GET: &[u8] = &[0x82, 0x87, 0x84, 0x01, 1, b'a'];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let head = FrameHead { length: payload.len(), kind, flags, stream };
    [&head.to_bytes()[..], payload].concat()
}

/// A server's side, and what it has said.
struct Server {
    http2: Http2ServerConnection,
    input: BytesMut,
    out: BytesMut,
}

impl Server {
    /// A connection whose client has said all that it must.
    fn new() -> Self {
        let mut server = Self::silent();
        let greeted = server.take(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat());
        assert!(matches!(greeted, Ok(events) if events == ["Idle"]));
        assert_eq!(server.said(), [(SETTINGS, 0), (WINDOW_UPDATE, 0), (SETTINGS, 0)]);
        server
    }

    fn silent() -> Self {
        let mut out = BytesMut::new();
        let http2 = Http2ServerConnection::new(SETTINGS_FOR_ALL, &mut out);
        Self { http2, input: BytesMut::new(), out }
    }

    /// Takes what a client sends; gives a word for each thing that came of it.
    fn take(&mut self, bytes: &[u8]) -> Result<Vec<String>, Http2ErrorCode> {
        self.input.extend_from_slice(bytes);
        let mut events = Vec::new();
        while let Some(event) =
            self.http2.receive(&mut self.input, &mut self.out, HeaderList::new)?
        {
            events.push(match event {
                Http2FrameEvent::Request(request) => {
                    let fields = request.fields;
                    let text = |value: Option<HeaderValue>| {
                        value.map(|value| value.to_str().expect("text").to_owned())
                    };
                    let path = text(fields.path).unwrap_or_default();
                    format!("{} {path} {:?}", request.stream, fields.headers)
                }
                other => format!("{other:?}"),
            });
        }
        Ok(events)
    }

    /// The frames that were said since this was asked last, by kind and stream.
    fn said(&mut self) -> Vec<(u8, u32)> {
        self.frames().into_iter().map(|(head, _)| (head.kind, head.stream)).collect()
    }

    fn frames(&mut self) -> Vec<(FrameHead, Vec<u8>)> {
        let mut said = Vec::new();
        while let Some(head) = FrameHead::parse(&self.out) {
            self.out.advance(HEAD_LENGTH);
            said.push((head, self.out.split_to(head.length).to_vec()));
        }
        assert!(self.out.is_empty());
        said
    }

    /// Sends as much data as there is room for now.
    fn send(&mut self, stream: u32, length: usize) -> Option<usize> {
        let context = Context::from_waker(Waker::noop());
        let Poll::Ready(room) = self.http2.poll_capacity(stream, &context) else { return None };
        let length = length.min(room.expect("the stream goes on")).min(super::FRAME_PAYLOAD_MAX);
        self.out.extend(
            self.http2.begin_data_frame(stream, length, false).expect("the stream goes on"),
        );
        self.out.extend(std::iter::repeat_n(b'x', length));
        Some(length)
    }

    fn data(&mut self, stream: u32) -> Poll<Option<Result<Bytes, StreamError>>> {
        self.http2.poll_data(stream, &Context::from_waker(Waker::noop()))
    }
}

#[test]
fn response_sends_headers_data_and_trailers_frames() {
    let mut server = Server::new();
    let events = server.take(&frame(HEADERS, END_STREAM | END_HEADERS, 1, GET));
    assert_eq!(events, Ok(vec!["1 / {}".to_owned()]));
    let fields = HeaderList::from_iter([(http::header::SERVER, HeaderValue::from_static("x"))]);
    let Server { http2, out, .. } = &mut server;
    http2.send_head(1, StatusCode::OK, &fields, false, out).expect("a stream");
    assert_eq!(server.send(1, 5), Some(5));
    let Server { http2, out, .. } = &mut server;
    http2.send_trailers(1, &HeaderList::new(), out).expect("a stream");
    http2.close_stream(1, out);
    let said = server.frames();
    assert_eq!(said[0].1, [0x88, 0x0f, 54 - 15, 1, b'x']);
    assert_eq!(said[1].1, b"xxxxx");
    assert_eq!((said[2].0.kind, said[2].0.flags), (HEADERS, END_HEADERS | END_STREAM));
    assert_eq!(said.len(), 3);
}

/// Opens a stream and sends this; the connection must end for it, or go on.
fn check(then: &[u8], expected: Result<(), Http2ErrorCode>) {
    let mut server = Server::new();
    server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
    assert_eq!(server.take(then).map(|_| ()), expected, "{then:?}");
}

#[test]
fn invalid_frames_are_connection_errors() {
    let protocol = Err(Http2ErrorCode::ProtocolError);
    check(&frame(DATA, 0, 0, b"x"), protocol);
    check(&frame(DATA, 0, 3, b"x"), protocol);
    check(&frame(DATA, 0, 2, b"x"), protocol);
    check(&frame(DATA, PADDED, 1, &[5, 1, 2]), protocol);
    check(&frame(HEADERS, END_HEADERS, 0, GET), protocol);
    check(&frame(HEADERS, END_HEADERS, 2, GET), protocol);
    check(&frame(CONTINUATION, END_HEADERS, 1, GET), protocol);
    check(&frame(RST_STREAM, 0, 3, &[0; 4]), protocol);
    check(&frame(0x5, END_HEADERS, 1, GET), protocol);
    check(&frame(WINDOW_UPDATE, 0, 0, &[0; 4]), protocol);
    check(&frame(SETTINGS, 0, 0, &[0, 2, 0, 0, 0, 2]), protocol);
    check(&frame(PRIORITY, 0, 3, &[0, 0, 0, 3, 0]), protocol);
    let size = Err(Http2ErrorCode::FrameSizeError);
    check(&frame(PING, 0, 0, b"short"), size);
    check(&frame(SETTINGS, ACK, 0, &[0; 6]), size);
    check(&frame(GOAWAY, 0, 0, &[0; 7]), size);
    check(&frame(DATA, 0, 1, &[0; 16 * 1024 + 1]), size);
    let flow = Err(Http2ErrorCode::FlowControlError);
    check(&frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff]), flow);
    check(&frame(SETTINGS, 0, 0, &[0, 4, 0x80, 0, 0, 0]), flow);
    check(&frame(HEADERS, END_HEADERS, 3, &[0xff]), Err(Http2ErrorCode::CompressionError));
    check(&frame(0xfa, 0xff, 77, b"anything"), Ok(()));
}

/// Opens a stream and sends this; the stream must be reset for it, and the connection go on.
fn check_reset(then: &[u8], expected: Http2ErrorCode) {
    let mut server = Server::new();
    server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
    server.http2.set_content_length(1, 2);
    server.take(then).expect("the connection goes on");
    let reset = server.frames().pop().expect("a reset");
    assert_eq!(reset.0.kind, RST_STREAM, "{then:?}");
    assert_eq!(reset.1, (expected as u32).to_be_bytes(), "{then:?}");
    assert!(matches!(server.data(1), Poll::Ready(Some(Err(_)))));
    // What the client sends before it knows of that is read over.
    server.take(&frame(DATA, END_STREAM, 1, b"more")).expect("the connection goes on");
    assert_eq!(server.said(), []);
}

#[test]
fn stream_errors_reset_only_that_stream() {
    check_reset(&frame(WINDOW_UPDATE, 0, 1, &[0; 4]), Http2ErrorCode::ProtocolError);
    let overflow = frame(WINDOW_UPDATE, 0, 1, &[0x7f, 0xff, 0xff, 0xff]);
    check_reset(&overflow, Http2ErrorCode::FlowControlError);
    check_reset(&frame(DATA, 0, 1, b"long"), Http2ErrorCode::ProtocolError);
    check_reset(&frame(DATA, END_STREAM, 1, b"s"), Http2ErrorCode::ProtocolError);
    check_reset(&frame(HEADERS, END_HEADERS, 1, &[]), Http2ErrorCode::ProtocolError);
    let too_early = frame(HEADERS, END_STREAM | END_HEADERS, 1, &[]);
    check_reset(&too_early, Http2ErrorCode::ProtocolError);
}

#[test]
fn data_frames_are_reassembled_byte_by_byte() {
    let mut server = Server::new();
    server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
    let padded = [&[3][..], b"one ", &[0; 3]].concat();
    let frames = [frame(DATA, PADDED, 1, &padded), frame(DATA, END_STREAM, 1, b"two")].concat();
    let mut body = Vec::new();
    for byte in &frames {
        server.take(&[*byte]).expect("data");
        while let Poll::Ready(Some(data)) = server.data(1) {
            let data = data.expect("the stream goes on");
            server.http2.release_capacity(1, data.len(), &mut server.out);
            body.extend_from_slice(&data);
        }
    }
    assert_eq!(body, b"one two");
    assert!(matches!(server.data(1), Poll::Ready(None)));
    assert!(server.http2.is_request_consumed(1));
}

#[test]
fn receive_window_is_replenished_as_data_is_consumed() {
    let mut server = Server::new();
    let mut room = (100_000, 200_000);
    server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
    let piece = frame(DATA, PADDED, 1, &[&[9][..], &[b'x'; 9_990], &[0; 9]].concat());
    for _ in 0..1000 {
        while room.0 >= 10_000 && room.1 >= 10_000 {
            server.take(&piece).expect("there is room");
            room = (room.0 - 10_000, room.1 - 10_000);
        }
        if let Poll::Ready(Some(data)) = server.data(1) {
            let length = data.expect("the stream goes on").len();
            server.http2.release_capacity(1, length, &mut server.out);
        }
        for (head, payload) in server.frames() {
            assert_eq!(head.kind, WINDOW_UPDATE);
            let more = u32::from_be_bytes(payload.try_into().expect("four bytes"));
            let window = if head.stream == 0 { &mut room.1 } else { &mut room.0 };
            *window += more;
        }
        assert!(room.0 <= 100_000 && room.1 <= 200_000, "more room than there is: {room:?}");
    }
    // A client that takes more than it has loses the stream.
    for _ in 0..11 {
        server.take(&piece).expect("the connection goes on");
    }
    assert!(matches!(server.data(1), Poll::Ready(Some(Err(StreamError::Reset)))));
}

#[test]
fn data_on_closed_streams_returns_connection_window() {
    let mut server = Server::new();
    let mut room = 200_000;
    for stream in (1..200).step_by(2) {
        server.take(&frame(HEADERS, END_HEADERS, stream, GET)).expect("a request");
        server.take(&frame(DATA, 0, stream, &[b'x'; 5_000])).expect("there is room");
        let Server { http2, out, .. } = &mut server;
        http2.close_stream(stream, out);
        // On its way when the stream was reset.
        server.take(&frame(DATA, 0, stream, &[b'x'; 5_000])).expect("there is room");
        room -= 10_000;
        for (head, payload) in server.frames() {
            match (head.kind, head.stream) {
                (WINDOW_UPDATE, 0) => {
                    room += u32::from_be_bytes(payload.try_into().expect("four bytes"));
                }
                other => assert_eq!(other, (RST_STREAM, stream)),
            }
        }
    }
    assert!(room > 90_000);
}

#[test]
fn body_that_fits_stream_window_gets_window_update_only_if_padding_exhausts_it() {
    let padded = frame(DATA, PADDED, 1, &[&[255][..], &[b'x'; 100], &[0; 255]].concat());
    for (data, needs_update) in [(frame(DATA, 0, 1, &[b'x'; 100]), false), (padded, true)] {
        let mut server = Server::new();
        server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
        server.http2.set_content_length(1, 60_000);
        assert_eq!(server.http2.expected_upload_bytes(), 60_000);
        for _ in 0..600 {
            server.take(&data).expect("credit");
            assert!(matches!(server.data(1), Poll::Ready(Some(Ok(_)))));
            server.http2.release_capacity(1, 100, &mut server.out);
        }
        assert_eq!(server.said().contains(&(WINDOW_UPDATE, 1)), needs_update);
    }
}

#[test]
fn a_stream_needs_no_receive_window_after_its_body_is_consumed() {
    for (length, flags) in [(Some(3), 0), (None, END_STREAM)] {
        let mut server = Server::new();
        server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
        length.into_iter().for_each(|length| server.http2.set_content_length(1, length));
        server.take(&frame(DATA, flags, 1, b"abc")).expect("data");
        assert!(server.http2.needs_receive_window(1));
        assert!(server.data(1).is_ready());
        assert!(!server.http2.needs_receive_window(1));
    }
}

#[test]
fn deferred_window_update_is_sent_when_stalled_streams_fill_connection_window() {
    let mut server = Server::new();
    for (stream, frames) in [(1, 2), (3, 9), (5, 9)] {
        server.take(&frame(HEADERS, END_HEADERS, stream, GET)).expect("a request");
        for _ in 0..frames {
            server.take(&frame(DATA, 0, stream, &[0; 10_000])).expect("data");
        }
        if stream == 1 {
            server.http2.release_capacity(1, 20_000, &mut server.out);
            assert_eq!(server.said(), [], "too little for an update");
        }
    }
    assert_eq!(server.said(), [(WINDOW_UPDATE, 0)]);
}

#[test]
fn a_resized_window_grows_at_once_and_shrinks_as_data_is_consumed() {
    let mut server = Server::new();
    server.take(&frame(HEADERS, END_HEADERS, 1, GET)).expect("a request");
    let mut credit = [200_000, 100_000];
    let mut transfer = |size, frame_count| {
        for _ in 0..frame_count {
            server.take(&frame(DATA, 0, 1, &[b'x'; 10_000])).expect("credit");
            credit = credit.map(|it| it - 10_000);
            assert!(matches!(server.data(1), Poll::Ready(Some(Ok(_)))));
            server.http2.resize_window(1, size);
            server.http2.release_capacity(1, 10_000, &mut server.out);
            for (head, payload) in server.frames() {
                credit[head.stream as usize] +=
                    u32::from_be_bytes(payload.try_into().expect("four bytes"));
            }
        }
        credit
    };
    assert_eq!(transfer(1_000_000, 1), [1_100_000, 1_000_000]);
    assert_eq!(transfer(100_000, 90), [200_000, 100_000]);
    assert_eq!(transfer(100_000, 15), [200_000, 100_000]);
}

/// Writes down which stream was woken.
struct Woken(u32, Arc<Mutex<Vec<u32>>>);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.1.lock().expect("the log").push(self.0);
    }
}

#[test]
fn connection_window_is_shared_round_robin() {
    let mut server = Server::new();
    let log = Arc::default();
    for stream in [1, 3, 5] {
        server.take(&frame(HEADERS, END_STREAM | END_HEADERS, stream, GET)).expect("a request");
    }
    while server.send(1, 10_000).is_some() {}
    let mut check = |last: u32, expected: [u32; 3]| {
        for stream in [1, 3, 5] {
            let waker = Waker::from(Arc::new(Woken(stream, Arc::clone(&log))));
            let room = server.http2.poll_capacity(stream, &Context::from_waker(&waker));
            assert!(room.is_pending());
        }
        server.take(&frame(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 9])).expect("room");
        server.take(&frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 9])).expect("room");
        assert_eq!(std::mem::take(&mut *log.lock().expect("the log")), expected);
        assert_eq!(server.send(last, 9), Some(9));
    };
    check(3, [3, 5, 1]);
    check(5, [5, 1, 3]);
    check(1, [1, 3, 5]);
}

/// Opens streams 1, 3 and 5 with these `priority` headers.
fn open_with_priorities(server: &mut Server, priorities: [&str; 3]) {
    server.take(&frame(SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0])).expect("settings");
    server.take(&frame(WINDOW_UPDATE, 0, 0, &[1, 0, 0, 0])).expect("a window");
    for (stream, value) in [1, 3, 5].into_iter().zip(priorities) {
        let block = [GET, b"\0\x08priority", &[value.len() as u8], value.as_bytes()].concat();
        server.take(&frame(HEADERS, END_STREAM | END_HEADERS, stream, &block)).expect("a request");
    }
}

/// Returns the streams that send when the socket takes one frame per turn.
fn senders(server: &mut Server, turns: usize) -> Vec<u32> {
    let turn = |_| {
        let log = Arc::default();
        for stream in [1, 3, 5] {
            let waker = Waker::from(Arc::new(Woken(stream, Arc::clone(&log))));
            server.http2.block_stream(stream, &Context::from_waker(&waker));
        }
        server.http2.wake_blocked_streams();
        let first = log.lock().expect("the log")[0];
        server.send(first, 16_384).expect("capacity");
        first
    };
    (0..turns).map(turn).collect()
}

#[test]
fn flow_control_blocked_responses_resume_in_priority_order() {
    for (priorities, expected) in [
        (["u=3, i", "u=3, i", "u=0"], [5, 5, 5, 5]),
        (["u=2", "u=2", "u=2"], [1, 1, 1, 1]),
        (["i", "u=4", "i"], [1, 5, 1, 5]),
    ] {
        let mut server = Server::new();
        open_with_priorities(&mut server, priorities);
        assert_eq!(senders(&mut server, 4), expected, "{priorities:?}");
    }
}

#[test]
fn priority_update_frame_and_priority_response_header_reorder_streams() {
    let mut server = Server::new();
    server.take(&frame(0x10, 0, 0, b"\0\0\0\x05u=2")).expect("an early update");
    open_with_priorities(&mut server, ["u=3", "u=3", "u=7"]);
    assert_eq!(senders(&mut server, 1), [5]);
    server.take(&frame(0x10, 0, 0, b"\0\0\0\x03u=1")).expect("an update");
    assert_eq!(senders(&mut server, 1), [3]);
    let headers = fields(&[("priority", "u=0")]);
    server.http2.send_head(1, StatusCode::OK, &headers, false, &mut server.out).expect("a stream");
    assert_eq!(senders(&mut server, 1), [1]);
    check(&frame(0x10, 0, 1, b"\0\0\0\x01"), Err(Http2ErrorCode::ProtocolError));
    check(&frame(0x10, 0, 0, b"\0\0\0\0"), Err(Http2ErrorCode::ProtocolError));
    check(&frame(0x10, 0, 0, b"\0"), Err(Http2ErrorCode::FrameSizeError));
}

#[test]
fn an_urgent_download_starves_no_response() {
    let mut server = Server::new();
    open_with_priorities(&mut server, ["u=0, i", "u=2", "u=7"]);
    server.http2.classify_response(1, &fields(&[]), None);
    assert!(senders(&mut server, 144).contains(&5));
    assert_eq!(senders(&mut server, 2), [3, 3]);
}

#[test]
fn downloads_yield_to_short_responses_without_starving() {
    let mut server = Server::new();
    open_with_priorities(&mut server, ["u=0, i", "u=7", "u=0"]);
    let attachment = fields(&[("content-disposition", "attachment")]);
    server.http2.classify_response(1, &attachment, Some(1 << 30));
    server.http2.classify_response(5, &attachment, Some(1 << 30));
    let senders = senders(&mut server, 32);
    let turns = [1, 3, 5].map(|stream| senders.iter().filter(|other| **other == stream).count());
    assert_eq!(turns, [1, 30, 1]);
}

#[test]
fn ping_after_response_data_is_not_a_flood() {
    let mut server = Server::new();
    server.take(&frame(HEADERS, END_STREAM | END_HEADERS, 1, GET)).expect("a request");
    let idle = Ok(vec!["Idle".to_owned()]);
    let ping = frame(PING, 0, 0, &[0; 8]);
    assert_eq!(server.take(&ping), idle);
    server.send(1, 100);
    assert_eq!(server.take(&ping), Ok(vec!["Progress".to_owned()]));
    let more = (0..100).find(|_| server.take(&ping) == idle);
    assert!(more.is_some(), "a flood behind one answer");
}

#[test]
fn responses_respect_client_flow_control_windows() {
    let mut server = Server::new();
    let window = |value: u32| frame(SETTINGS, 0, 0, &[&[0, 4][..], &value.to_be_bytes()].concat());
    server.take(&window(10)).expect("settings");
    server.take(&frame(HEADERS, END_STREAM | END_HEADERS, 1, GET)).expect("a request");
    assert_eq!(server.send(1, 7), Some(7));
    assert_eq!(server.send(1, 7), Some(3));
    assert_eq!(server.send(1, 7), None);
    // RFC 9113, 6.9.2: the window can become negative.
    server.take(&window(5)).expect("settings");
    server.take(&frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 5])).expect("room");
    assert_eq!(server.send(1, 7), None);
    server.take(&frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1])).expect("room");
    assert_eq!(server.send(1, 7), Some(1));
    server.take(&window(1_000_000)).expect("settings");
    let sent: usize = std::iter::from_fn(|| server.send(1, 1_000_000)).sum();
    assert_eq!(sent + 11, 65_535, "no more than all streams may have");
}

#[test]
fn streams_beyond_the_limit_are_refused() {
    let mut server = Server::new();
    for stream in [1, 3, 5] {
        server.take(&frame(HEADERS, END_STREAM | END_HEADERS, stream, GET)).expect("a request");
    }
    let more = frame(HEADERS, END_STREAM | END_HEADERS, 7, GET);
    assert_eq!(server.take(&more), Ok(vec!["Refused".to_owned()]));
    assert_eq!(server.said(), [(RST_STREAM, 7)]);
    server.take(&frame(RST_STREAM, 0, 3, &[0; 4])).expect("a reset");
    let more = frame(HEADERS, END_STREAM | END_HEADERS, 9, GET);
    assert_eq!(server.take(&more), Ok(vec!["9 / {}".to_owned()]));
}

#[test]
fn header_list_and_continuation_limits_are_enforced() {
    let literal = |name: &str, value: &str| {
        let lengths = [name.len() as u8, value.len() as u8];
        [&[0][..], &lengths[..1], name.as_bytes(), &lengths[1..], value.as_bytes()].concat()
    };
    let read = |fields: &[u8]| {
        let mut server = Server::new();
        let head = frame(HEADERS, END_STREAM | END_HEADERS, 1, &[GET, fields].concat());
        server.input.extend_from_slice(&head);
        let received = server.http2.receive(&mut server.input, &mut server.out, HeaderList::new);
        received.map(|event| match event {
            Some(Http2FrameEvent::Request(request)) => {
                (request.fields.headers.len(), request.fields.is_too_large)
            }
            other => panic!("{other:?}"),
        })
    };
    let long = literal("x", &"y".repeat(120));
    assert_eq!(read(&long.repeat(5)), Ok((5, false)));
    assert_eq!(read(&long.repeat(9)), Ok((5, true)));
    assert_eq!(read(&long.repeat(90)), Err(Http2ErrorCode::EnhanceYourCalm));
    assert_eq!(read(&literal("x", "").repeat(10)), Ok((10, false)));
    assert_eq!(read(&literal("x", "").repeat(11)), Ok((10, true)));
    let mut server = Server::new();
    server.take(&frame(HEADERS, 0, 1, GET)).expect("the start of a head");
    let endless = (0..100).find_map(|_| server.take(&frame(CONTINUATION, 0, 1, b"")).err());
    assert_eq!(endless, Some(Http2ErrorCode::EnhanceYourCalm));
}

#[test]
fn graceful_shutdown_sends_two_goaway_frames() {
    let mut server = Server::new();
    let get = |stream| frame(HEADERS, END_STREAM | END_HEADERS, stream, GET);
    server.take(&get(1)).expect("a request");
    server.http2.start_graceful_shutdown(&mut server.out);
    let said = server.frames();
    assert_eq!(said[0].1[..4], [0x7f, 0xff, 0xff, 0xff]);
    // What was on its way is served, and the client knows where that ends.
    assert_eq!(server.take(&get(3)).map(|events| events.len()), Ok(1));
    server.take(&frame(PING, ACK, 0, &said[1].1)).expect("an answer");
    assert_eq!(server.frames()[0].1[..4], [0, 0, 0, 3]);
    assert_eq!(server.take(&get(5)), Ok(vec!["Idle".to_owned()]));
    // It was on its way, and so is what belongs to it.
    server.take(&frame(DATA, 0, 5, b"x")).expect("the connection goes on");
    server.take(&frame(RST_STREAM, 0, 5, &[0; 4])).expect("the connection goes on");
    for stream in [1, 3] {
        assert!(!server.http2.is_drained());
        server.http2.close_stream(stream, &mut server.out);
    }
    assert!(server.http2.is_drained());
}

fn fields(fields: &[(&str, &str)]) -> HeaderList {
    let field = |(name, value): &(&str, &str)| {
        let name = HeaderName::from_bytes(name.as_bytes()).expect("a name");
        (name, HeaderValue::from_str(value).expect("a value"))
    };
    fields.iter().map(field).collect()
}

/// Reads header blocks one after another, and shows their fields.
fn decode(decoder: &mut Decoder, block: &[u8]) -> Vec<(String, String)> {
    let mut read = Vec::new();
    let take = |FieldEntry { name, value, .. }| {
        let name = match name {
            FieldName::Field(name) => name.to_string(),
            other => format!("{other:?}"),
        };
        let value = value.expect("a value");
        read.push((name, value.to_str().expect("text").to_owned()));
        Ok(())
    };
    decoder.decode(block, take).expect("a header block");
    read
}

/// RFC 7541, C.4: three requests of one connection.
#[test]
fn hpack_decodes_rfc_7541_examples() {
    let mut decoder = Decoder::new(4096);
    let mut check = |block: &[u8], expected: &[(&str, &str)]| {
        let read = decode(&mut decoder, block);
        let read: Vec<_> = read.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        assert_eq!(read, expected);
    };
    let start = [("Method", "GET"), ("Scheme", "http"), ("Path", "/")];
    let host = ("Authority", "www.example.com");
    let first = b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
    check(first, &[&start[..], &[host]].concat());
    let second = b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf";
    check(second, &[&start[..], &[host, ("cache-control", "no-cache")]].concat());
    let third = b"\x82\x87\x85\xbf\x40\x88\x25\xa8\x49\xe9\x5b\xa9\x7d\x7f\x89\x25\xa8\x49\xe9\x5b\xb8\xe8\xb4\xbf";
    let start = [("Method", "GET"), ("Scheme", "https"), ("Path", "/index.html")];
    check(third, &[&start[..], &[host, ("custom-key", "custom-value")]].concat());
}

#[test]
fn hpack_distinguishes_long_values_that_differ_in_one_byte_or_in_name() {
    let mut random = fastrand::Rng::with_seed(1);
    let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new(4096));
    for _ in 0..500 {
        let mut token = "t".repeat(random.usize(3000..3002));
        if random.bool() {
            let index = [0, random.usize(..token.len()), token.len() - 1][random.usize(..3)];
            token.replace_range(index..=index, "u");
        }
        let name = ["authorization", "x-token"][random.usize(..2)];
        let sent = [(name, &token[..]), ("x-after", "1")];
        let mut block = BytesMut::new();
        encoder.encode(None, &fields(&sent), &mut block);
        let read = decode(&mut decoder, &block);
        assert!(read.iter().map(|(name, text)| (&name[..], &text[..])).eq(sent));
        if random.u8(..10) == 0 {
            decoder.forget_long_value();
        }
    }
}

#[test]
fn hpack_indexes_only_repeated_headers() {
    let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new(4096));
    let mut lengths = Vec::new();
    for number in 0..100 {
        let id = number.to_string();
        let sent = fields(&[("server", "a server's name"), ("x-id", &id), ("set-cookie", "a=1")]);
        let mut block = BytesMut::new();
        encoder.encode(None, &sent, &mut block);
        let read = decode(&mut decoder, &block);
        let read: Vec<_> = read.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        assert_eq!(fields(&read), sent);
        lengths.push(block.len());
    }
    assert!(lengths[2] < lengths[0] - 15, "{lengths:?}");
    assert_eq!(lengths[9], lengths[2], "what does not come again takes no room in the table");
}

#[test]
fn hpack_encoder_follows_client_table_size() {
    let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new(4096));
    let value = "x".repeat(60);
    for room in [4096, 0, 150, 4096, 100, 1 << 20] {
        encoder.resize(room);
        for _ in 0..4 {
            let names = ["a", "b", "c"].map(|name| (name, &value[..]));
            let mut block = BytesMut::new();
            encoder.encode(None, &fields(&names), &mut block);
            let read = decode(&mut decoder, &block);
            assert!(read.iter().map(|(name, text)| (&name[..], &text[..])).eq(names));
        }
    }
    // Changed twice between two blocks, the client hears of the lowest size too.
    encoder.resize(0);
    encoder.resize(4096);
    let mut block = BytesMut::new();
    encoder.encode(None, &HeaderList::new(), &mut block);
    assert_eq!(&block[..], [0x20, 0x3f, 0xe1, 0x1f]);
}

proptest! {
    /// However bytes are cut, the same comes of them, and never a panic.
    #[test]
    fn random_frames_decode_the_same_however_split(
        frames in prop::collection::vec(
            (0_u8..12, any::<u8>(), 0_u32..9, prop::collection::vec(any::<u8>(), 0..20)),
            0..20,
        ),
        size in 1_usize..40,
    ) {
        let mut bytes = Vec::new();
        for (kind, flags, stream, payload) in &frames {
            // Mostly something that could be a request.
            let starts = *kind == HEADERS && payload.len() % 4 > 0;
            let payload = if starts { [GET, payload].concat() } else { payload.clone() };
            bytes.extend(frame(*kind, flags & !if starts { 0x28 } else { 0 }, *stream, &payload));
        }
        let mut whole = Server::new();
        let mut cut = Server::new();
        let at_once = whole.take(&bytes).map(|_| ());
        let in_pieces = bytes.chunks(size).try_for_each(|piece| cut.take(piece).map(|_| ()));
        prop_assert_eq!(at_once, in_pieces);
        prop_assert_eq!(whole.out, cut.out);
    }
}
