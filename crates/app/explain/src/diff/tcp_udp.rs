//! Compares TCP and UDP routers. They forward opaque data, so comparing their settings is
//! sufficient.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::rc::Rc;

use proxy::{EntryPointSettings, ListenerProtocol};
use routing::compile::ObjectStatus;
use routing::qualify;
use rule_language::{ConnectionRule, RuleSyntax};
use serde_json::{Value, json};

use super::effective_settings::to_json;
use super::entry_points::EntryPointPair;
use super::interner::{InternedSettings, SettingsInterner};
use super::settings_diff::describe_changed_settings;
use super::{ChangeKind, DiffInput, RoutingChange, route_format};
use crate::{ExplainRequest, ExplainableConfig, Explanation, layer4};

/// Returns a change for each changed router of an entry point.
pub(super) fn compare(
    (old, new): (&DiffInput<'_>, &DiffInput<'_>),
    entry_points: EntryPointPair<'_>,
    interner: &SettingsInterner,
) -> Vec<RoutingChange> {
    let (before, now) = (
        resolve_routers(old, entry_points.0, interner),
        resolve_routers(new, entry_points.1, interner),
    );
    let (was, is) = (unmatched_routers(&before, &now), unmatched_routers(&now, &before));
    let (old_names, new_names) =
        (index_by_name(was.iter().copied()), index_by_name(is.iter().copied()));
    let configs = (old.explainable, new.explainable);
    let mut changes = Vec::new();
    for one in was {
        let (kind, cause) = match new_names.get(&*one.0) {
            Some(other) if has_same_rule(one, other) => {
                (ChangeKind::OtherSettings, describe_changed_settings("router", one, other))
            }
            Some(other) => {
                (ChangeKind::NoLongerServed, describe_changed_settings("router", one, other))
            }
            None => (ChangeKind::NoLongerServed, Some(format!("router {:?} was removed", one.0))),
        };
        changes.push(build_change(configs, entry_points, &one.1, kind, cause));
    }
    for one in is {
        let cause = match old_names.get(&*one.0) {
            Some(other) if has_same_rule(one, other) => continue,
            Some(other) => describe_changed_settings("router", other, one),
            None => Some(format!("router {:?} was added", one.0)),
        };
        changes.push(build_change(configs, entry_points, &one.1, ChangeKind::NowServed, cause));
    }
    // Names matter where they break a tie between routers.
    let (first_before, first_now) = (
        first_router_per_rule(old, entry_points.0, &before),
        first_router_per_rule(new, entry_points.1, &now),
    );
    for (rule, one) in first_before {
        let Some(other) = first_now.get(&rule).filter(|other| other.1 != one.1) else { continue };
        if old_names.contains_key(&*one.0) || new_names.contains_key(&*other.0) {
            // The change to the router itself is already listed.
            continue;
        }
        let cause = match one.0 == other.0 {
            true => describe_changed_settings("router", one, other),
            false => Some(format!("router {:?} now takes precedence over {:?}", other.0, one.0)),
        };
        changes.push(build_change(configs, entry_points, &one.1, ChangeKind::OtherService, cause));
    }
    changes
}

/// Returns the routers that have no counterpart with the same settings. Names are ignored.
fn unmatched_routers<'a>(
    routers: &'a [NamedRouter],
    others: &[NamedRouter],
) -> Vec<&'a NamedRouter> {
    let mut counterparts: HashMap<&Value, usize> = HashMap::new();
    for (_, settings) in others {
        *counterparts.entry(settings).or_default() += 1;
    }
    let is_alone = |(_, settings): &&NamedRouter| match counterparts.get_mut(settings) {
        Some(count) if *count > 0 => {
            *count -= 1;
            false
        }
        _ => true,
    };
    routers.iter().filter(is_alone).collect()
}

fn index_by_name<'a>(
    routers: impl Iterator<Item = &'a NamedRouter>,
) -> HashMap<&'a str, &'a NamedRouter> {
    routers.map(|routed| (&*routed.0, routed)).collect()
}

