//! Certificates, and what TLS clients may do.

use crate::model::{Certificate, free_name};
use crate::nginx::Reader;
use crate::nginx::parse::Directive;
use crate::nginx::scope::Scope;
use crate::tree::Tree;

impl Reader<'_> {
    /// Takes what the default server of an address says about TLS: clients without a known name get it.
    pub(super) fn tls(&mut self, block: &Directive, scope: &Scope<'_>, door: usize) {
        if !self.model.doors[door].is_tls {
            return;
        }
        let pairs = self.pairs(scope);
        if scope.is_on("ssl_reject_handshake") || pairs.is_empty() {
            let line = scope.one("ssl_reject_handshake").unwrap_or(block);
            let reason =
                "clients are refused if no certificate has their name, whatever the server";
            self.report.close(&line.span, reason);
            self.default_option("sniStrict", true.into());
            return;
        }
        self.model.default_certificate.get_or_insert_with(|| pairs[0].clone());
    }

    pub(super) fn certificates(&mut self, scope: &Scope<'_>) {
        for pair in self.pairs(scope) {
            self.model.add_certificate(pair);
        }
    }

    pub(super) fn pairs(&mut self, scope: &Scope<'_>) -> Vec<Certificate> {
        let keys = scope.all(&["ssl_certificate_key"]);
        let mut pairs = Vec::new();
        for (index, line) in scope.all(&["ssl_certificate"]).into_iter().enumerate() {
            let key = keys.get(index).copied().unwrap_or(line);
            if line.word(1).contains('$') {
                let reason = "has the default certificate: the file depends on the request";
                let hint = "tls.certificates takes a folder with a file for each certificate";
                self.report.missing(&line.span, reason, hint);
                continue;
            }
            self.report.same(&line.span, &["tls.certificates"]);
            self.report.same(&key.span, &["tls.certificates"]);
            let (cert, key) = (self.path(line.word(1)), self.path(key.word(1)));
            pairs.push(Certificate { cert, key, span: line.span.clone() });
        }
        pairs
    }

    /// What a server asks clients for: certificates of these authorities.
    fn client_auth(&mut self, scope: &Scope<'_>) -> Option<Tree> {
        let line = scope.one("ssl_verify_client").filter(|line| line.word(1) != "off")?;
        let kind = match line.word(1) {
            "optional" => Some("VerifyClientCertIfGiven"),
            "optional_no_ca" => Some("RequestClientCert"),
            _ => None,
        };
        self.report.same(&line.span, &["tls.options.*.clientAuth"]);
        let files: Vec<String> = scope
            .all(&["ssl_client_certificate", "ssl_trusted_certificate"])
            .iter()
            .map(|it| self.path(it.word(1)))
            .collect();
        Some(Tree::new().with_any("caFiles", files).with_some("clientAuthType", kind))
    }

    /// The default options have what the first server says that others do not overrule.
    pub(super) fn common_versions(&mut self, servers: &[Scope<'_>]) {
        if let Some(version) = servers.first().and_then(least_version) {
            self.default_option("minVersion", version.into());
        }
        for line in servers.iter().filter_map(|it| it.one("ssl_protocols")) {
            self.report.same(&line.span, &["tls.options.*.minVersion"]);
        }
    }

    /// If all servers ask clients for the same, the default options do, which hold whatever the name.
    pub(super) fn common_client_certificates(&mut self, servers: &[Scope<'_>]) {
        let all: Option<Vec<Tree>> = servers.iter().map(|it| self.client_auth(it)).collect();
        if let Some([first, others @ ..]) = all.as_deref()
            && others.iter().all(|other| other == first)
        {
            self.default_option("clientAuth", first.clone());
        }
    }

    /// Makes TLS options for a server that wants something else of clients than the default ones do.
    pub(super) fn site_options(
        &mut self,
        scope: &Scope<'_>,
        door: usize,
        site: &str,
    ) -> Option<Tree> {
        if !self.model.doors[door].is_tls || scope.is_on("ssl_reject_handshake") {
            return None;
        }
        let asked = self.client_auth(scope);
        let version = least_version(scope).map(Tree::from);
        let default = self.model.tls_options.iter().find(|(name, _)| name == "default");
        let default = |key| default.and_then(|(_, it)| it.get(key));
        let (is_asked, is_newer) = (default("clientAuth"), default("minVersion"));
        if (asked.as_ref(), version.as_ref()) == (is_asked, is_newer) {
            return None;
        }
        // Options of a name take the place of the default ones.
        let version = version.or_else(|| is_newer.map(|_| "VersionTLS12".into()));
        let body = Tree::new().with_some("minVersion", version).with_some("clientAuth", asked);
        Some(self.named_options(body, site))
    }

    /// Makes TLS options for a stream, which has nothing to do with what all websites ask for.
    pub(super) fn stream_options(&mut self, scope: &Scope<'_>, site: &str) -> Tree {
        let asked = self.client_auth(scope);
        let is_common =
            |(name, it): &(String, Tree)| name == "default" && it.get("clientAuth").is_some();
        let nothing = || Tree::of("clientAuthType", "NoClientCert");
        let is_asked = self.model.tls_options.iter().any(is_common);
        let asked = asked.or_else(|| is_asked.then(nothing));
        let body = Tree::new().with_some("minVersion", least_version(scope));
        let body = body.with_some("clientAuth", asked);
        if body == Tree::new() { body } else { self.named_options(body, site) }
    }

    fn named_options(&mut self, body: Tree, site: &str) -> Tree {
        let options = &mut self.model.tls_options;
        let known = options.iter().find(|(name, known)| name != "default" && *known == body);
        if let Some((name, _)) = known {
            return Tree::of("options", name.as_str());
        }
        let taken = |name: &str| options.iter().any(|(known, _)| known == name);
        let name = free_name(&[format!("{site}-clients")], taken);
        options.push((name.clone(), body));
        Tree::of("options", name)
    }

    /// Says what becomes of names for which nobody would be asked for a certificate, and whether they are refused.
    pub(super) fn is_refused_without_name(&mut self, scope: &Scope<'_>, has_name: bool) -> bool {
        let asks = |it: &&Directive| it.word(1) != "off";
        let Some(line) = scope.one("ssl_verify_client").filter(asks) else {
            if let Some(line) = scope.one("ssl_protocols") {
                let reason =
                    "other names than those in server_name have the versions of the default server";
                self.report.close(&line.span, reason);
            }
            return false;
        };
        let hint = "write the names of this server in server_name, each in full";
        match (line.word(1), has_name) {
            ("on", true) => {
                let reason = "other names than those in server_name get a 403: certificates are asked for by name";
                self.report.close(&line.span, reason);
            }
            ("on", false) => {
                let reason = "answers 403 to everybody: certificates are asked for by name, and other servers \
                              have this address, too";
                self.report.closed(&line.span, reason, hint);
            }
            _ => {
                let reason =
                    "only clients that use a name of server_name are asked for a certificate";
                self.report.close(&line.span, reason);
                return false;
            }
        }
        true
    }

    fn default_option(&mut self, key: &str, value: Tree) {
        let options = &mut self.model.tls_options;
        if !options.iter().any(|(name, _)| name == "default") {
            options.insert(0, ("default".to_owned(), Tree::new()));
        }
        if let Some((_, tree)) = options.first_mut()
            && tree.get(key).is_none()
        {
            *tree = std::mem::take(tree).with(key, value);
        }
    }
}

pub(super) fn asks_certificates(scope: &Scope<'_>) -> bool {
    scope.word("ssl_verify_client").is_some_and(|it| it != "off")
}

/// The line by which nginx refuses certificates that Ferrovia takes: revoked ones, or those of an intermediate authority.
pub(super) fn stricter_verification<'a>(scope: &Scope<'a>) -> Option<&'a Directive> {
    let mut lists = ["ssl_crl", "ssl_ocsp"].into_iter().filter_map(|name| scope.one(name));
    let depth = || scope.one("ssl_verify_depth").filter(|line| line.word(1) == "0");
    lists.find(|line| line.word(1) != "off").or_else(depth)
}

/// The oldest version that clients may use, if it is not what all have.
fn least_version(scope: &Scope<'_>) -> Option<&'static str> {
    let line = scope.one("ssl_protocols")?;
    (line.has("TLSv1.3") && line.words.len() == 2).then_some("VersionTLS13")
}
