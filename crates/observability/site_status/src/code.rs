//! The kinds of verdicts, and their stable names in the API.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The part of a site that a verdict is about, where that affects a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aspect {
    Upstream,
    /// Includes the TLS handshake.
    Certificate,
    Dns,
    Configuration,
    Other,
}

macro_rules! codes {
    ($($aspect:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* })*) => {
        /// The kind of a verdict.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        pub enum Code {
            $($($(#[$doc])* $variant,)*)*
            /// From a node that runs another release. The API passes it on.
            Foreign(String),
        }

        impl Code {
            pub fn aspect(&self) -> Aspect {
                match self {
                    $($(Self::$variant)|* => Aspect::$aspect,)*
                    Self::Foreign(_) => Aspect::Other,
                }
            }

            fn name(&self) -> &str {
                match self {
                    $($(Self::$variant => $name,)*)*
                    Self::Foreign(name) => name,
                }
            }

            fn from_name(name: String) -> Self {
                match name.as_str() {
                    $($($name => Self::$variant,)*)*
                    _ => Self::Foreign(name),
                }
            }
        }
    };
}

codes! {
    Upstream {
        UpstreamCrashed = "upstream-crashed",
        UpstreamDirectory = "upstream-directory",
        UpstreamDown = "upstream-down",
        UpstreamDrained = "upstream-drained",
        UpstreamEjected = "upstream-ejected",
        /// The service has no server in rotation.
        UpstreamEmpty = "upstream-empty",
        UpstreamFailing = "upstream-failing",
        /// The provider cannot tell whether the site was retired or has failed.
        UpstreamGone = "upstream-gone",
        UpstreamInactive = "upstream-inactive",
        UpstreamIndex = "upstream-index",
        UpstreamLocal = "upstream-local",
        UpstreamServing = "upstream-serving",
        UpstreamUnchecked = "upstream-unchecked",
        /// The servers accept no connection.
        UpstreamUnreachable = "upstream-unreachable",
        UpstreamUnresolved = "upstream-unresolved",
        UpstreamVerified = "upstream-verified",
    }
    Certificate {
        CertificateExpired = "certificate-expired",
        CertificateExpiring = "certificate-expiring",
        CertificateMissing = "certificate-missing",
        CertificateNotYetValid = "certificate-not-yet-valid",
        CertificateOnDemand = "certificate-on-demand",
        CertificateOrderFailed = "certificate-order-failed",
        CertificatePending = "certificate-pending",
        CertificateRenewalFailed = "certificate-renewal-failed",
        CertificateSelfSigned = "certificate-self-signed",
        CertificateUnchecked = "certificate-unchecked",
        CertificateUnknownIssuer = "certificate-unknown-issuer",
        CertificateUntrusted = "certificate-untrusted",
        CertificateValid = "certificate-valid",
        TlsFailed = "tls-failed",
    }
    Dns {
        DnsExternal = "dns-external",
        DnsFailed = "dns-failed",
        DnsLoopback = "dns-loopback",
        DnsMissing = "dns-missing",
        DnsUnchecked = "dns-unchecked",
        DnsVerified = "dns-verified",
    }
    Configuration {
        ConfigurationError = "configuration-error",
        ConfigurationUnused = "configuration-unused",
        ConfigurationValid = "configuration-valid",
    }
    Other {
        AuthUnavailable = "auth-unavailable",
        AuthUnchecked = "auth-unchecked",
        ClusterAccessLost = "cluster-access-lost",
        ClusterDrained = "cluster-drained",
        ClusterStale = "cluster-stale",
        MachineDrained = "machine-drained",
        NodeUnchecked = "node-unchecked",
        NotificationFailing = "notification-failing",
        /// The check was denied before it reached a server.
        RequestsDenied = "requests-denied",
        RequestsFailing = "requests-failing",
        RequestsMaintenance = "requests-maintenance",
        RequestsUnchecked = "requests-unchecked",
        RouteClosed = "route-closed",
        RouteExternal = "route-external",
        RouteLoop = "route-loop",
        RouteMissing = "route-missing",
        RouteShadowed = "route-shadowed",
        RouteTaken = "route-taken",
        WafBlocked = "waf-blocked",
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        String::deserialize(input).map(Self::from_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_from_another_release_is_passed_on() {
        assert_eq!(Code::from_name("dns-missing".to_owned()), Code::DnsMissing);
        assert_eq!(Code::from_name("dns-novel".to_owned()).name(), "dns-novel");
    }
}
