//! Semantic validation of the static configuration.

mod access_log;
mod address_lists;
mod core_section;
mod docker_hosts;
mod local_resolvers;
mod log_rotation;
mod port_ranges;

use std::collections::HashMap;

use super::address::ListenProtocol;
use super::{
    Acme, Editor, EntryPoint, Http2, Http3, OtlpGrpc, PROVIDER_KINDS, StaticConfiguration,
};
use crate::diagnostic::Diagnostic;
use crate::editable_name::validate_editable_name;
use crate::keyword_enums::{
    ClientIpSelection, CongestionControl, HeadersStrategy, LogLevel, MonitoredSites,
};
use crate::located_tree::ConfigTreeNode;

/// Validates a configuration after [`StaticConfiguration::apply_implicit_settings`]. `node` is its
/// source tree, used for locations.
pub fn validate(configuration: &StaticConfiguration, node: &ConfigTreeNode) -> Vec<Diagnostic> {
    let mut findings = Findings { node, diagnostics: Vec::new() };
    check_entry_points(configuration, &mut findings);
    address_lists::check(configuration, &mut findings);
    port_ranges::check(configuration, &mut findings);
    check_api_and_ping(configuration, &mut findings);
    core_section::check(configuration, &mut findings);
    check_site_checks(configuration, &mut findings);
    check_certificate_resolvers(configuration, &mut findings);
    check_providers(configuration, &mut findings);
    docker_hosts::check(configuration, &mut findings);
    check_observability(configuration, &mut findings);
    access_log::check(configuration, &mut findings);
    log_rotation::check(configuration, &mut findings);
    check_alerts(configuration, &mut findings);
    check_cluster(configuration, &mut findings);
    if configuration.global.expand_env && node.location.line == 0 {
        findings.report_warning("global.expandEnv", "has no effect outside a configuration file");
    }
    findings.diagnostics
}

struct Findings<'a> {
    node: &'a ConfigTreeNode,
    diagnostics: Vec<Diagnostic>,
}

impl Findings<'_> {
    fn report_error(&mut self, path: &str, message: impl Into<String>) {
        let diagnostic = Diagnostic::error(CODE, message).with_key_path(path);
        self.push(path, diagnostic);
    }

    fn report_warning(&mut self, path: &str, message: impl Into<String>) {
        let diagnostic = Diagnostic::warning(CODE, message).with_key_path(path);
        self.push(path, diagnostic);
    }

    /// Adds a diagnostic at the deepest key of `path` that is set.
    fn push(&mut self, path: &str, diagnostic: Diagnostic) {
        let mut node = self.node;
        for key in path.split('.') {
            let Some(child) = node.child(key) else { break };
            node = child;
        }
        self.diagnostics.push(diagnostic.with_location(Some(node.location.clone())));
    }
}

/// Only warns, because a mistake here must not stop the sites.
fn check_alerts(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    for (name, destination) in &configuration.alerts.destinations {
        if let Err((option, problem)) = destination.resolve() {
            let path = format!("alerts.destinations.{name}.{option}");
            findings.report_warning(&path, format!("{problem}; this destination gets no alerts"));
        }
    }
}

fn check_cluster(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let Some(cluster) = &configuration.cluster else { return };
    let (has_peers, has_store) = (!cluster.peers.is_empty(), !cluster.store.trim().is_empty());
    match cluster.is_data_node() {
        true if has_store => {
            findings.report_error(
                "cluster.store",
                "is not supported on a data node; list the control nodes in peers",
            );
        }
        true if !has_peers => {
            findings.report_error("cluster.peers", "is empty; list the control nodes")
        }
        false if has_peers && has_store => {
            findings
                .report_error("cluster.store", "cannot be combined with peers; remove one of them");
        }
        false if !has_peers && !has_store => {
            findings.report_error("cluster.peers", "is empty; list all nodes, including this one");
        }
        _ => {}
    }
    if cluster.require_store && !has_store && !cluster.is_data_node() {
        findings.report_error("cluster.requireStore", "requires cluster.store");
    }
    if cluster.store_tls.is_some() && !has_store {
        findings.report_error("cluster.storeTLS", "requires cluster.store");
    }
    if cluster.secret_file.is_empty() {
        findings.report_error(
            "cluster.secretFile",
            "is missing; generate a secret with: openssl rand -hex 32",
        );
    }
}

