//! Reverse index from services and middlewares to their routers, for `usedBy`.

use std::collections::HashMap;

use config::dynamic::ObjectMap;
use routing::compile::RuntimeStatus;
use routing::qualify;

/// The `usedBy` index of a runtime.
#[derive(Debug, Default)]
pub(crate) struct UsedByIndex {
    pub(crate) services: RoutersByObject,
    pub(crate) middlewares: RoutersByObject,
    pub(crate) tcp_services: RoutersByObject,
    pub(crate) udp_services: RoutersByObject,
}

/// Routers that reference each object, sorted by name.
#[derive(Debug, Default)]
pub(crate) struct RoutersByObject(HashMap<String, Vec<String>>);

impl UsedByIndex {
    /// Builds the index in time linear in the number of objects.
    pub(crate) fn new(runtime: &RuntimeStatus) -> Self {
        let mut index = Self::default();
        for (name, info) in &runtime.routers {
            index.services.add_reference(&info.router.service, name, &runtime.services);
            for middleware in &info.router.middlewares {
                index.middlewares.add_reference(middleware, name, &runtime.middlewares);
            }
        }
        for (name, info) in &runtime.tcp_routers {
            index.tcp_services.add_reference(&info.settings.service, name, &runtime.tcp_services);
        }
        for (name, info) in &runtime.udp_routers {
            index.udp_services.add_reference(&info.settings.service, name, &runtime.udp_services);
        }
        index
    }
}

impl RoutersByObject {
    /// Returns the routers that reference an object.
    pub(crate) fn get(&self, name: &str) -> Vec<&str> {
        self.0.get(name).map(|users| users.iter().map(String::as_str).collect()).unwrap_or_default()
    }

    /// Records a reference to an object, if the object exists.
    fn add_reference<T>(&mut self, object: &str, router: &str, objects: &ObjectMap<T>) {
        let object = qualify(object, router);
        if objects.contains_key(&*object) {
            let users = self.0.entry(object.into_owned()).or_default();
            // Traefik: lists a router twice if it references the object twice.
            if users.last().is_none_or(|last| last != router) {
                users.push(router.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use config::dynamic::Router;
    use routing::compile::{RouterInfo, ServiceInfo};

    use super::*;

    #[test]
    fn used_by_lists_only_references_to_existing_objects() {
        let router = |service: &str| {
            let router = Router { service: service.to_owned(), ..Router::default() };
            RouterInfo { router: router.into(), ..RouterInfo::default() }
        };
        let runtime = RuntimeStatus {
            routers: [("a@file", "app"), ("b@docker", "app@file"), ("c@docker", "app")]
                .map(|(name, service)| (name.to_owned(), router(service)))
                .into(),
            services: [("app@file".to_owned(), ServiceInfo::default())].into(),
            ..RuntimeStatus::default()
        };
        let index = UsedByIndex::new(&runtime);
        assert_eq!(index.services.get("app@file"), ["a@file", "b@docker"]);
        assert!(index.services.get("app@docker").is_empty());
    }
}
