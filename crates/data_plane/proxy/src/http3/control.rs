//! The HTTP/3 control streams of the client and server (RFC 9114, 6.2).

use bytes::{Buf, BytesMut};
use codec::ResponsePriority;
use codec::http3::{
    self, Http3AdvertisedSettings, Http3ControlEvent, Http3ControlReader, Http3ErrorCode,
    Http3UniStream,
};
use foldhash::{HashMap, HashMapExt};
use quinn_proto::{Dir, ReadError, StreamId, VarInt, WriteError};

use super::connection_task::Session;
use super::stream::code_to_varint;
use crate::multiplexed::flood::increment;

/// Maximum priority updates buffered for requests that have not arrived.
const EARLY_PRIORITIES_MAX: usize = 32;

/// The unidirectional streams of both sides.
pub(super) struct ControlStreams {
    reader: Http3ControlReader,
    client_streams: HashMap<StreamId, Http3UniStream>,
    local_stream: Option<StreamId>,
    /// Output blocked by flow control.
    unsent_output: BytesMut,
    early_priorities: Vec<(u64, ResponsePriority)>,
}

impl ControlStreams {
    pub(super) fn new() -> Self {
        Self {
            reader: Http3ControlReader::default(),
            client_streams: HashMap::new(),
            local_stream: None,
            unsent_output: BytesMut::new(),
            early_priorities: Vec::new(),
        }
    }

    /// Returns `true` if the client has sent SETTINGS.
    pub(super) fn has_settings(&self) -> bool {
        self.reader.has_settings()
    }

    pub(super) fn is_local(&self, id: StreamId) -> bool {
        self.local_stream == Some(id)
    }

    /// Buffers the priority of a request that has not arrived, replacing any earlier one.
    fn buffer_priority(&mut self, request: u64, priority: ResponsePriority) {
        let early = &mut self.early_priorities;
        match early.iter().position(|(stream_id, _)| *stream_id == request) {
            Some(index) => early[index].1 = priority,
            None if early.len() < EARLY_PRIORITIES_MAX => early.push((request, priority)),
            None => {}
        }
    }

    /// Takes the buffered priority of a request.
    pub(super) fn take_priority(&mut self, request: u64) -> Option<ResponsePriority> {
        let index =
            self.early_priorities.iter().position(|(stream_id, _)| *stream_id == request)?;
        Some(self.early_priorities.swap_remove(index).1)
    }
}

impl Session {
    /// Opens the control stream and sends SETTINGS.
    pub(super) fn send_settings(&self) {
        let head_bytes_max = self.settings.http.head_bytes_max;
        self.control_streams.borrow_mut().local_stream = self.transport.with_quic(|quic| {
            let local_stream = quic.streams().open(Dir::Uni)?;
            // Higher priority than all responses.
            let _ = quic.send_stream(local_stream).set_priority(i32::MAX);
            Some(local_stream)
        });
        self.send_control(|out| {
            http3::put_control_stream(out, Http3AdvertisedSettings { head_bytes_max })
        });
    }

    /// Sends GOAWAY: requests on stream `next` or later are not processed.
    pub(super) fn send_goaway(&self, next: u64) {
        self.send_control(|out| http3::put_goaway(out, next));
    }

    fn send_control(&self, encode: impl FnOnce(&mut BytesMut)) {
        encode(&mut self.control_streams.borrow_mut().unsent_output);
        self.flush_control();
        self.transport.wake();
    }

    /// Writes pending control data as far as flow control allows; responses may have used the whole
    /// window.
    pub(super) fn flush_control(&self) {
        let ControlStreams { local_stream: own, unsent_output, .. } =
            &mut *self.control_streams.borrow_mut();
        while !unsent_output.is_empty() {
            match own.map(|own| {
                self.transport.with_quic(|quic| quic.send_stream(own).write(unsent_output))
            }) {
                Some(Ok(length)) => unsent_output.advance(length),
                Some(Err(WriteError::Blocked)) => return,
                // A client must accept the server's control stream (RFC 9114, 6.2).
                Some(Err(_)) | None => {
                    return self.close_with_error(Http3ErrorCode::ClosedCriticalStream);
                }
            }
        }
    }

    /// Starts reading a client's unidirectional stream.
    pub(super) fn accept_uni_stream(&self, id: StreamId) {
        self.control_streams.borrow_mut().client_streams.insert(id, Http3UniStream::default());
        self.read_uni_stream(id);
    }

    /// Reads a client's unidirectional stream.
    pub(super) fn read_uni_stream(&self, id: StreamId) {
        let control = &mut *self.control_streams.borrow_mut();
        loop {
            let Some(stream) = control.client_streams.get_mut(&id) else { return };
            let chunk = self.transport.with_quic(|quic| {
                let mut stream = quic.recv_stream(id);
                let mut chunks = stream.read(true).map_err(|_| ReadError::Blocked)?;
                chunks.next(usize::MAX)
            });
            let mut input = match chunk {
                Ok(Some(chunk)) => chunk.bytes,
                Err(ReadError::Blocked) => return,
                Ok(None) | Err(ReadError::Reset(_)) => {
                    if let Err(code) = control.reader.handle_stream_end(stream) {
                        self.close_with_error(code);
                    }
                    control.client_streams.remove(&id);
                    return;
                }
            };
            while let Some(stream) = control.client_streams.get_mut(&id) {
                match control.reader.decode(stream, &mut input) {
                    Ok(None) => break,
                    Ok(Some(Http3ControlEvent::Idle)) => self.record_overhead_frame(),
                    Ok(Some(Http3ControlEvent::Leaving)) => self.request_shutdown(),
                    Ok(Some(Http3ControlEvent::Priority(request, priority))) => {
                        self.record_overhead_frame();
                        let Ok(number) = VarInt::from_u64(request) else { continue };
                        if self.streams.borrow().contains_key(&number.into()) {
                            self.set_priority(number.into(), priority);
                        } else if request >= self.next_request_id.get() {
                            control.buffer_priority(request, priority);
                        }
                    }
                    Ok(Some(Http3ControlEvent::Unknown)) => {
                        self.record_overhead_frame();
                        let code = code_to_varint(Http3ErrorCode::StreamCreationError);
                        let _ = self.transport.with_quic(|quic| quic.recv_stream(id).stop(code));
                        control.client_streams.remove(&id);
                    }
                    Err(code) => {
                        increment(&self.abuse_counters().protocol_errors);
                        return self.close_with_error(code);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_priority_update_wins() {
        let mut control = ControlStreams::new();
        control.buffer_priority(4, ResponsePriority::parse(b"u=1"));
        control.buffer_priority(8, ResponsePriority::parse(b"u=2"));
        control.buffer_priority(4, ResponsePriority::parse(b"u=5"));
        assert_eq!(control.take_priority(4), Some(ResponsePriority::parse(b"u=5")));
        assert_eq!(control.take_priority(4), None);
        assert_eq!(control.take_priority(8), Some(ResponsePriority::parse(b"u=2")));
    }
}
