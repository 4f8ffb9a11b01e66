//! Reconciles the objects that Ferrovia creates. Each is owned by a user's object and deleted with
//! it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use clients::kubernetes::KubernetesClient;
use http::{Method, StatusCode};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use crate::api::ApiVersions;
use crate::names::short_hash;
use crate::object_store::{ClusterState, Kind, Object};

/// The desired state of a managed object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ManagedObject {
    pub(crate) kind: Kind,
    /// `namespace/name`.
    pub(crate) id: String,
    /// `None` if the object should not exist.
    body: Option<Value>,
    /// A hash of the desired state, stored in an annotation to detect changes.
    state_hash: String,
}

impl ManagedObject {
    /// `body` must have metadata with annotations.
    pub(crate) fn new(kind: Kind, id: String, mut body: Value) -> Self {
        let state_hash = short_hash(&body.to_string());
        body["metadata"]["annotations"][FIELDS_ANNOTATION] =
            optional_fields(&body).join(",").into();
        body["metadata"]["annotations"][MANAGED_ANNOTATION] = state_hash.as_str().into();
        Self { kind, id, body: Some(body), state_hash }
    }

    pub(crate) fn deletion(kind: Kind, id: String) -> Self {
        Self { kind, id, body: None, state_hash: String::new() }
    }

    #[cfg(test)]
    pub(crate) fn body(&self) -> &Value {
        self.body.as_ref().unwrap_or(&Value::Null)
    }

    fn key(&self) -> String {
        crate::object_store::object_key(self.kind, &self.id)
    }

    /// Returns the action that reconciles the object, or `None` if it is up to date or Ferrovia
    /// does not manage the existing object.
    fn reconcile_action(&self, current: Option<&Object>) -> Option<ReconcileAction> {
        match (&self.body, current) {
            (None, None) => None,
            (_, Some(current)) if !is_managed(current) => None,
            (None, Some(_)) => Some(ReconcileAction::Remove),
            (Some(body), None) => Some(ReconcileAction::Create(body.clone())),
            (Some(body), Some(current)) => {
                let is_current = current.annotation(MANAGED_ANNOTATION) == Some(&self.state_hash)
                    && current.annotations.contains_key(FIELDS_ANNOTATION);
                (!is_current).then(|| ReconcileAction::Change(build_patch(body, current)))
            }
        }
    }
}

/// Lists the fields of a body that a later one may lack, such as `labels:team`.
fn optional_fields(body: &Value) -> Vec<String> {
    let fields = OPTIONAL_SECTIONS.into_iter().flat_map(|(name, pointer)| {
        let section = body.pointer(pointer).and_then(Value::as_object);
        section.into_iter().flatten().map(move |(key, _)| format!("{name}:{key}"))
    });
    fields.collect()
}

/// Returns the merge patch for a body. It also removes the fields that Ferrovia wrote earlier and no
/// longer wants, but none that a user or another controller has added.
fn build_patch(body: &Value, current: &Object) -> Value {
    let mut patch = body.clone();
    let written = current.annotation(FIELDS_ANNOTATION).unwrap_or_default().split(',');
    for (name, key) in written.filter_map(|field| field.split_once(':')) {
        let pointer = OPTIONAL_SECTIONS.into_iter().find(|(known, _)| *known == name);
        let section = pointer.and_then(|(_, pointer)| patch.pointer_mut(pointer)?.as_object_mut());
        if let Some(section) = section {
            section.entry(key).or_insert(Value::Null);
        }
    }
    patch
}

const OPTIONAL_SECTIONS: [(&str, &str); 3] =
    [("annotations", "/metadata/annotations"), ("labels", "/metadata/labels"), ("spec", "/spec")];

/// Returns `true` if Ferrovia created the object.
pub(crate) fn is_managed(object: &Object) -> bool {
    object.annotations.contains_key(MANAGED_ANNOTATION)
}

/// The annotation that marks managed objects.
const MANAGED_ANNOTATION: &str = "ferrovia-made";
/// The annotation that has the [`optional_fields`] of the last write.
const FIELDS_ANNOTATION: &str = "ferrovia-made-fields";

#[derive(Clone, Debug, PartialEq)]
enum ReconcileAction {
    Create(Value),
    Change(Value),
    Remove,
}

/// Creates, updates and deletes managed objects in the background.
pub(crate) struct ObjectReconciler {
    writes: mpsc::UnboundedSender<PendingWrite>,
    /// The last write for each object, kept until the watch reflects it.
    last_writes: HashMap<String, (String, String)>,
    task: JoinHandle<()>,
}

struct PendingWrite {
    object: ManagedObject,
    action: ReconcileAction,
}

impl Drop for ObjectReconciler {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ObjectReconciler {
    /// Must be called on a runtime.
    pub(crate) fn new(api: Arc<KubernetesClient>, versions: Arc<ApiVersions>) -> Self {
        let (writes, receiver) = mpsc::unbounded_channel();
        Self {
            writes,
            last_writes: HashMap::new(),
            task: tasks::spawn(run_writer(api, versions, receiver)),
        }
    }

