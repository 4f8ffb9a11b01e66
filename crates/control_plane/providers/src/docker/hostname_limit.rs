//! Checks the labels of a host with `hostnames`.
//!
//! Such a host is a provider of its own, so its names cannot collide with those of others. It may
//! write what a limited editor may, but no address and no reference to another provider. A
//! container is accepted or denied as a whole, because any part of it may protect the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use config::dynamic::{HttpConfiguration, Middleware, Router, RouterTls, Service};
use config::host_limit::{allowlist, pattern_covers_host};
use config::labels::Labels;
use config::{Diagnostic, SourceLocation};
use rule_language::{Rule, RuleSyntax};
use serde::Serialize;

use super::blocking_rule::blocking_rule;
use crate::label_routes::normalize_name;

/// The limit of a group of hosts.
#[derive(Clone, Copy)]
pub(super) struct HostnameLimit<'a> {
    pub(super) provider: &'a str,
    pub(super) hostnames: &'a BTreeSet<String>,
    pub(super) default_rule_syntax: &'a str,
}

impl HostnameLimit<'_> {
    /// Returns a container's objects if all are allowed. Otherwise it returns only diagnostics, and
    /// closed routers that keep the container's requests.
    pub(super) fn apply(
        &self,
        container: &str,
        labels: &BTreeMap<String, String>,
        mut decoded: DecodedConfig,
    ) -> DecodedConfig {
        let Err(reason) = self.confine(labels, &mut decoded) else { return decoded };
        let hostnames: Vec<&str> = self.hostnames.iter().map(String::as_str).collect();
        let diagnostic = Diagnostic::error("hostname-limit", format!("is not served: {reason}"))
            .with_object("container")
            .with_location(Some(SourceLocation::without_line(container)))
            .with_hint(format!("its host is limited to {}", hostnames.join(", ")));
        let mut denied = self.close_routers(container, &decoded);
        // An error without an object would keep the container's earlier objects active.
        for mut cause in decoded.diagnostics {
            cause.object.get_or_insert_with(|| "container".into());
            denied.diagnostics.push(cause);
        }
        denied.diagnostics.push(diagnostic);
        denied
    }

    /// Closes each router, so that its requests do not reach a router of another container.
    /// It gets a new name, which no allowed replica has.
    fn close_routers(&self, container: &str, decoded: &DecodedConfig) -> DecodedConfig {
        let location = SourceLocation::without_line(container);
        let suffix = format!("closed-{}", normalize_name(container));
        let valid_parts = decoded.rejected.iter().filter_map(|object| object.valid_part.as_deref());
        let configurations = valid_parts.chain([&decoded.configuration]);
        let mut blocked = DecodedConfig::default();
        for (name, router) in configurations.flat_map(|objects| &objects.http.routers) {
            let Some(rule) = blocking_rule(&router.rule, self.rule_syntax(router), self.hostnames)
            else {
                continue;
            };
            // Names break ties in priority. Among allowed names, `:` sorts like `@`.
            let name = format!("{}:{suffix}", name.replace('@', "-"));
            let replacement = Router {
                rule,
                rule_syntax: router.rule_syntax.clone(),
                priority: match router.priority {
                    0 => i64::try_from(router.rule.len()).unwrap_or_default(),
                    priority => priority,
                },
                entry_points: router.entry_points.clone(),
                tls: router.tls.is_some().then(RouterTls::default),
                ..Router::default()
            };
            blocked.record_location(ConfigObjectKind::Router, &name, &location);
            blocked.configuration.http.routers.insert(name.clone(), Arc::new(replacement));
            blocked.fail_closed(ConfigObjectKind::Router, &name);
        }
        blocked
    }

    fn rule_syntax<'r>(&'r self, router: &'r Router) -> &'r str {
        match router.rule_syntax.as_str() {
            "" => self.default_rule_syntax,
            own => own,
        }
    }

    fn confine(
        &self,
        labels: &BTreeMap<String, String>,
        decoded: &mut DecodedConfig,
    ) -> Result<(), String> {
        let pairs = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let names = Labels::new("", "traefik", pairs).object_label_names();
        if let Some(name) = names.into_iter().find(|name| !is_label_allowed(name)) {
            return Err(format!("the label {name:?} is not allowed"));
        }
        if !decoded.rejected.is_empty() || decoded.diagnostics.iter().any(Diagnostic::is_error) {
            return Err("it has an invalid object".to_owned());
        }
        let HttpConfiguration { routers, services, middlewares, .. } =
            &mut decoded.configuration.http;
        for (name, router) in routers.iter_mut() {
            self.confine_router(Arc::make_mut(router))
                .map_err(|reason| format!("router {name:?}: {reason}"))?;
        }
        for (name, service) in services.iter_mut() {
            self.confine_service(Arc::make_mut(service))
                .map_err(|reason| format!("service {name:?}: {reason}"))?;
        }
        for (name, middleware) in middlewares.iter_mut() {
            self.confine_middleware(Arc::make_mut(middleware))
                .map_err(|reason| format!("middleware {name:?}: {reason}"))?;
        }
        Ok(())
    }

    fn confine_router(&self, router: &mut Router) -> Result<(), String> {
        let syntax = RuleSyntax::from_name(self.rule_syntax(router));
        if !Rule::parse(&router.rule, syntax)?.is_limited_to(self.hostnames) {
            return Err(format!("the rule {:?} names or may match other hostnames", router.rule));
        }
        let domains = router.tls.iter().flat_map(|tls| &tls.domains);
        for name in domains.flat_map(|domain| domain.sans.iter().chain([&domain.main])) {
            if !self.hostnames.iter().any(|pattern| pattern_covers_host(pattern, name)) {
                return Err(format!("tls.domains has the hostname {name:?}"));
            }
        }
        self.confine_references(router.tls.iter_mut().map(|tls| &mut tls.options))?;
        self.confine_references(&mut router.middlewares)?;
        self.confine_references([&mut router.service])
    }

    fn confine_service(&self, service: &mut Service) -> Result<(), String> {
        check_values(&*service)?;
        if let Some(balancer) = &mut service.load_balancer
            && let Some(check) = &mut balancer.health_check
        {
            // A URL or a redirect would send the probe to any address.
            if check.path.contains("//") {
                return Err("healthCheck.path must be a path".to_owned());
            }
            check.follow_redirects = Some(false);
        }
        self.confine_references(&mut service.middlewares)
    }

    fn confine_middleware(&self, middleware: &mut Middleware) -> Result<(), String> {
        check_values(&*middleware)?;
        if let Some(option) = middleware.forbidden_option(middleware) {
            return Err(format!("{option} refers to a file or an environment variable"));
        }
        self.confine_references(middleware.errors.iter_mut().map(|errors| &mut errors.service))?;
        self.confine_references(middleware.chain_members_mut().unwrap_or_default())
    }

    /// Rejects references to other providers. `@docker` means the host's own objects, so that a
    /// Compose file works on any host.
    fn confine_references<'r>(
        &self,
        references: impl IntoIterator<Item = &'r mut String>,
    ) -> Result<(), String> {
        for reference in references {
            let Some((name, provider)) = reference.split_once('@') else { continue };
            if provider != "docker" && provider != self.provider {
                return Err(format!("{reference:?} belongs to another provider"));
            }
            let length = name.len();
            reference.truncate(length);
        }
        Ok(())
    }
}

