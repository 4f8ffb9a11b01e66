//! A TLS client that trusts only the root that the cluster exported at the start of the run.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{CertificateError, ClientConfig, ClientConnection, RootCertStore};

use super::Run;
use super::configuration::{INTRANET_HOSTNAME, TLS_PORT};
use super::node::{Node, WAIT_TIMEOUT};

pub(crate) struct IntranetClient {
    config: Arc<ClientConfig>,
}

impl Run<'_> {
    /// Exports the root, and waits until the data nodes use it. Then the probes take over.
    pub(super) fn export_root(&self) -> Result<()> {
        let client = IntranetClient::new(&self.cluster.nodes[0].run_command(&["ca", "export"])?)?;
        self.retry(Instant::now() + WAIT_TIMEOUT, || client.check(self.cluster.data_nodes()))?;
        self.probes.intranet_client.get_or_init(|| client);
        Ok(())
    }
}

impl IntranetClient {
    pub(crate) fn new(root_pem: &str) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(root_pem.as_bytes())?)?;
        let mut config = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        // A resumed handshake has no certificate.
        config.resumption = Resumption::disabled();
        Ok(Self { config: config.into() })
    }

    /// Fails unless all of these nodes have a trusted certificate.
    pub(crate) fn check(&self, nodes: &[Node]) -> Result<()> {
        for node in nodes {
            if let Some(error) = self.find_certificate_error(node)? {
                bail!("{} has an untrusted certificate: {error}", node.name());
            }
        }
        Ok(())
    }

    /// Makes a handshake. Returns the reason if the client rejects the certificate.
    pub(super) fn find_certificate_error(&self, node: &Node) -> Result<Option<CertificateError>> {
        let mut socket = testkit::client::connect((node.host.address, TLS_PORT).into())?;
        socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
        let mut connection =
            ClientConnection::new(Arc::clone(&self.config), INTRANET_HOSTNAME.try_into()?)?;
        let Err(error) = connection.complete_io(&mut socket) else { return Ok(None) };
        match connection.process_new_packets() {
            Err(rustls::Error::InvalidCertificate(reason)) => Ok(Some(reason)),
            _ => Err(error).with_context(|| format!("{}: TLS handshake", node.name())),
        }
    }
}
