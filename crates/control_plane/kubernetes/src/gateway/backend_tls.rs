//! BackendTLSPolicy support: TLS to upstream servers.

use std::sync::Arc;

use config::dynamic::{ServersTransport, TcpTlsClientConfig, TlsCertificate};
use serde_json::{Value, json};
use tls::{ClientSettings, build_client_config};
use util::CompactSort;

use super::attachment::Attachment;
use super::certificates::{self, CertificateRefError};
use super::conditions::{Condition, conditions_to_json};
use super::spec::{GROUP, GatewaySpec, PolicySpec, Reference, Validation};
use super::tls_algorithms::TlsAlgorithms;
use super::{CONTROLLER_NAME, GatewayTranslator};
use crate::object_store::{ClusterView, Kind, Object, load_certificate, object_id, read_value};

/// TLS settings for upstream connections.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ServerTls {
    server_name: String,
    ca_certificates: Vec<String>,
    /// Subject alternative names. The certificate must have one of them, instead of the server
    /// name.
    subject_alt_names: Vec<String>,
    algorithms: TlsAlgorithms,
}

/// A policy ancestor: a listener whose routes use the policy's Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ancestor {
    pub(super) namespace: String,
    pub(super) gateway: String,
    pub(super) listener: String,
    /// Whether an older policy applies to the same Service.
    pub(super) is_conflicted: bool,
}

/// Returns the policies for a Service port: the effective one first, then those that conflict with
/// it.
pub(super) fn policies_for_port<'a>(
    view: &ClusterView<'a>,
    namespace: &str,
    service: &str,
    port: &str,
) -> Vec<&'a Arc<Object>> {
    let fitting = view.list_in_namespace(Kind::BackendTlsPolicy, namespace).filter_map(|policy| {
        let spec: PolicySpec = policy.parse_spec().ok()?;
        let mut targets =
            spec.target_refs.iter().filter(|it| it.is_kind(Kind::Service) && it.name == service);
        let section = |target: &Reference| target.section_name.clone().unwrap_or_default();
        let is_meant = |target: &&Reference| section(target).is_empty() || section(target) == port;
        // A policy for the port takes precedence over one for the whole Service.
        targets.find(is_meant).map(|target| (section(target).is_empty(), policy))
    });
    let mut fitting: Vec<_> = fitting.collect();
    fitting.compact_sort_by_key(|(is_general, policy)| {
        (*is_general, &policy.created_at, &policy.name)
    });
    let is_general = fitting.first().is_some_and(|(is_general, _)| *is_general);
    fitting.into_iter().filter(|(it, _)| *it == is_general).map(|(_, policy)| policy).collect()
}

