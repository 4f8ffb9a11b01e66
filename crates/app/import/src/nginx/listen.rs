//! Maps `listen` lines to entry points.
//!
//! nginx has one socket per IP family, each with its own servers. An entry point on `[::]` also
//! accepts IPv4, so either its rules test the peer's family, or a second entry point on `0.0.0.0`
//! takes the IPv4 clients. Rules are preferred, because they also work with socket activation.

use std::collections::{BTreeSet, HashMap};

use nginx::parse::Directive;

use crate::condition::RuleProtocol;
use crate::ip_allowlist::parse_ip_range;
use crate::ip_family::{IpFamily, covers_ipv4_mapped, is_ipv4_mapped};
use crate::nginx::Reader;
use crate::nginx::directive_inheritance::{DirectiveScope, descendants};
use crate::nginx::tls::{min_tls_version, requests_client_cert};
use crate::server_selection::expand_port_range;

/// The wildcard sockets of an `http` or `stream` block, by port.
pub(super) struct WildcardPorts(HashMap<String, SocketPair>);

#[derive(Default)]
struct SocketPair {
    ipv4: WildcardSocket,
    ipv6: WildcardSocket,
    /// `ipv6only=off`, which applies to all servers of the socket.
    is_dual_stack: bool,
    /// Whether the family matters before HTTP rules run, or a PROXY header hides it from them.
    needs_separate_sockets: bool,
}

#[derive(Default, PartialEq)]
struct WildcardSocket {
    servers: BTreeSet<usize>,
    default_server: Option<usize>,
    is_tls: bool,
    has_proxy_protocol: bool,
}

impl WildcardPorts {
    pub(super) fn new(
        servers: &[&Directive],
        outer: &DirectiveScope<'_>,
        protocol: RuleProtocol,
    ) -> Self {
        let mut ports: HashMap<String, SocketPair> = HashMap::new();
        for (number, server) in servers.iter().enumerate() {
            // An entry point has one set of TLS options per hostname.
            let scope = outer.with_block(server.children());
            let has_tls_options = requests_client_cert(&scope) || min_tls_version(&scope).is_some();
            for line in listen_lines(server).iter().filter(|it| !it.has_argument("udp")) {
                let (host, port) = parse_host_and_port(line);
                let Some(family) = IpFamily::from_wildcard(host) else { continue };
                let pair = ports.entry(port.to_owned()).or_default();
                pair.is_dual_stack |= family == IpFamily::V6 && line.has_argument("ipv6only=off");
                pair.needs_separate_sockets |= protocol == RuleProtocol::Tcp
                    || line.has_argument("proxy_protocol")
                    || has_tls_options && (line.has_argument("ssl") || scope.is_on("ssl"));
                let socket = if family == IpFamily::V4 { &mut pair.ipv4 } else { &mut pair.ipv6 };
                socket.servers.insert(number);
                socket.is_tls |= line.has_argument("ssl");
                socket.has_proxy_protocol |= line.has_argument("proxy_protocol");
                if is_default_server(line) {
                    socket.default_server = Some(number);
                }
            }
        }
        Self(ports)
    }
}

impl Reader<'_> {
    /// Returns the entry point of a `listen` line, and the clients there to which the server's
    /// rules must be limited.
    pub(super) fn ensure_entry_point(
        &mut self,
        line: &Directive,
        name: &str,
        ports: &WildcardPorts,
    ) -> (usize, IpFamily) {
        let (host, port) = parse_host_and_port(line);
        self.report.mark_equivalent(&line.span, &["entryPoints.*.address"]);
        let mut open = |name: &str, host: &str| {
            self.model.ensure_listener(name, &format!("{host}:{port}"), &line.span)
        };
        let Some((family, pair)) = IpFamily::from_wildcard(host).zip(ports.0.get(port)) else {
            return (open(name, host), IpFamily::Both);
        };
        let has_ipv4 = !pair.ipv4.servers.is_empty();
        if pair.ipv6.servers.is_empty() {
            return (open(name, "0.0.0.0"), IpFamily::Both);
        }
        if pair.ipv4 == pair.ipv6 || pair.is_dual_stack && !has_ipv4 {
            return (open(name, ""), IpFamily::Both);
        }
        if !has_ipv4 {
            self.report
                .mark_approximate(&line.span, "IPv4 clients can connect, but are not served");
        }
        if pair.needs_separate_sockets || has_ipv4 && pair.ipv4.is_tls != pair.ipv6.is_tls {
            let (ipv4, ipv6) = (open(name, "0.0.0.0"), open(&format!("{name}-ipv6"), "[::]"));
            return (if family == IpFamily::V4 { ipv4 } else { ipv6 }, IpFamily::Both);
        }
        (open(name, ""), family)
    }
}

