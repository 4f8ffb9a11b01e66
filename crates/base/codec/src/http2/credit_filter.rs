//! hot path
//!
//! Takes over the receive windows of a client's streams, between the `h2` crate and its socket.
//!
//! `h2` has one window size for all streams, so one fast reader would raise what each slow one
//! buffers. It is therefore given a window that never limits. This filter announces a small one
//! instead, drops the crate's WINDOW_UPDATE frames for streams, and sends its own. It can go once
//! `h2` can size the window of one stream.
//!
//! `h2` also closes a connection at its 101st DATA frame without data, however long it has worked.
//! Servers send those as padding or to flush, so the filter gives them a type that `h2` ignores.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::frame::{
    ACK, DATA, END_STREAM, FrameHead, HEAD_LENGTH, HEADERS, Http2ErrorCode, PADDED, RST_STREAM,
    SETTINGS, WINDOW_UPDATE, put_window_update,
};

/// Follows the frame headers of one connection in both directions.
pub struct Http2CreditFilter {
    initial_window: u32,
    /// The filter's own frames, which must be written before any further bytes of the client.
    pub output: BytesMut,
    /// Outgoing bytes that are inspected, but not yet written.
    passed_bytes: usize,
    last_opened_stream: u32,
    /// The streams on which the server may send, in order.
    streams: VecDeque<StreamCredit>,
    /// Streams and their increments, not yet in `output`.
    grants: Vec<(u32, u32)>,
    /// Incoming bytes from the start of a frame that a read has split.
    held_input: BytesMut,
    /// Inspected bytes, which the client must get before any further bytes of the server.
    pub input: BytesMut,
    /// The rest of the incoming frame.
    skipped_bytes: usize,
    has_server_replied: bool,
    /// Counts small DATA frames that do not end their stream, until the caller resets it.
    pub small_frame_count: usize,
}

/// What to do with the next outgoing bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http2FilterVerdict {
    /// Write at most this many, and call [`Http2CreditFilter::record_written`].
    Pass(usize),
    /// Skip this many.
    Drop(usize),
}

struct StreamCredit {
    id: u32,
    bytes: u32,
}

impl Http2CreditFilter {
    pub fn new(initial_window: u32) -> Self {
        Self {
            initial_window,
            output: BytesMut::new(),
            passed_bytes: PREFACE_LENGTH,
            last_opened_stream: 0,
            streams: VecDeque::new(),
            grants: Vec::new(),
            held_input: BytesMut::new(),
            input: BytesMut::new(),
            skipped_bytes: 0,
            has_server_replied: false,
            small_frame_count: 0,
        }
    }

    /// Lets the server send `bytes` more on a stream, which need not be open yet.
    pub fn grant(&mut self, stream: u32, bytes: u32) {
        match self.grants.iter_mut().find(|(id, _)| *id == stream) {
            Some((_, sum)) => *sum += bytes,
            None => self.grants.push((stream, bytes)),
        }
    }

    pub fn has_grants(&self) -> bool {
        !self.grants.is_empty()
    }

    /// Returns `true` once a frame has arrived that needs a whole round trip. The server's own
    /// SETTINGS do not: they may come with the TLS handshake.
    pub fn has_server_replied(&self) -> bool {
        self.has_server_replied
    }

    /// Moves the grants to the output. The client must not be inside a frame or a header block.
    pub fn flush_grants(&mut self) {
        debug_assert_eq!(self.passed_bytes, 0, "a frame is partly written");
        // Credit for an idle stream is an error, and for a closed one it can be (RFC 9113, 5.1).
        self.grants.retain(|&(id, bytes)| {
            if let Ok(index) = self.streams.binary_search_by_key(&id, |stream| stream.id) {
                self.streams[index].bytes += bytes;
                put_window_update(&mut self.output, id, bytes);
            } else if id == CONNECTION {
                put_window_update(&mut self.output, id, bytes);
            }
            id > self.last_opened_stream
        });
    }

    /// Inspects the client's unwritten bytes. They may end early only in the payload of DATA.
    pub fn handle_outgoing(&mut self, bytes: &[u8]) -> Http2FilterVerdict {
        while let Some(head) = bytes.get(self.passed_bytes..).and_then(FrameHead::parse) {
            let length = HEAD_LENGTH + head.length;
            let is_settings = head.kind == SETTINGS && !head.has_flag(ACK);
            if is_settings || head.kind == WINDOW_UPDATE && head.stream != 0 {
                if self.passed_bytes > 0 || bytes.len() < length {
                    break;
                }
                if is_settings {
                    self.replace_settings(head, &bytes[HEAD_LENGTH..length]);
                }
                return Http2FilterVerdict::Drop(length);
            }
            if head.kind == HEADERS && head.stream > self.last_opened_stream {
                self.last_opened_stream = head.stream;
                let bytes = self.initial_window + TOLERATED_EXCESS_BYTES;
                self.streams.push_back(StreamCredit { id: head.stream, bytes });
            } else if head.kind == RST_STREAM
                && let Some(index) = self.find(head.stream)
            {
                self.streams.remove(index);
            }
            self.passed_bytes += length;
        }
        Http2FilterVerdict::Pass(self.passed_bytes)
    }

