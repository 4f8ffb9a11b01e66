//! The client side of FastCGI 1.0. A request is a list of variables and a body; the response is CGI
//! script output (RFC 3875, 6).
//!
//! Requests are not multiplexed, because servers such as php-fpm do not support that.

mod head;
mod params;
mod records;

pub use self::head::CgiHeadParser;
pub use self::params::FastCgiParamsWriter;
pub use self::records::{
    DATA_MAX, FastCgiRecordError, FastCgiRecordEvent, FastCgiRecordReader, put_stdin_header,
};

/// The first byte of a record.
const VERSION: u8 = 1;
/// The request ID of all records.
const REQUEST_ID: u16 = 1;
/// Size of a record header.
const RECORD_HEADER_BYTES: usize = 8;

const BEGIN_REQUEST: u8 = 1;
const END_REQUEST: u8 = 3;
const PARAMS: u8 = 4;
const STDIN: u8 = 5;
const STDOUT: u8 = 6;
const STDERR: u8 = 7;

/// Writes a record header.
fn put_record_header(out: &mut bytes::BytesMut, kind: u8, length: u16) {
    let [request, length] = [REQUEST_ID, length].map(u16::to_be_bytes);
    out.extend_from_slice(&[VERSION, kind, request[0], request[1], length[0], length[1], 0, 0]);
}
