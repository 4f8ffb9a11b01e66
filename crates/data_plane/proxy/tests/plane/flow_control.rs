//! Receive windows grow while data is consumed, and only then.

use std::thread;
use std::time::Duration;

use crate::support::raw_http2_client::{
    DATA, Frames, PING, SETTINGS, WINDOW_UPDATE, encode_frame, encode_post_headers,
};
use crate::support::{Rig, Server, Setup, get, raw_http2_server};

const FRAME: usize = 16 * 1024;
const ROUND_TRIP: Duration = Duration::from_millis(500);

#[test]
fn receive_window_grows_as_upload_is_consumed() {
    const LENGTH: usize = 8 << 20;
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    client.send(encode_post_headers(1, "/", &[(b"content-length", b"100000000")]));
    let settings = client.until(SETTINGS).expect("settings");
    client.until(SETTINGS).expect("an acknowledgment");
    assert!(client.peer.is_silent_for(ROUND_TRIP), "credit before any data");
    client.answer(&settings);
    let mut upstream = server.accept();
    let reader = thread::spawn(move || {
        upstream.head();
        upstream.bytes(LENGTH);
        upstream
    });
    let (mut credit, mut credit_max) = (128 * 1024, 0);
    for _ in 0..LENGTH / FRAME {
        while credit < FRAME {
            let update = client.until(WINDOW_UPDATE).expect("credit");
            if update.stream_id == 1 {
                credit +=
                    u32::from_be_bytes(update.payload.try_into().expect("four bytes")) as usize;
            }
        }
        credit_max = credit_max.max(credit);
        credit -= FRAME;
        client.send(encode_frame(DATA, 0, 1, &[b'x'; FRAME]));
    }
    reader.join().expect("the upstream reads everything");
    assert!((256 << 10..=16 << 20).contains(&credit_max), "{credit_max}");
}

#[test]
fn connection_window_equals_max_streams_times_stream_window() {
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut client = Frames::connect(rig.address);
    let settings = client.until(SETTINGS).expect("settings").payload;
    let setting = |id: u8| {
        let entry = settings.chunks(6).find(|entry| entry[1] == id).expect("a setting");
        u32::from_be_bytes(entry[2..].try_into().expect("four bytes"))
    };
    let update = client.until(WINDOW_UPDATE).expect("credit");
    let increment = u32::from_be_bytes(update.payload.try_into().expect("four bytes"));
    assert_eq!(65_535 + increment, setting(3) * setting(4));
}

#[test]
fn proxy_pings_http2_client_for_each_upload_blocked_by_flow_control() {
    // The server sends no SETTINGS, so no body is read.
    let server = Server::start();
    let rig = Setup::h2c(server.address).start();
    let mut client = Frames::connect(rig.address);
    let expect = (&b"expect"[..], &b"100-continue"[..]);
    [1, 3, 5]
        .into_iter()
        .for_each(|stream| client.send(encode_post_headers(stream, "/", &[expect])));
    for stream in [1, 3] {
        (0..8).for_each(|_| client.send(encode_frame(DATA, 0, stream, &[b'x'; FRAME])));
    }
    client.until(PING).expect("a first ping");
    client.until(PING).expect("a second ping");
}

#[test]
fn idle_streams_do_not_reduce_the_window_of_a_new_upstream_stream() {
    let server = Server::start();
    let rig = Setup::h2c(server.address).start();
    let mut client = Frames::connect(rig.address);
    (0..80).for_each(|index| client.send(encode_post_headers(2 * index + 1, "/", &[])));
    // The stream limit of nginx, but not its other settings.
    let mut upstream = raw_http2_server::Frames::accept(&server, &[(3, 128)]);
    let updates = std::iter::repeat_with(|| upstream.next(&[WINDOW_UPDATE]));
    let grants: Vec<_> = updates.filter(|it| it.stream != 0).map(|it| it.code()).take(80).collect();
    assert_eq!(grants, [(1 << 20) - (128 << 10); 80]);
}

#[test]
fn many_small_upstream_frames_reach_a_client_that_reads_late() {
    let server = Server::start();
    let rig = Setup::h2c(server.address).start();
    let mut client = rig.client_sending(get("/"));
    let mut upstream = raw_http2_server::Frames::accept(&server, &[]);
    let stream = upstream.request();
    upstream.head(stream, 200, &[], false);
    let events: Vec<_> = (0..40_000).map(|number| format!("data: {number:012}\n\n")).collect();
    events.iter().for_each(|event| upstream.data(stream, event.as_bytes(), false));
    upstream.data(stream, b"", true);
    assert!(client.answer().text() == events.concat());
}

#[test]
fn high_latency_upstream_gets_larger_stream_window() {
    let server = Server::start();
    let rig = Setup::h2c(server.address).start();
    let mut client = rig.client_sending(get("/"));
    assert!(client.is_silent_for(ROUND_TRIP), "a response before the upstream's SETTINGS");
    let mut upstream = raw_http2_server::Frames::accept(&server, &[]);
    let stream = upstream.request();
    let next_credit = |upstream: &mut raw_http2_server::Frames| loop {
        let update = upstream.next(&[WINDOW_UPDATE]);
        if update.stream == stream {
            return update.code() as usize;
        }
    };
    let mut credit = (128 << 10) + next_credit(&mut upstream);
    assert_eq!(credit, 1 << 20, "the head start");
    let reader = thread::spawn(move || client.answer().text().len());
    upstream.head(stream, 200, &[], false);
    (0..64).for_each(|_| upstream.data(stream, &[b'x'; FRAME], false));
    credit -= 64 * FRAME;
    while credit <= 1 << 20 {
        credit += next_credit(&mut upstream);
    }
    upstream.data(stream, b"", true);
    assert_eq!(reader.join().expect("a response"), 1 << 20);
}
