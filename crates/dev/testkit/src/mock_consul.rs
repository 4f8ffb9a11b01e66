//! A mock Consul catalog with blocking queries, written from the API documentation.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use serde_json::{Value, json};

use crate::http1_reader::Http1MessageReader;

/// A running mock catalog.
#[derive(Clone)]
pub struct MockConsul {
    pub address: SocketAddr,
    state: Arc<(Mutex<Catalog>, Condvar)>,
}

/// An instance of a service.
pub struct MockInstance {
    pub id: String,
    pub service: String,
    /// Orders instances by age.
    pub create_index: u64,
    pub address: SocketAddr,
    pub tags: Vec<String>,
    /// The status of its one check: `passing`, `warning` or `critical`.
    pub status: &'static str,
}

#[derive(Default)]
struct Catalog {
    index: u64,
    instances: BTreeMap<String, MockInstance>,
    /// The IDs that were ever registered for each service.
    ids_by_service: BTreeMap<String, BTreeSet<String>>,
}

impl MockConsul {
    /// Listens on a free port until the process exits.
    pub fn start() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let catalog = Mutex::new(Catalog { index: 1, ..Catalog::default() });
        let server =
            Self { address: listener.local_addr()?, state: Arc::new((catalog, Condvar::new())) };
        let serving = server.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = serving.clone();
                // A client disconnect is not an error.
                thread::spawn(move || server.serve(stream).ok());
            }
        });
        Ok(server)
    }

    /// Adds an instance, or replaces the one with its ID.
    pub fn register(&self, instance: MockInstance) {
        self.update(|catalog| {
            let ids = catalog.ids_by_service.entry(instance.service.clone()).or_default();
            ids.insert(instance.id.clone());
            catalog.instances.insert(instance.id.clone(), instance);
        });
    }

    pub fn deregister(&self, id: &str) {
        self.update(|catalog| _ = catalog.instances.remove(id));
    }

    fn update(&self, change: impl FnOnce(&mut Catalog)) {
        let (catalog, changed) = &*self.state;
        let mut catalog = catalog.lock().expect("no panic");
        change(&mut catalog);
        catalog.index += 1;
        changed.notify_all();
    }

    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let (catalog, changed) = &*self.state;
        let mut reader = Http1MessageReader::new(stream);
        while let Some(head) = reader.read_head()? {
            let target = head.start_line.split(' ').nth(1).unwrap_or_default();
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let seen: Option<u64> =
                query.split('&').find_map(|part| part.strip_prefix("index=")?.parse().ok());
            let catalog = catalog.lock().expect("no panic");
            let catalog = changed.wait_while(catalog, |catalog| Some(catalog.index) == seen);
            let catalog = catalog.expect("no panic");
            let (index, body) = (catalog.index, catalog.read(path).to_string());
            drop(catalog);
            let response = format!(
                "HTTP/1.1 200 X\r\nX-Consul-Index: {index}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            reader.stream.write_all(response.as_bytes())?;
        }
        Ok(())
    }
}

impl Catalog {
    fn read(&self, path: &str) -> Value {
        if path == "/v1/catalog/services" {
            let mut services = BTreeMap::from([("consul", Vec::<&String>::new())]);
            for instance in self.instances.values() {
                services.entry(instance.service.as_str()).or_default().extend(&instance.tags);
            }
            return json!(services);
        }
        if path == "/v1/health/state/any" {
            return self.instances.values().map(MockInstance::to_check).collect();
        }
        // Other lists, such as that of sidecar proxies, are empty.
        let service = path.strip_prefix("/v1/health/service/").unwrap_or_default();
        let ids = self.ids_by_service.get(service).into_iter().flatten();
        let instances = ids.filter_map(|id| self.instances.get(id));
        instances.filter(|it| it.service == service).map(MockInstance::to_entry).collect()
    }
}

impl MockInstance {
    fn to_entry(&self) -> Value {
        json!({
            "Node": {"Node": "node", "Address": "127.0.0.1", "Datacenter": "dc1"},
            "Service": {
                "ID": self.id,
                "Service": self.service,
                "Tags": self.tags,
                "Address": self.address.ip(),
                "Port": self.address.port(),
                "CreateIndex": self.create_index,
            },
            "Checks": [self.to_check()],
        })
    }

    fn to_check(&self) -> Value {
        json!({
            "Node": "node",
            "CheckID": format!("service:{}", self.id),
            "ServiceID": self.id,
            "ServiceName": self.service,
            "Status": self.status,
        })
    }
}
