//! Writes object statuses back to the API server.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clients::TokenBucket;
use clients::kubernetes::KubernetesClient;
use http::{Method, StatusCode};
use serde_json::{Map, Value, json};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use util::Backoff;
use util::CompactSort;

use crate::api::ApiVersions;
use crate::object_store::{ClusterState, Kind, Object, object_id, object_key};
use crate::status_conditions;

/// The desired status of an object.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StatusUpdate {
    pub(crate) kind: Kind,
    /// `namespace/name`.
    pub(crate) id: String,
    pub(crate) desired: DesiredStatus,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DesiredStatus {
    /// Sets these fields and keeps the others. Conditions need no `lastTransitionTime`.
    Fields(Map<String, Value>),
    /// This controller's entries in a list shared with other controllers: a route's `parents` or a
    /// policy's `ancestors`. An empty list removes them.
    Entries {
        list_field: &'static str,
        controller: &'static str,
        entries: Vec<Value>,
        foreign_gateways: ForeignGateways,
    },
}

/// Gateways managed by another instance of this controller, whose entries are preserved.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ForeignGateways {
    /// The default namespace of Gateway references.
    pub(crate) default_namespace: String,
    /// `namespace/name`.
    pub(crate) ids: Arc<BTreeSet<String>>,
}

impl ForeignGateways {
    /// Returns `true` if a status entry refers to one of these Gateways.
    fn owns_entry(&self, entry: &Value) -> bool {
        let parent = entry.get("parentRef").or_else(|| entry.get("ancestorRef"));
        let text = |name: &str| parent.and_then(|parent| parent.get(name)).and_then(Value::as_str);
        let name = text("name").unwrap_or_default();
        self.ids.contains(&object_id(text("namespace").unwrap_or(&self.default_namespace), name))
    }
}

impl StatusUpdate {
    /// Returns a key that is unique across kinds.
    pub(crate) fn key(&self) -> String {
        object_key(self.kind, &self.id)
    }
}

impl DesiredStatus {
    /// Returns the fields to write, or `None` if the current status is up to date.
    fn diff(&self, current: &Value, time: &str) -> Option<Map<String, Value>> {
        let mut fields = match self {
            Self::Fields(fields) => fields.clone(),
            Self::Entries { list_field, controller, entries, foreign_gateways } => {
                let known = current.get(list_field).and_then(Value::as_array).into_iter().flatten();
                let stay = known.clone().filter(|entry| {
                    entry["controllerName"] != *controller || foreign_gateways.owns_entry(entry)
                });
                let mut all: Vec<Value> = stay.chain(entries).cloned().collect();
                // Controllers that each move their entries to the end would never stop writing.
                all.compact_sort_by_key(|entry| {
                    known.clone().position(|it| is_same_item(entry, it)).unwrap_or(usize::MAX)
                });
                Map::from_iter([((*list_field).to_owned(), Value::Array(all))])
            }
        };
        merge_fields(&mut fields, current, time);
        let has = |(name, value): (&String, &Value)| match current.get(name) {
            Some(current) => current == value,
            None => value.as_array().is_some_and(Vec::is_empty) || value.is_null(),
        };
        (!fields.iter().all(has)).then_some(fields)
    }
}

fn is_same_item(one: &Value, other: &Value) -> bool {
    IDENTITY_FIELDS.iter().all(|name| one.get(name) == other.get(name))
}

/// Completes the wanted fields with what must be kept of the current ones.
fn merge_fields(fields: &mut Map<String, Value>, current: &Value, time: &str) {
    for (name, value) in fields {
        let current = current.get(name.as_str()).unwrap_or(&Value::Null);
        set_transition_times(value, current, time);
        if name.as_str() == "conditions" {
            status_conditions::merge(value, current);
        }
    }
}

/// Sets `lastTransitionTime` on conditions. An unchanged condition keeps its time.
fn set_transition_times(value: &mut Value, current: &Value, time: &str) {
    match value {
        Value::Array(items) => {
            for item in items {
                let same = |other: &&Value| is_same_item(item, other);
                let counterpart = current.as_array().and_then(|current| current.iter().find(same));
                set_transition_times(item, counterpart.unwrap_or(&Value::Null), time);
            }
        }
        Value::Object(fields) => {
            let is_condition = fields.contains_key("type") && fields.contains_key("status");
            if is_condition && !fields.contains_key(TRANSITION_TIME_FIELD) {
                let is_same = |name: &&str| current.get(*name) == fields.get(*name);
                let before = current.get(TRANSITION_TIME_FIELD).filter(|_| is_same(&"status"));
                // Keep the existing message. Traefik or another Ferrovia release may word the same
                // condition differently, and the two would overwrite each other forever.
                let words = current
                    .get(MESSAGE_FIELD)
                    .filter(|_| CONDITION_STATE_FIELDS.iter().all(is_same))
                    .cloned();
                fields.insert(
                    TRANSITION_TIME_FIELD.to_owned(),
                    before.cloned().unwrap_or_else(|| time.into()),
                );
                fields.extend(words.map(|words| (MESSAGE_FIELD.to_owned(), words)));
            }
            merge_fields(fields, current, time);
        }
        _ => {}
    }
}

