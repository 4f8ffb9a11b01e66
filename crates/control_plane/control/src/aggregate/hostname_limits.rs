//! Keeps the routers of limited Docker hosts away from the hostnames of other providers' routers.
//!
//! On a shared hostname, a router could take the other's requests with a higher priority, or cancel
//! its TLS options with conflicting ones. The provider checks everything else. The limit itself is
//! checked again here, because a last known good version may be older than the limit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Router;
use config::host_limit::{pattern_covers_host, patterns_overlap};
use config::static_config::{Docker, StaticConfiguration};
use provider_api::host_regexp;
use routing::compile::effective_priority;
use routing::provider_of;
use rule_language::{ConnectionRule, Rule, RuleSyntax, SyntaxTree};

use super::MergedConfig;

/// Removes and reports the routers that limited hosts may not have.
pub(super) fn enforce(merged: &mut MergedConfig, settings: &StaticConfiguration) {
    let groups = settings.providers.docker.iter().flat_map(Docker::host_groups);
    let limited = groups.filter(|group| !group.hostnames.is_empty());
    let limits: Limits = limited.map(|group| (group.provider, group.hostnames)).collect();
    if limits.is_empty() {
        return;
    }
    let default_syntax = settings.core.as_ref().map_or("", |core| &core.default_rule_syntax);
    let RouterChanges { denied, narrowed } = check_routers(merged, &limits, default_syntax);
    for (name, router) in narrowed {
        merged.routers.insert(name, Arc::new(router));
    }
    for (name, reason) in denied {
        merged.routers.remove(&name);
        let message = format!("is not served, because its Docker host is limited: {reason}");
        let diagnostic = Diagnostic::error("hostname-limit", message);
        merged.diagnostics.push(diagnostic.with_object((ConfigObjectKind::Router, name)));
    }
}

/// The allowed hostnames by provider.
type Limits = BTreeMap<String, BTreeSet<String>>;

struct RouterChanges {
    /// Router names, each with the reason.
    denied: Vec<(String, String)>,
    narrowed: Vec<(String, Router)>,
}

fn check_routers(merged: &MergedConfig, limits: &Limits, default_syntax: &str) -> RouterChanges {
    let syntax =
        |own: &str| RuleSyntax::from_name(if own.is_empty() { default_syntax } else { own });
    let mut foreign_routers: BTreeMap<String, &String> = BTreeMap::new();
    let mut limited_routers = Vec::new();
    let mut hostless_routers = Vec::new();
    for (name, router) in &merged.routers {
        let rule = Rule::parse(&router.rule, syntax(&router.rule_syntax)).ok();
        let hostnames = rule.as_ref().map(Rule::claimed_hostnames).unwrap_or_default();
        if let Some(limit) = limits.get(provider_of(name)) {
            if rule.is_some() && hostnames.is_empty() {
                hostless_routers.push((name, router, limit));
                continue;
            }
            let is_within_limit = rule.is_some_and(|rule| rule.is_limited_to(limit));
            limited_routers.push((name, hostnames, is_within_limit));
        } else {
            foreign_routers.extend(hostnames.into_iter().map(|hostname| (hostname, name)));
        }
    }
    for (name, router) in &merged.configuration.tcp.routers {
        if let Ok(rule) = ConnectionRule::parse(&router.rule, syntax(&router.rule_syntax)) {
            for hostname in rule.server_names() {
                foreign_routers.insert(hostname.trim_end_matches('.').to_owned(), name);
            }
        }
    }

    let mut denied = Vec::new();
    let mut unguarded: Vec<(String, &String)> = Vec::new();
    limited_routers.retain(|(name, hostnames, is_within_limit)| {
        let conflict = foreign_routers
            .iter()
            .find(|(foreign, _)| hostnames.iter().any(|own| pattern_covers_host(own, foreign)));
        let reason = match conflict {
            Some((hostname, other)) => format!("{hostname} belongs to the router {other:?}"),
            None if *is_within_limit => return true,
            None => "its rule may match other hostnames".to_owned(),
        };
        denied.push(((*name).clone(), reason));
        unguarded.extend(hostnames.iter().map(|hostname| (hostname.clone(), *name)));
        false
    });
    // A denied router may have protected a path that the host's other routers would now expose.
    while let Some((hostname, cause)) = unguarded.pop() {
        limited_routers.retain(|(name, hostnames, _)| {
            let is_affected = provider_of(name) == provider_of(cause)
                && hostnames.iter().any(|own| patterns_overlap(own, &hostname));
            if is_affected {
                let reason = format!("it shares {hostname} with the denied router {cause:?}");
                denied.push(((*name).clone(), reason));
                unguarded.extend(hostnames.iter().map(|own| (own.clone(), *name)));
            }
            !is_affected
        });
    }
    let mut narrowed = Vec::new();
    for (name, router, limit) in hostless_routers {
        narrowed
            .push((name.clone(), narrow(router, limit, foreign_routers.keys(), default_syntax)));
    }
    RouterChanges { denied, narrowed }
}