fn check_entry_points(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    // Maps each bound address to its entry point, and whether it is used for HTTP/3.
    let mut taken: HashMap<(String, u16, bool), (&str, bool)> = HashMap::new();
    for (name, entry_point) in &configuration.entry_points {
        let path = format!("entryPoints.{name}");
        match entry_point.listen_address() {
            Err(problem) => findings.report_error(&format!("{path}.address"), problem),
            Ok(address) if address.last_port.is_some() => {}
            Ok(address) if address.port != 0 && !entry_point.reuse_port => {
                let is_udp = address.protocol == ListenProtocol::Udp;
                let has_http3 = entry_point.http3.is_some() && !is_udp;
                for (is_udp, is_http3) in [(is_udp, false), (true, true)] {
                    if is_http3 && !has_http3 {
                        continue;
                    }
                    let place = (address.host.clone(), address.port, is_udp);
                    let Some((other, has_other_http3)) = taken.insert(place, (name, is_http3))
                    else {
                        continue;
                    };
                    let what = match (is_http3, has_other_http3) {
                        (false, false) => format!("is also the address of {other}"),
                        (false, true) => format!("is already used by {other} for HTTP/3"),
                        (true, false) => {
                            format!("is needed over UDP for HTTP/3, but is the address of {other}")
                        }
                        // Already reported for their TCP addresses.
                        (true, true) => continue,
                    };
                    let message = format!("{} {what}", entry_point.address);
                    findings.report_error(&format!("{path}.address"), message);
                }
            }
            Ok(_) => {}
        }
        check_entry_point_http(&path, entry_point, configuration, findings);
        let http2 = [
            ("maxConcurrentStreams", entry_point.http2.max_concurrent_streams),
            ("maxDecoderHeaderTableSize", entry_point.http2.max_decoder_header_table_size),
            ("maxEncoderHeaderTableSize", entry_point.http2.max_encoder_header_table_size),
        ];
        for (key, value) in http2.into_iter().filter(|(_, value)| *value < 0) {
            findings
                .report_error(&format!("{path}.http2.{key}"), format!("{value} is less than zero"));
        }
        check_encoder_table(&path, entry_point.http2.max_encoder_header_table_size, findings);
        if let Some(http3) = &entry_point.http3 {
            check_http3(&path, entry_point, http3, findings);
        }
    }
}

fn check_http3(path: &str, entry_point: &EntryPoint, http3: &Http3, findings: &mut Findings<'_>) {
    let port = http3.advertised_port;
    if port < 0 {
        let message = format!("{port} is less than zero");
        findings.report_error(&format!("{path}.http3.advertisedPort"), message);
    } else if port > u16::MAX.into() {
        findings.report_error(
            &format!("{path}.http3.advertisedPort"),
            format!("{port} is not a valid port"),
        );
    }
    let path = format!("{path}.http3");
    if http3.congestion_control.known().is_none() {
        let (value, known) = (&http3.congestion_control, CongestionControl::list());
        let message = format!("{value:?} is not one of {known}; the default applies");
        findings.report_warning(&format!("{path}.congestionControl"), message);
    }
    if entry_point.is_udp() {
        findings.report_error(&path, "requires a TCP address, on which HTTP/3 is advertised");
    }
    if entry_point.proxy_protocol.is_some() {
        let message =
            "the PROXY protocol is TCP only: over HTTP/3 the load balancer appears as the client";
        findings.report_warning(&path, message);
    }
    if entry_point.reuse_port {
        let message = "with reusePort, clients that change their address lose their connection if other processes share the port";
        findings.report_warning(&path, message);
    }
}

