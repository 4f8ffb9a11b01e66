//! hot path: the request encoder for the uwsgi protocol. The body follows unframed, and the
//! response is HTTP.

use bytes::BytesMut;

use crate::cgi::CgiVariableWriter;

/// Writes the request packet with its variables.
pub struct UwsgiPacketWriter<'a> {
    out: &'a mut BytesMut,
    /// Offset of the packet.
    packet_offset: usize,
}

/// The packet header: modifier1, data size and modifier2.
const EMPTY_PACKET_HEADER: [u8; 4] = [0; 4];

impl<'a> UwsgiPacketWriter<'a> {
    /// Begins a request.
    pub fn begin(out: &'a mut BytesMut) -> Self {
        let packet_offset = out.len();
        out.extend_from_slice(&EMPTY_PACKET_HEADER);
        Self { out, packet_offset }
    }

    /// Finishes the packet. Returns `false` if the variables exceed the maximum packet size; it
    /// must not be sent then.
    #[must_use]
    pub fn finish(self) -> bool {
        let length = self.out.len() - self.packet_offset - EMPTY_PACKET_HEADER.len();
        let Ok(length) = u16::try_from(length) else { return false };
        self.out[self.packet_offset + 1..self.packet_offset + 3]
            .copy_from_slice(&length.to_le_bytes());
        true
    }

    /// A string that overflows this length also makes the packet too large.
    fn put_length(&mut self, length: usize) {
        self.out.extend_from_slice(&(length as u16).to_le_bytes());
    }
}

impl CgiVariableWriter for UwsgiPacketWriter<'_> {
    fn output_buffer(&mut self) -> &mut BytesMut {
        self.out
    }

    fn begin_name(&mut self, name_length: usize, _value_length: usize) {
        self.put_length(name_length);
    }

    fn begin_value(&mut self, value_length: usize) {
        self.put_length(value_length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_length_prefixed() {
        let mut out = BytesMut::from("x");
        let mut packet = UwsgiPacketWriter::begin(&mut out);
        packet.put("A", b"");
        packet.put_field("user-agent", b"curl");
        assert!(packet.finish());
        assert_eq!(&out[..], b"x\0\x1c\0\0\x01\0A\0\0\x0f\0HTTP_USER_AGENT\x04\0curl");
    }

    #[test]
    fn packet_size_is_limited_to_64_kib() {
        let fits = |length: usize| {
            let mut out = BytesMut::new();
            let mut packet = UwsgiPacketWriter::begin(&mut out);
            packet.put("A", &vec![b'x'; length]);
            packet.finish()
        };
        assert!(fits(65_530));
        assert!(!fits(65_531));
        assert!(!fits(65_536 * 2));
    }
}
