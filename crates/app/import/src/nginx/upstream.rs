//! Translates upstream addresses and `upstream` blocks to services.

use config::Duration;
use config::dynamic::{
    ForwardingTimeouts, Server, ServersLoadBalancer, ServersTransport, Sticky, TcpTlsClientConfig,
    TlsCertificate,
};
use config::keyword_enums::BalancerStrategy;
use nginx::parse::Directive;
use util::url::{locate_authority, split_scheme};

use crate::condition::RuleProtocol;
use crate::directive_support::is_listed;
use crate::nginx::Reader;
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::source_files::{SourceSpan, socket_service_name};
use crate::upstream_tls::{UNVERIFIABLE_NAME, http_transport, report_unverifiable};

/// The target of `proxy_pass`, `grpc_pass`, `fastcgi_pass` or `uwsgi_pass`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UpstreamAddress {
    pub(super) scheme: String,
    /// Host and port, a Unix socket, or the name of an `upstream` block.
    pub(super) authority: String,
}

/// The hostname in the `Host` header of upstream requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HostHeader {
    Request,
    Server,
}

impl UpstreamAddress {
    /// Splits a URL without variables into the address and the rest.
    pub(super) fn parse(text: &str) -> Option<(Self, &str)> {
        let (scheme, rest) = split_scheme(text)?;
        // A colon separates a socket from the path.
        let socket =
            rest.strip_prefix(UNIX_SOCKET_PREFIX).map(|path| path.find(':').unwrap_or(path.len()));
        let end = match socket {
            Some(length) => UNIX_SOCKET_PREFIX.len() + length,
            None => locate_authority(text.as_bytes()).len(),
        };
        let (authority, path) = rest.split_at(end);
        let address = Self { scheme: scheme.to_owned(), authority: authority.to_owned() };
        // TLS over Unix sockets is not supported.
        let is_known =
            is_listed("http grpc fastcgi uwsgi", scheme) || address.is_tls() && socket.is_none();
        (is_known && !authority.is_empty()).then(|| (address, path.trim_start_matches(':')))
    }

    /// Returns the prefix of the directives that configure this upstream.
    pub(super) fn directive_prefix(&self) -> &str {
        match self.scheme.as_str() {
            "http" | "https" => "proxy",
            "grpcs" => "grpc",
            other => other,
        }
    }

    fn is_tls(&self) -> bool {
        ["https", "grpcs"].contains(&self.scheme.as_str())
    }
}