/// The HTTP/2 encoder has a fixed table size: Traefik's default, which zero also selects.
fn check_encoder_table(path: &str, bytes: i32, findings: &mut Findings<'_>) {
    if bytes > 0 && bytes != Http2::default().max_encoder_header_table_size {
        findings.report_warning(
            &format!("{path}.http2.maxEncoderHeaderTableSize"),
            format!("{bytes} has no effect; responses use 4096 bytes, or the client's lower limit"),
        );
    }
}

fn check_entry_point_http(
    path: &str,
    entry_point: &EntryPoint,
    configuration: &StaticConfiguration,
    findings: &mut Findings<'_>,
) {
    let http = &entry_point.http;
    let strategies = [
        ("aliasHeadersStrategy", &http.alias_headers_strategy),
        ("underscoreHeadersStrategy", &http.underscore_headers_strategy),
    ];
    for (key, strategy) in strategies {
        if !strategy.is_empty() && strategy.known().is_none() {
            let message = format!("{strategy:?} is not one of {}", HeadersStrategy::list());
            findings.report_error(&format!("{path}.http.{key}"), message);
        }
    }
    if !http.underscore_headers_strategy.is_empty() {
        let key = format!("{path}.http.underscoreHeadersStrategy");
        findings.report_warning(&key, "is deprecated, use aliasHeadersStrategy");
    }
    let trusted = [
        ("forwardedHeaders", Some(&entry_point.forwarded_headers.trusted_ips)),
        ("proxyProtocol", entry_point.proxy_protocol.as_ref().map(|proxy| &proxy.trusted_ips)),
        ("clientAddress", entry_point.client_address.as_ref().map(|client| &client.trusted_ips)),
        ("reasonHeader", entry_point.reason_header.as_ref().map(|header| &header.trusted_ips)),
        ("requestId", entry_point.request_id.as_ref().map(|id| &id.trusted_ips)),
    ];
    let client = entry_point.client_address.as_ref();
    if let Some(entry) = client.map(|client| &client.entry)
        && entry.known().is_none()
    {
        let message = format!("{entry:?} is not one of {}", ClientIpSelection::list());
        findings.report_error(&format!("{path}.clientAddress.entry"), message);
    }
    for (section, addresses) in trusted {
        for address in addresses.into_iter().flatten() {
            if address.parse::<util::IpRange>().is_err() {
                let message = format!("{address:?} is neither an IP address nor a CIDR range");
                findings.report_error(&format!("{path}.{section}.trustedIPs"), message);
            }
        }
    }
    let redirect =
        http.redirections.as_ref().and_then(|redirections| redirections.entry_point.as_ref());
    if let Some(redirect) = redirect {
        let key = format!("{path}.http.redirections.entryPoint.to");
        let is_port = redirect.to.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
        // Traefik: both cases are only logged.
        if redirect.to.is_empty() {
            findings.report_warning(&key, "is missing, so nothing is redirected");
        } else if !is_port && !configuration.entry_points.contains_key(&redirect.to) {
            findings.report_warning(&key, format!("unknown entry point {:?}", redirect.to));
        }
    }
}

fn check_api_and_ping(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    if let Some(api) = &configuration.api {
        let is_path_character = |c: char| c.is_ascii_alphanumeric() || "/_.:~-".contains(c);
        if !api.base_path.starts_with('/') || !api.base_path.chars().all(is_path_character) {
            let message = format!("{:?} is not an absolute path", api.base_path);
            findings.report_error("api.basePath", message);
        }
        if let Some(editor) = &api.editor {
            check_editor(editor, findings);
        }
    }
    if let Some(ping) = &configuration.ping
        && !ping.manual_routing
        && !configuration.entry_points.contains_key(&ping.entry_point)
    {
        // Not fatal, as in Traefik.
        findings.report_warning(
            "ping.entryPoint",
            format!("unknown entry point {:?}", ping.entry_point),
        );
    }
}

