//! Body spooling: the start of a body stays in memory, and the rest goes to an unlinked temporary
//! file.
//!
//! File I/O runs on tokio's blocking threads, so a slow disk does not block other requests. The
//! total size of all files is bounded.
//!
//! Start at [`SpooledBody`], which `writer.rs` fills.
//!
//! - Requests: `upload.rs`, `body_prefix.rs`
//! - Responses: `read_ahead.rs`, `page.rs`
//! - Data that is read while more arrives: `disk_queue.rs`
//! - Limits on memory and disk: `memory_pool.rs`, `spare_pool.rs`, `temp_file.rs`

mod body_prefix;
mod disk_queue;
mod memory_pool;
mod page;
mod read_ahead;
mod spare_pool;
mod temp_file;
mod upload;
mod writer;

use std::any::Any;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::os::unix::fs::FileExt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use exchange::{Body, BodyError, BodyFrame, BodyStream};
use header_list::HeaderList;
use tokio::task::JoinHandle;

pub use self::body_prefix::{
    ReplayOutcome, buffer_for_replay, buffer_pooled, prepend_bytes, read_body_prefix,
    read_body_prefix_timeout,
};
pub use self::disk_queue::DiskQueue;
pub use self::memory_pool::{MemoryPool, PoolReservation, PooledBuffer};
pub use self::page::PageSpool;
pub use self::read_ahead::read_ahead;
pub use self::spare_pool::{SparePool, SpareReservation, spare_bytes};
use self::temp_file::{DiskQuota, SpoolFile, append};
pub use self::upload::{spool_upload, spool_whole_for_inspection};
use self::writer::SpoolWriter;

/// Memory and total size limits for a spooled body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpoolLimits {
    memory_bytes_max: u64,
    /// `None` means limited only by the available space.
    bytes_max: Option<u64>,
    purpose: SpoolPurpose,
}

/// Selects the limits that a body shares with others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpoolPurpose {
    Buffered,
    /// The operator has raised the memory per body, so the shared pool does not apply.
    Configured,
    Replayed,
    Inspected,
    /// No setting limits its size, so it must not take the space of other bodies.
    InspectedWhole,
    Upload,
}

/// Why a body could not be spooled.
#[derive(Debug, thiserror::Error)]
pub enum SpoolError {
    #[error("the body exceeds the size limit")]
    TooLarge,
    #[error("the limit on memory or temporary files is reached")]
    NoRoom,
    #[error(transparent)]
    Body(BodyError),
    #[error("temporary file: {0}")]
    Disk(#[from] io::Error),
}

/// A fully read body that can be replayed any number of times.
#[derive(Clone, Default)]
pub struct SpooledBody {
    in_memory_prefix: Bytes,
    file: Option<Arc<SpoolFile>>,
    file_length: u64,
    /// The chunks after the file, which it did not take.
    overflow_chunks: VecDeque<Bytes>,
    length: u64,
    trailers: Option<HeaderList>,
}

/// Default memory limit per body.
const MEMORY_BYTES_DEFAULT: u64 = 1 << 20;
/// Bytes per file read or write.
const CHUNK_BYTES: usize = 64 << 10;

impl SpoolLimits {
    /// Creates limits from the settings. Zero means the default for `memory` and no limit for
    /// `total`.
    ///
    /// # Errors
    /// Traefik's message if a value is negative.
    pub fn new(memory: i64, total: i64) -> Result<Self, String> {
        let memory =
            u64::try_from(memory).map_err(|_| format!("mem bytes should be >= 0 got {memory}"))?;
        let total =
            u64::try_from(total).map_err(|_| format!("max bytes should be >= 0 got {total}"))?;
        let bytes_max = (total > 0).then_some(total);
        let memory = if memory == 0 { MEMORY_BYTES_DEFAULT } else { memory };
        let memory_bytes_max = memory.min(bytes_max.unwrap_or(memory));
        let is_raised = memory > MEMORY_BYTES_DEFAULT;
        let purpose = if is_raised { SpoolPurpose::Configured } else { SpoolPurpose::Buffered };
        Ok(Self { memory_bytes_max, bytes_max, purpose })
    }

