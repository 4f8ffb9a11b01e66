//! The sources of configuration that the benchmark measures: one for each provider.

use anyhow::Result;
use serde_json::Value;

use super::sites::Sites;
use super::{catalogs, files, key_values, kubernetes, polled_apis};
use crate::proxy_fixture::ProxyFixture;

#[derive(Clone, Copy)]
pub(super) struct Source {
    /// The key of the provider in the static configuration, except for `certificates`.
    pub(super) name: &'static str,
    /// Otherwise Traefik lacks the provider, or makes calls that the mock lacks.
    pub(super) serves_traefik: bool,
    pub(super) start: for<'a> fn(&'a ProxyFixture, Sites) -> Result<RunningSource<'a>>,
}

pub(super) struct RunningSource<'a> {
    /// The settings of the provider. They are `null` for files, which every fixture has.
    pub(super) settings: Value,
    pub(super) environment: Vec<(&'static str, String)>,
    /// Returns once the provider would notice a change at once. Only a mock with polls waits.
    pub(super) wait_for_poll: Box<dyn Fn()>,
    /// Publishes a version of the sites. The first call is for version 0, once the proxy runs.
    pub(super) publish: Box<dyn Fn(u64) -> Result<()> + 'a>,
}

impl<'a> RunningSource<'a> {
    pub(super) fn new(settings: Value, publish: impl Fn(u64) -> Result<()> + 'a) -> Self {
        let (wait_for_poll, publish) = (Box::new(|| ()), Box::new(publish));
        Self { settings, environment: Vec::new(), wait_for_poll, publish }
    }
}

impl PartialEq for Source {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

pub(super) const ALL: [Source; 18] = [
    Source { name: "file", serves_traefik: true, start: files::start_sites },
    Source { name: "certificates", serves_traefik: true, start: files::start_certificates },
    Source { name: "rest", serves_traefik: true, start: files::start_rest },
    Source { name: "http", serves_traefik: true, start: polled_apis::start_http },
    Source { name: "docker", serves_traefik: false, start: catalogs::start_docker },
    Source { name: "consulCatalog", serves_traefik: false, start: catalogs::start_consul },
    Source { name: "swarm", serves_traefik: false, start: polled_apis::start_swarm },
    Source { name: "nomad", serves_traefik: false, start: polled_apis::start_nomad },
    Source { name: "rancher", serves_traefik: false, start: polled_apis::start_rancher },
    Source { name: "ecs", serves_traefik: false, start: polled_apis::start_ecs },
    Source { name: "consul", serves_traefik: true, start: key_values::start_consul },
    Source { name: "etcd", serves_traefik: false, start: key_values::start_etcd },
    Source { name: "redis", serves_traefik: true, start: key_values::start_redis },
    Source { name: "zooKeeper", serves_traefik: false, start: key_values::start_zookeeper },
    Source { name: "kubernetesIngress", serves_traefik: false, start: kubernetes::start_ingress },
    Source {
        name: "kubernetesIngressNGINX",
        serves_traefik: false,
        start: kubernetes::start_ingress_nginx,
    },
    Source { name: "kubernetesCRD", serves_traefik: false, start: kubernetes::start_crd },
    Source { name: "kubernetesGateway", serves_traefik: false, start: kubernetes::start_gateway },
];
