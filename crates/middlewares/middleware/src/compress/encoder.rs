//! Common interface to the gzip, brotli and zstd encoders, writing to memory.

use std::cell::Cell;
use std::io::{self, Write};

use brotli::CompressorWriter;
use brotli::enc::BrotliEncoderParams;
use flate2::{Compress, Compression, FlushCompress, Status};
use zstd::zstd_safe::CParameter;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Gzip,
    Brotli,
    Zstd,
}

impl Encoding {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Gzip, Self::Brotli, Self::Zstd].into_iter().find(|known| known.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Brotli => "br",
            Self::Zstd => "zstd",
        }
    }

    /// Returns about how much memory an [`Encoder`] takes.
    pub(super) fn encoder_bytes(self) -> usize {
        match self {
            Self::Gzip | Self::Zstd => 384 << 10,
            Self::Brotli => 1280 << 10,
        }
    }
}

/// A streaming encoder. The window size bounds its memory.
pub(super) enum Encoder {
    /// The content of a gzip stream, without header and trailer.
    Deflate(Compress, Vec<u8>),
    Brotli(Box<CompressorWriter<Vec<u8>>>),
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

const GZIP_LEVEL: u32 = 5;
const BROTLI_QUALITY: i32 = 4;
/// 256 KiB. A larger window costs memory per response and does not help web pages.
const BROTLI_WINDOW_BITS: u8 = 18;
pub(super) const ZSTD_LEVEL: i32 = 3;
/// Tables of 128 KiB stay in the CPU cache. That saves a tenth of the time, for 0.2% more output.
pub(super) const ZSTD_TABLE_LIMITS: [CParameter; 2] =
    [CParameter::HashLog(14), CParameter::ChainLog(14)];
/// With those tables, these shrink a stream's context from 1,785 to 373 KiB, for 1 to 2% more output.
/// Browsers accept windows up to 8 MiB (RFC 9659).
const ZSTD_STREAM_LIMITS: [CParameter; 2] =
    [CParameter::WindowLog(17), CParameter::MaxBlockSize(16 << 10)];
const BROTLI_BUFFER_LENGTH: usize = 4096;

impl Encoder {
    /// Creates an encoder. A known length reduces memory use.
    pub(super) fn new(encoding: Encoding, length: Option<usize>) -> io::Result<Self> {
        Ok(match encoding {
            Encoding::Gzip => Self::continue_deflate(&[])?,
            Encoding::Brotli => {
                let parameters = BrotliEncoderParams {
                    quality: BROTLI_QUALITY,
                    lgwin: i32::from(BROTLI_WINDOW_BITS),
                    size_hint: length.unwrap_or(0),
                    ..BrotliEncoderParams::default()
                };
                let writer =
                    CompressorWriter::with_params(Vec::new(), BROTLI_BUFFER_LENGTH, &parameters);
                Self::Brotli(Box::new(writer))
            }
            Encoding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                for limit in ZSTD_TABLE_LIMITS.into_iter().chain(ZSTD_STREAM_LIMITS) {
                    encoder.set_parameter(limit)?;
                }
                encoder.set_pledged_src_size(length.map(|length| length as u64))?;
                Self::Zstd(encoder)
            }
        })
    }

    /// Creates an encoder that continues a flushed stream, whose input ended with `history`.
    pub(super) fn continue_deflate(history: &[u8]) -> io::Result<Self> {
        let mut state = SPARE_DEFLATE_STATE
            .take()
            .unwrap_or_else(|| Compress::new(Compression::new(GZIP_LEVEL), false));
        state.reset();
        if !history.is_empty() {
            state.set_dictionary(history)?;
        }
        Ok(Self::Deflate(state, Vec::new()))
    }

    /// Creates an encoder that continues a flushed stream. It does not write the end of the stream.
    pub(super) fn continue_brotli() -> Self {
        let parameters = BrotliEncoderParams {
            quality: BROTLI_QUALITY,
            lgwin: i32::from(BROTLI_WINDOW_BITS),
            catable: true,
            bare_stream: true,
            ..BrotliEncoderParams::default()
        };
        let writer = CompressorWriter::with_params(Vec::new(), BROTLI_BUFFER_LENGTH, &parameters);
        Self::Brotli(Box::new(writer))
    }

    /// Writes input. Output accumulates until [`Self::take_output`] or the end of the stream.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Deflate(state, output) => deflate(state, bytes, output, FlushCompress::None),
            Self::Brotli(writer) => writer.write_all(bytes),
            Self::Zstd(writer) => writer.write_all(bytes),
        }
    }

    /// Flushes all buffered input to the output.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Deflate(state, output) => deflate(state, &[], output, FlushCompress::Sync),
            Self::Brotli(writer) => writer.flush(),
            Self::Zstd(writer) => writer.flush(),
        }
    }

    pub(super) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(match self {
            Self::Deflate(_, output) => output,
            Self::Brotli(writer) => writer.get_mut(),
            Self::Zstd(writer) => writer.get_mut(),
        })
    }

    /// Drops the encoder, and leaves its memory to the next one if possible.
    pub(super) fn recycle(self) {
        if let Self::Deflate(state, _) = self {
            SPARE_DEFLATE_STATE.set(Some(state));
        }
    }

    /// Finishes the stream and returns the remaining output.
    pub(super) fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Deflate(mut state, mut output) => {
                deflate(&mut state, &[], &mut output, FlushCompress::Finish)?;
                SPARE_DEFLATE_STATE.set(Some(state));
                Ok(output)
            }
            Self::Brotli(writer) => Ok(writer.into_inner()),
            Self::Zstd(writer) => writer.finish(),
        }
    }
}

fn deflate(
    state: &mut Compress,
    mut input: &[u8],
    output: &mut Vec<u8>,
    flush: FlushCompress,
) -> io::Result<()> {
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

thread_local! {
    /// Streams without an encoder of their own take turns with this one.
    static SPARE_DEFLATE_STATE: Cell<Option<Compress>> = const { Cell::new(None) };
}
