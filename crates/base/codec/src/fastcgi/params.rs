//! hot path: the encoder for FastCGI request parameters.

use bytes::BytesMut;

use super::{BEGIN_REQUEST, PARAMS, RECORD_HEADER_BYTES, put_record_header};
use crate::cgi::CgiVariableWriter;

/// Writes the start of a request and its variables.
pub struct FastCgiParamsWriter<'a> {
    out: &'a mut BytesMut,
    /// Offset of the `PARAMS` record.
    record_offset: usize,
}

/// The FastCGI Responder role.
const RESPONDER: u16 = 1;

impl<'a> FastCgiParamsWriter<'a> {
    /// Begins a request. The upstream closes the connection after it.
    pub fn begin(out: &'a mut BytesMut) -> Self {
        put_record_header(out, BEGIN_REQUEST, 8);
        let [high, low] = RESPONDER.to_be_bytes();
        out.extend_from_slice(&[high, low, 0, 0, 0, 0, 0, 0]);
        let record_offset = out.len();
        put_record_header(out, PARAMS, 0);
        Self { out, record_offset }
    }

    fn put_length(&mut self, length: usize) {
        match u8::try_from(length) {
            Ok(length) if length < LONG_LENGTH_FLAG => self.out.extend_from_slice(&[length]),
            _ => {
                let [first, rest @ ..] = (length as u32).to_be_bytes();
                self.out.extend_from_slice(&[first | LONG_LENGTH_FLAG]);
                self.out.extend_from_slice(&rest);
            }
        }
    }

    /// Terminates the `PARAMS` stream. Returns `false` if a variable exceeds a record; the request
    /// must not be sent then. FastCGI lets a variable span records, but PHP parses each one alone.
    #[must_use]
    pub fn finish(self) -> bool {
        let Self { out, record_offset } = self;
        let content = record_offset + RECORD_HEADER_BYTES;
        match u16::try_from(out.len() - content) {
            // The empty record already terminates the stream.
            Ok(0) => return true,
            Ok(length) => {
                out[record_offset + 4..record_offset + 6].copy_from_slice(&length.to_be_bytes())
            }
            Err(_) => {
                let variables = out.split_off(content);
                out.truncate(record_offset);
                let mut rest = &variables[..];
                while !rest.is_empty() {
                    let (variable, after) = rest.split_at(variable_length(rest));
                    let Ok(length) = u16::try_from(variable.len()) else { return false };
                    put_record_header(out, PARAMS, length);
                    out.extend_from_slice(variable);
                    rest = after;
                }
            }
        }
        put_record_header(out, PARAMS, 0);
        true
    }
}

/// Returns the encoded length of the first of the written variables.
fn variable_length(encoded: &[u8]) -> usize {
    let length = |at: usize| match encoded[at..] {
        [first, b, c, d, ..] if first >= LONG_LENGTH_FLAG => {
            (4, u32::from_be_bytes([first & !LONG_LENGTH_FLAG, b, c, d]) as usize)
        }
        _ => (1, usize::from(encoded[at])),
    };
    let (name_width, name) = length(0);
    let (value_width, value) = length(name_width);
    name_width + value_width + name + value
}

impl CgiVariableWriter for FastCgiParamsWriter<'_> {
    fn output_buffer(&mut self) -> &mut BytesMut {
        self.out
    }

    fn begin_name(&mut self, name_length: usize, value_length: usize) {
        self.put_length(name_length);
        self.put_length(value_length);
    }

    fn begin_value(&mut self, _value_length: usize) {}
}

/// Marks a four-byte length.
const LONG_LENGTH_FLAG: u8 = 0x80;

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the variables as PHP does, record by record.
    fn read(written: &[u8]) -> Vec<(String, String)> {
        assert_eq!(&written[..16], b"\x01\x01\0\x01\0\x08\0\0\0\x01\0\0\0\0\0\0");
        let (mut rest, mut found) = (&written[16..], Vec::new());
        loop {
            let (head, after) = rest.split_at(RECORD_HEADER_BYTES);
            assert_eq!(head[..4], [1, 4, 0, 1]);
            let (piece, after) = after.split_at(usize::from(head[4]) << 8 | usize::from(head[5]));
            found.extend(read_record(piece));
            rest = after;
            if piece.is_empty() {
                break;
            }
        }
        assert!(rest.is_empty());
        found
    }

    fn read_record(mut content: &[u8]) -> Vec<(String, String)> {
        let length = |content: &mut &[u8]| {
            let bytes = if content[0] < 0x80 { 1 } else { 4 };
            let (length, rest) = content.split_at(bytes);
            *content = rest;
            length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)) & 0x7fff_ffff
        };
        let mut found = Vec::new();
        while !content.is_empty() {
            let (name, value) = (length(&mut content), length(&mut content));
            let (pair, rest) = content.split_at(name + value);
            let pair = std::str::from_utf8(pair).expect("text");
            found.push((pair[..name].to_owned(), pair[name..].to_owned()));
            content = rest;
        }
        found
    }

    fn check(variables: &[(&str, &str)]) {
        let mut out = BytesMut::new();
        let mut params = FastCgiParamsWriter::begin(&mut out);
        variables.iter().for_each(|(name, value)| params.put(name, value.as_bytes()));
        assert!(params.finish());
        let read = read(&out);
        let read: Vec<_> = read.iter().map(|(name, value)| (&**name, &**value)).collect();
        assert_eq!(read, variables);
    }

    #[test]
    fn encoded_params_round_trip() {
        check(&[]);
        check(&[("A", ""), ("SCRIPT_NAME", "/index.php")]);
        check(&[("A", &"x".repeat(127)), ("B", &"x".repeat(128)), ("C", "")]);
        let long = "x".repeat(65_529);
        check(&[("A", &long), (&long[..200], "b"), ("B", &long), ("C", "")]);
    }

    #[test]
    fn param_larger_than_one_fastcgi_record_is_rejected() {
        let mut out = BytesMut::new();
        let mut params = FastCgiParamsWriter::begin(&mut out);
        params.put("A", &vec![b'x'; 65_530]);
        assert!(!params.finish());
    }

    #[test]
    fn headers_become_http_prefixed_cgi_variables() {
        let mut out = BytesMut::new();
        let mut params = FastCgiParamsWriter::begin(&mut out);
        params.put_field("user-agent", b"curl");
        params.put_parts("URI", &[b"/a", b"?", b"b"]);
        assert!(params.finish());
        let expected = [("HTTP_USER_AGENT", "curl"), ("URI", "/a?b")];
        assert_eq!(read(&out), expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}
