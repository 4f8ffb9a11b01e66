//! Translates `reverse_proxy`.

use util::url::UrlParts;

use crate::caddy::Reader;
use crate::caddy::balancer::Balancer;
use crate::caddy::directives::BlockContext;
use crate::caddy::parse::Directive;
use crate::condition::Condition;
use crate::middleware_steps::{HeaderTarget, MiddlewareStep};
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::server_selection::expand_port_range;
use crate::source_files::socket_service_name;

/// An upstream of `reverse_proxy`.
pub(super) struct Upstream {
    pub(super) url: String,
    /// Its host and port.
    authority: String,
    is_tls: bool,
}

impl Reader<'_> {
    pub(super) fn translate_reverse_proxy(
        &mut self,
        line: &Directive,
        arguments: &[&str],
        context: &BlockContext,
    ) -> Vec<FlowItem> {
        let span = &line.span;
        if context.requires_existing_file {
            self.report.mark_denied(
                span,
                "the upstream would get paths that try_files rewrites or denies",
            );
            return vec![FlowItem::new(
                Condition::Always,
                FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]),
                span,
            )];
        }
        let mut addresses: Vec<&str> = arguments.to_vec();
        let (mut up, mut down, mut changes) = (Vec::new(), Vec::new(), Vec::new());
        let (mut balancer, mut discovered) = (Balancer::default(), None);
        for inner in line.lines() {
            match inner.name() {
                "to" => addresses.extend(inner.consume_arguments()),
                "header_up" if inner.consume_word(1).eq_ignore_ascii_case("host") => {
                    let is_upstream = inner.words.len() == 3
                        && UPSTREAM_HOST_PLACEHOLDERS.contains(&inner.consume_word(2));
                    balancer.pass_host_header = Some(!is_upstream);
                    if !is_upstream {
                        up.push((inner, inner.consume_arguments()));
                    }
                }
                "header_up" => up.push((inner, inner.consume_arguments())),
                "header_down" => down.push((inner, inner.consume_arguments())),
                "dynamic" => match self.translate_dynamic(inner) {
                    Some((address, lookup)) => {
                        discovered = self.parse_upstream(inner, &address);
                        balancer.dynamic = discovered.is_some().then_some(lookup);
                    }
                    None => {
                        self.report.mark_omitted(&inner.span, &inner.peek_arguments().join(" "))
                    }
                },
                "transport" => self.translate_transport(inner, &mut balancer),
                // `translate_sites` has read it, as it applies to all entry points.
                "trusted_proxies" => {}
                "handle_response" if may_hide_responses(line, inner) => {
                    let reason = "returns 403 for all requests: handle_response may hide upstream responses from clients";
                    self.report.mark_fail_closed(
                        &inner.span,
                        reason,
                        "add an errors middleware for these statuses",
                    );
                    return vec![FlowItem::new(
                        Condition::Always,
                        FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]),
                        span,
                    )];
                }
                "method" => changes.push(self.reject_other_methods(inner)),
                "rewrite" => {
                    let path = self.translate_rewrite(inner, context.captures.as_ref());
                    changes
                        .extend(path.map(|it| FlowItem::new(Condition::Always, it, &inner.span)));
                }
                "handle_response" | "replace_status" => {
                    inner
                        .lines()
                        .iter()
                        .for_each(|it| self.report.mark_missing(&it.span, "ignored", ""));
                    let reason =
                        format!("ignored: {:?} is not supported for services", inner.name());
                    self.report.mark_missing(&inner.span, &reason, "");
                }
                _ => self.translate_balancer_option(inner, line, &mut balancer),
            }
            self.report_translated(inner, "http.services.*.loadBalancer");
        }
        let mut steps = self.translate_header_block(down, HeaderTarget::Upstream, &context.site);
        steps.extend(self.forwarded_header_steps(&context.site, span));
        steps.extend(self.translate_header_block(up, HeaderTarget::Request, &context.site));
        let mut servers = Vec::from_iter(discovered);
        servers.extend(self.parse_upstreams(line, &addresses));
        let item = |effect| FlowItem::new(Condition::Always, effect, span);
        if servers.is_empty() {
            let reason = "returns 503: no upstream could be translated";
            self.report.mark_broken(span, reason, "");
            self.report.add_deny_status(span, 503);
            return vec![item(FlowEffect::Answer(vec![MiddlewareStep::respond(503, span)]))];
        }
        let service = self.add_proxy_service(line, servers, balancer, &context.site);
        [vec![item(FlowEffect::Steps(steps))], changes, vec![item(FlowEffect::Serve(service))]]
            .concat()
    }

    fn add_proxy_service(
        &mut self,
        line: &Directive,
        mut servers: Vec<Upstream>,
        mut balancer: Balancer,
        site: &str,
    ) -> String {
        if balancer.uses_tls {
            servers.iter_mut().for_each(Upstream::enable_tls);
        }
        let is_tls = servers.iter().any(|server| server.is_tls);
        balancer.pass_host_header.get_or_insert(!is_tls);
        let retry = balancer.retry_step(&line.span);
        let (options, transport) = balancer.finish(servers.iter().map(|it| it.url.clone()));
        let first = servers[0].authority.split(':').next().unwrap_or_default();
        let is_name = first.parse::<std::net::IpAddr>().is_err() && first != "localhost";
        let named = if is_name { first } else { site };
        let names = [named.to_owned(), format!("{site}-{}", servers[0].authority)];
        self.model.add_retrying_balancer(&names, options, retry, &transport, &line.span)
    }

    /// Parses addresses, which may have port ranges.
    pub(super) fn parse_upstreams(
        &mut self,
        line: &Directive,
        addresses: &[&str],
    ) -> Vec<Upstream> {
        let expand = |it: &&str| expand_port_range(it).unwrap_or_else(|| vec![(*it).to_owned()]);
        addresses.iter().flat_map(expand).filter_map(|it| self.parse_upstream(line, &it)).collect()
    }

    /// Parses `app:3000`, `:3000`, `https://example.org` and `h2c://app`.
    pub(super) fn parse_upstream(&mut self, line: &Directive, address: &str) -> Option<Upstream> {
        let socket = address.split_once('/').filter(|(scheme, _)| scheme.starts_with("unix"));
        if let Some((scheme, path)) = socket.filter(|(_, path)| !path.contains('{')) {
            let spoken = if scheme == "unix+h2c" { "h2c+" } else { "" };
            // Permissions may follow.
            let path = path.split('|').next().unwrap_or_default();
            let authority = socket_service_name(path).to_owned();
            return Some(Upstream {
                url: format!("{spoken}unix:{path}"),
                authority,
                is_tls: false,
            });
        }
        if address.starts_with("srv+") || address.contains("{") {
            let reason =
                format!("the upstream {address:?} is skipped: it has no fixed host and port");
            self.report.mark_broken(&line.span, &reason, "");
            return None;
        }
        let url = UrlParts::split(address);
        let (scheme, rest) = (url.scheme.unwrap_or("http"), url.authority);
        let rest = if rest.starts_with(':') { format!("127.0.0.1{rest}") } else { rest.to_owned() };
        let has_port = rest.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_tls = scheme == "https" || rest.ends_with(":443");
        let port = if is_tls { ":443" } else { ":80" };
        let scheme = if is_tls { "https" } else { scheme };
        let short = rest.strip_suffix(port).unwrap_or(&rest);
        let authority = if has_port { rest.clone() } else { format!("{rest}{port}") };
        Some(Upstream { url: format!("{scheme}://{short}"), authority, is_tls })
    }
}

