//! A mock API that lets a provider read each version once.
//!
//! One kind of request waits for the next version: a provider's long poll, or the first request of
//! each regular poll. So the cost of a change does not depend on how many polls fit into it.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use anyhow::Result;
use serde_json::Value;
use testkit::http1_reader::{Http1BodyFraming, Http1MessageReader, MessageHead};

use super::sources::RunningSource;
use crate::bench::action_cost::TIMEOUT;

/// The current version, which the threads of a mock share.
#[derive(Clone, Default)]
pub(super) struct Versions(Arc<(Mutex<VersionState>, Condvar)>);

#[derive(Default)]
struct VersionState {
    current: u64,
    announced: Option<u64>,
    is_awaited: bool,
}

pub(super) struct Request {
    pub(super) target: String,
    pub(super) head: MessageHead,
    /// `null` unless the body is JSON.
    pub(super) body: Value,
}

pub(super) struct VersionedServer {
    pub(super) address: SocketAddr,
    versions: Versions,
}

impl Versions {
    pub(super) fn current(&self) -> u64 {
        self.0.0.lock().expect("no panic").current
    }

    /// Waits for a version that no earlier call has returned for.
    pub(super) fn wait_for_next(&self) {
        let (state, changed) = &*self.0;
        let mut state = state.lock().expect("no panic");
        state.is_awaited = true;
        changed.notify_all();
        let state = changed.wait_while(state, |state| state.announced == Some(state.current));
        let mut state = state.expect("no panic");
        (state.announced, state.is_awaited) = (Some(state.current), false);
    }

    fn wait_for_poll(&self) {
        let (state, changed) = &*self.0;
        let state = state.lock().expect("no panic");
        drop(changed.wait_timeout_while(state, TIMEOUT, |state| !state.is_awaited));
    }

    pub(super) fn into_source(self, settings: Value) -> RunningSource<'static> {
        let versions = self.clone();
        let source = RunningSource::new(settings, move |version| {
            let (state, changed) = &*self.0;
            state.lock().expect("no panic").current = version;
            changed.notify_all();
            Ok(())
        });
        RunningSource { wait_for_poll: Box::new(move || versions.wait_for_poll()), ..source }
    }
}

impl VersionedServer {
    /// Listens until the process exits. `respond` gets the version, and returns `None` for a 404.
    pub(super) fn start(
        must_wait: fn(&Request) -> bool,
        respond: impl Fn(&Request, u64) -> Option<Value> + Clone + Send + 'static,
    ) -> Result<Self> {
        let versions = Versions::default();
        let shared = versions.clone();
        let address = listen(move |stream| serve(stream, &shared, must_wait, &respond))?;
        Ok(Self { address, versions })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn into_source(self, settings: Value) -> RunningSource<'static> {
        self.versions.into_source(settings)
    }
}

impl Request {
    pub(super) fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or_default()
    }

    /// Returns `true` for a blocking query of Consul or Nomad.
    pub(super) fn has_index(&self) -> bool {
        self.target.contains("index=")
    }
}

/// Serves each connection on its own thread, until the process exits.
pub(super) fn listen(
    serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static,
) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            // A client disconnect is not an error.
            thread::spawn(move || stream.set_nodelay(true).and_then(|()| serve(stream)).ok());
        }
    });
    Ok(address)
}

fn serve(
    stream: TcpStream,
    versions: &Versions,
    must_wait: fn(&Request) -> bool,
    respond: impl Fn(&Request, u64) -> Option<Value>,
) -> io::Result<()> {
    let mut reader = Http1MessageReader::new(stream);
    while let Some(head) = reader.read_head()? {
        let body = reader.read_body(head.framing(Http1BodyFraming::None)).bytes;
        let target = head.start_line.split(' ').nth(1).unwrap_or_default().to_owned();
        let request =
            Request { target, head, body: serde_json::from_slice(&body).unwrap_or_default() };
        if must_wait(&request) {
            versions.wait_for_next();
        }
        let version = versions.current();
        let (status, body) = match respond(&request, version) {
            Some(body) => (200, format!("{body}\n")),
            None => (404, String::new()),
        };
        // An index of 0 would mean that queries cannot block.
        let (index, length) = (version + 1, body.len());
        let response = format!(
            "HTTP/1.1 {status} X\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\
             X-Nomad-Index: {index}\r\nX-Consul-Index: {index}\r\nX-Consul-LastContact: 0\r\n\r\n{body}"
        );
        reader.stream.write_all(response.as_bytes())?;
    }
    Ok(())
}
