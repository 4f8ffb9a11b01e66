//! Translates the addresses of `bind` lines.

use config::dynamic::RouterTls;
use config::static_config::address::parse_ports;

use crate::condition::{Condition, RuleProtocol};
use crate::haproxy::Reader;
use crate::haproxy::bind_conflicts::Bind;
use crate::haproxy::client_address::{ConnectionPeers, SrcAddress};
use crate::haproxy::keyword_allowlist::audit_bind;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::ip_family::IpFamily;
use crate::model::ConfigModel;
use crate::source_files::ParseError;
use crate::typed_config::to_strings;
use crate::yaml::YamlValue;

/// A listen address, as conditions see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BindAddress {
    /// The index of its listener.
    pub(super) listener_index: usize,
    /// Empty for all interfaces.
    pub(super) host: String,
    pub(super) port: String,
    /// The ALPN protocols of a TCP frontend, by preference.
    pub(super) alpn: Vec<String>,
    pub(super) is_tls: bool,
    pub(super) is_loopback: bool,
    /// Whether connections are proxied in TCP mode.
    pub(super) is_tcp: bool,
    /// The TLS options that request client certificates.
    pub(super) tls_options: Option<String>,
    /// Whether all requests are denied, for example because client certificates cannot be verified.
    pub(super) is_denied: bool,
    /// Whether HAProxy accepts only IPv6 here. An entry point on `[::]` also accepts IPv4.
    pub(super) is_ipv6_only: bool,
    /// Whether the PROXY protocol supplies the client address.
    pub(super) accepts_proxy_protocol: bool,
    /// With the PROXY protocol, the ports of all `bind` lines.
    pub(super) bound_ports: Vec<String>,
    pub(super) peers: ConnectionPeers,
    /// The address that `src` refers to before and after `set-src`.
    pub(super) initial_src_address: SrcAddress,
    pub(super) src_address: SrcAddress,
}

impl BindAddress {
    pub(super) fn protocol(&self) -> RuleProtocol {
        if self.is_tcp { RuleProtocol::Tcp } else { RuleProtocol::Http }
    }

    /// Returns the clients that are denied before any rule applies.
    pub(super) fn denied_clients(&self) -> Option<Condition> {
        let peer = if self.is_tcp { "ClientIP" } else { "PeerIP" };
        match self.is_denied {
            true => Some(Condition::Always),
            false => self.is_ipv6_only.then(|| Condition::from_matcher(peer, "0.0.0.0/0")),
        }
    }

    /// Returns the `tls` option of its routers.
    pub(super) fn router_tls(&self) -> Option<YamlValue> {
        Some(YamlValue::from_config(&RouterTls {
            options: self.tls_options.clone()?,
            ..Default::default()
        }))
    }

    /// Returns a condition that matches all its requests. TLS options are bound to hosts: a rule
    /// without a host gets the default options.
    pub(super) fn catch_all_condition(&self) -> Condition {
        match self.tls_options {
            Some(_) => Condition::host("*"),
            None => Condition::Always,
        }
    }
}