/// Writes statuses sequentially in the background, so that a slow API server does not delay
/// routing.
pub(crate) struct StatusWriter {
    writes: mpsc::UnboundedSender<StatusWrite>,
    last_writes: HashMap<String, LastWrite>,
    has_warned: bool,
    task: JoinHandle<()>,
}

/// The last status written to an object.
struct LastWrite {
    desired: DesiredStatus,
    /// The resource version that it was based on. The watch reflects the write a little later.
    resource_version: String,
    written_at: Instant,
    /// How often another writer has overwritten it since.
    overwrite_count: u32,
}

struct StatusWrite {
    status: StatusUpdate,
    current: Value,
    resource_version: String,
}

impl Drop for StatusWriter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl StatusWriter {
    /// Must be called on a runtime.
    pub(crate) fn new(
        api: Arc<KubernetesClient>,
        versions: Arc<ApiVersions>,
        rate_limiter: Option<TokenBucket>,
    ) -> Self {
        let (writes, receiver) = mpsc::unbounded_channel();
        Self {
            writes,
            last_writes: HashMap::new(),
            has_warned: false,
            task: tasks::spawn(run_writer(
                (api, versions),
                receiver,
                rate_limiter,
                RETRY_DELAY_MIN,
            )),
        }
    }

    /// Drops the write history of a deleted object.
    pub(crate) fn remove_history(&mut self, key: &str) {
        self.last_writes.remove(key);
    }

    /// Queues writes for the statuses that are out of date.
    pub(crate) fn enqueue<'a>(
        &mut self,
        statuses: impl Iterator<Item = &'a StatusUpdate>,
        cluster: &ClusterState,
    ) {
        for status in statuses {
            let Some(object) = cluster.get_untracked(status.kind, &status.id) else { continue };
            if status.desired.diff(&object.status, "").is_none() {
                continue;
            }
            if !self.admit_write(status, &object.resource_version) {
                continue;
            }
            let (current, resource_version) =
                (object.status.clone(), object.resource_version.clone());
            // The task lives as long as `self`, so sending cannot fail.
            let _ =
                self.writes.send(StatusWrite { status: status.clone(), current, resource_version });
        }
    }
}

impl StatusWriter {
    /// Returns `true` if a status should be written, and records the write. Two controllers that
    /// publish different addresses would overwrite each other forever, so Ferrovia backs off after
    /// a few rounds.
    fn admit_write(&mut self, status: &StatusUpdate, version: &str) -> bool {
        let (key, written_at) = (status.key(), Instant::now());
        let before = self.last_writes.get(&key).filter(|last| last.desired == status.desired);
        if before.is_some_and(|last| last.resource_version == version) {
            return false;
        }
        let recent = before.filter(|last| written_at - last.written_at < OVERWRITE_WINDOW);
        let overwrite_count = recent.map_or(0, |last| last.overwrite_count + 1);
        if overwrite_count > OVERWRITES_MAX {
            if !std::mem::replace(&mut self.has_warned, true) {
                tracing::warn!(
                    object = key,
                    "another controller keeps overwriting the status, so Ferrovia backs off; let only one controller publish its address"
                );
            }
            return false;
        }
        let (desired, version) = (status.desired.clone(), version.to_owned());
        self.last_writes.insert(
            key,
            LastWrite { desired, resource_version: version, written_at, overwrite_count },
        );
        true
    }
}

