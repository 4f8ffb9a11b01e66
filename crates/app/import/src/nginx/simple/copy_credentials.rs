//! Copies certificates and user lists out of the old proxy's directories, so that those are no
//! longer needed, and configures certificate renewal.

use std::collections::BTreeMap;

use config::dynamic::{Middleware, RouterTls, TlsDomain};
use config::static_config::{Acme, CertificateResolver, DnsChallenge, HttpChallenge, TlsChallenge};

use crate::condition::RuleProtocol;
use crate::model::{CertificateFiles, ConfigModel, sanitize_name, unique_name};
use crate::nginx::Reader;
use crate::nginx::simple::certbot::{RenewalMethod, parse_renewal_method, renewal_file_path};
use crate::source_files::SourceSpan;
use crate::yaml::YamlValue;

/// A site with HTTPS.
pub(in crate::nginx) struct HttpsSite {
    pub(in crate::nginx) certificate: CertificateFiles,
    /// Names such as `*.example.org`, which cannot be derived from rules for ACME orders.
    pub(in crate::nginx) wildcards: Vec<String>,
}

impl Reader<'_> {
    /// Configures a resolver for each certificate, and serves the old certificate until it is
    /// replaced.
    pub(super) fn import_certificates(&mut self) {
        let sites = std::mem::take(&mut self.https_sites);
        let mut settings: BTreeMap<&str, RouterTls> = BTreeMap::new();
        let mut kept = BTreeMap::new();
        for (site, HttpsSite { certificate, wildcards }) in &sites {
            let CertificateFiles { cert, span, .. } = certificate;
            let is_kept =
                *kept.entry(cert).or_insert_with(|| self.copy_certificate(site, certificate));
            let notes = renewal_file_path(cert);
            let renewal = match &notes {
                Some(notes) => {
                    parse_renewal_method(self.files.borrow().read_untracked(notes).as_deref())
                }
                None => RenewalMethod::Manual,
            };
            let tree = match renewal {
                RenewalMethod::Http if wildcards.is_empty() => RouterTls {
                    cert_resolver: self.model.ensure_resolver(None),
                    ..RouterTls::default()
                },
                RenewalMethod::Dns(provider) => {
                    self.report.add_hint(format!(
                        "DNS provider {provider}: set its credentials in environment variables; see \
                         docs/certificates.md#dns-services"
                    ));
                    let domain = |name: &String| TlsDomain { main: name.clone(), sans: Vec::new() };
                    RouterTls {
                        cert_resolver: self.model.ensure_resolver(Some(provider)),
                        domains: wildcards.iter().map(domain).collect(),
                        ..RouterTls::default()
                    }
                }
                _ => {
                    self.report_manual_renewal(span, is_kept);
                    RouterTls::default()
                }
            };
            settings.insert(site, tree);
        }
        self.model.certificates.clear();
        self.model.default_certificate = None;
        if kept.values().any(|is_kept| *is_kept) {
            let folder = format!("{}/certificates", self.model.output_dir.trim_end_matches('/'));
            let certificate = CertificateFiles {
                cert: folder,
                key: String::new(),
                span: SourceSpan::new(&"".into(), 1, 1),
            };
            self.model.certificates.push(certificate);
        }
        self.model.apply_site_tls(&settings);
    }

    fn report_manual_renewal(&mut self, span: &SourceSpan, is_copied: bool) {
        let reason = match is_copied {
            true => {
                "this certificate is not renewed: certbot did not issue it, or used a challenge that Ferrovia does not support"
            }
            false => "the certificate was not found, and Ferrovia cannot order one",
        };
        self.report.mark_missing(
            span,
            reason,
            "see docs/certificates.md, or put a new one in the certificates directory",
        );
    }

    /// Copies a certificate and its key. Returns `true` if both exist.
    fn copy_certificate(&mut self, site: &str, certificate: &CertificateFiles) -> bool {
        let files = self.files.borrow();
        let texts =
            files.read_untracked(&certificate.cert).zip(files.read_untracked(&certificate.key));
        let Some((chain, key)) = texts else { return false };
        let text = format!("{}\n{key}", chain.trim_end());
        self.model.secret_files.push((format!("certificates/{site}.pem"), text));
        true
    }

    /// Copies the users files.
    pub(super) fn copy_user_files(&mut self) {
        let files = self.files.borrow();
        let model = &mut self.model;
        let mut known: BTreeMap<String, String> = BTreeMap::new();
        for object in &mut model.objects {
            let mut middleware: Middleware = object.body.to_config();
            let Some(auth) = &mut middleware.basic_auth else { continue };
            let path = auth.users_file.to_string();
            let Some(text) = files.read_untracked(&path) else { continue };
            let secrets = &mut model.secret_files;
            let name = known.entry(path.clone()).or_insert_with(|| {
                let taken = |name: &str| secrets.iter().any(|(known, _)| known == name);
                let name = unique_name(&["users".to_owned()], taken);
                secrets.push((name.clone(), text));
                name
            });
            auth.users_file = format!("{}/{name}", model.output_dir.trim_end_matches('/')).into();
            object.body = YamlValue::from_config(&middleware);
        }
    }
}

