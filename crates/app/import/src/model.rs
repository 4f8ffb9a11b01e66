//! The intermediate model shared by all source formats: listeners, rules in evaluation order, and
//! the objects they refer to. It is independent of the source format and of the output.

mod rule_merging;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use config::dynamic::{
    AccessRestriction, Middleware, Named, ServersLoadBalancer, ServersTransport, Service,
    TcpIpAllowList, TcpMiddleware, TcpServersLoadBalancer, TcpServersTransport, TcpService,
    TlsOptions,
};
use config::static_config::DnsResolverConfig;

use crate::condition::{Condition, RuleProtocol};
use crate::header_order::ResponseOrigin;
use crate::middleware_steps::{MiddlewareStep, add_middlewares};
use crate::rule_overlap_index::OverlapIndex;
use crate::source_files::SourceSpan;
use crate::yaml::YamlValue;

/// A complete configuration.
#[derive(Debug, Default)]
pub(crate) struct ConfigModel {
    pub(crate) listeners: Vec<Listener>,
    /// The first matching rule applies. A rule without listeners is ignored.
    pub(crate) rules: Vec<RoutingRule>,
    pub(crate) objects: Vec<NamedObject>,
    /// Certificate and key files. Without a key, both are in one file or the path is a directory.
    pub(crate) certificates: Vec<CertificateFiles>,
    /// For server names that match no certificate.
    pub(crate) default_certificate: Option<CertificateFiles>,
    /// TLS options by name.
    pub(crate) tls_options: Vec<(String, YamlValue)>,
    /// Certificate resolvers by name.
    pub(crate) cert_resolvers: Vec<(String, YamlValue)>,
    /// DNS resolvers by name.
    pub(crate) dns_resolvers: Named<DnsResolverConfig>,
    /// Whether a rule uses `prometheus@internal`.
    pub(crate) serves_metrics: bool,
    /// The path of the dashboard, empty for the root.
    pub(crate) dashboard_path: Option<String>,
    /// Error pages: file names and contents.
    pub(crate) error_pages: Vec<(String, String)>,
    /// Files readable only by the service: paths and contents.
    pub(crate) secret_files: Vec<(String, String)>,
    /// Lines dropped because their conditions cannot be evaluated after an earlier rewrite.
    pub(crate) unevaluable_lines: Vec<SourceSpan>,
    /// Conditional lines dropped because they would produce too many rules.
    pub(crate) over_limit_lines: Vec<SourceSpan>,
    /// Lines that deny more requests than before, because their conditions cannot be evaluated.
    pub(crate) widened_denials: Vec<SourceSpan>,
    /// Rewrites that deny a path with `%3F`, because a later condition may see only a part of it.
    pub(crate) uncertain_path_lines: Vec<SourceSpan>,
    /// `allow` rules that exempt fewer requests than before from the denials after them.
    pub(crate) narrowed_allows: BTreeSet<SourceSpan>,
    /// Replacements of `Host` that cannot be translated. Their requests are denied.
    pub(crate) unsupported_host_rewrites: Vec<SourceSpan>,
    /// The output directory.
    pub(crate) output_dir: String,
    /// Whether the files will be maintained by hand, so they contain only the essentials.
    pub(crate) is_simple: bool,
    /// Whether rules match decoded paths without `//` and `..`, while upstreams receive the raw
    /// path.
    pub(crate) matches_normalized_paths: bool,
    /// Whether headers with characters such as `_` in their names are dropped.
    pub(crate) drops_alias_headers: bool,
    /// Whether conditions see repeated headers joined into one value.
    pub(crate) joins_repeated_headers: bool,
    /// Whether conditions read a `;` in a query as a separator.
    pub(crate) splits_queries_at_semicolons: bool,
    pub(crate) index: ModelIndex,
}

/// Lookup indexes for rules and objects, to avoid linear scans.
#[derive(Debug, Default)]
pub(crate) struct ModelIndex {
    rules_by_span: HashMap<SourceSpan, Vec<usize>>,
    overlaps: OverlapIndex,
    objects_by_hash: HashMap<u64, Vec<usize>>,
    objects_by_name: HashMap<(ObjectKind, String), usize>,
    /// Certificate file paths.
    certificate_paths: HashSet<String>,
    hasher: RandomState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CertificateFiles {
    pub(crate) cert: String,
    pub(crate) key: String,
    pub(crate) span: SourceSpan,
}

/// A listen address, which becomes an entry point.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) is_tls: bool,
    pub(crate) protocol: RuleProtocol,
    /// Further entry point settings.
    pub(crate) idle_timeout: Option<String>,
    pub(crate) proxy_protocol: Option<YamlValue>,
    pub(crate) has_http3: bool,
    pub(crate) trusted_proxies: Vec<String>,
    /// How trusted proxies supply the client address.
    pub(crate) client_address: Option<YamlValue>,
    /// Whether paths are matched and forwarded without `//` and `..`.
    pub(crate) sanitizes_paths: bool,
    /// Whether a site on this listener needs headers with characters such as `_` in their names.
    pub(crate) keeps_alias_headers: bool,
    /// TLS defaults for all routers, such as `certResolver`.
    pub(crate) tls: YamlValue,
    pub(crate) span: SourceSpan,
}

