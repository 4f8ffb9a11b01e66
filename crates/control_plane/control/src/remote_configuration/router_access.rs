//! Finds the routers with access control, so that a control node with stale files cannot expose one.

use std::collections::{HashMap, HashSet};

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::AccessRestriction;
use config::static_config::Experimental;
use routing::compile::AccessControlSearch;
use routing::{qualify, split_name};

use super::fragment_export::fragment_key;
use crate::aggregate::DEFAULT_TLS_NAME;
use crate::evaluate::EvaluatedConfig;

/// Returns whether each router has access control, by the key of its fragment.
pub(super) fn by_key(
    evaluated: &EvaluatedConfig,
    experimental: Option<&Experimental>,
) -> HashMap<String, bool> {
    let merged = evaluated.merged();
    let all = &merged.configuration;
    let requires_certificate = |options: &str, router: &str| {
        let options = match options {
            "" | DEFAULT_TLS_NAME => all.tls.options.get(DEFAULT_TLS_NAME),
            named => all.tls.options.get(&*qualify(named, router)),
        };
        options.is_none_or(|it| it.client_auth.is_required())
    };
    // These routers have the TLS options of their entry points.
    let with_mtls = all.http.routers.iter().filter(|(name, router)| {
        router.tls.as_ref().is_some_and(|tls| requires_certificate(&tls.options, name))
    });
    let with_mtls: HashSet<_> = with_mtls.map(|(name, _)| merged.configured_name(name)).collect();
    let http = merged.routers.iter().map(|(name, router)| {
        let search = AccessControlSearch::new(all, experimental, &*evaluated.factory);
        let is_protected = with_mtls.contains(name.as_str()) || search.search_router(name, router);
        (ConfigObjectKind::Router, name, is_protected)
    });
    let tcp = all.tcp.routers.iter().map(|(name, router)| {
        let restricts = |middleware: &String| {
            let middleware = all.tcp.middlewares.get(&*qualify(middleware, name));
            middleware.is_none_or(|it| it.access_restriction() != AccessRestriction::AllClients)
        };
        let tls = router.tls.as_ref().filter(|it| !it.passthrough);
        let has_mtls = tls.is_some_and(|it| requires_certificate(&it.options, name));
        (ConfigObjectKind::TcpRouter, name, has_mtls || router.middlewares.iter().any(restricts))
    });
    let udp = all.udp.routers.keys().map(|name| (ConfigObjectKind::UdpRouter, name, false));
    let routers = http.chain(tcp).chain(udp).map(|(kind, qualified, is_protected)| {
        let (name, provider) = split_name(qualified);
        (fragment_key(provider, kind, name), is_protected)
    });
    routers.collect()
}

#[cfg(test)]
mod tests {
    use crate::testing::{built_in_services, parse_static_config, provider_update};

    #[test]
    fn required_client_certificates_are_access_control() {
        let settings =
            parse_static_config("entryPoints: {web: {address: ':443', http: {tls: {}}}}");
        for (kind, expected) in [("RequireAnyClientCert", true), ("RequestClientCert", false)] {
            let text = format!(
                "http: {{routers: {{a: {{rule: Host(`a`), service: noop@internal}}}}}}\n\
                 tls: {{options: {{default: {{clientAuth: {{clientAuthType: {kind}}}}}}}}}"
            );
            let updates = [provider_update("file", &text)];
            let evaluated = crate::evaluate(&settings, &updates, &built_in_services());
            assert_eq!(super::by_key(&evaluated, None)["file/http.routers/a"], expected);
        }
    }
}