fn check_values(object: &impl Serialize) -> Result<(), String> {
    let settings = serde_json::to_value(object).map_err(|error| error.to_string())?;
    allowlist::find_invalid_value(&settings).map_or(Ok(()), Err)
}

/// Checks a label's name, such as `http.routers.shop.tls.domains[0].main`.
fn is_label_allowed(label: &str) -> bool {
    let label = label.to_ascii_lowercase();
    let keys: Vec<&str> = label.split('.').collect();
    let ["http", section, name, path @ ..] = keys.as_slice() else { return false };
    let kind = match *section {
        "routers" => ConfigObjectKind::Router,
        "services" => ConfigObjectKind::Service,
        "middlewares" => ConfigObjectKind::Middleware,
        _ => return false,
    };
    if name.is_empty()
        || !name.chars().all(|letter| letter.is_alphanumeric() || "-_".contains(letter))
    {
        return false;
    }
    let mut path: Vec<&str> = path.iter().copied().map(without_index).collect();
    match path[..] {
        ["loadbalancer", "server", "port" | "scheme"] => return true,
        // These could reach the API, or the containers of other hosts.
        ["forwardauth", ..]
        | ["loadbalancer", "servers", ..]
        | ["loadbalancer", "server", "url" | "useclientport", ..]
        | ["loadbalancer", "server", "healthcheck", "address", ..]
        | ["loadbalancer", "healthcheck", "followredirects", ..] => return false,
        // Labels do not support these references, so nothing confines them.
        ["parentrefs" | "weighted" | "highestrandomweight" | "mirroring" | "failover", ..] => {
            return false;
        }
        ["loadbalancer", "server", ..] => path[1] = "servers",
        _ => {}
    }
    allowlist::is_option_allowed(kind, &path.join("."))
}

fn without_index(key: &str) -> &str {
    let indexed = key.strip_suffix(']').and_then(|key| key.split_once('['));
    indexed.filter(|(_, index)| index.parse::<usize>().is_ok()).map_or(key, |(name, _)| name)
}
