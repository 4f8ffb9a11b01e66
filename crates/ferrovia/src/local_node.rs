//! The client for the command socket of the node that runs on this machine.

use std::io;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clients::{BufferedHttpResponse, HttpClientOptions, OutboundHttpClient};
use cluster::COMMAND_SOCKET_NAME;
use config::load_static::StaticConfigSource;
use config::static_config::StaticConfiguration;
use config_check::{container_proxy_args, load_config};
use http::Request;
use serde_json::Value;
use util::terminal::escape_line;

/// The running node for a configuration.
pub(crate) struct LocalNode {
    pub(crate) source: StaticConfigSource,
    socket_path: String,
}

impl LocalNode {
    pub(crate) fn find(args: &[String]) -> Result<Self, ExitCode> {
        let mut loaded = load_config::load_partial(args, &["dataDir"]);
        if loaded.source == StaticConfigSource::Defaults
            && let Some(arguments) = container_proxy_args()
        {
            loaded = load_config::load_partial(&arguments, &["dataDir"]);
        }
        let source = loaded.source.clone();
        Ok(Self::from_config(&crate::require_config(loaded)?, source))
    }

    /// Like [`Self::find`], but never guesses the default instance.
    pub(crate) fn find_configured(args: &[String]) -> Result<Self, ExitCode> {
        let running = Self::find(args)?;
        match running.source {
            StaticConfigSource::Defaults => Err(crate::print_error_lines(NO_CONFIG_MESSAGE)),
            _ => Ok(running),
        }
    }

    pub(crate) fn from_config(
        configuration: &StaticConfiguration,
        source: StaticConfigSource,
    ) -> Self {
        let state_directory = std::env::var("STATE_DIRECTORY").ok();
        let dir = configuration.effective_data_dir(state_directory.as_deref());
        let dir = std::path::absolute(&dir).unwrap_or(dir);
        Self { source, socket_path: dir.join(COMMAND_SOCKET_NAME).display().to_string() }
    }

    pub(crate) fn config_name(&self) -> String {
        match &self.source {
            StaticConfigSource::File(path) => path.display().to_string(),
            other => other.to_string(),
        }
    }

    pub(crate) fn send(
        &self,
        request: http::request::Builder,
    ) -> anyhow::Result<BufferedHttpResponse> {
        self.send_body(request, String::new())
    }

    pub(crate) fn send_body(
        &self,
        request: http::request::Builder,
        body: String,
    ) -> anyhow::Result<BufferedHttpResponse> {
        self.wait_while_refused();
        let url = format!("unix://{}", self.socket_path).parse()?;
        // A reload waits up to 30 seconds for new address lists.
        let (response_bytes_max, timeout) = (256 << 20, Duration::from_secs(60));
        let options = HttpClientOptions { response_bytes_max, timeout, ..Default::default() };
        let client = OutboundHttpClient::new(url, options);
        Ok(client.send_blocking(request.body(body)?)?)
    }

    /// Nothing listens for a moment after a binary upgrade. `ferrovia upgrade` waits for that to
    /// end, but it cannot with `--pid`, and a signal does not.
    fn wait_while_refused(&self) {
        let start = Instant::now();
        let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        while UnixStream::connect(&self.socket_path).is_err_and(is_refused)
            && start.elapsed() < SOCKET_HANDOVER_TIMEOUT
        {
            std::thread::sleep(SOCKET_RETRY_DELAY);
        }
    }

    /// Returns `true` if a node, by default this one, is the last ready one of its cluster. If that
    /// cannot be read, the drain reports why.
    pub(crate) fn is_last_ready(&self, name: Option<&String>) -> bool {
        let nodes = self.send(Request::get("/nodes")).ok().and_then(|it| it.json().ok());
        let nodes: Vec<Value> = nodes.unwrap_or_default();
        let is_named =
            |node: &Value| name.map_or(node["isLocal"] == true, |it| node["name"] == *it);
        nodes.iter().any(|node| node["isLastReady"] == true && is_named(node))
    }

    pub(crate) fn fetch_text(&self, request: http::request::Builder) -> Result<String, ExitCode> {
        let response = self.send(request).map_err(|error| self.report_error(&error))?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        match response.status.is_success() {
            true => Ok(text),
            false => Err(crate::print_error(&format!("ferrovia: {text}"))),
        }
    }

    pub(crate) fn report_error(&self, error: &anyhow::Error) -> ExitCode {
        let error = escape_line(&error.to_string()).into_owned();
        crate::print_error_lines(&format!(
            "ferrovia: {error}\nCheck that Ferrovia is running with this configuration ({}) and \
             that dataDir exists.",
            escape_line(&self.source.to_string())
        ))
    }
}

/// Returns the path of the command socket of the instance that runs with this configuration.
pub(crate) fn socket_path(args: &[String]) -> Result<String, ExitCode> {
    Ok(LocalNode::find_configured(args)?.socket_path)
}

pub(crate) const NO_CONFIG_MESSAGE: &str = "\
ferrovia: no configuration file, flags or environment variables found, so the instance cannot be identified; pass
--configFile=<path>";

/// Short, because the socket of a stopped instance refuses connections too.
const SOCKET_HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);
const SOCKET_RETRY_DELAY: Duration = Duration::from_millis(20);
