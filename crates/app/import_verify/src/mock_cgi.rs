//! Reads FastCGI and uwsgi requests for the mock upstreams.

use std::collections::BTreeMap;
use std::io::{self, Read};

/// The CGI variables of a request.
#[derive(Debug, Default)]
pub(crate) struct CgiRequest {
    variables: BTreeMap<String, String>,
    /// The FastCGI request ID.
    id: [u8; 2],
}

impl CgiRequest {
    /// Reads FastCGI records up to the end of the body.
    pub(crate) fn read_fastcgi(stream: &mut impl Read) -> io::Result<Self> {
        let (mut request, mut params) = (Self::default(), Vec::new());
        loop {
            let [_, kind, id_high, id_low, high, low, padding, _] = read_array(stream)?;
            let content = read_bytes(stream, u16::from_be_bytes([high, low]).into())?;
            read_bytes(stream, padding.into())?;
            request.id = [id_high, id_low];
            match kind {
                PARAMS => params.extend(content),
                STDIN if content.is_empty() => break,
                _ => {}
            }
        }
        let mut rest = &params[..];
        while !rest.is_empty() {
            let (name, value) = (read_pair_length(&mut rest)?, read_pair_length(&mut rest)?);
            request.add_variable(read_string(&mut rest, name)?, read_string(&mut rest, value)?);
        }
        Ok(request)
    }

    /// Reads a uwsgi packet. Test requests have no body.
    pub(crate) fn read_uwsgi(stream: &mut impl Read) -> io::Result<Self> {
        let [_, low, high, _] = read_array(stream)?;
        let packet = read_bytes(stream, u16::from_le_bytes([low, high]).into())?;
        let (mut request, mut rest) = (Self::default(), &packet[..]);
        let next = |rest: &mut &[u8]| {
            let length = u16::from_le_bytes(read_array(rest)?);
            read_string(rest, length.into())
        };
        while !rest.is_empty() {
            request.add_variable(next(&mut rest)?, next(&mut rest)?);
        }
        Ok(request)
    }

    /// The last value of a variable counts, but older nginx versions repeat those of headers.
    fn add_variable(&mut self, name: String, value: String) {
        match self.variables.get_mut(&name).filter(|_| name.starts_with("HTTP_")) {
            Some(known) => *known = format!("{known}, {value}"),
            None => _ = self.variables.insert(name, value),
        }
    }

    pub(crate) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// Returns the script that runs, or else the path, with the query.
    pub(crate) fn target(&self) -> String {
        let path = match self.variable("SCRIPT_FILENAME") {
            "" => self.variable("PATH_INFO"),
            script => script,
        };
        let target = format!("{}?{}", path.replace("//", "/"), self.variable("QUERY_STRING"));
        target.trim_end_matches('?').to_owned()
    }

    /// Returns the headers, and the variables on which applications route and authorize.
    pub(crate) fn headers(&self) -> Vec<(String, String)> {
        let header = |(name, value): (&String, &String)| {
            let name = match name.strip_prefix("HTTP_") {
                Some(name) => name.replace('_', "-"),
                None if COMPARED_VARIABLES.contains(&name.as_str()) => format!("variable {name}"),
                None => return None,
            };
            Some((name.to_lowercase(), value.clone()))
        };
        self.variables.iter().filter_map(header).collect()
    }

    /// Frames a CGI response as FastCGI records.
    pub(crate) fn fastcgi_response(&self, response: &[u8]) -> Vec<u8> {
        let output = response.chunks(u16::MAX.into()).map(|part| (STDOUT, part));
        let mut records = Vec::new();
        for (kind, content) in output.chain([(STDOUT, &[][..]), (END_REQUEST, &[0; 8][..])]) {
            let [.., high, low] = content.len().to_be_bytes();
            records.extend([1, kind, self.id[0], self.id[1], high, low, 0, 0]);
            records.extend(content);
        }
        records
    }
}

/// Reads the length of a FastCGI name or value: one byte, or four if the high bit is set.
fn read_pair_length(stream: &mut impl Read) -> io::Result<u64> {
    let [first] = read_array(stream)?;
    if first < 0x80 {
        return Ok(first.into());
    }
    let [second, third, fourth] = read_array(stream)?;
    Ok(u32::from_be_bytes([first & 0x7f, second, third, fourth]).into())
}

pub(crate) fn read_array<const N: usize>(stream: &mut impl Read) -> io::Result<[u8; N]> {
    let mut array = [0; N];
    stream.read_exact(&mut array).map(|()| array)
}

pub(crate) fn read_bytes(stream: &mut impl Read, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(length).read_to_end(&mut bytes).map(|_| bytes)
}

fn read_string(stream: &mut impl Read, length: u64) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_bytes(stream, length)?).into_owned())
}

const END_REQUEST: u8 = 3;
const PARAMS: u8 = 4;
const STDIN: u8 = 5;
const STDOUT: u8 = 6;
const COMPARED_VARIABLES: [&str; 4] = ["PATH_INFO", "REQUEST_URI", "HTTPS", "REMOTE_USER"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fastcgi_params_may_span_records_and_truncated_requests_are_rejected() {
        let records = b"\x01\x04\0\x01\0\x0b\x01\0\x0f\x80\0\0\x06SCRIPT-\
            \x01\x04\0\x01\0\x0f\0\0_FILENAME/a.php\x01\x05\0\x01\0\0\0\0";
        let read = |length| CgiRequest::read_fastcgi(&mut &records[..length]);
        assert_eq!(read(records.len()).expect("a request").target(), "/a.php");
        assert!((0..records.len()).all(|length| read(length).is_err()));
    }

    #[test]
    fn uwsgi_http_variables_are_parsed_as_request_headers() {
        let request = CgiRequest::read_uwsgi(&mut &b"\0\x0d\0\0\x08\0HTTP_X_A\x01\0b"[..]);
        assert_eq!(request.expect("a request").headers(), [("x-a".to_owned(), "b".to_owned())]);
    }
}
