//! Translates a `proxy_pass` to a constant upstream.

use config::dynamic::{LocationRewriteRule, RewriteLocation};
use nginx::parse::Directive;

use crate::middleware_steps::{HeaderAction, HeaderTarget, MiddlewareStep};
use crate::nginx::Reader;
use crate::nginx::cache::is_supported_cache_key;
use crate::nginx::directive_inheritance::DirectiveScope;
use crate::nginx::routers::headers::header_step;
use crate::nginx::upstream::{HostHeader, UpstreamAddress};
use crate::nginx::variables::{ArgumentPart, defined_variable, split_argument};
use crate::string_template::{StringTemplate, path_prefix_regex};

pub(super) struct ProxyPass<'a> {
    pub(super) line: &'a Directive,
    address: UpstreamAddress,
    /// The location's prefix and its replacement. Both end with a slash, or they are equal.
    prefix_rewrite: (&'a str, String),
    /// `$host`, `$http_host`, `$proxy_host` or a constant.
    host_header: &'a str,
}

impl<'a> ProxyPass<'a> {
    /// Returns `None` if the upstream, its `Host` or its caching depends on the request.
    pub(super) fn parse(
        line: &'a Directive,
        (modifier, prefix): (&str, &'a str),
        scope: &DirectiveScope<'a>,
    ) -> Option<Self> {
        let [written] = line.arguments()[..] else { return None };
        let url =
            substitute_constants(written.strip_suffix("$request_uri").unwrap_or(written), scope)?;
        let (address, path) = UpstreamAddress::parse(&url)?;
        // `replacePathRegex` matches the encoded path, and a location the decoded one.
        let is_sent_unescaped =
            |c: char| c.is_ascii_alphanumeric() || "/-._~!&'()*+,;=:@".contains(c);
        let replaces_prefix = !written.contains(['$', '?', '%'])
            && prefix.chars().all(is_sent_unescaped)
            && !modifier.starts_with('~')
            && (path == prefix || path.ends_with('/') && prefix.ends_with('/'));
        let prefix_rewrite = match path {
            "" => ("/", "/".to_owned()),
            path => replaces_prefix.then(|| (prefix, path.to_owned()))?,
        };
        let mut headers = scope.get_all(&["proxy_set_header"]).into_iter();
        let host = headers.find(|it| it.word(1).eq_ignore_ascii_case("host"));
        let host = host.map_or("$proxy_host", |it| it.word(2));
        let is_known_host = ["$host", "$http_host", "$proxy_host"].contains(&host)
            || !host.is_empty() && !host.contains('$');
        let has_cache_rules = scope.first_argument("proxy_cache").is_some_and(|it| it != "off")
            && (scope.get_any(&["proxy_cache_bypass", "proxy_no_cache"]).is_some()
                || !scope.get("proxy_cache_key").is_none_or(is_supported_cache_key));
        (address.directive_prefix() == "proxy" && is_known_host && !has_cache_rules)
            .then_some(Self { line, address, prefix_rewrite, host_header: host })
    }

    fn path_step(&self) -> Option<MiddlewareStep> {
        let ((prefix, new), span) = (&self.prefix_rewrite, &self.line.span);
        match new.as_str() {
            new if new == *prefix => None,
            "/" => Some(MiddlewareStep::strip_prefix(prefix.trim_end_matches('/'), span)),
            new => Some(MiddlewareStep::replace_path(
                &path_prefix_regex(prefix),
                &format!("{new}$1"),
                span,
            )),
        }
    }
}

impl Reader<'_> {
    /// Returns the middlewares that apply only to proxied requests, and the service.
    pub(super) fn translate_proxy_pass(
        &mut self,
        pass: &ProxyPass<'_>,
        headers: &[MiddlewareStep],
        scope: &DirectiveScope<'_>,
    ) -> (Vec<MiddlewareStep>, String) {
        let ProxyPass { line: Directive { span, .. }, address, .. } = pass;
        self.report.mark_equivalent(span, &["http.services.*.loadBalancer.servers"]);
        self.report_equivalent(scope, "proxy_set_header", "http.middlewares.*.headers");
        self.report_equivalent(scope, "client_max_body_size", "http.middlewares.*.filterRequest");
        self.report_equivalent(scope, "proxy_redirect", "http.middlewares.*.rewriteLocation");
        let gzip = scope.get("gzip").filter(|line| line.word(1) == "on");
        let mut steps = Vec::from_iter(gzip.map(|line| self.translate_compression(line, scope)));
        steps.extend(self.translate_cache(scope, "proxy"));
        let size =
            crate::byte_size::parse(scope.first_argument("client_max_body_size").unwrap_or("1m"));
        steps.extend(size.filter(|it| *it > 0).map(|it| MiddlewareStep::body_limit(it, span)));
        if scope.first_argument("proxy_redirect") != Some("off") && !pass.line.word(1).contains('$')
        {
            steps.push(self.default_proxy_redirect(pass));
        }
        steps.extend_from_slice(headers);
        let (host_header, constant) = match pass.host_header {
            "$host" | "$http_host" => (HostHeader::Request, None),
            "$proxy_host" if self.upstreams.contains_key(&address.authority) => {
                (HostHeader::Request, Some(address.authority.as_str()))
            }
            "$proxy_host" => (HostHeader::Server, None),
            constant => (HostHeader::Request, Some(constant)),
        };
        let change = (HeaderTarget::Request, HeaderAction::Set, "Host");
        steps.extend(
            constant.map(|it| header_step(&self.site, change, StringTemplate::from_text(it), span)),
        );
        steps.extend(pass.path_step());
        (steps, self.add_upstream_service(address, scope, host_header, span))
    }

    /// Rewrites the upstream's own address in `Location`, as `proxy_redirect default` does.
    fn default_proxy_redirect(&self, pass: &ProxyPass<'_>) -> MiddlewareStep {
        let (UpstreamAddress { scheme, authority }, (prefix, new)) =
            (&pass.address, &pass.prefix_rewrite);
        let rules = vec![LocationRewriteRule {
            prefix: format!("{scheme}://{authority}{new}"),
            replacement: format!("{{scheme}}://{{host}}{prefix}"),
            ..LocationRewriteRule::default()
        }];
        let name = format!("{}-location", self.service_name(authority));
        MiddlewareStep::new(&name, RewriteLocation { rules }, &pass.line.span)
    }
}

/// Substitutes the variables of `set`, which are constants in the subset.
fn substitute_constants(argument: &str, scope: &DirectiveScope<'_>) -> Option<String> {
    let sets = scope.get_across_levels(&["set"]);
    let value =
        |name: &str| sets.iter().rfind(|it| defined_variable(it) == Some(name.to_lowercase()));
    let parts = split_argument(argument).into_iter().map(|part| match part {
        ArgumentPart::Text(text) => Some(text),
        ArgumentPart::Variable(name) => value(name).map(|line| line.word(2)),
    });
    parts.collect()
}
