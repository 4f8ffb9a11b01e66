//! Loads objects from files: manifests, and the output of `kubectl get -o yaml` or `helm template`.

use std::sync::Arc;

use config::Diagnostic;
use config::decode::ldap_allowlists::is_allowlist;
use config::located_tree::{ConfigTreeNode, ConfigTreeValue as Tree, Scalar, ScalarKind};
use config::parse::{ParseError, parse_documents};
use config::static_config::StaticConfiguration;
use provider_api::Provider;
use serde_json::{Map, Value};

use crate::api::InformerRegistry;
use crate::object_store::{ClusterState, ClusterView, Kind, Object, ObjectChange};
use crate::{ingress, nginx, nginx_configmap_hints};

/// Kubernetes objects loaded from files, for use without a cluster.
#[derive(Default)]
pub struct Manifests {
    objects: Vec<Arc<Object>>,
    /// The namespace of a workload that runs Ferrovia or Traefik.
    proxy_namespace: Option<String>,
    pub diagnostics: Vec<Diagnostic>,
}

impl Manifests {
    /// Returns `true` if the text contains Kubernetes objects of any kind.
    pub fn is_manifest(text: &str) -> bool {
        let has = |key: &str| {
            text.lines().any(|line| {
                let line = line.trim_start_matches(['{', ' ', '"']);
                line.strip_prefix(key)
                    .is_some_and(|rest| rest.trim_start_matches('"').starts_with(':'))
            })
        };
        has("apiVersion") && has("kind")
    }

    /// Adds the objects of a file. Kinds that the providers do not use are skipped.
    pub fn add_file(&mut self, text: &str, file: &str) {
        match parse_documents(text, file) {
            Ok(documents) => documents.into_iter().for_each(|document| self.add_document(document)),
            Err(ParseError { location, message }) => {
                let mut found = Diagnostic::error("syntax", message).with_location(Some(location));
                if text.contains("{{") {
                    found = found.with_hint(
                        "this looks like a template; check the output of `helm template` instead",
                    );
                }
                self.diagnostics.push(found);
            }
        }
    }

    fn add_document(&mut self, document: ConfigTreeNode) {
        let text = |key: &str| match document.child(key).map(|node| &node.value) {
            Some(Tree::Scalar(scalar)) => scalar.text.as_str(),
            _ => "",
        };
        let (api_version, kind) = (text("apiVersion"), text("kind"));
        if kind.ends_with("List")
            && let Some(items) = document.child("items").and_then(ConfigTreeNode::items)
        {
            items.into_iter().cloned().for_each(|item| self.add_document(item));
            return;
        }
        if kind == "ConfigMap" {
            self.diagnostics.extend(nginx_configmap_hints::check_config_map(&document));
        }
        if ["Deployment", "DaemonSet", "StatefulSet"].contains(&kind) {
            let found = || proxy_namespace(&node_to_json(&document));
            self.proxy_namespace = self.proxy_namespace.take().or_else(found);
        }
        // Only Ferrovia's own pods matter, and they are never in a manifest.
        let known = Kind::find(api_version, kind).filter(|kind| *kind != Kind::Pod);
        let Some(kind) = known else { return };
        let mut value = node_to_json(&document);
        apply_defaults(kind, &mut value);
        match Object::parse(kind, value) {
            Some(mut object) => {
                object.source_tree = Some(Arc::new(document));
                self.objects.push(Arc::new(object));
            }
            None => {
                let message = format!("{} has no name or has invalid values", kind.name());
                let found = Diagnostic::error("invalid-value", message);
                self.diagnostics.push(found.with_location(Some(document.location)));
            }
        }
    }

    /// Creates the providers for these objects: the configured ones, or else those that the objects
    /// need.
    pub fn build_providers(&self, configuration: &StaticConfiguration) -> Vec<Arc<dyn Provider>> {
        let informers =
            InformerRegistry::from_manifests(self.objects.clone(), self.proxy_namespace.clone());
        crate::upcast(crate::build_providers(&self.with_needed_providers(configuration), informers))
    }

