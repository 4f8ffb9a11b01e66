//! Keeps a control node that has joined without some files from serving protected requests openly.
//!
//! The requests of a missing router would go to a wider one, which the editor or another provider
//! supplies. That router's rule excludes them. Only the compiled configuration changes: what the
//! node exports stays its providers' output.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{Configuration, Router, TcpRouter, TlsOptions};
use config::protection::{Protection, ProtectionModel, RouterView};
use provider_api::MergedProviderConfig;
use routing::compile::{CompileInput, effective_priority};
use routing::{provider_of, qualify};
use rule_language::{ConnectionRule, Rule, RuleSyntax, SyntaxTree, default_priority};

use crate::ExportedProviderConfig;
use crate::aggregate::{
    DEFAULT_TLS_NAME, INTERNAL_PROVIDER, MergedConfig, StaticInputs, inherits_protection,
};

/// The cluster's routers with access control and their ancestors, by qualified name.
#[derive(Debug, Default, PartialEq)]
pub(super) struct ClusterAccessRules {
    http: BTreeMap<String, Arc<Router>>,
    tcp: BTreeMap<String, TcpRouter>,
    /// The default TLS options, if they require client certificates.
    tls: Option<TlsOptions>,
}

impl ClusterAccessRules {
    pub(super) fn new(providers: &[ExportedProviderConfig]) -> Self {
        let mut rules = Self::default();
        for remote in providers {
            let qualified = |name: &str| format!("{name}@{}", remote.provider);
            let partial = remote.unsupported.iter().filter_map(|it| it.valid_part.as_deref());
            for Configuration { http, tcp, tls, .. } in partial.chain([&remote.configuration]) {
                rules
                    .http
                    .extend(http.routers.iter().map(|it| (qualified(it.0), Arc::clone(it.1))));
                rules.tcp.extend(tcp.routers.iter().map(|it| (qualified(it.0), it.1.clone())));
                let options = tls.options.get(DEFAULT_TLS_NAME);
                if let Some(options) = options.filter(|it| it.client_auth.is_required()) {
                    rules.tls = Some(options.clone());
                }
            }
        }
        // The router of another node's dashboard protects nothing here.
        rules
            .http
            .retain(|_, it| !it.service.ends_with("@internal") || it.service == "noop@internal");
        rules
    }

    /// Returns the configuration to compile, and a finding for each object that differs in it.
    pub(super) fn enforce<'a>(
        &self,
        merged: &'a MergedConfig,
        inputs: &StaticInputs<'_>,
        updates: &[&MergedProviderConfig],
    ) -> (Cow<'a, Configuration>, Vec<Diagnostic>) {
        let own = &merged.configuration;
        let (mut result, mut findings) = (Cow::Borrowed(own), Vec::new());
        let input = inputs.compile_input(own);
        let missing = self.missing_http_routers(merged);
        let missing: Vec<_> =
            missing.iter().filter_map(|it| Route::http(it.0, &it.1, &input)).collect();
        for (name, router) in own.http.routers.iter().take_while(|_| !missing.is_empty()) {
            let Some(route) = Route::http(name, router, &input) else { continue };
            let Some((rule, message)) = route.exclude(&missing, merged) else { continue };
            let mut router = Router { rule, ..Router::clone(router) };
            router.pin_priority(route.priority);
            result.to_mut().http.routers.insert(name.clone(), router.into());
            findings.push(finding(ConfigObjectKind::Router, merged.configured_name(name), message));
        }
        let missing = self.tcp.iter().filter(|it| !own.tcp.routers.contains_key(it.0));
        let missing: Vec<_> = missing.filter_map(|it| Route::tcp(it.0, it.1, &input)).collect();
        for (name, router) in own.tcp.routers.iter().take_while(|_| !missing.is_empty()) {
            let Some(route) = Route::tcp(name, router, &input) else { continue };
            let Some((rule, message)) = route.exclude(&missing, merged) else { continue };
            let router = TcpRouter { rule, priority: route.priority, ..router.clone() };
            result.to_mut().tcp.routers.insert(name.clone(), router);
            findings.push(finding(ConfigObjectKind::TcpRouter, name, message));
        }
        if let Some(options) = &self.tls
            && !updates.iter().any(|it| it.configuration.tls.options.contains_key(DEFAULT_TLS_NAME))
        {
            result.to_mut().tls.options.insert(DEFAULT_TLS_NAME.to_owned(), options.clone());
            let message =
                "this node has none, and requires client certificates as the cluster does";
            findings.push(finding(ConfigObjectKind::TlsOptions, DEFAULT_TLS_NAME, message.into()));
        }
        (result, findings)
    }

    /// Returns the missing routers, each at the level where this node routes its requests: below a
    /// parent that has other children here, or else in the place of that parent.
    fn missing_http_routers(&self, merged: &MergedConfig) -> Vec<(&str, Router)> {
        let own_parents = LazyCell::new(|| {
            let names = merged.routers.iter().flat_map(|it| qualify_all(&it.1.parent_refs, it.0));
            BTreeMap::from_iter(
                names.filter_map(|name| merged.routers.get(&name).map(|it| (name, it))),
            )
        });
        let mut result = Vec::new();
        for (name, missing) in self.http.iter().filter(|it| !merged.routers.contains_key(it.0)) {
            let mut pending = vec![(name.clone(), missing, Router::clone(missing))];
            let mut visited = BTreeSet::new();
            while let Some((child_name, child, placed)) = pending.pop() {
                let mut parent_refs = Vec::new();
                for parent_name in qualify_all(&child.parent_refs, &child_name) {
                    let own = merged.routers.get(&parent_name);
                    let Some(parent) = own.or(self.http.get(&parent_name)) else { continue };
                    let found = match own {
                        Some(_) => own_parents.get_key_value(&parent_name),
                        None => own_parents.iter().find(|it| has_same_requests(it.1, parent)),
                    };
                    if let Some((found, _)) = found {
                        parent_refs.push(found.clone());
                    } else if visited.insert((child_name.clone(), parent_name.clone())) {
                        pending.push((parent_name, parent, hoist(missing, child, parent)));
                    }
                }
                if child.parent_refs.is_empty() || !parent_refs.is_empty() {
                    result.push((name.as_str(), Router { parent_refs, ..placed }));
                }
            }
        }
        result
    }
}

