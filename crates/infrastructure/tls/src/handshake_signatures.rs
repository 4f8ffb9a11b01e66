//! The handshake signature checks that rustls's two verifier traits both require.

/// Implements `verify_tls12_signature` and `verify_tls13_signature` with the certificate's key.
/// `unless` names a method that returns `true` to skip the check.
macro_rules! verify_handshake_signatures {
    ($(unless $skips:ident)?) => {
        verify_handshake_signatures!(@method verify_tls12_signature $($skips)?);
        verify_handshake_signatures!(@method verify_tls13_signature $($skips)?);
    };
    (@method $name:ident $($skips:ident)?) => {
        fn $name(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            $(if self.$skips() {
                return Ok(rustls::client::danger::HandshakeSignatureValid::assertion());
            })?
            let algorithms = &$crate::algorithms::PROVIDER.signature_verification_algorithms;
            rustls::crypto::$name(message, certificate, signature, algorithms)
                .map_err(|error| $crate::rsa_size::refine_error(error, certificate))
        }
    };
}

pub(crate) use verify_handshake_signatures;
