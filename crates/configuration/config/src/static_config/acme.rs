//! Certificate resolvers.

use super::{Cluster, LocalResolver, Named, StaticConfiguration};
use crate::Duration;
use crate::secret_resource_refs::Secret;

section! {
    /// A certificate resolver: ACME, Tailscale or a local CA.
    pub struct CertificateResolver {
        /// Obtains certificates from an ACME server, by default Let's Encrypt.
        pub acme: Option<Acme>,
        /// Obtains certificates from the local Tailscale daemon.
        pub tailscale: Option<Tailscale>,
        /// Issues certificates from Ferrovia's own CA. Not in Traefik.
        pub local: Option<LocalResolver>,
    }
}

impl CertificateResolver {
    /// Returns `true` if on-demand TLS is enabled.
    pub fn is_on_demand(&self) -> bool {
        self.acme.as_ref().is_some_and(|acme| acme.on_demand.is_some())
    }

    /// Returns `true` if an owner added this resolver on the Settings page.
    pub fn is_from_dashboard(&self) -> bool {
        let challenge = self.acme.as_ref().and_then(|acme| acme.dns_challenge.as_ref());
        challenge.is_some_and(|it| it.dashboard_values.is_some())
    }
}

impl StaticConfiguration {
    /// Returns the `local` resolvers with their names. A data node has none, so it never has a
    /// root's key.
    pub fn local_resolvers(&self) -> impl Iterator<Item = (&str, &LocalResolver)> {
        let is_data_node = self.cluster.as_ref().is_some_and(Cluster::is_data_node);
        let resolvers = self.certificates_resolvers.iter().filter(move |_| !is_data_node);
        resolvers.filter_map(|(name, resolver)| Some((name.as_str(), resolver.local.as_ref()?)))
    }

    /// Returns the ACME resolvers with their names, except those from the Settings page.
    pub fn configured_acme_resolvers(&self) -> impl Iterator<Item = (&str, &Acme)> {
        let configured = self.certificates_resolvers.iter().filter(|it| !it.1.is_from_dashboard());
        configured.filter_map(|(name, it)| Some((name.as_str(), it.acme.as_ref()?)))
    }
}

section! {
    /// Obtains certificates from the local Tailscale daemon. Has no settings.
    pub struct Tailscale {}
}

section! {
    /// An ACME account and its challenge settings.
    pub struct Acme {
        /// Account email address. Example: `admin@example.org`.
        pub email: String,
        /// Account email addresses if `email` is empty. Not included in CSRs, because CAs reject
        /// them. Example: `[admin@example.org, ops@example.org]`.
        pub email_addresses: Vec<String>,
        /// ACME directory URL.
        pub ca_server: String = "https://acme-v02.api.letsencrypt.org/directory",
        /// Issuer common name of the preferred chain. Example: `ISRG Root X1`.
        pub preferred_chain: String,
        /// Certificate profile to request. Example: `shortlived`.
        pub profile: String,
        /// File for accounts and certificates. A path ending in `/` is a directory for this
        /// resolver only, with one file per hostname. Default: `acme.json`.
        pub storage: String = "acme.json",
        /// Key type: `EC256`, `EC384`, `RSA2048`, `RSA4096` (default) or `RSA8192`.
        pub key_type: String = "RSA4096",
        /// External Account Binding (EAB) credentials.
        pub eab: Option<ExternalAccountBinding>,
        /// Lifetime of the CA's certificates, in hours. Default: 2160.
        pub certificates_duration: i64 = 2160,
        /// Timeout for certificate issuance. Default: 30s.
        pub certificate_timeout: Duration = Duration::from_secs(30),
        /// Timeout of a whole ACME request. Default: 2m.
        pub client_timeout: Duration = Duration::from_secs(120),
        /// Timeout for ACME response headers. Default: 30s.
        pub client_response_header_timeout: Duration = Duration::from_secs(30),
        /// Trusted CAs for the ACME server: paths or PEM. Example: `[/etc/ferrovia/acme-ca.pem]`.
        #[serde(rename = "caCertificates")]
        pub ca_certificates: Vec<String>,
        /// Also trusts the system CAs. Default: false.
        pub ca_system_cert_pool: bool,
        /// Expected hostname in the ACME server's certificate. Example: `acme.internal`.
        pub ca_server_name: String,
        /// Omits the common name from CSRs. Default: false.
        pub disable_common_name: bool,
        /// DNS-01 challenge.
        pub dns_challenge: Option<DnsChallenge>,
        /// HTTP-01 challenge on port 80.
        pub http_challenge: Option<HttpChallenge>,
        /// TLS-ALPN-01 challenge on port 443.
        pub tls_challenge: Option<TlsChallenge>,
        /// On-demand TLS: obtains certificates for custom domains at the first handshake. Not in
        /// Traefik.
        pub on_demand: Option<OnDemand>,
    }
}

