//! The access log writer thread and its queue.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

use super::{BATCH_BYTES, DroppedLines};
use crate::log_file::LogFile;

/// Capacity for a batch plus the line that fills it.
const BUFFER_BYTES: usize = BATCH_BYTES + 4096;
/// Maximum pooled buffers: enough for a few workers to fill while others are being written.
const POOLED_BUFFERS_MAX: usize = 8;

/// Handle that queues lines for the writer thread.
pub(super) struct Writer {
    queue: Sender<Message>,
    thread: Thread,
    shared: Arc<Shared>,
    queue_bytes_max: usize,
}

#[derive(Default)]
struct Shared {
    /// Bytes queued or being written.
    queued_bytes: AtomicUsize,
    /// Number of dropped lines.
    dropped_count: AtomicU64,
    reopen_requested: AtomicBool,
    last_error: Mutex<Option<String>>,
    /// Pool of reusable buffers.
    buffer_pool: Mutex<Vec<Vec<u8>>>,
}

enum Message {
    Lines {
        text: Vec<u8>,
        count: u64,
    },
    /// Wakes the thread to check its flags.
    Wake,
    /// Requests an acknowledgment once all earlier lines are written.
    Settle(SyncSender<()>),
    /// All producers are gone.
    End,
}

impl Writer {
    /// Starts the thread. Without a file, it writes to standard output.
    pub(super) fn start(file: Option<LogFile>, queue_bytes_max: usize) -> io::Result<Self> {
        let sink = Sink { file, has_partial_line: false };
        let (queue, received) = channel();
        let shared = Arc::new(Shared::default());
        let of_thread = Arc::clone(&shared);
        let running = thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || run(sink, &received, &of_thread))?;
        Ok(Self { queue, thread: running.thread().clone(), shared, queue_bytes_max })
    }

    /// Returns an empty buffer with room for a batch. Prefers a pooled one, which saves the kernel
    /// from allocating and zeroing pages. Tries the lock once per batch and never blocks.
    pub(super) fn take_buffer(&self) -> Vec<u8> {
        let spare = self.shared.buffer_pool.try_lock().ok().and_then(|mut spares| spares.pop());
        spare.unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
    }

    /// Queues lines, or drops them if the queue is full. Never blocks.
    pub(super) fn enqueue(&self, text: Vec<u8>, count: u64) {
        let length = text.len();
        let waiting = self.shared.queued_bytes.fetch_add(length, Ordering::Relaxed);
        let has_room = waiting == 0 || waiting.saturating_add(length) <= self.queue_bytes_max;
        if !has_room || !self.send(Message::Lines { text, count }) {
            self.shared.queued_bytes.fetch_sub(length, Ordering::Relaxed);
            self.shared.dropped_count.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Reopens the file before the next line is written.
    pub(super) fn reopen(&self) {
        self.shared.reopen_requested.store(true, Ordering::Relaxed);
        self.send(Message::Wake);
    }

    pub(super) fn dropped_lines(&self) -> DroppedLines {
        let count = self.shared.dropped_count.load(Ordering::Relaxed);
        let last_error =
            self.shared.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone();
        DroppedLines { count, last_error }
    }

    /// Waits until everything is written.
    pub(super) fn flush(&self, timeout: Duration) {
        let (done, is_done) = sync_channel(1);
        if self.send(Message::Settle(done)) {
            let _ = is_done.recv_timeout(timeout);
        }
    }

    fn send(&self, message: Message) -> bool {
        let is_sent = self.queue.send(message).is_ok();
        self.thread.unpark();
        is_sent
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.send(Message::End);
    }
}

/// Waits for a message by parking. Blocking on the channel would wake this thread while the worker
/// still holds the channel's lock, and on a single core both would be scheduled twice.
fn receive(queue: &Receiver<Message>) -> Message {
    loop {
        match queue.try_recv() {
            Ok(message) => return message,
            Err(TryRecvError::Empty) => thread::park(),
            Err(TryRecvError::Disconnected) => return Message::End,
        }
    }
}

/// Writes lines until all producers are gone.
fn run(mut sink: Sink, queue: &Receiver<Message>, shared: &Shared) {
    loop {
        let message = receive(queue);
        if shared.reopen_requested.swap(false, Ordering::Relaxed)
            && let Err(error) = sink.reopen()
        {
            shared.record_error(format!("failed to reopen {}", sink.format_error(&error)));
        }
        match message {
            Message::Lines { text, count } => {
                if let Err((error, written)) = sink.write(&text) {
                    // Completely written lines are not lost, but a partially written one is.
                    let done = text[..written].iter().filter(|byte| **byte == b'\n').count() as u64;
                    shared.dropped_count.fetch_add(count.saturating_sub(done), Ordering::Relaxed);
                    shared.record_error(sink.format_error(&error));
                }
                shared.queued_bytes.fetch_sub(text.len(), Ordering::Relaxed);
                shared.recycle_buffer(text);
            }
            Message::Wake => {}
            Message::Settle(done) => {
                let _ = done.try_send(());
            }
            Message::End => return,
        }
    }
}

impl Shared {
    /// Returns a buffer to the pool, unless a long line has enlarged it.
    fn recycle_buffer(&self, mut buffer: Vec<u8>) {
        let mut spares = self.buffer_pool.lock().unwrap_or_else(PoisonError::into_inner);
        let has_grown = !(BUFFER_BYTES..2 * BUFFER_BYTES).contains(&buffer.capacity());
        if spares.len() < POOLED_BUFFERS_MAX && !has_grown {
            buffer.clear();
            spares.push(buffer);
        }
    }

    fn record_error(&self, error: String) {
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
    }
}

/// The log destination.
struct Sink {
    /// `None` for standard output.
    file: Option<LogFile>,
    /// Whether the last write ended in the middle of a line.
    has_partial_line: bool,
}

impl Sink {
    fn reopen(&mut self) -> io::Result<()> {
        if let Some(file) = &mut self.file {
            file.reopen()?;
            self.has_partial_line = false;
        }
        Ok(())
    }

    /// Formats an error with the name of the destination.
    fn format_error(&self, error: &io::Error) -> String {
        match &self.file {
            Some(file) => format!("{}: {error}", file.path().display()),
            None => format!("standard output: {error}"),
        }
    }

    /// Writes lines. An error includes the number of bytes already written.
    fn write(&mut self, text: &[u8]) -> Result<(), (io::Error, usize)> {
        let Self { file, has_partial_line } = self;
        let mut standard;
        let out: &mut dyn Write = match file {
            Some(file) => file,
            None => {
                standard = io::stdout();
                &mut standard
            }
        };
        if *has_partial_line {
            out.write_all(b"\n").map_err(|error| (error, 0))?;
            *has_partial_line = false;
        }
        let mut written = 0;
        while written < text.len() {
            match out.write(&text[written..]) {
                Ok(0) => {
                    *has_partial_line = ends_mid_line(&text[..written]);
                    return Err((io::ErrorKind::WriteZero.into(), written));
                }
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    *has_partial_line = ends_mid_line(&text[..written]);
                    return Err((error, written));
                }
            }
        }
        out.flush().map_err(|error| (error, written))
    }
}

