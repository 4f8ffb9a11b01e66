//! Certificates, stores and options.

use serde::{Deserialize, Serialize};

use super::{Named, TlsDomain, is_false};
use crate::references::{FileOrContent, with_role};

/// Holds the `tls` section.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsConfiguration {
    /// Certificates to serve, chosen by server name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<CertificateAndStores>,
    /// TLS versions, ciphers and client certificates, by name. The options `default` hold where no
    /// others are named.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub options: Named<TlsOptions>,
    /// Default certificates. Only the store `default` is used, as in Traefik.
    #[serde(skip_serializing_if = "Named::is_empty")]
    pub stores: Named<TlsStore>,
}

/// A certificate and the stores it goes to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateAndStores {
    /// Certificate and chain: path of a PEM file, PEM, or a folder with a file for each certificate. Example:
    /// `/etc/ferrovia/shop.pem`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// Its key: path of a PEM file, or PEM. Default: it stands behind the certificate. Example:
    /// `/etc/ferrovia/shop.key`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "with_role::<FileOrContent, _>")]
    pub key_file: String,
    /// Stores it goes to. Default: `default`. Example: `[default]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<String>,
}

/// A certificate and its key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsCertificate {
    /// Certificate and chain: path of a PEM file, or PEM. Example: `/etc/ferrovia/shop.pem`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_file: String,
    /// Its key: path of a PEM file, or PEM. Example: `/etc/ferrovia/shop.key`.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[serde(deserialize_with = "with_role::<FileOrContent, _>")]
    pub key_file: String,
}

/// Says what TLS a client may use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsOptions {
    /// Oldest version: `VersionTLS12` or `VersionTLS13`; older ones are raised to 1.2. Default:
    /// `VersionTLS12`. Example: `VersionTLS13`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub min_version: String,
    /// Newest version. Default: `VersionTLS13`. Example: `VersionTLS12`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub max_version: String,
    /// TLS 1.2 suites by their Go names. Default: all that are safe. Example:
    /// `[TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cipher_suites: Vec<String>,
    /// Key exchange groups by their Go names, best first. Default: all that are safe. Example:
    /// `[X25519, CurveP256]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub curve_preferences: Vec<String>,
    /// Asks clients for certificates.
    #[serde(skip_serializing_if = "super::is_zero")]
    pub client_auth: ClientAuth,
    /// Refuses clients that ask for a name without a certificate. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub sni_strict: bool,
    /// Protocols to offer, best first. Example: `[http/1.1]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alpn_protocols: Vec<String>,
    /// Disables session tickets. Default: false.
    #[serde(skip_serializing_if = "is_false")]
    pub disable_session_tickets: bool,
    /// Deprecated, without effect.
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

/// Asks clients for certificates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientAuth {
    /// Authorities that client certificates must come from: files or PEM. Example:
    /// `[/etc/ferrovia/clients.pem]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ca_files: Vec<String>,
    /// How certificates are requested: `NoClientCert`, `RequestClientCert`, `RequireAnyClientCert`,
    /// `VerifyClientCertIfGiven` or `RequireAndVerifyClientCert`. Default: `NoClientCert`, with
    /// `caFiles` alone `RequireAndVerifyClientCert`. Example: `VerifyClientCertIfGiven`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_auth_type: String,
}

impl ClientAuth {
    /// Tells whether clients without a certificate are refused.
    pub fn is_required(&self) -> bool {
        match &*self.client_auth_type {
            "" => !self.ca_files.is_empty(),
            kind => kind.starts_with("Require"),
        }
    }
}

/// Holds a store's default certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsStore {
    /// Certificate for server names without one. Default: a self-signed one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_certificate: Option<TlsCertificate>,
    /// Orders the default certificate from a resolver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_generated_cert: Option<GeneratedCertificate>,
}

/// Orders the default certificate from a resolver.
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
