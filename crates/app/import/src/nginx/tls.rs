//! Translates certificates, TLS versions and client certificate verification.

use config::dynamic::{ClientAuth, RouterTls, TcpRouterTls, TlsOptions};
use nginx::parse::Directive;

use crate::model::{CertificateFiles, unique_name};
use crate::nginx::Reader;
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::yaml::YamlValue;

impl Reader<'_> {
    /// Translates the TLS settings of an address's default server, which apply to clients without a
    /// known SNI name.
    pub(super) fn translate_default_tls(
        &mut self,
        block: &Directive,
        scope: &DirectiveScope<'_>,
        listener_index: usize,
    ) {
        if !self.model.listeners[listener_index].is_tls {
            return;
        }
        let pairs = self.certificate_pairs(scope);
        if scope.is_on("ssl_reject_handshake") || pairs.is_empty() {
            let line = scope.get("ssl_reject_handshake").unwrap_or(block);
            let reason =
                "clients are rejected on all servers if no certificate matches their SNI name";
            self.report.mark_approximate(&line.span, reason);
            self.model.update_default_tls(|options| options.sni_strict = true);
            return;
        }
        self.model.default_certificate.get_or_insert_with(|| pairs[0].clone());
    }

    pub(super) fn add_certificates(&mut self, scope: &DirectiveScope<'_>) {
        for pair in self.certificate_pairs(scope) {
            self.model.add_certificate(pair);
        }
    }

    pub(super) fn certificate_pairs(
        &mut self,
        scope: &DirectiveScope<'_>,
    ) -> Vec<CertificateFiles> {
        let keys = scope.get_all(&["ssl_certificate_key"]);
        if let Some(line) = scope.get("ssl_password_file") {
            self.report.mark_broken(
                &line.span,
                "encrypted keys cannot be loaded",
                "decrypt the key",
            );
        }
        let mut pairs = Vec::new();
        for (index, line) in scope.get_all(&["ssl_certificate"]).into_iter().enumerate() {
            let key = keys.get(index).copied().unwrap_or(line);
            if line.word(1).contains('$') {
                let reason = "uses the default certificate: the file path depends on the request";
                let hint = "point tls.certificates to a directory with one file per certificate";
                self.report.mark_broken(&line.span, reason, hint);
                continue;
            }
            self.report.mark_equivalent(&line.span, &["tls.certificates"]);
            self.report.mark_equivalent(&key.span, &["tls.certificates"]);
            let (cert, key) = (self.resolve_path(line.word(1)), self.resolve_path(key.word(1)));
            pairs.push(CertificateFiles { cert, key, span: line.span.clone() });
        }
        pairs
    }

    /// Translates a server's client certificate settings and trusted CAs.
    fn translate_client_auth(&mut self, scope: &DirectiveScope<'_>) -> Option<ClientAuth> {
        let line = scope.get("ssl_verify_client").filter(|line| line.word(1) != "off")?;
        let kind = match line.word(1) {
            "optional" => Some("VerifyClientCertIfGiven"),
            "optional_no_ca" => Some("RequestClientCert"),
            _ => None,
        };
        self.report.mark_equivalent(&line.span, &["tls.options.*.clientAuth"]);
        // Each of the two is inherited on its own.
        let files: Vec<String> = ["ssl_client_certificate", "ssl_trusted_certificate"]
            .into_iter()
            .filter_map(|name| scope.get(name))
            .map(|it| self.resolve_path(it.word(1)))
            .collect();
        let client_auth_type = kind.unwrap_or_default().to_owned();
        Some(ClientAuth { ca_files: files, client_auth_type, ..ClientAuth::default() })
    }

    /// Takes the default TLS version from the first server. Other servers can override it.
    pub(super) fn set_default_tls_version(&mut self, servers: &[DirectiveScope<'_>]) {
        if let Some(version) = servers.first().and_then(min_tls_version) {
            self.model.update_default_tls(|options| options.min_version = version.to_owned());
        }
        for line in servers.iter().filter_map(|it| it.get("ssl_protocols")) {
            self.report.mark_equivalent(&line.span, &["tls.options.*.minVersion"]);
        }
    }

    /// Puts client authentication into the default options, which apply to every name, if all
    /// servers agree on it.
    pub(super) fn set_default_client_auth(&mut self, servers: &[DirectiveScope<'_>]) {
        let all: Option<Vec<ClientAuth>> =
            servers.iter().map(|it| self.translate_client_auth(it)).collect();
        if let Some([first, others @ ..]) = all.as_deref()
            && others.iter().all(|other| other == first)
        {
            self.model.update_default_tls(|options| options.client_auth = first.clone());
        }
    }

    /// Creates TLS options for a server whose requirements differ from the default options.
    pub(super) fn add_site_tls_options(
        &mut self,
        scope: &DirectiveScope<'_>,
        listener_index: usize,
        site: &str,
    ) -> Option<YamlValue> {
        if !self.model.listeners[listener_index].is_tls || scope.is_on("ssl_reject_handshake") {
            return None;
        }
        let (mut own, default) = (self.build_tls_options(scope), self.default_tls_options());
        if (&own.client_auth, &own.min_version) == (&default.client_auth, &default.min_version) {
            return None;
        }
        // Named options replace the default options entirely.
        if own.min_version.is_empty() && !default.min_version.is_empty() {
            "VersionTLS12".clone_into(&mut own.min_version);
        }
        let options = self.register_tls_options(&own, site);
        Some(YamlValue::from_config(&RouterTls { options, ..RouterTls::default() }))
    }

    /// Creates TLS options for a stream server, independent of the settings shared by HTTP servers.
    pub(super) fn add_stream_tls_options(
        &mut self,
        scope: &DirectiveScope<'_>,
        site: &str,
    ) -> TcpRouterTls {
        let mut own = self.build_tls_options(scope);
        if !requests_client_cert(scope) && self.default_tls_options().client_auth != own.client_auth
        {
            "NoClientCert".clone_into(&mut own.client_auth.client_auth_type);
        }
        // By default, nginx selects no protocol. Ferrovia would select HTTP/2.
        if scope.get("ssl_alpn").is_none() {
            own.alpn_protocols = vec!["*".to_owned()];
        }
        let options = (own != TlsOptions::default()).then(|| self.register_tls_options(&own, site));
        TcpRouterTls { options: options.unwrap_or_default(), ..TcpRouterTls::default() }
    }

    fn build_tls_options(&mut self, scope: &DirectiveScope<'_>) -> TlsOptions {
        TlsOptions {
            client_auth: self.translate_client_auth(scope).unwrap_or_default(),
            min_version: min_tls_version(scope).unwrap_or_default().to_owned(),
            ..TlsOptions::default()
        }
    }

    fn default_tls_options(&self) -> TlsOptions {
        let default = self.model.tls_options.iter().find(|(name, _)| name == "default");
        default.map(|(_, options)| options.to_config()).unwrap_or_default()
    }

    fn register_tls_options(&mut self, own: &TlsOptions, site: &str) -> String {
        let (options, body) = (&mut self.model.tls_options, YamlValue::from_config(own));
        let known = options.iter().find(|(name, known)| name != "default" && *known == body);
        if let Some((name, _)) = known {
            return name.clone();
        }
        let taken = |name: &str| options.iter().any(|(known, _)| known == name);
        let name = unique_name(&[format!("{site}-clients")], taken);
        options.push((name.clone(), body));
        name
    }

    /// Reports and returns the line by which nginx verifies client certificates more strictly than
    /// the imported options do. The caller denies all requests.
    pub(super) fn report_stricter_verification<'a>(
        &mut self,
        scope: &DirectiveScope<'a>,
    ) -> Option<&'a Directive> {
        let line = find_stricter_verification(scope).filter(|_| requests_client_cert(scope))?;
        let reason = format!("denies all clients: {:?} is not translated", line.name());
        let hint = match line.name() {
            "ssl_crl" => "import without ssl_crl, then add the file to clientAuth.crlFiles",
            _ => "issue new client certificates from another CA",
        };
        self.report.mark_fail_closed(&line.span, &reason, hint);
        Some(line)
    }

    /// Reports the handling of names that would not be asked for a client certificate. Returns
    /// `true` if they are denied.
    pub(super) fn check_unnamed_client_auth(
        &mut self,
        scope: &DirectiveScope<'_>,
        has_name: bool,
    ) -> bool {
        let asks = |it: &&Directive| it.word(1) != "off";
        let Some(line) = scope.get("ssl_verify_client").filter(asks) else {
            if let Some(line) = scope.get("ssl_protocols") {
                let reason = "names not in server_name use the TLS versions of the default server";
                self.report.mark_approximate(&line.span, reason);
            }
            return false;
        };
        let hint = "list every name of this server in server_name, without wildcards";
        match (line.word(1), has_name) {
            ("on", true) => {
                let reason = "names not in server_name get a 403: client certificates are requested per name";
                self.report.mark_approximate(&line.span, reason);
                self.report.add_deny_status(&line.span, 403);
            }
            ("on", false) => {
                let reason = "returns 403 for all requests: client certificates are requested per name, and other servers \
                              share this address";
                self.report.mark_fail_closed(&line.span, reason, hint);
            }
            _ => {
                let reason =
                    "only clients that use a name in server_name are asked for a certificate";
                self.report.mark_approximate(&line.span, reason);
                return false;
            }
        }
        true
    }
}

pub(super) fn requests_client_cert(scope: &DirectiveScope<'_>) -> bool {
    scope.first_argument("ssl_verify_client").is_some_and(|it| it != "off")
}

/// Returns the line by which nginx rejects certificates that Ferrovia accepts: revoked ones, or
/// those from an intermediate CA.
fn find_stricter_verification<'a>(scope: &DirectiveScope<'a>) -> Option<&'a Directive> {
    let mut lists = ["ssl_crl", "ssl_ocsp"].into_iter().filter_map(|name| scope.get(name));
    let depth = || scope.get("ssl_verify_depth").filter(|line| line.word(1) == "0");
    lists.find(|line| line.word(1) != "off").or_else(depth)
}

/// Returns the minimum TLS version, if it differs from the default.
pub(super) fn min_tls_version(scope: &DirectiveScope<'_>) -> Option<&'static str> {
    let line = scope.get("ssl_protocols")?;
    (line.has_argument("TLSv1.3") && line.words.len() == 2).then_some("VersionTLS13")
}