fn ends_mid_line(written: &[u8]) -> bool {
    written.last().is_some_and(|byte| *byte != b'\n')
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use testkit::temp_dir::TempDir;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(20);

    fn start(path: impl AsRef<Path>) -> Writer {
        let file = LogFile::open(path.as_ref(), None).expect("a file");
        Writer::start(Some(file), 1 << 20).expect("a thread")
    }

    #[test]
    fn a_file_that_was_moved_away_is_opened_again() {
        let directory = TempDir::new("access-log-reopen");
        let path = directory.0.join("below/access.log");
        let writer = start(&path);
        writer.enqueue(b"one\n".to_vec(), 1);
        writer.flush(LIMIT);
        let moved = directory.0.join("old.log");
        fs::rename(&path, &moved).expect("moved");
        writer.enqueue(b"two\n".to_vec(), 1);
        writer.flush(LIMIT);
        writer.reopen();
        writer.enqueue(b"three\n".to_vec(), 1);
        writer.flush(LIMIT);
        assert_eq!(fs::read_to_string(moved).expect("the old file"), "one\ntwo\n");
        assert_eq!(fs::read_to_string(path).expect("the new file"), "three\n");
        assert_eq!(writer.dropped_lines(), DroppedLines::default());
    }

    #[test]
    fn write_errors_count_dropped_lines() {
        // Every write to it finds the device full.
        let writer = start("/dev/full");
        writer.enqueue(b"one\ntwo\n".to_vec(), 2);
        writer.flush(LIMIT);
        let losses = writer.dropped_lines();
        assert_eq!(losses.count, 2);
        let error = losses.last_error.expect("a reason");
        assert!(error.starts_with("/dev/full: "), "{error}");
    }

    #[test]
    fn flushed_log_buffer_is_reused_unless_oversized() {
        let writer = start("/dev/null");
        let mut buffer = writer.take_buffer();
        let place = buffer.as_ptr();
        buffer.extend_from_slice(b"one\n");
        writer.enqueue(buffer, 1);
        writer.flush(LIMIT);
        let again = writer.take_buffer();
        assert_eq!((again.as_ptr(), again.len()), (place, 0));
        writer.enqueue(vec![b'\n'; 2 * BUFFER_BYTES], 1);
        writer.flush(LIMIT);
        assert!(writer.take_buffer().capacity() < 2 * BUFFER_BYTES);
    }

    #[test]
    fn full_queue_drops_lines() {
        let (queue, kept) = channel();
        let shared = Arc::new(Shared::default());
        let writer = Writer { queue, thread: thread::current(), shared, queue_bytes_max: 8 };
        writer.enqueue(b"more than eight bytes\n".to_vec(), 1);
        writer.enqueue(b"two\n".to_vec(), 1);
        assert_eq!(writer.dropped_lines().count, 1);
        assert!(matches!(kept.try_recv(), Ok(Message::Lines { count: 1, .. })));
        assert!(kept.try_recv().is_err());
    }
}
