//! Client certificate validation (frontend mTLS) for Gateway listeners.
//!
//! Each listener that requests client certificates has its own TLS options. Requests for its routes
//! are rejected on connections that used other options, in every HTTP version, so another listener
//! cannot be used to bypass validation.

use std::collections::HashMap;

use config::decode_dynamic::ConfigObjectKind as Section;
use config::dynamic::{ClientAuth, TlsOptions};

use super::attachment::{Attachment, RouteParent, covers_hostname};
use super::backend_tls::load_ca;
use super::conditions::Condition;
use super::http_grpc_conflicts::AttachedRoute;
use super::managed_gateways::ListenerRouteCounts;
use super::reference_grants::{ReferenceTarget, is_granted};
use super::spec::{ClientValidation, Reference};
use crate::names::{normalize_name, short_hash};
use crate::object_store::{ClusterView, Kind, Object};
use crate::translator::TranslationOutput;

/// The client certificate validation of a listener.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClientCertPolicy {
    /// The CA certificates, as PEM.
    ca_certificates: Vec<String>,
    /// Whether clients without a valid certificate are also allowed (`AllowInsecureFallback`).
    pub(super) allows_insecure_fallback: bool,
}

/// Reads the client validation settings of a port or listener. Also returns a condition if some CA
/// references are invalid. Fails if none is valid, in which case no client can connect.
pub(super) fn parse_validation(
    view: &ClusterView<'_>,
    owner: &Object,
    validation: &ClientValidation,
) -> Result<(ClientCertPolicy, Option<Condition>), Vec<Condition>> {
    let allows_insecure_fallback = match validation.mode.as_str() {
        "" | "AllowValidOnly" => false,
        INSECURE_FALLBACK => true,
        other => {
            let message = format!("unknown client validation mode {other:?}");
            return Err(vec![Condition::new_false("Accepted", "InvalidTLSConfiguration", message)]);
        }
    };
    let (mut ca_certificates, mut wrong) = (Vec::new(), None);
    for reference in &validation.authorities {
        match resolve_ca_ref(view, owner, reference) {
            Ok(authority) => ca_certificates.push(authority),
            Err((reason, message)) => {
                wrong.get_or_insert_with(|| Condition::new_false("ResolvedRefs", reason, message));
            }
        }
    }
    if ca_certificates.is_empty() {
        let message = "no valid CA certificate for client validation";
        let wrong = wrong.unwrap_or_else(|| {
            Condition::new_false(
                "ResolvedRefs",
                "InvalidCACertificateRef",
                "caCertificateRefs is empty",
            )
        });
        return Err(vec![wrong, Condition::new_false("Accepted", "NoValidCACertificate", message)]);
    }
    Ok((ClientCertPolicy { ca_certificates, allows_insecure_fallback }, wrong))
}

/// Returns the name of the TLS options for the client validation of a port or listener.
pub(super) fn options_name(owner: &Object, place: &str) -> String {
    let words = format!("clients-{}-{}-{place}", owner.namespace, owner.name);
    // The hash prevents collisions caused by hyphens in names.
    let whole = format!("{} {} {place}", owner.kind.name(), owner.id);
    format!("{}-{}", normalize_name(&words), short_hash(&whole))
}

/// Resolves a CA reference. The error is a condition reason and a message.
fn resolve_ca_ref(
    view: &ClusterView<'_>,
    owner: &Object,
    reference: &Reference,
) -> Result<String, (&'static str, String)> {
    let home = owner.namespace.as_str();
    let id = reference.id(home);
    let Some(kind) =
        [Kind::ConfigMap, Kind::Secret].into_iter().find(|kind| reference.is_kind(*kind))
    else {
        let message = format!("{id} is neither a ConfigMap nor a Secret");
        return Err(("InvalidCACertificateKind", message));
    };
    let namespace = reference.namespace(home);
    let target = ReferenceTarget { group: "", kind: kind.name(), namespace, name: &reference.name };
    if !is_granted(view, owner.kind, home, &target) {
        let (owners, kind) = (owner.kind.name(), kind.name());
        let message =
            format!("no ReferenceGrant allows {owners}s in {home} to reference {kind} {id}");
        return Err(("RefNotPermitted", message));
    }
    load_ca(view, kind, namespace, &reference.name)
        .map_err(|message| ("InvalidCACertificateRef", message))
}