/// Returns the first router evaluated for each rule and priority, with and without TLS.
fn first_router_per_rule<'a>(
    side: &DiffInput<'_>,
    entry_settings: &EntryPointSettings,
    routers: &'a [NamedRouter],
) -> BTreeMap<(bool, i64, &'a str), &'a NamedRouter> {
    let snapshot = &side.explainable.snapshot;
    let names = index_by_name(routers.iter());
    let mut first = BTreeMap::new();
    if entry_settings.listener_id().transport == ListenerProtocol::Udp {
        // One router receives all datagrams.
        let taker =
            snapshot.udp_routes.get(&entry_settings.name).and_then(|route| names.get(&*route.name));
        first.extend(taker.map(|routed| ((false, 0, ""), *routed)));
        return first;
    }
    let Some(routes) = snapshot.entry_points.get(&entry_settings.name) else { return first };
    for is_secure in [false, true] {
        for candidate in routes.tcp.routers(is_secure) {
            let Some(routed) = names.get(&**candidate.name) else { continue };
            let rule = routed.1["rule"].as_str().unwrap_or_default();
            first.entry((is_secure, candidate.priority, rule)).or_insert(*routed);
        }
    }
    first
}

/// A router's name and all settings that affect its connections.
type NamedRouter = (String, Value);

/// Returns `true` if one example connection covers both routers.
fn has_same_rule(one: &NamedRouter, other: &NamedRouter) -> bool {
    one.1["rule"] == other.1["rule"]
}

/// Describes a change with an example connection, derived from the router's rule where possible.
fn build_change(
    configs: (&ExplainableConfig, &ExplainableConfig),
    entry_points: EntryPointPair<'_>,
    settings: &Value,
    kind: ChangeKind,
    cause: Option<String>,
) -> RoutingChange {
    let text = |key: &str| settings[key].as_str().unwrap_or_default();
    let rule = ConnectionRule::parse(text("rule"), RuleSyntax::from_name(text("ruleSyntax")));
    let names = rule.map(|rule| rule.certificate_names()).unwrap_or_default();
    let name = names.into_iter().find(|name| name.parse::<IpAddr>().is_err());
    let name = name.map_or_else(|| "localhost".to_owned(), |name| name.replacen('*', "any", 1));
    let scheme = match entry_points.1.listener_id().transport {
        ListenerProtocol::Udp => "udp",
        ListenerProtocol::Tcp if settings["tls"].is_object() => "tls",
        ListenerProtocol::Tcp => "tcp",
    };
    let question = |entry_settings: &EntryPointSettings| ExplainRequest {
        url: format!("{scheme}://{name}:{}", entry_settings.address.port()),
        entry_point: Some(entry_settings.name.to_string()),
        ..ExplainRequest::default()
    };
    let follow = |site, entry_settings| {
        layer4::explain(site, &question(entry_settings)).and_then(Result::ok)
    };
    let (old, new) = (follow(configs.0, entry_points.0), follow(configs.1, entry_points.1));
    let is_taken = |explanation: &Option<Explanation>| {
        explanation.iter().flat_map(|it| &it.routers).any(|router| router.matches)
    };
    let kind = match (is_taken(&old), is_taken(&new)) {
        (true, true) if kind != ChangeKind::OtherSettings => ChangeKind::OtherService,
        (true, false) => ChangeKind::NoLongerServed,
        (false, true) => ChangeKind::NowServed,
        _ => kind,
    };
    let way = |explanation: Option<Explanation>| match explanation {
        Some(it) if it.answer.is_some() || it.routers.iter().any(|router| router.matches) => {
            format!("{}{}", route_format::format_route(&it), route_format::format_servers(&it))
        }
        _ => "no TCP router matches: the connection goes to the HTTP routers".to_owned(),
    };
    RoutingChange::new(kind, Vec::from_iter(cause), question(entry_points.1), way(old), way(new))
}

/// Returns the active routers of an entry point, with references replaced by the settings they
/// refer to.
fn resolve_routers(
    input: &DiffInput<'_>,
    entry_settings: &EntryPointSettings,
    interner: &SettingsInterner,
) -> Vec<NamedRouter> {
    let runtime = &input.explainable.runtime;
    let settings = SettingsResolver {
        input,
        transport: entry_settings.listener_id().transport,
        interner,
        service_cache: RefCell::default(),
    };
    let is_here = |status, using: &[_]| {
        status != ObjectStatus::Disabled && using.contains(&entry_settings.name)
    };
    match settings.transport {
        ListenerProtocol::Tcp => {
            let routers = runtime.tcp_routers.iter();
            let here = routers.filter(|(_, info)| is_here(info.status, &info.entry_points));
            here.map(|(name, info)| {
                (name.clone(), settings.resolve_router(name, to_json(&info.settings)))
            })
            .collect()
        }
        ListenerProtocol::Udp => {
            let routers = runtime.udp_routers.iter();
            let here = routers.filter(|(_, info)| is_here(info.status, &info.entry_points));
            here.map(|(name, info)| {
                (name.clone(), settings.resolve_router(name, to_json(&info.settings)))
            })
            .collect()
        }
    }
}

struct SettingsResolver<'a> {
    input: &'a DiffInput<'a>,
    transport: ListenerProtocol,
    interner: &'a SettingsInterner,
    service_cache: RefCell<HashMap<String, Rc<InternedSettings>>>,
}

