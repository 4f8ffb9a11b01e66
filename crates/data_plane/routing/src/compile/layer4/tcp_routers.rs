//! Builds TCP routers: parses rules and resolves middlewares and services.

use std::collections::HashMap;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{TcpRouter, TlsOptions};
use config::protection::ProtectionModel;
use rule_language::SyntaxTree;

use super::services::Layer4ServiceBuilder;
use super::tcp_middlewares::TcpMiddlewareBuilder;
use super::{assign_entry_points, service_reference_error};
use crate::compile::CompileInput;
use crate::compile::absent_services::AbsentService;
use crate::compile::error::CompileError;
use crate::compile::route_settings::provider_precedence;
use crate::compile::router_tree::invalid_router;
use crate::compile::routers::{
    USER_PRIORITY_MAX, invalid_config_error, priority_error, resolve_rule_syntax,
};
use crate::compile::runtime_status::{Layer4ObjectInfo, ObjectStatus, RuntimeStatus};
use crate::compile::tls_options::{self, CompiledTls};
use crate::layer4::{AlpnFallback, TcpRoute, TcpRouterEntry, TcpTlsMode, TlsTermination};
use crate::qualify;
use crate::rule::{ConnectionRule, RuleSyntax, TcpConnectionView, TcpRuleError, UNNAMED_HOST};

/// Builds the routers of all entry points.
pub(super) fn build(
    input: &CompileInput<'_>,
    tls: &CompiledTls,
    services: &mut Layer4ServiceBuilder<'_, '_>,
    middlewares: &mut TcpMiddlewareBuilder<'_>,
    runtime: &mut RuntimeStatus,
) -> HashMap<Arc<str>, Vec<TcpRouterEntry>> {
    let configured: Vec<&Arc<str>> = input.entry_points.iter().map(|entry| &entry.name).collect();
    let mut entries: HashMap<Arc<str>, Vec<TcpRouterEntry>> = HashMap::new();
    for (router_name, info) in runtime.tcp_routers.iter_mut() {
        let requested = info.settings.entry_points.clone();
        if !assign_entry_points(info, &requested, &configured) {
            continue;
        }
        if info.settings.priority == 0 {
            info.settings.priority = default_priority(&info.settings.rule);
        }
        let mut builder = Builder { input, tls, services, middlewares, router_name };
        // Entry points cannot share a parsed rule, but there are few of them.
        for entry_point in info.entry_points.clone() {
            let built = builder.build_entry(info, &entry_point);
            match built {
                Ok(entry) if info.status != ObjectStatus::Disabled || entry.route.is_none() => {
                    entries.entry(entry_point).or_default().push(entry);
                }
                failed => {
                    if let Err(error) = failed {
                        info.disable(error);
                    }
                    let closed = builder.build_closed_entry(&info.settings);
                    entries.entry(entry_point).or_default().extend(closed);
                }
            }
        }
    }
    entries.values_mut().for_each(|entries| settle_closed_entries(input, entries, runtime));
    entries
}

/// Drops the closed routers that may step aside for all later ones, and records what the others hide.
fn settle_closed_entries(
    input: &CompileInput<'_>,
    entries: &mut Vec<TcpRouterEntry>,
    runtime: &mut RuntimeStatus,
) {
    entries.sort_by(TcpRouterEntry::compare_order);
    let mut dropped = Vec::new();
    for (position, closed) in entries.iter().enumerate().filter(|(_, it)| it.route.is_none()) {
        let name = &closed.tie_breaker.1;
        let Some(info) = runtime.tcp_routers.get_mut(&**name) else { continue };
        let later = entries[position + 1..].iter();
        let mut later = later.filter(|other| other.route.is_some() && may_overlap(closed, other));
        let absence = AbsentService::new(input, name, (&info.settings).into(), &info.errors);
        if absence.is_some_and(|absence| steps_aside(input, &absence, closed, later.clone())) {
            dropped.push(Arc::clone(name));
        } else {
            info.fails_closed = true;
            let hidden = || later.next().map(|other| Arc::clone(&other.tie_breaker.1));
            info.hidden_router = info.hidden_router.take().or_else(hidden);
        }
    }
    entries.retain(|entry| !dropped.contains(&entry.tie_breaker.1));
}

