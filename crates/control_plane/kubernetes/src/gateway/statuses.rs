//! Builds the statuses of Gateway API objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::static_config::KubernetesGateway as Settings;
use serde_json::{Map, Value, json};

use super::CONTROLLER_NAME;
use super::attachment::RouteParent;
use super::backend_tls::{self, Ancestor};
use super::conditions::{Condition, conditions_to_json};
use super::listeners::Listener;
use super::managed_gateways::{ListenerRouteCounts, ResolvedGateway};
use super::route_problems::RouteProblems;
use super::spec::GROUP;
use crate::object_store::{ClusterView, Object};
use crate::published_addresses;
use crate::status::{DesiredStatus, ForeignGateways, StatusUpdate};

pub(super) fn class_status(class: &Object, settings: &Settings) -> StatusUpdate {
    // Use Traefik's reason, because both controllers may run at the same time.
    let accepted =
        class_rejection(class).unwrap_or_else(|| Condition::new_true("Accepted", "Handled"));
    let conditions = conditions_to_json(&[accepted], class.generation);
    let features: Vec<Value> =
        supported_features(settings).into_iter().map(|name| json!({"name": name})).collect();
    build_fields_update(class, [("conditions", conditions), ("supportedFeatures", features.into())])
}

/// Returns the condition that rejects a GatewayClass, if any.
pub(super) fn class_rejection(class: &Object) -> Option<Condition> {
    class.spec.get("parametersRef").filter(|it| !it.is_null())?;
    Some(Condition::new_false(
        "Accepted",
        "InvalidParameters",
        "spec.parametersRef is not supported",
    ))
}

pub(super) fn gateway_status(gateway: &ResolvedGateway) -> StatusUpdate {
    let ResolvedGateway { object, listeners, address_status, .. } = gateway;
    let (served, refused): (Vec<_>, Vec<_>) =
        listeners.iter().partition(|(listener, _)| listener.is_programmed());
    let accepted = |reason, message: &str| Condition {
        message: message.to_owned(),
        ..Condition::new_true("Accepted", reason)
    };
    let mut conditions = match (gateway.has_parameters, served.is_empty(), refused.is_empty()) {
        (true, ..) => {
            let message = "spec.infrastructure.parametersRef is not supported";
            vec![Condition::new_false("Accepted", "InvalidParameters", message)]
        }
        (_, true, false) => vec![
            Condition::new_false("Accepted", "ListenersNotValid", "no listener is valid"),
            Condition::new_false("Programmed", "Invalid", "no listener is valid"),
        ],
        (_, _, false) => vec![
            accepted("ListenersNotValid", "some listeners are not valid"),
            Condition::new_true("Programmed", "Programmed"),
        ],
        (_, _, true) => {
            vec![accepted("Accepted", ""), Condition::new_true("Programmed", "Programmed")]
        }
    };
    if let Some(fault) = &address_status.failure {
        for condition in conditions.iter_mut().filter(|condition| condition.status) {
            if condition.kind == fault.kind {
                *condition = fault.clone();
            } else if condition.kind == "Programmed" {
                *condition =
                    Condition::new_false("Programmed", "Invalid", "the Gateway is not accepted");
            }
        }
    }
    conditions.extend_from_slice(&gateway.extra_conditions);
    let mut status =
        parent_status(object, &conditions, listener_entries(listeners, object.generation));
    if let DesiredStatus::Fields(fields) = &mut status.desired {
        let addresses =
            address_status.addresses.as_ref().map(|addresses| Value::Array(addresses.clone()));
        fields.extend(addresses.map(|addresses| ("addresses".to_owned(), addresses)));
        // CRDs without ListenerSet support lack this field, and would prune it on every update.
        let count = gateway.listener_set_count;
        let sets = if count == 0 { Value::Null } else { count.into() };
        fields.insert("attachedListenerSets".to_owned(), sets);
    }
    status
}

/// Builds the status of a Gateway or ListenerSet.
pub(super) fn parent_status(
    object: &Object,
    conditions: &[Condition],
    listeners: Value,
) -> StatusUpdate {
    let conditions = conditions_to_json(conditions, object.generation);
    build_fields_update(object, [("conditions", conditions), ("listeners", listeners)])
}

/// Builds the `listeners` entries of a Gateway's or ListenerSet's status.
pub(super) fn listener_entries(listeners: &ListenerRouteCounts, generation: i64) -> Value {
    listeners
        .iter()
        .map(|(listener, count)| listener_status(listener, *count, generation))
        .collect()
}

fn listener_status(listener: &Listener, count: usize, generation: i64) -> Value {
    // Each condition type may appear only once.
    let mut types = BTreeSet::new();
    let conditions = listener.blocking_conditions.iter().chain(&listener.extra_conditions);
    let conditions: Vec<_> = conditions.filter(|it| types.insert(it.kind)).cloned().collect();
    let conditions = required_conditions(&conditions, listener.is_programmed());
    let kinds =
        listener.allowed_kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind.name()}));
    json!({
        "name": listener.name,
        "supportedKinds": kinds.collect::<Vec<Value>>(),
        "attachedRoutes": count,
        "conditions": conditions_to_json(&conditions, generation),
    })
}