async fn run_writer(
    (api, versions): (Arc<KubernetesClient>, Arc<ApiVersions>),
    mut receiver: mpsc::UnboundedReceiver<StatusWrite>,
    rate_limiter: Option<TokenBucket>,
    retry_delay: Duration,
) {
    let (mut refused, mut unpatched) = (Vec::new(), Vec::new());
    // Failed writes to retry, by object.
    let mut failed = BTreeMap::<String, StatusWrite>::new();
    let (mut retries, mut again) = (0, Instant::now());
    loop {
        let writes = tokio::select! {
            write = receiver.recv() => match write {
                Some(write) => vec![write],
                None => return,
            },
            () = sleep_until(again), if !failed.is_empty() => {
                retries += 1;
                std::mem::take(&mut failed).into_values().collect()
            }
        };
        for write in writes {
            if let Some(rate_limiter) = &rate_limiter {
                rate_limiter.acquire().await;
            }
            let (key, kind) = (write.status.key(), write.status.kind);
            let Err(error) = write_status((&api, &versions), &write, &mut unpatched).await else {
                failed.remove(&key);
                continue;
            };
            if failed.is_empty() {
                again = Instant::now()
                    + Backoff::new(retry_delay, RETRY_DELAY_MAX).delay_for_attempt(retries);
            }
            failed.insert(key, write);
            if !refused.contains(&kind) {
                refused.push(kind);
                let line = format!(
                    "{{apiGroups: [{:?}], resources: [{}/status], verbs: [update, patch]}}",
                    kind.group(),
                    kind.plural()
                );
                tracing::warn!(%error, role = line, "failed to write object statuses; routing is not affected");
            }
        }
        if failed.is_empty() {
            retries = 0;
        }
    }
}

/// Writes one status, and rereads the object on a conflict. `unpatched` lists the kinds for which
/// RBAC allows `update` but not `patch`, as in Traefik's roles.
async fn write_status(
    (api, versions): (&KubernetesClient, &ApiVersions),
    write: &StatusWrite,
    unpatched: &mut Vec<Kind>,
) -> Result<(), clients::HttpRequestError> {
    let StatusWrite { status, current: now, resource_version: version } = write;
    let (kind, mut now, mut version) = (status.kind, now.clone(), version.clone());
    let (namespace, name) = status.id.rsplit_once('/').unwrap_or(("", &status.id));
    let path = format!("{}/{name}", kind.list_path(versions.current(kind), namespace));
    let mut whole = None;
    for _ in 0..ATTEMPTS_MAX {
        let is_patched = !unpatched.contains(&kind);
        if is_patched || whole.is_some() {
            let time = util::rfc3339::format(util::unix_seconds(SystemTime::now()).cast_signed());
            let Some(fields) = status.desired.diff(&now, &time) else { return Ok(()) };
            let path = format!("{path}/status");
            let answer = match whole.take().filter(|_| !is_patched) {
                Some(object) => {
                    api.send(Method::PUT, &path, with_status(object, fields).to_string()).await?
                }
                None => {
                    let patch = json!({"metadata": {"resourceVersion": version}, "status": fields});
                    api.merge_patch(&path, patch.to_string()).await?
                }
            };
            match answer.status {
                StatusCode::CONFLICT => {}
                // The object was deleted.
                StatusCode::NOT_FOUND => return Ok(()),
                StatusCode::FORBIDDEN if is_patched => unpatched.push(kind),
                StatusCode::FORBIDDEN => {
                    // The role may allow `patch` next time.
                    unpatched.retain(|it| *it != kind);
                    return answer.error_for_status().map(drop);
                }
                _ => return answer.error_for_status().map(drop),
            }
        }
        let answer = api.send(Method::GET, &path, "").await?;
        if answer.status == StatusCode::NOT_FOUND {
            return Ok(());
        }
        let object: Value = answer.error_for_status()?.json()?;
        let Some(read) = Object::parse(kind, object.clone()) else { return Ok(()) };
        (now, version, whole) = (read.status, read.resource_version, Some(object));
    }
    Ok(())
}

/// Merges fields into the status of an object.
fn with_status(mut object: Value, fields: Map<String, Value>) -> Value {
    match object.get_mut("status").and_then(Value::as_object_mut) {
        Some(status) => {
            status.extend(fields);
            // As in a merge patch, `null` removes a field.
            status.retain(|_, value| !value.is_null());
        }
        None => object["status"] = Value::Object(fields),
    }
    object
}

const ATTEMPTS_MAX: u32 = 5;
/// The initial retry delay for failed writes. It doubles each time.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(300);
/// How often a status is rewritten after another writer has changed it.
const OVERWRITES_MAX: u32 = 3;
/// The time after which an overwrite is considered unrelated to the previous one.
const OVERWRITE_WINDOW: Duration = Duration::from_secs(300);
const TRANSITION_TIME_FIELD: &str = "lastTransitionTime";
const MESSAGE_FIELD: &str = "message";
/// The machine-readable fields of a condition.
const CONDITION_STATE_FIELDS: [&str; 3] = ["status", "reason", "observedGeneration"];
/// The fields that identify a list item.
const IDENTITY_FIELDS: [&str; 5] = ["type", "name", "controllerName", "parentRef", "ancestorRef"];