/// Returns a router like `missing` for the requests that `parent` would pass to `child`.
fn hoist(missing: &Router, child: &Router, parent: &Router) -> Router {
    // Middlewares may change what the child sees. But a router that serves a site here keeps the rest.
    let is_narrowed = parent.middlewares.is_empty() || !parent.service.is_empty();
    let rule = match is_narrowed && parent.rule_syntax == child.rule_syntax {
        true => format!("({}) && ({})", parent.rule, child.rule),
        false => format!("({})", parent.rule),
    };
    let middlewares = missing.middlewares.clone();
    Router { rule, priority: effective_priority(parent), middlewares, ..parent.clone() }
}

fn has_same_requests(one: &Router, other: &Router) -> bool {
    one.rule == other.rule
        && one.entry_points == other.entry_points
        && one.parent_refs == other.parent_refs
        && one.tls.is_some() == other.tls.is_some()
}

fn qualify_all(names: &[String], owner: &str) -> BTreeSet<String> {
    names.iter().map(|it| qualify(it, owner).into_owned()).collect()
}

/// A router's protection, with its parsed rule.
struct Route<'a> {
    name: &'a str,
    router: RouterView<'a>,
    /// Qualified names.
    parents: BTreeSet<String>,
    protection: Protection,
    syntax: RuleSyntax,
    http: Option<(&'a Router, Rule)>,
    /// Empty if the rule may match any.
    hosts: Vec<String>,
    priority: i64,
}

impl<'a> Route<'a> {
    fn http(name: &'a str, router: &'a Router, input: &CompileInput<'_>) -> Option<Self> {
        let syntax = rule_syntax(&router.rule_syntax, input);
        let rule = Rule::parse(&router.rule, syntax).ok()?;
        Some(Self {
            name,
            protection: input.protection_model().router_protection(name, router),
            router: router.into(),
            parents: qualify_all(&router.parent_refs, name),
            syntax,
            hosts: rule.matched_hostnames().unwrap_or_default(),
            http: Some((router, rule)),
            priority: effective_priority(router),
        })
    }

    fn tcp(name: &'a str, router: &'a TcpRouter, input: &CompileInput<'_>) -> Option<Self> {
        let syntax = rule_syntax(&router.rule_syntax, input);
        let rule = ConnectionRule::parse(&router.rule, syntax).ok()?;
        // With `!` or `||`, a rule may match other names than those that it has.
        let parsed = SyntaxTree::parse(&router.rule)?;
        let is_plain = parsed.conditions().iter().all(|it| matches!(it, SyntaxTree::Matcher(_)));
        let names = rule.server_names().iter().filter(|_| is_plain);
        Some(Self {
            name,
            protection: input.protection_model().router_protection(name, router),
            router: router.into(),
            parents: BTreeSet::new(),
            syntax,
            http: None,
            hosts: names.map(|it| it.to_lowercase()).collect(),
            priority: match router.priority {
                0 if rule.is_catch_all() => -1,
                0 => default_priority(&router.rule),
                priority => priority,
            },
        })
    }

