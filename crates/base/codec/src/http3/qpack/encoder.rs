//! hot path: the QPACK encoder.

use bytes::BytesMut;
use header_list::HeaderList;
use http::StatusCode;
use http::header::{HeaderName, HeaderValue};

use super::static_table::{STATIC_TABLE, STATUS_NAME_INDEX, name_indices, status_index};
use super::{
    INDEXED, INDEXED_STATIC, LITERAL, LITERAL_NEVER_INDEXED, NAME_REF, NAME_REF_NEVER_INDEXED,
    NAME_REF_STATIC,
};
use crate::field_section::{integer, string};

/// Encodes the status, if any, and the fields. Trailers have no status.
pub(in crate::http3) fn encode(
    status: Option<StatusCode>,
    fields: &HeaderList,
    out: &mut BytesMut,
) {
    // Nothing refers to a dynamic table.
    out.extend_from_slice(&[0, 0]);
    if let Some(status) = status {
        match status_index(status.as_u16()) {
            Some(index) => integer::encode(out, INDEXED | INDEXED_STATIC, 6, index),
            None => {
                integer::encode(out, NAME_REF | NAME_REF_STATIC, 4, STATUS_NAME_INDEX);
                string::encode(out, 0, 7, status.as_str().as_bytes());
            }
        }
    }
    for (name, value) in fields {
        encode_field(name, value, out);
    }
}

fn encode_field(name: &HeaderName, value: &HeaderValue, out: &mut BytesMut) {
    let bytes = value.as_bytes();
    let is_sensitive = value.is_sensitive();
    let indices = name_indices(name);
    let is_exact_match = |index: &&u8| {
        let entry = &STATIC_TABLE[usize::from(**index)];
        entry.value.as_ref().is_some_and(|value| value.as_bytes() == bytes)
    };
    match (indices.iter().find(is_exact_match), indices.first()) {
        (Some(index), _) => {
            return integer::encode(out, INDEXED | INDEXED_STATIC, 6, (*index).into());
        }
        (None, Some(index)) => {
            let never_indexed = if is_sensitive { NAME_REF_NEVER_INDEXED } else { 0 };
            integer::encode(out, NAME_REF | NAME_REF_STATIC | never_indexed, 4, (*index).into());
        }
        (None, None) => {
            let never_indexed = if is_sensitive { LITERAL_NEVER_INDEXED } else { 0 };
            string::encode(out, LITERAL | never_indexed, 3, name.as_str().as_bytes());
        }
    }
    string::encode(out, 0, 7, bytes);
}
