//! Traefik v2 matchers, kept for migration. Several arguments mean "any of", and hosts and paths
//! may contain `{name}` or `{name:pattern}` variables.

mod client_ip;
pub(super) mod headers;
pub(super) mod headers_regexp;
pub(super) mod host;
mod host_header;
pub(super) mod host_regexp;
mod method;
pub(super) mod path;
mod path_prefix;
pub(super) mod query;
pub(crate) mod template;

use crate::matchers::Definition;

pub(super) const DEFINITIONS: &[&Definition] = &[
    &client_ip::DEFINITION,
    &headers::DEFINITION,
    &headers_regexp::DEFINITION,
    &host::DEFINITION,
    &host_header::DEFINITION,
    &host_regexp::DEFINITION,
    &method::DEFINITION,
    &path::DEFINITION,
    &path_prefix::DEFINITION,
    &query::DEFINITION,
];

/// Groups the arguments into pairs.
fn argument_pairs(arguments: &[Vec<u8>]) -> Result<impl Iterator<Item = (&[u8], &[u8])>, String> {
    if !arguments.len().is_multiple_of(2) {
        let list = crate::go_text::format_list(arguments);
        return Err(format!("mux: number of parameters must be multiple of 2, got {list}"));
    }
    Ok(arguments.as_chunks().0.iter().map(|[name, value]| (name.as_slice(), value.as_slice())))
}