    /// Changes the maximum size of a body.
    #[must_use]
    pub fn map_bytes_max(self, change: impl FnOnce(Option<u64>) -> Option<u64>) -> Self {
        let bytes_max = change(self.bytes_max);
        let memory_bytes_max = self.memory_bytes_max.min(bytes_max.unwrap_or(u64::MAX));
        Self { memory_bytes_max, bytes_max, ..self }
    }
}

/// Reads a body to its end.
pub async fn spool(mut body: Body, limits: SpoolLimits) -> Result<SpooledBody, SpoolError> {
    if let Body::Full(bytes) = &body
        && bytes.len() as u64 <= limits.memory_bytes_max
    {
        return Ok(SpooledBody::from_bytes(bytes.clone(), None));
    }
    if body.length().is_some_and(|length| limits.is_exceeded_by(length)) {
        return Err(SpoolError::TooLarge);
    }
    let mut writer = SpoolWriter::new(limits, body.length());
    writer.read_from(&mut body).await?;
    Ok(writer.finish())
}

async fn write_chunk(
    file: Option<Arc<SpoolFile>>,
    quota: &'static DiskQuota,
    chunk: Bytes,
) -> Result<Arc<SpoolFile>, SpoolError> {
    append(file, quota, chunk).await.map_err(|error| SpoolError::Disk(io::Error::other(error)))?
}

impl SpoolLimits {
    /// Creates limits with the default memory limit and a total of `bytes_max`.
    pub fn with_max_bytes(bytes_max: Option<u64>) -> Self {
        let memory_bytes_max = MEMORY_BYTES_DEFAULT.min(bytes_max.unwrap_or(u64::MAX));
        Self { memory_bytes_max, bytes_max, purpose: SpoolPurpose::Buffered }
    }

    /// Creates the limits for a body that a middleware inspects.
    fn for_inspection() -> Self {
        Self { purpose: SpoolPurpose::Inspected, ..Self::with_max_bytes(None) }
    }

    /// Returns `true` if a body of this length exceeds the limit.
    pub fn is_exceeded_by(&self, length: u64) -> bool {
        self.bytes_max.is_some_and(|bytes_max| length > bytes_max)
    }
}

impl SpooledBody {
    /// Wraps a body that is already in memory.
    pub fn from_bytes(in_memory_prefix: Bytes, trailers: Option<HeaderList>) -> Self {
        Self {
            length: in_memory_prefix.len() as u64,
            in_memory_prefix,
            trailers,
            ..Self::default()
        }
    }

    pub fn length(&self) -> u64 {
        self.length
    }

    pub fn trailers(&self) -> Option<&HeaderList> {
        self.trailers.as_ref()
    }

    /// Returns `true` if [`Self::read_blocking`] does not touch the disk.
    pub fn is_in_memory(&self) -> bool {
        self.file.is_none()
    }

    /// Returns the first `bytes_max` bytes in one piece. Must not run on a worker, unless the body
    /// is in memory.
    pub fn read_blocking(&self, bytes_max: usize) -> io::Result<Bytes> {
        let length = usize::try_from(self.length).unwrap_or(usize::MAX).min(bytes_max);
        let prefix = &self.in_memory_prefix;
        if length <= prefix.len() {
            return Ok(prefix.slice(..length));
        }
        let mut bytes = Vec::with_capacity(length);
        bytes.extend_from_slice(prefix);
        if let Some(spooled) = &self.file {
            bytes.resize((prefix.len() as u64 + self.file_length).min(length as u64) as usize, 0);
            spooled.file.read_exact_at(&mut bytes[prefix.len()..], 0)?;
        }
        for chunk in &self.overflow_chunks {
            bytes.extend_from_slice(&chunk[..chunk.len().min(length - bytes.len())]);
        }
        Ok(bytes.into())
    }

    /// Drops the trailers, so that the body length can be announced.
    pub fn without_trailers(self) -> Self {
        Self { trailers: None, ..self }
    }

    /// Returns the complete body.
    pub fn replay(&self) -> Body {
        self.replay_as(false)
    }

