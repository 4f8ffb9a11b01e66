//! A mock Kubernetes API server, written from the API documentation. Covers what a proxy needs:
//! paginated lists, watches with bookmarks, both forms of 410, 401, 403, 409, and the status
//! subresource.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

pub const TOKEN: &str = "t0ken";
/// How long a watch lasts.
const WATCH_DURATION: Duration = Duration::from_secs(2);
/// The page size. It overrides the client's `limit`, so that lists are paginated.
const PAGE_LENGTH: usize = 3;

/// The resource type, such as `configmaps`, and `namespace/name`.
type Id = (String, String);

struct ApiServerState {
    resource_version: u64,
    objects: BTreeMap<Id, Value>,
    /// The watch events.
    events: Vec<(u64, Id, Value)>,
    /// Older resource versions have been compacted.
    oldest_version: u64,
    token: String,
    /// Resource types that return 403.
    denied_resources: BTreeSet<String>,
    allows_watch: bool,
    /// Simulates an outage: drops new requests and ends open watches.
    is_down: bool,
    /// Number of denied watches.
    denied_watch_count: usize,
}

/// A running mock API server.
#[derive(Clone)]
pub struct MockKubernetes {
    pub address: SocketAddr,
    state: Arc<(Mutex<ApiServerState>, Condvar)>,
    connection_count: Arc<AtomicUsize>,
}

struct Request {
    method: String,
    path: String,
    query: String,
    token: String,
    content_type: String,
    body: Value,
}