/// Restricts a router that claims no hostname to the listed hostnames that no other provider names.
/// The provider writes such routers to block the requests of denied containers.
fn narrow<'n>(
    router: &Router,
    limit: &BTreeSet<String>,
    foreign_hostnames: impl Iterator<Item = &'n String>,
    default_syntax: &str,
) -> Router {
    let syntax =
        if router.rule_syntax.is_empty() { default_syntax } else { router.rule_syntax.as_str() };
    let reserved: Vec<&String> = foreign_hostnames
        .filter(|name| !name.starts_with('*'))
        .filter(|name| limit.iter().any(|pattern| pattern_covers_host(pattern, name)))
        .collect();
    let mut scope = host_regexp(limit, syntax);
    if !reserved.is_empty() {
        scope = format!("{scope} && !{}", host_regexp(reserved, syntax));
    }
    let mut narrowed = router.clone();
    // Each round of a rollback enforces the limits again.
    let parsed = SyntaxTree::parse(&router.rule).zip(SyntaxTree::parse(&scope));
    if !parsed.is_some_and(|(rule, scope)| rule.conditions().ends_with(scope.conditions())) {
        narrowed.priority = effective_priority(router);
        narrowed.rule = format!("({}) && {scope}", router.rule);
    }
    narrowed
}

#[cfg(test)]
mod tests {
    use rule_language::{Rule, RuleSyntax};

    use crate::evaluate::{EvaluatedConfig, evaluate_next};
    use crate::testing::{built_in_services, parse_static_config, provider_update};

    fn evaluate(
        limit: &str,
        routers: &str,
        file: &str,
        previous: Option<&EvaluatedConfig>,
    ) -> EvaluatedConfig {
        let host = format!("{{lab: {{endpoint: 'ssh://lab', hostnames: ['{limit}']}}}}");
        let settings = parse_static_config(&format!(
            "{{entryPoints: {{web: {{address: ':80'}}}}, providers: {{docker: {{hosts: {host}}}}}}}"
        ));
        let services = "{s: {answer: {status: 200}}}";
        let labels = format!("http: {{routers: {{{routers}}}, services: {services}}}");
        let limited = provider_update("docker-lab", &labels);
        let file = provider_update("file", file);
        evaluate_next(&settings, &[&limited, &file], &built_in_services(), previous, None, 1)
    }

    fn limited_routers(evaluated: &EvaluatedConfig) -> Vec<&str> {
        let names = evaluated.configuration().http.routers.keys();
        names.filter_map(|name| name.strip_suffix("@docker-lab")).collect()
    }

    #[test]
    fn router_claiming_another_providers_host_is_removed_with_routers_sharing_its_hosts() {
        let routers = "guard: {rule: 'Host(`a.test`) || Host(`b.test`)', service: s}, \
                       open: {rule: 'Host(`b.test`)', service: s}, \
                       other: {rule: 'Host(`c.test`)', service: s}";
        for file in [
            "http: {routers: {r: {rule: 'Host(`A.test.`)', service: noop@internal}}}",
            "tcp: {routers: {r: {rule: 'HostSNI(`a.test`)', service: s, tls: {}}}}",
        ] {
            assert_eq!(limited_routers(&evaluate("*.test", routers, file, None)), ["other"]);
        }
        let fallback = "http: {routers: {r: {rule: 'Host(`*.test`)', service: noop@internal}}}";
        assert_eq!(limited_routers(&evaluate("*.test", routers, fallback, None)).len(), 3);
    }

    #[test]
    fn hostless_router_skips_foreign_hostnames_and_denies_no_other_router() {
        let routers = "block: {rule: 'Path(`/admin`)', service: s}, \
                       open: {rule: 'Host(`b.test`)', service: s}";
        let file = "http: {routers: {r: {rule: 'Host(`A.test.`)', service: noop@internal}}}";
        let mut previous = None;
        for (file, is_free) in [("{}", true), (file, false), ("{}", true)] {
            let evaluated = evaluate("*.test", routers, file, previous.as_ref());
            assert_eq!(limited_routers(&evaluated).len(), 2);
            let router =
                evaluated.configuration().http.routers.get("block@docker-lab").expect("a router");
            assert_eq!(router.priority, 14);
            let rule = Rule::parse(&router.rule, RuleSyntax::V3).expect("a valid rule");
            let matches =
                ["a.test", "b.test", "bank.example"].map(|host| rule.may_match_host(host));
            assert_eq!(matches, [is_free, true, false]);
            previous = Some(evaluated);
        }
    }

    #[test]
    fn hint_suggests_no_object_of_another_provider() {
        let file = "http: {services: {blog: {answer: {status: 200}}}}";
        let evaluated =
            evaluate("*.test", "r: {rule: 'Host(`a.test`)', service: blog}", file, None);
        let finding = evaluated.diagnostics.iter().find(|found| found.code == "unknown-service");
        let text = finding.expect("a finding").to_string();
        assert!(!text.contains("blog@file"), "{text}");
    }

    #[test]
    fn last_good_router_is_not_restored_if_its_hostname_is_no_longer_allowed() {
        let before = evaluate("*.test", "r: {rule: 'Host(`a.test`)', service: s}", "{}", None);
        assert_eq!(limited_routers(&before), ["r"]);
        let broken = "r: {rule: 'Host(`b.test`)', service: missing}";
        assert!(limited_routers(&evaluate("b.test", broken, "{}", Some(&before))).is_empty());
    }
}