    pub fn record_written(&mut self, count: usize) {
        self.passed_bytes -= count;
    }

    /// Inspects the server's bytes, and returns how many the client may read at once. The others
    /// appear in `input`. The client validates the frames.
    ///
    /// # Errors
    /// If the server ignores the window of a stream.
    pub fn handle_incoming(&mut self, bytes: &mut [u8]) -> Result<usize, Http2ErrorCode> {
        if self.held_input.is_empty() {
            let count = self.inspect_incoming(bytes)?;
            self.held_input.extend_from_slice(&bytes[count..]);
            return Ok(count);
        }
        let mut joined = std::mem::take(&mut self.held_input);
        joined.extend_from_slice(bytes);
        let count = self.handle_incoming(&mut joined)?;
        joined.truncate(count);
        self.input = joined;
        Ok(0)
    }

    /// Returns the length up to the first frame whose header or pad length is incomplete.
    fn inspect_incoming(&mut self, bytes: &mut [u8]) -> Result<usize, Http2ErrorCode> {
        let mut start = std::mem::take(&mut self.skipped_bytes);
        while start < bytes.len() {
            let frame = &mut bytes[start..];
            let Some(head) = FrameHead::parse(frame) else { return Ok(start) };
            let mut padding = 0;
            if head.kind == DATA && head.has_flag(PADDED) && head.length > 0 {
                let Some(pad_length) = frame.get(HEAD_LENGTH) else { return Ok(start) };
                padding = 1 + usize::from(*pad_length);
            }
            self.record_incoming(head, padding)?;
            let is_empty =
                head.kind == DATA && head.length == padding && !head.has_flag(END_STREAM);
            if is_empty && (1..=self.last_opened_stream).contains(&head.stream) {
                frame[KIND_OFFSET] = IGNORED;
                self.refund_padding(CONNECTION, padding);
            }
            start += HEAD_LENGTH + head.length;
        }
        self.skipped_bytes = start - bytes.len();
        Ok(bytes.len())
    }

    fn record_incoming(&mut self, head: FrameHead, padding: usize) -> Result<(), Http2ErrorCode> {
        self.has_server_replied |= head.stream != 0 || head.kind == SETTINGS && head.has_flag(ACK);
        let Some(index) = self.find(head.stream) else { return Ok(()) };
        if head.kind == RST_STREAM
            || matches!(head.kind, DATA | HEADERS) && head.has_flag(END_STREAM)
        {
            self.streams.remove(index);
        } else if head.kind == DATA {
            self.small_frame_count += usize::from(head.length <= SMALL_FRAME_BYTES_MAX + padding);
            let credit = &mut self.streams[index].bytes;
            *credit =
                credit.checked_sub(head.length as u32).ok_or(Http2ErrorCode::FlowControlError)?;
            self.refund_padding(head.stream, padding);
        }
        Ok(())
    }

    /// Padding takes credit, and no reader consumes it.
    fn refund_padding(&mut self, stream: u32, padding: usize) {
        if padding > 0 {
            self.grant(stream, padding as u32);
        }
    }

    fn find(&self, id: u32) -> Option<usize> {
        self.streams.binary_search_by_key(&id, |stream| stream.id).ok()
    }

    fn replace_settings(&mut self, head: FrameHead, payload: &[u8]) {
        head.put(&mut self.output);
        for setting in payload.chunks(6) {
            if setting.starts_with(&INITIAL_WINDOW_SIZE) {
                self.output.extend_from_slice(&INITIAL_WINDOW_SIZE);
                self.output.extend_from_slice(&self.initial_window.to_be_bytes());
            } else {
                self.output.extend_from_slice(setting);
            }
        }
    }
}

