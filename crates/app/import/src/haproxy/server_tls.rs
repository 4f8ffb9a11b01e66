//! Translates the TLS options of `server` lines.
//!
//! HAProxy verifies a certificate against the SNI name if it sent one, or else against
//! `verifyhost`. It never uses the server's address.

use config::dynamic::{TcpTlsClientConfig, TlsCertificate};

use crate::haproxy::Reader;
use crate::haproxy::server_line::BackendServer;
use crate::source_files::resolve_path;
use crate::upstream_tls::{UNVERIFIABLE_NAME, report_unverifiable};

impl Reader<'_> {
    pub(super) fn translate_upstream_tls(
        &mut self,
        server: &BackendServer<'_>,
    ) -> TcpTlsClientConfig {
        let sni = server.consume_option("sni").map(parse_constant_sni);
        TLS_OPTIONS.iter().for_each(|it| _ = server.consume_option(it));
        if server.is_tls() { self.translate_tls_options(server, sni) } else { Default::default() }
    }

    /// Returns the settings for a health check that sends `sni`, unless that is empty.
    pub(super) fn translate_check_tls(
        &mut self,
        server: &BackendServer<'_>,
        sni: &str,
    ) -> TcpTlsClientConfig {
        match server.is_tls() {
            true => self.translate_upstream_tls(server),
            false => self.translate_tls_options(server, (!sni.is_empty()).then_some(Some(sni))),
        }
    }

    /// `sni` is `Some(None)` if it depends on the request.
    fn translate_tls_options(
        &mut self,
        server: &BackendServer<'_>,
        sni: Option<Option<&str>>,
    ) -> TcpTlsClientConfig {
        let [verify, ca_file, certificate, verify_host, crl_file] =
            TLS_OPTIONS.map(|it| server.consume_option(it));
        let (mut tls, span) = (TcpTlsClientConfig::default(), &server.line.span);
        let is_verified = verify.map_or(self.verifies_server_certs, |how| how != "none");
        tls.insecure_skip_verify = !is_verified;
        let ca_file = ca_file.filter(|file| is_verified && !file.starts_with('@'));
        tls.root_cas.extend(ca_file.map(|file| resolve_path(&self.ca_base, file)));
        if let Some(file) = certificate.map(|file| resolve_path(&self.crt_base, file)) {
            let key_file = self.find_key_file(&file).unwrap_or_else(|| file.clone());
            tls.certificates.push(TlsCertificate { cert_file: file, key_file });
        }
        match (sni, verify_host) {
            _ if is_verified && crl_file.is_some() => {
                let reason = "upstream connections fail: crl-file is not supported for servers";
                let hint = "to accept revoked certificates, remove crl-file and import again";
                self.report.mark_fail_closed(span, reason, hint);
                UNVERIFIABLE_NAME.clone_into(&mut tls.server_name);
            }
            (Some(Some(name)), _) => name.clone_into(&mut tls.server_name),
            (None, _) if !is_verified => {}
            (Some(None), _) if !is_verified => {
                self.report
                    .mark_approximate(span, "the SNI name is the hostname in the server's address");
            }
            (Some(None), Some(name)) => {
                self.report.mark_approximate(
                    span,
                    "verifyhost is the SNI and certificate name for all requests",
                );
                name.clone_into(&mut tls.server_name);
            }
            (Some(None), None) => {
                report_unverifiable(&mut self.report, span);
                UNVERIFIABLE_NAME.clone_into(&mut tls.server_name);
            }
            // Unlike `serverName`, this does not change which certificate the upstream selects.
            (None, Some(name)) => tls.peer_cert_sans.push(name.to_owned().into()),
            (None, None) => {
                let reason = "connections fail unless the certificate names the server's address";
                self.report.mark_broken(span, reason, "add verifyhost, and import again");
            }
        }
        tls
    }
}

/// Parses `str(name)`, the only SNI expression that does not depend on the request.
fn parse_constant_sni(sample: &str) -> Option<&str> {
    let name = sample.strip_prefix("str(")?.strip_suffix(')')?.trim_matches(['"', '\'']);
    Some(name).filter(|it| !it.is_empty() && !it.contains(')'))
}

const TLS_OPTIONS: [&str; 5] = ["verify", "ca-file", "crt", "verifyhost", "crl-file"];
