//! Translates sites: addresses, certificates and the HTTP to HTTPS redirect.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use config::dynamic::RouterTls;
use util::CompactSort;
use util::url::{UrlParts, split_scheme};

use crate::caddy::Reader;
use crate::caddy::directives::BlockContext;
use crate::caddy::matchers::{
    NamedMatchers, expand_private_ranges, host_condition, path_condition,
};
use crate::caddy::parse::Directive;
use crate::condition::Condition;
use crate::invalid_utf8::{has_invalid_bytes, valid_prefix};
use crate::ip_family::IpFamily;
use crate::middleware_steps::MiddlewareStep;
use crate::model::{ConfigModel, RuleDraft, sanitize_name};
use crate::rule_flattening::{FlowBranch, FlowEffect, FlowItem, RuleFlattener};
use crate::source_files::SourceSpan;

/// An address of a site.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    host: String,
    port: String,
    is_tls: bool,
    /// Set by `bind`.
    bind_address: String,
    /// The path in a site address, which older Caddyfiles use.
    path: String,
}

/// A site on one listener.
struct SiteBinding<'a> {
    site: &'a Directive,
    listener_index: usize,
    hosts: Vec<String>,
    path: String,
}

/// The order in which Caddy tries sites. All addresses of a site on a listener count together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SitePrecedence {
    Exact(Reverse<LongestParts>),
    /// An address has a wildcard or no host.
    Wildcard(Reverse<LongestParts>),
    /// No address has a host.
    CatchAll,
}

/// The lengths of the longest host and path of a site.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LongestParts {
    host: usize,
    path: usize,
}

impl SitePrecedence {
    /// `has_paths` tells whether any address of the file has a path.
    fn new(bindings: &[&SiteBinding<'_>], has_paths: bool) -> Self {
        let literal_length = |text: &str| text.replace('*', "").len();
        let hosts = || bindings.iter().flat_map(|it| &it.hosts);
        let host = hosts().map(|host| literal_length(host)).max().unwrap_or(0);
        // Among equally long paths, Caddy takes the first.
        let path = bindings.iter().map(|it| &it.path).min_by_key(|it| Reverse(literal_length(it)));
        let longest = LongestParts { host, path: path.map_or(0, String::len) };
        if host == 0 {
            Self::CatchAll
        } else if hosts().any(|host| is_host_pattern(host)) {
            Self::Wildcard(Reverse(longest))
        } else if has_paths {
            Self::Exact(Reverse(longest))
        } else {
            // These sites cannot overlap, so they keep the order of the file.
            Self::Exact(Reverse(LongestParts { host: 0, path: 0 }))
        }
    }
}

impl SiteBinding<'_> {
    fn matches_any_host(&self) -> bool {
        self.hosts.iter().any(String::is_empty)
    }
}

/// Sorts bindings into Caddy's order. Also returns how many precede the redirects to HTTPS, which
/// follow the last site of a listener that tests the host.
fn sort_bindings(bindings: Vec<SiteBinding<'_>>) -> (Vec<SiteBinding<'_>>, usize) {
    let has_paths = bindings.iter().any(|it| !it.path.is_empty());
    let mut precedences = Vec::new();
    for site in bindings.chunk_by(|one, next| std::ptr::eq(one.site, next.site)) {
        for binding in site {
            let siblings = site.iter().filter(|it| it.listener_index == binding.listener_index);
            precedences.push(SitePrecedence::new(&siblings.collect::<Vec<_>>(), has_paths));
        }
    }
    let mut ranked: Vec<_> = precedences.into_iter().zip(bindings).collect();
    ranked.compact_sort_by_key(|(precedence, _)| *precedence);
    let (mut named, mut catch_alls) = (Vec::new(), Vec::new());
    let mut listeners_with_names = BTreeSet::new();
    for (_, binding) in ranked.into_iter().rev() {
        if binding.matches_any_host() && !listeners_with_names.contains(&binding.listener_index) {
            catch_alls.push(binding);
        } else {
            listeners_with_names.insert(binding.listener_index);
            named.push(binding);
        }
    }
    let named_count = named.len();
    (named.into_iter().rev().chain(catch_alls.into_iter().rev()).collect(), named_count)
}

/// Returns `true` if the host of an address stands for more than one name.
fn is_host_pattern(host: &str) -> bool {
    host.is_empty() || host.contains('*')
}

