//! Finds the pods of a Service through the Kubernetes API, for when cluster DNS does not.

use std::net::SocketAddr;
use std::path::Path;

use clients::kubernetes::{KubernetesClient, SERVICE_ACCOUNT_DIR};
use clients::{HttpClientOptions, form_encode};
use http::Method;
use serde_json::Value;

pub(crate) struct ServiceLookup {
    api: KubernetesClient,
    path: String,
    port: u16,
}

impl ServiceLookup {
    /// Returns `None` unless `entry` is `NAME.NAMESPACE.svc:PORT`, and this is a pod with a token.
    pub(crate) fn new(entry: &str) -> Option<Self> {
        let (host, port) = entry.split_once(".svc:")?;
        let (name, namespace) = host.split_once('.').filter(|(_, rest)| !rest.contains('.'))?;
        let path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices?resourceVersion=0\
             &labelSelector=kubernetes.io%2Fservice-name%3D{}",
            form_encode(namespace),
            form_encode(name)
        );
        let account = Path::new(SERVICE_ACCOUNT_DIR);
        let api = KubernetesClient::in_cluster(account, HttpClientOptions::default()).ok()?;
        Some(Self { api, path, port: port.parse().ok()? })
    }

    /// Returns no address if the request fails.
    pub(crate) async fn addresses(&self) -> Vec<SocketAddr> {
        let response = self.api.send(Method::GET, &self.path, "").await;
        let slices = response.and_then(|it| it.json::<Value>()).unwrap_or_default();
        ready_addresses(&slices, self.port)
    }
}

fn ready_addresses(slices: &Value, port: u16) -> Vec<SocketAddr> {
    let slices = slices["items"].as_array().into_iter().flatten();
    slices
        .filter_map(|slice| slice["endpoints"].as_array())
        .flatten()
        .filter(|endpoint| endpoint["conditions"]["ready"].as_bool().unwrap_or(true))
        .filter_map(|endpoint| endpoint["addresses"][0].as_str()?.parse().ok())
        .map(|ip| SocketAddr::new(ip, port))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_ready_endpoints_are_seeds() {
        let slices = json!({"items": [{"endpoints": null}, {"endpoints": [
            {"addresses": ["192.0.2.1"]},
            {"addresses": ["192.0.2.2"], "conditions": {"ready": false}},
            {"addresses": []},
        ]}]});
        assert_eq!(ready_addresses(&slices, 1), [SocketAddr::from(([192, 0, 2, 1], 1))]);
        assert!(ready_addresses(&json!({"kind": "Status", "code": 403}), 1).is_empty());
    }
}
