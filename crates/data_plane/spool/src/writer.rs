//! Stores a body as it arrives: in a shared pool, then in a file, and in memory again if that fails.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use exchange::{Body, BodyFrame};
use header_list::HeaderList;
use telemetry::memory_charge::MemoryCharge;
use util::memory_pressure::MemoryPressure;

use super::temp_file::{DiskQuota, SpoolFile, has_many_files};
use super::{
    CHUNK_BYTES, MemoryPool, PoolReservation, PooledBuffer, SpoolError, SpoolLimits, SpoolPurpose,
    SpooledBody, upload, write_chunk,
};

/// The bytes are in `prefix`, `file`, `overflow_chunks` and `pending_data`, in this order.
pub(super) struct SpoolWriter {
    limits: SpoolLimits,
    quota: &'static DiskQuota,
    overflow_pool: &'static MemoryPool,
    prefix: PooledBuffer,
    /// The announced length, if it allows the body to stay in memory.
    small_length: Option<u64>,
    /// Set once `pending_data` has the memory for the rest of the body.
    rest_reservation: Option<PoolReservation>,
    file: Option<Arc<SpoolFile>>,
    /// Why the file takes no more.
    disk_error: Option<SpoolError>,
    overflow_chunks: Vec<Bytes>,
    pending_data: Vec<u8>,
    length: u64,
    trailers: Option<HeaderList>,
}

impl SpoolWriter {
    pub(super) fn new(limits: SpoolLimits, length: Option<u64>) -> Self {
        let (pool, quota, overflow_pool) = match limits.purpose {
            SpoolPurpose::Buffered => (&BODY_POOL, &DISK_QUOTA, &OVERFLOW_POOL),
            SpoolPurpose::Configured => (&CONFIGURED_POOL, &DISK_QUOTA, &OVERFLOW_POOL),
            SpoolPurpose::Replayed => (&BODY_POOL, &REPLAY_DISK_QUOTA, &OVERFLOW_POOL),
            SpoolPurpose::Inspected => (&INSPECTION_POOL, &DISK_QUOTA, &INSPECTION_OVERFLOW_POOL),
            SpoolPurpose::InspectedWhole => {
                (&INSPECTION_POOL, &WHOLE_INSPECTION_DISK_QUOTA, &upload::OVERFLOW_POOL)
            }
            SpoolPurpose::Upload => {
                (&upload::MEMORY_POOL, &upload::DISK_QUOTA, &upload::OVERFLOW_POOL)
            }
        };
        let prefix_bytes_max = limits.memory_bytes_max.min(length.unwrap_or(u64::MAX));
        Self {
            limits,
            quota,
            overflow_pool,
            prefix: PooledBuffer::new(
                pool,
                usize::try_from(prefix_bytes_max).unwrap_or(usize::MAX),
            ),
            small_length: length.filter(|length| *length <= limits.memory_bytes_max),
            rest_reservation: None,
            file: None,
            disk_error: None,
            overflow_chunks: Vec::new(),
            pending_data: Vec::new(),
            length: 0,
            trailers: None,
        }
    }

    /// Reads `body` to its end. After an error, the writer still has all that it has read.
    pub(super) async fn read_from(&mut self, body: &mut Body) -> Result<(), SpoolError> {
        loop {
            let polled = poll_fn(|context| match body.poll_frame(context) {
                Poll::Pending if self.pending_data.len() < STALLED_BYTES_MAX => Poll::Pending,
                Poll::Pending if self.rest_reservation.is_some() => Poll::Pending,
                polled => Poll::Ready(polled),
            });
            let Poll::Ready(frame) = polled.await else {
                // The sender resumes while this waits for the disk, and nothing reads its data.
                let _unread = MemoryCharge::new(CHUNK_BYTES);
                self.flush().await?;
                continue;
            };
            match frame.transpose().map_err(SpoolError::Body)? {
                Some(BodyFrame::Data(data)) => {
                    self.length += data.len() as u64;
                    self.pending_data.extend_from_slice(&data[self.prefix.append(&data)..]);
                }
                Some(BodyFrame::Trailers(fields)) => {
                    self.trailers = Some(fields);
                    *body = Body::Empty;
                }
                None => return self.flush().await,
            }
            if self.limits.is_exceeded_by(self.length) {
                return Err(SpoolError::TooLarge);
            }
            if self.pending_data.len() >= WRITE_BYTES_MIN {
                self.flush().await?;
            }
        }
    }

    pub(super) fn finish(mut self) -> SpooledBody {
        if !self.pending_data.is_empty() {
            let chunk =
                OverflowChunk { data: self.pending_data, _reservation: self.rest_reservation };
            self.overflow_chunks.push(Bytes::from_owner(chunk));
        }
        let in_memory_prefix = self.prefix.into_bytes();
        let overflow_bytes: usize = self.overflow_chunks.iter().map(Bytes::len).sum();
        SpooledBody {
            file_length: self.length - (in_memory_prefix.len() + overflow_bytes) as u64,
            in_memory_prefix,
            file: self.file,
            overflow_chunks: self.overflow_chunks.into(),
            length: self.length,
            trailers: self.trailers,
        }
    }

