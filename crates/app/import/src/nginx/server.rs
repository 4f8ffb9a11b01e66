//! Translates `server` blocks: their addresses and names.

use std::collections::{BTreeSet, HashMap, HashSet};

use config::dynamic::FilterRequest;
use config::static_config::ProxyProtocol;
use nginx::parse::Directive;
use util::CompactSort;

use crate::condition::{Condition, RuleProtocol};
use crate::ip_family::IpFamily;
use crate::middleware_steps::MiddlewareStep;
use crate::model::{ConfigModel, sanitize_name};
use crate::nginx::connection_directives::{argument_error, is_handled_by_importer};
use crate::nginx::directive_inheritance::{DirectiveScope, descendants};
use crate::nginx::listen::{WildcardPorts, is_default_server, listen_lines, parse_host_and_port};
use crate::nginx::regex_syntax::superset_regex;
use crate::nginx::routers::SubsetParser;
use crate::nginx::server_name_precedence::{NameRank, ServerMatch, ServerName, rank_servers};
use crate::nginx::site_context::SiteContext;
use crate::nginx::{Reader, respond_item, steps_item};
use crate::rule_flattening::{FlowBranch, FlowEffect, FlowItem, RuleFlattener};
use crate::typed_config::format_duration;

/// A server at one of its addresses.
struct ServerBinding {
    server_index: usize,
    listener_index: usize,
    port: String,
    is_default: bool,
    family: IpFamily,
}

/// The names for which one word of `server_name` stands. `.example.org` has two.
type NameEntry = Vec<ServerName>;

/// The requests that a server handles at one entry point.
struct VirtualHost {
    server_match: ServerMatch,
    /// All names that the server has there.
    names: Vec<ServerName>,
    family: IpFamily,
}

