//! Flood protection: a client must not harm other clients, exhaust memory or overload servers.

use std::thread;
use std::time::{Duration, Instant};

use proxy::AbuseCounts;

use crate::support::own_process::has_passed_in_own_process;
use crate::support::raw_http2_client::{
    CANCEL, CONTINUATION, DATA, END_HEADERS, END_STREAM, ENHANCE_YOUR_CALM, Frames, HEADERS, PING,
    PRIORITY, encode_frame, encode_get_block, encode_get_request, encode_post_headers,
    rst_stream_frame, settings_frame, window_update_frame,
};
use crate::support::{Answering, Rig, Server, get, ok};

/// Requests of an attack that servers see at most.
const SEEN_MAX: usize = 1_500;
/// Memory that an attack costs at most, in bytes.
const MEMORY_MAX: usize = 64 << 20;
/// No client that behaves waits longer.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Attacks while another client is served, and looks at what the attack cost. Tells what was done
/// against it, and which errors the attacker was told.
fn check(attack: impl FnOnce(&mut Frames) + Send) -> (AbuseCounts, Vec<u32>) {
    let server = Answering::start(|request| ok(request.path()));
    let rig = Rig::new(server.address);
    let mut other = rig.client();
    other.send(get("/other"));
    assert_eq!(other.answer().text(), "/other");
    let memory = resident();
    let mut attacker = Frames::connect(rig.address);
    // What comes back is read by somebody else, so that the attacker is never held up by it.
    let mut reader = Frames { peer: attacker.peer.clone_stream() };
    let reading = thread::spawn(move || reader.read_goaways());
    let attacked = thread::scope(|scope| {
        let attacking = scope.spawn(|| attack(&mut attacker));
        let mut served = 0;
        while served < 20 || !attacking.is_finished() {
            let started = Instant::now();
            other.send(get("/other"));
            assert_eq!(other.answer().text(), "/other");
            let taken = started.elapsed();
            assert!(taken < DELAY_MAX, "another client waited {taken:?}");
            served += 1;
        }
        attacking.join()
    });
    attacked.expect("the attack goes through");
    let grown = resident().saturating_sub(memory);
    assert!(grown < MEMORY_MAX, "the attack took {grown} bytes");
    attacker.peer.shut_down();
    let errors = reading.join().expect("the reader");
    let seen = server.log().iter().filter(|(_, request)| request.path() != "/other").count();
    assert!(seen <= SEEN_MAX, "the server saw {seen} requests of the attack");
    (rig.http2_counts(1), errors)
}

/// Sends the same again and again until the other side has had enough.
fn repeat(attacker: &mut Frames, bytes: &[u8], times: usize) {
    for _ in 0..times {
        if !attacker.peer.try_send(bytes) {
            return;
        }
    }
}

/// The process's memory, in bytes.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("the process's memory");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("resident memory");
    let kilobytes = line.split_whitespace().nth(1).expect("a number");
    kilobytes.parse::<usize>().expect("a number") * 1024
}

/// Stream identifiers that a client may use.
fn streams() -> impl Iterator<Item = u32> {
    (0..).map(|number| 2 * number + 1)
}

#[test]
fn batched_rapid_reset_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, errors) = check(|attacker| {
        for stream in streams().take(20_000) {
            let mut pair = encode_get_request(stream, "/attack");
            pair.extend(rst_stream_frame(stream, CANCEL));
            if !attacker.peer.try_send(pair) {
                return;
            }
        }
    });
    assert_eq!(counts.stream_floods + counts.protocol_errors, 1, "{counts:?}");
    assert!(errors.is_empty() || errors == [ENHANCE_YOUR_CALM], "{errors:?}");
}

#[test]
fn paced_rapid_reset_closes_connection() {
    // A ping's answer shows that the stream was begun before it is reset.
    let server = Server::start();
    let rig = Rig::new(server.address);
    let mut attacker = Frames::connect(rig.address);
    let mut reset = 0;
    for stream in streams().take(5_000) {
        attacker.peer.try_send(encode_get_request(stream, "/attack"));
        attacker.peer.try_send(encode_frame(PING, 0, 0, &[0; 8]));
        if attacker.until(PING).is_none() {
            break;
        }
        attacker.peer.try_send(rst_stream_frame(stream, CANCEL));
        reset += 1;
    }
    assert!(reset <= SEEN_MAX, "{reset} streams were begun");
    let counts = rig.http2_counts(0);
    assert_eq!(counts.stream_floods, 1, "{counts:?}");
}