impl ConfigModel {
    /// Returns the resolver for a DNS provider, or else for HTTP-01. Without port 80, it uses
    /// TLS-ALPN-01.
    fn ensure_resolver(&mut self, provider: Option<&str>) -> String {
        let has_web = self.listeners.iter().any(|it| it.name == "web");
        let http = HttpChallenge { entry_point: "web".to_owned(), ..HttpChallenge::default() };
        let dns = |it: &str| DnsChallenge { provider: it.to_owned(), ..DnsChallenge::default() };
        let acme = Some(Acme {
            storage: "/var/lib/ferrovia/acme.json".to_owned(),
            http_challenge: (provider.is_none() && has_web).then_some(http),
            tls_challenge: (provider.is_none() && !has_web).then(TlsChallenge::default),
            dns_challenge: provider.map(dns),
            ..Acme::default()
        });
        let name = sanitize_name(provider.unwrap_or("letsencrypt"));
        if !self.cert_resolvers.iter().any(|(known, _)| *known == name) {
            let resolver = CertificateResolver { acme, ..CertificateResolver::default() };
            self.cert_resolvers.push((name.clone(), YamlValue::from_config(&resolver)));
        }
        name
    }

    /// Makes the most common TLS settings the entry point's default. Other sites keep their own.
    fn apply_site_tls(&mut self, settings: &BTreeMap<&str, RouterTls>) {
        let mut counts: Vec<(&RouterTls, usize)> = Vec::new();
        for tree in settings.values() {
            match counts.iter_mut().find(|(known, _)| *known == tree) {
                Some((_, count)) => *count += 1,
                None => counts.push((tree, 1)),
            }
        }
        let Some((usual, _)) = counts.iter().rev().max_by_key(|(_, count)| *count) else { return };
        let is_tls: Vec<bool> = self
            .listeners
            .iter()
            .map(|it| it.is_tls && it.protocol == RuleProtocol::Http)
            .collect();
        for listen_socket in
            self.listeners.iter_mut().filter(|it| it.is_tls && it.protocol == RuleProtocol::Http)
        {
            listen_socket.tls = YamlValue::from_config(*usual);
        }
        let mut apart = Vec::new();
        for (index, rule) in self.rules.iter_mut().enumerate() {
            let secure: Vec<usize> =
                rule.listener_indexes.iter().copied().filter(|it| is_tls[*it]).collect();
            let Some(own) = settings.get(&*rule.site).filter(|_| !secure.is_empty()) else {
                continue;
            };
            // A router's TLS settings replace those of its entry point entirely.
            let own = match &rule.tls {
                Some(tls) => {
                    RouterTls { options: tls.to_config::<RouterTls>().options, ..own.clone() }
                }
                None if own == *usual => continue,
                None => own.clone(),
            };
            if secure.len() < rule.listener_indexes.len() {
                // A router with TLS settings matches only TLS requests.
                let mut plain = rule.clone();
                plain.listener_indexes.retain(|it| !is_tls[*it]);
                apart.push((index, plain));
            }
            rule.listener_indexes = secure;
            rule.tls = Some(YamlValue::from_config(&own));
        }
        for (index, rule) in apart.into_iter().rev() {
            self.rules.insert(index, rule);
        }
    }
}