fn check_editor(editor: &Editor, findings: &mut Findings<'_>) {
    if editor.folder.is_empty() {
        let message = "has no directory to write to; set folder or providers.file.directory";
        findings.report_error("api.editor", message);
    }
    if let Err(problem) = validate_editable_name(&editor.file) {
        findings.report_error("api.editor.file", format!("{:?} {problem}", editor.file));
    }
    for (name, hosts) in &editor.hosts {
        let is_host = |host: &String| {
            let host = host.strip_prefix("*.").unwrap_or(host);
            !host.is_empty()
                && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
        };
        let path = format!("api.editor.hosts.{name}");
        if hosts.is_empty() {
            findings.report_warning(&path, "is empty, so it allows this editor to change no site");
        } else if !hosts.iter().all(is_host) {
            let message = "must list hosts, such as a.example.org or *.example.org";
            findings.report_error(&path, message);
        }
    }
}

fn check_certificate_resolvers(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    local_resolvers::check(configuration, findings);
    let mut dirs: HashMap<&str, &str> = HashMap::new();
    for (name, resolver) in &configuration.certificates_resolvers {
        let path = format!("certificatesResolvers.{name}");
        if resolver.acme.is_some() && resolver.tailscale.is_some() {
            findings.report_error(&path, "acme and tailscale cannot be used together");
        }
        if resolver.acme.as_ref().is_some_and(|acme| acme.storage.is_empty()) {
            findings.report_error(&format!("{path}.acme.storage"), "is missing");
        }
        let storage = resolver.acme.as_ref().map(|acme| acme.storage.as_str());
        if let Some(folder) = storage.filter(|storage| storage.ends_with('/'))
            && let Some(other) = dirs.insert(folder.trim_end_matches('/'), name)
        {
            let message = format!(
                "{folder} is also used by {other:?}: each resolver needs its own directory"
            );
            findings.report_error(&format!("{path}.acme.storage"), message);
        }
    }
    for (name, resolver) in &configuration.certificates_resolvers {
        if let Some(acme) = resolver.acme.as_ref().filter(|acme| acme.on_demand.is_some()) {
            check_on_demand(&format!("certificatesResolvers.{name}.acme"), acme, findings);
        }
    }
    if let Some(ocsp) = &configuration.ocsp {
        for (responder, _) in ocsp.responder_overrides.iter().filter(|(_, other)| other.is_empty())
        {
            findings.report_error(
                "ocsp.responderOverrides",
                format!("the value of {responder:?} is empty"),
            );
        }
    }
}

fn check_site_checks(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let checks = &configuration.site_checks;
    if checks.sites.known().is_none() {
        let message = format!("must be one of {}; using marked", MonitoredSites::list());
        findings.report_warning("siteChecks.sites", message);
    }
    for (key, value) in [("interval", checks.interval), ("timeout", checks.timeout)] {
        if value.as_std().as_secs() == 0 {
            findings.report_warning(&format!("siteChecks.{key}"), "is too short; using 1s");
        }
    }
}

/// Validates on-demand TLS strictly, because untrusted clients trigger its orders.
fn check_on_demand(path: &str, acme: &Acme, findings: &mut Findings<'_>) {
    let Some(settings) = &acme.on_demand else { return };
    let mut find = |option: &str, message: String| {
        let found = Diagnostic::error("certificate-resolver", message);
        findings.push(path, found.with_key_path(&format!("{path}.{option}")));
    };
    if !acme.storage.ends_with('/') {
        let message =
            format!("onDemand requires a directory, so this must end in /: {}/", acme.storage);
        find("storage", message);
    }
    if settings.ask.is_empty() && settings.names.is_empty() {
        let message = "ask or names is missing: without one, any client could trigger orders for any hostname";
        find("onDemand", message.to_owned());
    }
    let is_url = ["http://", "https://"].iter().any(|scheme| settings.ask.starts_with(scheme));
    if !settings.ask.is_empty() && !is_url {
        find("onDemand.ask", format!("{:?} does not begin with http:// or https://", settings.ask));
    }
    for name in &settings.names {
        let plain = name.strip_prefix("*.").unwrap_or(name);
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
        };
        if !plain.contains('.') || !plain.split('.').all(is_label) {
            let message =
                format!("{name:?} is not a hostname such as shop.example.org or *.example.org");
            find("onDemand.names", message);
        }
    }
    if settings.wait.as_std().is_zero() {
        find("onDemand.wait", "must be greater than zero".to_owned());
    }
    if settings.new_per_hour < 1 {
        find("onDemand.newPerHour", format!("{} is less than one", settings.new_per_hour));
    }
}