/// The handling of requests that match a condition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RoutingRule {
    /// The file that it is written to.
    pub(crate) site: String,
    pub(crate) name: String,
    pub(crate) span: SourceSpan,
    pub(crate) protocol: RuleProtocol,
    /// Listener indexes.
    pub(crate) listener_indexes: Vec<usize>,
    pub(crate) condition: Condition,
    pub(crate) middlewares: Vec<String>,
    pub(crate) service: String,
    /// TLS settings specific to this rule.
    pub(crate) tls: Option<YamlValue>,
}

/// A named object that rules refer to.
#[derive(Clone, Debug)]
pub(crate) struct NamedObject {
    pub(crate) kind: ObjectKind,
    pub(crate) name: String,
    pub(crate) body: YamlValue,
    /// The servers transport of a service.
    pub(crate) transport: YamlValue,
    pub(crate) span: SourceSpan,
}

impl NamedObject {
    /// Returns `true` if the object sends upstreams headers that clients must not be able to spoof.
    pub(crate) fn sets_trusted_headers(&self) -> bool {
        let Middleware { forward_auth, headers, .. } = self.body.to_config();
        forward_auth.is_some()
            || headers.is_some_and(|it| {
                !it.custom_request_headers.is_empty() || !it.set_request_headers.is_empty()
            })
    }
}

/// The configuration section of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum ObjectKind {
    Service(RuleProtocol),
    Middleware(RuleProtocol),
    Transport(RuleProtocol),
}

impl ConfigModel {
    /// Returns the listener for an address, creating it if necessary.
    pub(crate) fn ensure_listener(
        &mut self,
        desired_name: &str,
        address: &str,
        span: &SourceSpan,
    ) -> usize {
        if let Some(number) =
            self.listeners.iter().position(|listen_socket| listen_socket.address == address)
        {
            return number;
        }
        let taken =
            |name: &str| self.listeners.iter().any(|listen_socket| listen_socket.name == name);
        let name = unique_name(&[desired_name.to_owned()], taken);
        self.listeners.push(Listener {
            name,
            address: address.to_owned(),
            is_tls: false,
            protocol: RuleProtocol::Http,
            idle_timeout: None,
            proxy_protocol: None,
            has_http3: false,
            trusted_proxies: Vec::new(),
            client_address: None,
            sanitizes_paths: false,
            keeps_alias_headers: false,
            tls: YamlValue::new(),
            span: span.clone(),
        });
        self.listeners.len() - 1
    }

    /// Adds an HTTP service and returns its name.
    pub(crate) fn add_service(
        &mut self,
        names: &[String],
        service: &Service,
        span: &SourceSpan,
    ) -> String {
        self.add_object(
            ObjectKind::Service(RuleProtocol::Http),
            names,
            YamlValue::from_config(service),
            span,
        )
    }

    /// Adds an HTTP load balancer with its transport and returns its name.
    pub(crate) fn add_balancer(
        &mut self,
        names: &[String],
        balancer: ServersLoadBalancer,
        transport: &ServersTransport,
        span: &SourceSpan,
    ) -> String {
        self.add_retrying_balancer(names, balancer, None, transport, span)
    }

    /// Like `add_balancer`, with a `retry` middleware in the service.
    pub(crate) fn add_retrying_balancer(
        &mut self,
        names: &[String],
        balancer: ServersLoadBalancer,
        retry: Option<MiddlewareStep>,
        transport: &ServersTransport,
        span: &SourceSpan,
    ) -> String {
        let owner = names.first().map_or("", String::as_str);
        let middlewares = add_middlewares(self, owner, retry.as_slice());
        let service = Service { load_balancer: Some(balancer), middlewares, ..Service::default() };
        let (body, transport) =
            (YamlValue::from_config(&service), YamlValue::from_config(transport));
        self.add_with_transport(
            ObjectKind::Service(RuleProtocol::Http),
            names,
            body,
            transport,
            span,
        )
    }

