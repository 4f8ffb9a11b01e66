//! Objects that nothing uses.

use std::cell::OnceCell;
use std::collections::HashSet;

use config::decode_dynamic::Kind;
use config::dynamic::Configuration;
use routing::compile::Runtime;
use routing::split_name;

use super::{Advisor, is_users};
use crate::aggregate::{DEFAULT, Id};
use crate::evaluate::references::references;

impl Advisor<'_> {
    /// Finds what no router and no entry point leads to.
    pub(super) fn unused(&mut self) {
        if !self.knows_all_providers() {
            return;
        }
        // What was built is used, and that is all in most configurations.
        let used = OnceCell::new();
        let Runtime { middlewares, services, .. } = self.runtime;
        let configuration = &self.merged.configuration;
        let Configuration { http, tcp, udp, tls } = configuration;
        let kinds: [(Kind, &'static str, Vec<&String>); 8] = [
            (Kind::Middleware, "unused-middleware", {
                middlewares.iter().filter(|it| !it.1.is_compiled).map(|it| it.0).collect()
            }),
            (Kind::Service, "unused-service", {
                services.iter().filter(|it| !it.1.is_compiled).map(|it| it.0).collect()
            }),
            (Kind::ServersTransport, "unused-servers-transport", {
                http.servers_transports.keys().collect()
            }),
            (Kind::TcpMiddleware, "unused-middleware", tcp.middlewares.keys().collect()),
            (Kind::TcpService, "unused-service", tcp.services.keys().collect()),
            (Kind::TcpServersTransport, "unused-servers-transport", {
                tcp.servers_transports.keys().collect()
            }),
            (Kind::UdpService, "unused-service", udp.services.keys().collect()),
            (Kind::TlsOptions, "unused-tls-options", tls.options.keys().collect()),
        ];
        for (kind, code, names) in kinds {
            for name in names.into_iter().filter(|name| is_users(name) && *name != DEFAULT) {
                let id = Id::new(kind, name.as_str());
                if !used.get_or_init(|| self.used()).contains(&id) {
                    let user = match kind {
                        Kind::Middleware => "no router, service or entry point uses it",
                        Kind::TcpMiddleware => "no router uses it",
                        Kind::Service | Kind::TcpService | Kind::UdpService => {
                            "no router leads to it"
                        }
                        Kind::ServersTransport | Kind::TcpServersTransport => {
                            "no service that is used names it"
                        }
                        _ => "no router or entry point names it",
                    };
                    self.say(
                        code,
                        &id,
                        "",
                        user.to_owned(),
                        "remove it, or name it where it belongs",
                    );
                }
            }
        }
    }

    fn used(&self) -> HashSet<Id> {
        let merged = self.merged;
        let routers = merged.routers.keys();
        let mut next: Vec<Id> = routers.map(|name| Id::new(Kind::Router, name.as_str())).collect();
        next.extend(self.named_by_entry_points());
        let Configuration { tcp, udp, .. } = &merged.configuration;
        next.extend(tcp.routers.keys().map(|name| Id::new(Kind::TcpRouter, name.as_str())));
        next.extend(udp.routers.keys().map(|name| Id::new(Kind::UdpRouter, name.as_str())));
        let mut used: HashSet<Id> = next.iter().cloned().collect();
        while let Some(id) = next.pop() {
            for reference in references(&id, merged) {
                if used.insert(reference.clone()) {
                    next.push(reference);
                }
            }
        }
        used
    }

    /// What entry points add to their routers, if they have any. A name without provider is taken
    /// from each router's.
    fn named_by_entry_points(&self) -> Vec<Id> {
        let mut named = Vec::new();
        let configuration = &self.merged.configuration;
        let mut add = |kind: Kind, name: &str, all: &mut dyn Iterator<Item = &String>| {
            if name.contains('@') {
                named.push(Id::new(kind, name));
            } else {
                let same = all.filter(|other| split_name(other).0 == name);
                named.extend(same.map(|other| Id::new(kind, other.as_str())));
            }
        };
        for model in self.merged.models.by_entry_point.values() {
            for name in &model.middlewares {
                add(Kind::Middleware, name, &mut configuration.http.middlewares.keys());
            }
            if let Some(tls) = &model.tls {
                add(Kind::TlsOptions, &tls.options, &mut configuration.tls.options.keys());
            }
        }
        named
    }
}