impl Upstream {
    /// Switches the upstream to HTTPS.
    pub(super) fn enable_tls(&mut self) {
        let authority = self.authority.strip_suffix(":443").unwrap_or(&self.authority);
        self.url = format!("https://{authority}");
        self.is_tls = true;
    }
}

/// Returns `true` if a `handle_response` may hide upstream responses. Error responses are not
/// considered sensitive.
fn may_hide_responses(proxy: &Directive, line: &Directive) -> bool {
    let name = line.consume_word(1);
    let matcher = proxy.lines().iter().find(|it| !name.is_empty() && it.name() == name);
    let words: Vec<&str> = match matcher {
        Some(matcher) if matcher.block.is_some() => matcher
            .lines()
            .iter()
            .flat_map(|it| it.words.iter().map(|word| word.text.as_str()))
            .collect(),
        Some(matcher) => matcher.consume_arguments(),
        None => Vec::new(),
    };
    let is_of_errors = words.first() == Some(&"status")
        && words.iter().skip(1).all(|word| word.starts_with(['4', '5']));
    !is_of_errors
}

/// Placeholders for the address of the upstream.
const UPSTREAM_HOST_PLACEHOLDERS: [&str; 3] = [
    "{upstream_hostport}",
    "{http.reverse_proxy.upstream.hostport}",
    "{http.reverse_proxy.upstream.host}",
];
