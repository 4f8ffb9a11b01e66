//! Lints for `nginx` services: unsupported directives, and caches in front of access control.

use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind;
use nginx::{Problem, ProblemEffect};
use routing::{ServiceKind, qualify};

use super::{Linter, router_id};
use crate::aggregate::ObjectId;

impl Linter<'_> {
    pub(super) fn check_nginx_services(&mut self) {
        let mut guarded = BTreeSet::new();
        for (name, info) in &self.runtime.services {
            let Some(ServiceKind::Nginx(service)) = info.compiled.as_ref().map(|it| &it.0.kind)
            else {
                continue;
            };
            guarded
                .extend(service.server.access_summary().depends_on_client.then_some(name.as_str()));
            let id = ObjectId::new(ConfigObjectKind::Service, name.as_str());
            for Problem { span, message, block_label, effect } in service.server.problems() {
                let (code, result) = match effect {
                    ProblemEffect::Denies => {
                        ("nginx-denied-block", format!(", so {block_label} answers 403"))
                    }
                    ProblemEffect::Ignored => ("nginx-ignored-directive", String::new()),
                };
                let message = format!("line {} of nginx.config: {message}{result}", span.line);
                self.report(code, &id, "nginx.config", message, "correct or remove the directive");
            }
        }
        if !guarded.is_empty() {
            self.check_auth_bypassing_caches(&guarded);
        }
    }

    /// Reports the caches of routers and services that lead to a block with access control.
    fn check_auth_bypassing_caches(&mut self, guarded: &BTreeSet<&str>) {
        let merged = self.merged;
        let routers = self.runtime.routers.iter().map(|(name, info)| {
            let id = router_id(merged.configured_name(name));
            (id, &**name, &info.router.middlewares, &*info.router.service)
        });
        let services = merged.configuration.http.services.iter().map(|(name, service)| {
            let id = ObjectId::new(ConfigObjectKind::Service, &**name);
            (id, &**name, &service.middlewares, &**name)
        });
        for (id, name, middlewares, service) in routers.chain(services) {
            let stages = self.flatten_chain(name, middlewares);
            if let Some(cache) = stages.iter().find(|stage| self.is_cache(stage))
                && let Some(block) = self.find_reachable_service(&qualify(service, name), guarded)
            {
                let message = format!(
                    "the cache {:?} runs before the nginx service {block:?} checks access",
                    cache.name
                );
                let hint = "move the cache to a service under nginx.upstreams";
                self.report("cache-before-login", &id, "middlewares", message, hint);
            }
        }
    }

    /// Returns one of the `targets` services that is `start` or below it.
    fn find_reachable_service(&self, start: &str, targets: &BTreeSet<&str>) -> Option<String> {
        let (mut pending, mut seen) = (vec![start.to_owned()], BTreeSet::new());
        while let Some(name) = pending.pop() {
            if targets.contains(name.as_str()) {
                return Some(name);
            }
            let Some(service) = self.merged.configuration.http.services.get(&name) else {
                continue;
            };
            let children = service.children().map(|child| qualify(child, &name).into_owned());
            pending.extend(children.filter(|child| seen.insert(child.clone())));
        }
        None
    }
}
