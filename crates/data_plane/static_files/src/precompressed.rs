//! Precompressed variants of static files.

use config::dynamic::Compress;
use header_list::HeaderList;

/// A content coding of a precompressed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContentCoding {
    Brotli,
    Gzip,
    Zstd,
}

impl ContentCoding {
    const ALL: [Self; 3] = [Self::Brotli, Self::Gzip, Self::Zstd];

    /// Returns the name used in the configuration and in `Content-Encoding`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Brotli => "br",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }

    /// Returns the file extension.
    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Brotli => ".br",
            Self::Gzip => ".gz",
            Self::Zstd => ".zst",
        }
    }

    /// Parses the configured list.
    pub(crate) fn parse_list(names: &[String]) -> Result<Vec<Self>, String> {
        let coding = |name: &String| {
            let known = Self::ALL.into_iter().find(|coding| coding.name() == name);
            known.ok_or_else(|| {
                let known = Compress::ENCODINGS.join(", ");
                format!("files.precompressed: unknown encoding {name:?}; expected one of {known}")
            })
        };
        names.iter().map(coding).collect()
    }
}

/// The codings that a client accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AcceptedCodings {
    is_accepted: [bool; 3],
}

impl AcceptedCodings {
    /// Parses `Accept-Encoding` (RFC 9110, 12.5.3).
    pub(crate) fn new(headers: &HeaderList) -> Self {
        let mut named = [None; 3];
        let mut others = false;
        for (name, is_wanted) in headers.parse_accept_encoding() {
            if name == "*" {
                others = is_wanted;
            }
            let known = ContentCoding::ALL
                .iter()
                .position(|coding| coding.name().eq_ignore_ascii_case(name));
            if let Some(index) = known {
                named[index] = Some(is_wanted);
            }
        }
        Self { is_accepted: named.map(|is_wanted| is_wanted.unwrap_or(others)) }
    }

    pub(crate) fn accepts(self, coding: ContentCoding) -> bool {
        self.is_accepted[coding as usize]
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn check(text: &'static str, expected: &str) {
        let field = (http::header::ACCEPT_ENCODING, HeaderValue::from_static(text));
        let accepted = AcceptedCodings::new(&HeaderList::from_iter([field]));
        let taken = ContentCoding::ALL.iter().filter(|coding| accepted.accepts(**coding));
        let taken: Vec<&str> = taken.map(|coding| coding.name()).collect();
        assert_eq!(taken.join(" "), expected, "{text}");
    }

    #[test]
    fn accept_encoding_selects_allowed_encodings() {
        check("gzip, deflate, br, zstd", "br gzip zstd");
        check("GZIP;q=0.5, br;q=0, zstd; q=0.0", "gzip");
        check("*", "br gzip zstd");
        check("br;q=0, *;q=0.1", "gzip zstd");
        check("identity", "");
        check("", "");
    }

    #[test]
    fn unknown_encoding_is_rejected() {
        let read = |name: &str| ContentCoding::parse_list(&[name.to_owned()]);
        assert_eq!(read("zstd"), Ok(vec![ContentCoding::Zstd]));
        let error =
            "files.precompressed: unknown encoding \"deflate\"; expected one of gzip, br, zstd";
        assert_eq!(read("deflate"), Err(error.to_owned()));
    }
}