    pub(crate) fn add_tcp_service(
        &mut self,
        names: &[String],
        service: &TcpService,
        span: &SourceSpan,
    ) -> String {
        self.add_object(
            ObjectKind::Service(RuleProtocol::Tcp),
            names,
            YamlValue::from_config(service),
            span,
        )
    }

    pub(crate) fn add_tcp_balancer(
        &mut self,
        names: &[String],
        balancer: TcpServersLoadBalancer,
        transport: &TcpServersTransport,
        span: &SourceSpan,
    ) -> String {
        let service = TcpService { load_balancer: Some(balancer), ..TcpService::default() };
        let (body, transport) =
            (YamlValue::from_config(&service), YamlValue::from_config(transport));
        self.add_with_transport(
            ObjectKind::Service(RuleProtocol::Tcp),
            names,
            body,
            transport,
            span,
        )
    }

    pub(crate) fn add_tcp_allowlist(
        &mut self,
        name: &str,
        source_range: Vec<String>,
        span: &SourceSpan,
    ) -> String {
        let ip_allow_list = Some(TcpIpAllowList { source_range, ..Default::default() });
        let body = YamlValue::from_config(&TcpMiddleware { ip_allow_list, ..Default::default() });
        self.add_object(ObjectKind::Middleware(RuleProtocol::Tcp), &[name.to_owned()], body, span)
    }

    /// Changes the TLS options named `default`, creating them if necessary.
    pub(crate) fn update_default_tls(&mut self, change: impl FnOnce(&mut TlsOptions)) {
        if self.tls_options.first().is_none_or(|(name, _)| name != "default") {
            self.tls_options.insert(0, ("default".to_owned(), YamlValue::new()));
        }
        let mut options = self.tls_options[0].1.to_config();
        change(&mut options);
        self.tls_options[0].1 = YamlValue::from_config(&options);
    }

    /// Adds an object and returns its name: that of an identical object, or the first unused name
    /// in `desired_names`.
    pub(crate) fn add_object(
        &mut self,
        kind: ObjectKind,
        desired_names: &[String],
        body: YamlValue,
        span: &SourceSpan,
    ) -> String {
        self.add_with_transport(kind, desired_names, body, YamlValue::new(), span)
    }

    /// Adds a service with its own servers transport.
    pub(crate) fn add_with_transport(
        &mut self,
        kind: ObjectKind,
        desired_names: &[String],
        body: YamlValue,
        transport: YamlValue,
        span: &SourceSpan,
    ) -> String {
        let content = self.index.hasher.hash_one((kind, &body, &transport));
        let names = &mut self.index.objects_by_name;
        let alike = self.index.objects_by_hash.entry(content).or_default();
        // Services keep their original names, even if two are identical.
        let known: Vec<usize> = match kind {
            ObjectKind::Service(_) => {
                let desired_names =
                    desired_names.iter().map(|desired_name| (kind, sanitize_name(desired_name)));
                desired_names.filter_map(|desired_name| names.get(&desired_name).copied()).collect()
            }
            _ => alike.clone(),
        };
        let is_same =
            |it: &&NamedObject| (it.kind, &it.body, &it.transport) == (kind, &body, &transport);
        if let Some(known) = known.iter().map(|place| &self.objects[*place]).find(is_same) {
            return known.name.clone();
        }
        alike.push(self.objects.len());
        let name = unique_name(desired_names, |name| names.contains_key(&(kind, name.to_owned())));
        names.insert((kind, name.clone()), self.objects.len());
        self.objects.push(NamedObject {
            kind,
            name: name.clone(),
            body,
            transport,
            span: span.clone(),
        });
        name
    }

    /// Returns a test for the HTTP rules that admit only known clients.
    pub(crate) fn guard_test(&self) -> impl Fn(&RoutingRule) -> bool {
        let is_guard = |object: &&NamedObject| {
            object.kind == ObjectKind::Middleware(RuleProtocol::Http)
                && object.body.to_config::<Middleware>().access_restriction()
                    == AccessRestriction::Known
        };
        let guards: HashSet<&str> =
            self.objects.iter().filter(is_guard).map(|it| &*it.name).collect();
        move |rule| {
            // TLS options of a rule may require client certificates.
            let has_tls_options = rule.tls.as_ref().is_some_and(|tls| tls.get("options").is_some());
            let has_guard = rule.middlewares.iter().any(|name| guards.contains(name.as_str()));
            rule.protocol == RuleProtocol::Http && (has_guard || has_tls_options)
        }
    }

