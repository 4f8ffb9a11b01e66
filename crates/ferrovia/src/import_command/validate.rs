//! Validates the generated configuration. A dropped router would pass its requests to a wider one,
//! so this cannot wait for `ferrovia check`.

use std::collections::BTreeSet;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig, decode_dynamic};
use config::dynamic::{Configuration, Router, Service};
use config::parse::{FileFormat, parse};
use config::static_config::EntryPoint;
use import::GeneratedFile;
use routing::compile::{CompileInput, EntryPointInput, compile};
use rule_language::{ConnectionRule, Rule, RuleSyntax};
use util::url::{UrlParts, split_host_port};

/// Returns parse errors, invalid ports and middlewares, and routers with an invalid rule or a
/// missing service.
pub(super) fn find_errors(files: &[GeneratedFile], listen_addresses: &[String]) -> Vec<String> {
    let (mut found, mut decoded) = (Vec::new(), Vec::new());
    for file in files.iter().filter(|file| file.path.starts_with("dynamic/")) {
        // The files are templates, and this escape is the only template syntax that the import
        // emits.
        let text = file.text.replace("{{ \"{{\" }}", "{{");
        match parse(&text, &file.path, FileFormat::Yaml) {
            Ok(root) => decoded.push(decode_dynamic(root)),
            Err(error) => found.push(format!("{}: {}", file.path, error.message)),
        }
    }
    found.extend(listen_addresses.iter().filter_map(|address| entry_point_error(address)));
    let services = |kind| -> BTreeSet<&str> {
        let names = decoded.iter().flat_map(|file| file.configuration.names(kind));
        names.map(String::as_str).collect()
    };
    let (of_http, of_tcp) =
        (services(ConfigObjectKind::Service), services(ConfigObjectKind::TcpService));
    for file in &decoded {
        let errors = file.diagnostics.iter().filter(|it| it.is_error());
        found.extend(errors.map(|it| format!("{}: {}", file.file(), it.message)));
        found.extend(server_errors(file));
        for (name, router) in &file.configuration.http.routers {
            let rule = Rule::parse(&router.rule, RuleSyntax::V3).err();
            found.extend(router_error(file, name, rule, &router.service, &of_http));
        }
        for (name, router) in &file.configuration.tcp.routers {
            let rule = ConnectionRule::parse(&router.rule, RuleSyntax::V3).err();
            let rule = rule.map(|_| format!("invalid rule {}", router.rule));
            found.extend(router_error(file, name, rule, &router.service, &of_tcp));
        }
    }
    found.extend(middleware_errors(&decoded));
    found
}

/// The kinds that depend on no file and no other object, which may not exist yet.
const SELF_CONTAINED_MIDDLEWARES: [&str; 10] = [
    "addPrefix",
    "compress",
    "headers",
    "inFlightReq",
    "ipAllowList",
    "rateLimit",
    "redirectRegex",
    "replacePathRegex",
    "respond",
    "retry",
];

/// Builds each of those middlewares on a router of its own.
fn middleware_errors(files: &[DecodedConfig]) -> Vec<String> {
    let mut configuration = Configuration::default();
    let http = &mut configuration.http;
    let service = Service { load_balancer: Some(Default::default()), ..Service::default() };
    http.services.insert("empty@file".to_owned(), service.into());
    for (name, middleware) in files.iter().flat_map(|file| &file.configuration.http.middlewares) {
        if SELF_CONTAINED_MIDDLEWARES.contains(&middleware.kind()) {
            let router = Router {
                entry_points: vec!["web".to_owned()],
                rule: "Path(`/`)".to_owned(),
                middlewares: vec![name.clone()],
                service: "empty".to_owned(),
                ..Router::default()
            };
            http.routers.insert(format!("{name}@file"), router.into());
            http.middlewares.insert(format!("{name}@file"), std::sync::Arc::clone(middleware));
        }
    }
    if http.middlewares.is_empty() {
        return Vec::new();
    }
    let input = CompileInput {
        configuration: &configuration,
        entry_points: &[EntryPointInput {
            name: "web".into(),
            denied_characters: Default::default(),
        }],
        udp_entry_points: &[],
        internal_services: &Default::default(),
        factory: &registry::MiddlewareAndServiceFactory,
        provider_precedence: &[],
        default_transport: &Default::default(),
        default_tcp_transport: &Default::default(),
        strict_tls_options: false,
        node_zone: "",
        balancer_defaults: Default::default(),
        default_rule_syntax: RuleSyntax::V3,
        declarations: Default::default(),
        fails_closed: &|_, _| false,
        middleware_denial: &|_| None,
    };
    let status = compile(&input, None, 0).runtime_status;
    let errors =
        status.routers.iter().filter_map(|(name, info)| Some((name, info.errors.first()?)));
    errors.map(|(name, error)| format!("middleware {name:?}: {}", error.message)).collect()
}