#[test]
fn made_you_reset_by_zero_window_update_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    // CVE-2025-8671: the client makes the server reset streams that it has begun to serve.
    let (counts, errors) = check(|attacker| {
        for stream in streams().take(20_000) {
            let mut pair = encode_get_request(stream, "/attack");
            pair.extend(window_update_frame(stream, 0));
            if !attacker.peer.try_send(pair) {
                return;
            }
        }
    });
    assert_eq!(counts.stream_floods + counts.protocol_errors, 1, "{counts:?}");
    assert!(errors.len() <= 1, "{errors:?}");
}

#[test]
fn made_you_reset_by_window_overflow_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, _) = check(|attacker| {
        for stream in streams().take(20_000) {
            let mut pair = encode_get_request(stream, "/attack");
            pair.extend(window_update_frame(stream, 0x7fff_ffff));
            if !attacker.peer.try_send(pair) {
                return;
            }
        }
    });
    assert_eq!(counts.stream_floods + counts.protocol_errors, 1, "{counts:?}");
}

#[test]
fn malformed_request_flood_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, _) = check(|attacker| {
        for stream in streams().take(20_000) {
            let head = encode_get_block("/attack", &[(b"x", b" padded")]);
            let head = encode_frame(HEADERS, END_STREAM | END_HEADERS, stream, &head);
            if !attacker.peer.try_send(head) {
                return;
            }
        }
    });
    assert_eq!(counts.stream_floods + counts.protocol_errors, 1, "{counts:?}");
    assert!(counts.malformed_requests < 1_500, "{counts:?}");
}

#[test]
fn empty_continuation_flood_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, _) = check(|attacker| {
        attacker.send(encode_frame(HEADERS, END_STREAM, 1, &encode_get_block("/attack", &[])));
        repeat(attacker, &encode_frame(CONTINUATION, 0, 1, b""), 200_000);
    });
    assert_eq!(counts.protocol_errors, 1, "{counts:?}");
}

#[test]
fn large_continuation_flood_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, _) = check(|attacker| {
        attacker.send(encode_frame(HEADERS, END_STREAM, 1, &encode_get_block("/attack", &[])));
        let piece =
            crate::support::raw_http2_client::encode_header_block(&[(b"x-large", &[b'x'; 16_000])]);
        repeat(attacker, &encode_frame(CONTINUATION, 0, 1, &piece), 20_000);
    });
    assert_eq!(counts.protocol_errors, 1, "{counts:?}");
}

/// Frames that carry nothing.
fn check_frames(frame: &[u8]) {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, errors) = check(|attacker| {
        // Many at once, so that the attack is not slowed down by sending.
        repeat(attacker, &frame.repeat(1_000), 500);
    });
    assert_eq!(counts.frame_floods + counts.protocol_errors, 1, "{counts:?}");
    assert!(errors.is_empty() || errors == [ENHANCE_YOUR_CALM], "{errors:?}");
}

#[test]
fn settings_flood_closes_connection() {
    check_frames(&settings_frame(&[(0x4, 65_535)]));
}

#[test]
fn empty_settings_flood_closes_connection() {
    check_frames(&settings_frame(&[]));
}

#[test]
fn ping_flood_closes_connection() {
    check_frames(&encode_frame(PING, 0, 0, &[7; 8]));
}

#[test]
fn priority_flood_closes_connection() {
    check_frames(&encode_frame(PRIORITY, 0, 1, &[0, 0, 0, 3, 7]));
}

#[test]
fn window_update_flood_closes_connection() {
    check_frames(&window_update_frame(0, 1));
}

#[test]
fn unknown_frame_flood_closes_connection() {
    check_frames(&encode_frame(0xfa, 0, 0, b""));
}

#[test]
fn empty_data_flood_closes_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, errors) = check(|attacker| {
        attacker.send(encode_post_headers(1, "/attack", &[]));
        repeat(attacker, &encode_frame(DATA, 0, 1, b"").repeat(1_000), 500);
    });
    assert_eq!(counts.frame_floods + counts.protocol_errors, 1, "{counts:?}");
    assert!(errors.is_empty() || errors == [ENHANCE_YOUR_CALM], "{errors:?}");
}

