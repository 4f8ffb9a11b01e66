/// Why an HTTP/2 or HTTP/3 stream ended prematurely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamError {
    /// The client reset the stream, or the connection closed.
    Gone,
    /// The client sent a malformed message (RFC 9113, 8.1.1; RFC 9114, 4.1.2).
    Malformed,
    /// The stream was reset locally.
    Reset,
}