/// Adds the TLS options of listeners that request client certificates or restrict algorithms.
pub(super) fn add_tls_options(
    output: &mut TranslationOutput,
    owner: &Object,
    listeners: &ListenerRouteCounts,
) {
    let programmed = listeners.iter().map(|(listener, _)| listener).filter(|it| it.is_programmed());
    for listener in programmed.filter(|listener| !listener.tls_options.is_empty()) {
        let algorithms = listener.algorithms.clone();
        let options = TlsOptions {
            client_auth: listener
                .client_cert_policy
                .as_ref()
                .map(build_client_auth)
                .unwrap_or_default(),
            min_version: algorithms.min_version,
            max_version: algorithms.max_version,
            cipher_suites: algorithms.cipher_suites,
            curve_preferences: algorithms.curve_preferences,
            ..TlsOptions::default()
        };
        let (name, place) = (&listener.tls_options, owner.location("spec.listeners"));
        output.content.record_location(Section::TlsOptions, name, &place);
        output.content.configuration.tls.options.insert(name.clone(), options);
    }
}

fn build_client_auth(check: &ClientCertPolicy) -> ClientAuth {
    let kind = if check.allows_insecure_fallback {
        "RequestClientCert"
    } else {
        "RequireAndVerifyClientCert"
    };
    let ca_files = check.ca_certificates.clone();
    ClientAuth { ca_files, client_auth_type: kind.to_owned(), crl_files: Vec::new() }
}

/// Assigns each hostname on a shared entry point to one Gateway if their TLS options differ,
/// because a handshake only knows the hostname. The oldest Gateway wins, so that a newer one can
/// neither lock out its clients nor bypass its validation. Its wildcard also wins the hostnames below
/// it, if it requires certificates. An open wildcard must not displace a newer Gateway's validation.
pub(super) fn resolve_hostname_conflicts(routes: &mut [AttachedRoute]) {
    let attachments = |parents: &[RouteParent]| {
        let https = parents.iter().flat_map(|parent| parent.attachments.clone());
        https.filter(|on| on.protocol == "HTTPS").collect::<Vec<_>>()
    };
    if !routes
        .iter()
        .any(|(_, parents, _)| attachments(parents).iter().any(|on| !on.tls_options.is_empty()))
    {
        return;
    }
    // The oldest attachment of each entry point and hostname.
    let mut owners: HashMap<(String, String), Attachment> = HashMap::new();
    let all = routes.iter().flat_map(|(_, parents, _)| attachments(parents));
    for on in all.filter(|on| !on.is_closed) {
        for hostname in &on.hostnames {
            let place = (on.entry_point.clone(), hostname.clone());
            if owners.get(&place).is_none_or(|owner| on.gateway.age_key < owner.gateway.age_key) {
                owners.insert(place, on.clone());
            }
        }
    }
    for parent in routes.iter_mut().flat_map(|(_, parents, _)| parents) {
        let mut refused = None;
        parent.attachments.retain_mut(|on| {
            if on.protocol != "HTTPS" {
                return true;
            }
            if on.hostnames.is_empty() {
                // Without a hostname, its clients cannot be distinguished from those of other
                // Gateways.
                let is_free = on.tls_options.is_empty() || on.gateway.has_dedicated_address;
                if !is_free {
                    refused = Some(HOSTNAMES_REQUIRED_MESSAGE.to_owned());
                }
                return is_free;
            }
            let hostnames = std::mem::take(&mut on.hostnames).into_iter();
            let (lost, kept): (Vec<_>, _) = hostnames.partition(|it| is_taken(&owners, on, it));
            on.hostnames = kept;
            if let Some(hostname) = lost.last() {
                refused = Some(format!(
                    "an older Gateway on the same address uses {hostname} with different TLS options or client certificate validation"
                ));
            }
            !on.hostnames.is_empty()
        });
        if let Some(message) = refused.filter(|_| parent.attachments.is_empty()) {
            parent.accepted_condition =
                Condition::new_false("Accepted", "HostnameConflict", message);
        }
    }
}

/// Returns `true` if a hostname of an attachment belongs to one with other TLS options.
fn is_taken(
    owners: &HashMap<(String, String), Attachment>,
    on: &Attachment,
    hostname: &str,
) -> bool {
    // A closed route has no options. It keeps its requests from a newer Gateway that has none either.
    let stays_closed = |owner: &Attachment| {
        on.is_closed && owner.tls_options.is_empty() && on.gateway.age_key < owner.gateway.age_key
    };
    let rival = |name: String| {
        let owner = owners.get(&(on.entry_point.clone(), name));
        owner.filter(|owner| owner.tls_options != on.tls_options && !stays_closed(owner))
    };
    let wildcards = hostname.match_indices('.').map(|(dot, _)| format!("*{}", &hostname[dot..]));
    rival(hostname.to_owned()).is_some()
        || wildcards.filter_map(rival).any(|owner| {
            let is_excluded =
                owner.excluded_hostnames.iter().any(|it| covers_hostname(it, hostname));
            owner.requires_client_cert && owner.gateway.age_key < on.gateway.age_key && !is_excluded
        })
}

pub(super) const INSECURE_FALLBACK: &str = "AllowInsecureFallback";
const HOSTNAMES_REQUIRED_MESSAGE: &str = "TLS options and client certificate validation require route hostnames when Gateways share an address";
