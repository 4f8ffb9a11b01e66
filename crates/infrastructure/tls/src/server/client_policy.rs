//! Applies the current `clientAuth` settings to connections that were opened under earlier ones,
//! and to resumed sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ProducesTickets;
use rustls::server::danger::ClientCertVerifier;

/// The client certificate requirements of one version of TLS options.
#[derive(Clone, Debug)]
pub struct ClientPolicy {
    id: u64,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl ClientPolicy {
    pub(super) fn new(verifier: Arc<dyn ClientCertVerifier>) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), verifier }
    }

    /// Returns a number that changes with the options, their CAs and their revocation lists.
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn asks_for_certificate(&self) -> bool {
        self.verifier.offer_client_auth()
    }

    /// Verifies the chain from an earlier handshake, which has proven possession of the key.
    ///
    /// # Errors
    /// Returns why a new handshake with this chain would fail.
    pub fn verify(&self, chain: &[Vec<u8>]) -> Result<(), rustls::Error> {
        if !self.asks_for_certificate() {
            return Ok(());
        }
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        match chain.split_first() {
            Some((leaf, intermediates)) => {
                self.verifier.verify_client_cert(leaf, intermediates, UnixTime::now()).map(drop)
            }
            None if self.verifier.client_auth_mandatory() => {
                Err(rustls::Error::NoCertificatesPresented)
            }
            None => Ok(()),
        }
    }

    /// Makes a ticketer ignore the ticket of a client whose certificate fails verification.
    pub(super) fn guard_tickets(
        &self,
        ticketer: Arc<dyn ProducesTickets>,
    ) -> Arc<dyn ProducesTickets> {
        match self.asks_for_certificate() {
            true => Arc::new(VerifyingTicketer { ticketer, policy: self.clone() }),
            false => ticketer,
        }
    }
}

/// rustls verifies no certificate when a session resumes, and issues a new ticket each time. So a
/// client could stay admitted for good after its certificate has expired. An ignored ticket leads
/// to a full handshake, in which the client can present a renewed certificate.
#[derive(Debug)]
struct VerifyingTicketer {
    ticketer: Arc<dyn ProducesTickets>,
    policy: ClientPolicy,
}

impl ProducesTickets for VerifyingTicketer {
    fn enabled(&self) -> bool {
        self.ticketer.enabled()
    }

    fn lifetime(&self) -> u32 {
        self.ticketer.lifetime()
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.ticketer.encrypt(plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        let session = self.ticketer.decrypt(cipher)?;
        let chain = read_client_chain(&session)?;
        self.policy.verify(&chain).is_ok().then_some(session)
    }
}

/// Reads the client's certificates from a session as rustls encodes it. rustls has no API for this.
/// A test fails if it changes the encoding.
fn read_client_chain(mut session: &[u8]) -> Option<Vec<Vec<u8>>> {
    let has_server_name = *session.split_off_first()? == 1;
    if has_server_name {
        take_with_length(&mut session, 1)?;
    }
    let _version_and_cipher_suite = session.split_off(..4)?;
    let _master_secret = take_with_length(&mut session, 1)?;
    let _has_extended_master_secret = session.split_off_first()?;
    let has_chain = *session.split_off_first()? == 1;
    let mut chain = Vec::new();
    if has_chain {
        let mut list = take_with_length(&mut session, 3)?;
        while !list.is_empty() {
            chain.push(take_with_length(&mut list, 3)?.to_vec());
        }
    }
    Some(chain)
}

/// Takes a field that begins with its length, in `length_bytes` big-endian bytes.
fn take_with_length<'a>(input: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let prefix = input.split_off(..length_bytes)?;
    let length = prefix.iter().fold(0, |length, byte| length * 256 + usize::from(*byte));
    input.split_off(..length)
}