fn steps_aside<'a>(
    input: &CompileInput<'_>,
    absence: &AbsentService,
    closed: &TcpRouterEntry,
    later: impl Iterator<Item = &'a TcpRouterEntry>,
) -> bool {
    if absence.accepts_any_fallback() {
        return true;
    }
    for other in later {
        let name = &other.tie_breaker.1;
        let guards = || input.protection_model().protection(ConfigObjectKind::TcpRouter, name);
        if !absence.accepts_fallback(!matches_server_name(&other.rule, UNNAMED_HOST), guards) {
            return false;
        }
        if other.rule.is_catch_all() || other.rule.text() == closed.rule.text() {
            return true;
        }
    }
    // The remaining connections would reach the HTTP routers, which have none of its guards.
    false
}

/// Returns `false` if the two routers name different hostnames, or only one of them is for TLS.
fn may_overlap(one: &TcpRouterEntry, other: &TcpRouterEntry) -> bool {
    let names_hostnames = |rule: &ConnectionRule| {
        let has_only_exact_names = rule.server_names().iter().all(|name| !name.contains('*'));
        has_only_exact_names
            && !rule.server_names().is_empty()
            && !matches_server_name(rule, UNNAMED_HOST)
    };
    let [own_names, other_names] = [one, other].map(|entry| entry.rule.server_names());
    let are_apart = names_hostnames(&one.rule)
        && names_hostnames(&other.rule)
        && own_names.iter().all(|name| !other_names.contains(name));
    one.is_tls == other.is_tls && !are_apart
}

fn matches_server_name(rule: &ConnectionRule, server_name: &str) -> bool {
    let client = std::net::Ipv4Addr::UNSPECIFIED.into();
    let connection = TcpConnectionView { client, server_name, alpn_protocols: Vec::new() };
    rule.depends_on_address(&connection) || rule.matches(&connection)
}

struct Builder<'b, 's, 'i, 'g> {
    input: &'b CompileInput<'b>,
    tls: &'b CompiledTls,
    services: &'b mut Layer4ServiceBuilder<'s, 'i>,
    middlewares: &'b mut TcpMiddlewareBuilder<'g>,
    router_name: &'b str,
}

impl Builder<'_, '_, '_, '_> {
    /// Builds a router for one entry point. Returns the last error, and records the others.
    fn build_entry(
        &mut self,
        info: &mut Layer4ObjectInfo<TcpRouter>,
        entry_point: &str,
    ) -> Result<TcpRouterEntry, CompileError> {
        let name = self.router_name;
        let mut fails_closed = info.settings.is_unreadable;
        if fails_closed {
            info.disable(invalid_config_error());
        } else if info.settings.service.is_empty() {
            return Err(invalid_router("the service is missing on the router").at_field("service"));
        }
        if info.settings.rule.is_empty() {
            return Err(invalid_router("router has no rule"));
        }
        if let Some(failure) = priority_error(info.settings.priority) {
            return Err(failure);
        }
        let router = info.settings.clone();
        let syntax = resolve_rule_syntax(&router.rule_syntax, self.input);
        if syntax == RuleSyntax::V2 {
            // Certificate orders parse the rule again, and do not know the default syntax.
            "v2".clone_into(&mut info.settings.rule_syntax);
        }
        let rule_error = |message| CompileError::invalid_rule(message, &router.rule, syntax);
        let rule = ConnectionRule::parse(&router.rule, syntax);
        let names = match &rule {
            Ok(rule) => rule.server_names(),
            Err(TcpRuleError::Argument { server_names: names, .. }) => names,
            Err(TcpRuleError::Expression(reason)) => {
                let message = format!("invalid rule: {:?} , {reason}", router.rule);
                return Err(rule_error(message));
            }
        };
        if router.tls.is_none() && has_hostname(names) {
            let message = format!(
                "invalid rule: {:?} , has HostSNI matcher, but no TLS on router",
                router.rule
            );
            return Err(rule_error(message));
        }
        let terminated = router.tls.as_ref().filter(|tls| !tls.passthrough);
        let tls_mode = match (&router.tls, terminated) {
            (None, _) => TcpTlsMode::None,
            (Some(_), None) => TcpTlsMode::PassedThrough,
            (Some(_), Some(settings)) => {
                for name in names.iter().filter(|name| !name.is_ascii()) {
                    info.disable(rule_error(format!(
                        "invalid domain name value {name:?}, non-ASCII characters are not allowed"
                    )));
                }
                let options = tls_options::qualified_name(&settings.options, name);
                if let Some(failure) = self.tls.options_error(&options) {
                    info.disable(failure);
                    fails_closed = true;
                }
                TcpTlsMode::Ended(self.build_tls_termination(&options))
            }
        };
        let rule = rule.map_err(|failure| match failure {
            TcpRuleError::Argument { reason, .. } | TcpRuleError::Expression(reason) => {
                rule_error(format!("error while adding rule {}: {reason}", router.rule))
            }
        });
        let route = match self.build_route(info, entry_point, tls_mode) {
            _ if fails_closed => None,
            built => Some(built?),
        };
        Ok(TcpRouterEntry {
            rule: rule?,
            priority: router.priority,
            tie_breaker: (provider_precedence(self.input, name), name.into()),
            route,
            is_tls: router.tls.is_some(),
        })
    }

