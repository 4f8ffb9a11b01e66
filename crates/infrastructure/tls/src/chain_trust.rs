//! The result of `chain_validation.rs`, which a certificate caches.

/// The result of validating a chain. The caller compares the dates, so it never becomes stale.
#[derive(Debug)]
pub struct ChainValidation {
    pub trust: ChainTrust,
    /// The period in which all CA certificates of the path are valid, in Unix seconds.
    pub not_before: i64,
    pub not_after: i64,
}

/// Where a chain leads, regardless of dates and hostnames.
#[derive(Debug, PartialEq, Eq)]
pub enum ChainTrust {
    /// To a root of this system.
    System,
    /// To a CA in the chain, which clients may trust.
    PrivateCa,
    SelfSigned,
    /// A single certificate. This issuer is either a private root or a missing intermediate.
    UnknownIssuer(String),
    /// This intermediate is missing.
    Incomplete(String),
    /// No client accepts it, for this reason.
    Invalid(String),
}