    /// Returns a sentence for each Ingress that none of those providers selects. That is no finding,
    /// because another controller may serve it.
    pub fn describe_unselected(&self, configuration: &StaticConfiguration) -> Vec<String> {
        let providers = self.with_needed_providers(configuration).providers;
        let mut cluster = ClusterState::default();
        cluster.is_partial = true;
        cluster.apply(self.objects.iter().cloned().map(ObjectChange::Set));
        let view = ClusterView::new(&cluster);
        let is_selected = |object: &Object| {
            providers.kubernetes_ingress.iter().any(|it| ingress::is_selected(it, &view, object))
                || providers
                    .kubernetes_ingress_nginx
                    .iter()
                    .any(|it| nginx::is_selected(it, &view, object))
        };
        let describe = |object: &Arc<Object>| {
            let class = match class_of(object) {
                Some(class) => format!("whose class is {class:?}"),
                None => "which has no ingressClassName".to_owned(),
            };
            format!("no enabled provider selects Ingress {}, {class}", object.id)
        };
        view.list(Kind::Ingress).filter(|object| !is_selected(object)).map(describe).collect()
    }

    fn with_needed_providers(&self, configuration: &StaticConfiguration) -> StaticConfiguration {
        let mut configuration = configuration.clone();
        let sections = &mut configuration.providers;
        let is_configured = sections.kubernetes_ingress.is_some()
            || sections.kubernetes_crd.is_some()
            || sections.kubernetes_gateway.is_some()
            || sections.kubernetes_ingress_nginx.is_some();
        if !is_configured {
            let ingresses = self.objects.iter().filter(|object| object.kind == Kind::Ingress);
            for ingress in ingresses {
                if is_for_nginx(ingress) {
                    sections.kubernetes_ingress_nginx.get_or_insert_default();
                } else {
                    sections.kubernetes_ingress.get_or_insert_default();
                }
            }
            sections.kubernetes_crd = Some(Default::default());
            if self.objects.iter().any(|object| object.kind == Kind::Gateway) {
                sections.kubernetes_gateway = Some(Default::default());
            }
        }
        configuration
    }
}

/// Returns the namespace of a workload, if it runs the proxy.
fn proxy_namespace(workload: &Value) -> Option<String> {
    let containers = workload.pointer("/spec/template/spec/containers")?.as_array()?;
    let runs_proxy = containers.iter().filter_map(|it| it["image"].as_str()).any(|image| {
        let name = image.rsplit('/').next().and_then(|last| last.split([':', '@']).next());
        matches!(name, Some("ferrovia" | "traefik"))
    });
    runs_proxy.then(|| workload["metadata"]["namespace"].as_str().unwrap_or("default").to_owned())
}

fn class_of(ingress: &Object) -> Option<&str> {
    let class = ingress.spec.get("ingressClassName").and_then(Value::as_str);
    class.or_else(|| ingress.annotation("kubernetes.io/ingress.class"))
}

/// Returns `true` if an Ingress was written for ingress-nginx, and has not been moved from it.
fn is_for_nginx(ingress: &Object) -> bool {
    let class = class_of(ingress);
    if class == Some(ingress::DEFAULT_CLASS) {
        return false;
    }
    let mut annotations = ingress.annotations.keys();
    class.is_some_and(|class| class.contains("nginx"))
        || annotations.any(|name| name.starts_with("nginx.ingress.kubernetes.io/"))
}

/// Applies the API server's defaulting: sets the namespace, and encodes a Secret's `stringData`.
fn apply_defaults(kind: Kind, object: &mut Value) {
    if kind.is_namespaced()
        && let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut)
    {
        metadata.entry("namespace").or_insert_with(|| "default".into());
    }
    if let Some(texts) = object.get("stringData").and_then(Value::as_object).cloned() {
        use base64::Engine;
        let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        let data = object
            .as_object_mut()
            .map(|object| object.entry("data").or_insert_with(|| Map::new().into()));
        if let Some(data) = data.and_then(Value::as_object_mut) {
            data.extend(
                texts
                    .into_iter()
                    .map(|(name, text)| (name, encode(text.as_str().unwrap_or_default()).into())),
            );
        }
    }
}

