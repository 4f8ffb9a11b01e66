//! hot path: a single-pass scanner for the end of a head or trailer section.

/// Returns the position of the first line feed.
#[inline(always)]
pub(crate) fn find_line_feed(bytes: &[u8]) -> Option<usize> {
    // For a line of usual length, choosing AVX2 at runtime costs more than the search.
    #[cfg(target_arch = "x86_64")]
    if let Some(searcher) = memchr::arch::x86_64::sse2::memchr::One::new(b'\n') {
        for (index, block) in bytes.as_chunks::<16>().0.iter().take(8).enumerate() {
            if let Some(offset) = searcher.find(block) {
                return Some(16 * index + offset);
            }
        }
    }
    memchr::memchr(b'\n', bytes)
}

/// Why an incomplete section was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanError {
    BareLineFeed,
    TooManyLines,
    TooLarge,
}

/// Finds the empty line that ends a head or trailer section.
///
/// It resumes where it stopped, so a section that arrives byte by byte takes linear time. Every
/// line up to [`SectionScanner::line_start`] is known to end in CRLF.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SectionScanner {
    scan_offset: usize,
    line_start: usize,
    line_count: usize,
    first_line_end: usize,
}

impl SectionScanner {
    /// Returns the length of the section with its empty line, or `None` if its end is not there.
    ///
    /// `section` is the same as in the last call with more bytes at its end. `lines_max` does not
    /// count the empty line.
    pub(crate) fn find_end(
        &mut self,
        section: &[u8],
        bytes_max: usize,
        lines_max: usize,
    ) -> Result<Option<usize>, ScanError> {
        debug_assert!(self.line_start <= self.scan_offset);
        let window = &section[..section.len().min(bytes_max)];
        let mut start = self.scan_offset.min(window.len());
        while let Some(offset) = find_line_feed(&window[start..]) {
            let line_feed = start + offset;
            let line_length = line_feed - self.line_start;
            if line_length == 0 || section[line_feed - 1] != b'\r' {
                return Err(ScanError::BareLineFeed);
            }
            let next = line_feed + 1;
            if line_length == 1 {
                return Ok(Some(next));
            }
            if self.line_count == 0 {
                self.first_line_end = next;
            }
            self.line_count += 1;
            if self.line_count > lines_max {
                return Err(ScanError::TooManyLines);
            }
            self.line_start = next;
            start = next;
        }
        self.scan_offset = window.len();
        if section.len() > bytes_max {
            return Err(ScanError::TooLarge);
        }
        Ok(None)
    }

    /// Returns the length of the first line including CRLF, or 0 while it is incomplete.
    pub(crate) fn first_line_end(&self) -> usize {
        self.first_line_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(section: &[u8], expected: Result<Option<usize>, ScanError>) {
        let whole = SectionScanner::default().find_end(section, 20, 3);
        assert_eq!(whole, expected);

        let mut scanner = SectionScanner::default();
        let dripped = (0..=section.len())
            .map(|length| scanner.find_end(&section[..length], 20, 3))
            .find(|result| *result != Ok(None))
            .unwrap_or(Ok(None));
        assert_eq!(dripped, expected, "dripped");
    }

    #[test]
    fn first_line_feed_is_found_at_any_position() {
        for length in 0..200 {
            let mut bytes = vec![b'a'; length];
            assert_eq!(find_line_feed(&bytes), None);
            for position in (0..length).rev() {
                bytes[position] = b'\n';
                assert_eq!(find_line_feed(&bytes), Some(position));
            }
        }
    }

    #[test]
    fn scanner_returns_offset_after_first_empty_line() {
        check(b"", Ok(None));
        check(b"\r", Ok(None));
        check(b"\r\n", Ok(Some(2)));
        check(b"a\r\n\r", Ok(None));
        check(b"a\r\n\r\n", Ok(Some(5)));
        check(b"a\r\n\r\nb\n", Ok(Some(5)));
        check(b"a\r\r\n", Ok(None));
        check(b"a\r\n\r\r\n\r\n", Ok(Some(8)));
    }

    #[test]
    fn bare_line_feeds_are_rejected_immediately() {
        check(b"\n", Err(ScanError::BareLineFeed));
        check(b"a\n", Err(ScanError::BareLineFeed));
        check(b"a\r\n\n", Err(ScanError::BareLineFeed));
        check(b"a\r\nb\n\r\n", Err(ScanError::BareLineFeed));
    }

    #[test]
    fn headers_at_byte_or_line_limit_pass_and_above_are_rejected() {
        check(b"0123456789012345\r\n\r\n", Ok(Some(20)));
        check(b"01234567890123456\r\n\r\n", Err(ScanError::TooLarge));
        check(b"012345678901234567890", Err(ScanError::TooLarge));
        check(b"a\r\nb\r\nc\r\n\r\n", Ok(Some(11)));
        check(b"a\r\nb\r\nc\r\nd\r\n\r\n", Err(ScanError::TooManyLines));
    }
}
