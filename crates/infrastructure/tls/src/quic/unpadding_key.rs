//! A packet key that removes padding after it decrypts, because quinn-proto parses padding slowly.

use bytes::BytesMut;
use quinn_proto::crypto::{CryptoError, PacketKey};

pub(super) struct UnpaddingKey<K>(pub(super) K);

impl<K: PacketKey> PacketKey for UnpaddingKey<K> {
    fn encrypt(&self, packet: u64, buffer: &mut [u8], header_length: usize) {
        self.0.encrypt(packet, buffer, header_length);
    }

    fn decrypt(
        &self,
        packet: u64,
        header: &[u8],
        payload: &mut BytesMut,
    ) -> Result<(), CryptoError> {
        self.0.decrypt(packet, header, payload)?;
        if let Some(length) = codec::http3::unpadded_length(payload) {
            // quinn-proto takes the payload's length for the memory that buffered stream data holds.
            *payload = BytesMut::from(&payload[..length]);
        }
        Ok(())
    }

    fn tag_len(&self) -> usize {
        self.0.tag_len()
    }

    fn confidentiality_limit(&self) -> u64 {
        self.0.confidentiality_limit()
    }

    fn integrity_limit(&self) -> u64 {
        self.0.integrity_limit()
    }
}
