//! One part of a multipart body: a field, a file or an embedded document.
//!
//! The content of a file is not inspected, so a part counts as a file only if every upstream would
//! agree.

use util::is_token_byte;

use crate::{
    body::{
        BodyCollector, BodyParseError, RequestBodyProcessor,
        content_type::{self, Parameter, contains, is_token},
    },
    operator::parse_leading_int,
    transform::Step,
};

#[derive(Default)]
pub(super) struct MultipartPart<'a> {
    header_lines: Vec<&'a [u8]>,
    data: &'a [u8],
    /// `None` if the body ends within the data.
    length: Option<usize>,
    disposition: Option<&'a [u8]>,
    content_type: Option<&'a [u8]>,
    /// An upstream may decode the data first, from Base64 for example.
    has_transfer_encoding: bool,
}

impl<'a> MultipartPart<'a> {
    pub(super) fn parse(
        head: &'a [u8],
        data: &'a [u8],
        length: Option<usize>,
        collector: &mut BodyCollector,
    ) -> Result<MultipartPart<'a>, BodyParseError> {
        let mut part = MultipartPart { data, length, ..MultipartPart::default() };
        let mut rest = head;
        while !rest.is_empty() {
            let end = memchr::memmem::find(rest, b"\r\n").unwrap_or(rest.len());
            if end > LINE_BYTES_MAX || part.header_lines.len() == HEADER_LINES_MAX {
                return Err(BodyParseError::Limit("the headers of a part are too large"));
            }
            part.header_lines.push(&rest[..end]);
            if let Err(reason) = part.add_header(&rest[..end]) {
                collector.flag_ambiguity(reason);
            }
            rest = rest.get(end + 2..).unwrap_or_default();
        }
        Ok(part)
    }

    fn add_header(&mut self, line: &'a [u8]) -> Result<(), &'static str> {
        let colon = memchr::memchr(b':', line).ok_or("a header of a part has no colon")?;
        let (name, value) = (&line[..colon], line[colon + 1..].trim_ascii());
        let is_clear = match name.to_ascii_lowercase().as_slice() {
            b"content-disposition" => self.disposition.replace(value).is_none(),
            b"content-type" => self.content_type.replace(value).is_none(),
            b"content-transfer-encoding" | b"content-encoding" => {
                self.has_transfer_encoding |=
                    !IDENTITY_ENCODINGS.iter().any(|it| value.eq_ignore_ascii_case(it));
                true
            }
            // Some parsers trust it more than the boundary.
            b"content-length" => match self.length {
                Some(length) => value == length.to_string().as_bytes(),
                None => {
                    usize::try_from(parse_leading_int(value)).is_ok_and(|it| it >= self.data.len())
                }
            },
            // This also rejects folded lines.
            _ => is_token(name),
        };
        let has_control = line.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t');
        if is_clear && !has_control { Ok(()) } else { Err("a header of a part is ambiguous") }
    }

    /// Collects a part of a form.
    pub(super) fn collect_field(
        &self,
        collector: &mut BodyCollector,
    ) -> Result<(), BodyParseError> {
        let names = self.disposition.and_then(DispositionNames::parse).unwrap_or_else(|| {
            collector.flag_ambiguity("the name of a part is missing or ambiguous");
            DispositionNames::default()
        });
        collector.add_part_headers(&names.field_name, &self.header_lines)?;
        // Go and others treat a part with an empty file name as a field.
        let is_unnamed =
            names.file_names.iter().any(|file| String::from_utf8_lossy(file).trim().is_empty());
        if names.file_names.is_empty() || is_unnamed && !self.data.is_empty() {
            self.flag_ambiguous_encoding(collector);
            if names.field_name == b"_charset_" && !content_type::is_inspectable_charset(self.data)
            {
                collector.flag_ambiguity("unsupported charset");
            }
            collector.add_argument(&names.field_name, self.data)?;
        }
        if !names.file_names.is_empty() {
            collector.record_file_data(self.data);
        }
        names
            .file_names
            .iter()
            .try_for_each(|file| collector.add_file_name(&names.field_name, file))
    }

    /// Collects a part of a multipart body that is not a form. The part is parsed by its own
    /// content type.
    pub(super) fn collect_document(
        &self,
        collector: &mut BodyCollector,
    ) -> Result<(), BodyParseError> {
        let disposition = self.disposition.unwrap_or_default().to_ascii_lowercase();
        let processor = self.content_type.and_then(RequestBodyProcessor::from_content_type);
        // Go, Rack and formidable read fields from other multipart types too.
        let is_field = disposition.starts_with(FORM_DATA);
        if is_field {
            self.collect_field(collector)?;
        } else {
            let may_be_field = self.content_type.is_none() && contains(&disposition, b"name");
            // Rules for part headers are written for forms, and would deny every SOAP attachment.
            collector.add_part_headers(b"", if may_be_field { &self.header_lines } else { &[] })?;
            collector.record_file_data(self.data);
            if may_be_field {
                self.flag_ambiguous_encoding(collector);
                collector.add_argument(b"", self.data)?;
            }
        }
        if processor.is_some() {
            self.flag_ambiguous_encoding(collector);
        }
        match processor {
            Some(RequestBodyProcessor::Multipart) => Ok(()),
            Some(processor) => processor.parse(self.data, b"", collector),
            None => RequestBodyProcessor::parse_sniffed(self.data, collector),
        }
    }

    /// Flags data that an upstream would decode differently from what the rules see.
    fn flag_ambiguous_encoding(&self, collector: &mut BodyCollector) {
        let kind = self.content_type.unwrap_or_default();
        if self.has_transfer_encoding || !content_type::has_inspectable_charset(kind) {
            collector.flag_ambiguity("a part has an unsupported encoding");
        }
        if RequestBodyProcessor::from_content_type(kind) == Some(RequestBodyProcessor::Multipart) {
            collector.flag_ambiguity("nested multipart body");
        }
    }
}