/// Up to this size, `h2` holds more for a frame than its payload.
const SMALL_FRAME_BYTES_MAX: usize = 256;
/// A frame type without a meaning (RFC 9113, 5.5).
const IGNORED: u8 = 0xff;
/// The position of the type in a frame header.
const KIND_OFFSET: usize = 3;
/// The stream ID of the whole connection.
const CONNECTION: u32 = 0;
const PREFACE_LENGTH: usize = 24;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
/// Simple servers send a response without counting. That works up to this size.
const TOLERATED_EXCESS_BYTES: u32 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        [&FrameHead { length: payload.len(), kind, flags, stream }.to_bytes(), payload].concat()
    }

    fn update(stream: u32, bytes: u32) -> Vec<u8> {
        frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
    }

    /// Returns what reaches a socket that takes `step` bytes at a time.
    fn send(filter: &mut Http2CreditFilter, mut bytes: &[u8], step: usize) -> Vec<u8> {
        let mut written = Vec::new();
        while !bytes.is_empty() {
            written.extend(filter.output.split());
            match filter.handle_outgoing(bytes) {
                Http2FilterVerdict::Drop(count) => bytes = &bytes[count..],
                Http2FilterVerdict::Pass(count) => {
                    written.extend(bytes.split_off(..count.min(step)).expect("whole frames"));
                    filter.record_written(count.min(step));
                }
            }
        }
        filter.flush_grants();
        written.extend(filter.output.split());
        written
    }

    fn with_streams(ids: &[u32]) -> Http2CreditFilter {
        let mut filter = Http2CreditFilter::new(100);
        send(&mut filter, &[0; PREFACE_LENGTH], 99);
        ids.iter().for_each(|id| drop(send(&mut filter, &frame(HEADERS, 0, *id, b"x"), 99)));
        filter
    }

    #[test]
    fn filter_replaces_initial_window_and_stream_window_updates_but_no_other_frames() {
        let settings = |window| frame(SETTINGS, 0, 0, &[0, 2, 0, 0, 0, 0, 0, 4, 0, 0, 0, window]);
        let others =
            [update(0, 5), frame(HEADERS, 0, 1, b"x"), frame(DATA, 0, 1, &update(1, 5))].concat();
        for step in 1..60 {
            let mut filter = with_streams(&[]);
            filter.grant(1, 7);
            assert_eq!(send(&mut filter, &settings(255), step), settings(100));
            let sent = send(&mut filter, &[&others[..], &update(1, 9), &others].concat(), step);
            assert_eq!(sent, [&others[..], &others, &update(1, 7)].concat());
        }
    }

    #[test]
    fn empty_frames_are_hidden_and_padding_is_refunded_but_closed_streams_get_no_credit() {
        let incoming = [
            frame(DATA, PADDED, 1, &[2, b'x', 0, 0]),
            frame(DATA, END_STREAM, 3, b""),
            frame(HEADERS, END_STREAM | PADDED, 5, &[0, b'x']),
            frame(RST_STREAM, 0, 7, &[0; 4]),
            frame(DATA, PADDED, 1, &[0]),
        ];
        let reset = frame(RST_STREAM, 0, 9, &[0; 4]);
        for step in 1..60 {
            let mut filter = with_streams(&[1, 3, 5, 7, 9]);
            let mut received = Vec::new();
            for read in incoming.concat().chunks_mut(step) {
                let count = filter.handle_incoming(read).expect("valid frames");
                received.extend_from_slice(&read[..count]);
                received.extend(filter.input.split());
            }
            assert_eq!(
                received,
                [incoming[..4].concat(), frame(IGNORED, PADDED, 1, &[0])].concat()
            );
            [3, 5, 7, 9].into_iter().for_each(|id| filter.grant(id, 10));
            assert_eq!(
                send(&mut filter, &reset, step),
                [&reset[..], &update(1, 4), &update(0, 1)].concat()
            );
            assert_eq!((filter.streams.len(), filter.grants.len()), (1, 0));
        }
    }

    #[test]
    fn hidden_frame_keeps_its_reserved_bit() {
        let stream = 1 << 31 | 1;
        let mut empty = frame(DATA, 0, stream, b"");
        with_streams(&[1]).handle_incoming(&mut empty).expect("a valid frame");
        assert_eq!(empty, frame(IGNORED, 0, stream, b""));
    }

    #[test]
    fn acknowledged_settings_count_as_a_reply_but_the_servers_own_do_not() {
        let mut filter = with_streams(&[]);
        let mut preface = [frame(SETTINGS, 0, 0, &[]), update(0, 5)].concat();
        filter.handle_incoming(&mut preface).expect("valid frames");
        assert!(!filter.has_server_replied());
        filter.handle_incoming(&mut frame(SETTINGS, ACK, 0, &[])).expect("a valid frame");
        assert!(filter.has_server_replied());
    }

    #[test]
    fn upstream_data_far_beyond_flow_control_window_is_an_error() {
        let mut filter = with_streams(&[1]);
        let mut data = frame(DATA, 0, 1, &[0; 16 << 10]);
        assert_eq!((0..99).take_while(|_| filter.handle_incoming(&mut data).is_ok()).count(), 64);
    }
}
