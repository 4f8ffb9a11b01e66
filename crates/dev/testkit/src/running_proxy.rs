//! A proxy that `ProxyBuilder` started, and simple requests to it.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

use serde_json::Value;

use crate::client::{RawClientConnection, RawResponse, status_code};
use crate::json_merge::merge;
use crate::ports::ReservedPort;
use crate::proxy_process::ProxyProcess;
use crate::rawdata_polling::{self, RawdataWaitCondition};
use crate::temp_dir::TempDir;
use crate::wait::{DEFAULT_TIMEOUT, eventually, wait_for};

/// A proxy with its own directory and ports. It is killed on drop. Its methods panic on failure.
pub struct RunningProxy {
    // Dropped first, while its log exists and its ports are reserved.
    pub(crate) process: ProxyProcess,
    pub(crate) web: ReservedPort,
    pub(crate) api: ReservedPort,
    pub(crate) directory: TempDir,
}

impl RunningProxy {
    /// Returns the address of the entry point `web`.
    pub fn web(&self) -> SocketAddr {
        self.web.address()
    }

    /// Returns the address of the API, ping and metrics.
    pub fn api(&self) -> SocketAddr {
        self.api.address()
    }

    /// Returns the PID.
    pub fn id(&self) -> u32 {
        self.process.pid()
    }

    /// Returns the working directory.
    pub fn directory(&self) -> &TempDir {
        &self.directory
    }

    /// Returns the directory of the file provider.
    pub fn dynamic_dir(&self) -> PathBuf {
        self.directory.join("dynamic")
    }

    /// Returns the path of the static configuration.
    pub fn static_file(&self) -> PathBuf {
        self.directory.join(STATIC_FILE)
    }

    /// Replaces a dynamic configuration file atomically.
    pub fn replace_file(&self, name: &str, content: &str) {
        self.directory.replace(self.dynamic_dir().join(name), content);
    }

    /// Replaces a file with another configuration, and waits until that is in effect.
    #[track_caller]
    pub fn apply_file(&self, name: &str, content: &str) {
        let (before, _) = self.generation();
        self.replace_file(name, content);
        eventually("the next generation", || self.generation().0 > before);
    }

    /// Returns the number of the active configuration, and whether the newest was rejected.
    #[track_caller]
    pub fn generation(&self) -> (u64, bool) {
        generation(self.api())
    }

    /// Merges settings into the static configuration file. `null` removes a key.
    pub fn write_settings(&self, patch: Value) {
        let content = fs::read(self.static_file()).expect("a static configuration");
        let settings = merge(serde_json::from_slice(&content).expect("JSON"), patch);
        self.directory.replace(STATIC_FILE, format!("{settings:#}"));
    }

    /// Writes settings, sends SIGHUP and waits for the reload.
    #[track_caller]
    pub fn reload_with(&self, patch: Value) {
        let count_reloads = || self.log().matches("configuration reloaded").count();
        let before = count_reloads();
        self.write_settings(patch);
        self.signal("HUP");
        eventually("a reload", || count_reloads() > before);
    }

    /// Waits until `/api/rawdata` contains all of `present` and none of `absent`, and returns it.
    #[track_caller]
    pub fn wait_for_config(&mut self, present: &[&str], absent: &[&str]) -> String {
        let [present, absent] =
            [present, absent].map(|all| all.iter().map(|&it| it.to_owned()).collect());
        let condition = RawdataWaitCondition {
            must_contain: present,
            must_not_contain: absent,
            ..Default::default()
        };
        let rawdata =
            rawdata_polling::wait_until(self.api(), &condition, || self.process.check_running());
        rawdata.expect("the configuration").to_string()
    }

    /// Opens a plaintext connection to `web`.
    #[track_caller]
    pub fn connect(&self) -> RawClientConnection {
        RawClientConnection::connect(self.web()).expect("failed to connect to the proxy")
    }

    /// Like [`get`], for `web`.
    pub fn get(&self, host: &str, path: &str) -> (String, String) {
        get(self.web(), host, path)
    }

    /// Requests `/` from `web`. Returns the trimmed body of a 200 response, otherwise the status.
    pub fn body_or_status(&self, host: &str) -> String {
        match RawClientConnection::connect(self.web()).map(|mut it| it.get(host, "/")) {
            Ok(Ok(response)) if response.status == 200 => response.body.trim().to_owned(),
            Ok(Ok(response)) => response.status.to_string(),
            _ => "no response".to_owned(),
        }
    }

    /// Waits until [`Self::body_or_status`] returns `expected`.
    #[track_caller]
    pub fn wait_for_response(&self, host: &str, expected: &str) {
        let mut last = String::new();
        let result = wait_for("a response", PROVIDER_TIMEOUT, || {
            last = self.body_or_status(host);
            Ok((last == expected).then_some(()))
        });
        assert!(result.is_ok(), "{host}: {last}, not {expected}");
    }

    /// Sends a signal, named without `SIG`.
    pub fn signal(&self, name: &str) {
        self.process.signal(name).expect("a running process");
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        self.process.wait(DEFAULT_TIMEOUT).expect("an exit")
    }

    /// Returns `true` if the process has not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.check_running().is_ok()
    }

    /// Returns all output of the process.
    pub fn log(&self) -> String {
        self.process.read_log()
    }
}

/// Like [`RunningProxy::generation`], for the API at this address.
#[track_caller]
pub fn generation(api: SocketAddr) -> (u64, bool) {
    let (_, body) = get(api, "localhost", "/api/overview");
    let generation = &serde_json::from_str::<Value>(&body).expect("JSON")["generation"];
    (generation["number"].as_u64().expect("a number"), generation["rejected"] == true)
}

/// Sends a GET on a new connection. Returns status and body, both empty without a response.
pub fn get(address: SocketAddr, host: &str, path: &str) -> (String, String) {
    let response =
        RawClientConnection::connect(address).map(|mut it| send_get(&mut it, host, path));
    status_and_body(&response.unwrap_or_default())
}

/// Sends a GET and reads as much of the response as arrives.
pub fn send_get(connection: &mut RawClientConnection, host: &str, path: &str) -> RawResponse {
    connection.send(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes());
    connection.read_raw_response("GET", b"", b"")
}

/// Returns the status and body of a response.
pub fn status_and_body(response: &RawResponse) -> (String, String) {
    reply(
        response.head.as_ref().map_or("", status_code),
        &String::from_utf8_lossy(&response.body.bytes),
    )
}

/// Returns a value to compare the result of [`get`] with.
pub fn reply(status: &str, body: &str) -> (String, String) {
    (status.to_owned(), body.to_owned())
}

pub(crate) const STATIC_FILE: &str = "static.yml";
/// Longer than a provider's maximum backoff.
pub(crate) const PROVIDER_TIMEOUT: Duration = Duration::from_secs(40);
