//! Keeps a cache from serving responses that it stored before a guard was added behind it.
//!
//! A cache stores no response whose request has reached a later guard. A reload can send a cached
//! URL through a guard, so each layout of routers, services and guards gets its own partition.

use std::hash::{DefaultHasher, Hash, Hasher};

use exchange::Stage;

use crate::{RouteTarget, Service, ServiceKind};

/// Partitions the caches in `stages` that have a guard behind them. `add_target` adds what follows
/// the stages.
pub(super) fn assign(stages: &mut [Stage], add_target: impl Fn(&mut GuardLayout)) {
    let mut remaining = stages;
    while let Some((stage, later)) = remaining.split_first_mut() {
        if let Stage::Async { middleware, .. } = stage
            && let Some(cache) = middleware.as_cache()
        {
            let mut layout = GuardLayout::default();
            layout.add_stages(later);
            add_target(&mut layout);
            if layout.has_guard {
                *middleware = cache.partition(layout.hasher.finish());
            }
        }
        remaining = later;
    }
}

/// Returns `true` if a request to the service can reach a guard.
pub(super) fn has_guard(service: &Service) -> bool {
    let mut layout = GuardLayout::default();
    layout.add_service(service);
    layout.has_guard
}

/// A hash of the paths that a request can take, and of their guards.
#[derive(Default)]
pub(super) struct GuardLayout {
    hasher: DefaultHasher,
    has_guard: bool,
}

impl GuardLayout {
    pub(super) fn add_route_target(&mut self, target: &RouteTarget) {
        match target {
            RouteTarget::Service(service) => self.add_service(service),
            RouteTarget::Children(index) => {
                let mut children: Vec<_> = index.entries().collect();
                children.sort_by(|left, right| left.route.name.cmp(&right.route.name));
                children.len().hash(&mut self.hasher);
                for child in children {
                    (&child.route.name, &child.route.rule, child.priority).hash(&mut self.hasher);
                    self.add_stages(&child.route.stages);
                    self.add_route_target(&child.route.target);
                }
            }
        }
    }

    pub(super) fn add_service_kind(&mut self, kind: &ServiceKind) {
        match kind {
            ServiceKind::LoadBalancer(_) | ServiceKind::Internal(_) => {}
            ServiceKind::Weighted(weighted) => {
                weighted.services.iter().for_each(|child| self.add_service(child));
            }
            ServiceKind::HighestRandomWeight(hashed) => {
                hashed.services.iter().for_each(|child| self.add_service(child));
            }
            // The responses of mirrors reach no client.
            ServiceKind::Mirroring(mirroring) => self.add_service(&mirroring.service),
            ServiceKind::Failover(failover) => {
                self.add_service(&failover.service);
                self.add_service(&failover.fallback);
            }
            ServiceKind::Scripted(scripted) => self.add_service(&scripted.script_service),
            ServiceKind::Nginx(nginx) => self.add_step("nginx", nginx.is_guard),
        }
    }

    fn add_service(&mut self, service: &Service) {
        service.name.hash(&mut self.hasher);
        self.add_stages(&service.stages);
        self.add_service_kind(&service.kind);
    }

    fn add_stages(&mut self, stages: &[Stage]) {
        for stage in stages {
            self.add_step(stage.name(), stage.is_guard());
        }
    }

    fn add_step(&mut self, name: &str, is_guard: bool) {
        (name, is_guard).hash(&mut self.hasher);
        self.has_guard |= is_guard;
    }
}
