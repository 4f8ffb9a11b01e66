//! Resolves the Secrets and ConfigMaps that annotations reference.

use std::rc::Rc;

use config::dynamic::{ClientAuth, NginxClientCertPolicy, TlsOptions};
use config::static_config::KubernetesIngressNginx as Settings;

use super::hosts::{Host, Ingress};
use super::names::unique_name;
use crate::object_store::{
    ClusterView, Kind, Object, find_secret, object_id, read_ca, read_crl, read_value,
};
use crate::reference_policy::{Destination, ReferencePolicy};

/// A reference to a Secret or ConfigMap in an annotation.
pub(super) struct SecretName {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl SecretName {
    /// Parses `name` or `namespace/name`. The error is a user-facing message.
    pub(super) fn parse(
        settings: &Settings,
        ingress: &Object,
        annotation: &str,
        reference: &str,
    ) -> Result<Self, String> {
        let (namespace, name) =
            reference.split_once('/').unwrap_or((&ingress.namespace, reference));
        let allows_cross_namespace = settings.allow_cross_namespace_resources;
        let policy = ReferencePolicy { allows_cross_namespace, ..ReferencePolicy::default() };
        if !policy.permits(ingress, Destination::Namespace(namespace)) {
            return Err(format!(
                "{annotation} references {reference} in another namespace; set allowCrossNamespaceResources to allow that"
            ));
        }
        Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
    }
}

/// Returns the users of `auth-secret` in htpasswd format.
pub(super) fn load_users(
    settings: &Settings,
    view: &ClusterView<'_>,
    ingress: &Object,
) -> Result<Vec<String>, String> {
    let written = ingress.nginx_annotation("auth-secret").ok_or("auth-type needs auth-secret")?;
    let SecretName { namespace, name } =
        SecretName::parse(settings, ingress, "auth-secret", written)?;
    let secret = find_secret(view, &namespace, &name)?;
    let users: Vec<String> = match ingress
        .nginx_annotation("auth-secret-type")
        .unwrap_or("auth-file")
    {
        "auth-file" => {
            let file = read_value(secret, "auth")?;
            let lines = file.lines().map(str::trim);
            lines
                .filter(|line| !line.is_empty() && !line.starts_with('#'))
                .map(str::to_owned)
                .collect()
        }
        "auth-map" => {
            let users = secret.data.keys();
            let users =
                users.map(|user| Ok(format!("{user}:{}", read_value(secret, user)?.trim())));
            users.collect::<Result<_, String>>()?
        }
        other => {
            return Err(format!("invalid auth-secret-type {other:?}; use auth-file or auth-map"));
        }
    };
    match users.is_empty() {
        true => Err(format!("Secret {} has no users", object_id(&namespace, &name))),
        false => Ok(users),
    }
}

/// Returns the response headers of `custom-headers`.
pub(super) fn load_custom_headers(
    settings: &Settings,
    view: &ClusterView<'_>,
    ingress: &Object,
) -> Result<Vec<(String, String)>, String> {
    let Some(written) = ingress.nginx_annotation("custom-headers") else { return Ok(Vec::new()) };
    let map =
        find_config_map(view, &SecretName::parse(settings, ingress, "custom-headers", written)?)?;
    let allowed = &settings.global_allowed_response_headers;
    let is_allowed = |name: &String| allowed.iter().any(|it| it.eq_ignore_ascii_case(name));
    if let Some(name) = map.data.keys().find(|name| !is_allowed(name)) {
        return Err(format!(
            "header {name} of ConfigMap {} is not in globalAllowedResponseHeaders",
            map.id
        ));
    }
    Ok(map.data.clone().into_iter().collect())
}

/// Returns the headers of `auth-proxy-set-headers` as nginx directives. The authentication server
/// may rely on them, so client-supplied values must never reach it instead.
pub(super) fn load_auth_headers(
    settings: &Settings,
    view: &ClusterView<'_>,
    ingress: &Object,
) -> Result<String, String> {
    let annotation = "auth-proxy-set-headers";
    let written = ingress
        .nginx_annotation(annotation)
        .filter(|_| ingress.nginx_annotation("auth-url").is_some());
    let Some(written) = written else { return Ok(String::new()) };
    let map = find_config_map(view, &SecretName::parse(settings, ingress, annotation, written)?)?;
    let quoted = |text: &str| text.trim().replace('\\', "\\\\").replace('"', "\\\"");
    let line = |(name, value): (&String, &String)| {
        format!("proxy_set_header \"{}\" \"{}\";\n", quoted(name), quoted(value))
    };
    Ok(map.data.iter().map(line).collect())
}

fn find_config_map<'a>(view: &ClusterView<'a>, named: &SecretName) -> Result<&'a Object, String> {
    let SecretName { namespace, name } = named;
    let map = view.get(Kind::ConfigMap, namespace, name);
    map.map(|map| &**map)
        .ok_or_else(|| format!("ConfigMap {} not found", object_id(namespace, name)))
}

/// Returns the PEM CA certificates of a Secret.
pub(super) fn read_ca_certificates(secret: &Object) -> Option<String> {
    read_ca(secret).ok()
}

/// As in ingress-nginx, one intermediate CA is allowed between the client certificate and the CA in
/// the Secret.
const DEFAULT_VERIFY_DEPTH: i64 = 1;

