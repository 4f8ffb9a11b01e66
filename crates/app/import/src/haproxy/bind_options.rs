//! Translates the options of `bind` lines: certificates, TLS options and client authentication.

use config::dynamic::{ClientAuth, TlsOptions};

use crate::haproxy::Reader;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::model::{CertificateFiles, unique_name};
use crate::source_files::{ParseError, resolve_path};
use crate::typed_config::to_strings;
use crate::yaml::YamlValue;

impl Reader<'_> {
    /// Returns a reason and a hint if the entry point would allow more clients than the `bind` did.
    pub(super) fn check_lost_restrictions(
        &mut self,
        line: &Line,
        requests_client_cert: bool,
    ) -> Option<(&'static str, &'static str)> {
        let is_any = |address: &str| {
            let host = address.rsplit_once(':').map_or("", |(host, _)| host);
            let host = host.rsplit('@').next().unwrap_or_default().trim_matches(['[', ']']);
            ["", "*", "0.0.0.0", "::", ":"].contains(&host)
        };
        let has_any = line.consume_word(1).split(',').any(is_any);
        if line.consume_option("namespace").is_some()
            || line.consume_option("interface").is_some() && has_any
        {
            let hint = "put the interface's address in bind, and import again";
            return Some(("the entry point would also listen on other interfaces", hint));
        }
        let listed = self.crt_list_options(line);
        let mut of_names =
            listed.iter().map(|words| ClientCertVerification::from_options(words, line));
        let common = ClientCertVerification::for_all_names(&listed, line);
        if requests_client_cert && (common.has_crl || of_names.clone().any(|it| it.has_crl)) {
            let hint = "import without crl-file, then add the file to clientAuth.crlFiles";
            return Some(("certificate revocation lists are not imported", hint));
        }
        of_names.any(|it| it.mode != "none" && it != common).then_some((
            "the names in crt-list require different client certificates",
            "add tls.options for each name",
        ))
    }

    /// Creates TLS options for an address that requests client certificates, is in TCP mode, or has
    /// its own minimum version.
    pub(super) fn add_bind_tls_options(
        &mut self,
        proxy: &ProxySection<'_>,
        line: &Line,
        clients: Option<ClientAuth>,
    ) -> Option<String> {
        let lines = self.sections.iter().flat_map(|section| &section.lines);
        let mut tls_binds =
            lines.filter(|it| it.peek(0) == "bind" && it.peek_rest(2).contains(&"ssl"));
        if tls_binds.all(requires_tls13) {
            self.model.update_default_tls(|it| it.min_version = "VersionTLS13".into());
        }
        // Named options do not inherit from the default options.
        let usual = self.model.tls_options.iter().find(|(name, _)| name == "default");
        let usual: TlsOptions = usual.map(|(_, it)| it.to_config()).unwrap_or_default();
        let min_version = if requires_tls13(line) {
            "VersionTLS13"
        } else if line.consume_option("ssl-min-ver").is_some() && !usual.min_version.is_empty() {
            "VersionTLS12"
        } else {
            usual.min_version.as_str()
        };
        if clients.is_none() && !proxy.is_tcp() && min_version == usual.min_version {
            return None;
        }
        let desired_name = match clients {
            Some(_) => format!("{}-clients", proxy.name()),
            None => format!("{}-tls", proxy.name()),
        };
        let mut options = TlsOptions {
            client_auth: clients.unwrap_or_default(),
            min_version: min_version.to_owned(),
            sni_strict: line.consume_flag("strict-sni"),
            ..TlsOptions::default()
        };
        // HAProxy selects only a listed protocol, and rejects no client for its offer.
        if proxy.is_tcp() {
            let listed = line.consume_option("alpn").into_iter().flat_map(|list| list.split(','));
            options.alpn_protocols = to_strings(listed.chain(["*"]));
        }
        let options = YamlValue::from_config(&options);
        let known = &mut self.model.tls_options;
        if let Some((name, _)) = known.iter().find(|(_, it)| *it == options) {
            return Some(name.clone());
        }
        let name = unique_name(&[desired_name], |name| known.iter().any(|(it, _)| it == name));
        known.push((name.clone(), options));
        Some(name)
    }

    /// Translates client certificate verification. If any name in a `crt-list` requires it, all
    /// names do.
    pub(super) fn translate_client_auth(&mut self, line: &Line) -> Option<ClientAuth> {
        let listed = self.crt_list_options(line);
        let ClientCertVerification { mode, ca_file, .. } =
            ClientCertVerification::for_all_names(&listed, line);
        if mode == "none" {
            return None;
        }
        if line.consume_option("verify") != Some(mode) {
            let reason = "requests a client certificate for all names, not only for some";
            self.report.mark_missing(
                &line.span,
                reason,
                "add tls.options for the names that need none",
            );
        }
        let ca_files = ca_file
            .into_iter()
            .chain(line.consume_option("ca-verify-file"))
            .map(|path| self.resolve_ca_path(path))
            .collect();
        let kind = if mode == "optional" { "VerifyClientCertIfGiven" } else { "" };
        self.report.mark_equivalent(&line.span, &["tls.options.*.clientAuth"]);
        Some(ClientAuth { ca_files, client_auth_type: kind.to_owned(), crl_files: Vec::new() })
    }

    /// Returns the bracketed options of each line of a `crt-list`.
    fn crt_list_options(&mut self, line: &Line) -> Vec<String> {
        let paths = line.words.windows(2).filter(|pair| pair[0].text == "crt-list");
        let lists = paths.filter_map(|pair| self.files.borrow_mut().read_list(&pair[1].text).ok());
        let lines: Vec<String> = lists.flatten().collect();
        let options = lines.iter().filter_map(|line| line.split_once('[')?.1.split_once(']'));
        options.map(|(inside, _)| inside.to_owned()).collect()
    }

    /// Imports the first certificate as the default, for clients with no SNI or an unknown name.
    fn import_default_certificate(&mut self, line: &Line) {
        let words = line.peek_rest(2);
        let Some(first) = words.iter().position(|word| ["crt", "crt-list"].contains(word)) else {
            return;
        };
        let Some(path) = words.get(first + 1).filter(|_| !words.contains(&"strict-sni")) else {
            return;
        };
        let path = match words[first] {
            "crt" => (*path).to_owned(),
            _ => {
                let Ok(entries) = self.files.borrow_mut().read_list(path) else { return };
                let first = entries.first().and_then(|entry| entry.split_whitespace().next());
                first.unwrap_or_default().to_owned()
            }
        };
        if let Some(stored) = self.find_stored_certificate(&path) {
            self.model.default_certificate.get_or_insert(stored);
            return;
        }
        let path = self.resolve_crt_path(&path);
        let inside = self.files.borrow().glob(&format!("{}/*", path.trim_end_matches('/')));
        let is_certificate = |path: &&String| {
            ![".key", ".ocsp", ".issuer", ".sctl"].iter().any(|end| path.ends_with(end))
        };
        let cert = match inside.iter().find(is_certificate) {
            Some(first) => first.clone(),
            None if path.is_empty() || path.ends_with('/') => return,
            None => path,
        };
        match &self.model.default_certificate {
            Some(known) if known.cert != cert => {
                let reason = "clients without a known SNI name get the default certificate of another address";
                self.report.mark_approximate(&line.span, reason);
            }
            Some(_) => {}
            None => {
                let key = self.find_key_file(&cert);
                let (key, span) = (key.unwrap_or_else(|| cert.clone()), line.span.clone());
                self.model.default_certificate = Some(CertificateFiles { cert, key, span });
            }
        }
    }

    pub(super) fn translate_bind_options(&mut self, proxy: &ProxySection<'_>, line: &Line) {
        if line.consume_flag("accept-proxy") {
            // `translate_proxy_peers` applies the settings to this line's entry points.
            self.report.mark_equivalent_with_hint(
                &line.span,
                &["entryPoints.*.proxyProtocol"],
                "replace insecure with the load balancer's address in proxyProtocol.trustedIPs",
            );
        }
        self.import_default_certificate(line);
        let is_strict = |it: &Line| it.peek(0) == "bind" && it.peek_rest(2).contains(&"strict-sni");
        let is_lenient = !proxy.is_tcp() && line.consume_flag("ssl") && !is_strict(line);
        if is_lenient && self.sections.iter().flat_map(|it| &it.lines).any(is_strict) {
            let reason =
                "clients without a known SNI name are rejected: another bind has strict-sni";
            self.report.mark_missing(&line.span, reason, "remove strict-sni, and import again");
        }
        for at in 2..line.words.len() {
            match line.peek(at) {
                "crt" => {
                    let certificate = self.find_certificate(line, line.consume_word(at + 1));
                    self.model.add_certificate(certificate);
                }
                "crt-list" => self.import_crt_list(line, line.consume_word(at + 1)),
                "strict-sni" => self.model.update_default_tls(|it| it.sni_strict = true),
                "interface" => self.report.mark_approximate(
                    &line.span,
                    "the address is reachable through all interfaces",
                ),
                _ => continue,
            }
            line.consume_word(at);
        }
        if proxy.is_tcp() && line.consume_flag("ssl") {
            self.report.mark_equivalent(&line.span, &["tcp.routers.*.tls"]);
        }
    }

    /// Imports the certificates of a `crt-list` file, one per line.
    fn import_crt_list(&mut self, line: &Line, path: &str) {
        let read = self.files.borrow_mut().read_list(path);
        match read {
            Ok(entries) => {
                for cert in entries.iter().filter_map(|entry| entry.split_whitespace().next()) {
                    let certificate = self.find_certificate(line, cert);
                    self.model.certificates.push(certificate);
                }
            }
            Err(problem) => self.parse_errors.push(ParseError::with_span(&line.span, problem)),
        }
    }

    fn find_certificate(&mut self, line: &Line, name: &str) -> CertificateFiles {
        self.find_stored_certificate(name).unwrap_or_else(|| {
            let cert = self.resolve_crt_path(name).trim_end_matches('/').to_owned();
            let key = self.find_key_file(&cert).unwrap_or_default();
            CertificateFiles { cert, key, span: line.span.clone() }
        })
    }

    /// Returns the `.key` file that HAProxy loads if a certificate file has no key.
    pub(super) fn find_key_file(&self, cert: &str) -> Option<String> {
        let files = self.files.borrow();
        if files.read_untracked(cert).is_some_and(|text| text.contains("PRIVATE KEY")) {
            return None;
        }
        let globals = self.sections.iter().filter(|it| it.kind() == "global");
        let drops_extension =
            globals.flat_map(|it| &it.lines).any(|it| it.peek(0) == "ssl-load-extra-del-ext");
        let stem = cert.strip_suffix(".crt").filter(|_| drops_extension).unwrap_or(cert);
        Some(format!("{stem}.key")).filter(|path| files.is_file(path))
    }

    /// Looks up `@store/name`, or a name in an unnamed `crt-store`.
    fn find_stored_certificate(&mut self, name: &str) -> Option<CertificateFiles> {
        let named = name.strip_prefix('@').and_then(|it| it.split_once('/'));
        let (store, name) = named.unwrap_or(("", name));
        let stores =
            self.sections.iter().filter(|it| it.kind() == "crt-store" && it.name() == store);
        let lines = stores.flat_map(|it| &it.lines);
        let load = lines
            .clone()
            .find(|it| it.consume_option("alias").or(it.consume_option("crt")) == Some(name))?;
        let [cert, key] = ["crt", "key"].map(|option| {
            let globals =
                self.sections.iter().filter(|it| it.kind() == "global").flat_map(|it| &it.lines);
            let base =
                lines.clone().chain(globals).find(|it| it.peek(0) == format!("{option}-base"));
            base.iter().for_each(|it| self.report.mark_unneeded(&it.span));
            Some(resolve_path(base.map_or("", |it| it.peek(1)), load.consume_option(option)?))
        });
        self.report.mark_equivalent(&load.span, &["tls.certificates"]);
        Some(CertificateFiles { key: key.or(cert.clone())?, cert: cert?, span: load.span.clone() })
    }

    fn resolve_crt_path(&self, path: &str) -> String {
        resolve_path(&self.crt_base, path)
    }

    fn resolve_ca_path(&self, path: &str) -> String {
        resolve_path(&self.ca_base, path)
    }
}

