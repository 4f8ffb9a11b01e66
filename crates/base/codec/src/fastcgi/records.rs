//! hot path: FastCGI records of responses and request bodies.

use std::fmt;

use bytes::{Buf, Bytes, BytesMut};

use super::{
    END_REQUEST, RECORD_HEADER_BYTES, REQUEST_ID, STDERR, STDIN, STDOUT, VERSION, put_record_header,
};

/// Maximum record content length that needs no padding.
pub const DATA_MAX: usize = 0xfff8;

/// Writes the record header for a request body chunk of at most [`DATA_MAX`] bytes. An empty chunk
/// ends the body.
pub fn put_stdin_header(out: &mut BytesMut, length: usize) {
    debug_assert!(length <= DATA_MAX, "record too long");
    put_record_header(out, STDIN, length as u16);
}

/// A decoded part of the upstream's output.
#[derive(Debug, PartialEq, Eq)]
pub enum FastCgiRecordEvent {
    /// Response data, never empty.
    Data(Bytes),
    /// The application's stderr output.
    Error(Bytes),
    /// The request is complete.
    End,
}

/// Why the upstream's records could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FastCgiRecordError {
    NotFastCgi,
    /// The record has an unknown request ID.
    OtherRequest,
    /// The upstream rejected the request: it is overloaded or does not support the role.
    Refused,
}

impl fmt::Display for FastCgiRecordError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NotFastCgi => "the server does not speak FastCGI",
            Self::OtherRequest => "the server responded with an unknown request ID",
            Self::Refused => "the server rejected the request",
        })
    }
}

/// Decodes the records of one response.
#[derive(Debug, Default)]
pub struct FastCgiRecordReader {
    kind: u8,
    /// Remaining content bytes of the current record; `remaining_padding` holds its remaining
    /// padding.
    remaining_content: usize,
    remaining_padding: usize,
}

impl FastCgiRecordReader {
    /// Decodes the next part from `buffer`. Returns `None` if more input is needed. Nothing follows
    /// [`FastCgiRecordEvent::End`].
    pub fn decode(
        &mut self,
        buffer: &mut BytesMut,
    ) -> Result<Option<FastCgiRecordEvent>, FastCgiRecordError> {
        loop {
            if self.remaining_content == 0 {
                let padding = self.remaining_padding.min(buffer.len());
                buffer.advance(padding);
                self.remaining_padding -= padding;
                match buffer.first() {
                    None => return Ok(None),
                    Some(&VERSION) => {}
                    Some(_) => return Err(FastCgiRecordError::NotFastCgi),
                }
                let Some(&[_, kind, id_high, id_low, high, low, padding, _]) =
                    buffer.first_chunk::<RECORD_HEADER_BYTES>()
                else {
                    return Ok(None);
                };
                buffer.advance(RECORD_HEADER_BYTES);
                if u16::from_be_bytes([id_high, id_low]) != REQUEST_ID {
                    return Err(FastCgiRecordError::OtherRequest);
                }
                self.kind = kind;
                self.remaining_content = usize::from(u16::from_be_bytes([high, low]));
                self.remaining_padding = usize::from(padding);
                if self.remaining_content == 0 && kind == END_REQUEST {
                    return Err(FastCgiRecordError::NotFastCgi);
                }
                continue;
            }
            if buffer.is_empty() {
                return Ok(None);
            }
            if self.kind == END_REQUEST {
                if buffer.len() < self.remaining_content + self.remaining_padding {
                    return Ok(None);
                }
                // The first four bytes are the script's exit status, which is ignored.
                let is_complete = buffer
                    .get(4)
                    .filter(|_| self.remaining_content >= 5)
                    .map(|status| *status == 0);
                buffer.advance(self.remaining_content + self.remaining_padding);
                *self = Self::default();
                return match is_complete {
                    Some(true) => Ok(Some(FastCgiRecordEvent::End)),
                    Some(false) => Err(FastCgiRecordError::Refused),
                    None => Err(FastCgiRecordError::NotFastCgi),
                };
            }
            let content = buffer.split_to(self.remaining_content.min(buffer.len())).freeze();
            self.remaining_content -= content.len();
            match self.kind {
                STDOUT => return Ok(Some(FastCgiRecordEvent::Data(content))),
                STDERR => return Ok(Some(FastCgiRecordEvent::Error(content))),
                // Ignore management records.
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(kind: u8, content: &[u8], padding: u8) -> Vec<u8> {
        let length = (content.len() as u16).to_be_bytes();
        let mut record = vec![1, kind, 0, 1, length[0], length[1], padding, 0];
        record.extend_from_slice(content);
        record.resize(record.len() + usize::from(padding), b'x');
        record
    }

    /// Reads all pieces, joined, from bytes that come so many at a time.
    fn read(bytes: &[u8], at_once: usize) -> Result<(String, String, bool), FastCgiRecordError> {
        let (mut reader, mut buffer) = (FastCgiRecordReader::default(), BytesMut::new());
        let (mut data, mut errors) = (Vec::new(), Vec::new());
        for piece in bytes.chunks(at_once) {
            buffer.extend_from_slice(piece);
            while let Some(piece) = reader.decode(&mut buffer)? {
                match piece {
                    FastCgiRecordEvent::Data(bytes) => data.extend_from_slice(&bytes),
                    FastCgiRecordEvent::Error(bytes) => errors.extend_from_slice(&bytes),
                    FastCgiRecordEvent::End => {
                        let text = |bytes| String::from_utf8(bytes).expect("text");
                        return Ok((text(data), text(errors), buffer.is_empty()));
                    }
                }
            }
        }
        Ok((String::new(), String::new(), false))
    }

    fn check(records: &[Vec<u8>], expected: Result<(&str, &str), FastCgiRecordError>) {
        let bytes = records.concat();
        let expected = expected.map(|(data, errors)| (data.to_owned(), errors.to_owned(), true));
        for at_once in [1, 3, 8, bytes.len()] {
            assert_eq!(read(&bytes, at_once), expected, "{at_once} bytes at a time");
        }
    }

    #[test]
    fn stdout_and_stderr_records_are_reassembled() {
        let end = || record(END_REQUEST, &[0; 8], 0);
        check(&[record(STDOUT, b"abc", 5), record(STDOUT, b"def", 0), end()], Ok(("abcdef", "")));
        let error = record(STDERR, b"warning", 1);
        check(
            &[error, record(STDOUT, b"a", 7), record(STDOUT, b"", 0), end()],
            Ok(("a", "warning")),
        );
        check(&[record(11, b"unknown", 1), end()], Ok(("", "")));
    }

    #[test]
    fn malformed_record_wrong_request_id_and_overloaded_status_are_errors() {
        check(&[b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec()], Err(FastCgiRecordError::NotFastCgi));
        check(
            &[record(END_REQUEST, &[0, 0, 0, 0, 2, 0, 0, 0], 0)],
            Err(FastCgiRecordError::Refused),
        );
        check(&[record(END_REQUEST, &[0; 2], 0)], Err(FastCgiRecordError::NotFastCgi));
        let mut other = record(STDOUT, b"abc", 0);
        other[3] = 2;
        check(&[other], Err(FastCgiRecordError::OtherRequest));
    }
}