    /// Like [`Self::replay`]. HTTP/2 allows trailers after a length that the sender has declared.
    fn replay_as(&self, has_declared_length: bool) -> Body {
        if self.in_memory_prefix.len() as u64 == self.length && self.trailers.is_none() {
            return Body::Full(self.in_memory_prefix.clone());
        }
        Body::Stream(Box::new(ReplayBody {
            rest: self.clone(),
            file_offset: 0,
            read_task: None,
            // Trailers require chunked framing, which has no announced length.
            announces_length: has_declared_length || self.trailers.is_none(),
        }))
    }
}

/// A stream that replays a spooled body.
struct ReplayBody {
    /// The parts that have not been replayed, and their length.
    rest: SpooledBody,
    file_offset: u64,
    read_task: Option<JoinHandle<io::Result<Bytes>>>,
    announces_length: bool,
}

impl BodyStream for ReplayBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        let rest = &mut self.rest;
        let file_bytes = rest.file_length - self.file_offset;
        let piece = if !rest.in_memory_prefix.is_empty() {
            std::mem::take(&mut rest.in_memory_prefix)
        } else if let Some(file) = rest.file.as_ref().filter(|_| file_bytes > 0) {
            let reading =
                self.read_task.get_or_insert_with(|| file.read(self.file_offset, file_bytes));
            let read = ready!(Pin::new(reading).poll(context));
            self.read_task = None;
            let Ok(Ok(piece)) = read else {
                tracing::error!("failed to read a temporary file");
                return Poll::Ready(Some(Err(BodyError::Cut)));
            };
            self.file_offset += piece.len() as u64;
            piece
        } else if let Some(chunk) = rest.overflow_chunks.pop_front() {
            chunk
        } else {
            return Poll::Ready(rest.trailers.take().map(|fields| Ok(BodyFrame::Trailers(fields))));
        };
        rest.length -= piece.len() as u64;
        Poll::Ready(Some(Ok(BodyFrame::Data(piece))))
    }

    fn remaining(&self) -> Option<u64> {
        self.announces_length.then_some(self.rest.length)
    }

    fn try_clone(&self) -> Option<Body> {
        Some(Body::Stream(Box::new(Self { rest: self.rest.clone(), read_task: None, ..*self })))
    }

    fn zero_copy_source(&mut self) -> Option<&mut dyn Any> {
        Some(self)
    }

    fn poll_upload(&mut self, _context: &mut Context<'_>) {}
}

#[cfg(test)]
mod tests {
    use exchange::BufferOutcome;
    use exchange::scripted_body::{ScriptedBody, ScriptedBodyStep};
    use http::{HeaderName, HeaderValue};

    use super::*;

    pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.expect("a runtime").block_on(future)
    }

    pub(crate) async fn read(mut body: Body) -> Vec<u8> {
        let mut read = Vec::new();
        while let Some(BodyFrame::Data(data)) =
            body.next_frame().await.transpose().expect("a whole body")
        {
            read.extend_from_slice(&data);
        }
        read
    }

    fn keep(limits: SpoolLimits, steps: Vec<ScriptedBodyStep>) -> Result<SpooledBody, SpoolError> {
        block_on(spool(ScriptedBody::build(None, steps), limits))
    }

    /// Keeps a body in memory of so many bytes, and gives it twice.
    fn check(memory: i64, steps: Vec<ScriptedBodyStep>, expected: &str) {
        let limits = SpoolLimits::new(memory, 0).expect("valid limits");
        let spooled = keep(limits, steps).expect("room");
        assert_eq!(spooled.file.is_some(), expected.len() > memory as usize);
        for length in [0, expected.len() / 2, expected.len()] {
            assert_eq!(spooled.read_blocking(length).expect("a file"), expected[..length]);
        }
        for _ in 0..2 {
            let body = spooled.replay();
            assert_eq!(body.length(), Some(expected.len() as u64));
            assert_eq!(block_on(read(body)), expected.as_bytes());
        }
    }

    #[test]
    fn body_stays_intact_when_memory_pool_is_full() {
        static POOL: MemoryPool = MemoryPool::new(1, 100_000);
        let text = Bytes::from("0123456789".repeat(10_000));
        let buffer = || {
            let body = prepend_bytes(text.slice(..7), text.slice(7..).into(), Some(100_000));
            block_on(buffer_pooled(body, 1 << 20, &POOL)).expect("a whole body")
        };
        let (BufferOutcome::Whole(first), BufferOutcome::TooLarge(second)) = (buffer(), buffer())
        else {
            panic!("the pool has room for one body");
        };
        assert_eq!(second.length(), Some(100_000));
        assert!(first == text && block_on(read(second)) == text);
    }

    #[test]
    fn body_spills_to_disk_beyond_memory_limit() {
        use ScriptedBodyStep::{Data, Pending};
        check(5, vec![], "");
        check(5, vec![Data("12"), Pending, Data("345")], "12345");
        check(5, vec![Data("1234"), Pending, Data("567"), Data("8")], "12345678");
        check(1, vec![Data("1234")], "1234");
    }

    #[test]
    fn spooled_body_spanning_several_chunks_reads_back_intact() {
        static LARGE: &str = include_str!("lib.rs");
        let steps = |count| (0..count).map(|_| ScriptedBodyStep::Data(LARGE)).collect();
        let count = 3 * CHUNK_BYTES / LARGE.len();
        check(1000, steps(count), &LARGE.repeat(count));
    }

    fn check_fault(memory: i64, all: i64, steps: Vec<ScriptedBodyStep>, expected: &str) {
        let fault = keep(SpoolLimits::new(memory, all).expect("valid limits"), steps).err();
        assert_eq!(fault.map(|fault| fault.to_string()).as_deref(), Some(expected));
    }

    #[test]
    fn oversized_or_truncated_body_is_an_error() {
        let too_large = "the body exceeds the size limit";
        check_fault(
            0,
            5,
            vec![ScriptedBodyStep::Data("123"), ScriptedBodyStep::Data("456")],
            too_large,
        );
        check_fault(1, 5, vec![ScriptedBodyStep::Data("123456")], too_large);
        let cut = "the peer closed or reset the connection mid-body";
        check_fault(
            0,
            0,
            vec![ScriptedBodyStep::Data("1"), ScriptedBodyStep::Broken(BodyError::Cut)],
            cut,
        );
        let limits = SpoolLimits::new(0, 5).expect("valid limits");
        let announced = block_on(spool(ScriptedBody::build(Some(6), vec![]), limits));
        assert!(matches!(announced, Err(SpoolError::TooLarge)));
    }

    #[test]
    fn trailers_are_kept() {
        let fields = HeaderList::from_iter([(
            HeaderName::from_static("x-t"),
            HeaderValue::from_static("1"),
        )]);
        let steps = vec![ScriptedBodyStep::Data("12"), ScriptedBodyStep::Trailers(fields)];
        let spooled = keep(SpoolLimits::new(0, 0).expect("valid limits"), steps).expect("room");
        let mut body = spooled.replay();
        assert_eq!(body.length(), None);
        let frames = block_on(async { (body.next_frame().await, body.next_frame().await) });
        assert!(matches!(frames.0, Some(Ok(BodyFrame::Data(_)))));
        assert!(matches!(frames.1, Some(Ok(BodyFrame::Trailers(fields))) if fields.len() == 1));
    }

    #[test]
    fn spool_file_is_unlinked() {
        let limits = SpoolLimits::new(1, 0).expect("valid limits");
        let spooled = keep(limits, vec![ScriptedBodyStep::Data("12345678")]).expect("room");
        let file = &spooled.file.as_ref().expect("a file").file;
        let links = std::os::unix::fs::MetadataExt::nlink(&file.metadata().expect("metadata"));
        assert_eq!(links, 0);
    }

    #[test]
    fn negative_limits_get_traefik_error_messages() {
        let error = |memory, all| SpoolLimits::new(memory, all).err();
        assert_eq!(error(-1, 0).as_deref(), Some("mem bytes should be >= 0 got -1"));
        assert_eq!(error(0, -2).as_deref(), Some("max bytes should be >= 0 got -2"));
        assert_eq!(error(-1, -2).as_deref(), Some("mem bytes should be >= 0 got -1"));
    }
}
