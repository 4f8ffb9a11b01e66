//! Many sites in each kind of source, of which the first can be changed.

use std::fmt::Write;
use std::fs;

use anyhow::Result;
use testkit::certificates::TestPki;
use testkit::mock_consul::{MockConsul, MockInstance};
use testkit::mock_docker::{MockContainer, MockDocker};
use testkit::ports::ReservedPort;

use crate::proxy_fixture::{HOST, ProxyFixture};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    File,
    /// One site, and the certificate files of many.
    Certificates,
    Docker,
    ConsulCatalog,
}

pub(super) struct Sites<'a> {
    fixture: &'a ProxyFixture,
    backend: Backend,
    upstream: ReservedPort,
}

enum Backend {
    File { site_count: u64 },
    Docker(MockDocker),
    Consul(MockConsul),
}

/// A copy of the sites before any change, relative to the fixture's directory.
pub(super) const FIRST_VERSION_FILE: &str = "first.yml";

impl Source {
    pub(super) const ALL: [Self; 4] =
        [Self::File, Self::Certificates, Self::Docker, Self::ConsulCatalog];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Certificates => "certificates",
            Self::Docker => "docker",
            Self::ConsulCatalog => "consulCatalog",
        }
    }

    pub(super) fn is_file(self) -> bool {
        matches!(self, Self::File | Self::Certificates)
    }
}

impl<'a> Sites<'a> {
    /// Writes the static configuration, and version 0 of the sites.
    pub(super) fn create(fixture: &'a ProxyFixture, source: Source, count: u64) -> Result<Self> {
        let (backend, provider) = match source {
            Source::File => (Backend::File { site_count: count }, String::new()),
            Source::Certificates => {
                fixture.write_dynamic("certificates.yml", &issue_certificates(fixture, count)?)?;
                (Backend::File { site_count: 1 }, String::new())
            }
            Source::Docker => {
                let socket = fixture.directory().join("docker.sock");
                let provider = format!("  docker: {{endpoint: \"unix://{}\"}}\n", socket.display());
                (Backend::Docker(MockDocker::start(&socket)?), provider)
            }
            Source::ConsulCatalog => {
                let consul = MockConsul::start()?;
                let endpoint = format!("{{address: \"{}\"}}", consul.address);
                (
                    Backend::Consul(consul),
                    format!("  consulCatalog: {{watch: true, endpoint: {endpoint}}}\n"),
                )
            }
        };
        let entry_points = format!("  web: {{address: \"{}\"}}\n", fixture.web_address());
        let metrics = "metrics: {prometheus: {addRoutersLabels: true}}";
        fixture.write_static_with_providers(&entry_points, &provider, metrics)?;
        let sites = Self { fixture, backend, upstream: ReservedPort::reserve()? };
        (1..count).for_each(|number| sites.register(number, 0));
        fs::write(fixture.directory().join(FIRST_VERSION_FILE), sites.file_text(count, 0)?)?;
        sites.change(0)?;
        Ok(sites)
    }

    /// Makes the first site match the path `/<version>`.
    pub(super) fn change(&self, version: u64) -> Result<()> {
        if let Backend::File { site_count } = self.backend {
            return self.fixture.write_dynamic("sites.yml", &self.file_text(site_count, version)?);
        }
        self.register(0, version);
        Ok(())
    }

    /// Starts or replaces the container or catalog entry of a site.
    fn register(&self, number: u64, version: u64) {
        let (name, address) = (format!("site-{number}"), self.upstream.address());
        let (label, rule) = (format!("traefik.http.routers.{name}.rule"), rule(number, version));
        match &self.backend {
            Backend::File { .. } => {}
            Backend::Docker(daemon) => {
                let labels = [(label, rule)].into();
                daemon.run(&MockContainer { name, created: number, address, labels });
            }
            Backend::Consul(consul) => consul.register(MockInstance {
                id: name.clone(),
                service: name,
                create_index: number + 1,
                address,
                tags: vec![format!("{label}={rule}")],
                status: "passing",
            }),
        }
    }

    fn file_text(&self, count: u64, version: u64) -> Result<String> {
        let (mut routers, mut services) = (String::new(), String::new());
        for number in 0..count {
            let rule = rule(number, version);
            writeln!(routers, "    r{number}:\n      rule: {rule}\n      service: s{number}")?;
            writeln!(services, "    s{number}:\n      loadBalancer:\n        servers:")?;
            writeln!(services, "          - url: http://{}", self.upstream.address())?;
        }
        Ok(format!("http:\n  routers:\n{routers}  services:\n{services}"))
    }
}

pub(super) fn site_hostname(number: u64) -> String {
    format!("site-{number}.test")
}

fn rule(number: u64, version: u64) -> String {
    match number {
        0 => format!("Host(`{HOST}`) && Path(`/{version}`)"),
        _ => format!("Host(`{}`)", site_hostname(number)),
    }
}

/// Returns a dynamic file that lists a new certificate for each site.
fn issue_certificates(fixture: &ProxyFixture, count: u64) -> Result<String> {
    let directory = fixture.directory().join("certificates");
    fs::create_dir(&directory)?;
    let (mut authority, mut text) =
        (TestPki::new(&directory), "tls:\n  certificates:\n".to_owned());
    for number in 0..count {
        let issued = authority.issue(&site_hostname(number))?;
        writeln!(text, "    - certFile: {}", issued.certificate_path.display())?;
        writeln!(text, "      keyFile: {}", issued.key_path.display())?;
    }
    Ok(text)
}
