//! A gzip stream that needs no memory of its own to finish.
//!
//! It keeps its deflate state while the pool has room. Otherwise it borrows its worker's state for
//! each piece, and continues the same member: browsers decode only the first.

use std::cell::Cell;
use std::{io, mem};

use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use spool::{SparePool, SpareReservation};
use util::memory_pressure::MemoryPressure;

pub(super) struct GzipEncoder {
    pub(super) output: Vec<u8>,
    state: Option<Compress>,
    pool: &'static SparePool,
    /// The right to keep the state between pieces.
    reservation: Option<SpareReservation>,
    /// Empty while there is a reservation.
    history: InputHistory,
    checksum: Crc,
    has_unflushed_input: bool,
}

/// The end of the input, which a borrowed state can refer to.
#[derive(Default)]
struct InputHistory {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl GzipEncoder {
    pub(super) fn new(pool: &'static SparePool) -> Self {
        Self {
            output: HEADER.to_vec(),
            state: None,
            pool,
            reservation: None,
            history: InputHistory::default(),
            checksum: Crc::new(),
            has_unflushed_input: false,
        }
    }

    pub(super) fn write(&mut self, input: &[u8]) -> io::Result<()> {
        if input.is_empty() {
            return Ok(());
        }
        self.deflate(input, FlushCompress::None)?;
        self.checksum.update(input);
        self.has_unflushed_input = true;
        match self.reservation {
            Some(_) => self.history = InputHistory::default(),
            None => self.history.push(input),
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        if mem::take(&mut self.has_unflushed_input) {
            self.deflate(&[], FlushCompress::Sync)?;
        }
        Ok(())
    }

    /// Flushes and returns the state to the worker, unless the pool covers it.
    pub(super) fn pause(&mut self) -> io::Result<()> {
        self.reservation.take_if(|reservation| reservation.is_recalled());
        if self.reservation.is_none() && self.state.is_some() {
            self.flush()?;
            WORKER_STATE.set(self.state.take());
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.deflate(&[], FlushCompress::Finish)?;
        WORKER_STATE.set(self.state);
        self.output.extend(self.checksum.sum().to_le_bytes());
        self.output.extend(self.checksum.amount().to_le_bytes());
        Ok(self.output)
    }

    fn deflate(&mut self, mut input: &[u8], flush: FlushCompress) -> io::Result<()> {
        let state = match &mut self.state {
            Some(state) => state,
            absent => {
                self.reservation =
                    self.pool.try_reserve(STATE_BYTES).map(SpareReservation::charged);
                absent.insert(take_worker_state(&self.history.bytes)?)
            }
        };
        let output = &mut self.output;
        loop {
            output.reserve(1024);
            let read_before = state.total_in();
            let status = state.compress_vec(input, output, flush)?;
            input = &input[(state.total_in() - read_before) as usize..];
            if status == Status::StreamEnd || input.is_empty() && output.len() < output.capacity() {
                return Ok(());
            }
        }
    }
}

impl InputHistory {
    /// Keeps a few pieces, so that loading them into a state costs about as much as the next.
    fn push(&mut self, input: &[u8]) {
        self.bytes_max = self.bytes_max.max(4 * input.len()).clamp(2 << 10, WINDOW_BYTES);
        if MemoryPressure::LimitCredit.is_reached() {
            // One event to all streams would grow all histories at once.
            self.bytes_max = self.bytes.capacity().min(self.bytes_max);
        }
        let input = &input[input.len().saturating_sub(self.bytes_max)..];
        self.bytes.drain(..(self.bytes.len() + input.len()).saturating_sub(self.bytes_max));
        self.bytes.reserve_exact(input.len());
        self.bytes.extend_from_slice(input);
    }
}

/// Returns a state that continues a flushed stream, whose input ended with `history`.
fn take_worker_state(history: &[u8]) -> io::Result<Compress> {
    let mut state =
        WORKER_STATE.take().unwrap_or_else(|| Compress::new(Compression::new(LEVEL), false));
    state.reset();
    if !history.is_empty() {
        state.set_dictionary(history)?;
    }
    Ok(state)
}

thread_local! {
    /// Streams without a state of their own take turns with this one.
    static WORKER_STATE: Cell<Option<Compress>> = const { Cell::new(None) };
}

const LEVEL: u32 = 5;
/// No name, time or operating system (RFC 1952, 2.3).
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
const WINDOW_BYTES: usize = 32 << 10;
const STATE_BYTES: usize = 384 << 10;
