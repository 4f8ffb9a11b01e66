//! hot path: CGI request variables for upstreams that do not speak HTTP (RFC 3875, 4.1).

use bytes::BytesMut;

/// Encodes CGI variables in a protocol's wire format.
///
/// Upstreams handle duplicate names inconsistently, so callers write each name once.
pub trait CgiVariableWriter {
    /// Returns the output buffer.
    fn output_buffer(&mut self) -> &mut BytesMut;

    /// Writes the bytes that precede a name. Both lengths are in bytes.
    fn begin_name(&mut self, name: usize, value: usize);

    /// Writes the bytes between a name and its value.
    fn begin_value(&mut self, value: usize);

    /// Writes a variable.
    fn put(&mut self, name: &str, value: &[u8]) {
        self.put_parts(name, &[value]);
    }

    /// Writes a variable whose value is the concatenation of several parts.
    fn put_parts(&mut self, name: &str, value: &[&[u8]]) {
        let length = value.iter().map(|part| part.len()).sum();
        self.begin_name(name.len(), length);
        self.output_buffer().extend_from_slice(name.as_bytes());
        self.begin_value(length);
        value.iter().for_each(|part| self.output_buffer().extend_from_slice(part));
    }

    /// Writes a variable whose value is a number.
    fn put_number(&mut self, name: &str, value: u64) {
        self.put(name, itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes a header field under its CGI name: `HTTP_` and the uppercase name, with `_` for `-`
    /// (RFC 3875, 4.1.18).
    fn put_field(&mut self, name: &str, value: &[u8]) {
        self.begin_name(HEADER_VARIABLE_PREFIX.len() + name.len(), value.len());
        self.output_buffer().extend_from_slice(HEADER_VARIABLE_PREFIX);
        self.output_buffer().extend(name.bytes().map(|byte| match byte {
            b'-' => b'_',
            byte => byte.to_ascii_uppercase(),
        }));
        self.begin_value(value.len());
        self.output_buffer().extend_from_slice(value);
    }
}

const HEADER_VARIABLE_PREFIX: &[u8] = b"HTTP_";
