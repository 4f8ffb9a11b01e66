//! Reads an `upstream` block, for both `http` and `stream`.
//!
//! Every line of the block selects servers, so one that is not translated breaks the verdict; see
//! `report_unused_lines.rs`.

use std::net::IpAddr;

use config::Duration;
use config::dynamic::{DnsDiscovery, HashKey, StickyCookie};
use config::keyword_enums::{BalancerStrategy, HashSource};
use nginx::parse::Directive;
use util::CompactSort;
use util::url::split_host_port;

use crate::condition::{RuleProtocol, is_forwarded_header};
use crate::directive_support::is_listed;
use crate::nginx::Reader;
use crate::nginx::upstream::{UNIX_SOCKET_PREFIX, parse_duration};
use crate::nginx::variables::{ArgumentPart, split_argument};
use crate::server_selection::{NO_QUEUE, REHASH_HINT, hash_key};
use crate::source_files::SourceSpan;

/// The servers of an `upstream` block that may get traffic, and the choice among them.
#[derive(Default)]
pub(super) struct ServerGroup {
    pub(super) servers: Vec<GroupServer>,
    /// `None` is round robin.
    pub(super) strategy: Option<BalancerStrategy>,
    pub(super) hash: Option<HashKey>,
    pub(super) cookie: Option<StickyCookie>,
    pub(super) queue_timeout: Duration,
    /// Whether DNS decides the number of servers.
    pub(super) is_dynamic: bool,
}

pub(super) struct GroupServer {
    pub(super) address: String,
    pub(super) weight: Option<u32>,
    pub(super) max_connections: u32,
    pub(super) is_backup: bool,
    pub(super) resolve: Option<DnsDiscovery>,
    pub(super) max_fails: Option<u32>,
    pub(super) fail_timeout: Option<Duration>,
    pub(super) span: SourceSpan,
}

impl ServerGroup {
    pub(super) fn has_several_servers(&self) -> bool {
        self.servers.len() > 1 || self.is_dynamic
    }

    /// Returns `true` if there are backups to balance over, as nginx does.
    pub(super) fn has_several_backups(&self) -> bool {
        let backups = || self.servers.iter().filter(|it| it.is_backup);
        backups().count() > 1 || backups().any(|it| it.resolve.is_some())
    }
}

/// Returns an `upstream` block with the `resolver` of the enclosing block, unless it has its own.
pub(super) fn inherit_resolver(block: &Directive, resolver: Option<&Directive>) -> Directive {
    let mut block = block.clone();
    block.block.get_or_insert_default().extend(resolver.cloned());
    block
}

