//! Selects the implementations of the TLS algorithms.

use rustls::crypto::{CryptoProvider, aws_lc_rs, ring};

/// Returns rustls's default algorithms, in their fastest implementation for this CPU.
pub(crate) fn for_this_cpu() -> CryptoProvider {
    if has_vaes_without_avx512() { with_ring_suites() } else { aws_lc_rs::default_provider() }
}

/// AWS-LC uses the vector AES instructions only together with AVX-512, and *ring* also with AVX2.
/// That affects AMD's Zen 3 and Intel's desktop and efficiency cores.
fn has_vaes_without_avx512() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("vaes") && !is_x86_feature_detected!("avx512f");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

/// Takes the TLS 1.3 suites from *ring*. Key exchange, signatures and randomness stay with AWS-LC.
/// So does TLS 1.2, whose suites also list signature schemes, of which *ring* has fewer.
fn with_ring_suites() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    for suite in provider.cipher_suites.iter_mut().filter(|suite| suite.tls13().is_some()) {
        if let Some(same) = ring::ALL_CIPHER_SUITES.iter().find(|it| it.suite() == suite.suite()) {
            *suite = *same;
        }
    }
    provider
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cpu_offers_the_same_suites_in_the_same_order() {
        let offered = |provider: CryptoProvider| -> Vec<_> {
            let suites = provider.cipher_suites.iter();
            suites.map(|it| (it.suite(), it.tls13().map(|it| it.quic.is_some()))).collect()
        };
        assert_eq!(offered(with_ring_suites()), offered(aws_lc_rs::default_provider()));
    }
}
