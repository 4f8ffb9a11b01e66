//! HTTP/2 on both sides.

use crate::support::raw_http2_client::{
    self as client_frames, END_HEADERS, END_STREAM, Frames as Client, Streamed, encode_frame,
    encode_get_request, encode_header_block, encode_post_headers, rst_stream_frame,
};
use crate::support::raw_http2_server::{
    CANCEL, DATA, Frames, HEADERS, INTERNAL_ERROR, NO_ERROR, REFUSED_STREAM, RST_STREAM,
};
use crate::support::{Rig, Server, Setup};

fn start() -> (Server, Rig, Client) {
    let server = Server::start();
    let rig = Setup::h2c(server.address).start();
    let client = Client::connect(rig.address);
    (server, rig, client)
}

#[test]
fn bidirectional_streaming_forwards_data_and_trailers() {
    let (server, _rig, mut client) = start();
    client.send(encode_post_headers(1, "/", &[(b"te", b"trailers")]));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.head(stream, 200, &[], false);
    assert_eq!(client.until(HEADERS).expect("a head").flags & END_STREAM, 0);
    for piece in [b"one", b"two"] {
        client.send(encode_frame(DATA, 0, 1, piece));
        assert_eq!(frames.next(&[DATA]).payload, piece);
        frames.data(stream, piece, false);
        assert_eq!(client.until(DATA).expect("data").payload, piece);
    }
    let trailers = encode_header_block(&[(b"x-sum", b"6")]);
    client.send(encode_frame(client_frames::HEADERS, END_STREAM | END_HEADERS, 1, &trailers));
    assert!(frames.next(&[DATA, HEADERS]).ends_stream());
    frames.trailers(stream, &[("grpc-status", "0")]);
    let end = client.until(HEADERS).expect("trailers");
    assert_eq!(end.flags & END_STREAM, END_STREAM);
}

#[test]
fn early_hints_are_forwarded() {
    let (server, _rig, mut client) = start();
    client.send(encode_get_request(1, "/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.head(stream, 103, &[("link", "</a>")], false);
    let hints = client.until(HEADERS).expect("early hints");
    assert_eq!((hints.stream_id, hints.flags & END_STREAM), (1, 0));
    frames.head(stream, 103, &[("link", "</b>")], false);
    frames.answer(stream, "done");
    let mut streamed = Streamed::default();
    streamed.take(&hints);
    let rest = client.streamed(1);
    assert_eq!(
        (streamed.statuses.as_slice(), rest.statuses.as_slice()),
        (&[103][..], &[103, 200][..])
    );
    assert_eq!(rest.text(), "done");
}

#[test]
fn request_body_waits_for_upstream_100_continue() {
    let (server, _rig, mut client) = start();
    client.send(encode_post_headers(1, "/", &[(b"expect", b"100-continue")]));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    frames.head(stream, 100, &[], false);
    let mut interim = Streamed::default();
    interim.take(&client.until(HEADERS).expect("an interim response"));
    assert_eq!(interim.statuses, [100]);
    client.send(encode_frame(DATA, END_STREAM, 1, b"body"));
    assert_eq!(frames.body(), b"body");
    frames.answer(stream, "done");
    assert_eq!(client.streamed(1).text(), "done");
}

#[test]
fn client_rst_stream_is_forwarded_upstream() {
    let (server, _rig, mut client) = start();
    client.send(encode_get_request(1, "/"));
    let mut frames = Frames::accept(&server, &[]);
    let stream = frames.request();
    client.send(rst_stream_frame(1, CANCEL));
    let reset = frames.next(&[RST_STREAM]);
    assert_eq!((reset.stream, reset.code()), (stream, CANCEL));
}

#[test]
fn upstream_reset_mid_body_resets_client_stream() {
    for code in [NO_ERROR, INTERNAL_ERROR, REFUSED_STREAM] {
        let (server, _rig, mut client) = start();
        client.send(encode_get_request(1, "/"));
        let mut frames = Frames::accept(&server, &[]);
        let stream = frames.request();
        frames.head(stream, 200, &[], false);
        frames.data(stream, b"half", false);
        assert_eq!(client.until(DATA).expect("data").payload, b"half");
        frames.reset(stream, code);
        let streamed = client.streamed(1);
        assert!(!streamed.is_whole, "after {code}: {streamed:?}");
        assert!(streamed.reset.is_some(), "after {code}: {streamed:?}");
    }
}

#[test]
fn only_a_grpc_call_that_loses_its_connection_ends_with_trailers() {
    for (content_type, is_reset, has_trailers) in [
        ("application/grpc", false, true),
        ("application/grpc+proto", false, true),
        ("application/grpc", true, false),
        ("application/grpc-web", false, false),
        ("text/plain", false, false),
    ] {
        let (server, _rig, mut client) = start();
        client.send(encode_get_request(1, "/"));
        let mut frames = Frames::accept(&server, &[]);
        let stream = frames.request();
        frames.head(stream, 200, &[("content-type", content_type)], false);
        frames.data(stream, &[0; 5], false);
        client.until(DATA).expect("a message");
        if is_reset {
            frames.reset(stream, INTERNAL_ERROR);
        } else {
            drop(frames);
        }
        let end = std::iter::from_fn(|| client.next()).find(|frame| frame.stream_id == 1);
        let expected = if has_trailers { HEADERS } else { RST_STREAM };
        assert_eq!(end.map(|frame| frame.kind), Some(expected), "{content_type}");
    }
}