/// Converts a node tree to the JSON that the API server would return.
fn node_to_json(node: &ConfigTreeNode) -> Value {
    match &node.value {
        Tree::Null => Value::Null,
        Tree::Scalar(Scalar { text, kind }) => match kind {
            ScalarKind::Boolean => Value::Bool(text.eq_ignore_ascii_case("true")),
            ScalarKind::Integer | ScalarKind::Float => {
                serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into())
            }
            ScalarKind::Text => text.as_str().into(),
        },
        Tree::Sequence(nodes) => nodes.iter().map(node_to_json).collect(),
        Tree::Mapping(entries) => {
            // `null` means unset. Templates often produce it. The translation decides on allowlists.
            let entries = entries.iter().filter(|(key, node)| {
                !matches!(node.value, Tree::Null) || is_allowlist("ldap", &key.text)
            });
            let entries = entries.map(|(key, node)| (key.text.clone(), node_to_json(node)));
            Value::Object(entries.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multi_document_yaml_and_json_lists_are_parsed() {
        let mut manifests = Manifests::default();
        let ingress = "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: a}\nspec:\n  rules:\n  - host: a.test\n";
        manifests.add_file(
            &format!(
                "# a comment\n---\n{ingress}---\napiVersion: v1\nkind: Pod\nmetadata: {{name: b}}\n"
            ),
            "a.yml",
        );
        let list = r#"{"apiVersion": "v1", "kind": "List", "items": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "namespace": "n"}, "stringData": {"a": "b"}}]}"#;
        manifests.add_file(list, "b.json");
        assert!(manifests.diagnostics.is_empty(), "{:?}", manifests.diagnostics);
        let ids: Vec<&str> = manifests.objects.iter().map(|object| object.id.as_str()).collect();
        assert_eq!(ids, ["default/a", "n/s"]);
        assert_eq!(manifests.objects[0].location("spec.rules[0].host").to_string(), "a.yml:8:11");
        assert_eq!(manifests.objects[1].data["a"], "Yg==");
        manifests.add_file("apiVersion: v1\nkind: {{ .Kind }}\n", "c.yml");
        assert_eq!(manifests.diagnostics.len(), 1);
    }

    #[test]
    fn null_manifest_fields_parse_as_defaults() {
        let mut manifests = Manifests::default();
        let service = "apiVersion: v1\nkind: Service\nmetadata: {name: a, labels: null}\nspec:\n  ports:\n  - port: 80\n    nodePort: null\n";
        manifests.add_file(service, "a.yml");
        assert!(manifests.diagnostics.is_empty(), "{:?}", manifests.diagnostics);
        let service = manifests.objects[0].as_service().expect("a Service");
        assert_eq!((service.ports[0].port, service.ports[0].node_port), (80, 0));
    }

    #[test]
    fn proxy_namespace_is_that_of_its_workload() {
        let mut manifests = Manifests::default();
        for (namespace, image) in [("shop", "traefik/whoami"), ("edge", "a.test:5000/traefik:v3")] {
            let workload = serde_json::json!({
                "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": namespace},
                "spec": {"template": {"spec": {"containers": [{"image": image}]}}},
            });
            manifests.add_file(&workload.to_string(), "a.json");
        }
        assert_eq!(manifests.proxy_namespace.as_deref(), Some("edge"));
    }

    #[test]
    fn manifests_are_distinguished_from_dynamic_config() {
        assert!(Manifests::is_manifest("kind: Service\napiVersion: v1\n"));
        assert!(Manifests::is_manifest("{\n  \"apiVersion\": \"v1\",\n  \"kind\": \"List\"}"));
        assert!(!Manifests::is_manifest("http:\n  routers: {}\n"));
    }
}