/// Fills in the three conditions that the API requires for each listener. A client that waits for a
/// missing condition would wait forever.
fn required_conditions(problems: &[Condition], is_served: bool) -> Vec<Condition> {
    let mut conditions = problems.to_vec();
    let conflict = problems.iter().find(|it| it.kind == "Conflicted").map(|it| it.reason);
    for kind in ["Accepted", "ResolvedRefs", "Programmed"] {
        if conditions.iter().any(|it| it.kind == kind) {
            continue;
        }
        conditions.push(match (kind, conflict) {
            ("Accepted" | "Programmed", Some(reason)) => {
                Condition::new_false(kind, reason, "the listener conflicts with another")
            }
            ("Programmed", None) if !is_served => {
                Condition::new_false(kind, "Invalid", "the listener is not valid")
            }
            _ => Condition::new_true(kind, kind),
        });
    }
    conditions
}

pub(super) fn route_status(
    route: &Object,
    parents: &[RouteParent],
    problems: &RouteProblems,
    others: &Arc<BTreeSet<String>>,
) -> StatusUpdate {
    let entries = parents.iter().map(|parent| {
        json!({
            "parentRef": parent.reference,
            "controllerName": CONTROLLER_NAME,
            "conditions": conditions_to_json(&problems.conditions(&parent.accepted_condition), route.generation),
        })
    });
    build_entries_update(route, "parents", entries.collect(), others)
}

pub(super) fn policy_status(
    view: &ClusterView<'_>,
    policy: &Object,
    ancestors: &[Ancestor],
    others: &Arc<BTreeSet<String>>,
) -> StatusUpdate {
    let entries = backend_tls::ancestor_statuses(view, policy, ancestors);
    build_entries_update(policy, "ancestors", entries, others)
}

fn build_fields_update(
    object: &Object,
    fields: impl IntoIterator<Item = (&'static str, Value)>,
) -> StatusUpdate {
    let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value));
    let desired = DesiredStatus::Fields(fields.collect::<Map<String, Value>>());
    StatusUpdate { kind: object.kind, id: object.id.clone(), desired }
}

fn build_entries_update(
    object: &Object,
    list_field: &'static str,
    entries: Vec<Value>,
    others: &Arc<BTreeSet<String>>,
) -> StatusUpdate {
    let others =
        ForeignGateways { default_namespace: object.namespace.clone(), ids: Arc::clone(others) };
    let desired = DesiredStatus::Entries {
        list_field,
        controller: CONTROLLER_NAME,
        entries,
        foreign_gateways: others,
    };
    StatusUpdate { kind: object.kind, id: object.id.clone(), desired }
}

/// Returns Ferrovia's addresses in the format of a Gateway status, or `None` if they are unknown.
pub(super) fn shared_addresses(settings: &Settings, view: &ClusterView<'_>) -> Option<Vec<Value>> {
    let address = |kind: &str, value: &str| json!({"type": kind, "value": value});
    let (namespace, name) = match &settings.status_address {
        Some(written) if !written.ip.is_empty() => {
            return Some(vec![address("IPAddress", &written.ip)]);
        }
        Some(written) if !written.hostname.is_empty() => {
            return Some(vec![address("Hostname", &written.hostname)]);
        }
        Some(written) => {
            let service = written.service.as_ref()?;
            (service.namespace.clone(), service.name.clone())
        }
        None => return None,
    };
    service_addresses(view, &namespace, &name)
}

/// Returns a Service's addresses in the format of a Gateway status.
pub(super) fn service_addresses(
    view: &ClusterView<'_>,
    namespace: &str,
    name: &str,
) -> Option<Vec<Value>> {
    let address = |kind: &str, value: &str| json!({"type": kind, "value": value});
    let known = published_addresses::for_service(view, namespace, name)?;
    let text = |known: &Value, name: &str| {
        known.get(name).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned)
    };
    let known = known.iter().filter_map(|known| match text(known, "ip") {
        Some(ip) => Some(address("IPAddress", &ip)),
        None => text(known, "hostname").map(|hostname| address("Hostname", &hostname)),
    });
    Some(known.take(ADDRESSES_MAX).collect())
}

/// The API's limit for addresses in a Gateway status.
const ADDRESSES_MAX: usize = 16;

/// Returns the sorted `supportedFeatures` of the GatewayClass.
fn supported_features(settings: &Settings) -> Vec<&'static str> {
    let mut features = FEATURES.to_vec();
    if settings.experimental_channel || settings.service_per_gateway {
        features.extend(["TCPRoute", "UDPRoute"]);
    }
    if settings.service_per_gateway {
        features.extend(["GatewayInfrastructure", "GatewayStaticAddresses"]);
    }
    features.sort_unstable();
    features
}

/// The features that need no option.
const FEATURES: [&str; 44] = [
    "BackendTLSPolicy",
    "BackendTLSPolicySANValidation",
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayBackendClientCertificate",
    "GatewayFrontendClientCertificateValidation",
    "GatewayFrontendClientCertificateValidationInsecureFallback",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayPort8080",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestMirror",
    "HTTPRouteRequestMultipleMirrors",
    "HTTPRouteRequestPercentageMirror",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteRetry",
    "HTTPRouteRetryBackendTimeout",
    "HTTPRouteRetryConnectionError",
    "HTTPRouteSchemeRedirect",
    "ListenerSet",
    "ReferenceGrant",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
];