    /// Keeps the connections of a broken router from all others. Returns `None` if its rule is
    /// invalid. The control plane derives other routers from the text of such a rule.
    fn build_closed_entry(&self, router: &TcpRouter) -> Option<TcpRouterEntry> {
        let name = self.router_name;
        let syntax = resolve_rule_syntax(&router.rule_syntax, self.input);
        let rule = ConnectionRule::parse(&router.rule, syntax).ok()?;
        let can_match = router.tls.is_some() || !has_hostname(rule.server_names());
        can_match.then(|| TcpRouterEntry {
            rule,
            priority: router.priority.min(USER_PRIORITY_MAX),
            tie_breaker: (provider_precedence(self.input, name), name.into()),
            route: None,
            is_tls: router.tls.is_some(),
        })
    }

    fn build_route(
        &mut self,
        info: &mut Layer4ObjectInfo<TcpRouter>,
        entry_point: &str,
        tls_mode: TcpTlsMode,
    ) -> Result<Arc<TcpRoute>, CompileError> {
        let name = self.router_name;
        for middleware in &mut info.settings.middlewares {
            *middleware = qualify(middleware, name).into_owned();
        }
        let service = qualify(&info.settings.service, name);
        let built = self.services.get_or_build(&service);
        let built = built.map_err(|error| service_reference_error(error, &service))?;
        let middlewares =
            self.middlewares.build_for_router(entry_point, name, &info.settings.middlewares)?;
        Ok(Arc::new(TcpRoute {
            name: name.into(),
            middlewares,
            service: built,
            tls_mode,
            sampler: Arc::default(),
            load: Default::default(),
        }))
    }

    fn build_tls_termination(&self, options: &str) -> TlsTermination {
        let default = TlsOptions::default().alpn_protocols;
        let configured = self.input.configuration.tls.options.get(options);
        let protocols = configured.map_or(&default, |options| &options.alpn_protocols);
        let alpn_fallback = if *protocols == default {
            AlpnFallback::ConfirmSingle
        } else if protocols.iter().any(|protocol| protocol == "*") {
            AlpnFallback::Ignore
        } else {
            AlpnFallback::Reject
        };
        TlsTermination {
            settings: self.tls.catch_all_settings(options),
            alpn_protocols: protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect(),
            alpn_fallback,
        }
    }
}

fn has_hostname(server_names: &[String]) -> bool {
    server_names.first().is_some_and(|name| name != "*")
}

/// Returns the rule length, or -1 for a catch-all rule so that it comes last.
pub fn default_priority(rule: &str) -> i64 {
    if let Some(SyntaxTree::Matcher(matcher)) = SyntaxTree::parse(rule)
        && matcher.name == "hostsni"
        && matcher.arguments == [b"*"]
    {
        return -1;
    }
    i64::try_from(rule.len()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(rule: &str, expected: i64) {
        assert_eq!(default_priority(rule), expected, "{rule}");
    }

    #[test]
    fn default_priority_is_rule_length_except_for_catch_all() {
        check("HostSNI(`*`)", -1);
        check("HostSNI( \"*\" )", -1);
        check("HostSNI(`c.org`)", 16);
        check("HostSNI(`*`) && ClientIP(`::1`)", 31);
        check("HostSNI(`ümlaut.org`)", 22);
        check("", 0);
    }
}