impl Reader<'_> {
    /// Creates entry points from the `bind` lines.
    pub(super) fn translate_binds(&mut self, proxy: &ProxySection<'_>) -> Vec<BindAddress> {
        let (mut entries, mut families) = (Vec::new(), Vec::new());
        let binds = proxy.section.lines.iter().filter(|line| line.consume_prefix(&["bind"]));
        for (line, rejection) in binds.map(audit_bind) {
            let line = &line;
            let is_tls = line.consume_flag("ssl");
            self.report.mark_equivalent(&line.span, &["entryPoints.*.address"]);
            let clients = if is_tls { self.translate_client_auth(line) } else { None };
            let accepts_proxy_protocol = line.consume_flag("accept-proxy");
            let bound_ports = if accepts_proxy_protocol { self.bound_ports() } else { Vec::new() };
            let too_open = self.check_lost_restrictions(line, clients.is_some());
            let options =
                if is_tls { self.add_bind_tls_options(proxy, line, clients) } else { None };
            let is_denied = too_open.is_some() || rejection.is_some();
            rejection.iter().for_each(|cause| self.report.mark_denied(&line.span, cause));
            if let Some((reason, hint)) = too_open {
                self.report.mark_fail_closed(
                    &line.span,
                    &format!("all requests are denied: {reason}"),
                    hint,
                );
            }
            for address in line.consume_word(1).split(',') {
                let Some((host, ports)) = self.parse_bind_address(proxy, address, line) else {
                    continue;
                };
                for port in ports {
                    let entry = self.add_bind_address(proxy, line, &host, &port, is_tls);
                    let entry = BindAddress {
                        tls_options: options.clone(),
                        is_denied,
                        accepts_proxy_protocol,
                        bound_ports: bound_ports.clone(),
                        ..entry
                    };
                    let (frontend, span) = (proxy.name().to_owned(), line.span.clone());
                    let family = ip_family(address, line);
                    families.extend(
                        host.is_empty().then(|| (entry.listener_index, family, span.clone())),
                    );
                    self.binds.push(Bind { frontend, address: entry.clone(), family, span });
                    if !entries.contains(&entry) {
                        entries.push(entry);
                    }
                }
            }
            self.translate_bind_options(proxy, line);
        }
        for entry in &mut entries {
            entry.peers = self.translate_proxy_peers(proxy, entry);
            entry.is_denied |= entry.peers == ConnectionPeers::Unknown;
            let mut here = families.iter().filter(|it| it.0 == entry.listener_index);
            if let Some((_, IpFamily::V6, span)) = here.next()
                && here.all(|it| it.1 == IpFamily::V6)
            {
                self.deny_ipv4(entry, span);
            }
            (entry.initial_src_address, entry.src_address) = self.translate_set_src(proxy, entry);
        }
        entries
    }

    /// Splits an address into host and the ports of each entry point. An empty host means all
    /// interfaces.
    fn parse_bind_address(
        &mut self,
        proxy: &ProxySection<'_>,
        address: &str,
        line: &Line,
    ) -> Option<(String, Vec<String>)> {
        let prefixes = ["ipv4@", "ipv6@", "tcp@", "tcp4@", "tcp6@"];
        let address = prefixes.iter().find_map(|it| address.strip_prefix(it)).unwrap_or(address);
        if address.starts_with("quic") && address.contains('@') {
            self.report.mark_missing(
                &line.span,
                "clients use HTTP/2 instead of HTTP/3",
                "set entryPoints.*.http3",
            );
            return None;
        }
        if address.contains('@') || address.starts_with('/') {
            let reason = "listening on this socket type is not supported";
            self.report.mark_broken(&line.span, reason, "use a TCP address");
            return None;
        }
        let Some((host, port)) = address.rsplit_once(':') else {
            self.parse_errors
                .push(ParseError::with_span(&line.span, format!("missing port in {address:?}")));
            return None;
        };
        let host = match host.trim_matches(['[', ']']) {
            host if host == ":" || IpFamily::from_wildcard(host).is_some() => "",
            host => host,
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let (low, high) = port.split_once('-').unwrap_or((port, port));
        let (Ok(low), Ok(high)) = (low.parse::<u16>(), high.parse::<u16>()) else {
            self.parse_errors
                .push(ParseError::with_span(&line.span, format!("invalid port {port:?}")));
            return None;
        };
        if low < high && proxy.is_tcp() && parse_ports(port).is_ok() && !self.may_depend_on_port() {
            return Some((host, vec![port.to_owned()]));
        }
        if high.saturating_sub(low) >= PORT_RANGE_MAX {
            let reason = "the port range is too large to translate";
            self.report.mark_broken(
                &line.span,
                reason,
                "add its entry point by hand: see docs/networking.md",
            );
            return None;
        }
        Some((host, (low..=high).map(|port| port.to_string()).collect()))
    }

    fn bound_ports(&self) -> Vec<String> {
        let lines = self.sections.iter().flat_map(|section| &section.lines);
        let addresses =
            lines.filter(|it| it.peek(0) == "bind").flat_map(|it| it.peek(1).split(','));
        to_strings(addresses.filter_map(|it| it.rsplit(':').next()))
    }

    /// Returns `true` if any rule, format or port offset may differ between the ports of a range.
    fn may_depend_on_port(&self) -> bool {
        let lines = self.sections.iter().flat_map(|section| &section.lines);
        let mut words = lines.flat_map(|line| &line.words);
        words
            .any(|word| ["dst_port", "%fp", ":+", ":-"].iter().any(|mark| word.text.contains(mark)))
    }

    fn add_bind_address(
        &mut self,
        proxy: &ProxySection<'_>,
        line: &Line,
        host: &str,
        port: &str,
        is_tls: bool,
    ) -> BindAddress {
        let is_first =
            !self.model.listeners.iter().any(|listen_socket| listen_socket.name == proxy.name());
        let other = match is_first {
            true => proxy.name().to_owned(),
            false => format!("{}-{port}", proxy.name()),
        };
        let is_usual = !proxy.is_tcp() || port == "443";
        let name = if is_usual { ConfigModel::listener_name(port, is_tls, &other) } else { other };
        let listen_socket =
            self.model.ensure_listener(&name, &format!("{host}:{port}"), &line.span);
        let settings = &mut self.model.listeners[listen_socket];
        if proxy.is_tcp() {
            settings.protocol = RuleProtocol::Tcp;
        } else {
            settings.is_tls |= is_tls;
            let idle = ["http-keep-alive", "http-request", "client"];
            let idle = idle.iter().find_map(|name| proxy.timeout(name));
            settings.idle_timeout = idle.map(|idle| idle.to_string());
        }
        let is_loopback = util::is_loopback_host(host);
        let port = port.split_once('-').map_or(port, |(first, _)| first).to_owned();
        let is_tcp = proxy.is_tcp();
        let alpn = line.consume_option("alpn").filter(|_| is_tcp && is_tls);
        BindAddress {
            listener_index: listen_socket,
            host: host.trim_matches(['[', ']']).to_owned(),
            alpn: to_strings(alpn.into_iter().flat_map(|it| it.split(','))),
            port,
            is_tls,
            is_loopback,
            is_tcp,
            ..BindAddress::default()
        }
    }
}

fn ip_family(address: &str, line: &Line) -> IpFamily {
    let is_ipv6 = address.matches(':').count() > 1 || address.contains("6@");
    match (is_ipv6, line.consume_flag("v6only")) {
        (false, _) => IpFamily::V4,
        (true, true) => IpFamily::V6,
        (true, false) => IpFamily::Both,
    }
}

/// The largest port range that is expanded into entry points.
const PORT_RANGE_MAX: u16 = 1024;