impl Acme {
    /// Returns `true` if an account email address is configured.
    pub fn has_contact(&self) -> bool {
        !self.email.is_empty() || !self.email_addresses.is_empty()
    }
}

section! {
    /// On-demand TLS for hostnames that no rule lists. Requires a directory as `storage`, and `ask`
    /// or `names`. Not in Traefik.
    pub struct OnDemand {
        /// Permission endpoint, called with `?domain=`. Status 200 to 299 allows the hostname, 300
        /// to 499 denies it. Example: `http://app:3000/domains/allowed`.
        pub ask: String,
        /// Hostnames allowed without `ask`; a leading `*` matches one label. Example:
        /// `["*.sites.example.org"]`.
        pub names: Vec<String>,
        /// Time that a handshake waits for issuance. Default: 15s.
        pub wait: Duration = Duration::from_secs(15),
        /// Maximum orders for new hostnames per hour. Default: 90.
        pub new_per_hour: i64 = 90,
    }
}

section! {
    /// External Account Binding (EAB) credentials.
    pub struct ExternalAccountBinding {
        /// Key ID. Example: `key-1`.
        pub kid: String,
        /// HMAC key, base64-encoded. Example: `c2VjcmV0`.
        pub hmac_encoded: String,
    }
}

section! {
    /// The DNS-01 challenge.
    pub struct DnsChallenge {
        /// Name of the DNS provider. Example: `cloudflare`.
        pub provider: String,
        /// Deprecated: use `propagation.delayBeforeChecks`. Example: `5s`.
        pub delay_before_check: Duration,
        /// DNS servers for propagation checks, as `host:port`. Example: `[1.1.1.1:53, 8.8.8.8:53]`.
        pub resolvers: Vec<String>,
        /// Deprecated: use `propagation.disableChecks`.
        pub disable_propagation_check: bool,
        /// DNS propagation checks.
        pub propagation: Option<DnsPropagation>,
        /// The values from the Settings page, which replace the environment variables.
        #[serde(skip)]
        pub dashboard_values: Option<Named<Secret>>,
    }
}

section! {
    /// DNS propagation checks.
    pub struct DnsPropagation {
        /// Disables all checks. Default: false.
        pub disable_checks: bool,
        /// Skips the authoritative nameservers. Default: false.
        #[serde(rename = "disableANSChecks")]
        pub disable_ans_checks: bool,
        /// Checks all recursive nameservers. Default: false.
        #[serde(rename = "requireAllRNS")]
        pub require_all_rns: bool,
        /// Delay before the first check. Default: 0. Example: `10s`.
        pub delay_before_checks: Duration,
    }
}

section! {
    /// The HTTP-01 challenge.
    pub struct HttpChallenge {
        /// Entry point that the CA reaches on port 80. Example: `web`.
        pub entry_point: String,
        /// Delay before requesting validation. Default: 0. Example: `5s`.
        pub delay: Duration,
    }
}

section! {
    /// The TLS-ALPN-01 challenge.
    pub struct TlsChallenge {
        /// Delay before requesting validation. Default: 0. Example: `5s`.
        pub delay: Duration,
    }
}