impl Reader<'_> {
    pub(super) fn translate_group(
        &mut self,
        block: &Directive,
        protocol: RuleProtocol,
    ) -> ServerGroup {
        let option = match protocol {
            RuleProtocol::Http => "http.services.*.loadBalancer",
            RuleProtocol::Tcp => "tcp.services.*.loadBalancer",
        };
        self.report.mark_equivalent(&block.span, &[option]);
        let mut group = ServerGroup::default();
        for line in block.children().iter().filter(|it| !is_listed(GROUP_TUNING, it.name())) {
            self.report.mark_equivalent(&line.span, &[option]);
            if line.name() != "server" {
                if self.translate_method(line, protocol, &mut group).is_none() {
                    self.report.mark_omitted(&line.span, &line.text());
                }
            } else if !line.has_argument("down") {
                group.is_dynamic |= line.has_argument("resolve");
                group.servers.push(self.translate_group_server(line, block));
            }
        }
        if group.servers.iter().all(|it| it.weight.unwrap_or(1) == 1) {
            group.servers.iter_mut().for_each(|it| it.weight = None);
        } else if group.strategy == Some(BalancerStrategy::P2c) {
            // `p2c` ignores weights.
            group.strategy = Some(BalancerStrategy::LeastConn);
        }
        self.translate_limits(block, &mut group);
        group
    }

    /// Translates a balancing method, or returns `None` if it has no equivalent.
    fn translate_method(
        &mut self,
        line: &Directive,
        protocol: RuleProtocol,
        group: &mut ServerGroup,
    ) -> Option<()> {
        let is_http = protocol == RuleProtocol::Http;
        (group.strategy, group.hash) = match (line.name(), &line.arguments()[..]) {
            ("random", []) => (None, None),
            ("random", ["two"] | ["two", "least_conn"]) if is_http => {
                (Some(BalancerStrategy::P2c), None)
            }
            ("least_conn", []) | ("random", ["two"] | ["two", "least_conn"]) => {
                (Some(BalancerStrategy::LeastConn), None)
            }
            ("ip_hash", []) => {
                let hint = "the key is the whole client IP, not its /24 network";
                self.report.mark_equivalent_with_hint(&line.span, &[], hint);
                (Some(BalancerStrategy::Source), None)
            }
            ("hash", [key] | [key, "consistent"]) => {
                let method = match key_variable(key)? {
                    "remote_addr" | "binary_remote_addr" => (Some(BalancerStrategy::Source), None),
                    name if is_http => {
                        (Some(BalancerStrategy::Hash), Some(self.translate_hash_key(name)?))
                    }
                    _ => return None,
                };
                self.report.mark_equivalent_with_hint(&line.span, &[], REHASH_HINT);
                method
            }
            ("sticky", ["cookie", name, attributes @ ..]) if is_http => {
                group.cookie = Some(translate_cookie(name, attributes)?);
                self.report.mark_approximate(&line.span, "each client may switch servers once");
                return Some(());
            }
            _ => return None,
        };
        Some(())
    }

    fn translate_hash_key(&self, variable: &str) -> Option<HashKey> {
        // The load balancer sees the headers that the upstream gets, not the client's.
        let is_kept = |name: &str| {
            !is_listed("host x-real-ip", name)
                && !is_forwarded_header(name)
                && !self.replaced_headers.contains(name)
        };
        match variable.split_once('_').unwrap_or(("", variable)) {
            _ if self.maps.contains_key(variable) || self.set_variables.contains(variable) => None,
            ("request", "uri") => Some(hash_key(HashSource::Uri, "")),
            ("" | "document", "uri") => Some(hash_key(HashSource::Path, "")),
            ("arg", name) => Some(hash_key(HashSource::Query, name)),
            ("cookie", name) if is_kept("cookie") => Some(hash_key(HashSource::Cookie, name)),
            ("http", name) => {
                let name = name.replace('_', "-").to_lowercase();
                is_kept(&name).then(|| hash_key(HashSource::Header, &name))
            }
            _ => None,
        }
    }

    fn translate_group_server(&mut self, line: &Directive, block: &Directive) -> GroupServer {
        let (address, (host, _)) = (line.word(1), split_host_port(line.word(1)));
        // nginx makes a server of each address of a hostname.
        let is_hostname = !address.starts_with(UNIX_SOCKET_PREFIX)
            && host != "localhost"
            && host.parse::<IpAddr>().is_err();
        let mut server = GroupServer {
            address: address.to_owned(),
            weight: None,
            max_connections: 0,
            is_backup: false,
            resolve: is_hostname.then(DnsDiscovery::default),
            max_fails: None,
            fail_timeout: None,
            span: line.span.clone(),
        };
        for word in line.arguments().into_iter().skip(1) {
            if self.translate_parameter(word, block, &mut server).is_none() {
                self.report.mark_omitted(&line.span, word);
            }
        }
        server
    }

    /// Translates a parameter of a `server` line, or returns `None` if it has no equivalent.
    fn translate_parameter(
        &mut self,
        word: &str,
        block: &Directive,
        server: &mut GroupServer,
    ) -> Option<()> {
        match word.split_once('=').unwrap_or((word, "")) {
            ("backup", "") => server.is_backup = true,
            ("weight", number) => server.weight = Some(number.parse().ok()?),
            ("max_conns", number) => server.max_connections = number.parse().ok()?,
            ("max_fails", number) => server.max_fails = Some(number.parse().ok()?),
            ("fail_timeout", time) => server.fail_timeout = Some(parse_duration(time)?),
            ("service", name) if !name.contains('.') => {
                server.address = format!("_{name}._tcp.{}", server.address);
            }
            ("service", name) if name.starts_with('_') => {
                server.address = format!("{name}.{}", server.address);
            }
            ("resolve", "") => {
                let resolver = block.children().iter().find(|it| it.name() == "resolver");
                if let Some((discovery, line)) = server.resolve.as_mut().zip(resolver) {
                    let mut nameservers = line.arguments();
                    nameservers.retain(|it| !it.contains('='));
                    discovery.resolver = self.model.add_dns_resolver(&nameservers)?;
                    self.report.mark_equivalent(&line.span, &["resolvers"]);
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// Handles full servers: nginx goes on to the backups, and then fails the request.
    fn translate_limits(&mut self, block: &Directive, group: &mut ServerGroup) {
        let Some(limited) = group.servers.iter().find(|it| it.max_connections > 0) else { return };
        let span = limited.span.clone();
        if block.children().iter().any(|it| it.name() == "zone") {
            group.queue_timeout = NO_QUEUE;
        } else {
            let reason = "the limit is for all workers together, so requests above it are queued";
            self.report.mark_approximate(&span, reason);
        }
        let overflows = group.servers.iter().any(|it| it.is_backup)
            && group.servers.iter().all(|it| it.is_backup || it.max_connections > 0);
        if overflows && group.servers.len() == 2 && !group.is_dynamic {
            group.servers.compact_sort_by_key(|it| it.is_backup);
            group.servers.iter_mut().for_each(|it| it.is_backup = false);
            (group.strategy, group.hash) = (Some(BalancerStrategy::First), None);
        } else if overflows {
            let reason = "backup servers get no traffic while the others are only full";
            self.report.mark_missing(&span, reason, "see the strategy first");
        }
    }
}

/// Returns the one variable that spreads the keys of `hash`. Equal keys stay equal without the
/// scheme and host before a URI.
fn key_variable(key: &str) -> Option<&str> {
    let variables = split_argument(key).into_iter().filter_map(|part| match part {
        ArgumentPart::Text(_) => None,
        ArgumentPart::Variable(name) => Some(name),
    });
    let variables: Vec<&str> = variables.collect();
    let (last, others) = variables.split_last()?;
    let is_origin = |name: &&str| is_listed("scheme host http_host proxy_host server_name", name);
    others.iter().all(|it| is_origin(it) && is_listed("uri request_uri", last)).then_some(*last)
}

fn translate_cookie(name: &str, attributes: &[&str]) -> Option<StickyCookie> {
    let mut cookie = StickyCookie { name: name.to_owned(), ..StickyCookie::default() };
    for word in attributes {
        match word.split_once('=').unwrap_or((word, "")) {
            _ if word.contains('$') => return None,
            ("httponly", "") => cookie.http_only = true,
            ("secure", "") => cookie.secure = true,
            ("domain", domain) => domain.clone_into(&mut cookie.domain),
            ("path", path) => cookie.path = Some(path.to_owned()),
            ("samesite", policy) => cookie.same_site = policy.to_lowercase().into(),
            ("expires", time) => {
                cookie.max_age = parse_duration(time)?.as_std().as_secs().try_into().ok()?
            }
            _ => return None,
        }
    }
    Some(cookie)
}

/// The lines that do not affect the choice of a server by themselves.
const GROUP_TUNING: &str = "
    zone keepalive keepalive_requests keepalive_time keepalive_timeout ntlm resolver resolver_timeout";
