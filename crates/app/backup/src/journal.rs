//! The journal's segments, which a node appends to and compacts at any time.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Take};

use anyhow::{Result, bail};
use replication::Record;
use replication::kinds::REVOCATIONS_PREFIX;

use crate::archive::FileContent;
use crate::files;
use crate::layout::NodeLayout;

/// A segment as it was when it was opened, even if a compaction deletes it.
pub(crate) struct OpenSegment {
    pub(crate) name: String,
    file: Take<File>,
}

impl OpenSegment {
    /// Returns the complete lines.
    pub(crate) fn read(&mut self) -> Result<FileContent> {
        let mut bytes = Vec::new();
        self.file.read_to_end(&mut bytes)?;
        bytes.truncate(bytes.iter().rposition(|it| *it == b'\n').map_or(0, |end| end + 1));
        Ok(FileContent::private(bytes))
    }
}

/// Opens the segments of one moment.
pub(crate) fn open_segments(layout: &NodeLayout) -> Result<Vec<OpenSegment>> {
    let directory = files::resolve(&layout.data_dir.join("journal"))?;
    for _ in 0..ATTEMPTS_MAX {
        let (listed, mut segments) = (files::read_dir(&directory)?, Vec::new());
        for (name, path) in listed.iter().filter(|(name, _)| name.contains(".log")) {
            let Some(file) = files::open(path)? else { continue };
            let length = file.metadata()?.len();
            segments.push(OpenSegment { name: format!("journal/{name}"), file: file.take(length) });
        }
        // Names are never reused, so a compaction changes the list.
        if files::read_dir(&directory)? == listed {
            return Ok(segments);
        }
    }
    bail!("the journal keeps changing; try again")
}

/// Returns the lines with session revocations and the local CA's roots. They only add up, so they
/// merge into any journal.
pub(crate) fn read_permanent_records(layout: &NodeLayout) -> Result<Vec<u8>> {
    let is_permanent = |record: Record| {
        record.key.starts_with(REVOCATIONS_PREFIX)
            || !layout.is_data_node && acme::is_local_root_record(&record.key)
    };
    let is_kept = |line: &&[u8]| {
        let json = line.splitn(2, |it| *it == b' ').nth(1).unwrap_or_default();
        serde_json::from_slice(json).is_ok_and(is_permanent)
    };
    let mut found = BTreeSet::new();
    for mut segment in open_segments(layout)? {
        let bytes = segment.read()?.bytes;
        found.extend(bytes.split_inclusive(|it| *it == b'\n').filter(is_kept).map(Vec::from));
    }
    Ok(found.into_iter().flatten().collect())
}

pub(crate) fn new_segment_name() -> String {
    format!("journal/{:016x}{EXTENSION}", fastrand::u64(..))
}

pub(crate) fn has_later_format(name: &str) -> bool {
    name.starts_with("journal/") && !name.ends_with(EXTENSION)
}

const EXTENSION: &str = ".log1";
const ATTEMPTS_MAX: usize = 1000;