impl SettingsResolver<'_> {
    fn resolve_router(&self, name: &str, mut value: Value) -> Value {
        let configuration = self.input.configuration;
        if let Some(router) = value.as_object_mut() {
            router.remove("entryPoints");
            router.remove("description");
        }
        for middleware in
            value.get_mut("middlewares").and_then(Value::as_array_mut).into_iter().flatten()
        {
            let found = middleware.as_str().map(|it| qualify(it, name).into_owned());
            let found =
                found.and_then(|it| self.input.explainable.runtime.tcp_middlewares.get(&it));
            *middleware = found.map(|info| to_json(&info.settings)).unwrap_or_default();
        }
        let terminates_tls = value["tls"].is_object() && value["tls"]["passthrough"] != true;
        if terminates_tls {
            let options = match value["tls"]["options"].as_str().unwrap_or_default() {
                "" | "default" => "default".to_owned(),
                named => qualify(named, name).into_owned(),
            };
            let found = configuration.tls.options.get(options.as_str());
            value["tls"]["options"] = to_json(&found.cloned().unwrap_or_default());
        }
        value["service"] = self.resolve_service(&value["service"], name, DEPTH_MAX).value.clone();
        value
    }

    /// Returns the settings of the service that `child` refers to.
    fn resolve_service(&self, child: &Value, owner: &str, depth: usize) -> Rc<InternedSettings> {
        let name = qualify(child.as_str().unwrap_or_default(), owner);
        if let Some(known) = self.service_cache.borrow().get(&*name) {
            return Rc::clone(known);
        }
        let runtime = &self.input.explainable.runtime;
        let found = match self.transport {
            ListenerProtocol::Tcp => {
                runtime.tcp_services.get(&*name).map(|info| to_json(&info.settings))
            }
            ListenerProtocol::Udp => {
                runtime.udp_services.get(&*name).map(|info| to_json(&info.settings))
            }
        };
        let Some(mut value) = found.filter(|_| depth > 0) else {
            return self.interner.intern(json!(name)).into();
        };
        if let Some(service) = value.as_object_mut() {
            service.remove("description");
        }
        let weighted = value.pointer_mut("/weighted/services").and_then(Value::as_array_mut);
        for child in weighted.into_iter().flatten() {
            child["name"] = self.resolve_service(&child["name"], &name, depth - 1).id.into();
        }
        for place in ["/failover/service", "/failover/fallback"] {
            if let Some(child) = value.pointer_mut(place) {
                *child = self.resolve_service(child, &name, depth - 1).value_or_id();
            }
        }
        if self.transport == ListenerProtocol::Tcp
            && let Some(balancer) = value.get_mut("loadBalancer")
        {
            let transports = &self.input.configuration.tcp.servers_transports;
            let transport = match balancer["serversTransport"].as_str().unwrap_or_default() {
                "" | "default@internal" => to_json(self.input.default_tcp_transport),
                named => transports.get(&*qualify(named, &name)).map(to_json).unwrap_or_default(),
            };
            balancer["serversTransport"] = transport;
        }
        let interned = Rc::new(self.interner.intern(value));
        self.service_cache.borrow_mut().insert(name.into_owned(), Rc::clone(&interned));
        interned
    }
}

/// Maximum nesting depth of services. A cycle is a configuration error.
const DEPTH_MAX: usize = 66;
