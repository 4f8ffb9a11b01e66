//! Connection IDs that route packets to their connection, regardless of the source address.

use std::time::Duration;

use quinn_proto::{ConnectionId, ConnectionIdGenerator, InvalidCid, RandomConnectionIdGenerator};

/// ID length. The first byte identifies the socket, the second the process generation, and the rest
/// is random.
const LENGTH: usize = 8;
/// Number of values of a byte.
const BYTE_VALUE_COUNT: usize = 256;

/// Generates the connection IDs of one socket.
#[derive(Clone, Copy, Debug)]
pub(super) struct SteeringIdGenerator {
    /// The socket's index in its group; `socket_count` is the group size.
    pub(super) socket_index: usize,
    pub(super) socket_count: usize,
    /// The process generation: how many earlier processes owned the sockets.
    pub(super) generation: u8,
    /// The kernel does not steer packets by connection ID (`socket_group.rs`).
    pub(super) is_unsteered: bool,
}

impl SteeringIdGenerator {
    /// Returns the generation that owns a packet's connection, or `None` if the client may have
    /// chosen the ID.
    pub(super) fn packet_generation(packet: &[u8]) -> Option<u8> {
        let first = packet.first()?;
        let offset = match first & 0xb0 {
            // A short header (RFC 9000, 17.3), in which one of these bits is under header
            // protection.
            0x00..0x80 => 2,
            // A Handshake packet has the version and ID length before the ID (RFC 9000, 17.2.4).
            0xa0 if packet.get(5) == Some(&(LENGTH as u8)) => 7,
            _ => return None,
        };
        packet.get(offset).copied()
    }
}

impl ConnectionIdGenerator for SteeringIdGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut bytes = [0; LENGTH];
        bytes.copy_from_slice(&RandomConnectionIdGenerator::new(LENGTH).generate_cid());
        // Any byte with this remainder selects the socket (`socket_group.rs`).
        let multiples = (BYTE_VALUE_COUNT - 1 - self.socket_index) / self.socket_count + 1;
        bytes[0] =
            (self.socket_index + usize::from(bytes[0]) % multiples * self.socket_count) as u8;
        bytes[1] = self.generation;
        ConnectionId::new(&bytes)
    }

    /// Packets can be misrouted while sockets open and close, and must not trigger a stateless
    /// reset for another socket's connection. Without steering the misrouting is permanent, so
    /// clients should reconnect.
    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        let is_this_socket =
            self.is_unsteered || usize::from(id[0]) % self.socket_count == self.socket_index;
        if is_this_socket && id[1] == self.generation { Ok(()) } else { Err(InvalidCid) }
    }

    fn cid_len(&self) -> usize {
        LENGTH
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_id_encodes_socket_index_and_generation() {
        for socket_count in [1, 2, 3, 7, 255] {
            for socket_index in [0, socket_count / 2, socket_count - 1] {
                let mut ids = SteeringIdGenerator {
                    socket_index,
                    socket_count,
                    generation: 3,
                    is_unsteered: false,
                };
                for _ in 0..50 {
                    let id = ids.generate_cid();
                    assert_eq!(usize::from(id[0]) % socket_count, socket_index);
                    assert!(ids.validate(&id).is_ok());
                    let later = SteeringIdGenerator { generation: 4, ..ids };
                    assert!(later.validate(&id).is_err());
                    let next = SteeringIdGenerator {
                        socket_index: (socket_index + 1) % socket_count,
                        ..ids
                    };
                    assert_eq!(next.validate(&id).is_ok(), socket_count == 1);
                    assert!(
                        SteeringIdGenerator { is_unsteered: true, ..next }.validate(&id).is_ok()
                    );
                    let packet = [&[0x40], &id[..], &[7; 20]].concat();
                    assert_eq!(SteeringIdGenerator::packet_generation(&packet), Some(3));
                }
            }
        }
        assert_eq!(
            SteeringIdGenerator::packet_generation(&[0xc0, 0, 0, 0, 1, 8, 1, 2]),
            None,
            "of the first flight"
        );
        assert_eq!(SteeringIdGenerator::packet_generation(&[0xe0, 0, 0, 0, 1, 8, 1, 2]), Some(2));
        assert_eq!(SteeringIdGenerator::packet_generation(&[]), None);
    }
}