impl Reader<'_> {
    /// Translates the servers. `scope` holds the settings that they inherit.
    pub(super) fn translate_servers(&mut self, blocks: &[&Directive], scope: &DirectiveScope<'_>) {
        let mut listeners = Vec::new();
        let ports = WildcardPorts::new(blocks, scope, RuleProtocol::Http);
        for (number, block) in blocks.iter().enumerate() {
            self.report.mark_equivalent(&block.span, &["http.routers"]);
            self.translate_listen(
                number,
                block,
                &scope.with_block(block.children()),
                &ports,
                &mut listeners,
            );
        }
        let names: Vec<Vec<NameEntry>> = blocks
            .iter()
            .enumerate()
            .map(|(number, block)| self.parse_server_names(number, block))
            .collect();
        let is_tls = |it: &&ServerBinding| self.model.listeners[it.listener_index].is_tls;
        let with_tls: BTreeSet<usize> =
            listeners.iter().filter(is_tls).map(|it| it.server_index).collect();
        let secure: Vec<DirectiveScope<'_>> =
            with_tls.iter().map(|number| scope.with_block(blocks[*number].children())).collect();
        self.set_default_tls_version(&secure);
        let asking = secure.into_iter();
        let asking = asking.filter(|it| !it.is_on("ssl_reject_handshake"));
        self.set_default_client_auth(&asking.collect::<Vec<_>>());
        for listener_index in 0..self.model.listeners.len() {
            let here: Vec<&ServerBinding> =
                listeners.iter().filter(|it| it.listener_index == listener_index).collect();
            let Some(default) = default_server(&here) else { continue };
            let servers: BTreeSet<usize> = here.iter().map(|it| it.server_index).collect();
            let first = scope.with_block(blocks[default.server_index].children());
            let scopes: Vec<_> =
                servers.iter().map(|it| scope.with_block(blocks[*it].children())).collect();
            let context = self.build_address_context(default, &first, &scopes);
            let only = names[default.server_index].is_empty() && servers.len() > 1;
            let mut hosts = self.assign_virtual_hosts(&here, IpFamily::V4, blocks, &names);
            hosts.extend(self.assign_virtual_hosts(&here, IpFamily::V6, blocks, &names));
            hosts.compact_sort_by_key(|it| (it.server_match.rank, it.server_match.server_index));
            hosts.dedup_by(|ipv6, ipv4| {
                let is_same = ipv6.server_match == ipv4.server_match && ipv6.names == ipv4.names;
                if is_same {
                    ipv4.family = IpFamily::Both;
                }
                is_same
            });
            for host in &hosts {
                self.translate_virtual_host(
                    blocks[host.server_match.server_index],
                    host,
                    (listener_index, &context),
                    scope,
                    only,
                );
            }
            if !self.is_simple {
                let block = blocks[default.server_index];
                self.translate_default_tls(
                    block,
                    &scope.with_block(block.children()),
                    listener_index,
                );
            }
        }
        for number in with_tls {
            self.add_certificates(&scope.with_block(blocks[number].children()));
        }
    }

    /// Assigns the hostnames of one entry point and IP family to servers.
    fn assign_virtual_hosts(
        &mut self,
        bindings: &[&ServerBinding],
        family: IpFamily,
        blocks: &[&Directive],
        names: &[Vec<NameEntry>],
    ) -> Vec<VirtualHost> {
        let mut here = bindings.to_vec();
        here.retain(|it| [family, IpFamily::Both].contains(&it.family));
        let Some(default) = default_server(&here) else { return Vec::new() };
        let mut named: Vec<(usize, Vec<ServerName>)> = Vec::new();
        let (mut servers, mut known) = (HashSet::new(), HashSet::new());
        for server in here.iter().map(|it| it.server_index).filter(|it| servers.insert(*it)) {
            // The first entry of an address with a given name handles it. nginx ignores all of
            // `.example.org` if either of its names is taken.
            let mut free: Vec<&NameEntry> = Vec::new();
            for entry in &names[server] {
                if entry.iter().all(|name| known.insert(name)) {
                    free.push(entry);
                }
            }
            if free.len() < names[server].len() {
                let lines = blocks[server].children().iter();
                for line in lines.filter(|it| it.name() == "server_name") {
                    let hint = "a name that conflicts with an earlier one is ignored, as in nginx";
                    self.report.mark_equivalent_with_hint(&line.span, &[], hint);
                }
            }
            named.push((server, free.into_iter().flatten().cloned().collect()));
        }
        let claims = rank_servers(&named, default.server_index).into_iter();
        let named: HashMap<_, _> = named.into_iter().collect();
        claims
            .map(|server_match| VirtualHost {
                names: named[&server_match.server_index].clone(),
                server_match,
                family,
            })
            .collect()
    }

    /// Translates the `listen` lines of a server.
    fn translate_listen(
        &mut self,
        server_index: usize,
        block: &Directive,
        scope: &DirectiveScope<'_>,
        ports: &WildcardPorts,
        listeners: &mut Vec<ServerBinding>,
    ) {
        let is_old_tls = scope.is_on("ssl");
        for line in &listen_lines(block) {
            if line.word(1).starts_with("unix:") {
                let reason = "listening on this socket type is not supported";
                self.report.mark_broken(&line.span, reason, "use a TCP address");
                continue;
            }
            let (_, port) = parse_host_and_port(line);
            let is_tls = line.has_argument("ssl") || line.has_argument("quic") || is_old_tls;
            let other = format!("{}-{port}", if is_tls { "https" } else { "http" });
            let name = ConfigModel::listener_name(port, is_tls, &other);
            let (listener_index, family) = self.ensure_entry_point(line, &name, ports);
            let idle = scope
                .first_argument("keepalive_timeout")
                .and_then(nginx::units::parse_milliseconds)
                .map(format_duration);
            let settings = &mut self.model.listeners[listener_index];
            settings.is_tls |= is_tls;
            settings.has_http3 |= line.has_argument("quic");
            settings.idle_timeout = settings.idle_timeout.take().or(idle).filter(|it| it != "3m");
            settings.keeps_alias_headers |= scope.keeps_alias_headers();
            if line.has_argument("proxy_protocol") && settings.proxy_protocol.is_none() {
                let proxied = self.translate_proxy_protocol(line, scope.proxy_protocol_peers());
                self.model.listeners[listener_index].proxy_protocol = Some(proxied);
            }
            listeners.push(ServerBinding {
                server_index,
                listener_index,
                port: port.to_owned(),
                is_default: is_default_server(line),
                family,
            });
        }
    }

    fn parse_server_names(&mut self, number: usize, block: &Directive) -> Vec<NameEntry> {
        let mut names = Vec::new();
        for line in block.children().iter().filter(|it| it.name() == "server_name") {
            self.report.mark_equivalent(&line.span, &["http.routers.*.rule"]);
            for text in line.arguments() {
                if text.eq_ignore_ascii_case("$hostname") {
                    let reason = "requests for the machine's hostname reach another server";
                    self.report.mark_broken(&line.span, reason, "write the name, and import again");
                }
                let mut entry = ServerName::parse(text, number);
                // `build_deny_server` handles the others.
                entry.retain(|name| name.condition().is_some());
                if !entry.is_empty() {
                    names.push(entry);
                }
            }
        }
        names
    }

    /// Translates the real IP settings of an address, and returns what all its servers share.
    fn build_address_context(
        &mut self,
        binding: &ServerBinding,
        default: &DirectiveScope<'_>,
        servers: &[DirectiveScope<'_>],
    ) -> SiteContext {
        let resolves_client_ip = self.translate_real_ip(binding.listener_index, servers);
        let listener = &self.model.listeners[binding.listener_index];
        let proxy_protocol = listener.proxy_protocol.as_ref();
        SiteContext {
            is_tls: listener.is_tls,
            port: binding.port.clone(),
            trusted_proxies: listener.trusted_proxies.clone(),
            proxy_protocol_peers: proxy_protocol
                .map(|it| it.to_config::<ProxyProtocol>().trusted_ips),
            resolves_client_ip,
            keeps_repeated_slashes: default.first_argument("merge_slashes") == Some("off"),
            ..SiteContext::default()
        }
    }

    /// Returns a server that denies the hostnames whose regex no rule can express. The default
    /// server would handle them otherwise.
    pub(super) fn build_deny_server(&mut self, server: &Directive) -> Option<Directive> {
        let mut lines = Vec::new();
        for line in server.children().iter().filter(|it| it.name() == "server_name") {
            for name in line.arguments() {
                if ServerName::parse(name, 0).iter().any(|it| it.condition().is_none()) {
                    self.report.mark_denied(&line.span, &format!("unsupported regex {name}"));
                    let wider = format!("~{}", superset_regex(name.trim_start_matches('~')));
                    lines.push(Directive::new(&["server_name", &wider], None, &line.span));
                }
            }
        }
        lines.push(Directive::new(&["return", "403"], None, &lines.first()?.span));
        lines.extend(
            server.children().iter().filter(|it| is_handled_by_importer(it.name())).cloned(),
        );
        Some(Directive::new(&["server"], Some(lines), &server.span))
    }

    /// Generates the rules of a server for some of its names at one address.
    fn translate_virtual_host(
        &mut self,
        block: &Directive,
        VirtualHost { server_match, names, family }: &VirtualHost,
        (listener_index, context): (usize, &SiteContext),
        http: &DirectiveScope<'_>,
        is_only_default: bool,
    ) {
        let scope = http.with_block(block.children());
        // With `--simple`, unknown hostnames match no router.
        let is_default =
            server_match.rank == NameRank::Default && (names.is_empty() || !self.is_simple);
        let claimed = if server_match.names.is_empty() { names } else { &server_match.names };
        let hosts = match is_default {
            true => Condition::Always,
            false => Condition::any(claimed.iter().filter_map(ServerName::condition)),
        };
        let server_name = scope.get_all(&["server_name"]).first().map_or("", |it| it.word(1));
        let site = site_name(block, server_name);
        let host = match &claimed[..] {
            [ServerName::Exact(name)] if !is_default => Some(name.clone()),
            _ => None,
        };
        let server_name = server_name.trim_start_matches('.').to_lowercase();
        let context = SiteContext { host, server_name, ..context.clone() };
        self.site.clone_from(&site);
        let items = self.build_site_items(block, &scope, listener_index, &context);
        let listen_sockets = [listener_index];
        let name = match is_default && is_only_default {
            true => "other-names",
            false => &site,
        };
        let mut tls = self.add_site_tls_options(&scope, listener_index, &site);
        // TLS options apply only to names in `Host`, so other names would not be asked for a client
        // certificate.
        let named = if is_default { names } else { claimed };
        let (exact, others): (Vec<&ServerName>, Vec<&ServerName>) =
            named.iter().partition(|name| matches!(name, ServerName::Exact(_)));
        let exact = Condition::any(exact.into_iter().filter_map(ServerName::condition));
        let mut ways = vec![(hosts.clone(), items)];
        if tls.is_some() && exact != hosts {
            let has_name = exact != Condition::Never;
            let is_refused = self.check_unnamed_client_auth(&scope, has_name);
            if is_refused || has_name {
                let rest = match is_refused {
                    true => vec![respond_item(403, &block.span)],
                    false => ways[0].1.clone(),
                };
                ways[0].0 = exact;
                let others = Condition::any(others.into_iter().filter_map(ServerName::condition));
                let others = if is_default { Condition::Always } else { others };
                ways.push((others, rest));
            } else {
                tls = None;
            }
        }
        let peers = match family {
            IpFamily::V4 => Condition::from_matcher("PeerIP", "0.0.0.0/0"),
            IpFamily::V6 => Condition::from_matcher("PeerIP", "::/0"),
            IpFamily::Both => Condition::Always,
        };
        for (index, (hosts, items)) in ways.into_iter().enumerate() {
            let tls = tls.as_ref().filter(|_| index == 0);
            let flow = RuleFlattener { site: &site, listener_indexes: &listen_sockets, tls };
            let way = FlowBranch::new(hosts.and(&peers), name, &block.span);
            if !flow.flatten(&mut self.model, &items, way) {
                let reason =
                    "returns 403 for some requests: the conditions have too many combinations";
                self.report.mark_fail_closed(&block.span, reason, "add routers for these requests");
            }
        }
    }

    /// Translates how a server handles requests: with routers if they are exact, or else with an
    /// `nginx` service.
    fn build_site_items(
        &mut self,
        block: &Directive,
        scope: &DirectiveScope<'_>,
        listener_index: usize,
        context: &SiteContext,
    ) -> Vec<FlowItem> {
        let (mut items, span) = (Vec::new(), &block.span);
        if self.model.listeners[listener_index].keeps_alias_headers && !scope.keeps_alias_headers()
        {
            let options = FilterRequest { drop_aliases: true, ..FilterRequest::default() };
            items.push(steps_item(vec![MiddlewareStep::new("plain-headers", options, span)], span));
        }
        if self.is_simple {
            items.push(self.translate_site_features(scope, span));
            self.record_certificate(scope, context);
        }
        if context.is_tls
            && let Some(line) = self.report_stricter_verification(scope)
        {
            return vec![respond_item(403, &line.span)];
        }
        for line in scope.http_block().iter().chain(descendants(block.children())) {
            if let Some(cause) = argument_error(line) {
                self.report.mark_denied(&line.span, &cause);
                return vec![respond_item(403, &line.span)];
            }
        }
        let parser = SubsetParser { context, site: &self.site, is_simple: self.is_simple };
        match parser.parse_server(block, scope) {
            Some(server) => items.extend(self.translate_exact_server(server, context)),
            None => {
                let service = self.add_nginx_service(block, scope, context);
                items.push(FlowItem::new(Condition::Always, FlowEffect::Serve(service), span));
            }
        }
        items
    }
}

/// Without `default_server`, the first server handles unknown names.
fn default_server<'a>(bindings: &[&'a ServerBinding]) -> Option<&'a ServerBinding> {
    bindings.iter().find(|it| it.is_default).or(bindings.first()).copied()
}

/// Names a site after its first server name, or else after its file.
fn site_name(block: &Directive, server_name: &str) -> String {
    let name = server_name.trim_start_matches(['~', '^', '*', '.', '_']).trim_end_matches(".*");
    if !name.is_empty() && !server_name.starts_with('~') {
        return sanitize_name(name);
    }
    let file = block.span.file.rsplit('/').next().unwrap_or_default();
    let file = file.trim_end_matches(".conf");
    if file == "nginx" || file.is_empty() { "default".to_owned() } else { sanitize_name(file) }
}
