//! Translates how the client address is taken from trusted proxies (`set_real_ip_from`, PROXY
//! protocol).

use config::dynamic::IpStrategy;
use config::static_config::{ClientAddress, ProxyProtocol};
use nginx::parse::Directive;

use crate::ip_allowlist::parse_ip_range;
use crate::ip_family::trusted_range;
use crate::nginx::Reader;
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::source_files::SourceSpan;
use crate::yaml::YamlValue;

impl Reader<'_> {
    /// Builds the `proxyProtocol` settings for a `listen` line. nginx closes connections without
    /// the header.
    pub(super) fn translate_proxy_protocol(
        &mut self,
        line: &Directive,
        trusted_peers: Vec<String>,
    ) -> YamlValue {
        let is_required = !trusted_peers.is_empty();
        let reason = match is_required {
            true => "connections from addresses outside set_real_ip_from are closed",
            false => "connections without a PROXY header are also accepted",
        };
        self.report.mark_approximate(&line.span, reason);
        if is_required {
            self.report.add_deny_status(&line.span, 0);
        }
        YamlValue::from_config(&ProxyProtocol {
            trusted_ips: trusted_peers,
            required: is_required,
            ..ProxyProtocol::default()
        })
    }

    /// Reports an IP rule that denies all proxied requests, because their client IP is unknown.
    pub(super) fn report_unknown_client_ip(&mut self, span: &SourceSpan) {
        let reason = "returns 403 for requests through a proxy: the client address is unknown";
        let hint = "give all servers on this address the same real IP settings, and import again";
        self.report.mark_fail_closed(span, reason, hint);
    }

    /// Translates the real IP settings of a listener. Returns `true` if all its servers agree, so
    /// that Ferrovia sees the same client addresses as nginx.
    pub(super) fn translate_real_ip(
        &mut self,
        listener_index: usize,
        servers: &[DirectiveScope<'_>],
    ) -> bool {
        let places: Vec<DirectiveScope<'_>> = servers.iter().flat_map(real_ip_scopes).collect();
        let mut named = places.iter().map(DirectiveScope::client_address);
        let first = named.next().flatten();
        let is_common = first.is_some() && named.all(|it| it == first);
        if is_common {
            self.model.listeners[listener_index].client_address =
                first.as_ref().map(YamlValue::from_config);
            for line in places.iter().flat_map(|it| it.get_all(&["set_real_ip_from"])) {
                self.report
                    .mark_equivalent(&line.span, &["entryPoints.*.clientAddress.trustedIPs"]);
            }
        }
        for scope in servers {
            self.add_trusted_proxies(scope, listener_index, is_common);
        }
        is_common
    }

    /// Trusts the proxies that supply the client in `X-Forwarded-For`. Other proxies may pass on a
    /// spoofed value.
    fn add_trusted_proxies(
        &mut self,
        scope: &DirectiveScope<'_>,
        listener_index: usize,
        is_common: bool,
    ) {
        let proxies = scope.forwarded_for_proxies();
        if proxies.is_empty() && !scope.real_ip_proxies().is_empty() && !is_common {
            for line in scope.get_all(&["set_real_ip_from"]) {
                let reason = "clients appear with the proxy's address until it sends X-Forwarded-For and \
                              is listed in trustedIPs";
                self.report.mark_approximate(&line.span, reason);
            }
        }
        let trusted = &mut self.model.listeners[listener_index].trusted_proxies;
        for range in proxies {
            let is_new = !trusted.contains(&range);
            trusted.extend(is_new.then_some(range));
        }
    }
}

impl DirectiveScope<'_> {
    /// Returns the load balancers trusted to send the PROXY protocol. nginx parses the header from
    /// other peers but ignores it.
    pub(super) fn proxy_protocol_peers(&self) -> Vec<String> {
        if !self.real_ip_header().eq_ignore_ascii_case("proxy_protocol") {
            return Vec::new();
        }
        let lines = self.get_all(&["set_real_ip_from"]).into_iter();
        lines.map(|it| trusted_range(it.word(1))).filter(|it| it != "unix:").collect()
    }

    /// Returns the proxies that supply the client address in a header.
    pub(super) fn real_ip_proxies(&self) -> Vec<String> {
        if self.real_ip_header().eq_ignore_ascii_case("proxy_protocol") {
            return Vec::new();
        }
        let lines = self.get_all(&["set_real_ip_from"]);
        let ranges: Vec<&str> =
            lines.iter().map(|it| it.word(1)).filter(|it| *it != "unix:").collect();
        // A hostname could resolve to any address.
        let is_known = ranges.iter().all(|it| parse_ip_range(it).is_some());
        let ranges = if is_known { ranges } else { vec!["0.0.0.0/0", "::/0"] };
        ranges.into_iter().map(trusted_range).collect()
    }

    /// Returns the proxies that supply the client address in `X-Forwarded-For`.
    fn forwarded_for_proxies(&self) -> Vec<String> {
        if !self.real_ip_header().eq_ignore_ascii_case("X-Forwarded-For") {
            return Vec::new();
        }
        let lines = self.get_all(&["set_real_ip_from"]).into_iter();
        lines
            .map(|it| trusted_range(it.word(1)))
            .filter(|it| parse_ip_range(it).is_some())
            .collect()
    }

    /// Returns the `ipStrategy` that finds the client behind these proxies, or `None` if there is
    /// none.
    pub(super) fn ip_strategy(&self) -> Option<IpStrategy> {
        let proxies = self.forwarded_for_proxies();
        if proxies.is_empty() || proxies != self.real_ip_proxies() {
            return None;
        }
        Some(match self.is_on("real_ip_recursive") {
            true => IpStrategy { excluded_ips: proxies, ..IpStrategy::default() },
            false => IpStrategy { depth: 1, ..IpStrategy::default() },
        })
    }

    /// Returns the `clientAddress` settings equivalent to this scope, or `None` if no proxies are
    /// trusted or some are unknown.
    fn client_address(&self) -> Option<ClientAddress> {
        let lines = self.get_all(&["set_real_ip_from"]);
        let is_known =
            |line: &&Directive| line.word(1) == "unix:" || parse_ip_range(line.word(1)).is_some();
        let fronts = self.real_ip_proxies();
        if fronts.is_empty() || !lines.iter().all(is_known) {
            return None;
        }
        let mut settings = ClientAddress { trusted_ips: fronts, ..ClientAddress::default() };
        if !self.real_ip_header().eq_ignore_ascii_case("X-Forwarded-For") {
            settings.headers = vec![self.real_ip_header().to_owned()];
        }
        if !self.is_on("real_ip_recursive") {
            settings.entry = "last".into();
        }
        Some(settings)
    }

    fn real_ip_header(&self) -> &str {
        self.first_argument("real_ip_header").unwrap_or("X-Real-IP")
    }
}

/// Returns the scope of a server and of its locations that override the real IP settings.
pub(super) fn real_ip_scopes<'a>(scope: &DirectiveScope<'a>) -> Vec<DirectiveScope<'a>> {
    let mut found = vec![scope.clone()];
    for block in scope.current_block().iter().filter(|it| it.name() == "location") {
        let inner = real_ip_scopes(&scope.with_block(block.children()));
        let says = |it: &Directive| REAL_IP_DIRECTIVES.contains(&it.name());
        found.extend(inner.into_iter().filter(|it| it.current_block().iter().any(says)));
    }
    found
}

const REAL_IP_DIRECTIVES: [&str; 3] = ["set_real_ip_from", "real_ip_header", "real_ip_recursive"];
