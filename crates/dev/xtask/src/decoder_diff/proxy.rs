//! A long-running proxy that loads mutations through its file provider.

use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::client::{RawClientConnection, TlsOptions};
use testkit::proxy_process::ProxyProcess;
use testkit::wait::wait_for;

use super::mutation::Mutation;
use crate::proxy_fixture::ProxyFixture;

/// The result of one request.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Outcome {
    /// `None` if the proxy closed the connection.
    pub(super) status: Option<u16>,
    headers: Vec<String>,
    /// The host and path that the upstream received.
    forwarded: Option<String>,
}

pub(super) struct ComparedProxy {
    process: Option<ProxyProcess>,
    binary: PathBuf,
    fixture: ProxyFixture,
    placeholders: [(&'static str, String); 3],
    log: File,
}

impl ComparedProxy {
    pub(super) fn start(binary: &Path, upstream: SocketAddr) -> Result<Self> {
        let fixture = ProxyFixture::create("mutations")?;
        fixture.write_static(&format!("  web: {{address: '{}'}}\n", fixture.web_address()), "")?;
        let mut pki = TestPki::new(fixture.directory());
        let issued = pki.issue("a.test")?;
        let placeholders = [
            ("UPSTREAM", upstream.to_string()),
            ("CERTIFICATE", issued.certificate_path.display().to_string()),
            ("PRIVATE_KEY", issued.key_path.display().to_string()),
        ];
        let log = File::create(fixture.directory().join(LOG_FILE))?;
        let binary = std::path::absolute(binary)?;
        let mut proxy = Self { process: None, binary, fixture, placeholders, log };
        proxy.write("shared", &shared_objects())?;
        proxy.restart()?;
        Ok(proxy)
    }

    /// Loads all mutations at once. Only Ferrovia isolates the errors of a file.
    pub(super) fn try_together(&self, mutations: &[Mutation]) -> Result<Vec<Outcome>> {
        for mutation in mutations {
            self.write(&mutation.name, &mutation.file)?;
        }
        for Mutation { name, .. } in mutations {
            wait_for(name, LOAD_TIMEOUT, || Ok(self.has_loaded(name).then_some(())))?;
        }
        let outcomes = mutations.iter().map(|mutation| self.observe(mutation)).collect();
        mutations.iter().try_for_each(|mutation| self.remove(&mutation.name))?;
        outcomes
    }

    /// Loads one mutation into Traefik. Returns `None` if that rejects the file, or panics.
    pub(super) fn try_alone(&mut self, mutation: &Mutation) -> Result<Option<Outcome>> {
        let name = &mutation.name;
        self.write(name, &mutation.file)?;
        let mut output = String::new();
        let is_loaded = wait_for(&mutation.to_string(), LOAD_TIMEOUT, || {
            self.log.read_to_string(&mut output)?;
            if output.contains(&format!("{name}.yml")) || output.contains(PANIC_MARKER) {
                return Ok(Some(false));
            }
            Ok(self.has_loaded(name).then_some(true))
        })?;
        let outcome = is_loaded.then(|| self.observe(mutation)).transpose();
        self.remove(name)?;
        // After a panic, Traefik keeps running but loads nothing more.
        if output.contains(PANIC_MARKER) {
            self.restart()?;
        }
        outcome
    }

    fn restart(&mut self) -> Result<()> {
        self.process = None;
        self.process = Some(self.fixture.start(&self.binary, || self.has_loaded("shared"))?);
        self.log = File::open(self.fixture.directory().join(LOG_FILE))?;
        Ok(())
    }

    /// Writes a file, with a router that shows when it has been loaded. It is a TCP router, because
    /// Traefik activates those after the HTTP and HTTPS routers.
    fn write(&self, name: &str, file: &Value) -> Result<()> {
        let mut file = file.clone();
        file["tcp"]["routers"]["NAME-loaded"] =
            json!({"rule": "HostSNI(`NAME.loaded`)", "service": "app", "tls": {}});
        let mut text = format!("{file:#}").replace("NAME", name);
        for (placeholder, value) in &self.placeholders {
            text = text.replace(placeholder, value);
        }
        self.fixture.write_dynamic(&format!("{name}.yml"), &text)
    }

    fn remove(&self, name: &str) -> Result<()> {
        Ok(fs::remove_file(self.fixture.directory().join(format!("dynamic/{name}.yml")))?)
    }

    fn has_loaded(&self, name: &str) -> bool {
        self.request(&format!("{name}.loaded"), true)
            .is_ok_and(|outcome| outcome.status == Some(200))
    }

    fn observe(&self, mutation: &Mutation) -> Result<Outcome> {
        self.request(&format!("{}.test", mutation.name), mutation.uses_tls)
    }

    fn request(&self, host: &str, uses_tls: bool) -> Result<Outcome> {
        let address = self.fixture.web_address();
        let connection = if uses_tls {
            let options = TlsOptions { sni: Some(host.to_owned()), ..TlsOptions::default() };
            RawClientConnection::connect_tls(address, &options)?
        } else {
            Some(RawClientConnection::connect(address)?)
        };
        let Some(Ok(response)) = connection.map(|mut connection| connection.get(host, "/a/b"))
        else {
            return Ok(Outcome::default());
        };
        let header = |name| Some(format!("{name}: {}", response.head.header(name)?));
        Ok(Outcome {
            status: Some(response.status),
            headers: COMPARED_HEADERS.into_iter().filter_map(header).collect(),
            forwarded: (response.status == 200).then_some(response.body),
        })
    }
}

/// Returns the objects that the samples reference.
fn shared_objects() -> Value {
    // Without a default certificate, Traefik generates an RSA key at each reload.
    let certificate = json!({"certFile": "CERTIFICATE", "keyFile": "PRIVATE_KEY"});
    json!({
        "http": {
            "services": {"app": {"loadBalancer": {"servers": [{"url": "http://UPSTREAM"}]}}},
            "middlewares": {
                "pass": {"addPrefix": {"prefix": "/passed"}},
                "deny": {"ipAllowList": {"sourceRange": ["192.0.2.1"]}},
            },
        },
        "tcp": {"services": {"app": {"loadBalancer": {"servers": [{"address": "UPSTREAM"}]}}}},
        "tls": {"stores": {"default": {"defaultCertificate": certificate}}},
    })
}

const COMPARED_HEADERS: [&str; 6] = [
    "Location",
    "Set-Cookie",
    "X-B",
    "X-Frame-Options",
    "Referrer-Policy",
    "Access-Control-Allow-Origin",
];
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
const LOG_FILE: &str = "proxy.log";
const PANIC_MARKER: &str = "Error in Go routine";