#[cfg(test)]
mod tests {
    use clients::HttpClientOptions;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn check(wanted: &DesiredStatus, now: Value, expected: Option<Value>) {
        let change = wanted.diff(&now, "now").map(Value::Object);
        assert_eq!(change, expected);
    }

    #[test]
    fn unchanged_status_is_not_written() {
        let condition =
            |time: &str| json!({"type": "Accepted", "status": "True", "lastTransitionTime": time});
        let fields = json!({"conditions": [{"type": "Accepted", "status": "True"}]});
        let Value::Object(fields) = fields else { unreachable!("it is one") };
        let wanted = DesiredStatus::Fields(fields);
        check(&wanted, json!({"conditions": [condition("then")]}), None);
        check(&wanted, json!({}), Some(json!({"conditions": [condition("now")]})));
        let refused = json!({"conditions": [{"type": "Accepted", "status": "False", "lastTransitionTime": "then"}]});
        check(&wanted, refused, Some(json!({"conditions": [condition("now")]})));
    }

    #[test]
    fn foreign_listener_conditions_trigger_no_status_write() {
        let ours = json!({"type": "Accepted", "status": "True", "lastTransitionTime": "then"});
        let theirs = json!({"type": "example.org/DNS", "status": "True"});
        let listeners = json!([{"name": "http", "conditions": [ours]}]);
        let wanted = DesiredStatus::Fields(Map::from_iter([("listeners".to_owned(), listeners)]));
        check(
            &wanted,
            json!({"listeners": [{"name": "http", "conditions": [theirs, ours]}]}),
            None,
        );
    }

    #[test]
    fn position_among_foreign_entries_triggers_no_status_write() {
        let ours = json!({"controllerName": "ours", "parentRef": {"name": "a"}});
        let theirs = json!({"controllerName": "theirs", "parentRef": {"name": "b"}});
        let wanted = DesiredStatus::Entries {
            list_field: "parents",
            controller: "ours",
            entries: vec![ours.clone()],
            foreign_gateways: ForeignGateways::default(),
        };
        check(&wanted, json!({"parents": [ours, theirs]}), None);
        check(&wanted, json!({"parents": [theirs]}), Some(json!({"parents": [theirs, ours]})));
    }

    #[test]
    fn different_condition_message_triggers_no_status_write() {
        let wanted = |reason: &str| {
            let condition =
                json!({"type": "Accepted", "status": "True", "reason": reason, "message": "ours"});
            DesiredStatus::Fields(Map::from_iter([("conditions".to_owned(), json!([condition]))]))
        };
        let said = |reason: &str, message: &str| json!({"conditions": [{"type": "Accepted", "status": "True", "reason": reason, "message": message, "lastTransitionTime": "then"}]});
        check(&wanted("Accepted"), said("Accepted", "theirs"), None);
        check(&wanted("Accepted"), said("Pending", "theirs"), Some(said("Accepted", "ours")));
    }

