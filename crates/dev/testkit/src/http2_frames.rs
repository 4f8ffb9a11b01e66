//! Raw HTTP/2 frames, so that tests can send what no client library would.

pub const DATA: u8 = 0x0;
pub const HEADERS: u8 = 0x1;
pub const PRIORITY: u8 = 0x2;
pub const RST_STREAM: u8 = 0x3;
pub const SETTINGS: u8 = 0x4;
pub const PING: u8 = 0x6;
pub const GOAWAY: u8 = 0x7;
pub const WINDOW_UPDATE: u8 = 0x8;
pub const CONTINUATION: u8 = 0x9;

pub const END_STREAM: u8 = 0x1;
pub const ACK: u8 = 0x1;
pub const END_HEADERS: u8 = 0x4;

/// CANCEL (RFC 9113, 7).
pub const CANCEL: u32 = 0x8;

/// SETTINGS_INITIAL_WINDOW_SIZE (RFC 9113, 6.5.2).
pub const INITIAL_WINDOW_SIZE: u16 = 0x4;
pub const WINDOW_MAX: u32 = 0x7fff_ffff;
/// The initial size of every flow-control window.
pub const WINDOW_DEFAULT: u32 = 65_535;

/// A received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http2Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream_id: u32,
    pub payload: Vec<u8>,
}

impl Http2Frame {
    /// Returns the error code of a RST_STREAM or GOAWAY.
    pub fn error_code(&self) -> Option<u32> {
        let at = match self.kind {
            RST_STREAM => 0,
            GOAWAY => 4,
            _ => return None,
        };
        Some(u32::from_be_bytes(self.payload.get(at..at + 4)?.try_into().ok()?))
    }

    /// Returns `true` if the frame ends its stream.
    pub fn ends_stream(&self) -> bool {
        self.kind == RST_STREAM
            || (matches!(self.kind, DATA | HEADERS) && self.flags & END_STREAM != 0)
    }

    /// Returns the ACK that a PING or SETTINGS frame requires.
    pub fn ack_frame(&self) -> Option<Vec<u8>> {
        match self.kind {
            PING if self.flags & ACK == 0 => Some(encode_frame(PING, ACK, 0, &self.payload)),
            SETTINGS if self.flags & ACK == 0 => Some(encode_frame(SETTINGS, ACK, 0, b"")),
            _ => None,
        }
    }
}

/// An incremental frame parser.
#[derive(Default)]
pub struct Http2FrameReader(Vec<u8>);

impl Http2FrameReader {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Returns the next complete frame.
    pub fn next_frame(&mut self) -> Option<Http2Frame> {
        let [high, middle, low, kind, flags, stream @ ..] = *self.0.first_chunk::<9>()?;
        let end = 9 + usize::from(high) * 65_536 + usize::from(middle) * 256 + usize::from(low);
        let payload = self.0.get(9..end)?.to_vec();
        self.0.drain(..end);
        Some(Http2Frame {
            kind,
            flags,
            stream_id: u32::from_be_bytes(stream) & WINDOW_MAX,
            payload,
        })
    }
}

/// Encodes a frame.
pub fn encode_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = encode_frame_header(payload.len(), kind, flags, stream);
    bytes.extend_from_slice(payload);
    bytes
}

/// Encodes a frame header.
pub fn encode_frame_header(length: usize, kind: u8, flags: u8, stream: u32) -> Vec<u8> {
    let length = u32::try_from(length).expect("shorter than 16 MiB").to_be_bytes();
    let mut bytes = length[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes
}

/// Returns the client connection preface, with settings that disable the HPACK dynamic table.
pub fn client_preface(settings: &[(u16, u32)]) -> Vec<u8> {
    let header_table_size = (0x1, 0);
    let all: Vec<_> = std::iter::once(header_table_size).chain(settings.iter().copied()).collect();
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &*settings_frame(&all)].concat()
}

/// Encodes a SETTINGS frame.
pub fn settings_frame(settings: &[(u16, u32)]) -> Vec<u8> {
    let pair = |(id, value): &(u16, u32)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat();
    let payload: Vec<u8> = settings.iter().flat_map(pair).collect();
    encode_frame(SETTINGS, 0, 0, &payload)
}

pub fn window_update_frame(stream: u32, increment: u32) -> Vec<u8> {
    encode_frame(WINDOW_UPDATE, 0, stream, &increment.to_be_bytes())
}

pub fn rst_stream_frame(stream: u32, error: u32) -> Vec<u8> {
    encode_frame(RST_STREAM, 0, stream, &error.to_be_bytes())
}

/// Encodes a complete GET request.
pub fn encode_get_request(stream: u32, path: &str) -> Vec<u8> {
    encode_frame(HEADERS, END_STREAM | END_HEADERS, stream, &encode_get_block(path, &[]))
}

/// Encodes the HEADERS frame of a POST with a body.
pub fn encode_post_headers(stream: u32, path: &str, extra_headers: &[(&[u8], &[u8])]) -> Vec<u8> {
    encode_frame(HEADERS, END_HEADERS, stream, &encode_request_block("POST", path, extra_headers))
}

