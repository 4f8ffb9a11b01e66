mod algorithms;
mod client_auth;
mod crl_selection;
mod resumption;
mod revocation;
mod selection;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use config::dynamic::{ClientAuth, TlsConfiguration, TlsOptions};
use rustls::{AlertDescription, ClientConfig, HandshakeKind, ServerConfig};
use testkit::temp_dir::TempDir;

use crate::testing::{ConnectionPair, HandshakeError, TestCa, TestCertificate, handshake};
use crate::{
    CertificateStore, ClientSettings, HandshakeRejection, ServerConfigSelection, ServerConfigs,
    ServerSettings, TlsDiagnostic, build_client_config, build_server_config, session_info,
};

const HTTP: &[&str] = &["http/1.1"];

fn certificates(issued: &[&TestCertificate]) -> Arc<CertificateStore> {
    let certificates = issued.iter().map(|issued| issued.to_config_entry()).collect();
    let config = TlsConfiguration { certificates, ..TlsConfiguration::default() };
    CertificateStore::load(&config, None).0
}

fn no_certificates() -> Arc<CertificateStore> {
    certificates(&[])
}

fn insecure() -> ClientSettings {
    ClientSettings { insecure_skip_verify: true, ..ClientSettings::default() }
}

fn client(settings: &ClientSettings) -> Arc<ClientConfig> {
    build_client_config(settings).unwrap().0
}

fn server(options: &TlsOptions) -> Arc<ServerConfig> {
    build_server_config(options, no_certificates(), HTTP).unwrap().0
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

fn named(options: &[(&str, TlsOptions)]) -> BTreeMap<String, TlsOptions> {
    options.iter().map(|(name, options)| ((*name).to_owned(), options.clone())).collect()
}

fn peer(ends: &ConnectionPair) -> Vec<u8> {
    ends.client.peer_certificates().unwrap()[0].to_vec()
}
