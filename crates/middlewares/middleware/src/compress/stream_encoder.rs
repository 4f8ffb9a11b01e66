//! A compressed stream that can drop its encoder at any point, and continue with a new one.
//!
//! Browsers decode only the first gzip member, and brotli has no concatenation, so the new encoder
//! continues the same stream. The zstd library cannot do that, and starts another frame (RFC 8878,
//! 3.1). Some client libraries stop after one frame, so short pieces stay in it uncompressed.

use std::{io, mem};

use flate2::Crc;

use super::encoder::{Encoder, Encoding};

pub(super) struct StreamEncoder {
    /// `None` while the stream is suspended.
    encoder: Option<Box<Encoder>>,
    format: FormatState,
    output: Vec<u8>,
    has_unflushed_input: bool,
}

/// The state that outlasts an encoder.
enum FormatState {
    Gzip { checksum: Crc, history: InputHistory },
    Brotli { is_continued: bool },
    Zstd { pending_input: Vec<u8> },
}

/// The end of the input, which a new encoder can refer to.
#[derive(Default)]
struct InputHistory {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl StreamEncoder {
    /// Starts a stream. It needs input before it can be suspended.
    pub(super) fn new(encoding: Encoding) -> io::Result<Self> {
        let format = match encoding {
            Encoding::Gzip => {
                FormatState::Gzip { checksum: Crc::new(), history: InputHistory::default() }
            }
            Encoding::Brotli => FormatState::Brotli { is_continued: false },
            Encoding::Zstd => FormatState::Zstd { pending_input: Vec::new() },
        };
        let output = if encoding == Encoding::Gzip { GZIP_HEADER.to_vec() } else { Vec::new() };
        let encoder = Some(Box::new(Encoder::new(encoding, None)?));
        Ok(Self { encoder, format, output, has_unflushed_input: false })
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.encoder.is_none()
    }

    /// Writes input. Output accumulates until [`Self::take_output`] or the end of the stream.
    pub(super) fn write(&mut self, input: &[u8]) -> io::Result<()> {
        if input.is_empty() {
            return Ok(());
        }
        self.has_unflushed_input = true;
        if self.is_suspended() {
            self.encoder = self.resume(input)?.map(Box::new);
        }
        if let Some(encoder) = &mut self.encoder {
            encoder.write(input)?;
            append(&mut self.output, encoder.take_output());
        }
        if let FormatState::Gzip { checksum, history } = &mut self.format {
            checksum.update(input);
            history.push(input);
        }
        Ok(())
    }

    /// Flushes all buffered input to the output.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if !mem::take(&mut self.has_unflushed_input) {
            return Ok(());
        }
        if let Some(encoder) = &mut self.encoder {
            encoder.flush()?;
            append(&mut self.output, encoder.take_output());
        } else if let FormatState::Zstd { pending_input } = &mut self.format {
            // A raw block (RFC 8878, 3.1.1.2).
            self.output.extend_from_slice(&(pending_input.len() << 3).to_le_bytes()[..3]);
            self.output.extend(mem::take(pending_input));
        }
        Ok(())
    }

    /// Flushes, and drops the encoder.
    pub(super) fn suspend(&mut self) -> io::Result<()> {
        self.flush()?;
        if let Some(encoder) = self.encoder.take() {
            encoder.recycle();
        }
        Ok(())
    }

    pub(super) fn output_length(&self) -> usize {
        self.output.len()
    }

    pub(super) fn take_output(&mut self) -> Vec<u8> {
        mem::take(&mut self.output)
    }

    /// Finishes the stream and returns the remaining output.
    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        if self.is_suspended() || matches!(self.format, FormatState::Brotli { is_continued: true })
        {
            self.suspend()?;
        }
        match (self.encoder, &self.format) {
            (Some(encoder), _) => append(&mut self.output, encoder.finish()?),
            (None, FormatState::Gzip { .. }) => self.output.extend(DEFLATE_LAST_BLOCK),
            (None, FormatState::Brotli { .. }) => self.output.extend(BROTLI_LAST_BLOCK),
            (None, FormatState::Zstd { .. }) => self.output.extend(ZSTD_LAST_BLOCK),
        }
        if let FormatState::Gzip { checksum, .. } = self.format {
            self.output.extend(checksum.sum().to_le_bytes());
            self.output.extend(checksum.amount().to_le_bytes());
        }
        Ok(self.output)
    }

    /// Returns an encoder for `input`, or keeps the input if it is not worth one.
    fn resume(&mut self, input: &[u8]) -> io::Result<Option<Encoder>> {
        Ok(Some(match &mut self.format {
            FormatState::Gzip { history, .. } => Encoder::continue_deflate(&history.bytes)?,
            FormatState::Brotli { is_continued } => {
                *is_continued = true;
                Encoder::continue_brotli()
            }
            FormatState::Zstd { pending_input } => {
                if pending_input.len() + input.len() < ZSTD_FRAME_BYTES_MIN {
                    pending_input.extend_from_slice(input);
                    return Ok(None);
                }
                self.output.extend(ZSTD_LAST_BLOCK);
                let mut encoder = Encoder::new(Encoding::Zstd, None)?;
                encoder.write(&mem::take(pending_input))?;
                encoder
            }
        }))
    }
}

impl InputHistory {
    /// Keeps a few pieces, so that loading them into an encoder costs about as much as the next.
    fn push(&mut self, input: &[u8]) {
        self.bytes_max = self.bytes_max.max(4 * input.len()).clamp(2 << 10, DEFLATE_WINDOW_BYTES);
        if util::memory_pressure::MemoryPressure::LimitCredit.is_reached() {
            // One event to all streams would grow all histories at once.
            self.bytes_max = self.bytes.capacity().min(self.bytes_max);
        }
        let input = &input[input.len().saturating_sub(self.bytes_max)..];
        self.bytes.drain(..(self.bytes.len() + input.len()).saturating_sub(self.bytes_max));
        self.bytes.reserve_exact(input.len());
        self.bytes.extend_from_slice(input);
    }
}

fn append(output: &mut Vec<u8>, more: Vec<u8>) {
    if output.is_empty() {
        *output = more;
    } else {
        output.extend(more);
    }
}

/// No name, time or operating system (RFC 1952, 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
const DEFLATE_WINDOW_BYTES: usize = 32 << 10;
/// Empty blocks that end a stream: RFC 1951, 3.2.3; RFC 7932, 9.2; RFC 8878, 3.1.1.2.
const DEFLATE_LAST_BLOCK: [u8; 2] = [3, 0];
const BROTLI_LAST_BLOCK: [u8; 1] = [3];
const ZSTD_LAST_BLOCK: [u8; 3] = [1, 0, 0];
const ZSTD_FRAME_BYTES_MIN: usize = 8 << 10;