/// Returns the `listen` lines of a server, or the implicit one.
pub(super) fn listen_lines(server: &Directive) -> Vec<Directive> {
    let lines: Vec<_> =
        server.children().iter().filter(|it| it.name() == "listen").cloned().collect();
    if lines.is_empty() {
        vec![Directive::new(&["listen", "80"], None, &server.span)]
    } else {
        lines
    }
}

pub(super) fn parse_host_and_port(line: &Directive) -> (&str, &str) {
    let address = line.word(1);
    let is_port = |text: &str| text.split('-').all(|it| it.parse::<u64>().is_ok());
    match address.rsplit_once(':') {
        Some((host, port)) if is_port(port) => (host, port),
        _ if is_port(address) => ("", address),
        _ => (address, "80"),
    }
}

/// Replaces each `listen` with a port range by one line per port, because HTTP rules can depend on
/// the port. A range in `stream` stays one entry point.
pub(super) fn expand_port_ranges(lines: &mut Vec<Directive>) {
    for mut line in std::mem::take(lines) {
        if line.name() != "stream" {
            line.block.iter_mut().for_each(expand_port_ranges);
        }
        let addresses = (line.name() == "listen").then(|| expand_port_range(line.word(1)));
        let Some(addresses) = addresses.flatten() else {
            lines.push(line);
            continue;
        };
        for address in addresses {
            line.words[1].text = address;
            lines.push(line.clone());
        }
    }
}

pub(super) fn is_default_server(line: &Directive) -> bool {
    line.has_argument("default_server") || line.has_argument("default")
}

/// Adapts `allow` and `deny` to Ferrovia, which unmaps both clients and ranges. nginx applies IPv6
/// rules to an IPv4 client only on a dual-stack socket, and only in a block without IPv4 rules.
pub(super) fn unmap_access_rules(lines: &mut Vec<Directive>) {
    let dual_stack = descendants(lines)
        .into_iter()
        .filter(|it| it.name() == "listen" && it.has_argument("ipv6only=off"));
    let addresses: Vec<String> = dual_stack.map(|it| it.word(1).to_owned()).collect();
    unmap_block(lines, &addresses);
}

fn unmap_block(lines: &mut Vec<Directive>, dual_stack: &[String]) {
    let is_rule = |it: &Directive| ["allow", "deny"].contains(&it.name());
    let has_range = |it: &Directive, test: fn(_) -> bool| {
        is_rule(it) && parse_ip_range(it.word(1)).is_some_and(test)
    };
    if lines.iter().any(|it| is_rule(it) && !it.word(1).contains(':')) {
        for line in lines.iter_mut().filter(|it| has_range(it, is_ipv4_mapped)) {
            *line = Directive::new(&[line.name(), UNMATCHABLE_RANGE], None, &line.span);
        }
    } else if !dual_stack.is_empty()
        && let Some(line) = lines.iter().find(|it| has_range(it, covers_ipv4_mapped))
        && line.name() == "deny"
    {
        let ipv4 = Directive::new(&["deny", "0.0.0.0/0"], None, &line.span);
        lines.push(ipv4);
    }
    for line in lines {
        let is_dual_stack = |it: &Directive| {
            it.name() == "listen" && dual_stack.iter().any(|address| address == it.word(1))
        };
        let applies = line.name() != "server" || line.children().iter().any(is_dual_stack);
        if let Some(block) = &mut line.block {
            unmap_block(block, if applies { dual_stack } else { &[] });
        }
    }
}

/// An address that no client has.
pub(super) const UNMATCHABLE_RANGE: &str = "255.255.255.255/32";
