//! Bodies of cached responses. A body can be read while it is still being received.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;

/// A cached body, stored in chunks.
#[derive(Debug, Default)]
pub struct CachedBody {
    complete_body: OnceLock<CompleteBody>,
    /// The announced length, if known while the body is being received.
    content_length: Option<u64>,
    /// Locked briefly, and only until the body is complete.
    partial_body: Mutex<PartialBody>,
}

#[derive(Debug)]
struct CompleteBody {
    chunks: Box<[Bytes]>,
    /// End offset of each chunk, for readers to seek.
    end_offsets: Box<[u64]>,
}

#[derive(Debug, Default)]
struct PartialBody {
    chunks: Vec<Bytes>,
    /// As in [`CompleteBody`].
    end_offsets: Vec<u64>,
    has_ended: bool,
    reader_count: usize,
    reader_wakers: Vec<Waker>,
    /// The writer, if it is waiting for all readers to leave.
    writer_waker: Option<Waker>,
}

/// The result of one read.
#[derive(Debug, PartialEq, Eq)]
pub enum CachedChunk {
    Data(Bytes),
    /// End of the body.
    End,
    /// The body ended prematurely.
    Broken,
}

/// A reader over a byte range of a body.
#[derive(Debug)]
pub struct CachedBodyReader {
    body: Arc<CachedBody>,
    offset: u64,
    end_offset: Option<u64>,
}

impl CachedBody {
    /// Creates a complete body.
    #[must_use]
    pub fn from_bytes(body: Bytes) -> Self {
        let content = Self::default();
        let _ = content.complete_body.set(CompleteBody::new(vec![body]));
        content
    }

    /// Creates a body that has yet to be received.
    #[must_use]
    pub fn new_streaming(content_length: Option<u64>) -> Self {
        Self { content_length, ..Self::default() }
    }

    /// Returns the body if it is complete and contiguous.
    #[inline]
    #[must_use]
    pub fn as_contiguous(&self) -> Option<&Bytes> {
        match &*self.complete_body.get()?.chunks {
            [bytes] => Some(bytes),
            _ => None,
        }
    }

    /// Returns the length, if known.
    #[must_use]
    pub fn length(&self) -> Option<u64> {
        self.complete_body
            .get()
            .map(|whole| total_length(&whole.end_offsets))
            .or(self.content_length)
    }

