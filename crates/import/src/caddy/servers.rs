//! The option `servers`: which proxies in front are trusted, and with what.

use crate::caddy::matchers::{Client, ranges_of};
use crate::caddy::parse::Directive;
use crate::caddy::subdirectives::is_harmless_server_option;
use crate::caddy::{Reader, placeholders, unneeded};
use crate::tree::Tree;
use crate::value::{Value, Variable};

/// What holds for an address, or for all that have no option of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Server {
    /// Empty for all.
    address: String,
    pub(super) trusted: Vec<String>,
    /// Others are trusted, too, and the file does not say who.
    trusts_unknown: bool,
    /// The last address counts that is no proxy's, not the first one.
    is_strict: bool,
    headers: Vec<String>,
    /// The name that a client asks for with TLS has to be the host of its requests.
    pub(super) compares_names: bool,
    /// An option is rejected, so all requests are denied.
    pub(super) is_denied: bool,
}

impl Server {
    pub(super) fn client(&self) -> Client {
        match (self.trusts_unknown, self.trusted.is_empty()) {
            (true, _) => Client::Unknown,
            (false, true) => Client::Sender,
            (false, false) => Client::Named,
        }
    }

    /// The settings of an entry point.
    pub(super) fn client_address(&self) -> Option<Tree> {
        if self.client() != Client::Named {
            return None;
        }
        let entry = if self.is_strict { "strict" } else { "first" };
        let tree = Tree::of("trustedIPs", self.trusted.clone());
        Some(tree.with_any("headers", self.headers.clone()).with("entry", entry))
    }
}

impl Reader<'_> {
    /// Reads a text with placeholders.
    pub(super) fn value(&self, text: &str) -> Value {
        let value = placeholders::value(text, &self.files.borrow());
        match self.servers.iter().any(|server| server.client() == Client::Named) {
            true => value,
            // Nobody but the client sends requests.
            false => value.with(&Variable::Peer, &Variable::Client),
        }
    }

    /// Tells whether somebody's word about clients may count.
    pub(super) fn trusts_proxies(&self) -> bool {
        !self.trusted.is_empty() || self.servers.iter().any(|it| it.client() != Client::Sender)
    }

    /// What holds for an address such as `:443`.
    pub(super) fn server_at(&self, address: &str) -> Server {
        let own = self.servers.iter().find(|it| it.address == address);
        let found = own.or_else(|| self.servers.iter().find(|it| it.address.is_empty()));
        found.cloned().unwrap_or_default()
    }

    pub(super) fn server(&mut self, option: &Directive) {
        let mut server = Server { address: option.word(1).to_owned(), ..Server::default() };
        let to = "entryPoints.*.clientAddress";
        for line in option.lines() {
            let span = &line.span;
            match (line.name(), line.word(1)) {
                ("trusted_proxies", "static") => {
                    let ranges = line.arguments().into_iter().skip(1).flat_map(ranges_of);
                    server.trusted.extend(ranges);
                    self.report.same(span, &["entryPoints.*.forwardedHeaders.trustedIPs", to]);
                }
                ("trusted_proxies", _) => {
                    server.trusts_unknown = true;
                    let reason = "no proxy in front is trusted, so clients have its address";
                    let hint = "name its addresses here by: trusted_proxies static";
                    self.report.missing(span, reason, hint);
                }
                ("trusted_proxies_strict", _) => {
                    server.is_strict = true;
                    self.report.same(span, &[to]);
                }
                ("client_ip_headers", _) => {
                    server.headers = line.arguments().iter().map(ToString::to_string).collect();
                    self.report.same(span, &[to]);
                }
                ("strict_sni_host", how) => {
                    server.compares_names = how != "insecure_off";
                    self.report.same(span, &["http.routers.*.tls.options"]);
                }
                (name, _) if !is_harmless_server_option(line) => {
                    server.is_denied = true;
                    self.report.denied(span, &format!("Ferrovia has no such {name:?}"));
                }
                ("listener_wrappers", _) if line.line("proxy_protocol").is_some() => {
                    let reason = "connections that begin with a PROXY header get a 400";
                    self.report.missing(span, reason, "see entryPoints.*.proxyProtocol");
                    unneeded(&mut self.report, line.lines());
                }
                _ => {
                    self.report.unneeded(span);
                    unneeded(&mut self.report, line.lines());
                }
            }
        }
        self.servers.push(server);
    }
}
