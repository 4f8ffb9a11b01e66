//! Certificates, stores and options.

use serde::{Deserialize, Serialize};

use super::{Named, TlsDomain, is_false};
use crate::secret_resource_refs::{FileOrContent, deserialize_with_role};

/// The `tls` section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsConfiguration {
    /// Certificates to serve, selected by SNI.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateAndStores>,
    /// Named sets of TLS versions, cipher suites and mTLS settings. `default` applies unless
    /// another is named.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub options: Named<TlsOptions>,
    /// Default certificates. Only the store `default` is used, as in Traefik.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub stores: Named<TlsStore>,
}

/// A certificate and its stores.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateAndStores {
    /// Certificate chain: a PEM file, inline PEM, or a directory with one file per certificate.
    /// Example: `/etc/ferrovia/shop.pem`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// Private key: path or PEM. Default: read from `certFile`. Example:
    /// `/etc/ferrovia/shop.key`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "deserialize_with_role::<FileOrContent, _>")]
    pub key_file: String,
    /// Certificate stores. Default: `default`. Example: `[default]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<String>,
}

/// A certificate and its key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsCertificate {
    /// Certificate chain: path or PEM. Example: `/etc/ferrovia/shop.pem`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// Private key: path or PEM. Example: `/etc/ferrovia/shop.key`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "deserialize_with_role::<FileOrContent, _>")]
    pub key_file: String,
}

/// TLS settings for client connections.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsOptions {
    /// Minimum version: `VersionTLS12` or `VersionTLS13`; older ones are raised to 1.2. Default:
    /// `VersionTLS12`. Example: `VersionTLS13`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub min_version: String,
    /// Maximum version. Default: `VersionTLS13`. Example: `VersionTLS12`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub max_version: String,
    /// TLS 1.2 cipher suites, by Go name. Default: all secure ones. Example:
    /// `[TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups by Go name, in order of preference. Default: all secure ones. Example:
    /// `[X25519, CurveP256]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub curve_preferences: Vec<String>,
    /// Client certificate authentication (mTLS).
    #[serde(skip_serializing_if = "super::is_zero")]
    pub client_auth: ClientAuth,
    /// Rejects SNI names without a matching certificate. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub sni_strict: bool,
    /// ALPN protocols, in order of preference. With `*` among them, a TCP router accepts other
    /// offers and selects no protocol. Example: `[http/1.1]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alpn_protocols: Vec<String>,
    /// Disables session tickets. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub disable_session_tickets: bool,
    /// Deprecated; has no effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefer_server_cipher_suites: Option<bool>,
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self {
            min_version: String::new(),
            max_version: String::new(),
            cipher_suites: Vec::new(),
            curve_preferences: Vec::new(),
            client_auth: ClientAuth::default(),
            sni_strict: false,
            alpn_protocols: ["h2", "http/1.1", "acme-tls/1"].map(str::to_owned).to_vec(),
            disable_session_tickets: false,
            prefer_server_cipher_suites: None,
        }
    }
}

/// Client certificate authentication (mTLS).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientAuth {
    /// CAs that client certificates must chain to: paths or PEM. Example:
    /// `[/etc/ferrovia/clients.pem]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ca_files: Vec<String>,
    /// Client certificate policy: `NoClientCert`, `RequestClientCert`, `RequireAnyClientCert`,
    /// `VerifyClientCertIfGiven` or `RequireAndVerifyClientCert`. Default: `NoClientCert`, with
    /// `caFiles` alone `RequireAndVerifyClientCert`. Example: `VerifyClientCertIfGiven`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_auth_type: String,
    /// Certificate revocation lists (CRLs): paths of PEM or DER files, or PEM. Every CA in a
    /// client's chain then needs a list that has not expired. Not in Traefik. Example:
    /// `[/etc/ferrovia/clients.crl]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub crl_files: Vec<String>,
}

impl ClientAuth {
    /// Returns `true` if a client certificate is required.
    pub fn is_required(&self) -> bool {
        match &*self.client_auth_type {
            "" => !self.ca_files.is_empty(),
            kind => kind.starts_with("Require"),
        }
    }
}

/// A certificate store's default certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsStore {
    /// Fallback certificate for unmatched SNI names. Default: a self-signed one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_certificate: Option<TlsCertificate>,
    /// Obtains the default certificate from a resolver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_generated_cert: Option<GeneratedCertificate>,
}

/// Obtains the default certificate from a resolver.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GeneratedCertificate {
    /// Name of the certificate resolver. Example: `letsencrypt`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resolver: String,
    /// Domains of the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<TlsDomain>,
}
