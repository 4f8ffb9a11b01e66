//! Translates `tls`: certificate sources, TLS options and client authentication.

use config::dynamic::{ClientAuth, RouterTls, TlsOptions};
use config::static_config::{Acme, CertificateResolver, DnsChallenge, OnDemand, TlsChallenge};

use crate::caddy::parse::Directive;
use crate::caddy::{Reader, report_unneeded};
use crate::model::{CertificateFiles, sanitize_name, unique_name};
use crate::source_files::SourceSpan;
use crate::typed_config::to_strings;
use crate::yaml::YamlValue;

impl Reader<'_> {
    /// Returns the router TLS settings for a site, or `None` if it uses those of its entry point.
    pub(super) fn translate_site_tls(
        &mut self,
        site: &Directive,
        listener_index: usize,
        hosts: &[String],
    ) -> Option<YamlValue> {
        if !self.model.listeners[listener_index].is_tls {
            return None;
        }
        let mut dns = self.global.dns_provider.clone();
        let mut email = self.global.email.clone();
        let mut ca = self.global.ca.clone();
        let mut options = TlsOptions::default();
        let (mut has_own, mut is_on_demand) = (false, false);
        let lines = || site.lines().iter().filter(|line| line.name() == "tls");
        for line in lines() {
            self.report.mark_equivalent(&line.span, &["tls.certificates", "certificatesResolvers"]);
            match line.consume_arguments()[..] {
                [cert, key] => {
                    let (span, cert, key) = (line.span.clone(), cert.to_owned(), key.to_owned());
                    self.model.add_certificate(CertificateFiles { cert, key, span });
                    has_own = true;
                }
                ["internal"] => {
                    self.report_internal_ca(&line.span);
                    has_own = true;
                }
                [address] if address.contains('@') => address.clone_into(&mut email),
                [] => {}
                [other, ..] => self.report.mark_omitted(&line.span, other),
            }
            for inner in line.lines() {
                match inner.name() {
                    "dns" => {
                        inner.consume_word(1).clone_into(&mut dns);
                        self.report_translated(inner, "certificatesResolvers");
                        // A hint says where the credentials go.
                        self.skip(inner);
                    }
                    "ca" => inner.consume_word(1).clone_into(&mut ca),
                    "on_demand" => is_on_demand = self.check_on_demand(&inner.span),
                    name => self.translate_tls_option(name, inner, &mut options),
                }
                self.report_translated(inner, "certificatesResolvers");
            }
        }
        if !is_on_demand {
            self.report.add_hint(UNKNOWN_NAME_HINT);
        }
        let options = self.register_tls_options(site, listener_index, &options);
        let settings = |resolver: Option<String>| {
            Some(YamlValue::from_config(&RouterTls {
                cert_resolver: resolver.unwrap_or_default(),
                options: options.clone().unwrap_or_default(),
                ..Default::default()
            }))
        };
        if has_own {
            return settings(None);
        }
        let ask = self.global.ask_endpoint.clone();
        if is_on_demand && !self.global.uses_internal_ca {
            return settings(Some(self.ensure_resolver(&dns, &email, &ca, &ask)));
        }
        if !self.global.automates_certificates {
            return settings(None);
        }
        if self.global.uses_internal_ca || hosts.iter().all(|host| is_internal_hostname(host)) {
            self.report_internal_ca(lines().next().map_or(&site.span, |line| &line.span));
            return settings(None);
        }
        if dns.is_empty() && hosts.iter().any(|host| host.contains('*')) {
            let reason =
                "uses the default certificate: a wildcard certificate requires a DNS provider";
            let hint = "see certificatesResolvers.*.acme.dnsChallenge";
            self.report.mark_missing(&site.span, reason, hint);
            return settings(None);
        }
        let settings = settings(Some(self.ensure_resolver(&dns, &email, &ca, "")))?;
        let usual = &mut self.model.listeners[listener_index].tls;
        if usual.is_empty() && options.is_none() {
            *usual = settings;
            return None;
        }
        (*usual != settings).then_some(settings)
    }

    /// Translates the endpoint that authorizes names for on-demand TLS.
    pub(super) fn translate_on_demand_permission(&mut self, option: &Directive) {
        for line in option.lines() {
            let endpoint = line.find_line("endpoint").map_or("", |line| line.consume_word(1));
            match (line.name(), line.consume_word(1)) {
                ("ask", url) => url.clone_into(&mut self.global.ask_endpoint),
                ("permission", "http") => endpoint.clone_into(&mut self.global.ask_endpoint),
                _ => {
                    self.report.mark_unneeded(&line.span);
                    report_unneeded(&mut self.report, line.lines());
                    continue;
                }
            }
            for line in std::iter::once(line).chain(line.lines()) {
                self.report
                    .mark_equivalent(&line.span, &["certificatesResolvers.*.acme.onDemand.ask"]);
            }
        }
    }

    /// Returns `true` if on-demand TLS can be enabled.
    fn check_on_demand(&mut self, span: &SourceSpan) -> bool {
        if self.global.ask_endpoint.is_empty() {
            let reason = "on-demand TLS has no ask endpoint, so certificates are ordered only for hosts in rules";
            self.report.mark_missing(span, reason, "see certificatesResolvers.*.acme.onDemand.ask");
        }
        !self.global.ask_endpoint.is_empty()
    }

    /// Translates one TLS option.
    fn translate_tls_option(&mut self, name: &str, line: &Directive, options: &mut TlsOptions) {
        let span = &line.span;
        match name {
            "client_auth" => {
                options.client_auth = self.translate_client_auth(line).unwrap_or_default()
            }
            "protocols" => {
                self.report.mark_equivalent(span, &["tls.options.*.minVersion"]);
                if line.consume_word(1) == "tls1.3" {
                    options.min_version = "VersionTLS13".to_owned();
                }
                if line.consume_word(2) == "tls1.2" {
                    options.max_version = "VersionTLS12".to_owned();
                }
            }
            "ciphers" => {
                let mut names = line.consume_arguments();
                names.retain(|name| CIPHERS.contains(name));
                match names.is_empty() {
                    true => self.report.mark_approximate(
                        span,
                        "clients may choose other cipher suites, all of which are secure",
                    ),
                    false => self.report.mark_equivalent(span, &["tls.options.*.cipherSuites"]),
                }
                options.cipher_suites = to_strings(names);
            }
            "curves"
            | "alpn"
            | "resolvers"
            | "key_type"
            | "propagation_timeout"
            | "propagation_delay"
            | "dns_ttl" => self.report.mark_unneeded(span),
            _ => self.report_approximate(line, "the option has no equivalent"),
        }
    }

    /// Registers the TLS options of a site and returns their name, or `None` if it uses the
    /// defaults.
    fn register_tls_options(
        &mut self,
        site: &Directive,
        listener_index: usize,
        options: &TlsOptions,
    ) -> Option<String> {
        // Requests for a host must arrive on a connection with its TLS options, so identical
        // options under different names isolate sites from each other.
        let is_apart =
            self.server_options_for(&self.model.listeners[listener_index].address).strict_sni_host;
        if *options == TlsOptions::default() && !is_apart {
            return None;
        }
        let end = if options.client_auth == ClientAuth::default() { "tls" } else { "clients" };
        let options = YamlValue::from_config(options);
        let desired_name = format!("{}-{end}", sanitize_name(site.consume_word(0)));
        let known = &mut self.model.tls_options;
        let same =
            known.iter().find(|(name, it)| *it == options && (*name == desired_name || !is_apart));
        if let Some((name, _)) = same {
            return Some(name.clone());
        }
        let name = unique_name(&[desired_name], |name| known.iter().any(|(it, _)| it == name));
        known.push((name.clone(), options));
        Some(name)
    }

    /// Translates `client_auth`. Fails closed if the trusted CAs cannot be determined.
    fn translate_client_auth(&mut self, line: &Directive) -> Option<ClientAuth> {
        let mut files = Vec::new();
        let mut is_known = true;
        for inner in line.lines() {
            self.report.mark_equivalent(&inner.span, &["tls.options.*.clientAuth"]);
            let pool = inner.lines().iter().filter(|it| it.name() == "pem_file");
            pool.clone().for_each(|it| self.report_translated(it, "tls.options.*.clientAuth"));
            files.extend(pool.flat_map(|it| it.consume_arguments()).map(str::to_owned));
            match (inner.name(), inner.consume_word(1)) {
                ("trusted_ca_cert_file", file) => files.push(file.to_owned()),
                ("trust_pool", "file") => {
                    files.extend(inner.consume_arguments().into_iter().skip(1).map(str::to_owned));
                }
                ("mode", _) => {}
                // Leaf certificates, lists of them, and CAs from other sources.
                _ => {
                    is_known = false;
                    self.skip(inner);
                }
            }
        }
        let mode = line.find_line("mode").map_or("", |line| line.consume_word(1));
        let (kind, needs_files) = match mode {
            "request" => (Some("RequestClientCert"), false),
            "require" => (Some("RequireAnyClientCert"), false),
            "verify_if_given" => (Some("VerifyClientCertIfGiven"), true),
            _ => (None, true),
        };
        if files.is_empty() && needs_files || !is_known {
            let reason =
                "all requests are denied: the trusted client certificates cannot be determined";
            let hint = "list the CA files in tls.options.*.clientAuth.caFiles";
            self.report.mark_fail_closed(&line.span, reason, hint);
            self.is_site_denied = true;
            return None;
        }
        let client_auth_type = kind.unwrap_or_default().to_owned();
        Some(ClientAuth { ca_files: files, client_auth_type, crl_files: Vec::new() })
    }

    fn report_internal_ca(&mut self, span: &SourceSpan) {
        let reason = "uses the self-signed default certificate";
        let hint =
            "add certificatesResolvers.<name>.local, and set it as the router's certResolver";
        self.report.mark_missing(span, reason, hint);
    }

    /// Adds a certificate resolver, or reuses an identical one. `ask` is the endpoint that
    /// authorizes on-demand names.
    fn ensure_resolver(&mut self, dns: &str, email: &str, ca: &str, ask: &str) -> String {
        if !dns.is_empty() {
            self.report.add_hint(format!(
                "DNS provider {dns}: set its credentials in environment variables; see docs/certificates.md"
            ));
        }
        let settings = |name: &str| {
            let storage = match ask {
                "" => "/var/lib/ferrovia/acme.json".to_owned(),
                _ => format!("/var/lib/ferrovia/{name}/"),
            };
            let mut acme = Acme { email: email.to_owned(), storage, ..Acme::default() };
            if !ca.is_empty() {
                ca.clone_into(&mut acme.ca_server);
            }
            acme.tls_challenge = dns.is_empty().then(TlsChallenge::default);
            acme.dns_challenge = (!dns.is_empty())
                .then(|| DnsChallenge { provider: dns.to_owned(), ..Default::default() });
            acme.on_demand =
                (!ask.is_empty()).then(|| OnDemand { ask: ask.to_owned(), ..Default::default() });
            YamlValue::from_config(&CertificateResolver {
                acme: Some(acme),
                ..CertificateResolver::default()
            })
        };
        let resolvers = &mut self.model.cert_resolvers;
        if let Some((name, _)) = resolvers.iter().find(|(name, known)| *known == settings(name)) {
            return name.clone();
        }
        let desired_name = match (ask, dns) {
            ("", "") => "letsencrypt",
            ("", dns) => dns,
            _ => "on-demand",
        };
        let is_taken = |name: &str| resolvers.iter().any(|(it, _)| it == name);
        let name = crate::model::unique_name(&[desired_name.to_owned()], is_taken);
        let settings = settings(&name);
        resolvers.push((name.clone(), settings));
        name
    }
}

/// The import does not set `sniStrict`, which would close the sites that use the default certificate.
const UNKNOWN_NAME_HINT: &str = "hostnames without a certificate: Caddy refuses their TLS \
    handshake, but Ferrovia serves its default certificate; to refuse it, set sniStrict in tls.options";

/// The TLS 1.2 cipher suites that Ferrovia supports.
const CIPHERS: &[&str] = &[
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// Returns `true` for names that public CAs do not issue certificates for.
fn is_internal_hostname(host: &str) -> bool {
    host == "localhost"
        || [".localhost", ".local", ".internal", ".home.arpa"].iter().any(|end| host.ends_with(end))
        || host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok()
        || host.is_empty()
}
