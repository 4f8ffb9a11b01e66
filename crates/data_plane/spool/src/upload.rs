//! Spools uploads for application servers, which must never get a truncated body.

use std::io;

use exchange::Body;

use super::temp_file::{DiskQuota, SpoolFile, spawn_file_io};
use super::{MemoryPool, ReplayBody, SpoolError, SpoolLimits, SpoolPurpose, SpooledBody, spool};

/// Receives a body completely, and returns it with a known length and without trailers. Without a
/// usable temporary directory, the bodies that fit stay in memory.
pub async fn spool_upload(mut body: Body) -> Result<Body, SpoolError> {
    let length = body.length();
    // A middleware or an earlier attempt may have spooled it.
    let is_spooled = body.zero_copy_source().is_some_and(|stream| stream.is::<ReplayBody>());
    if !matches!(body, Body::Stream(_)) || is_spooled && length.is_some() {
        return Ok(body);
    }
    Ok(spool_any_size(body, SpoolPurpose::Upload).await?.without_trailers().replay())
}

/// Receives a body completely, for a service that inspects all of it.
pub async fn spool_whole_for_inspection(body: Body) -> Result<SpooledBody, SpoolError> {
    spool_any_size(body, SpoolPurpose::InspectedWhole).await
}

async fn spool_any_size(body: Body, purpose: SpoolPurpose) -> Result<SpooledBody, SpoolError> {
    let length = body.length();
    let mut limits = SpoolLimits { purpose, ..SpoolLimits::with_max_bytes(None) };
    if length.is_none_or(|length| length > limits.memory_bytes_max)
        && let Err(error) = check_disk(length.unwrap_or(MEMORY_BYTES as u64)).await
    {
        limits.memory_bytes_max = MEMORY_BYTES as u64;
        if length.is_some_and(|length| length > limits.memory_bytes_max) {
            return Err(SpoolError::Disk(error));
        }
    }
    spool(body, limits).await
}

/// Fails if the temporary directory cannot take a file of this length now.
async fn check_disk(length: u64) -> io::Result<()> {
    let checked = spawn_file_io(move || SpoolFile::create(&DISK_QUOTA)?.check_space(length));
    checked.await.map_err(io::Error::other)?
}

const MEMORY_BYTES: usize = 64 << 20;
/// Memory for all uploads. Beyond it, they go to files early.
pub(super) static MEMORY_POOL: MemoryPool = MemoryPool::new(64, MEMORY_BYTES);
/// Memory for the uploads that no file takes.
pub(super) static OVERFLOW_POOL: MemoryPool = MemoryPool::last_resort(MEMORY_BYTES);
/// Uploads may have any size, so only the free space limits them.
pub(super) static DISK_QUOTA: DiskQuota = DiskQuota::new(u64::MAX, 1);
