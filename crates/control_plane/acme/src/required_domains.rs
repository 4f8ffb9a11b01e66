//! Collects the domains that need a certificate from a resolver.

use std::collections::BTreeSet;
use std::net::IpAddr;

use config::static_config::Acme;
use routing::compile::{CertificateRequest, RuntimeStatus};
use routing::punycode;

use crate::x509_and_csr::covers;

/// The domains of one requested certificate, the main one first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestedDomains {
    pub(crate) names: Vec<String>,
    /// The requester, such as `router "shop@docker"`.
    pub(crate) requester: String,
}

/// Returns the domains that routers request from a resolver. An error names a router whose domains
/// cannot be ordered.
pub(crate) fn for_resolver(
    runtime: &RuntimeStatus,
    resolver: &str,
    settings: &Acme,
) -> Vec<Result<RequestedDomains, String>> {
    let has_dns = settings.dns_challenge.is_some();
    let wanted = unvalidated(runtime, |it| it == resolver).into_iter().filter_map(|request| {
        let RequestedDomains { mut names, requester: by } = request;
        names.retain(|name| !is_on_demand_wildcard(name, settings));
        let faulty =
            names.iter().find_map(|name| rejection_reason(name, has_dns).map(|it| (name, it)));
        match faulty {
            Some((name, fault)) => {
                Some(Err(format!("{by} requests a certificate for {name:?}: {fault}")))
            }
            None if names.is_empty() => None,
            None => Some(Ok(RequestedDomains { names, requester: by })),
        }
    });
    wanted.collect()
}

/// Returns the names whose stored certificates are served, including those of rejected requests.
pub(crate) fn names_to_load(
    requests: Vec<RequestedDomains>,
    settings: &Acme,
) -> impl Iterator<Item = String> {
    let names = requests.into_iter().flat_map(|request| request.names);
    names.filter(move |name| is_valid_name(name) && !is_on_demand_wildcard(name, settings))
}

/// With on-demand TLS, each subdomain gets a certificate at its first handshake.
fn is_on_demand_wildcard(name: &str, settings: &Acme) -> bool {
    name.starts_with("*.") && settings.on_demand.is_some() && settings.dns_challenge.is_none()
}

/// Returns the normalized domains that routers request from some resolvers of any kind.
pub(crate) fn unvalidated(
    runtime: &RuntimeStatus,
    includes_resolver: impl Fn(&str) -> bool,
) -> Vec<RequestedDomains> {
    let normalize = |CertificateRequest { names, requester, .. }| RequestedDomains {
        names: normalize_domains(names),
        requester,
    };
    runtime.certificate_requests(includes_resolver).into_iter().map(normalize).collect()
}

/// Normalizes and deduplicates domains, and drops those that a wildcard in the list covers.
fn normalize_domains(names: Vec<String>) -> Vec<String> {
    let mut known = BTreeSet::new();
    let form = |name: String| {
        let name = punycode::to_ascii(name.trim().trim_end_matches('.'));
        // Names parsed from certificates have IP addresses in canonical form.
        name.parse().map_or(name, |address: IpAddr| address.to_string())
    };
    let names: Vec<String> = names
        .into_iter()
        .map(form)
        .filter(|name| !name.is_empty() && known.insert(name.clone()))
        .collect();
    let wildcards: Vec<String> =
        names.iter().filter(|name| name.starts_with("*.")).cloned().collect();
    let is_alone = |name: &String| name.starts_with("*.") || !covers(&wildcards, name);
    names.into_iter().filter(is_alone).collect()
}

/// Returns why a name cannot be ordered. The CA would reject it and count the failure.
fn rejection_reason(name: &str, has_dns: bool) -> Option<&'static str> {
    if name.parse::<IpAddr>().is_ok() {
        // RFC 8738, 7.
        return has_dns.then_some("an IP address cannot be validated with a dnsChallenge");
    }
    if name.starts_with("*.") && !has_dns {
        return Some("a wildcard requires a resolver with a dnsChallenge");
    }
    (!is_valid_name(name)).then_some("invalid hostname")
}

