//! What a cluster does not choose: certificates, ports, the authentication server's decision, and
//! the operator's configuration.

use std::collections::BTreeMap;
use std::fs;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::temp_dir::TempDir;

use crate::model::{NAMESPACES, SLOT_COUNT, Settings, Slot};
use crate::requests::Pod;

pub(crate) struct Surroundings {
    /// The CA of each namespace, as PEM.
    pub(crate) authorities: BTreeMap<&'static str, String>,
    /// The certificate of each namespace's members.
    pub(crate) identities:
        BTreeMap<&'static str, (CertificateDer<'static>, PrivateKeyDer<'static>)>,
    /// A server certificate and its key, as PEM.
    pub(crate) server_certificate: [String; 2],
    pub(crate) ports: Ports,
}

#[derive(Clone)]
pub(crate) struct Ports {
    pub(crate) web: u16,
    pub(crate) websecure: u16,
    pub(crate) auth_server: u16,
    /// In the order of [`all_pods`].
    pub(crate) pods: Vec<u16>,
}

impl Surroundings {
    /// Nothing listens on its ports.
    pub(crate) fn new() -> Self {
        let directory = TempDir::new("namespace-isolation");
        let mut pki = TestPki::new(&directory);
        let read = |path| fs::read_to_string(path).expect("a PEM file");
        let (mut authorities, mut identities) = (BTreeMap::new(), BTreeMap::new());
        for namespace in NAMESPACES {
            authorities.insert(namespace, read(pki.ca_path(namespace).expect("a CA")));
            let member = pki.issue(&format!("{namespace}/{namespace}")).expect("a certificate");
            identities.insert(namespace, (member.certificate.clone(), member.key.clone_key()));
        }
        let server = pki.issue("*.example.test+other.test").expect("a certificate");
        let server_certificate =
            [&server.certificate_path, &server.key_path].map(|it| read(it.clone()));
        let pods = (10_000..).take(all_pods().count()).collect();
        let ports = Ports { web: 80, websecure: 443, auth_server: 9000, pods };
        Self { authorities, identities, server_certificate, ports }
    }

    pub(crate) fn pod_port(&self, pod: Pod) -> u16 {
        self.ports.pods[all_pods().position(|other| other == pod).expect("a pod")]
    }

    pub(crate) fn pod_at(&self, port: u16) -> Option<Pod> {
        all_pods().zip(&self.ports.pods).find(|(_, own)| **own == port).map(|(pod, _)| pod)
    }

    /// Returns the static configuration. `connection` has the options that all providers share.
    pub(crate) fn static_configuration(&self, settings: Settings, connection: &Value) -> Value {
        let mut traefik = connection.clone();
        if let Some(namespace) = settings.cross_provider_namespace {
            traefik["crossProviderNamespaces"] = json!([namespace]);
        }
        let mut crd = traefik.clone();
        crd["allowCrossNamespace"] = settings.allows_cross_namespace.into();
        crd["safeNaming"] = settings.uses_safe_naming.into();
        let address = |port: u16| format!("127.0.0.1:{port}");
        let mut entry_points =
            json!({"websecure": {"address": address(self.ports.websecure), "http": {"tls": {}}}});
        if !settings.is_https_only {
            entry_points["web"] = json!({"address": address(self.ports.web)});
        }
        json!({
            "entryPoints": entry_points,
            "providers": {
                "kubernetesIngress": traefik,
                "kubernetesCRD": crd,
                "kubernetesGateway": traefik,
                "kubernetesIngressNGINX": connection,
            },
        })
    }
}

pub(crate) fn all_pods() -> impl Iterator<Item = Pod> {
    (0..SLOT_COUNT)
        .flat_map(|slot| [false, true].map(|is_spare| Pod { slot: Slot(slot), is_spare }))
}

/// Returns the configuration of the file provider.
pub(crate) fn operator_file() -> Value {
    json!({"http": {"middlewares": {"token": token_middleware(OPERATOR)}}})
}

/// Returns a middleware that tells the pod whose it is.
pub(crate) fn token_middleware(owner: &str) -> Value {
    json!({"headers": {"customRequestHeaders": {TOKEN_HEADER: owner}}})
}

/// Returns the authentication server's status for `/key/<namespace>` or `/subject/<namespace>`.
pub(crate) fn authenticate(path: &str, header: impl Fn(&str) -> String) -> u16 {
    let is_member = match path.trim_start_matches('/').split_once('/') {
        Some(("key", namespace)) => header("x-key") == namespace,
        Some(("subject", namespace)) => {
            header("ssl-client-subject-dn").split(',').any(|part| part == format!("CN={namespace}"))
        }
        _ => false,
    };
    if is_member { 200 } else { 401 }
}

pub(crate) const OPERATOR: &str = "operator";
pub(crate) const TOKEN_HEADER: &str = "x-token";
