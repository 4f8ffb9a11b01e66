/// Limits on what a peer may send.
///
/// All limits are inclusive: a head of exactly `head_bytes` is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseLimits {
    /// Bytes of a whole head, start line and final empty line included. Default 1 MiB, which is
    /// Traefik's `maxHeaderBytes`; the 4096 bytes that Go adds on top are not added here.
    pub head_bytes: usize,
    /// Bytes of the request line with its line end. Default: as `head_bytes`.
    pub request_line_bytes: usize,
    /// Field lines of a head. Default 4000.
    pub field_count: usize,
    /// Bytes of all chunk extensions of one body together (RFC 9112, 7.1.1). Default 16 KiB.
    pub chunk_extension_bytes: usize,
    /// Bytes of the trailer section with its final empty line. Default 8 KiB.
    pub trailer_bytes: usize,
    /// Field lines of the trailer section. Default 64.
    pub trailer_fields: usize,
    /// Whether whitespace may follow a chunk size. Some small servers send it.
    pub allows_padded_sizes: bool,
}

impl Default for ParseLimits {
    fn default() -> Self {
        ParseLimits {
            head_bytes: 1 << 20,
            request_line_bytes: 1 << 20,
            field_count: 4000,
            chunk_extension_bytes: 16 << 10,
            trailer_bytes: 8 << 10,
            trailer_fields: 64,
            allows_padded_sizes: false,
        }
    }
}