fn check_providers(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let providers = &configuration.providers;
    for name in &providers.precedence {
        let is_plugin = name.to_lowercase().starts_with("plugin-");
        let names = PROVIDER_KINDS.iter().map(|kind| kind.name);
        if !is_plugin && !names.clone().any(|known| known.eq_ignore_ascii_case(name)) {
            let names: Vec<_> = names.collect();
            let message = format!("{name:?} is not one of {}", names.join(", "));
            findings.report_error("providers.precedence", message);
        }
    }
    if let Some(file) = &providers.file
        && file.directory.is_empty()
        && file.filename.is_empty()
    {
        findings.report_warning("providers.file", "neither filename nor directory is given");
    }
    if let Some(ingress) = &providers.kubernetes_ingress
        && ingress.report_node_internal_ips
    {
        let conflicts = [
            (ingress.ingress_endpoint.is_some(), "ingressEndpoint"),
            (ingress.disable_cluster_scope_resources, "disableClusterScopeResources"),
        ];
        for (_, other) in conflicts.into_iter().filter(|(is_set, _)| *is_set) {
            let message = format!("cannot be used together with {other}");
            findings.report_error("providers.kubernetesIngress.reportNodeInternalIPs", message);
        }
    }
    if let Some(nginx) = &providers.kubernetes_ingress_nginx
        && !nginx.watch_namespace.is_empty()
        && !nginx.watch_namespace_selector.is_empty()
    {
        let message = "watchNamespace and watchNamespaceSelector cannot be used together";
        findings.report_error("providers.kubernetesIngressNGINX", message);
    }
    let has_knative = configuration.experimental.as_ref().is_some_and(|features| features.knative);
    if providers.knative.is_some() && !has_knative {
        findings.report_error("providers.knative", "needs experimental.knative");
    }
}

fn check_observability(configuration: &StaticConfiguration, findings: &mut Findings<'_>) {
    let has_otlp_logs =
        configuration.experimental.as_ref().is_some_and(|features| features.otlp_logs);
    if let Some(log) = &configuration.log {
        if log.level.known().is_none() {
            // Traefik: not fatal either.
            let message =
                format!("{:?} is not one of {}; ERROR is used", log.level, LogLevel::list());
            findings.report_warning("log.level", message);
        }
        if log.format.known().is_none() {
            let message = format!("{:?} is neither common nor json; common is used", log.format);
            findings.report_warning("log.format", message);
        }
    }
    let log = configuration.log.as_ref().and_then(|log| log.otlp.as_ref());
    let access_log = configuration.access_log.as_ref().and_then(|log| log.otlp.as_ref());
    for (path, otlp) in [("log.otlp", log), ("accessLog.otlp", access_log)] {
        let Some(otlp) = otlp else { continue };
        if !has_otlp_logs {
            findings.report_error(path, "needs experimental.otlpLogs");
        }
        check_otlp_grpc(path, otlp.grpc.as_ref(), findings);
    }
    let tracing = configuration.tracing.as_ref().and_then(|tracing| tracing.otlp.as_ref());
    check_otlp_grpc("tracing.otlp", tracing.and_then(|otlp| otlp.grpc.as_ref()), findings);
    let metrics = configuration.metrics.as_ref().and_then(|metrics| metrics.otlp.as_ref());
    check_otlp_grpc("metrics.otlp", metrics.and_then(|otlp| otlp.grpc.as_ref()), findings);
}

fn check_otlp_grpc(path: &str, grpc: Option<&OtlpGrpc>, findings: &mut Findings<'_>) {
    if grpc.is_some_and(|grpc| grpc.insecure && grpc.tls.is_some()) {
        findings.report_error(&format!("{path}.grpc"), "tls and insecure cannot be used together");
    }
}

const CODE: &str = "invalid-value";