impl Reader<'_> {
    pub(super) fn translate_sites(&mut self, directives: &[Directive]) {
        let proxies = directives
            .iter()
            .flat_map(Directive::subtree)
            .filter(|it| it.name() == "reverse_proxy");
        let trusted =
            proxies.flat_map(Directive::lines).filter(|it| it.name() == "trusted_proxies");
        self.trusted_proxies = trusted
            .flat_map(Directive::consume_arguments)
            .flat_map(expand_private_ranges)
            .map(crate::ip_family::trusted_range)
            .collect();
        let mut jobs: Vec<SiteBinding<'_>> = Vec::new();
        let mut redirected: BTreeMap<String, Vec<(Address, &Directive)>> = BTreeMap::new();
        for site in directives {
            let name = site.name();
            // A named route runs only through `invoke`, which is denied.
            if name.starts_with('&') {
                continue;
            }
            if site.words.is_empty() || name.starts_with('(') {
                self.report.mark_equivalent(&site.span, &[]);
                continue;
            }
            if site.block.is_none() {
                let message = "missing braces around the site's directives";
                self.parse_errors
                    .push(crate::source_files::ParseError::with_span(&site.span, message));
                continue;
            }
            self.report.mark_equivalent(&site.span, &["http.routers.*.rule"]);
            for address in self.parse_site_addresses(site) {
                if self.global.redirects_to_https && address.is_tls && !address.host.is_empty() {
                    let sites = redirected.entry(address.bind_address.clone()).or_default();
                    sites.push((address.clone(), site));
                }
                let listener_index = self.ensure_listener(&address, &site.span);
                let is_same = |job: &&mut SiteBinding<'_>| {
                    std::ptr::eq(job.site, site)
                        && job.listener_index == listener_index
                        && job.path == address.path
                };
                match jobs.iter_mut().find(is_same) {
                    Some(job) => job.hosts.push(address.host),
                    None => {
                        let (hosts, path) = (vec![address.host], address.path);
                        jobs.push(SiteBinding { site, listener_index, hosts, path });
                    }
                }
            }
        }
        let (jobs, named_count) = sort_bindings(jobs);
        for index in 0..named_count {
            self.translate_site(&jobs[index], &jobs[index + 1..]);
        }
        for (interface, sites) in &redirected {
            self.redirect_named_hosts(interface, sites, &jobs[named_count..]);
        }
        for index in named_count..jobs.len() {
            self.translate_site(&jobs[index], &jobs[index + 1..]);
        }
        let https_port = self.global.https_port.clone();
        for (interface, sites) in &redirected {
            let Some((_, site)) = sites.first() else { continue };
            self.add_https_redirect(interface, Condition::Always, &https_port, &site.span);
        }
        for number in 0..self.model.listeners.len() {
            let server = self.server_options_for(&self.model.listeners[number].address);
            let listener = &mut self.model.listeners[number];
            listener.client_address = server.client_address();
            listener.trusted_proxies = server.trusted_proxies;
            for range in &self.trusted_proxies {
                if !listener.trusted_proxies.contains(range) {
                    listener.trusted_proxies.push(range.clone());
                }
            }
        }
        self.report_flattening_losses();
    }

    /// Reports what is known only once all rules exist.
    fn report_flattening_losses(&mut self) {
        for span in &self.rootless_file_servers {
            if self.model.rules.iter().any(|rule| {
                rule.span == *span && rule.service == crate::rule_flattening::NOOP_SERVICE
            }) {
                let reason = "returns 404: the root is Caddy's working directory";
                self.report.mark_broken(span, reason, "set services.*.files.root");
                self.report.add_deny_status(span, 404);
            }
        }
        for span in std::mem::take(&mut self.model.unevaluable_lines) {
            let reason = "the condition cannot be evaluated at this point: headers are removed, other actions are skipped";
            self.report.mark_missing(&span, reason, "");
        }
    }

    fn parse_site_addresses(&mut self, site: &Directive) -> Vec<Address> {
        let interfaces = self.translate_bind(site);
        let mut addresses = Vec::new();
        for word in &site.words {
            for text in word.consume().split(',').map(str::trim).filter(|text| !text.is_empty()) {
                let url = UrlParts::split(text);
                let (scheme, rest, path) =
                    (url.scheme.unwrap_or_default(), url.authority, url.path_query_fragment);
                let (host, port) = match rest.rsplit_once(':') {
                    Some((host, port)) if port.parse::<u16>().is_ok() => (host, port),
                    _ => (rest, ""),
                };
                let host = if host == "*" || host == "0.0.0.0" { "" } else { host };
                let has_tls = site.find_line("tls").is_some();
                let is_tls = match (scheme, port) {
                    ("http", _) => false,
                    ("https", _) => true,
                    (_, port) if port == self.global.http_port => false,
                    // `auto_https off` changes no protocol.
                    _ => has_tls || !host.is_empty(),
                };
                let default = if is_tls { &self.global.https_port } else { &self.global.http_port };
                let port = if port.is_empty() { default } else { port };
                addresses.extend(interfaces.iter().map(|interface| Address {
                    host: host.to_lowercase(),
                    port: port.to_owned(),
                    is_tls,
                    bind_address: interface.clone(),
                    path: path.to_owned(),
                }));
            }
        }
        addresses
    }

    /// Returns the addresses that a site binds to. An empty address means all interfaces.
    fn translate_bind(&mut self, site: &Directive) -> Vec<String> {
        let lines = site.lines().iter().filter(|line| line.name() == "bind");
        let mut words: Vec<&str> = lines.flat_map(Directive::consume_arguments).collect();
        if words.is_empty() {
            words = self.global.default_bind_addresses.iter().map(String::as_str).collect();
        }
        if words.is_empty() {
            return vec![String::new()];
        }
        let mut found: Vec<String> = Vec::new();
        let is_wildcard = |word: &str, network: &str| {
            word.strip_prefix(network).and_then(IpFamily::from_wildcard).is_some()
        };
        let has_both =
            ["tcp4/", "tcp6/"].iter().all(|it| words.iter().any(|word| is_wildcard(word, it)));
        for word in words {
            if !has_both && is_wildcard(word, "tcp4/") {
                found.push("0.0.0.0".to_owned());
                continue;
            }
            if !has_both && is_wildcard(word, "tcp6/") {
                self.report.mark_fail_closed(
                    &site.span,
                    "the site is not served: the entry point would also accept IPv4",
                    "put an IPv6 address in bind, and import again",
                );
                continue;
            }
            let word = ["tcp/", "tcp4/", "tcp6/"]
                .iter()
                .find_map(|it| word.strip_prefix(it))
                .unwrap_or(word);
            let interface = match word.trim_matches(['[', ']']) {
                address if IpFamily::from_wildcard(address).is_some() => String::new(),
                address if address.contains(':') => format!("[{address}]"),
                address => address.to_owned(),
            };
            if word.contains('/') {
                let reason = "listening on this socket type is not supported";
                self.report.mark_broken(&site.span, reason, "use a TCP address");
            } else if !found.contains(&interface) {
                found.push(interface);
            }
        }
        found
    }

    fn ensure_listener(&mut self, address: &Address, span: &SourceSpan) -> usize {
        let Address { port, is_tls, bind_address, .. } = address;
        let other = format!("{}-{port}", if *is_tls { "https" } else { "http" });
        let name = ConfigModel::listener_name(port, *is_tls, &other);
        let listener_index =
            self.model.ensure_listener(&name, &format!("{bind_address}:{port}"), span);
        self.model.listeners[listener_index].is_tls |= is_tls;
        listener_index
    }

    fn translate_site(&mut self, binding: &SiteBinding<'_>, later: &[SiteBinding<'_>]) {
        let site = binding.site;
        let name = site.consume_word(0).trim_end_matches(',');
        let name = split_scheme(name).map_or(name, |(_, rest)| rest);
        let name = match sanitize_name(name) {
            name if name.bytes().all(|byte| byte.is_ascii_digit()) => {
                self.model.listeners[binding.listener_index].name.clone()
            }
            name => name,
        };
        let any_host = binding.matches_any_host();
        let hosts = match any_host {
            true => Condition::Always,
            false => Condition::any(binding.hosts.iter().map(|host| host_condition(host))),
        };
        let path = self.translate_site_path(&binding.path, &site.span);
        let tls = self.translate_site_tls(site, binding.listener_index, &binding.hosts);
        // TLS options are bound to hosts: a rule without a host gets the default options.
        let has_options = tls.as_ref().or(Some(&self.model.listeners[binding.listener_index].tls));
        let has_options =
            has_options.is_some_and(|tls| !tls.to_config::<RouterTls>().options.is_empty());
        let hosts = if any_host && has_options { Condition::host("*") } else { hosts };
        if has_options && hosts.has_matcher(&["HostRegexp"]) {
            self.report.mark_denied(&site.span, "TLS options cannot apply to this wildcard");
            self.is_site_denied = true;
        }
        let condition = hosts.and(&path);
        let context = BlockContext { site: name.clone(), ..BlockContext::default() };
        let server = self.server_options_for(&self.model.listeners[binding.listener_index].address);
        let is_tls = self.model.listeners[binding.listener_index].is_tls;
        let mut matchers = NamedMatchers::new(is_tls, server.client_ip_source());
        let has_pattern = binding.hosts.iter().any(|host| is_host_pattern(host));
        if !has_pattern {
            matchers.hosts.clone_from(&binding.hosts);
        }
        let mut items = self.translate_block(site.lines(), &context, &mut matchers, true);
        if std::mem::take(&mut self.is_site_denied) || server.is_denied {
            let refusal = FlowEffect::Answer(vec![MiddlewareStep::respond(403, &site.span)]);
            items = vec![FlowItem::new(Condition::Always, refusal, &site.span)];
        }
        // Otherwise a later site for the same hosts would handle the remaining requests.
        let may_overlap =
            |host: &String| has_pattern || is_host_pattern(host) || binding.hosts.contains(host);
        let is_caught = later.iter().any(|other| {
            other.listener_index == binding.listener_index && other.hosts.iter().any(may_overlap)
        });
        if is_caught {
            let end = FlowEffect::Answer(vec![MiddlewareStep::respond(200, &site.span)]);
            items.push(FlowItem::new(Condition::Always, end, &site.span));
        }
        let listener_indexes = [binding.listener_index];
        let flow =
            RuleFlattener { site: &name, listener_indexes: &listener_indexes, tls: tls.as_ref() };
        let way = FlowBranch::new(condition, &name, &site.span);
        if !flow.flatten(&mut self.model, &items, way) {
            let reason = "returns 403 for some requests: the conditions have too many combinations";
            self.report.mark_fail_closed(&site.span, reason, "add routers for these requests");
        }
    }

    /// Translates the path of a site address, which is a path matcher. If that fails, the site
    /// denies all paths that start like it.
    fn translate_site_path(&mut self, path: &str, span: &SourceSpan) -> Condition {
        if path.is_empty() {
            return Condition::Always;
        }
        if let Some(condition) = path_condition(path).filter(|_| !has_invalid_bytes(path)) {
            return condition;
        }
        self.report.mark_denied(span, "its path cannot be translated");
        self.is_site_denied = true;
        let literal = valid_prefix(path).split(['%', '*', '?', '[', '\\']).next();
        match literal.and_then(|it| it.split("//").next()).unwrap_or_default() {
            "" => Condition::Always,
            start => Condition::from_matcher("PathPrefix", start),
        }
    }

    /// Redirects the hosts of HTTPS sites, if the redirect for all other hosts cannot: a catch-all
    /// site precedes it, or a site has another port.
    fn redirect_named_hosts(
        &mut self,
        interface: &str,
        sites: &[(Address, &Directive)],
        catch_alls: &[SiteBinding<'_>],
    ) {
        // Caddy has these redirects only if it manages some certificate.
        let loads_certificate = |site: &Directive| {
            site.find_line("tls").is_some_and(|it| it.peek_arguments().len() == 2)
        };
        if !self.global.automates_certificates
            || sites.iter().all(|(_, site)| loads_certificate(site))
        {
            return;
        }
        let http_address = format!("{interface}:{}", self.global.http_port);
        let has_catch_all = catch_alls
            .iter()
            .any(|it| self.model.listeners[it.listener_index].address == http_address);
        let (usual, others): (Vec<_>, Vec<_>) =
            sites.iter().partition(|(address, _)| address.port == self.global.https_port);
        if !has_catch_all && others.is_empty() {
            return;
        }
        for (address, site) in usual.into_iter().chain(others) {
            self.add_https_redirect(
                interface,
                Condition::host(&address.host),
                &address.port,
                &site.span,
            );
        }
    }

    /// Redirects the HTTP requests that match `condition` and no earlier site to HTTPS on `port`.
    fn add_https_redirect(
        &mut self,
        interface: &str,
        condition: Condition,
        port: &str,
        span: &SourceSpan,
    ) {
        let address = format!("{interface}:{}", self.global.http_port);
        let listener_index = self.model.ensure_listener("http", &address, span);
        if self.model.listeners[listener_index].is_tls {
            return;
        }
        let port = if port == "443" { "" } else { port };
        let steps = [MiddlewareStep::https_redirect(true, port, span)];
        let listener_indexes = [listener_index];
        let (site, name) = ("https", "to-https");
        let draft = RuleDraft {
            site,
            name,
            span,
            listener_indexes: &listener_indexes,
            condition,
            tls: None,
        };
        self.model.add_rule(draft, &steps, crate::rule_flattening::NOOP_SERVICE);
    }
}