impl MockKubernetes {
    pub fn start(allows_watch: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let stored = ApiServerState {
            resource_version: 1,
            objects: BTreeMap::new(),
            events: Vec::new(),
            oldest_version: 0,
            token: TOKEN.to_owned(),
            denied_resources: BTreeSet::new(),
            allows_watch,
            is_down: false,
            denied_watch_count: 0,
        };
        let stored = Arc::new((Mutex::new(stored), Condvar::new()));
        let server = Self { address, state: stored, connection_count: Arc::default() };
        let serving = server.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                serving.connection_count.fetch_add(1, Ordering::Relaxed);
                let server = serving.clone();
                // A client disconnect is not an error.
                thread::spawn(move || server.serve(stream).ok());
            }
        });
        server
    }

    /// Returns all ConfigMaps.
    pub fn config_maps(&self) -> Vec<Value> {
        self.list("configmaps", "")
    }

    /// Returns the objects of a resource type. `scope` is `namespace/`, or empty for all.
    pub fn list(&self, plural: &str, scope: &str) -> Vec<Value> {
        self.lock().objects_in_scope(plural, scope).cloned().collect()
    }

    pub fn denied_watch_count(&self) -> usize {
        self.lock().denied_watch_count
    }

    /// Returns the number of connections accepted so far.
    pub fn connection_count(&self) -> usize {
        self.connection_count.load(Ordering::Relaxed)
    }

    /// Creates or replaces an object, like `kubectl apply`. `plural` is the resource type, such as
    /// `ingresses`.
    pub fn apply(&self, plural: &str, mut object: Value) {
        let (_, changed) = &*self.state;
        let mut state = self.lock();
        let id = (plural.to_owned(), object_id(&object));
        if let Some(known) = state.objects.get(&id) {
            object["status"] = known["status"].clone();
        }
        state.put(id, object);
        changed.notify_all();
    }

    pub fn delete(&self, plural: &str, id: &str) {
        let mut state = self.lock();
        state.delete((plural.to_owned(), id.to_owned()));
        self.state.1.notify_all();
    }

    pub fn get(&self, plural: &str, id: &str) -> Value {
        let id = (plural.to_owned(), id.to_owned());
        self.lock().objects.get(&id).cloned().unwrap_or_default()
    }

    /// Modifies the state and wakes watchers.
    fn update_state(&self, change: impl FnOnce(&mut ApiServerState)) {
        change(&mut self.lock());
        self.state.1.notify_all();
    }

    /// Compacts the history, so that old resource versions get 410.
    pub fn compact_history(&self) {
        self.update_state(|state| {
            state.resource_version += 1;
            state.oldest_version = state.resource_version;
            state.events.clear();
        });
    }

    pub fn set_down(&self, is_down: bool) {
        self.update_state(|state| state.is_down = is_down);
    }

    pub fn set_token(&self, token: &str) {
        self.update_state(|state| token.clone_into(&mut state.token));
    }

    pub fn deny_resources(&self, plurals: &[&str]) {
        let denied = plurals.iter().map(ToString::to_string).collect();
        self.update_state(|state| state.denied_resources = denied);
    }

    fn lock(&self) -> MutexGuard<'_, ApiServerState> {
        self.state.0.lock().expect("no panic")
    }

    fn serve(&self, mut stream: TcpStream) -> std::io::Result<()> {
        // A response takes several writes, and each page would wait for a delayed ACK.
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream.try_clone()?);
        while let Some(request) = Request::read(&mut reader)? {
            let is_watch = request.query.contains("watch=true");
            let (status, answer) = match self.rejection(&request) {
                Some(refusal) => refusal,
                None if is_watch => return self.serve_watch(stream, &request),
                None => self.respond(request),
            };
            if status == 0 {
                return Ok(());
            }
            let answer = answer.to_string();
            let length = answer.len();
            write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{answer}")?;
        }
        Ok(())
    }

    /// Returns the error response for a rejected request. Status 0 closes the connection.
    fn rejection(&self, request: &Request) -> Option<(u16, Value)> {
        let mut state = self.lock();
        let (plural, _) = request.resource_and_scope();
        let is_watch = request.query.contains("watch=true");
        let is_refused = is_watch && !state.allows_watch;
        state.denied_watch_count += usize::from(is_refused);
        let status = match () {
            () if state.is_down => 0,
            () if request.token != state.token => 401,
            () if is_refused || state.denied_resources.contains(&plural) => 403,
            () if !request.body.is_null() && !request.content_type.ends_with("json") => 415,
            () => return None,
        };
        Some((status, json!({"kind": "Status", "code": status})))
    }

    fn respond(&self, mut request: Request) -> (u16, Value) {
        let (plural, scope) = request.resource_and_scope();
        if let (Some((namespace, _)), Some(metadata)) =
            (scope.split_once('/'), request.body["metadata"].as_object_mut())
        {
            metadata.insert("namespace".to_owned(), json!(namespace));
        }
        let mut state = self.lock();
        let is_status = request.path.ends_with("/status");
        let known = state.objects.get(&(plural.clone(), scope.clone())).cloned();
        let is_item = !scope.is_empty() && !scope.ends_with('/');
        let mut object = match (request.method.as_str(), &known) {
            ("GET", _) if !is_item => return state.list(&plural, &scope, &request.query),
            ("GET", Some(known)) => return (200, known.clone()),
            ("POST", _) => {
                let id = (plural.clone(), object_id(&request.body));
                if state.objects.contains_key(&id) {
                    return (409, json!({"code": 409}));
                }
                request.body
            }
            ("DELETE", Some(_)) => {
                state.delete((plural, scope));
                self.state.1.notify_all();
                return (200, json!({"kind": "Status"}));
            }
            ("PATCH", Some(known)) => apply_merge_patch(known.clone(), &request.body),
            ("PUT", Some(_)) => request.body,
            _ => return (404, json!({"code": 404})),
        };
        let version = &object["metadata"]["resourceVersion"];
        if let Some(known) = &known {
            if !version.is_null() && *version != known["metadata"]["resourceVersion"] {
                return (409, json!({"code": 409}));
            }
            // The status and the rest of the object are updated through separate endpoints.
            let status = if is_status { object["status"].clone() } else { known["status"].clone() };
            if is_status {
                object = known.clone();
            }
            object["status"] = status;
        }
        let object = state.put((plural, object_id(&object)), object);
        self.state.1.notify_all();
        (200, object)
    }

    fn serve_watch(&self, mut stream: TcpStream, request: &Request) -> std::io::Result<()> {
        let (plural, scope) = request.resource_and_scope();
        let mut seen: u64 = request.query_param("resourceVersion").parse().unwrap_or(0);
        if seen < self.lock().oldest_version && seen.is_multiple_of(2) {
            // The other form of 410 is a watch event.
            return write!(
                stream,
                "HTTP/1.1 410 X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
            );
        }
        write!(stream, "HTTP/1.1 200 X\r\nConnection: close\r\n\r\n")?;
        loop {
            let state = self.lock();
            let is_quiet =
                |state: &mut ApiServerState| state.resource_version <= seen && !state.is_down;
            let waited = self.state.1.wait_timeout_while(state, WATCH_DURATION, is_quiet);
            let (state, time) = waited.expect("no panic");
            if state.is_down {
                return Ok(());
            }
            if seen < state.oldest_version {
                drop(state);
                let object = json!({"kind": "Status", "code": 410});
                return writeln!(stream, "{}", json!({"type": "ERROR", "object": object}));
            }
            let is_wanted =
                |(_, (kind, id), _): &&(u64, Id, Value)| *kind == plural && id.starts_with(&scope);
            let seen_count = state.events.partition_point(|(version, ..)| *version <= seen);
            let mut news = String::new();
            for (_, _, event) in state.events[seen_count..].iter().filter(is_wanted) {
                news.push_str(&format!("{event}\n"));
            }
            seen = state.resource_version;
            drop(state);
            if time.timed_out() {
                let object = json!({"metadata": {"resourceVersion": seen.to_string()}});
                return writeln!(stream, "{}", json!({"type": "BOOKMARK", "object": object}));
            }
            stream.write_all(news.as_bytes())?;
        }
    }
}