/// Returns `true` for a hostname, a wildcard or an IP address.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let plain = name.strip_prefix("*.").unwrap_or(name);
    let is_label = |label: &str| {
        let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && label.len() <= 63 && label.bytes().all(is_letter)
    };
    name.parse::<IpAddr>().is_ok() || plain.len() <= 253 && plain.split('.').all(is_label)
}

/// Groups the uncovered domains into orders. `covered` checks existing certificates. `failing`
/// identifies recently failed orders, which other domains do not wait for.
pub(crate) fn group_uncovered(
    requested: &[RequestedDomains],
    covered: impl Fn(&str) -> bool,
    failing: impl Fn(&[String]) -> bool,
) -> Vec<Vec<String>> {
    let mut orders: Vec<Vec<String>> = Vec::new();
    let has_wildcard =
        |requested: &&RequestedDomains| requested.names.iter().any(|name| name.starts_with("*."));
    // Wildcards go first, because they may cover other domains.
    let (first, then): (Vec<_>, Vec<_>) = requested.iter().partition(has_wildcard);
    for RequestedDomains { names, .. } in first.into_iter().chain(then) {
        let is_missing = |name: &&String| {
            let is_ordered = |order: &&Vec<String>| covers(order, name) && !failing(order);
            !covered(name) && !orders.iter().any(|order| is_ordered(&order) || order.contains(name))
        };
        let missing: Vec<String> = names.iter().filter(is_missing).cloned().collect();
        if !missing.is_empty() {
            orders.push(missing);
        }
    }
    orders
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    fn check(wanted: &[&str], own: &[&str], expected: &[&str]) {
        let wanted = wanted
            .iter()
            .map(|names| RequestedDomains { names: texts(names), requester: String::new() });
        let own: Vec<String> = own.iter().flat_map(|names| texts(names)).collect();
        let wanted: Vec<RequestedDomains> = wanted.collect();
        let orders =
            group_uncovered(&wanted, |name| covers(&own, name), |order| order[0] == "*.bad.org");
        assert_eq!(orders, expected.iter().map(|names| texts(names)).collect::<Vec<_>>());
    }

    #[test]
    fn already_covered_domains_are_not_ordered_again() {
        check(&["a.org b.org", "a.org b.org"], &[], &["a.org b.org"]);
        check(&["a.org b.org", "b.org c.org"], &[], &["a.org b.org", "c.org"]);
        check(&["a.org b.org"], &["a.org"], &["b.org"]);
        check(&["file.org a.org"], &["file.org"], &["a.org"]);
        check(&["x.a.org", "a.org *.a.org"], &[], &["a.org *.a.org"]);
        check(&["x.bad.org", "*.bad.org"], &[], &["*.bad.org", "x.bad.org"]);
        check(&["x.a.org"], &["*.a.org"], &[]);
    }

    #[test]
    fn name_that_cannot_be_ordered_does_not_unload_the_others() {
        let names = texts("a.org *.b.org c..org");
        let requests = vec![RequestedDomains { names, requester: String::new() }];
        let loaded: Vec<String> = names_to_load(requests, &Acme::default()).collect();
        assert_eq!(loaded, ["a.org", "*.b.org"]);
    }

    #[test]
    fn domains_are_normalized_and_validated() {
        assert_eq!(normalize_domains(texts("A.org. a.org b.org")), ["a.org", "b.org"]);
        assert_eq!(normalize_domains(texts("a.org x.a.org *.a.org")), ["a.org", "*.a.org"]);
        assert_eq!(rejection_reason("a.org", false), None);
        assert_eq!(normalize_domains(texts("Bücher.Example")), ["xn--bcher-kva.example"]);
        assert_eq!(normalize_domains(texts("2001:DB8:0:0::01 2001:db8::1")), ["2001:db8::1"]);
        assert_eq!(rejection_reason("192.0.2.1", false), None);
        assert!(rejection_reason("192.0.2.1", true).is_some());
        for name in ["*.a.org", "a.org:8080", "*.*.a.org", "a..b"] {
            assert!(rejection_reason(name, name.starts_with("*.*")).is_some(), "{name}");
        }
    }
}