    #[tokio::test]
    async fn failed_status_write_is_retried() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("a bound socket").to_string();
        let api = KubernetesClient::for_address(address, "http", "", HttpClientOptions::default())
            .expect("an address");
        let (writes, receiver) = mpsc::unbounded_channel();
        tasks::spawn(run_writer((Arc::new(api), Arc::default()), receiver, None, Duration::ZERO));
        let status = StatusUpdate {
            kind: Kind::Ingress,
            id: "shop/web".to_owned(),
            desired: DesiredStatus::Fields(Map::from_iter([("ip".to_owned(), "a".into())])),
        };
        let write = StatusWrite { status, current: json!({}), resource_version: "1".to_owned() };
        assert!(writes.send(write).is_ok());
        for status in ["500 No", "503 No", "200 OK"] {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = Vec::new();
            while !request.ends_with(b"}}") {
                request.push(stream.read_u8().await.expect("a request"));
            }
            let answer =
                format!("HTTP/1.1 {status}\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{{}}");
            stream.write_all(answer.as_bytes()).await.expect("a client");
        }
    }

    /// Traefik's roles have `update` alone.
    #[tokio::test]
    async fn a_status_that_cannot_be_patched_is_replaced() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("a bound socket").to_string();
        let api = KubernetesClient::for_address(address, "http", "", HttpClientOptions::default())
            .expect("an address");
        let status = StatusUpdate {
            kind: Kind::Ingress,
            id: "shop/web".to_owned(),
            desired: DesiredStatus::Fields(Map::from_iter([("ip".to_owned(), "a".into())])),
        };
        let write = StatusWrite { status, current: json!({}), resource_version: "1".to_owned() };
        let mut unpatched = Vec::new();
        let versions = ApiVersions::default();
        let writing = write_status((&api, &versions), &write, &mut unpatched);
        let answering = async {
            let object = r#"{"metadata":{"name":"web","resourceVersion":"2"},"spec":{"x":1},"status":{"old":1}}"#;
            let mut receiver = Vec::new();
            for (status, body) in [("403 No", "{}"), ("200 OK", object), ("200 OK", "{}")] {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut request = Vec::new();
                let is_whole = |request: &[u8]| {
                    let text = String::from_utf8_lossy(request);
                    let (head, body) = text.split_once("\r\n\r\n")?;
                    let head = head.to_ascii_lowercase();
                    let length = head.split("content-length: ").nth(1).unwrap_or("0");
                    let length: usize = length.lines().next()?.parse().ok()?;
                    (body.len() == length).then_some(())
                };
                while is_whole(&request).is_none() {
                    request.push(stream.read_u8().await.expect("a request"));
                }
                receiver.push(String::from_utf8(request).expect("text"));
                let length = body.len();
                let answer = format!(
                    "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                );
                stream.write_all(answer.as_bytes()).await.expect("a client");
            }
            receiver
        };
        let (written, receiver) = tokio::join!(writing, answering);
        written.expect("it is written");
        let path = "/apis/networking.k8s.io/v1/namespaces/shop/ingresses/web";
        assert!(receiver[0].starts_with(&format!("PATCH {path}/status ")));
        assert!(receiver[1].starts_with(&format!("GET {path} ")));
        assert!(receiver[2].starts_with(&format!("PUT {path}/status ")));
        let body = receiver[2].split_once("\r\n\r\n").expect("a body").1;
        let body: Value = serde_json::from_str(body).expect("JSON");
        assert_eq!(body["status"], json!({"old": 1, "ip": "a"}));
        assert_eq!(
            (&body["spec"]["x"], &body["metadata"]["resourceVersion"]),
            (&json!(1), &json!("2"))
        );
        assert_eq!(unpatched, [Kind::Ingress]);
    }

    #[tokio::test(start_paused = true)]
    async fn repeatedly_overwritten_status_is_rate_limited() {
        let (writes, _asked) = mpsc::unbounded_channel();
        let (last_writes, task) = (HashMap::new(), tasks::spawn(async {}));
        let mut writer = StatusWriter { writes, last_writes, has_warned: false, task };
        let status = |address: &str| StatusUpdate {
            kind: Kind::Ingress,
            id: "shop/web".to_owned(),
            desired: DesiredStatus::Fields(Map::from_iter([("ip".to_owned(), address.into())])),
        };
        let mut write = |address, version| writer.admit_write(&status(address), version);
        let written = ["1", "1", "2", "3", "4", "5", "6"].map(|version| write("a", version));
        assert_eq!(written, [true, false, true, true, true, false, false]);
        assert!(write("b", "6"), "it is something else");
        assert!(["7", "8", "9"].into_iter().all(|version| write("b", version)));
        assert!(!write("b", "10"));
        tokio::time::advance(OVERWRITE_WINDOW).await;
        assert!(write("b", "10"), "a new day");
    }

    #[test]
    fn status_update_preserves_parent_entries_of_other_controllers() {
        let entry = |controller: &str, parent: &str| json!({"controllerName": controller, "parentRef": parent});
        let wanted = |entries| DesiredStatus::Entries {
            list_field: "parents",
            controller: "us",
            entries,
            foreign_gateways: ForeignGateways::default(),
        };
        let now = json!({"parents": [entry("them", "a"), entry("us", "a")]});
        check(&wanted(vec![entry("us", "a")]), now.clone(), None);
        check(&wanted(Vec::new()), now, Some(json!({"parents": [entry("them", "a")]})));
        check(&wanted(Vec::new()), json!({}), None);
    }

    #[test]
    fn status_update_preserves_parent_entries_of_another_instances_gateways() {
        let entry = |gateway: &str| json!({"controllerName": "us", "parentRef": {"name": gateway}});
        let ids = Arc::new(BTreeSet::from(["shop/theirs".to_owned()]));
        let foreign_gateways = ForeignGateways { default_namespace: "shop".to_owned(), ids };
        let wanted = DesiredStatus::Entries {
            list_field: "parents",
            controller: "us",
            entries: Vec::new(),
            foreign_gateways,
        };
        let now = json!({"parents": [entry("ours"), entry("theirs")]});
        check(&wanted, now, Some(json!({"parents": [entry("theirs")]})));
    }
}