/// The client TLS requirements of a host.
pub(super) struct ClientTls {
    /// The Ingress that defines them.
    pub(super) source: Rc<Ingress>,
    pub(super) name: String,
    pub(super) options: TlsOptions,
    /// The checks that run after the handshake.
    pub(super) cert_policy: Option<NginxClientCertPolicy>,
    /// The PEM CA certificates, if the handshake accepts any certificate.
    pub(super) ca_certificates: String,
    /// The revocation lists of `ca_certificates`.
    pub(super) crls: Vec<String>,
    /// Whether `auth-tls-secret` is set, so that upstreams receive the client's identity.
    pub(super) requests_client_cert: bool,
    /// Whether upstreams also receive the certificate.
    pub(super) forwards_certificate: bool,
}

/// The client TLS requirements of a path. A client must meet both.
#[derive(Clone, Copy, Default)]
pub(super) struct ClientTlsChecks<'a> {
    pub(super) of_host: Option<&'a ClientTls>,
    /// Those of the path's namespace, if the host has others.
    pub(super) own: Option<&'a ClientTls>,
}

/// Parses the `auth-tls-…` and `ssl-protocols` of a host. The error is a user-facing message.
pub(super) fn resolve_client_tls(
    settings: &Settings,
    view: &ClusterView<'_>,
    host: &Host,
) -> Result<Option<ClientTls>, String> {
    let parse = |ingress: &Option<Rc<Ingress>>| {
        ingress.as_ref().map(|it| parse_client_tls(settings, view, it, Handshake::Own)).transpose()
    };
    parse(&host.client_tls_ingress).or_else(|_| parse(&host.fallback_client_tls))
}

/// Parses the `auth-tls-…` of a namespace, unless the host's handshake has these settings. The error
/// is a user-facing message.
pub(super) fn resolve_displaced_client_tls(
    settings: &Settings,
    view: &ClusterView<'_>,
    (host, of_host): (&Host, Option<&ClientTls>),
    namespace: &str,
) -> Result<Option<ClientTls>, String> {
    let own = host.client_tls_by_namespace.get(namespace).and_then(Option::as_ref);
    let own = own.filter(|own| of_host.is_none_or(|tls| !tls.source.covers_client_tls_of(own)));
    own.map(|it| parse_client_tls(settings, view, it, Handshake::Foreign)).transpose()
}

/// Whose settings the handshake has.
#[derive(PartialEq)]
enum Handshake {
    Own,
    /// It may accept any certificate, so each request must be checked.
    Foreign,
}

fn parse_client_tls(
    settings: &Settings,
    view: &ClusterView<'_>,
    source: &Rc<Ingress>,
    handshake: Handshake,
) -> Result<ClientTls, String> {
    let ingress = &*source.object;
    let written = ingress.nginx_annotation("auth-tls-secret");
    let name = format!("{}-{}-{}", ingress.namespace, ingress.name, written.unwrap_or("tls"));
    let mut tls = ClientTls {
        source: Rc::clone(source),
        name: unique_name(view, ingress, &name),
        options: TlsOptions::default(),
        cert_policy: None,
        ca_certificates: String::new(),
        crls: Vec::new(),
        requests_client_cert: written.is_some(),
        forwards_certificate: ingress.nginx_flag("auth-tls-pass-certificate-to-upstream")
            == Some(true),
    };
    let protocols: Vec<&str> =
        ingress.nginx_annotation("ssl-protocols").unwrap_or_default().split_whitespace().collect();
    if protocols == ["TLSv1.3"] {
        tls.options.min_version = "VersionTLS13".to_owned();
    } else if !protocols.is_empty() && !protocols.contains(&"TLSv1.3") {
        tls.options.max_version = "VersionTLS12".to_owned();
    }
    let Some(written) = written else { return Ok(tls) };
    let SecretName { namespace, name } =
        SecretName::parse(settings, ingress, "auth-tls-secret", written)?;
    let secret = find_secret(view, &namespace, &name)?;
    let pem = read_ca(secret)?;
    let crls: Vec<String> = read_crl(secret)?.into_iter().collect();
    let verify = ingress.nginx_annotation("auth-tls-verify-client").unwrap_or("on");
    let text = |name| ingress.nginx_annotation(name).unwrap_or_default().to_owned();
    let (subject, error_page) = (text("auth-tls-match-cn"), text("auth-tls-error-page"));
    let is_lenient = verify == "optional_no_ca" || !error_page.is_empty() && verify != "off";
    let kind = match verify {
        "off" => "NoClientCert",
        _ if is_lenient => "RequestClientCert",
        "optional" => "VerifyClientCertIfGiven",
        _ => "RequireAndVerifyClientCert",
    };
    if is_lenient || handshake == Handshake::Foreign {
        tls.ca_certificates.clone_from(&pem);
        tls.crls.clone_from(&crls);
    }
    let depth_max = ingress.nginx_number("auth-tls-verify-depth").unwrap_or(DEFAULT_VERIFY_DEPTH);
    if verify != "off" {
        tls.cert_policy = Some(NginxClientCertPolicy {
            // A client without a certificate cannot match the required subject.
            is_required: !matches!(verify, "optional" | "optional_no_ca") || !subject.is_empty(),
            depth_max: u32::try_from(depth_max).ok(),
            authorities: if verify == "optional_no_ca" {
                String::new()
            } else {
                tls.ca_certificates.clone()
            },
            crls: tls.crls.clone(),
            subject,
            error_page,
        });
    }
    tls.options.client_auth = ClientAuth {
        // No CA is needed if no client certificate is requested.
        ca_files: if kind == "NoClientCert" { Vec::new() } else { vec![pem] },
        client_auth_type: kind.to_owned(),
        crl_files: if is_lenient || verify == "off" { Vec::new() } else { crls },
    };
    Ok(tls)
}