/// The names in `form-data; name="a"; filename="b"`.
#[derive(Default)]
struct DispositionNames {
    field_name: Vec<u8>,
    /// `filename*` if present, then `filename`.
    file_names: Vec<Vec<u8>>,
}

impl DispositionNames {
    fn parse(disposition: &[u8]) -> Option<DispositionNames> {
        let (kind, rest) = disposition.split_at_checked(FORM_DATA.len())?;
        let (mut field, mut file, mut extended) = (None, None, None);
        for parameter in content_type::parse_parameters(rest)? {
            let previous = match parameter.key {
                b"name" => field.replace(decode_value(parameter, b"[]")?),
                b"filename" => file.replace(decode_value(parameter, b"")?),
                b"filename*" => extended.replace(decode_extended_value(parameter)?),
                _ => return None,
            };
            if previous.is_some() {
                return None;
            }
        }
        // Parsers that do not support `filename*` would treat the file as a field.
        if !kind.eq_ignore_ascii_case(FORM_DATA) || extended.is_some() && file.is_none() {
            return None;
        }
        Some(DispositionNames {
            field_name: field?,
            file_names: extended.into_iter().chain(file).collect(),
        })
    }
}

/// Decodes a parameter value. An unquoted value may contain only token bytes and those in `extra`.
fn decode_value(Parameter { raw, is_quoted, .. }: Parameter<'_>, extra: &[u8]) -> Option<Vec<u8>> {
    if !is_quoted {
        // PHP reads single quotes as quotes.
        let is_plain = |byte: &u8| is_token_byte(*byte) && *byte != b'\'' || extra.contains(byte);
        return raw.iter().all(is_plain).then(|| raw.to_vec());
    }
    // Parsers that ignore quotes or escapes would find another parameter in the value.
    let lower = raw.to_ascii_lowercase();
    let is_parameter = |piece: &[u8]| {
        let key = piece.split(|byte| matches!(byte, b'=' | b'*')).next().unwrap_or_default();
        key.len() < piece.len() && matches!(key.trim_ascii(), b"name" | b"filename")
    };
    if lower.split(|byte| matches!(byte, b';' | b'"')).skip(1).any(is_parameter) {
        return None;
    }
    let mut decoded = Vec::with_capacity(raw.len());
    let mut bytes = raw.iter().copied().peekable();
    while let Some(byte) = bytes.next() {
        let escaped = bytes.next_if(|next| byte == b'\\' && matches!(next, b'"' | b'\\'));
        decoded.push(escaped.unwrap_or(byte));
    }
    Some(decoded)
}

/// Decodes a value such as `utf-8''a%20b` (RFC 8187).
fn decode_extended_value(Parameter { raw, is_quoted, .. }: Parameter<'_>) -> Option<Vec<u8>> {
    let (charset, encoded) = raw.split_at_checked(UTF8_PREFIX.len())?;
    // For PHP, a third single quote hides the parameters that follow. Go trims non-ASCII spaces.
    let is_plain = encoded.is_ascii() && !encoded.contains(&b'\'');
    if is_quoted || !charset.eq_ignore_ascii_case(UTF8_PREFIX) || !is_plain {
        return None;
    }
    let mut decoded = Vec::new();
    Step::UrlDecode.apply(encoded, &mut decoded);
    Some(decoded)
}

const FORM_DATA: &[u8] = b"form-data";
const UTF8_PREFIX: &[u8] = b"utf-8''";
const IDENTITY_ENCODINGS: [&[u8]; 4] = [b"7bit", b"8bit", b"binary", b"identity"];
/// PHP splits a longer line than 5,120 bytes into two headers.
const LINE_BYTES_MAX: usize = 4096;
const HEADER_LINES_MAX: usize = 16;