    /// Returns the rule without the requests of missing routers, and the reason.
    fn exclude(&self, missing: &[Route<'_>], merged: &MergedConfig) -> Option<(String, String)> {
        let exposed = missing.iter().filter(|it| self.inherits(it, merged) && !self.replaces(it));
        let exposed: Vec<_> = exposed.collect();
        let first = exposed.first()?.name;
        // A rule cannot contain one of another syntax, so it then matches nothing.
        let rules = exposed.iter().map(|route| {
            if route.syntax == self.syntax { route.router.rule } else { self.router.rule }
        });
        Some((
            format!("({}) && !({})", self.router.rule, rules.collect::<Vec<_>>().join(" || ")),
            format!("does not serve the requests that router {first} protects: this node lacks it"),
        ))
    }

    /// Returns `true` if this router may get requests, or lose protection, because the other is missing.
    fn inherits(&self, missing: &Route<'_>, merged: &MergedConfig) -> bool {
        // Ferrovia's own routers, such as those for ACME challenges, lead to no site.
        let is_internal = provider_of(self.name) == INTERNAL_PROVIDER;
        // A router with a higher priority gets its requests whether the other exists or not.
        let is_outranked = self.priority <= missing.priority;
        !is_internal
            && self.is_offered_requests_of(missing, merged)
            && self.may_match_requests_of(missing)
            && (is_outranked || self.takes_protection_from(missing, merged))
    }

    /// Returns `true` if a request for the other router can arrive where this one is tried.
    fn is_offered_requests_of(&self, missing: &Route<'_>, merged: &MergedConfig) -> bool {
        // Top-level routers compete only with each other, and children only with their siblings.
        let is_on_same_level = self.parents.is_empty() == missing.parents.is_empty();
        let mut parents = self.parents.iter().map(|copy| merged.configured_name(copy));
        let shares_parent = parents.any(|parent| missing.parents.contains(parent));
        let entry_points = match missing.router.entry_points {
            [] => &merged.models.default_entry_points[..],
            listed => listed,
        };
        let shares_entry_point =
            self.router.entry_points.iter().any(|it| entry_points.contains(it));
        // A router without TLS never gets TLS requests. The reverse does not hold: the missing router
        // is as written, and may get TLS from its entry point.
        let may_share_scheme = self.router.is_tls || !missing.router.is_tls;
        is_on_same_level && (shares_parent || shares_entry_point) && may_share_scheme
    }

    /// Returns `false` if the hostnames or the rules prove that no request matches both routers.
    fn may_match_requests_of(&self, missing: &Route<'_>) -> bool {
        let has_unlisted_hosts = |route: &Route<'_>| {
            route.hosts.is_empty() || route.hosts.iter().any(|it| it.contains('*'))
        };
        let may_share_host = has_unlisted_hosts(self)
            || has_unlisted_hosts(missing)
            || self.hosts.iter().any(|it| missing.hosts.contains(it));
        // TCP rules are compared only by their hostnames.
        let http = self.http.as_ref().zip(missing.http.as_ref());
        may_share_host && http.is_none_or(|((_, own), (_, other))| !own.is_disjoint(other))
    }

    /// Returns `true` for a path of a site, which gets the protection of the site's main router.
    fn takes_protection_from(&self, missing: &Route<'_>, merged: &MergedConfig) -> bool {
        self.http.as_ref().zip(missing.http.as_ref()).is_some_and(|((path, _), (main, _))| {
            inherits_protection(merged.configured_name(self.name), path, missing.name, main)
        })
    }

    /// Returns `true` if this router has the access control of the other, as after a renaming.
    fn replaces(&self, missing: &Route<'_>) -> bool {
        let own = &self.protection;
        let required = &missing.protection;
        let is_same_rule = self.router.rule == missing.router.rule;
        if !required.restricts_access() {
            // It only leads to protected routers, or this node has other versions of its checks.
            let is_parent =
                missing.http.as_ref().is_some_and(|(router, _)| router.service.is_empty());
            return is_same_rule && (own.restricts_access() || self.router.is_tls || is_parent);
        }
        // Middlewares and services are often renamed with their router.
        let is_renamed =
            is_same_rule && self.priority == missing.priority && own.restricts_access();
        own.lacks(required).all(|check| is_renamed && !check.is_client_certificate())
    }
}

fn rule_syntax(name: &str, input: &CompileInput<'_>) -> RuleSyntax {
    if name.is_empty() { input.default_rule_syntax } else { RuleSyntax::from_name(name) }
}

