//! hot path: the HTTP/3 frame encoder.

use bytes::BytesMut;
use header_list::HeaderList;
use http::StatusCode;

use super::control::ENABLE_CONNECT_PROTOCOL;
use super::frame::{DATA, GOAWAY, HEADERS, SETTINGS};
use super::{qpack, varint};

/// The limits advertised to a client. Other settings keep their defaults: no dynamic table and no
/// blocked streams.
#[derive(Clone, Copy, Debug)]
pub struct Http3AdvertisedSettings {
    /// Maximum field section size (RFC 9114, 4.2.2).
    pub head_bytes_max: usize,
}

/// Writes the start of the server's control stream.
pub fn put_control_stream(out: &mut BytesMut, settings: Http3AdvertisedSettings) {
    let mut payload = BytesMut::new();
    for (setting, value) in [
        (MAX_FIELD_SECTION_SIZE, (settings.head_bytes_max as u64).min(u32::MAX.into())),
        (ENABLE_CONNECT_PROTOCOL, 1),
    ] {
        varint::encode(&mut payload, setting);
        varint::encode(&mut payload, value);
    }
    varint::encode(out, CONTROL_STREAM);
    put_frame_head(out, SETTINGS, payload.len());
    out.extend_from_slice(&payload);
}

/// Writes a GOAWAY: requests on stream `next` or later are not processed (RFC 9114, 5.2).
pub fn put_goaway(out: &mut BytesMut, next: u64) {
    let mut payload = BytesMut::new();
    varint::encode(&mut payload, next);
    put_frame_head(out, GOAWAY, payload.len());
    out.extend_from_slice(&payload);
}

/// Writes a final or interim response head.
pub fn put_head(out: &mut BytesMut, status: StatusCode, headers: &HeaderList) {
    put_fields(out, Some(status), headers);
}

/// Writes response trailers.
pub fn put_trailers(out: &mut BytesMut, trailers: &HeaderList) {
    put_fields(out, None, trailers);
}

/// Writes a DATA frame header.
pub fn put_data_head(out: &mut BytesMut, length: usize) {
    put_frame_head(out, DATA, length);
}

fn put_fields(out: &mut BytesMut, status: Option<StatusCode>, headers: &HeaderList) {
    // Reserve two bytes for the length, which is enough for nearly all heads.
    out.extend_from_slice(&[HEADERS as u8, 0, 0]);
    let start = out.len();
    qpack::encode(status, headers, out);
    let length = out.len() - start;
    if length < 1 << 14 {
        out[start - 2..start].copy_from_slice(&(length as u16 | 1 << 14).to_be_bytes());
    } else {
        let block = out.split_off(start);
        out.truncate(start - 2);
        varint::encode(out, length as u64);
        out.extend_from_slice(&block);
    }
}

fn put_frame_head(out: &mut BytesMut, kind: u64, length: usize) {
    varint::encode(out, kind);
    varint::encode(out, length as u64);
}

const CONTROL_STREAM: u64 = 0x0;
const MAX_FIELD_SECTION_SIZE: u64 = 0x6;
