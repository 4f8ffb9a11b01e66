//! Sources that take a whole document: files and the REST provider.

use std::fmt::Write;
use std::fs;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use testkit::certificates::TestPki;
use testkit::client::RawClientConnection;

use super::sites::Sites;
use super::sources::RunningSource;
use crate::proxy_fixture::ProxyFixture;

/// A copy of the sites before any change, relative to the fixture's directory.
pub(super) const FIRST_VERSION_FILE: &str = "first.yml";

pub(super) fn start_sites(fixture: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    fs::write(fixture.directory().join(FIRST_VERSION_FILE), yaml_text(sites, 0)?)?;
    let publish = move |version| fixture.write_dynamic("sites.yml", &yaml_text(sites, version)?);
    Ok(RunningSource::new(Value::Null, publish))
}

/// One site, and the certificate files of all.
pub(super) fn start_certificates(
    fixture: &ProxyFixture,
    sites: Sites,
) -> Result<RunningSource<'_>> {
    let directory = fixture.directory().join("certificates");
    fs::create_dir(&directory)?;
    let mut authority = TestPki::new(&directory);
    let mut text = "tls:\n  certificates:\n".to_owned();
    for site in sites.all(0) {
        let issued = authority.issue(&site.hostname)?;
        writeln!(text, "    - certFile: {}", issued.certificate_path.display())?;
        writeln!(text, "      keyFile: {}", issued.key_path.display())?;
    }
    fixture.write_dynamic("certificates.yml", &text)?;
    start_sites(fixture, Sites { count: 1, ..sites })
}

pub(super) fn start_rest(fixture: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    Ok(RunningSource::new(json!({"insecure": true}), move |version| {
        let body = sites.document(version).to_string();
        let mut connection = RawClientConnection::connect(fixture.api_address())?;
        let head = "PUT /api/providers/rest HTTP/1.1\r\nHost: localhost\r\n\
                    Content-Type: application/json";
        let length = body.len();
        connection.send(format!("{head}\r\nContent-Length: {length}\r\n\r\n{body}").as_bytes());
        let status = connection.read_response()?.status;
        ensure!(status == 200, "the REST provider responded with {status}");
        Ok(())
    }))
}

fn yaml_text(sites: Sites, version: u64) -> Result<String> {
    let (mut routers, mut services) = (String::new(), String::new());
    for site in sites.all(version) {
        let (name, rule) = (&site.name, site.rule());
        writeln!(routers, "    {name}:\n      rule: {rule}\n      service: {name}")?;
        writeln!(services, "    {name}:\n      loadBalancer:\n        servers:")?;
        writeln!(services, "          - url: {}", site.url())?;
    }
    Ok(format!("http:\n  routers:\n{routers}  services:\n{services}"))
}