/// Client certificate verification settings.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ClientCertVerification<'a> {
    /// `none`, `optional` or `required`
    mode: &'a str,
    ca_file: Option<&'a str>,
    has_crl: bool,
}

impl<'a> ClientCertVerification<'a> {
    /// Returns the settings for a name with its own `options`.
    fn from_options(options: &'a str, bind: &'a Line) -> Self {
        let after = |keyword: &str| {
            let own = options.split_whitespace().skip_while(|word| *word != keyword).nth(1);
            own.or_else(|| bind.consume_option(keyword))
        };
        let (mode, has_crl) = (after("verify").unwrap_or("none"), after("crl-file").is_some());
        Self { mode, ca_file: after("ca-file"), has_crl }
    }

    /// Returns the settings applied to all names: those of the `bind`, or of the first name that
    /// requests a certificate.
    fn for_all_names(crt_list_options: &'a [String], bind: &'a Line) -> Self {
        let all = std::iter::once("").chain(crt_list_options.iter().map(String::as_str));
        let asking =
            all.map(|options| Self::from_options(options, bind)).find(|it| it.mode != "none");
        asking.unwrap_or_else(|| Self::from_options("", bind))
    }
}

/// Returns `true` if the options of a line allow only TLS 1.3.
pub(super) fn requires_tls13(line: &Line) -> bool {
    (line.consume_option("ssl-min-ver") == Some("TLSv1.3"))
        | line.consume_flag("force-tlsv13")
        | line.consume_flag("no-tlsv12")
}
