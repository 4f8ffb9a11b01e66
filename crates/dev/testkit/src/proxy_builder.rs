//! Configures and starts the proxy under test.

use std::ffi::OsStr;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::json_merge::merge;
use crate::ports::ReservedPort;
use crate::proxy_process::{ProxyProcess, isolated_command};
use crate::running_proxy::{PROVIDER_TIMEOUT, RunningProxy, STATIC_FILE};
use crate::temp_dir::TempDir;
use crate::wait::eventually_within;

/// The configuration of a proxy under test. Its methods panic on failure.
///
/// [`Self::start`] provides a working directory, the entry points `web` and `traefik`, the API,
/// ping and a file provider for `dynamic/`. [`Self::spawn_in`] provides nothing.
#[must_use]
pub struct ProxyBuilder {
    command: Command,
    config_file: PathBuf,
    patches: Vec<Value>,
    directory: Option<TempDir>,
    files: Vec<(String, String)>,
    has_data_dir: bool,
    web_port: Option<ReservedPort>,
}

impl ProxyBuilder {
    /// Creates a builder for a binary.
    pub fn new(binary: impl AsRef<Path>) -> Self {
        let mut command = isolated_command(binary.as_ref());
        command.env_remove("KUBECONFIG").env_remove("KUBERNETES_SERVICE_HOST");
        Self {
            command,
            config_file: STATIC_FILE.into(),
            patches: Vec::new(),
            directory: None,
            files: Vec::new(),
            has_data_dir: false,
            web_port: None,
        }
    }

    /// Merges settings into the static configuration. `null` removes a key.
    pub fn settings(mut self, patch: Value) -> Self {
        self.patches.push(patch);
        self
    }

    /// Adds an entry point, or merges options into it.
    pub fn entry_point(self, name: &str, options: Value) -> Self {
        self.settings(json!({"entryPoints": {name: options}}))
    }

    /// Merges options into the entry point `web`.
    pub fn web(self, options: Value) -> Self {
        self.entry_point("web", options)
    }

    /// Uses this port for the entry point `web`, so that a peer can know it before the start.
    pub fn web_port(self, port: ReservedPort) -> Self {
        Self { web_port: Some(port), ..self }
    }

    /// Merges options into the section `api`.
    pub fn api(self, options: Value) -> Self {
        self.settings(json!({"api": options}))
    }

    /// Uses these providers instead of the file provider.
    pub fn providers(self, providers: Value) -> Self {
        self.settings(json!({"providers": {"file": null}}))
            .settings(json!({"providers": providers}))
    }

    /// Writes a JSON access log to a file.
    pub fn access_log(self, path: &Path) -> Self {
        self.settings(json!({"accessLog": {"filePath": path, "format": "json"}}))
    }

    /// Sets `dataDir` to the absolute path of `data` in the working directory.
    pub fn with_data_dir(self) -> Self {
        Self { has_data_dir: true, ..self }
    }

    /// Adds the dynamic configuration file `r.yml`.
    pub fn routes(self, content: &str) -> Self {
        self.files(&[("r.yml", content)])
    }

    /// Adds dynamic configuration files, given by name and content.
    pub fn files(mut self, files: &[(&str, &str)]) -> Self {
        self.files.extend(files.iter().map(|&(name, content)| (name.into(), content.into())));
        self
    }

    /// Uses a prepared working directory.
    pub fn directory(self, directory: TempDir) -> Self {
        Self { directory: Some(directory), ..self }
    }

    /// Sets an environment variable.
    pub fn env(self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.envs([(name, value)])
    }

    /// Sets environment variables.
    pub fn envs<'a, V: AsRef<OsStr>>(
        mut self,
        pairs: impl IntoIterator<Item = (&'a str, V)>,
    ) -> Self {
        self.command.envs(pairs);
        self
    }

    /// Makes [`Self::spawn_in`] use this static configuration file instead of `static.yml`.
    pub fn config_file(self, path: impl Into<PathBuf>) -> Self {
        Self { config_file: path.into(), ..self }
    }

    /// Starts the proxy, and waits for the router `r@file`.
    #[track_caller]
    pub fn start(self) -> RunningProxy {
        self.start_with_router("r@file")
    }

    /// Starts the proxy, and waits for a router.
    #[track_caller]
    pub fn start_with_router(self, router: &str) -> RunningProxy {
        let mut proxy = self.spawn_with_defaults();
        proxy.wait_for_config(&[router], &[]);
        proxy
    }

    /// Starts the proxy, and waits only until it listens.
    #[track_caller]
    pub fn start_listening(self) -> RunningProxy {
        self.spawn_with_defaults()
    }

    /// Starts the process in the caller's directory, without defaults and without waiting. If there
    /// are no settings, the static configuration file must exist.
    #[track_caller]
    pub fn spawn_in(mut self, directory: &Path) -> ProxyProcess {
        let needs_defaults = self.directory.is_some() || !self.files.is_empty();
        assert!(!needs_defaults, "`directory`, `routes` and `files` need `start`");
        fs::create_dir_all(directory).expect("failed to create the working directory");
        if self.has_data_dir {
            self.patches.push(json!({"dataDir": directory.join("data")}));
        }
        if !self.patches.is_empty() {
            let settings = self.patches.into_iter().fold(Value::Null, merge);
            fs::write(directory.join(&self.config_file), format!("{settings:#}"))
                .expect("failed to write the static configuration");
        }
        self.command.arg(format!("--configFile={}", self.config_file.display()));
        ProxyProcess::spawn_with_own_state(&mut self.command, directory)
            .expect("failed to start the proxy")
    }

    #[track_caller]
    fn spawn_with_defaults(mut self) -> RunningProxy {
        let directory = self.directory.take().unwrap_or_else(|| TempDir::new("test"));
        let reserve_port = || ReservedPort::reserve().expect("a free port");
        let (web, api) = (self.web_port.take().unwrap_or_else(reserve_port), reserve_port());
        let dynamic = directory.join("dynamic");
        fs::create_dir_all(&dynamic).expect("failed to create the provider's directory");
        for (name, content) in self.files.drain(..) {
            directory.write(dynamic.join(name), content);
        }
        let defaults = json!({
            "entryPoints": {
                "web": {"address": web.address()},
                "traefik": {"address": api.address()},
            },
            "providers": {"providersThrottleDuration": "1ms", "file": {"directory": dynamic}},
            "api": {"insecure": true},
            "ping": {},
        });
        self.patches.insert(0, defaults);
        let has_default_log = self.patches.iter().all(|patch| patch["log"].is_null());
        let mut process = self.config_file(directory.join(STATIC_FILE)).spawn_in(&directory);
        // Entry points open in name order, so the API responds before `web` listens. They are
        // logged once all are open. Prefer the log, because a probe would reach TCP routers.
        eventually_within("the entry points listen", PROVIDER_TIMEOUT, || {
            process.check_running().expect("a running proxy");
            match has_default_log {
                true => process.read_log().contains(" listens on "),
                false => TcpStream::connect(web.address()).is_ok(),
            }
        });
        RunningProxy { process, web, api, directory }
    }
}
