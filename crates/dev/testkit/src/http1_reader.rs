//! A lenient reader for raw HTTP/1.1 messages.
//!
//! The test client uses it to record responses, and the mock upstreams to record requests. It
//! validates only what is needed to find the end of a message, because tests want to see malformed
//! messages.

use std::io::{self, Read};

/// The start line and headers of a message, in their original order and case.
#[derive(Debug, Clone, Default)]
pub struct MessageHead {
    /// Request line or status line, without the line end.
    pub start_line: String,
    /// Header names and trimmed values.
    pub headers: Vec<(String, String)>,
}

impl MessageHead {
    /// Returns the first value of a header. The name is case-insensitive.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(field, _)| field.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }

    /// Returns `true` if a comma-separated header contains the token.
    pub fn has_token(&self, name: &str, token: &str) -> bool {
        self.headers
            .iter()
            .filter(|(field, _)| field.eq_ignore_ascii_case(name))
            .flat_map(|(_, value)| value.split(','))
            .any(|value| value.trim().eq_ignore_ascii_case(token))
    }

    /// Returns the body framing, regardless of the message type (RFC 9112 section 6.3).
    pub fn framing(&self, fallback: Http1BodyFraming) -> Http1BodyFraming {
        if self.has_token("Transfer-Encoding", "chunked") {
            return Http1BodyFraming::Chunked;
        }
        match self.header("Content-Length").and_then(|value| value.parse().ok()) {
            Some(length) => Http1BodyFraming::Length(length),
            None => fallback,
        }
    }
}

/// How a body is delimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Http1BodyFraming {
    /// No body.
    None,
    /// A fixed length.
    Length(usize),
    /// Chunked transfer coding.
    Chunked,
    /// Until the connection closes.
    UntilClose,
}

/// A received body, possibly truncated.
#[derive(Debug, Clone, Default)]
pub struct MessageBody {
    /// The dechunked content.
    pub bytes: Vec<u8>,
    /// Trailer field lines.
    pub trailers: Vec<(String, String)>,
    /// Whether the body was complete according to its framing.
    pub is_complete: bool,
}

/// A buffered message reader over a byte stream.
pub struct Http1MessageReader<S> {
    /// The underlying stream, for writing.
    pub stream: S,
    buffer: Vec<u8>,
}

impl<S: Read> Http1MessageReader<S> {
    /// Wraps a fresh stream.
    pub fn new(stream: S) -> Self {
        Self { stream, buffer: Vec::new() }
    }

    /// Waits for the first byte of a message. Returns `false` on EOF.
    pub fn wait_for_data(&mut self) -> io::Result<bool> {
        Ok(!self.buffer.is_empty() || self.fill_buffer()? > 0)
    }

    /// Reads a head. Returns `None` on EOF before its first byte.
    pub fn read_head(&mut self) -> io::Result<Option<MessageHead>> {
        let Some(start_line) = self.read_line_or_eof()? else { return Ok(None) };
        Ok(Some(MessageHead { start_line, headers: self.read_headers()? }))
    }

    /// Reads as much of a body as arrives.
    pub fn read_body(&mut self, framing: Http1BodyFraming) -> MessageBody {
        let mut body = MessageBody::default();
        body.is_complete = match framing {
            Http1BodyFraming::None => true,
            Http1BodyFraming::Length(length) => self.read_exact(length, &mut body.bytes).is_ok(),
            Http1BodyFraming::Chunked => self.read_chunks(&mut body).is_ok(),
            Http1BodyFraming::UntilClose => loop {
                body.bytes.append(&mut self.buffer);
                match self.fill_buffer() {
                    Ok(0) => break true,
                    Ok(_) => {}
                    Err(_) => break false,
                }
            },
        };
        body
    }

    /// Appends `length` bytes to `into`. Bytes read before an error are kept.
    pub fn read_exact(&mut self, mut length: usize, into: &mut Vec<u8>) -> io::Result<()> {
        loop {
            let taken = length.min(self.buffer.len());
            into.extend(self.buffer.drain(..taken));
            length -= taken;
            if length == 0 {
                return Ok(());
            }
            self.fill_or_fail()?;
        }
    }

    /// Reads until EOF or an error, and returns the bytes.
    pub fn read_to_end(&mut self) -> Vec<u8> {
        self.read_body(Http1BodyFraming::UntilClose).bytes
    }

    fn read_chunks(&mut self, body: &mut MessageBody) -> io::Result<()> {
        loop {
            let line = self.read_line()?;
            let size = line.split(';').next().unwrap_or_default().trim();
            let size = usize::from_str_radix(size, 16)
                .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "chunk size"))?;
            if size == 0 {
                body.trailers = self.read_headers()?;
                return Ok(());
            }
            self.read_exact(size, &mut body.bytes)?;
            self.read_line()?;
        }
    }

    fn read_headers(&mut self) -> io::Result<Vec<(String, String)>> {
        let mut headers = Vec::new();
        loop {
            let line = self.read_line()?;
            if line.is_empty() {
                return Ok(headers);
            }
            let (name, value) = line.split_once(':').unwrap_or((&line, ""));
            headers.push((name.to_owned(), value.trim().to_owned()));
        }
    }

    fn read_line(&mut self) -> io::Result<String> {
        self.read_line_or_eof()?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn read_line_or_eof(&mut self) -> io::Result<Option<String>> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=searched + end).collect();
                let line = String::from_utf8_lossy(&line);
                return Ok(Some(line.trim_end_matches(['\r', '\n']).to_owned()));
            }
            searched = self.buffer.len();
            if searched > LINE_BYTES_LIMIT {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "line too long"));
            }
            if searched == 0 && self.fill_buffer()? == 0 {
                return Ok(None);
            }
            if searched > 0 {
                self.fill_or_fail()?;
            }
        }
    }

    fn fill_or_fail(&mut self) -> io::Result<()> {
        match self.fill_buffer()? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    fn fill_buffer(&mut self) -> io::Result<usize> {
        let mut chunk = [0; 16 * 1024];
        let count = self.stream.read(&mut chunk)?;
        self.buffer.extend_from_slice(&chunk[..count]);
        Ok(count)
    }
}

/// Far larger than any head in a test. It stops a runaway peer.
const LINE_BYTES_LIMIT: usize = 8 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(message: &str, fields: usize, body: &str, trailers: usize, complete: bool) {
        let mut wire = Http1MessageReader::new(message.as_bytes());
        let head = wire.read_head().expect("reads").expect("has a head");
        assert_eq!(head.headers.len(), fields);
        let read = wire.read_body(head.framing(Http1BodyFraming::UntilClose));
        assert_eq!(String::from_utf8_lossy(&read.bytes), body);
        assert_eq!((read.trailers.len(), read.is_complete), (trailers, complete));
    }

    #[test]
    fn body_ends_at_content_length_last_chunk_or_eof() {
        check("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhello", 1, "he", 0, true);
        check("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhello", 1, "hello", 0, false);
        check("HTTP/1.1 200 OK\r\n\r\nhello", 0, "hello", 0, true);
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        check(&format!("{chunked}2;a=b\r\nhe\r\n1\r\ny\r\n0\r\n\r\n"), 1, "hey", 0, true);
        check(&format!("{chunked}2\r\nhe\r\n0\r\nX: y\r\n\r\n"), 1, "he", 1, true);
        check(&format!("{chunked}4\r\nhe"), 1, "he", 0, false);
    }
}