impl ApiServerState {
    fn put(&mut self, id: Id, mut object: Value) -> Value {
        self.resource_version += 1;
        object["metadata"]["resourceVersion"] = json!(self.resource_version.to_string());
        let before = self.objects.insert(id.clone(), object.clone());
        let kind = if before.is_some() { "MODIFIED" } else { "ADDED" };
        self.events.push((self.resource_version, id, json!({"type": kind, "object": object})));
        object
    }

    fn delete(&mut self, id: Id) {
        if let Some(object) = self.objects.remove(&id) {
            self.resource_version += 1;
            self.events.push((
                self.resource_version,
                id,
                json!({"type": "DELETED", "object": object}),
            ));
        }
    }

    fn objects_in_scope(&self, plural: &str, scope: &str) -> impl Iterator<Item = &Value> {
        let objects = self.objects.iter();
        let objects =
            objects.filter(move |((kind, id), _)| kind == plural && id.starts_with(scope));
        objects.map(|(_, object)| object)
    }

    fn list(&self, plural: &str, scope: &str, query: &str) -> (u16, Value) {
        let after = query.split('&').find_map(|part| part.strip_prefix("continue="));
        let after = after.unwrap_or_default().replace("%2F", "/").replace("%2D", "-");
        let objects = self.objects.range((Excluded((plural.to_owned(), after)), Unbounded));
        let objects = objects.filter(|((kind, id), _)| kind == plural && id.starts_with(scope));
        let mut items: Vec<(&String, &Value)> =
            objects.map(|((_, id), object)| (id, object)).take(PAGE_LENGTH + 1).collect();
        if !query.contains("limit=") {
            let items: Vec<&Value> = self.objects_in_scope(plural, scope).collect();
            let version = self.resource_version.to_string();
            return (200, json!({"metadata": {"resourceVersion": version}, "items": items}));
        }
        let next = match items.len() > PAGE_LENGTH {
            true => items.pop().and(items.last()).map(|(id, _)| (*id).clone()),
            false => None,
        };
        let items: Vec<&Value> = items.into_iter().map(|(_, object)| object).collect();
        let version = self.resource_version.to_string();
        let metadata = json!({"resourceVersion": version, "continue": next.unwrap_or_default()});
        (200, json!({"metadata": metadata, "items": items}))
    }
}

impl Request {
    fn read(reader: &mut BufReader<TcpStream>) -> std::io::Result<Option<Self>> {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        let (mut length, mut token, mut content_type) = (0, String::new(), String::new());
        loop {
            let mut field = String::new();
            reader.read_line(&mut field)?;
            let Some((name, value)) = field.trim_end().split_once(": ") else { break };
            match name.to_ascii_lowercase().as_str() {
                "content-length" => length = value.parse().unwrap_or(0),
                "authorization" => value.trim_start_matches("Bearer ").clone_into(&mut token),
                "content-type" => value.clone_into(&mut content_type),
                _ => {}
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let mut words = line.split(' ');
        let method = words.next().unwrap_or_default().to_owned();
        let target = words.next().unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (path, query) = (path.to_owned(), query.to_owned());
        let body = serde_json::from_slice(&body).unwrap_or_default();
        Ok(Some(Self { method, path, query, token, content_type, body }))
    }

    /// Returns the resource type, such as `ingresses`, and the scope: `namespace/name`,
    /// `namespace/` or empty.
    fn resource_and_scope(&self) -> (String, String) {
        let path = self.path.trim_end_matches("/status");
        let skipped = if path.starts_with("/api/") { 3 } else { 4 };
        let mut words: Vec<&str> = path.split('/').skip(skipped).collect();
        let namespace = match words[..] {
            ["namespaces", namespace, _, ..] => {
                words.drain(..2);
                format!("{namespace}/")
            }
            _ => String::new(),
        };
        let name = words.get(1).copied().unwrap_or_default();
        (words.first().copied().unwrap_or_default().to_owned(), namespace + name)
    }

    fn query_param(&self, name: &str) -> &str {
        let mut parts = self.query.split('&').filter_map(|part| part.split_once('='));
        parts.find(|(known, _)| *known == name).map_or("", |(_, value)| value)
    }
}

fn object_id(object: &Value) -> String {
    let text = |name: &str| object["metadata"][name].as_str().unwrap_or_default();
    match text("namespace") {
        "" => text("name").to_owned(),
        namespace => format!("{namespace}/{}", text("name")),
    }
}

/// Applies a JSON merge patch.
fn apply_merge_patch(mut object: Value, patch: &Value) -> Value {
    if let (Value::Object(fields), Value::Object(changes)) = (&mut object, patch) {
        for (name, change) in changes {
            match change {
                Value::Null => drop(fields.remove(name)),
                Value::Object(_) => {
                    let before = fields.remove(name).unwrap_or_else(|| json!({}));
                    fields.insert(name.clone(), apply_merge_patch(before, change));
                }
                change => drop(fields.insert(name.clone(), change.clone())),
            }
        }
    }
    object
}
