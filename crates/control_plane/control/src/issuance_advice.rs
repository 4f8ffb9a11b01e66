//! The likely cause of a failed certificate order, and its fix.
//!
//! ACME error types are too coarse for this: CAs report a missing DNS record as `dns` or as
//! `connection`. So a rejection is classified by the CA's own text, which callers must also show.

use serde::{Deserialize, Serialize};

/// The classified cause of a failed order. It is stored with the order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IssuanceFailure {
    kind: IssuanceFailureKind,
    /// The domain whose validation failed, if any.
    domain: String,
}

/// The failures that have advice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IssuanceFailureKind {
    CaaRecord,
    MissingTxtRecord,
    MissingAddress,
    DnsFailure,
    SiteUnreachable,
    WrongResponse,
    RateLimited,
    CaUnavailable,
    ForbiddenName,
    InvalidContact,
    TlsFailure,
    CaUnreachable,
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why an order failed, in lowercase and without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuanceAdvice {
    pub cause: String,
    pub fix: String,
}

impl IssuanceFailure {
    /// Classifies the `detail` of a CA's problem document. `domain` is set for a validation.
    pub fn from_problem(detail: &str, domain: Option<&str>) -> Self {
        let rules = if domain.is_some() { VALIDATION_RULES } else { ORDER_RULES };
        let domain = domain.unwrap_or_default().to_owned();
        // A hostname such as `timeout.example.com` must not select a rule.
        let text = detail.to_ascii_lowercase().replace(&domain, "");
        let rule = rules.iter().find(|(patterns, _)| patterns.iter().any(|it| text.contains(it)));
        Self { kind: rule.map(|(_, kind)| *kind).unwrap_or_default(), domain }
    }

    /// Returns `true` if there is no advice.
    pub fn is_unknown(&self) -> bool {
        self.kind == IssuanceFailureKind::Unknown
    }

    /// Explains the failure, unless it is unknown.
    pub fn advice(&self) -> Option<IssuanceAdvice> {
        let (cause, fix) = match self.kind {
            IssuanceFailureKind::CaaRecord => (
                "a CAA record does not allow this CA for NAME",
                "add the CA to the domain's CAA records",
            ),
            IssuanceFailureKind::MissingTxtRecord => (
                "the CA did not find the challenge's TXT record for NAME",
                "check that the DNS provider hosts this zone, and allow more time for propagation",
            ),
            IssuanceFailureKind::MissingAddress => (
                "the CA found no DNS record for NAME",
                "create an A or AAAA record for NAME with this server's public address",
            ),
            IssuanceFailureKind::DnsFailure => (
                "the CA's DNS lookup of NAME failed",
                "check that NAME has an A or AAAA record, and that its nameservers and DNSSEC work",
            ),
            IssuanceFailureKind::SiteUnreachable => (
                "the CA cannot connect to NAME",
                "check that its DNS record points to this server, and open port 80 (HTTP-01) or \
                 443 (TLS-ALPN-01) in the firewall",
            ),
            IssuanceFailureKind::WrongResponse => (
                "another server responded to the CA's challenge for NAME",
                "point all A and AAAA records of NAME to this server; behind a CDN, use DNS-01",
            ),
            IssuanceFailureKind::RateLimited => (
                "the CA's rate limit is reached",
                "wait for the next attempt, and use the CA's staging server for tests",
            ),
            IssuanceFailureKind::CaUnavailable => {
                ("the CA is unavailable", "wait for the next attempt")
            }
            IssuanceFailureKind::ForbiddenName => (
                "the CA does not issue certificates for this name",
                "use a public domain name, or add a certificate from your own CA",
            ),
            IssuanceFailureKind::InvalidContact => {
                ("the CA rejected the account's e-mail address", "correct the resolver's `email`")
            }
            IssuanceFailureKind::TlsFailure => (
                "the TLS connection to the CA or DNS provider failed",
                "for a private CA, add its root certificate to the resolver's `caCertificates`",
            ),
            IssuanceFailureKind::CaUnreachable => (
                "this server cannot reach the CA or DNS provider",
                "check the resolver's `caServer`, and this server's DNS and outbound connections",
            ),
            IssuanceFailureKind::Unknown => return None,
        };
        let fill = |template: &str| template.replace("NAME", &self.domain);
        Some(IssuanceAdvice { cause: fill(cause), fix: fill(fix) })
    }
}

impl From<IssuanceFailureKind> for IssuanceFailure {
    fn from(kind: IssuanceFailureKind) -> Self {
        Self { kind, domain: String::new() }
    }
}

/// Lowercase phrases of CAs, and their meaning. The first match applies.
type ProblemRule = (&'static [&'static str], IssuanceFailureKind);

const VALIDATION_RULES: &[ProblemRule] = &[
    (&["caa record"], IssuanceFailureKind::CaaRecord),
    (&["txt record", "looking up txt"], IssuanceFailureKind::MissingTxtRecord),
    (
        &["nxdomain", "no such host", "no valid a records", "no valid ip", "could not resolve"],
        IssuanceFailureKind::MissingAddress,
    ),
    (&["dns problem", "servfail", "while resolving", "lookup "], IssuanceFailureKind::DnsFailure),
    (
        &["connection refused", "connection reset", "timeout", "unreachable", "failed to connect"],
        IssuanceFailureKind::SiteUnreachable,
    ),
    (
        &["invalid response", "non-200", "key authorization", "alpn", "validation certificate"],
        IssuanceFailureKind::WrongResponse,
    ),
];

const ORDER_RULES: &[ProblemRule] = &[
    (
        &["cannot issue for", "forbidden by policy", "public suffix"],
        IssuanceFailureKind::ForbiddenName,
    ),
    (
        &["contact email", "invalid contact", "validating contact"],
        IssuanceFailureKind::InvalidContact,
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(domain: &str, detail: &str) -> String {
        let advice = IssuanceFailure::from_problem(detail, Some(domain)).advice();
        advice.map(|advice| advice.cause).unwrap_or_default()
    }

    #[test]
    fn missing_a_and_txt_records_get_different_advice() {
        assert_eq!(
            cause("a.example", "DNS problem: NXDOMAIN looking up A for a.example"),
            "the CA found no DNS record for a.example"
        );
        assert_eq!(
            cause("b.example", "NXDOMAIN looking up TXT for _acme-challenge.b.example"),
            "the CA did not find the challenge's TXT record for b.example"
        );
    }

    #[test]
    fn connection_refused_means_ca_cannot_reach_host_only_in_validation_errors() {
        assert_eq!(cause("a.example", "Connection refused"), "the CA cannot connect to a.example");
        assert!(IssuanceFailure::from_problem("Connection refused", None).is_unknown());
    }

    #[test]
    fn keyword_in_hostname_does_not_select_advice() {
        assert_eq!(cause("timeout.example", "timeout.example failed"), "");
    }

    #[test]
    fn unknown_failure_kind_decodes_as_unknown() {
        let stored = serde_json::from_str::<IssuanceFailure>(r#"{"kind": "new", "more": 1}"#);
        assert!(stored.expect("a failure").is_unknown());
    }
}
