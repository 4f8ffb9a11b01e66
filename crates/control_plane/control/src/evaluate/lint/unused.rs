//! Lints for unused objects.

use std::cell::OnceCell;
use std::collections::HashSet;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Configuration;
use routing::compile::RuntimeStatus;
use routing::split_name;

use super::{Linter, is_user_defined};
use crate::aggregate::{DEFAULT_TLS_NAME, ObjectId};
use crate::evaluate::references::references;
use crate::sites::roles::switched_off_middlewares;

impl Linter<'_> {
    /// Reports objects that no router or entry point references, directly or indirectly.
    pub(super) fn check_unused(&mut self) {
        if !self.is_config_complete() {
            return;
        }
        // Compiled objects are in use, so most configurations never need this set.
        let used = OnceCell::new();
        let RuntimeStatus { middlewares, services, .. } = self.runtime;
        let configuration = &self.merged.configuration;
        let Configuration { http, tcp, udp, tls } = configuration;
        let kinds: [(ConfigObjectKind, &'static str, Vec<&String>); 8] = [
            (ConfigObjectKind::Middleware, "unused-middleware", {
                middlewares.iter().filter(|it| !it.1.is_build_attempted).map(|it| it.0).collect()
            }),
            (ConfigObjectKind::Service, "unused-service", {
                services.iter().filter(|it| !it.1.is_build_attempted).map(|it| it.0).collect()
            }),
            (ConfigObjectKind::ServersTransport, "unused-servers-transport", {
                http.servers_transports.keys().collect()
            }),
            (
                ConfigObjectKind::TcpMiddleware,
                "unused-middleware",
                tcp.middlewares.keys().collect(),
            ),
            (ConfigObjectKind::TcpService, "unused-service", tcp.services.keys().collect()),
            (ConfigObjectKind::TcpServersTransport, "unused-servers-transport", {
                tcp.servers_transports.keys().collect()
            }),
            (ConfigObjectKind::UdpService, "unused-service", udp.services.keys().collect()),
            (ConfigObjectKind::TlsOptions, "unused-tls-options", tls.options.keys().collect()),
        ];
        for (kind, code, names) in kinds {
            for name in
                names.into_iter().filter(|name| is_user_defined(name) && *name != DEFAULT_TLS_NAME)
            {
                let id = ObjectId::new(kind, name.as_str());
                if !used.get_or_init(|| self.used_objects()).contains(&id) {
                    let user = match kind {
                        ConfigObjectKind::Middleware => {
                            "not used by any router, service or entry point"
                        }
                        ConfigObjectKind::TcpMiddleware => "not used by any router",
                        ConfigObjectKind::Service
                        | ConfigObjectKind::TcpService
                        | ConfigObjectKind::UdpService => "not used by any router",
                        ConfigObjectKind::ServersTransport
                        | ConfigObjectKind::TcpServersTransport => "not used by any active service",
                        _ => "not used by any router or entry point",
                    };
                    self.report(
                        code,
                        &id,
                        "",
                        user.to_owned(),
                        "remove it, or add the missing reference",
                    );
                }
            }
        }
    }

    fn used_objects(&self) -> HashSet<ObjectId> {
        let merged = self.merged;
        let routers = merged.routers.keys();
        let mut next: Vec<ObjectId> =
            routers.map(|name| ObjectId::new(ConfigObjectKind::Router, name.as_str())).collect();
        next.extend(self.entry_point_references());
        for (name, router) in &merged.routers {
            let kept = switched_off_middlewares(router).map(|it| routing::qualify(it, name));
            next.extend(kept.map(|name| ObjectId::new(ConfigObjectKind::Middleware, name)));
        }
        let Configuration { tcp, udp, .. } = &merged.configuration;
        next.extend(
            tcp.routers
                .keys()
                .map(|name| ObjectId::new(ConfigObjectKind::TcpRouter, name.as_str())),
        );
        next.extend(
            udp.routers
                .keys()
                .map(|name| ObjectId::new(ConfigObjectKind::UdpRouter, name.as_str())),
        );
        let mut used: HashSet<ObjectId> = next.iter().cloned().collect();
        while let Some(id) = next.pop() {
            for reference in references(&id, merged) {
                if used.insert(reference.clone()) {
                    next.push(reference);
                }
            }
        }
        used
    }

    /// Returns the objects that entry points apply to their routers. An unqualified name resolves
    /// in each router's provider.
    fn entry_point_references(&self) -> Vec<ObjectId> {
        let mut named = Vec::new();
        let configuration = &self.merged.configuration;
        let mut add =
            |kind: ConfigObjectKind, name: &str, all: &mut dyn Iterator<Item = &String>| {
                if name.contains('@') {
                    named.push(ObjectId::new(kind, routing::qualify(name, "")));
                } else {
                    let same = all.filter(|other| split_name(other).0 == name);
                    named.extend(same.map(|other| ObjectId::new(kind, other.as_str())));
                }
            };
        for model in self.merged.models.by_entry_point.values() {
            for name in &model.middlewares {
                add(ConfigObjectKind::Middleware, name, &mut configuration.http.middlewares.keys());
            }
            if let Some(tls) = &model.tls {
                add(
                    ConfigObjectKind::TlsOptions,
                    &tls.options,
                    &mut configuration.tls.options.keys(),
                );
            }
        }
        named
    }
}