/// Encodes the header block of a GET, with extra headers.
pub fn encode_get_block(path: &str, extra_headers: &[(&[u8], &[u8])]) -> Vec<u8> {
    encode_request_block("GET", path, extra_headers)
}

/// Encodes the header block of a request to `example.org`, with extra headers.
pub fn encode_request_block(method: &str, path: &str, extra_headers: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut fields: Vec<(&[u8], &[u8])> = vec![
        (b":method", method.as_bytes()),
        (b":scheme", b"http"),
        (b":authority", b"example.org"),
        (b":path", path.as_bytes()),
    ];
    fields.extend(extra_headers);
    encode_header_block(&fields)
}

/// Encodes a header block verbatim, as literals without indexing (RFC 7541, 6.2.2).
pub fn encode_header_block(headers: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, value) in headers {
        bytes.push(0);
        put_string(&mut bytes, name);
        put_string(&mut bytes, value);
    }
    bytes
}

/// Writes a string and its length (RFC 7541, 5.1 and 5.2).
pub fn put_string(bytes: &mut Vec<u8>, text: &[u8]) {
    let mut rest = text.len();
    if rest < 127 {
        bytes.push(rest as u8);
    } else {
        bytes.push(127);
        rest -= 127;
        while rest >= 128 {
            bytes.push((rest % 128) as u8 | 128);
            rest /= 128;
        }
        bytes.push(rest as u8);
    }
    bytes.extend_from_slice(text);
}

/// Returns the status at the start of a response header block, or `None` for trailers. The block
/// may refer only to the static table (RFC 7541, appendix A).
pub fn decode_status(mut block: &[u8]) -> Option<u16> {
    // Skip dynamic table size updates.
    while let [0x20..=0x3f, rest @ ..] = block {
        block = rest;
    }
    match block {
        [entry @ 0x88..=0x8e, ..] => {
            Some([200, 204, 206, 304, 400, 404, 500][usize::from(entry - 0x88)])
        }
        // A literal whose name refers to one of these entries.
        [0x08..=0x0e | 0x18..=0x1e | 0x48..=0x4e, length, text @ ..] => {
            let text = text.get(..usize::from(length & 0x7f))?;
            if length & 0x80 == 0 {
                return std::str::from_utf8(text).ok()?.parse().ok();
            }
            Some(decode_huffman_digits(text))
        }
        _ => None,
    }
}

/// Decodes three Huffman-coded digits (RFC 7541, appendix B): 0 to 2 have five bits, the others
/// six.
fn decode_huffman_digits(code: &[u8]) -> u16 {
    let bits = code.iter().fold(0_u32, |bits, byte| bits << 8 | u32::from(*byte));
    let mut left = 8 * code.len() as u32;
    let mut take = |count: u32| {
        left = left.saturating_sub(count);
        bits >> left & ((1 << count) - 1)
    };
    let mut number = 0;
    for _ in 0..3 {
        let digit = take(5);
        let digit = if digit < 3 { digit } else { (digit << 1 | take(1)).wrapping_sub(22) };
        number = number * 10 + digit.min(9) as u16;
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_reassembled_from_partial_reads() {
        let bytes =
            [encode_get_request(1, "/"), rst_stream_frame(3, CANCEL), window_update_frame(0, 5)]
                .concat();
        for piece in [1, 5, 9, 1000] {
            let mut reader = Http2FrameReader::default();
            let mut found = Vec::new();
            for part in bytes.chunks(piece) {
                reader.push(part);
                found.extend(std::iter::from_fn(|| reader.next_frame()));
            }
            let kinds: Vec<_> = found.iter().map(|frame| (frame.kind, frame.stream_id)).collect();
            assert_eq!(kinds, [(HEADERS, 1), (RST_STREAM, 3), (WINDOW_UPDATE, 0)]);
            assert_eq!(found[1].error_code(), Some(CANCEL));
            assert!(found[0].ends_stream() && !found[2].ends_stream());
        }
    }

    #[test]
    fn status_is_decoded_from_indexed_literal_and_huffman_hpack() {
        let check =
            |block: &[u8], expected| assert_eq!(decode_status(block), expected, "{block:x?}");
        check(&[0x88, 0x5f], Some(200));
        check(&[0x20, 0x8e], Some(500));
        check(&[0x08, 3, b'5', b'0', b'3'], Some(503));
        // 302 and 504, as `h2` writes them.
        check(&[0x48, 0x82, 0x64, 0x02], Some(302));
        check(&[0x48, 0x83, 0x6c, 0x0d, 0x7f], Some(504));
        check(b"", None);
    }

    #[test]
    fn long_hpack_string_gets_a_multibyte_length() {
        let mut bytes = Vec::new();
        put_string(&mut bytes, &b"x".repeat(127 + 300));
        assert_eq!(bytes[..4], [127, 172, 2, b'x']);
    }
}
