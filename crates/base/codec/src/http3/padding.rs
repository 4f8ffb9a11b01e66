//! hot path: finds the padding at the end of a QUIC packet (RFC 9000, 19.1).
//!
//! Clients on ngtcp2, such as curl and h2load, pad their packets to the full size. Each zero byte is
//! a frame, and quinn-proto parses them one by one. Zeros can also end a frame, so only the frames
//! before them tell where the padding starts.

use super::varint;

/// Returns the length of a decrypted payload without most of its padding. Returns `None` if it has
/// little, or a frame that ordinary requests do not need.
pub fn unpadded_length(payload: &[u8]) -> Option<usize> {
    let (_, blocks) = payload.as_rchunks::<BLOCK_BYTES>();
    let zeros = BLOCK_BYTES * blocks.iter().rev().take_while(|it| **it == [0; BLOCK_BYTES]).count();
    if zeros == 0 {
        return None;
    }
    let mut rest = payload;
    // A packet needs one frame.
    skip_frame(&mut rest)?;
    while rest.len() > zeros {
        skip_frame(&mut rest)?;
    }
    (!rest.is_empty()).then(|| payload.len() - rest.len())
}

fn skip_frame(input: &mut &[u8]) -> Option<()> {
    match varint::decode(input)? {
        PADDING | PING => Some(()),
        kind @ (ACK | ACK_ECN) => {
            skip_integers(input, 2)?;
            let range_count = varint::decode(input)?;
            skip_integers(input, 1 + 2 * range_count + if kind == ACK_ECN { 3 } else { 0 })
        }
        // Without a length, a stream's data fills the packet.
        kind @ STREAM_FIRST..=STREAM_LAST if kind & STREAM_HAS_LENGTH != 0 => {
            skip_integers(input, 1 + u64::from(kind & STREAM_HAS_OFFSET != 0))?;
            let length = usize::try_from(varint::decode(input)?).ok()?;
            input.split_off(..length).map(drop)
        }
        MAX_DATA | MAX_STREAMS_BIDI | MAX_STREAMS_UNI | STREAMS_BLOCKED_BIDI => {
            skip_integers(input, 1)
        }
        MAX_STREAM_DATA => skip_integers(input, 2),
        _ => None,
    }
}

fn skip_integers(input: &mut &[u8], count: u64) -> Option<()> {
    (0..count).try_for_each(|_| varint::decode(input).map(drop))
}

const BLOCK_BYTES: usize = 32;
const PADDING: u64 = 0x00;
const PING: u64 = 0x01;
const ACK: u64 = 0x02;
const ACK_ECN: u64 = 0x03;
const STREAM_FIRST: u64 = 0x08;
const STREAM_LAST: u64 = 0x0f;
const STREAM_HAS_LENGTH: u64 = 0x02;
const STREAM_HAS_OFFSET: u64 = 0x04;
const MAX_DATA: u64 = 0x10;
const MAX_STREAM_DATA: u64 = 0x11;
const MAX_STREAMS_BIDI: u64 = 0x12;
const MAX_STREAMS_UNI: u64 = 0x13;
const STREAMS_BLOCKED_BIDI: u64 = 0x16;

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    /// Appends a frame whose integers and data are often zeros.
    fn put_random_frame(out: &mut BytesMut, random: &mut fastrand::Rng) {
        let kinds = [0, 1, 2, 3, 0x0a, 0x0b, 0x0e, 0x0f, 0x10, 0x11, 0x12, 0x13, 0x16];
        let (kind, count) = (kinds[random.usize(..kinds.len())], random.u64(..100));
        let mut put = |fixed: &[u64], random_count: u64| {
            fixed.iter().for_each(|value| varint::encode(out, *value));
            for _ in 0..random_count {
                varint::encode(out, [0, 0, 1 << random.u32(..62)][random.usize(..3)]);
            }
        };
        match kind {
            0 | 1 => put(&[kind], 0),
            2 | 3 => {
                put(&[kind], 2);
                put(&[count], 1 + 2 * count + 3 * (kind - 2));
            }
            0x0a..=0x0f => {
                put(&[kind], if kind < 0x0e { 1 } else { 2 });
                put(&[count], 0);
                out.extend_from_slice(&vec![random.u8(..2); count as usize]);
            }
            0x11 => put(&[kind], 2),
            _ => put(&[kind], 1),
        }
    }

    #[test]
    fn only_padding_is_removed_even_if_frames_end_in_zeros() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..20_000 {
            let (mut payload, mut needed) = (BytesMut::new(), 1);
            for _ in 0..random.usize(1..5) {
                let start = payload.len();
                put_random_frame(&mut payload, &mut random);
                needed = if payload[start] == 0 { needed } else { payload.len() };
            }
            payload.resize(payload.len() + [0, random.usize(..1400)][random.usize(..2)], 0);
            let length = unpadded_length(&payload).unwrap_or(payload.len());
            assert!((needed..=needed + BLOCK_BYTES).contains(&length), "{length}: {payload:?}");
        }
    }

    #[test]
    fn packet_stays_whole_if_the_end_of_a_frame_is_unknown() {
        let without_length = [0x08, 0, 1];
        let too_long = [0x0a, 0, 0x7f, 0xff];
        let endless_ack = [0x02, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff];
        let crypto = [0x06, 0, 1, 1];
        for start in [&without_length[..], &too_long, &endless_ack, &crypto] {
            assert_eq!(unpadded_length(&[start, &[0; 1000]].concat()), None, "{start:?}");
        }
    }
}
