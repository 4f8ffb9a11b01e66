//! Holds a generated page until its client has read it, within limits that all pages share.

use std::collections::VecDeque;
use std::fs::File;
use std::sync::{Arc, Once};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use exchange::{Body, BodyError, BodyFrame, BodyStream};

use super::temp_file::{DiskQuota, SpoolFile};
use super::{CHUNK_BYTES, MemoryPool, PooledBuffer, SpoolError, write_chunk};

/// A page that is being written. One that outgrows its buffer moves to a temporary file entirely,
/// so slow readers of large pages leave the memory to small ones.
pub struct PageSpool {
    file: Option<Arc<SpoolFile>>,
    file_length: u64,
    /// The chunks after the file, once a write to it has failed.
    overflow_chunks: VecDeque<Bytes>,
    buffer: PooledBuffer,
}

impl PageSpool {
    /// Appends to the page. Fails if neither the disk nor the memory has room.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<(), SpoolError> {
        loop {
            data = &data[self.buffer.append(data)..];
            if data.is_empty() {
                return Ok(());
            }
            if !self.overflow_chunks.is_empty() && self.buffer.as_ref().len() < BUFFER_BYTES {
                return Err(SpoolError::NoRoom);
            }
            self.flush().await;
        }
    }

    /// Returns the page, with a known length. `stream_file` gets the file and its length.
    pub async fn finish(mut self, stream_file: fn(Arc<File>, u64) -> Body) -> Body {
        if self.file.is_some() {
            self.flush().await;
        }
        let Self { file, file_length: length, overflow_chunks: mut chunks, buffer } = self;
        let last = buffer.into_bytes();
        if file.is_none() && chunks.is_empty() && last.len() <= CHUNK_BYTES {
            return Body::Full(last);
        }
        chunks.extend(Some(last).filter(|it| !it.is_empty()));
        let start = file
            .as_ref()
            .map_or(Body::Empty, |spooled| stream_file(Arc::clone(&spooled.file), length));
        Body::Stream(Box::new(PageBody { file: start, _reservation: file, chunks }))
    }

    async fn flush(&mut self) {
        let next = PooledBuffer::new(&MEMORY_POOL, BUFFER_BYTES);
        let chunk = std::mem::replace(&mut self.buffer, next).into_bytes();
        if self.overflow_chunks.is_empty() {
            match write_chunk(self.file.clone(), &DISK_QUOTA, chunk.clone()).await {
                Ok(file) => {
                    self.file = Some(file);
                    self.file_length += chunk.len() as u64;
                    return;
                }
                Err(error) => WARN_ONCE.call_once(|| {
                    tracing::warn!(%error, "failed to spool a page: TMPDIR needs writable space");
                }),
            }
        }
        self.overflow_chunks.push_back(chunk);
        self.buffer = PooledBuffer::new(&OVERFLOW_MEMORY, BUFFER_BYTES);
    }
}

impl Default for PageSpool {
    fn default() -> Self {
        let buffer = PooledBuffer::new(&MEMORY_POOL, BUFFER_BYTES);
        Self { file: None, file_length: 0, overflow_chunks: VecDeque::new(), buffer }
    }
}

/// Yields small frames, because a filter's copy of a frame is charged to no pool.
struct PageBody {
    file: Body,
    _reservation: Option<Arc<SpoolFile>>,
    chunks: VecDeque<Bytes>,
}

impl BodyStream for PageBody {
    fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame, BodyError>>> {
        if let Some(frame) = ready!(self.file.poll_frame(context)) {
            return Poll::Ready(Some(frame));
        }
        let Some(mut chunk) = self.chunks.pop_front() else { return Poll::Ready(None) };
        if chunk.len() > CHUNK_BYTES {
            self.chunks.push_front(chunk.split_off(CHUNK_BYTES));
        }
        Poll::Ready(Some(Ok(BodyFrame::Data(chunk))))
    }

    fn remaining(&self) -> Option<u64> {
        Some(self.file.length()? + self.chunks.iter().map(|it| it.len() as u64).sum::<u64>())
    }

    fn poll_upload(&mut self, _context: &mut Context<'_>) {}
}

const BUFFER_BYTES: usize = 256 << 10;
static MEMORY_POOL: MemoryPool = MemoryPool::new(128, 16 << 20);
/// Holds 48 MiB, because an eighth of each buffer is not charged.
static OVERFLOW_MEMORY: MemoryPool = MemoryPool::last_resort(42 << 20);
/// Pages leave more space free than uploads.
static DISK_QUOTA: DiskQuota = DiskQuota::new(8 << 30, 2);
static WARN_ONCE: Once = Once::new();
