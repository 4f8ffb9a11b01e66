//! A proxy's configuration files, and the ports that it listens on.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use testkit::client::{RawClientConnection, RequestError};
use testkit::ports::ReservedPort;
use testkit::proxy_process::ProxyProcess;
use testkit::temp_dir::TempDir;

/// The default request hostname.
pub(crate) const HOST: &str = "example.org";

/// The files and ports of a proxy that loads Traefik's configuration. Its API is unauthenticated.
pub(crate) struct ProxyFixture {
    web_port: ReservedPort,
    tls_port: ReservedPort,
    api_port: ReservedPort,
    directory: TempDir,
}

impl ProxyFixture {
    pub(crate) fn create(name: &str) -> Result<Self> {
        let directory = TempDir::create(name)?;
        fs::create_dir(directory.0.join("dynamic"))?;
        let claim = ReservedPort::reserve;
        Ok(Self { web_port: claim()?, tls_port: claim()?, api_port: claim()?, directory })
    }

    /// Writes the static file. Both arguments are lines of YAML.
    pub(crate) fn write_static(&self, entry_points: &str, extra: &str) -> Result<()> {
        self.write_static_with_providers(entry_points, "", extra)
    }

    /// Writes the static file, with more providers than the file provider.
    pub(crate) fn write_static_with_providers(
        &self,
        entry_points: &str,
        providers: &str,
        extra: &str,
    ) -> Result<()> {
        let text = format!(
            "global: {{checkNewVersion: false, sendAnonymousUsage: false}}\n\
             entryPoints:\n  traefik: {{address: \"127.0.0.1:{}\"}}\n{entry_points}\
             providers:\n  providersThrottleDuration: 1ms\n  file: {{directory: {}}}\n{providers}\
             api: {{insecure: true}}\nping: {{}}\n{extra}\n",
            self.api_port.number(),
            self.directory.0.join("dynamic").display(),
        );
        self.replace_file(&self.static_file(), &text)
    }

    /// Returns the address of the plaintext entry point.
    pub(crate) fn web_address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.web_port.number()))
    }

    /// Returns the address of the TLS entry point.
    pub(crate) fn tls_address(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.tls_port.number()))
    }

    /// Returns the address of the entry point for the API and `/ping`.
    pub(crate) fn api_address(&self) -> SocketAddr {
        self.api_port.address()
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory.0
    }

    /// Replaces a dynamic file atomically, as editors and tools do.
    pub(crate) fn write_dynamic(&self, name: &str, text: &str) -> Result<()> {
        self.replace_file(&self.directory.0.join("dynamic").join(name), text)
    }

    /// Overwrites a dynamic file in place, so readers may see partial content.
    pub(crate) fn overwrite_in_place(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.directory.0.join("dynamic").join(name), text).context("a dynamic file")
    }

    /// Starts a proxy and waits until it is ready.
    pub(crate) fn start(&self, binary: &Path, is_ready: impl Fn() -> bool) -> Result<ProxyProcess> {
        let mut proxy = ProxyProcess::start(binary, &self.static_file(), self.directory())?;
        proxy.await_ready(START_TIMEOUT, is_ready)?;
        Ok(proxy)
    }

    /// Sends a request on a new connection and returns its status.
    pub(crate) fn fetch_status(&self, path: &str) -> Result<u16, RequestError> {
        Ok(RawClientConnection::connect(self.web_address())?.get(HOST, path)?.status)
    }

    pub(crate) fn static_file(&self) -> PathBuf {
        self.directory.0.join("static.yml")
    }

    fn replace_file(&self, path: &Path, text: &str) -> Result<()> {
        let new = self.directory.0.join("new");
        fs::write(&new, text)?;
        fs::rename(&new, path).with_context(|| path.display().to_string())
    }
}

pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