    /// Queues the writes that bring the cluster to the desired state.
    pub(crate) fn reconcile<'a>(
        &mut self,
        all: impl Iterator<Item = &'a ManagedObject>,
        cluster: &ClusterState,
    ) {
        for owned in all {
            let now = cluster.get_untracked(owned.kind, &owned.id);
            let key = owned.key();
            let Some(action) = owned.reconcile_action(now.map(|now| &**now)) else {
                self.last_writes.remove(&key);
                continue;
            };
            let version = now.map(|now| now.resource_version.clone()).unwrap_or_default();
            let receiver = (owned.state_hash.clone(), version);
            if self.last_writes.get(&key) == Some(&receiver) {
                continue;
            }
            self.last_writes.insert(key, receiver);
            // The task lives as long as `self`, so sending cannot fail.
            let _ = self.writes.send(PendingWrite { object: owned.clone(), action });
        }
    }
}

async fn run_writer(
    api: Arc<KubernetesClient>,
    versions: Arc<ApiVersions>,
    mut receiver: mpsc::UnboundedReceiver<PendingWrite>,
) {
    let mut failed = BTreeMap::<String, PendingWrite>::new();
    let (mut retry_at, mut warned) = (Instant::now(), Vec::new());
    loop {
        let wishes = tokio::select! {
            write = receiver.recv() => match write {
                Some(write) => vec![write],
                None => return,
            },
            () = sleep_until(retry_at), if !failed.is_empty() => {
                std::mem::take(&mut failed).into_values().collect()
            }
        };
        for write in wishes {
            let (key, kind) = (write.object.key(), write.object.kind);
            let Err(error) = apply_write(&api, &versions, &write).await else {
                failed.remove(&key);
                continue;
            };
            if failed.is_empty() {
                retry_at = Instant::now() + RETRY_DELAY;
            }
            failed.insert(key, write);
            if !warned.contains(&kind) {
                warned.push(kind);
                let line = format!(
                    "{{apiGroups: [{:?}], resources: [{}], verbs: [create, patch, delete]}}",
                    kind.group(),
                    kind.plural()
                );
                tracing::warn!(%error, role = line, "failed to reconcile an object for a Gateway");
            }
        }
    }
}

async fn apply_write(
    api: &KubernetesClient,
    versions: &ApiVersions,
    write: &PendingWrite,
) -> Result<(), clients::HttpRequestError> {
    let kind = write.object.kind;
    let (namespace, name) = write.object.id.split_once('/').unwrap_or(("", &write.object.id));
    let all = kind.list_path(versions.current(kind), namespace);
    let one = format!("{all}/{name}");
    let answer = match &write.action {
        ReconcileAction::Create(body) => api.send(Method::POST, &all, body.to_string()).await?,
        ReconcileAction::Change(body) => api.merge_patch(&one, body.to_string()).await?,
        ReconcileAction::Remove => api.send(Method::DELETE, &one, "").await?,
    };
    match answer.status {
        // Another Ferrovia pod was faster. The watch will show its result.
        StatusCode::CONFLICT | StatusCode::NOT_FOUND => Ok(()),
        _ => answer.error_for_status().map(drop),
    }
}

const RETRY_DELAY: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reconcile_acts_only_when_desired_state_differs() {
        let wanted = |port: u16| {
            let body =
                json!({"metadata": {"name": "a", "annotations": {}}, "spec": {"port": port}});
            ManagedObject::new(Kind::Service, "shop/a".to_owned(), body)
        };
        let made = wanted(1).body.and_then(|body| Object::parse(Kind::Service, body));
        let made = made.expect("an object");
        assert_eq!(wanted(1).reconcile_action(Some(&made)), None);
        assert!(matches!(
            wanted(2).reconcile_action(Some(&made)),
            Some(ReconcileAction::Change(_))
        ));
        assert!(matches!(wanted(1).reconcile_action(None), Some(ReconcileAction::Create(_))));
        let gone = ManagedObject::deletion(Kind::Service, "shop/a".to_owned());
        assert_eq!(
            (gone.reconcile_action(Some(&made)), gone.reconcile_action(None)),
            (Some(ReconcileAction::Remove), None)
        );
    }

    #[test]
    fn patch_removes_only_the_fields_that_ferrovia_wrote() {
        let wanted = |annotations: Value, spec: Value| {
            let body = json!({"metadata": {"name": "a", "annotations": annotations}, "spec": spec});
            ManagedObject::new(Kind::Service, "shop/a".to_owned(), body)
        };
        let before = wanted(json!({"scheme": "public"}), json!({"loadBalancerIP": "192.0.2.7"}));
        let mut current = before.body.expect("a body");
        current["metadata"]["annotations"]["foreign"] = "kept".into();
        let current = Object::parse(Kind::Service, current).expect("an object");
        let action = wanted(json!({}), json!({})).reconcile_action(Some(&current));
        let Some(ReconcileAction::Change(patch)) = action else { panic!("{action:?}") };
        assert_eq!(patch["spec"], json!({"loadBalancerIP": null}));
        assert_eq!(patch.pointer("/metadata/annotations/scheme"), Some(&Value::Null));
        assert_eq!(patch.pointer("/metadata/annotations/foreign"), None);
    }

    #[test]
    fn unmanaged_objects_are_never_changed_or_deleted() {
        let theirs = json!({"metadata": {"name": "a", "namespace": "shop"}});
        let theirs = Object::parse(Kind::Service, theirs).expect("an object");
        let body = json!({"metadata": {"name": "a", "annotations": {}}});
        let wanted = ManagedObject::new(Kind::Service, "shop/a".to_owned(), body);
        assert_eq!(wanted.reconcile_action(Some(&theirs)), None);
        assert_eq!(
            ManagedObject::deletion(Kind::Service, "shop/a".to_owned())
                .reconcile_action(Some(&theirs)),
            None
        );
    }
}
