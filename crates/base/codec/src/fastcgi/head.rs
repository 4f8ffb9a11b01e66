//! hot path: the head of a CGI response (RFC 3875, 6.3).

use bytes::{Bytes, BytesMut};
use header_list::HeaderList;
use http::Method;

use crate::error::HeadError;
use crate::head::ResponseHead;
use crate::limits::ParseLimits;
use crate::response_head_parser;

/// Incrementally parses a CGI response head.
///
/// It is converted to an HTTP head, so that the regular response parser handles it.
#[derive(Debug)]
pub struct CgiHeadParser {
    /// The bytes received so far, after a placeholder status line.
    buffer: BytesMut,
    /// Offset of the incomplete last line.
    line_start: usize,
    status: Option<[u8; 3]>,
    is_redirect: bool,
    field_count: usize,
    limits: ParseLimits,
}

/// Placeholder status line. It ends with the status code.
const STATUS_LINE: &[u8] = b"HTTP/1.1 200\r\n";
const LENGTH_PREFIX: &[u8] = b"content-length:";
const STATUS_OFFSET: usize = 9;

impl CgiHeadParser {
    /// Creates a parser for one response.
    #[must_use]
    pub fn new(limits: ParseLimits) -> Self {
        let buffer = BytesMut::from(STATUS_LINE);
        let line_start = buffer.len();
        Self { buffer, line_start, status: None, is_redirect: false, field_count: 0, limits }
    }

    /// Consumes a chunk. Once the head is complete, returns it with the rest of the chunk.
    pub fn parse(
        &mut self,
        mut chunk: Bytes,
        request_method: &Method,
    ) -> Result<Option<(ResponseHead, Bytes)>, HeadError> {
        while let Some(end) = memchr::memchr(b'\n', &chunk) {
            self.append(&chunk[..end])?;
            let _ = chunk.split_to(end + 1);
            // Scripts may end lines without CR.
            if self.buffer.last() == Some(&b'\r') {
                self.buffer.truncate(self.buffer.len() - 1);
            }
            if self.buffer.len() == self.line_start {
                return self.finish(request_method).map(|head| Some((head, chunk)));
            }
            self.end_line()?;
        }
        self.append(&chunk)?;
        Ok(None)
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), HeadError> {
        if self.buffer.len() + bytes.len() > self.limits.head_bytes {
            return Err(HeadError::HeadTooLarge);
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Finishes a line. Removes the status line, `Transfer-Encoding` and an invalid length.
    fn end_line(&mut self) -> Result<(), HeadError> {
        let line = &self.buffer[self.line_start..];
        let is_first = self.field_count == 0 && self.status.is_none();
        let status = match line.split_at_checked(7) {
            Some((name, value)) if name.eq_ignore_ascii_case(b"status:") => Some(value),
            // php-fpm uses this form with `cgi.rfc2616_headers`.
            Some((b"HTTP/1.", [_, value @ ..])) if is_first => Some(value),
            _ => None,
        };
        if let Some(status) = status {
            let code = status.trim_ascii_start().first_chunk::<3>().copied();
            if self.status.is_some() {
                return Err(HeadError::InvalidStatusLine);
            }
            self.status = Some(code.ok_or(HeadError::InvalidStatusLine)?);
            self.buffer.truncate(self.line_start);
            return Ok(());
        }
        self.field_count += 1;
        if self.field_count > self.limits.field_count {
            return Err(HeadError::TooManyFields);
        }
        let has_prefix =
            |name: &[u8]| line.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name));
        self.is_redirect |= has_prefix(b"location:");
        let is_invalid_length = has_prefix(LENGTH_PREFIX) && {
            let value = line[LENGTH_PREFIX.len()..].trim_ascii();
            value.is_empty() || !value.iter().all(u8::is_ascii_digit)
        };
        // Records have their own framing. Scripts copy `Transfer-Encoding` when they relay a
        // response, and print an empty length after a failed `filesize()`.
        if has_prefix(b"transfer-encoding:") || is_invalid_length {
            self.buffer.truncate(self.line_start);
            return Ok(());
        }
        self.buffer.extend_from_slice(b"\r\n");
        self.line_start = self.buffer.len();
        Ok(())
    }