impl Reader<'_> {
    /// Creates a service for an address and returns its name.
    pub(super) fn add_upstream_service(
        &mut self,
        address: &UpstreamAddress,
        scope: &DirectiveScope<'_>,
        host: HostHeader,
        span: &SourceSpan,
    ) -> String {
        let transport = self.translate_transport(address, scope);
        if let Some(group) = self.upstreams.get(&address.authority).cloned() {
            return self.add_upstream_group(&group, address, scope, &transport);
        }
        let balancer = ServersLoadBalancer {
            servers: vec![Server {
                url: server_url(address, &address.authority),
                ..Server::default()
            }],
            pass_host_header: Some(host == HostHeader::Request),
            ..ServersLoadBalancer::default()
        };
        let names = [self.service_name(&address.authority), self.location.clone()];
        self.model.add_balancer(&names, balancer, &transport, span)
    }

    /// Creates a service for an `upstream` block, with the same name.
    fn add_upstream_group(
        &mut self,
        block: &Directive,
        address: &UpstreamAddress,
        scope: &DirectiveScope<'_>,
        transport: &ServersTransport,
    ) -> String {
        let mut group = self.translate_group(block, RuleProtocol::Http);
        let sockets = group
            .servers
            .extract_if(.., |it| address.is_tls() && it.address.starts_with(UNIX_SOCKET_PREFIX));
        for server in sockets {
            let reason = "the server is skipped: TLS over Unix sockets is not supported";
            self.report.mark_missing(&server.span, reason, "");
        }
        let (retry, passive_health_check) =
            self.translate_next_upstream(&group, address.directive_prefix(), scope);
        let servers = group.servers.iter().map(|it| Server {
            url: server_url(address, &it.address),
            weight: it.weight.map(i64::from),
            max_connections: it.max_connections,
            backup: it.is_backup,
            resolve: it.resolve.clone(),
            ..Server::default()
        });
        let balancer = ServersLoadBalancer {
            servers: servers.collect(),
            all_backups: group.has_several_backups(),
            strategy: group.strategy.unwrap_or(BalancerStrategy::Wrr).into(),
            hash: group.hash,
            sticky: group.cookie.map(|it| Sticky { cookie: Some(it), ..Sticky::default() }),
            queue_timeout: group.queue_timeout,
            passive_health_check,
            ..ServersLoadBalancer::default()
        };
        let names = [block.word(1).to_owned()];
        self.model.add_retrying_balancer(&names, balancer, retry, transport, &block.span)
    }

    fn translate_transport(
        &mut self,
        address: &UpstreamAddress,
        scope: &DirectiveScope<'_>,
    ) -> ServersTransport {
        let mut transport = ServersTransport::default();
        if address.is_tls() {
            let group = Some(&*address.authority).filter(|it| self.upstreams.contains_key(*it));
            transport = http_transport(self.translate_upstream_tls(
                address.directive_prefix(),
                group,
                scope,
            ));
        }
        if !self.is_simple {
            let mut setting =
                |suffix| self.transport_setting(address.directive_prefix(), suffix, scope);
            let defaults = ForwardingTimeouts::default();
            transport.forwarding_timeouts = Some(ForwardingTimeouts {
                dial_timeout: setting("connect_timeout")
                    .and_then(parse_duration)
                    .unwrap_or(defaults.dial_timeout),
                response_header_timeout: setting("read_timeout")
                    .and_then(parse_duration)
                    .unwrap_or(Duration::from_secs(60)),
                ..defaults
            });
        }
        transport
    }

    /// Translates the `*_ssl_*` directives. `group` is the name of the `upstream` block, which nginx
    /// verifies instead of the addresses of its servers.
    pub(super) fn translate_upstream_tls(
        &mut self,
        module: &str,
        group: Option<&str>,
        scope: &DirectiveScope<'_>,
    ) -> TcpTlsClientConfig {
        let is_verified = self.transport_setting(module, "ssl_verify", scope) == Some("on");
        let mut tls =
            TcpTlsClientConfig { insecure_skip_verify: !is_verified, ..Default::default() };
        if is_verified {
            let file = self.transport_setting(module, "ssl_trusted_certificate", scope);
            tls.root_cas.extend(file.map(|it| self.resolve_path(it)));
        }
        let name =
            match scope.get(&format!("{module}_ssl_name")).filter(|it| it.word(1) != "$proxy_host")
            {
                Some(line) if is_verified && line.word(1).contains('$') => {
                    report_unverifiable(&mut self.report, &line.span);
                    Some(UNVERIFIABLE_NAME)
                }
                Some(_) => self.transport_setting(module, "ssl_name", scope),
                None => group
                    .filter(|_| is_verified || scope.is_on(&format!("{module}_ssl_server_name"))),
            };
        // nginx strips a port.
        name.and_then(|it| it.split(':').next())
            .unwrap_or_default()
            .clone_into(&mut tls.server_name);
        if let Some(cert) = self.transport_setting(module, "ssl_certificate", scope) {
            let key = self.transport_setting(module, "ssl_certificate_key", scope).unwrap_or(cert);
            tls.certificates.push(TlsCertificate {
                cert_file: self.resolve_path(cert),
                key_file: self.resolve_path(key),
            });
        }
        tls
    }

    fn transport_setting<'a>(
        &mut self,
        module: &str,
        suffix: &str,
        scope: &DirectiveScope<'a>,
    ) -> Option<&'a str> {
        let line = scope.get(&format!("{module}_{suffix}"))?;
        if line.word(1).contains('$') {
            self.report.mark_missing(&line.span, "ignored: the value has a variable", "");
            return None;
        }
        self.report.mark_equivalent(&line.span, &["http.serversTransports"]);
        Some(line.word(1))
    }

    /// Names a service after its host, or after the site if the host is an IP address.
    pub(super) fn service_name(&self, authority: &str) -> String {
        if let Some(path) = authority.strip_prefix(UNIX_SOCKET_PREFIX) {
            return socket_service_name(path).to_owned();
        }
        let host = authority.split(':').next().unwrap_or_default();
        let is_address = host.parse::<std::net::IpAddr>().is_ok() || host == "localhost";
        if is_address { self.location.clone() } else { host.to_owned() }
    }
}

/// The prefix of a Unix socket address.
pub(super) const UNIX_SOCKET_PREFIX: &str = "unix:";

fn server_url(target: &UpstreamAddress, authority: &str) -> String {
    if authority.starts_with(UNIX_SOCKET_PREFIX) {
        let prefix = match target.scheme.as_str() {
            "grpc" => "h2c+",
            "fastcgi" => "fastcgi+",
            "uwsgi" => "uwsgi+",
            _ => "",
        };
        return format!("{prefix}{authority}");
    }
    let (scheme, port) = match target.scheme.as_str() {
        "https" | "grpcs" => ("https", ":443"),
        "grpc" => ("h2c", ":80"),
        "fastcgi" => ("fastcgi", ":9000"),
        "uwsgi" => ("uwsgi", ":3031"),
        _ => ("http", ":80"),
    };
    format!("{scheme}://{}", authority.strip_suffix(port).unwrap_or(authority))
}

/// Parses a duration. A bare number is in seconds.
pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    Some(std::time::Duration::from_millis(nginx::units::parse_milliseconds(text)?).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_without_a_unit_is_seconds() {
        let check = |text: &str, expected: Option<&str>| {
            assert_eq!(parse_duration(text), expected.and_then(|it| it.parse().ok()), "{text}");
        };
        check("86400", Some("24h"));
        check("1h30m", Some("90m"));
        check("7d", Some("168h"));
        check("500ms", Some("500ms"));
        check("x", None);
    }

    #[test]
    fn proxy_pass_url_splits_into_authority_and_path() {
        let check = |text: &str, authority: &str, path: Option<&str>| {
            let (target, rest) = UpstreamAddress::parse(text).expect("a target");
            assert_eq!((target.authority.as_str(), rest), (authority, path.unwrap_or_default()));
        };
        check("http://app:3000", "app:3000", None);
        check("http://app/", "app", Some("/"));
        check("https://app/x/y", "app", Some("/x/y"));
        check("http://unix:/run/app.sock", "unix:/run/app.sock", None);
        check("http://unix:/run/app.sock:/x", "unix:/run/app.sock", Some("/x"));
        assert_eq!(UpstreamAddress::parse("https://unix:/run/app.sock"), None);
    }
}
