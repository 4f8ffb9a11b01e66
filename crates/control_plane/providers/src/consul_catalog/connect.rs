//! Consul Connect: mutual TLS to upstreams, with certificates issued by Consul.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use clients::consul::ConsulClient;
use config::SourceLocation;
use config::decode_dynamic::{ConfigObjectKind, DecodedConfig};
use config::dynamic::{
    Configuration, ServersTransport, TcpServersTransport, TcpTlsClientConfig, TlsCertificate,
};
use provider_api::{ConfigFragment, UnmergedProviderConfig};
use serde::Deserialize;

use super::Entry;
use crate::label_routes::normalize_name;

/// The proxy's leaf certificate and the root CAs of the service mesh.
pub(super) struct ConnectIdentity {
    leaf: Leaf,
    roots: Roots,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Leaf {
    #[serde(rename = "CertPEM")]
    certificate: String,
    #[serde(rename = "PrivateKeyPEM")]
    key: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Roots {
    trust_domain: String,
    roots: Vec<Root>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Root {
    root_cert: String,
}

impl ConnectIdentity {
    pub(super) async fn fetch(
        consul: &ConsulClient,
        own_name: &str,
    ) -> Result<Self, clients::HttpRequestError> {
        let path = format!("/v1/agent/connect/ca/leaf/{}", clients::form_encode(own_name));
        let leaf = consul.get(&path, "?").await?.response.error_for_status()?.json()?;
        let roots = consul.get("/v1/agent/connect/ca/roots", "?").await?;
        Ok(Self { leaf, roots: roots.response.error_for_status()?.json()? })
    }

    /// Adds transports with this identity to the services of the mesh.
    pub(super) fn apply(&self, delivery: &mut UnmergedProviderConfig, entries: &[Entry]) {
        let mut transports = BTreeMap::new();
        let mut by_source: BTreeMap<String, String> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.is_connect) {
            let namespace = match entry.service.namespace.as_str() {
                "" => "default",
                namespace => namespace,
            };
            let (datacenter, name) = (&entry.node.datacenter, entry.name());
            let transport = normalize_name(&format!("tls-{namespace}-{datacenter}-{name}"));
            let domain = &self.roots.trust_domain;
            let uri = format!("spiffe://{domain}/ns/{namespace}/dc/{datacenter}/svc/{name}");
            by_source.insert(entry.to_instance().id, transport.clone());
            transports.insert(transport, uri);
        }
        let mut used = BTreeSet::new();
        for source in &mut delivery.sources {
            let Some(transport) = by_source.get(&*source.name) else { continue };
            if let Ok(content) = &mut source.content {
                enable_tls(&mut Arc::make_mut(content).configuration, transport);
                used.insert(transport.clone());
            }
        }
        let mut decoded = DecodedConfig::default();
        for (name, uri) in transports.iter().filter(|(name, _)| used.contains(*name)) {
            self.add_transports(&mut decoded, name, uri);
        }
        delivery
            .sources
            .push(ConfigFragment { name: "connect".into(), content: Ok(Arc::new(decoded)) });
    }

    fn add_transports(&self, decoded: &mut DecodedConfig, name: &str, uri: &str) {
        let root_cas: Vec<String> =
            self.roots.roots.iter().map(|root| root.root_cert.clone()).collect();
        let Leaf { certificate, key } = &self.leaf;
        let certificates =
            vec![TlsCertificate { cert_file: certificate.clone(), key_file: key.clone() }];
        let http = ServersTransport {
            insecure_skip_verify: true,
            root_cas: root_cas.clone(),
            certificates: certificates.clone(),
            peer_cert_uri: uri.to_owned(),
            ..ServersTransport::default()
        };
        let tls = TcpTlsClientConfig {
            insecure_skip_verify: true,
            root_cas,
            certificates,
            peer_cert_uri: uri.to_owned(),
            ..TcpTlsClientConfig::default()
        };
        let tcp = TcpServersTransport { tls: Some(tls), ..TcpServersTransport::default() };
        decoded.configuration.http.servers_transports.insert(name.to_owned(), http);
        decoded.configuration.tcp.servers_transports.insert(name.to_owned(), tcp);
        let place = SourceLocation::without_line("Consul Connect".to_owned());
        decoded.record_location(ConfigObjectKind::ServersTransport, name, &place);
        decoded.record_location(ConfigObjectKind::TcpServersTransport, name, &place);
    }
}

/// Switches all services to TLS over the given transport.
fn enable_tls(configuration: &mut Configuration, transport: &str) {
    for service in configuration.http.services.values_mut() {
        let Some(balancer) = &mut Arc::make_mut(service).load_balancer else { continue };
        transport.clone_into(&mut balancer.servers_transport);
        for server in &mut balancer.servers {
            if let Some(("http" | "h2c", rest)) = util::url::split_scheme(&server.url) {
                server.url = format!("https://{rest}");
            }
        }
    }
    for service in configuration.tcp.services.values_mut() {
        let Some(balancer) = &mut service.load_balancer else { continue };
        transport.clone_into(&mut balancer.servers_transport);
        balancer.servers.iter_mut().for_each(|server| server.tls = true);
    }
}

#[cfg(test)]
mod tests {
    use config::dynamic::Service;

    use super::*;

    #[test]
    fn every_scheme_switches_to_tls() {
        for scheme in ["http", "h2c", "https"] {
            let mut service = Service::default();
            let servers = &mut service.load_balancer.get_or_insert_default().servers;
            servers.resize_with(1, Default::default);
            servers[0].url = format!("{scheme}://sidecar:1");
            let mut configuration = Configuration::default();
            configuration.http.services.insert("a".to_owned(), Arc::new(service));
            enable_tls(&mut configuration, "mesh");
            let service = configuration.http.services.values().next().expect("a service");
            let balancer = service.load_balancer.as_ref().expect("a balancer");
            assert_eq!(balancer.servers[0].url, "https://sidecar:1");
        }
    }
}