fn finding(kind: ConfigObjectKind, name: &str, message: String) -> Diagnostic {
    Diagnostic::warning("missing-access-control", message)
        .with_object((kind, name))
        .with_hint("give this node all its files, or run `ferrovia cluster publish` on it")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aggregate::merge;
    use crate::testing::{built_in_services, parse_static_config, provider_update};

    #[track_caller]
    fn check(cluster: &str, own: &str, is_restricted: bool) {
        let settings =
            parse_static_config("entryPoints: {web: {address: ':80'}, lan: {address: ':81'}}");
        let (built_in, own) = (built_in_services(), provider_update("file", own));
        let inputs = StaticInputs::new(&settings, &built_in);
        let rules = ClusterAccessRules::new(&[ExportedProviderConfig {
            provider: "file".to_owned(),
            configuration: provider_update("file", cluster).configuration,
            ..ExportedProviderConfig::default()
        }]);
        let merged = merge(&inputs, &[&own], None);
        let (result, findings) = rules.enforce(&merged, &inputs, &[&own]);
        assert_eq!([*result != merged.configuration, !findings.is_empty()], [is_restricted; 2]);
    }

    #[test]
    fn router_is_restricted_if_it_would_expose_urls_of_missing_protected_router() {
        let http =
            |router: &str| format!("http: {{routers: {{{router}, service: noop@internal}}}}}}");
        let admin =
            http("admin: {rule: Host(`a`) && Path(`/in`), entryPoints: [web], middlewares: [pw]");
        check(&admin, &http("site: {rule: Host(`a`)"), true);
        check(&admin, &http("site: {rule: PathPrefix(`/`), middlewares: [waf]"), true);
        check(&admin, &http("site: {rule: Host(`a`), middlewares: [pw]"), false);
        check(&admin, &http("site: {rule: Host(`b`)"), false);
        check(&admin, &http("site: {rule: Host(`a`), priority: 99"), false);
        check(&admin, &http("site: {rule: Host(`a`), entryPoints: [lan]"), false);
        check(&admin, &http("admin: {rule: Host(`a`)"), false);
        check(&admin, &admin.replace("admin", "renamed").replace("pw", "login"), false);
    }

    #[test]
    fn missing_protected_child_router_restricts_only_routers_matching_its_host() {
        let http = |routers: &[&str]| format!("http: {{routers: {{{}}}}}", routers.join(", "));
        let site = "site: {rule: Host(`a`)}";
        let admin = "admin: {rule: Path(`/in`), parentRefs: [site], middlewares: [pw], service: s}";
        let rest = "rest: {rule: PathPrefix(`/`), priority: 1, parentRefs: [site], service: s}";
        let wide = "wide: {rule: PathPrefix(`/`), priority: 1, service: s}";
        let cluster = http(&[site, admin]);
        let renamed = |all: &[&str]| http(all).replace("site", "new").replace("admin", "login");
        check(&cluster, &http(&[site, rest]), true);
        check(&cluster, &http(&[wide]), true);
        check(&cluster, &http(&[site, wide]), true);
        check(&cluster, &http(&[admin, wide]), true);
        check(&cluster, &http(&["site: {rule: Host(`a`), service: s}"]), true);
        check(&cluster, &renamed(&[site, rest]), true);
        check(&cluster, &renamed(&[site, rest]).replace("`a`", "`b`"), false);
        let cycle = "site: {rule: Host(`a`), parentRefs: [admin]}";
        check(&http(&[cycle, admin]), &http(&[wide]), false);
        check(&http(&[site]), &renamed(&[site, admin, rest]), false);
    }

    #[test]
    fn unprotected_path_router_is_restricted_if_site_auth_router_is_missing() {
        let http = |router: &str| {
            format!("http: {{routers: {{a: {{rule: Host(`a`)}}, {router}, service: s}}}}}}")
        };
        let rule = "Path(`/in`) || PathPrefix(`/in/`)";
        let rest = http(
            "a-other-paths: {description: Rest, rule: PathPrefix(`/`), parentRefs: [a], middlewares: [pw]",
        );
        let path = format!("a-path-in: {{rule: {rule}, parentRefs: [a]");
        check(&rest, &http(&path), true);
        check(&rest, &http(&format!("{path}, middlewares: [pw]")), false);
        check(&rest.replace("description: Rest, ", ""), &http(&path), false);

        let site = http("b: {description: Monitored site, rule: Host(`b`), middlewares: [pw]");
        check(&site, &http(&format!("b-path-in: {{rule: Host(`b`) && ({rule})")), true);
        check(&site, &http(&format!("public: {{rule: Host(`b`) && ({rule})")), false);
    }

    #[test]
    fn tcp_router_is_restricted_if_overlapping_protected_router_or_mtls_is_missing() {
        let tcp = |router: &str| format!("tcp: {{routers: {{{router}, service: s, tls: {{}}}}}}}}");
        let database = tcp("database: {rule: HostSNI(`a`), middlewares: [office]");
        check(&database, &tcp("rest: {rule: HostSNI(`*`)"), true);
        check(&database, &tcp("rest: {rule: HostSNI(`b`)"), false);
        let mtls =
            "tls: {options: {default: {clientAuth: {clientAuthType: RequireAnyClientCert}}}}";
        check(mtls, &database, true);
        check(mtls, "tls: {options: {default: {sniStrict: true}}}", false);
    }
}
