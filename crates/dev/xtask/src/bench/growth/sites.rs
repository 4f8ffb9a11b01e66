//! The sites of a run, which every source describes in its own way.

use std::net::SocketAddr;

use serde_json::{Map, Value, json};

use crate::proxy_fixture::HOST;

/// Sites with one router and one service each. Only the first changes: it matches the path
/// `/<version>`.
#[derive(Clone, Copy)]
pub(super) struct Sites {
    pub(super) count: u64,
    pub(super) upstream: SocketAddr,
}

/// One site, in one version.
pub(super) struct Site {
    pub(super) number: u64,
    pub(super) name: String,
    pub(super) hostname: String,
    pub(super) path: String,
    pub(super) upstream: SocketAddr,
}

impl Sites {
    pub(super) fn site(self, number: u64, version: u64) -> Site {
        let (hostname, path) = match number {
            0 => (HOST.to_owned(), format!("/{version}")),
            _ => (format!("site-{number}.test"), "/".to_owned()),
        };
        Site { number, name: format!("site-{number}"), hostname, path, upstream: self.upstream }
    }

    pub(super) fn all(self, version: u64) -> impl Iterator<Item = Site> {
        (0..self.count).map(move |number| self.site(number, version))
    }

    /// Returns the sites that are the same in every version.
    pub(super) fn unchanging(self) -> impl Iterator<Item = Site> {
        self.all(0).skip(1)
    }

    /// Returns the dynamic configuration as JSON.
    pub(super) fn document(self, version: u64) -> Value {
        let (mut routers, mut services) = (Map::new(), Map::new());
        for site in self.all(version) {
            routers.insert(site.name.clone(), json!({"rule": site.rule(), "service": site.name}));
            let servers = json!([{"url": site.url()}]);
            services.insert(site.name, json!({"loadBalancer": {"servers": servers}}));
        }
        json!({"http": {"routers": routers, "services": services}})
    }
}

impl Site {
    pub(super) fn rule(&self) -> String {
        match self.number {
            0 => format!("Host(`{}`) && Path(`{}`)", self.hostname, self.path),
            _ => format!("Host(`{}`)", self.hostname),
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.upstream)
    }

    pub(super) fn labels(&self) -> [(String, String); 2] {
        let (name, port) = (&self.name, self.upstream.port().to_string());
        [
            (format!("traefik.http.routers.{name}.rule"), self.rule()),
            (format!("traefik.http.services.{name}.loadbalancer.server.port"), port),
        ]
    }

    pub(super) fn label_object(&self) -> Value {
        self.labels().into_iter().collect()
    }

    pub(super) fn tags(&self) -> Vec<String> {
        self.labels().map(|(name, value)| format!("{name}={value}")).into()
    }

    /// Returns its entries in a key-value store. The rule comes first.
    pub(super) fn pairs(&self) -> [(String, String); 3] {
        let name = &self.name;
        [
            (format!("traefik/http/routers/{name}/rule"), self.rule()),
            (format!("traefik/http/routers/{name}/service"), name.clone()),
            (format!("traefik/http/services/{name}/loadBalancer/servers/0/url"), self.url()),
        ]
    }
}
