//! Lenient parsing of response heads that are malformed but unambiguous.
//!
//! RFC 9112 tells recipients how to handle most cases: bare LF line endings (2.2), whitespace after
//! a field name (5.1), line folding (5.2), and a Content-Length that is repeated or combined with
//! chunked (6.3). Go's client, and therefore Traefik, also accepts status lines with extra spaces,
//! any reason phrase and any version, and ignores fields with a space in their name. Requests are
//! never parsed leniently.

use memchr::memchr_iter;

/// Finds the end of a head whose lines end in line feeds, at or after `from`.
pub(crate) fn find_end(section: &[u8], from: usize) -> Option<usize> {
    // The previous scan may have stopped inside the empty line.
    let from = from.saturating_sub(2).min(section.len());
    let ends = memchr_iter(b'\n', &section[from..]).map(|at| from + at);
    let empty = |at: usize| match &section[at + 1..] {
        [b'\n', ..] => Some(at + 2),
        [b'\r', b'\n', ..] => Some(at + 3),
        _ => None,
    };
    ends.into_iter().find_map(empty)
}

/// Rewrites a head in strict form, if possible. Also returns the length of its first line.
pub(crate) fn normalize(head: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut lines = head.split(|byte| *byte == b'\n').map(|line| line.trim_ascii_end());
    let mut normalized = normalize_status_line(lines.next()?)?;
    normalized.extend_from_slice(b"\r\n");
    let line_length = normalized.len();
    let mut fields: Vec<(&[u8], Vec<u8>)> = Vec::new();
    for line in lines.take_while(|line| !line.is_empty()) {
        if line[0].is_ascii_whitespace() {
            let (_, value) = fields.last_mut()?;
            value.push(b' ');
            value.extend_from_slice(line.trim_ascii());
            continue;
        }
        let colon = line.iter().position(|byte| *byte == b':')?;
        fields.push((line[..colon].trim_ascii_end(), line[colon + 1..].trim_ascii().to_vec()));
    }
    // Filter only now, because these fields may have folded continuation lines.
    fields.retain(|(name, _)| !name.contains(&b' '));
    let name_equals = |name: &[u8], expected: &str| name.eq_ignore_ascii_case(expected.as_bytes());
    let is_chunked = fields.iter().any(|(name, _)| name_equals(name, "transfer-encoding"));
    let mut length: Option<Vec<u8>> = None;
    for (name, value) in &fields {
        let mut value = &value[..];
        if name_equals(name, "content-length") {
            let mut values = value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii);
            let first = values.next()?;
            if values.any(|other| other != first) || length.as_ref().is_some_and(|it| it != first) {
                return None;
            }
            if is_chunked || length.is_some() {
                continue;
            }
            length = Some(first.to_vec());
            value = first;
        }
        for part in [name, &b": "[..], value, b"\r\n"] {
            normalized.extend_from_slice(part);
        }
    }
    normalized.extend_from_slice(b"\r\n");
    Some((normalized, line_length))
}

/// Rewrites a status line in strict form. The reason phrase is dropped, since it is never
/// forwarded.
pub(crate) fn normalize_status_line(line: &[u8]) -> Option<Vec<u8>> {
    let (version, rest) = line.split_at_checked(8)?;
    let (minor, status) = match (version, rest) {
        ([b'H', b'T', b'T', b'P', b'/', major @ b'1'..=b'9', b'.', minor], [b' ', rest @ ..])
            if minor.is_ascii_digit() =>
        {
            (if *major == b'1' { *minor } else { b'1' }, rest.trim_ascii_start())
        }
        _ => return None,
    };
    let status = status.split(|byte| *byte == b' ').next()?;
    let is_number = status.len() == 3 && status.iter().all(u8::is_ascii_digit);
    is_number.then(|| [b"HTTP/1.", &[minor][..], b" ", status, b" "].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(head: &str, expected: Option<&str>) {
        let found = normalize(head.as_bytes());
        let found = found.map(|(text, _)| String::from_utf8(text).expect("text"));
        assert_eq!(found.as_deref(), expected, "{head:?}");
    }

    #[test]
    fn malformed_response_headers_are_normalized_or_rejected() {
        let line = "HTTP/1.1 200 ";
        check(&format!("{line}\nA : 1\n\n"), Some(&format!("{line}\r\nA: 1\r\n\r\n")));
        check(
            &format!("{line}\r\nA: 1\r\n\t2\r\n\r\n"),
            Some(&format!("{line}\r\nA: 1 2\r\n\r\n")),
        );
        check(
            &format!("{line}\r\nA B: 1\r\n 2\r\nContent Length: 3\r\nC: 1\r\n\r\n"),
            Some(&format!("{line}\r\nC: 1\r\n\r\n")),
        );
        check(&format!("{line}\r\n 2\r\n\r\n"), None);
        check(&format!("{line}\r\nA\r\n\r\n"), None);
        let twice = format!("{line}\r\nContent-Length: 2\r\ncontent-length: 2, 2\r\n\r\n");
        check(&twice, Some(&format!("{line}\r\nContent-Length: 2\r\n\r\n")));
        check(&twice.replace("2, 2", "3"), None);
        let chunked = twice.replace("content-length: 2, 2", "Transfer-Encoding: chunked");
        check(&chunked, Some(&format!("{line}\r\nTransfer-Encoding: chunked\r\n\r\n")));
    }

    #[test]
    fn status_lines_are_normalized_or_rejected() {
        let check = |line: &str, expected: Option<&str>| {
            let found = normalize_status_line(line.as_bytes());
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{line:?}");
        };
        check("HTTP/1.1   404   Not\u{1} Found", Some("HTTP/1.1 404 "));
        check("HTTP/1.0 200", Some("HTTP/1.0 200 "));
        check("HTTP/2.0 200 OK", Some("HTTP/1.1 200 "));
        check("HTTP/1.1 200OK", None);
        check("HTTP/1.1 20 OK", None);
        check("HTTP/1.1\t200 OK", None);
        check("http/1.1 200 OK", None);
        check("HTTP/0.9 200 OK", None);
        check("<html>", None);
    }

    #[test]
    fn end_of_head_is_found_across_read_boundaries() {
        for head in ["a\nb\n\nrest", "a\nb\n\r\nrest"] {
            let end = head.len() - 4;
            for seen in 0..end {
                assert_eq!(find_end(&head.as_bytes()[..seen], 0), None);
                assert_eq!(find_end(head.as_bytes(), seen), Some(end), "{head:?} {seen}");
            }
        }
    }
}