    /// Appends a received chunk.
    pub fn push_chunk(&self, chunk: Bytes) {
        let waiting = {
            let mut arriving = self.lock_partial();
            let end = total_length(&arriving.end_offsets) + chunk.len() as u64;
            arriving.end_offsets.push(end);
            arriving.chunks.push(chunk);
            std::mem::take(&mut arriving.reader_wakers)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Marks the body as complete. `join` may merge the chunks into one.
    pub fn finish(&self, join: impl FnOnce(&[Bytes]) -> Option<Bytes>) {
        let chunks = self.lock_partial().chunks.clone();
        let chunks = match &chunks[..] {
            [] => vec![Bytes::new()],
            [_] => chunks,
            several => join(several).map_or(chunks.clone(), |joined| vec![joined]),
        };
        let _ = self.complete_body.set(CompleteBody::new(chunks));
        self.close();
    }

    /// Signals that no more data will arrive.
    pub fn close(&self) {
        let (waiting, chunks) = {
            let mut arriving = self.lock_partial();
            arriving.has_ended = true;
            // A complete body also holds its chunks in `complete_body`.
            let is_whole = self.complete_body.get().is_some();
            let chunks = if is_whole { std::mem::take(&mut arriving.chunks) } else { Vec::new() };
            (std::mem::take(&mut arriving.reader_wakers), chunks)
        };
        drop(chunks);
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Returns `true` if the body has ended before it was complete.
    #[inline]
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.complete_body.get().is_none() && self.has_ended_early()
    }

    #[cold]
    fn has_ended_early(&self) -> bool {
        // It may have completed since the caller looked.
        self.lock_partial().has_ended && self.complete_body.get().is_none()
    }

    /// Returns the number of bytes received so far for an incomplete body.
    #[must_use]
    pub fn received_bytes(&self) -> u64 {
        total_length(&self.lock_partial().end_offsets)
    }

    /// Waits until there are no readers.
    pub fn poll_no_readers(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut arriving = self.lock_partial();
        if arriving.reader_count == 0 {
            return Poll::Ready(());
        }
        arriving.writer_waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Returns a reader from `start` to `end_offset`, or to the end of the body.
    #[must_use]
    pub fn range_reader(self: &Arc<Self>, start: u64, end_offset: Option<u64>) -> CachedBodyReader {
        self.lock_partial().reader_count += 1;
        CachedBodyReader { body: Arc::clone(self), offset: start, end_offset }
    }

    fn lock_partial(&self) -> MutexGuard<'_, PartialBody> {
        self.partial_body.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CompleteBody {
    fn new(chunks: Vec<Bytes>) -> Self {
        let ends = chunks.iter().scan(0, |end, chunk| {
            *end += chunk.len() as u64;
            Some(*end)
        });
        Self { end_offsets: ends.collect(), chunks: chunks.into() }
    }
}

impl CachedBodyReader {
    /// Polls for the next chunk. Must not be called again after the body has ended or failed.
    pub fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<CachedChunk> {
        if self.end_offset.is_some_and(|end| self.offset >= end) {
            return Poll::Ready(CachedChunk::End);
        }
        if let Some(whole) = self.body.complete_body.get() {
            let chunk = chunk_at(&whole.chunks, &whole.end_offsets, self.offset);
            return Poll::Ready(self.advance(chunk).map_or(CachedChunk::End, CachedChunk::Data));
        }
        let content = Arc::clone(&self.body);
        let mut arriving = content.lock_partial();
        if let Some(chunk) =
            self.advance(chunk_at(&arriving.chunks, &arriving.end_offsets, self.offset))
        {
            return Poll::Ready(CachedChunk::Data(chunk));
        }
        if !arriving.has_ended {
            if !arriving.reader_wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                arriving.reader_wakers.push(context.waker().clone());
            }
            return Poll::Pending;
        }
        drop(arriving);
        // The body may have just completed.
        match self.body.complete_body.get() {
            Some(_) => self.poll_chunk(context),
            None => Poll::Ready(CachedChunk::Broken),
        }
    }

    /// Returns the number of remaining bytes, if known.
    #[must_use]
    pub fn remaining(&self) -> Option<u64> {
        let end = self.end_offset.or_else(|| self.body.length())?;
        Some(end.saturating_sub(self.offset))
    }

    fn advance(&mut self, chunk: Option<Bytes>) -> Option<Bytes> {
        let mut chunk = chunk?;
        if let Some(end) = self.end_offset {
            chunk.truncate(usize::try_from(end - self.offset).unwrap_or(usize::MAX));
        }
        self.offset += chunk.len() as u64;
        Some(chunk)
    }
}

impl Drop for CachedBodyReader {
    fn drop(&mut self) {
        let bringer = {
            let mut arriving = self.body.lock_partial();
            arriving.reader_count -= 1;
            if arriving.reader_count == 0 { arriving.writer_waker.take() } else { None }
        };
        if let Some(bringer) = bringer {
            bringer.wake();
        }
    }
}

/// Returns the data from offset `offset` to the end of its chunk.
fn chunk_at(chunks: &[Bytes], ends: &[u64], offset: u64) -> Option<Bytes> {
    let index = ends.partition_point(|end| *end <= offset);
    let (chunk, end) = (chunks.get(index)?, *ends.get(index)?);
    Some(chunk.slice(chunk.len() - (end - offset) as usize..))
}

/// Returns the total length of all chunks.
fn total_length(ends: &[u64]) -> u64 {
    ends.last().copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn poll(reading: &mut CachedBodyReader) -> Poll<CachedChunk> {
        reading.poll_chunk(&mut Context::from_waker(Waker::noop()))
    }

    fn data(text: &'static str) -> Poll<CachedChunk> {
        Poll::Ready(CachedChunk::Data(Bytes::from_static(text.as_bytes())))
    }

    fn read_all(mut reading: CachedBodyReader) -> String {
        let mut read = String::new();
        while let Poll::Ready(CachedChunk::Data(data)) = poll(&mut reading) {
            read.push_str(std::str::from_utf8(&data).expect("text"));
        }
        assert_eq!(poll(&mut reading), Poll::Ready(CachedChunk::End));
        read
    }

    #[test]
    fn cached_body_streams_while_it_is_being_filled() {
        let content = Arc::new(CachedBody::default());
        let (mut all, mut part) = (content.range_reader(0, None), content.range_reader(2, Some(4)));
        assert!(poll(&mut all).is_pending());
        content.push_chunk(Bytes::from_static(b"abc"));
        assert_eq!((poll(&mut all), poll(&mut part)), (data("abc"), data("c")));
        content.push_chunk(Bytes::from_static(b"def"));
        assert_eq!((poll(&mut all), poll(&mut part)), (data("def"), data("d")));
        assert_eq!(poll(&mut part), Poll::Ready(CachedChunk::End));
        assert!(poll(&mut all).is_pending());
        content.finish(|chunks| Some(chunks.concat().into()));
        assert_eq!(poll(&mut all), Poll::Ready(CachedChunk::End));
        assert_eq!(content.as_contiguous().expect("one piece"), "abcdef");
        assert_eq!(read_all(content.range_reader(1, Some(3))), "bc");
    }

    #[test]
    fn non_contiguous_body_is_read_chunk_by_chunk() {
        let content = Arc::new(CachedBody::default());
        for text in ["ab", "", "cd"] {
            content.push_chunk(Bytes::from_static(text.as_bytes()));
        }
        content.finish(|_| None);
        assert_eq!((content.as_contiguous(), content.length()), (None, Some(4)));
        assert_eq!(read_all(content.range_reader(0, None)), "abcd");
        assert_eq!(read_all(content.range_reader(1, Some(3))), "bc");
    }

    #[test]
    fn truncated_body_ends_with_an_error() {
        let content = Arc::new(CachedBody::default());
        content.push_chunk(Bytes::from_static(b"ab"));
        let mut reading = content.range_reader(0, None);
        content.close();
        assert_eq!(poll(&mut reading), data("ab"));
        assert_eq!(poll(&mut reading), Poll::Ready(CachedChunk::Broken));
    }

    #[test]
    fn writer_detects_when_no_readers_remain() {
        let content = Arc::new(CachedBody::default());
        let unread = || content.poll_no_readers(&mut Context::from_waker(Waker::noop())).is_ready();
        assert!(unread());
        let reading = content.range_reader(0, None);
        assert!(!unread());
        drop(reading);
        assert!(unread());
    }
}
