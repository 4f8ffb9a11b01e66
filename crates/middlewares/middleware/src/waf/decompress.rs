//! Decompresses upstream responses for inspection, because rules match plain text.

use std::io::Read;

use flate2::read::{MultiGzDecoder, ZlibDecoder};

/// Decompresses the first `bytes_max` bytes of a body or its prefix. `encoding` is the
/// `Content-Encoding` value. Returns `None` if the body is not in a known encoding.
pub(super) fn decompress_prefix(encoding: &[u8], body: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let read: Box<dyn Read> = match encoding.trim_ascii().to_ascii_lowercase().as_slice() {
        b"gzip" | b"x-gzip" => Box::new(MultiGzDecoder::new(body)),
        b"deflate" => Box::new(ZlibDecoder::new(body)),
        b"br" => Box::new(brotli::Decompressor::new(body, CHUNK_BYTES)),
        b"zstd" => Box::new(zstd::stream::read::Decoder::new(body).ok()?),
        _ => return None,
    };
    let mut text = Vec::new();
    // Ignore errors: the prefix may end in the middle of a block.
    let _ = read.take(bytes_max as u64).read_to_end(&mut text);
    (!text.is_empty()).then_some(text)
}

const CHUNK_BYTES: usize = 4096;

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn prefix_of_compressed_body_is_decompressed() {
        let text: String = (0..30_000).map(|number| format!("secret {number} ")).collect();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(text.as_bytes()).expect("a compressed text");
        let mut deflate = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        deflate.write_all(text.as_bytes()).expect("a compressed text");
        let mut brotli = Vec::new();
        let mut source = text.as_bytes();
        let parameters = brotli::enc::BrotliEncoderParams { quality: 2, ..Default::default() };
        brotli::BrotliCompress(&mut source, &mut brotli, &parameters).expect("a compressed text");
        let bodies = [
            ("gzip", gzip.finish().expect("an end")),
            ("Deflate", deflate.finish().expect("an end")),
            ("br", brotli),
            ("zstd", zstd::encode_all(text.as_bytes(), 1).expect("a compressed text")),
        ];
        for (encoding, body) in bodies {
            let plain = |body, bytes_max| decompress_prefix(encoding.as_bytes(), body, bytes_max);
            assert_eq!(plain(&body, usize::MAX).as_deref(), Some(text.as_bytes()), "{encoding}");
            assert_eq!(plain(&body, 6).as_deref(), Some(&b"secret"[..]), "{encoding}");
            let part = plain(&body[..body.len() - body.len() / 4], usize::MAX).unwrap_or_default();
            assert!(part.starts_with(b"secret ") || encoding == "zstd", "{encoding}");
        }
        assert_eq!(decompress_prefix(b"", b"a", 9), None);
        assert_eq!(decompress_prefix(b"gzip", b"no gzip", 9), None);
    }
}
