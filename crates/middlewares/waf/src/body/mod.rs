//! Strict request body processors. Input that two parsers could interpret differently is an error.

mod content_type;
mod field_collector;
mod form;
mod json;
mod multipart;
mod multipart_part;
mod xml;
mod xml_tree;

pub(crate) use content_type::check_unambiguous as check_content_type;
pub use content_type::is_unambiguous_content_type;
pub(crate) use field_collector::BodyCollector;
pub(crate) use form::parse_pairs;
pub(crate) use xml_tree::{XmlNodeKind, XmlTree};

/// The values parsed from a body.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ParsedBody {
    pub(crate) arguments: Vec<NameValue>,
    /// The field name and file name of each upload.
    pub(crate) files: Vec<NameValue>,
    pub(crate) files_bytes: usize,
    /// An index into `part_names`, and the size of that file.
    pub(crate) file_sizes: Vec<(usize, usize)>,
    pub(crate) part_names: Vec<Vec<u8>>,
    /// An index into `part_names`, and a header line of that part.
    pub(crate) part_headers: Vec<(usize, Vec<u8>)>,
    /// XML text nodes.
    pub(crate) xml_texts: Vec<Vec<u8>>,
    pub(crate) xml_attributes: Vec<Vec<u8>>,
    pub(crate) xml_tree: Option<XmlTree>,
}

/// The limits that a rule set can change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParseLimits {
    pub(crate) max_arguments: usize,
    pub(crate) max_json_depth: usize,
}

impl ParseLimits {
    pub(crate) const DEFAULT: Self =
        Self { max_arguments: ARGUMENTS_MAX, max_json_depth: DEPTH_MAX };
    pub(crate) const MAX: Self = Self { max_arguments: 100_000, max_json_depth: 10_000 };
}

pub(crate) type NameValue = (Vec<u8>, Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyParseError {
    /// The body is malformed for its content type.
    Broken(&'static str),
    /// The body ends early, and has no other error. The collector has all of its values, including
    /// the unterminated last one.
    Truncated(&'static str),
    /// Two parsers could interpret the body differently.
    Ambiguous(&'static str),
    /// The body has too many values, or is nested too deeply.
    Limit(&'static str),
    /// The parsed values exceed the memory budget.
    OverBudget,
}

/// A request body processor. The names are SecLang's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestBodyProcessor {
    Form,
    /// `multipart/form-data`, and others such as `multipart/related`.
    Multipart,
    Json,
    Xml,
}

impl RequestBodyProcessor {
    pub(crate) fn from_content_type(content_type: &[u8]) -> Option<RequestBodyProcessor> {
        let kind = content_type
            .split(|byte| matches!(byte, b';' | b',' | b' ' | b'\t'))
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase();
        match kind.as_slice() {
            kind if kind.starts_with(b"application/x-www-form-urlencoded") => Some(Self::Form),
            kind if kind.starts_with(b"multipart/") => Some(Self::Multipart),
            kind if kind.ends_with(b"/json") || kind.ends_with(b"+json") => Some(Self::Json),
            kind if kind.ends_with(b"/xml") || kind.ends_with(b"+xml") => Some(Self::Xml),
            _ => None,
        }
    }

    /// Parses a body that looks like JSON or XML regardless of its content type, as many
    /// applications do.
    ///
    /// The guess may be wrong, so a syntax error is ignored. A well-formed body that cannot be
    /// inspected is an error.
    pub(crate) fn parse_sniffed(
        body: &[u8],
        collector: &mut BodyCollector,
    ) -> Result<(), BodyParseError> {
        let text = body.strip_prefix(BOM).unwrap_or(body).trim_ascii_start();
        let result = match text.first() {
            Some(b'{' | b'[') => json::parse(body, collector),
            Some(b'<') => xml::parse(body, collector),
            _ => Ok(()),
        };
        // HTML has entities too, but declares none.
        let is_xml = || text.starts_with(b"<?xml") || content_type::contains(body, b"<!ENTITY");
        match result {
            Err(BodyParseError::Broken(_) | BodyParseError::Truncated(_)) => Ok(()),
            Err(BodyParseError::Ambiguous(_)) if !is_xml() => Ok(()),
            _ => result,
        }
    }

    /// Returns `true` if [`Self::parse_sniffed`] may parse a body with this start.
    pub(crate) fn may_sniff(prefix: &[u8]) -> bool {
        let text = prefix.strip_prefix(BOM).unwrap_or(prefix).trim_ascii_start();
        matches!(text.first(), None | Some(b'{' | b'[' | b'<'))
    }

    pub(crate) fn from_name(name: &str) -> Option<RequestBodyProcessor> {
        [Self::Form, Self::Multipart, Self::Json, Self::Xml]
            .into_iter()
            .find(|processor| processor.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Form => "URLENCODED",
            Self::Multipart => "MULTIPART",
            Self::Json => "JSON",
            Self::Xml => "XML",
        }
    }

    /// Parses a body. Values parsed before an error stay in `collector`.
    pub(crate) fn process(
        self,
        body: &[u8],
        content_type: &[u8],
        collector: &mut BodyCollector,
    ) -> Result<(), BodyParseError> {
        match self.parse(body, content_type, collector) {
            result @ (Ok(()) | Err(BodyParseError::Truncated(_))) => {
                collector.check_ambiguity().and(result)
            }
            error => error,
        }
    }

    fn parse(
        self,
        body: &[u8],
        content_type: &[u8],
        collector: &mut BodyCollector,
    ) -> Result<(), BodyParseError> {
        match self {
            // `curl -d` sends JSON with the form content type.
            Self::Form => {
                form::parse(body, collector).and_then(|()| Self::parse_sniffed(body, collector))
            }
            Self::Multipart => multipart::parse(body, content_type, collector),
            Self::Json => json::parse(body, collector),
            Self::Xml => xml::parse(body, collector),
        }
    }
}

/// Every rule inspects each argument. ModSecurity's recommended configuration rejects 1,000.
pub(crate) const ARGUMENTS_MAX: usize = 2000;
/// Maximum nesting depth of JSON and XML. Deeper input is an attack on parsers.
const DEPTH_MAX: usize = 1024;
const BOM: &[u8] = b"\xef\xbb\xbf";

#[cfg(test)]
mod tests;
