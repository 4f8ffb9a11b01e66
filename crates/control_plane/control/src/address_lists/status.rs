//! The size, age and errors of an address list, for the API.

use std::time::UNIX_EPOCH;

use serde::Serialize;

use super::tracked_source::TrackedSource;

/// An address list on one node.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AddressListStatus {
    name: String,
    /// The addresses and ranges of all its sources. Adjacent ones of a source count once.
    size: usize,
    /// When its oldest source was loaded; `null` if none is.
    loaded_at: Option<String>,
    /// The sources whose last refresh has failed, in the words of their findings.
    errors: Vec<String>,
}

impl AddressListStatus {
    pub(super) fn new<'a>(name: &str, sources: impl Iterator<Item = &'a TrackedSource>) -> Self {
        let (mut size, mut times, mut errors) = (0, Vec::new(), Vec::new());
        for source in sources {
            errors.extend(source.diagnostic(name).map(|finding| finding.message));
            let Some(entries) = source.entries() else { continue };
            size += entries.ranges.as_slice().len();
            times.extend(Some(entries.loaded_at).filter(|time| *time != UNIX_EPOCH));
        }
        let format = |time| util::rfc3339::format(util::unix_seconds(time).cast_signed());
        Self { name: name.to_owned(), size, loaded_at: times.into_iter().min().map(format), errors }
    }
}
