//! hot path: the QPACK decoder.

use super::static_table::STATIC_TABLE;
use super::{
    INDEXED, INDEXED_STATIC, LITERAL, LITERAL_NEVER_INDEXED, NAME_REF, NAME_REF_NEVER_INDEXED,
    NAME_REF_STATIC,
};
use crate::field_section::{DecodeError, FieldEntry, FieldName, integer, string};

/// Passes each field of a section to `on_field`, stopping at its first error.
pub(in crate::http3) fn decode(
    mut section: &[u8],
    mut on_field: impl FnMut(FieldEntry) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    let section = &mut section;
    // RFC 9204, 4.5.1: the Required Insert Count must be zero, so the Base is irrelevant.
    if integer::decode(section, 8) != Some(0) {
        return Err(DecodeError);
    }
    integer::decode(section, 7).ok_or(DecodeError)?;
    while let Some(&first) = section.first() {
        if first & INDEXED != 0 {
            let is_static = first & INDEXED_STATIC != 0;
            let index = integer::decode(section, 6).ok_or(DecodeError)?;
            on_field(static_entry(index, is_static)?.clone())?;
            continue;
        }
        let (name, name_length, is_sensitive) = if first & NAME_REF != 0 {
            let is_static = first & NAME_REF_STATIC != 0;
            let index = integer::decode(section, 4).ok_or(DecodeError)?;
            let entry = static_entry(index, is_static)?;
            (entry.name.clone(), entry.name_length, first & NAME_REF_NEVER_INDEXED != 0)
        } else if first & LITERAL != 0 {
            let (name, length) =
                string::decode(section, 3, |name| (FieldName::parse(name), name.len()))?;
            (name, length, first & LITERAL_NEVER_INDEXED != 0)
        } else {
            return Err(DecodeError);
        };
        let (mut value, value_length) =
            string::decode(section, 7, |value| (name.parse_value(value), value.len()))?;
        if let Some(value) = value.as_mut().filter(|_| is_sensitive) {
            value.set_sensitive(true);
        }
        on_field(FieldEntry { name, value, name_length, value_length })?;
    }
    Ok(())
}

fn static_entry(index: usize, is_static: bool) -> Result<&'static FieldEntry, DecodeError> {
    STATIC_TABLE.get(index).filter(|_| is_static).ok_or(DecodeError)
}