    /// Finds an HTTP service.
    fn find_service(&self, name: &str) -> Option<&NamedObject> {
        let place = self
            .index
            .objects_by_name
            .get(&(ObjectKind::Service(RuleProtocol::Http), name.to_owned()))?;
        self.objects.get(*place)
    }

    /// Returns `true` if an HTTP service has the health check that a failover service requires.
    pub(crate) fn reports_health(&self, service: &str) -> bool {
        let Some(found) = self.find_service(service) else { return false };
        ["loadBalancer", "weighted", "failover"]
            .iter()
            .any(|kind| found.body.get(kind).is_some_and(|it| it.get("healthCheck").is_some()))
    }

    pub(crate) fn response_origin(&self, service: &str) -> ResponseOrigin {
        let is_proxy = |it: &NamedObject| {
            it.body.get("files").is_none_or(|files| files.get("scripts").is_some())
        };
        if self.find_service(service).is_some_and(is_proxy) {
            ResponseOrigin::Upstream
        } else {
            ResponseOrigin::Local
        }
    }

    /// Returns a copy of a service with `steps` before its middlewares.
    pub(crate) fn wrap_service(
        &mut self,
        service: &str,
        desired_name: &str,
        site: &str,
        steps: &[MiddlewareStep],
    ) -> String {
        let kind = ObjectKind::Service(RuleProtocol::Http);
        let found = self.find_service(service).filter(|_| !steps.is_empty()).cloned();
        let Some(found) = found else { return service.to_owned() };
        let mut copy: Service = found.body.to_config();
        copy.middlewares.splice(..0, add_middlewares(self, site, steps));
        let body = YamlValue::from_config(&copy);
        self.add_with_transport(
            kind,
            &[desired_name.to_owned()],
            body,
            found.transport,
            &found.span,
        )
    }

    /// Adds a certificate, once per file.
    pub(crate) fn add_certificate(&mut self, certificate: CertificateFiles) {
        if self.index.certificate_paths.insert(certificate.cert.clone()) {
            self.certificates.push(certificate);
        }
    }

    /// Stores a page and returns its future path.
    pub(crate) fn add_error_page(&mut self, name: &str, text: &str) -> String {
        let known =
            self.error_pages.iter().find(|(_, known)| known == text).map(|(name, _)| name.clone());
        let file = known.unwrap_or_else(|| {
            let taken = |name: &str| {
                self.error_pages.iter().any(|(known, _)| *known == format!("{name}.html"))
            };
            let file = format!("{}.html", unique_name(&[name.to_owned()], taken));
            self.error_pages.push((file.clone(), text.to_owned()));
            file
        });
        format!("{}/pages/{file}", self.output_dir.trim_end_matches('/'))
    }

    /// Returns the conventional entry point name for a port.
    pub(crate) fn listener_name(port: &str, is_tls: bool, other: &str) -> String {
        match (port, is_tls) {
            ("80", false) => "http".to_owned(),
            ("443", _) => "https".to_owned(),
            _ => other.to_owned(),
        }
    }
}

/// A rule without its middlewares and service.
#[derive(Clone)]
pub(crate) struct RuleDraft<'a> {
    pub(crate) site: &'a str,
    pub(crate) name: &'a str,
    pub(crate) span: &'a SourceSpan,
    pub(crate) listener_indexes: &'a [usize],
    pub(crate) condition: Condition,
    pub(crate) tls: Option<&'a YamlValue>,
}

/// Returns the first unused name in `desired_names`, or else the last one with a numeric suffix.
/// Names contain no characters that are special in files, rules or references.
pub(crate) fn unique_name(desired_names: &[String], is_taken: impl Fn(&str) -> bool) -> String {
    let desired_names: Vec<String> =
        desired_names.iter().map(|desired_name| sanitize_name(desired_name)).collect();
    if let Some(free) = desired_names.iter().find(|desired_name| !is_taken(desired_name)) {
        return free.clone();
    }
    let last = desired_names.last().map_or("object", String::as_str);
    let mut numbers = 2_u32..;
    numbers
        .find_map(|number| Some(format!("{last}-{number}")).filter(|it| !is_taken(it)))
        .unwrap_or_default()
}

/// Sanitizes a string for use as a name.
pub(crate) fn sanitize_name(text: &str) -> String {
    let is_kept = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let mut name = String::new();
    for c in text.chars() {
        match is_kept(c) {
            true => name.push(c),
            false if !name.is_empty() && !name.ends_with('-') => name.push('-'),
            false => {}
        }
    }
    let name = name.trim_matches(['-', '.']).to_owned();
    if name.is_empty() { "default".to_owned() } else { name }
}
