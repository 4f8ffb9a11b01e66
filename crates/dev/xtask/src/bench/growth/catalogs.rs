//! Sources that report each replaced instance: Docker and Consul's catalog.

use anyhow::Result;
use serde_json::json;
use testkit::mock_consul::{MockConsul, MockInstance};
use testkit::mock_docker::{MockContainer, MockDocker};

use super::sites::{Site, Sites};
use super::sources::RunningSource;
use crate::proxy_fixture::ProxyFixture;

pub(super) fn start_docker(fixture: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let socket = fixture.directory().join("docker.sock");
    let daemon = MockDocker::start(&socket)?;
    let run = move |site: Site| {
        let (labels, created, address) = (site.labels().into(), site.number, site.upstream);
        daemon.run(&MockContainer { name: site.name, created, address, labels });
    };
    sites.unchanging().for_each(&run);
    let settings = json!({"endpoint": format!("unix://{}", socket.display())});
    Ok(RunningSource::new(settings, move |version| {
        run(sites.site(0, version));
        Ok(())
    }))
}

pub(super) fn start_consul(_: &ProxyFixture, sites: Sites) -> Result<RunningSource<'_>> {
    let consul = MockConsul::start()?;
    let settings = json!({"watch": true, "endpoint": {"address": consul.address}});
    let register = move |site: Site| {
        consul.register(MockInstance {
            id: site.name.clone(),
            tags: site.tags(),
            service: site.name,
            create_index: site.number + 1,
            address: site.upstream,
            status: "passing",
        });
    };
    sites.unchanging().for_each(&register);
    Ok(RunningSource::new(settings, move |version| {
        register(sites.site(0, version));
        Ok(())
    }))
}