#[test]
fn unread_ping_acks_use_bounded_memory() {
    if has_passed_in_own_process() {
        return;
    }
    // The attacker reads no answer: what waits to be written must not grow.
    let server = Answering::with_paths();
    let rig = Rig::new(server.address);
    let memory = resident();
    let mut attacker = Frames::connect(rig.address);
    let ping = encode_frame(PING, 0, 0, &[7; 8]).repeat(1_000);
    attacker.peer.repeat_until_blocked(&ping, 1);
    repeat(&mut attacker, &ping, 500);
    assert!(resident().saturating_sub(memory) < MEMORY_MAX);
    let mut other = rig.client_sending(get("/other"));
    assert_eq!(other.answer().text(), "/other");
}

/// A header block that puts one long value into the table and refers to it again and again.
fn bomb(references: usize) -> Vec<u8> {
    let mut head = encode_get_block("/attack", &[]);
    // A literal with incremental indexing: the table has room for one of that size.
    head.extend([0x40, 1, b'x', 127]);
    let length = 4_000 - 127;
    head.extend([(length % 128) as u8 | 128, (length / 128) as u8]);
    head.extend([b'y'; 4_000]);
    // Entry 62 is the newest.
    head.extend(std::iter::repeat_n(0xbe, references));
    head
}

#[test]
fn hpack_bomb_streams_are_refused() {
    if has_passed_in_own_process() {
        return;
    }
    // Just within what a head may be: each unpacks to almost 1 MiB.
    let (counts, _) = check(|attacker| {
        for stream in streams().take(2_000) {
            let bytes = encode_frame(HEADERS, END_STREAM | END_HEADERS, stream, &bomb(250));
            if !attacker.peer.try_send(bytes) {
                return;
            }
        }
    });
    assert!(counts.refused_streams > 0 || counts.stream_floods == 1, "{counts:?}");
}

#[test]
fn hpack_bombs_of_small_headers_close_connection() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, _) = check(|attacker| {
        for stream in streams().take(2_000) {
            let mut head = encode_get_block("/attack", &[]);
            head.extend([0x40, 1, b'x', 0]);
            head.extend(std::iter::repeat_n(0xbe, 12_000));
            let bytes = encode_frame(HEADERS, END_STREAM | END_HEADERS, stream, &head);
            if !attacker.peer.try_send(bytes) {
                return;
            }
        }
    });
    assert_eq!(counts.stream_floods, 1, "{counts:?}");
}

#[test]
fn huge_hpack_bomb_is_a_protocol_error() {
    if has_passed_in_own_process() {
        return;
    }
    let (counts, _) = check(|attacker| {
        let bytes = encode_frame(HEADERS, END_STREAM | END_HEADERS, 1, &bomb(10_000));
        attacker.peer.try_send(bytes);
    });
    assert_eq!(counts.protocol_errors, 1, "{counts:?}");
}

#[test]
fn stalled_readers_use_bounded_memory() {
    if has_passed_in_own_process() {
        return;
    }
    // Every stream asks for a large response and takes nothing of it, by its own window or by not
    // reading at all.
    const LENGTH: usize = 256 << 10;
    let body = ok(&"x".repeat(LENGTH));
    let server = Answering::start(move |request| match request.path() {
        "/other" => ok("other"),
        _ => body.clone(),
    });
    let rig = Rig::new(server.address);
    // The log of the server grows too, but not by much.
    let memory = resident();
    let mut windowed = Frames::connect_with(rig.address, &[(0x4, 0)]);
    for stream in streams().take(250) {
        windowed.send(encode_get_request(stream, "/attack"));
    }
    let mut silent = Frames::connect_with(rig.address, &[(0x4, 0x7fff_ffff)]);
    silent.send(window_update_frame(0, 0x7fff_0000));
    for stream in streams().take(250) {
        silent.send(encode_get_request(stream, "/attack"));
    }
    let mut other = rig.client();
    for _ in 0..100 {
        let started = Instant::now();
        other.send(get("/other"));
        assert_eq!(other.answer().text(), "other");
        assert!(started.elapsed() < DELAY_MAX);
    }
    // The server has its answers in memory once for each connection.
    let grown = resident().saturating_sub(memory).saturating_sub(500 * LENGTH);
    assert!(grown < MEMORY_MAX, "stalled readers took {grown} bytes");
    // More streams than that are refused.
    windowed.send(encode_get_request(999, "/attack"));
    assert_eq!(windowed.streamed(999).reset, Some(0x7));
    assert!(server.log().len() <= SEEN_MAX);
}