    /// Takes the memory for the rest of a body that has no disk. Otherwise a burst of uploads would
    /// fill the memory with their beginnings, and none would finish.
    fn claim_rest(&mut self) -> Option<PoolReservation> {
        let has_no_disk = self.disk_error.is_some()
            || self.file.as_ref().is_some_and(|file| file.is_memory_backed);
        let rest = self.small_length.filter(|_| has_no_disk)?.checked_sub(self.length)?;
        let pending_bytes = self.pending_data.len();
        let rest = usize::try_from(rest).ok().filter(|rest| *rest <= CLAIM_BYTES_MAX)?;
        let reservation = self.overflow_pool.try_reserve(pending_bytes + rest)?;
        // The monitor sees only pages that were written to.
        self.pending_data.reserve_exact(rest);
        self.pending_data.resize(pending_bytes + rest, 1);
        self.pending_data.truncate(pending_bytes);
        Some(reservation)
    }

    fn prefers_memory(&self) -> bool {
        self.small_length.is_some()
            && self.file.is_none()
            && matches!(self.limits.purpose, SpoolPurpose::Buffered | SpoolPurpose::Replayed)
            && !MemoryPressure::ShrinkCaches.is_reached()
            && has_many_files()
    }

    /// Moves the pending data to the file. Without one, a body may stay in memory up to its own
    /// limit, while the process has memory.
    async fn flush(&mut self) -> Result<(), SpoolError> {
        if self.rest_reservation.is_none() && MemoryPressure::ShrinkCaches.is_reached() {
            self.rest_reservation = self.claim_rest();
        }
        if self.pending_data.is_empty() || self.rest_reservation.is_some() {
            return Ok(());
        }
        let chunk = Bytes::from(std::mem::take(&mut self.pending_data));
        let disk_error = match self.disk_error.take() {
            Some(error) => error,
            None if self.prefers_memory() => SpoolError::NoRoom,
            None => match write_chunk(self.file.clone(), self.quota, chunk.clone()).await {
                Ok(file) => {
                    self.file = Some(file);
                    return Ok(());
                }
                Err(error) => error,
            },
        };
        let is_allowed = self.length <= self.limits.memory_bytes_max;
        let Some(reservation) = self.overflow_pool.try_reserve(chunk.len()).filter(|_| is_allowed)
        else {
            self.overflow_chunks.push(chunk);
            let is_memory_short = is_allowed && MemoryPressure::RefuseRequests.is_reached();
            return Err(if is_memory_short { SpoolError::NoRoom } else { disk_error });
        };
        let chunk = OverflowChunk { data: chunk[..].into(), _reservation: Some(reservation) };
        self.overflow_chunks.push(Bytes::from_owner(chunk));
        self.disk_error = Some(disk_error);
        Ok(())
    }
}

struct OverflowChunk {
    data: Vec<u8>,
    _reservation: Option<PoolReservation>,
}

impl AsRef<[u8]> for OverflowChunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A larger claim could pass the memory limit between two measurements.
const CLAIM_BYTES_MAX: usize = 1 << 20;
/// Two reads from a socket. A third would double the buffer.
const WRITE_BYTES_MIN: usize = CHUNK_BYTES / 4 * 3;
/// A body whose sender pauses keeps less than this outside its pool and its file.
const STALLED_BYTES_MAX: usize = 16 << 10;

/// Memory for all bodies that are buffered or may be replayed. Beyond it, they go to files early.
static BODY_POOL: MemoryPool = MemoryPool::new(32, 16 << 20);
/// The same, for bodies that middlewares inspect.
static INSPECTION_POOL: MemoryPool = MemoryPool::new(64, 16 << 20);
static CONFIGURED_POOL: MemoryPool = MemoryPool::new(2, usize::MAX);
static OVERFLOW_POOL: MemoryPool = MemoryPool::last_resort(usize::MAX);
static INSPECTION_OVERFLOW_POOL: MemoryPool = MemoryPool::last_resort(16 << 20);
/// The files of all bodies that middlewares buffer or inspect.
static DISK_QUOTA: DiskQuota = DiskQuota::new(8 << 30, 0);
/// These bodies may have any size, so they leave a margin to the others.
static WHOLE_INSPECTION_DISK_QUOTA: DiskQuota = DiskQuota::new(8 << 30, 1);
/// These bodies can do without files, so they leave space to the others.
static REPLAY_DISK_QUOTA: DiskQuota = DiskQuota::new(8 << 30, 5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prepend_bytes;
    use crate::tests::{block_on, read};

    #[test]
    fn body_split_between_memory_and_disk_reads_back_intact() {
        static SMALL_QUOTA: DiskQuota = DiskQuota::new(100_000, 0);
        static NO_QUOTA: DiskQuota = DiskQuota::new(0, 0);
        static NO_POOL: MemoryPool = MemoryPool::new(1, 0);
        let mut random = fastrand::Rng::with_seed(1);
        let text: Bytes = (0..400_000).map(|_| random.u8(..)).collect();
        for quota in [&SMALL_QUOTA, &NO_QUOTA].repeat(50) {
            let text = text.slice(..random.usize(1..text.len()));
            let pieces = text.chunks(random.usize(5000..70_000)).rev();
            let mut body = pieces
                .fold(Body::Empty, |rest, piece| prepend_bytes(text.slice_ref(piece), rest, None));
            let limits = SpoolLimits::new(300_000, 0).expect("valid limits");
            let prefix = PooledBuffer::new(&NO_POOL, 300_000);
            let mut writer = SpoolWriter { quota, prefix, ..SpoolWriter::new(limits, None) };
            assert_eq!(block_on(writer.read_from(&mut body)).is_ok(), text.len() <= 300_000);
            let spooled = writer.finish();
            let length = random.usize(..=spooled.length() as usize);
            assert!(spooled.read_blocking(length).expect("a file") == text[..length]);
            let copy = spooled.replay().try_clone().expect("a buffered body");
            assert!([block_on(read(copy)), block_on(read(body))].concat() == text);
        }
    }
}