/// Returns the Secret with the client certificate that a Gateway presents to backends with a
/// policy. The error is the condition to report.
pub(super) fn resolve_client_certificate(
    (gateways, view): (&GatewayTranslator, &ClusterView<'_>),
    gateway: &Object,
    spec: &GatewaySpec,
) -> Result<Option<String>, Condition> {
    let Some(reference) = &spec.tls.backend.client_certificate_ref else { return Ok(None) };
    let refuse = |reason, message| Err(Condition::new_false("ResolvedRefs", reason, message));
    match certificates::validate_reference((gateways, view), gateway, reference) {
        Ok(secret) => Ok(Some(secret)),
        Err(CertificateRefError::Forbidden(message)) => refuse("RefNotPermitted", message),
        Err(CertificateRefError::Invalid(message)) => {
            refuse("InvalidClientCertificateRef", message)
        }
    }
}

/// Returns the backend client certificate of an attachment's Gateway.
pub(super) fn backend_client_certificate(
    view: &ClusterView<'_>,
    on: &Attachment,
) -> Option<TlsCertificate> {
    let (namespace, name) = on.gateway.client_certificate.as_deref()?.split_once('/')?;
    load_certificate(view, namespace, name).ok()
}

/// Returns the TLS settings of a policy.
pub(super) fn resolve_server_tls(
    view: &ClusterView<'_>,
    policy: &Object,
) -> Result<ServerTls, Condition> {
    parse_policy(view, policy).map(|(tls, _)| tls)
}

/// Reads a policy. Also returns a condition if some CA references are invalid, and fails if none is
/// valid.
fn parse_policy(
    view: &ClusterView<'_>,
    policy: &Object,
) -> Result<(ServerTls, Option<Condition>), Condition> {
    let refuse = |reason, message| Condition::new_false("ResolvedRefs", reason, message);
    let spec: PolicySpec = policy.parse_spec().map_err(|error| refuse("Invalid", error))?;
    let Validation { hostname, authorities, well_known, subject_alt_names } = spec.validation;
    let names = subject_alt_names.into_iter();
    let names = names.map(|name| if name.uri.is_empty() { name.hostname } else { name.uri });
    let algorithms = TlsAlgorithms::parse(&spec.options).map_err(|it| refuse("Invalid", it))?;
    let mut tls = ServerTls {
        server_name: hostname,
        ca_certificates: Vec::new(),
        subject_alt_names: names.collect(),
        algorithms,
    };
    match well_known.as_deref() {
        None | Some("") => {}
        // An empty CA list selects the system's CAs.
        Some("System") => return Ok((tls, None)),
        Some(other) => {
            return Err(refuse(
                "Invalid",
                format!("unknown wellKnownCACertificates value {other:?}"),
            ));
        }
    }
    if authorities.is_empty() {
        let message = "caCertificateRefs is empty".to_owned();
        return Err(refuse("InvalidCACertificateRef", message));
    }
    let mut wrong = None;
    for reference in &authorities {
        let kind =
            [Kind::ConfigMap, Kind::Secret].into_iter().find(|kind| reference.is_kind(*kind));
        let found = match kind {
            Some(kind) => load_ca(view, kind, &policy.namespace, &reference.name)
                .map_err(|it| refuse("InvalidCACertificateRef", it)),
            None => {
                let message = format!("{} is neither a ConfigMap nor a Secret", reference.name);
                Err(refuse("InvalidKind", message))
            }
        };
        match found {
            Ok(authority) => tls.ca_certificates.push(authority),
            Err(refused) => drop(wrong.get_or_insert(refused)),
        }
    }
    match wrong {
        Some(wrong) if tls.ca_certificates.is_empty() => Err(wrong),
        wrong => Ok((tls, wrong)),
    }
}

/// Reads a CA bundle from `ca.crt`. The error is a user-facing message.
pub(super) fn load_ca(
    view: &ClusterView<'_>,
    kind: Kind,
    namespace: &str,
    name: &str,
) -> Result<String, String> {
    let id = object_id(namespace, name);
    let Some(object) = view.get(kind, namespace, name) else {
        return Err(format!("{} {id} not found", kind.name()));
    };
    let authority = read_value(object, "ca.crt")?;
    let wrong = |error: &str| format!("{} {id}: ca.crt: {error}", kind.name());
    // A value that is not PEM would be treated as a file path.
    if !authority.contains("-----BEGIN") {
        return Err(wrong("not valid PEM"));
    }
    let settings =
        ClientSettings { root_cas: vec![authority.clone()], ..ClientSettings::default() };
    build_client_config(&settings).map_err(|error| wrong(&error.to_string()))?;
    Ok(authority)
}

impl ServerTls {
    /// Applies the settings to a transport. `certificate` is the client certificate to present.
    pub(super) fn apply_to(
        &self,
        transport: &mut ServersTransport,
        certificate: Option<&TlsCertificate>,
    ) {
        if let Some(certificate) = certificate {
            transport.certificates = vec![certificate.clone()];
        }
        transport.server_name.clone_from(&self.server_name);
        transport.root_cas.clone_from(&self.ca_certificates);
        transport.peer_cert_sans = self.subject_alt_names.iter().cloned().map(Into::into).collect();
        transport.insecure_skip_verify = false;
        transport.min_version.clone_from(&self.algorithms.min_version);
        transport.max_version.clone_from(&self.algorithms.max_version);
        transport.cipher_suites.clone_from(&self.algorithms.cipher_suites);
        transport.curve_preferences.clone_from(&self.algorithms.curve_preferences);
    }

    pub(super) fn to_tcp_config(&self, certificate: Option<&TlsCertificate>) -> TcpTlsClientConfig {
        TcpTlsClientConfig {
            certificates: certificate.cloned().into_iter().collect(),
            server_name: self.server_name.clone(),
            root_cas: self.ca_certificates.clone(),
            peer_cert_sans: self.subject_alt_names.iter().cloned().map(Into::into).collect(),
            min_version: self.algorithms.min_version.clone(),
            max_version: self.algorithms.max_version.clone(),
            cipher_suites: self.algorithms.cipher_suites.clone(),
            curve_preferences: self.algorithms.curve_preferences.clone(),
            ..TcpTlsClientConfig::default()
        }
    }
}

/// Builds the `ancestors` entries of a policy's status.
pub(super) fn ancestor_statuses(
    view: &ClusterView<'_>,
    policy: &Object,
    ancestors: &[Ancestor],
) -> Vec<Value> {
    let read = parse_policy(view, policy);
    let entry = |ancestor: &Ancestor| {
        let accepted = match (&read, ancestor.is_conflicted) {
            (_, true) => {
                let message = "another policy for the same Service takes precedence";
                Condition::new_false("Accepted", "Conflicted", message)
            }
            (Ok(_), false) => Condition::new_true("Accepted", "Accepted"),
            (Err(refused), false) => {
                let reason =
                    if refused.reason == "Invalid" { "Invalid" } else { "NoValidCACertificate" };
                Condition::new_false("Accepted", reason, refused.message.clone())
            }
        };
        let resolved = match &read {
            Ok((_, None)) => Condition::new_true("ResolvedRefs", "ResolvedRefs"),
            Ok((_, Some(wrong))) | Err(wrong) => wrong.clone(),
        };
        json!({
            "ancestorRef": {
                "group": GROUP,
                "kind": "Gateway",
                "namespace": ancestor.namespace,
                "name": ancestor.gateway,
                "sectionName": ancestor.listener,
            },
            "controllerName": CONTROLLER_NAME,
            "conditions": conditions_to_json(&[resolved, accepted], policy.generation),
        })
    };
    // The API limits the number of ancestors.
    ancestors.iter().take(ANCESTORS_MAX).map(entry).collect()
}

const ANCESTORS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object_store::ClusterState;
    use crate::object_store::ObjectChange;

    /// An authority that nobody has the key of.
    const AUTHORITY: &str = "-----BEGIN CERTIFICATE-----\n\
MIIBcTCCARegAwIBAgIUAlOjJ9OAR0sB1dwdIDpD4KX900cwCgYIKoZIzj0EAwIw\n\
DTELMAkGA1UEAwwCY2EwIBcNMjYxMjIyMDcxODI5WhgPMjEyNjExMjgwNzE4Mjla\n\
MA0xCzAJBgNVBAMMAmNhMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEofM79KA2\n\
UAIwWJC76wN9WNtHFpp1ybmDx9SlqWk49QMKflYFru6cPzBFBxBRY2IVxqWEJ5LG\n\
D1kWZcLVl4Lp6KNTMFEwHQYDVR0OBBYEFMLzl+L5LRhIqJtlYQFCxL/+2grsMB8G\n\
A1UdIwQYMBaAFMLzl+L5LRhIqJtlYQFCxL/+2grsMA8GA1UdEwEB/wQFMAMBAf8w\n\
CgYIKoZIzj0EAwIDSAAwRQIgLkgnuSfFQ2C9pgI9fueJQgL7479ApbuTip8o7Y+W\n\
tM0CIQDPpnySvtE/45TdnzRAHlyX1zuRG8EGyOB3aZ9jkUiYvA==\n\
-----END CERTIFICATE-----";

    fn check(named: &[&str], accepted: &str, resolved: &str) {
        let read = |kind, name: &str, fields: Value| {
            let mut object = fields;
            object["metadata"] = json!({"namespace": "shop", "name": name});
            Arc::new(Object::parse(kind, object).expect("an object"))
        };
        let mut cluster = ClusterState::default();
        let map = json!({"data": {"ca.crt": AUTHORITY}});
        cluster.apply([ObjectChange::Set(read(Kind::ConfigMap, "good", map))]);
        let named =
            named.iter().map(|name| json!({"group": "", "kind": "ConfigMap", "name": name}));
        let named: Vec<Value> = named.collect();
        let spec = json!({"validation": {"hostname": "web", "caCertificateRefs": named}});
        let policy = read(Kind::BackendTlsPolicy, "policy", json!({"spec": spec}));
        let ancestor = Ancestor {
            namespace: "shop".to_owned(),
            gateway: "gw".to_owned(),
            listener: "http".to_owned(),
            is_conflicted: false,
        };
        let entries = ancestor_statuses(&ClusterView::new(&cluster), &policy, &[ancestor]);
        let of = |kind: &str| {
            let mut conditions = entries[0]["conditions"].as_array().into_iter().flatten();
            let condition = conditions.find(|it| it["type"] == kind).expect("a condition");
            condition["reason"].as_str().unwrap_or_default().to_owned()
        };
        assert_eq!((&*of("Accepted"), &*of("ResolvedRefs")), (accepted, resolved), "{named:?}");
    }

    #[test]
    fn policy_is_accepted_with_at_least_one_valid_ca() {
        check(&["good"], "Accepted", "ResolvedRefs");
        check(&["gone", "good"], "Accepted", "InvalidCACertificateRef");
        check(&["gone"], "NoValidCACertificate", "InvalidCACertificateRef");
    }
}