fn server_errors(file: &DecodedConfig) -> Vec<String> {
    let http = file.configuration.http.services.values().filter_map(|it| it.load_balancer.as_ref());
    let tcp = file.configuration.tcp.services.values().filter_map(|it| it.load_balancer.as_ref());
    let urls = http.flat_map(|it| &it.servers).map(|it| &it.url);
    let addresses = urls.chain(tcp.flat_map(|it| &it.servers).map(|it| &it.address));
    addresses.filter_map(|it| port_error(file.file(), it)).collect()
}

fn entry_point_error(address: &str) -> Option<String> {
    let entry_point = EntryPoint { address: address.to_owned(), ..EntryPoint::default() };
    entry_point.listen_address().err().map(|problem| format!("ferrovia.yml: {problem}"))
}

fn port_error(file: &str, address: &str) -> Option<String> {
    let port = split_host_port(UrlParts::split(address).host_port()).1?;
    let is_valid = address.contains("unix:") || port.parse::<u16>().is_ok();
    (!is_valid).then(|| format!("{file}: invalid port in {address}"))
}

fn router_error(
    file: &DecodedConfig,
    router: &str,
    rule_error: Option<String>,
    service: &str,
    services: &BTreeSet<&str>,
) -> Option<String> {
    let is_missing = !service.ends_with("@internal") && !services.contains(service);
    let error =
        rule_error.or_else(|| is_missing.then(|| format!("unknown service {service:?}")))?;
    Some(format!("{}: router {router:?}: {error}", file.file()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: Option<&str>) {
        let file = |path: &str, text: &str| GeneratedFile {
            path: path.into(),
            text: text.into(),
            is_secret: false,
        };
        let shared = "http: {services: {web: {loadBalancer: {servers: [{url: \"http://a\"}]}}}}";
        let found =
            find_errors(&[file("dynamic/a.yml", text), file("dynamic/shared.yml", shared)], &[]);
        match expected {
            Some(words) => assert!(found.len() == 1 && found[0].contains(words), "{found:?}"),
            None => assert_eq!(found, [""; 0]),
        }
    }

    #[test]
    fn invalid_generated_objects_are_reported() {
        check("http: {routers: {a: {rule: \"Path(`/a`)\", service: web}}}", None);
        check("http: {routers: {a: {rule: \"Path(`/a`)\", service: noop@internal}}}", None);
        check("http: {middlewares: {a: {respond: {body: \"{{ \"{{\" }}\"}}}}", None);
        check("http: {routers: {a: {rule: \"Path(`a`)\", service: web}}}", Some("router \"a\""));
        check(
            "tcp: {routers: {a: {rule: \"HostSNI(`*`)\", service: web}}}",
            Some("unknown service"),
        );
        check("tcp: {routers: {a: {rule: \"Path(`/`)\", service: web}}}", Some("invalid rule"));
        check(
            "http: {middlewares: {a: {compress: {includedContentTypes: [text/]}}}}",
            Some("middleware \"a@file\""),
        );
        check("http: {services: {a: {loadBalancer: {servers: 3}}}}", Some("dynamic/a.yml"));
    }

    #[test]
    fn entry_point_with_2001_ports_is_valid_but_one_with_65535_is_an_error() {
        for (ports, error_count) in [("3000-5000", 0), ("1-65535", 1)] {
            let addresses = [format!("0.0.0.0:{ports}")];
            assert_eq!(find_errors(&[], &addresses).len(), error_count, "{ports}");
        }
    }
}
