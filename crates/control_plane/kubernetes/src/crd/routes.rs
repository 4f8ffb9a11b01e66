//! Translation of IngressRoute resources.

use config::dynamic::{
    Router, RouterObservability, RouterRespondingTimeouts, RouterTls, Service, TlsDomain,
    WeightedRoundRobin,
};
use config::located_tree::ConfigTreeNode;
use config::{Diagnostic, SourceLocation};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::services::ServiceNaming;
use super::spec_to_nodes;
use super::translation::CrdTranslation;
use crate::closed_hint::with_closed_hint;
use crate::ingress::ignored_guards::may_be_guard;
use crate::names::normalize_name;
use crate::object_store::{Kind, Object, object_id};
use crate::translator::route_claim;

/// The IngressRoute fields that apply to all its routes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct IngressRouteSpec {
    entry_points: Vec<String>,
    tls: Option<Tls>,
    /// Decoded separately. Declared here so that misspelled keys get a suggestion.
    #[serde(rename = "ingressClassName")]
    _class: IgnoredAny,
    #[serde(rename = "routes")]
    _routes: IgnoredAny,
    #[serde(rename = "parentRefs")]
    _parents: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Tls {
    /// Already resolved to a configuration name.
    options: String,
    cert_resolver: String,
    domains: Vec<TlsDomain>,
    #[serde(rename = "secretName")]
    _secret: IgnoredAny,
    // Traefik: it has no effect.
    #[serde(rename = "store")]
    _store: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Route {
    kind: String,
    r#match: String,
    priority: i64,
    syntax: String,
    /// Already resolved to configuration names.
    middlewares: Vec<String>,
    observability: Option<RouterObservability>,
    responding_timeouts: Option<RouterRespondingTimeouts>,
    #[serde(rename = "services")]
    _services: IgnoredAny,
}

impl CrdTranslation<'_> {
    pub(super) fn translate_ingress_route(&mut self) -> Result<(), Diagnostic> {
        let mut spec = spec_to_nodes::spec_tree(self.object);
        let routes = spec_to_nodes::list_items(spec_to_nodes::take_field(&mut spec, "routes"));
        let parents = spec_to_nodes::list_items(spec_to_nodes::take_field(&mut spec, "parentRefs"));
        let (parent_refs, parent_error) = self.resolve_parents(&parents);
        let claim = Some(route_claim(self.object, None));
        let frame = self.decode_common_spec::<IngressRouteSpec>(&mut spec);
        let frame = match frame.and_then(|frame| parent_error.map_or(Ok(frame), Err)) {
            Ok(frame) => frame,
            // Without any of its parents, the requests that a child would match are unknown.
            Err(refusal) if !parents.is_empty() && parent_refs.is_empty() => return Err(refusal),
            Err(refusal) => {
                let listed = spec_to_nodes::text_items(&spec, "entryPoints");
                let Some(entry_points) = self.output.permitted_entry_points(self.object, listed)
                else {
                    return Err(refusal);
                };
                let common = Router {
                    entry_points,
                    claim,
                    parent_refs,
                    tls: spec.child("tls").map(|_| RouterTls::default()),
                    ..Router::default()
                };
                for (index, route) in routes.iter().enumerate() {
                    self.fail_closed(index, route, common.clone());
                }
                return Err(with_closed_hint(refusal));
            }
        };
        let tls = frame.tls.map(|tls| RouterTls {
            options: tls.options,
            cert_resolver: tls.cert_resolver,
            domains: tls.domains,
            listener: None,
        });
        let permitted = self.output.permitted_entry_points(self.object, frame.entry_points);
        let Some(entry_points) = permitted else { return Ok(()) };
        let common = Router { entry_points, parent_refs, tls, claim, ..Router::default() };
        for (index, route) in routes.into_iter().enumerate() {
            if let Err(refusal) = self.translate_route(index, route, common.clone()) {
                self.report(refusal);
            }
        }
        Ok(())
    }

    /// Decodes the spec fields other than the routes.
    pub(super) fn decode_common_spec<T: DeserializeOwned>(
        &mut self,
        spec: &mut ConfigTreeNode,
    ) -> Result<T, Diagnostic> {
        if let Some(tls) = spec.child_mut("tls") {
            self.resolve_references(tls, "options", Kind::TlsOption, &self.object.namespace)?;
        }
        self.decode(spec)
    }

    fn translate_route(
        &mut self,
        index: usize,
        mut node: ConfigTreeNode,
        common: Router,
    ) -> Result<(), Diagnostic> {
        let (object, place) = (self.object, node.location.clone());
        let services = spec_to_nodes::list_items(spec_to_nodes::take_field(&mut node, "services"));
        let mut route = match self.decode_route(&mut node) {
            Ok(route) => route,
            Err(refusal) => {
                self.fail_closed(index, &node, common);
                return Err(with_closed_hint(refusal));
            }
        };
        if route.r#match.is_empty() {
            let hint = "add a rule, such as match: Host(`example.org`)";
            return Err(self.diagnostic_at(&place, "a route needs a match").with_hint(hint));
        }
        let name = self.naming.router_name(object, index, &route.r#match);
        self.failed_references.clear();
        let service = match self.add_route_services(services, (&name, index), &place) {
            Ok(service) => service,
            Err(refusal) => {
                let Some(middlewares) = self.take_absent_services() else {
                    self.fail_closed(index, &node, common);
                    return Err(with_closed_hint(refusal));
                };
                // The router refers to a service that does not exist, so a fallback may serve for it.
                self.report(refusal);
                route.middlewares.extend(middlewares);
                self.naming.single_service_name(&name)
            }
        };
        let router = Router {
            rule: route.r#match,
            priority: route.priority,
            rule_syntax: route.syntax,
            middlewares: route.middlewares,
            observability: route.observability,
            responding_timeouts: route.responding_timeouts,
            service,
            ..common
        };
        self.output.add_router(name, router, &place);
        Ok(())
    }

    /// Adds the services of a route, and returns the service name for its router.
    fn add_route_services(
        &mut self,
        mut services: Vec<ConfigTreeNode>,
        (router, index): (&str, usize),
        place: &SourceLocation,
    ) -> Result<String, Diagnostic> {
        match services.len() {
            // Its requests are passed to its child routes.
            0 => Ok(String::new()),
            1 => {
                let called = ServiceNaming::So(self.naming.single_service_name(router));
                let found = self.resolve_service(services.remove(0), &called)?;
                Ok(self.add_service(found))
            }
            _ => {
                let Object { namespace, name, .. } = self.object;
                let services =
                    self.resolve_members(services, &format!("{namespace}_{name}_{index}_wrr"))?;
                let weighted = WeightedRoundRobin { services, ..WeightedRoundRobin::default() };
                let service = Service { weighted: Some(weighted), ..Service::default() };
                let group = self.naming.weighted_service_name(router);
                self.output.add_service(group.clone(), service, place);
                Ok(group)
            }
        }
    }

    fn decode_route(&mut self, node: &mut ConfigTreeNode) -> Result<Route, Diagnostic> {
        self.resolve_references(node, "middlewares", Kind::Middleware, &self.object.namespace)?;
        let route: Route = self.decode(node)?;
        if !["", "Rule"].contains(&route.kind.as_str()) {
            let problem = format!("unknown route kind {:?}", route.kind);
            return Err(self.diagnostic_at(&node.location, problem).with_hint("use kind: Rule"));
        }
        Ok(route)
    }

    /// Closes an invalid route. Otherwise a wider route would take its requests.
    fn fail_closed(&mut self, index: usize, route: &ConfigTreeNode, common: Router) {
        let rule = spec_to_nodes::field_text(route, "match");
        if rule.is_empty() {
            return;
        }
        let name = format!("{}-not-served", self.naming.router_name(self.object, index, rule));
        let router = Router {
            rule: rule.to_owned(),
            priority: spec_to_nodes::intended_priority(route),
            rule_syntax: spec_to_nodes::field_text(route, "syntax").to_owned(),
            ..common
        };
        self.output.add_closed_router(name.clone(), router, &route.location);
        if self.may_list_guard(&self.object.spec["routes"][index]) {
            self.output.mark_lost_guards(&name);
        }
    }

    /// Returns `true` if an invalid route lists a guard or a missing middleware, under any spelling.
    fn may_list_guard(&self, route: &serde_json::Value) -> bool {
        let keys = route.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
        let Some(key) = config::suggest::nearest("middlewares", keys) else { return false };
        let is_guard = |reference: &serde_json::Value| {
            let namespace =
                self.namespace_or_default(reference["namespace"].as_str().unwrap_or_default());
            let name = reference["name"].as_str().unwrap_or_default();
            let name = normalize_name(&format!("{namespace}-{name}"));
            may_be_guard(self.view, &format!("{name}@kubernetescrd"))
        };
        route[key].as_array().is_none_or(|references| references.iter().any(is_guard))
    }

    /// Returns the routers of the valid parents, and an error if there are others or none.
    fn resolve_parents(&mut self, parents: &[ConfigTreeNode]) -> (Vec<String>, Option<Diagnostic>) {
        let (mut routers, mut error) = (Vec::new(), None);
        for parent in parents {
            match self.parent_router_names(parent) {
                Ok(names) => routers.extend(names),
                Err(refusal) => error = error.or(Some(refusal)),
            }
        }
        // Without a parent it would become a top-level route and lose the parent's protection.
        let barren = parents.first().filter(|_| routers.is_empty());
        let barren =
            barren.map(|it| self.diagnostic_at(&it.location, "its parents have no routes"));
        (routers, error.or(barren))
    }

    /// Returns the names of all routers of a parent IngressRoute.
    fn parent_router_names(&mut self, node: &ConfigTreeNode) -> Result<Vec<String>, Diagnostic> {
        let (name, namespace) =
            (spec_to_nodes::field_text(node, "name"), spec_to_nodes::field_text(node, "namespace"));
        let own = &self.object.namespace;
        let namespace = if namespace.is_empty() { own } else { namespace };
        self.check_cross_namespace(node, Kind::IngressRoute, (namespace, name))?;
        let Some(parent) = self.view.get(Kind::IngressRoute, namespace, name) else {
            let problem = format!("IngressRoute {} not found", object_id(namespace, name));
            return Err(self.diagnostic_at(&node.location, problem));
        };
        let routes = parent.spec.get("routes").and_then(serde_json::Value::as_array);
        let rules = routes.into_iter().flatten().map(|route| route.get("match")?.as_str());
        let routers = rules.enumerate().filter_map(|(index, rule)| {
            rule.map(|rule| self.naming.router_name(parent, index, rule))
        });
        Ok(routers.collect())
    }
}