    fn finish(&mut self, request_method: &Method) -> Result<ResponseHead, HeadError> {
        let status = self.status.unwrap_or(if self.is_redirect { *b"302" } else { *b"200" });
        // Nothing can follow an interim response, and no upgrade was offered.
        if status[0] == b'1' {
            return Err(HeadError::InvalidStatusLine);
        }
        self.buffer[STATUS_OFFSET..STATUS_OFFSET + 3].copy_from_slice(&status);
        self.buffer.extend_from_slice(b"\r\n");
        let text = std::mem::take(&mut self.buffer).freeze();
        response_head_parser::parse(&text, STATUS_LINE.len(), request_method, HeaderList::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: ParseLimits = ParseLimits {
        head_bytes: 200,
        request_line_bytes: 200,
        field_count: 4,
        chunk_extension_bytes: 0,
        trailer_bytes: 0,
        trailer_fields: 0,
        allows_padded_sizes: false,
    };

    /// Reads a head that comes so many bytes at a time; gives status, fields and the first bytes of the body.
    fn read(text: &str, at_once: usize) -> Result<(u16, String, String), HeadError> {
        let mut reader = CgiHeadParser::new(LIMITS);
        for piece in text.as_bytes().chunks(at_once) {
            let piece = Bytes::copy_from_slice(piece);
            if let Some((head, rest)) = reader.parse(piece, &Method::GET)? {
                let fields: Vec<String> = head
                    .headers
                    .iter()
                    .map(|(name, value)| format!("{name}={}", value.to_str().expect("text")))
                    .collect();
                let rest = String::from_utf8_lossy(&rest).into_owned();
                return Ok((head.status.as_u16(), fields.join(","), rest));
            }
        }
        Ok((0, String::new(), String::new()))
    }

    fn check(text: &str, expected: Result<(u16, &str, &str), HeadError>) {
        let whole = expected.map(|(status, fields, rest)| (status, fields.into(), rest.into()));
        assert_eq!(read(text, text.len()), whole, "{text:?}");
        let alone = expected.map(|(status, fields, _)| (status, fields.into(), String::new()));
        assert_eq!(read(text, 1), alone, "{text:?} byte by byte");
    }

    #[test]
    fn cgi_headers_convert_to_http_response_head() {
        check("Content-Type: a/b\r\n\r\nbody", Ok((200, "content-type=a/b", "body")));
        check("Status: 404 Not Found\r\nX: 1\r\n\r\n", Ok((404, "x=1", "")));
        check("X: 1\nstatus:500\n\n\n", Ok((500, "x=1", "\n")));
        check("Location: /x\r\n\r\n", Ok((302, "location=/x", "")));
        check("Location: /x\r\nStatus: 201\r\n\r\n", Ok((201, "location=/x", "")));
        check("HTTP/1.1 403 No\r\nX: 1\r\n\r\n", Ok((403, "x=1", "")));
        check("transfer-Encoding: chunked\r\nX: 1\r\n\r\nbody", Ok((200, "x=1", "body")));
        for length in ["", " ", " -1", " 1.0E+3"] {
            check(&format!("Content-Length:{length}\r\n\r\nbody"), Ok((200, "", "body")));
        }
        check("\r\nbody", Ok((200, "", "body")));
        check("X: 1\r\n", Ok((0, "", "")));
    }

    #[test]
    fn malformed_or_oversized_cgi_headers_are_rejected() {
        check("Status: 101\r\n\r\n", Err(HeadError::InvalidStatusLine));
        check("Status: 100\r\n\r\n", Err(HeadError::InvalidStatusLine));
        check("Status: x\r\n\r\n", Err(HeadError::InvalidStatusLine));
        check("Status: 200\r\nStatus: 404\r\n\r\n", Err(HeadError::InvalidStatusLine));
        check("Warning\r\n\r\n", Err(HeadError::MissingColon));
        check("A: 1\r\nA: 2\r\nA: 3\r\nA: 4\r\nA: 5\r\n\r\n", Err(HeadError::TooManyFields));
        check(&format!("A: {}\r\n\r\n", "x".repeat(200)), Err(HeadError::HeadTooLarge));
    }
}
