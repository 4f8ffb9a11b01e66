//! Resolves references for the [`ProtectionModel`] in the merged configuration.

use std::cell::OnceCell;
use std::sync::Arc;

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{AccessRestriction, Configuration, Middleware};
use config::protection::{Definition, ProtectionModel};
use config::static_config::PluginDeclarations;
use exchange::MiddlewareFactory;

use super::CompileInput;
use crate::provider_of;
use crate::rule::normal_form::NormalForm;
use crate::rule::{Rule, RuleSyntax};

/// The objects of all providers, under their qualified names.
pub struct MergedObjects<'a> {
    configuration: &'a Configuration,
    declarations: PluginDeclarations<'a>,
    factory: &'a dyn MiddlewareFactory,
    has_access_middleware: OnceCell<bool>,
}

impl<'a> CompileInput<'a> {
    pub fn protection_model(&self) -> MergedObjects<'a> {
        MergedObjects::new(self.configuration, self.declarations, self.factory)
    }
}

impl<'a> MergedObjects<'a> {
    pub fn new(
        configuration: &'a Configuration,
        declarations: PluginDeclarations<'a>,
        factory: &'a dyn MiddlewareFactory,
    ) -> Self {
        Self { configuration, declarations, factory, has_access_middleware: OnceCell::new() }
    }
}

impl ProtectionModel for MergedObjects<'_> {
    fn find<'a>(
        &'a self,
        _: ConfigObjectKind,
        name: &'a str,
        _: Option<usize>,
    ) -> Option<Definition<'a>> {
        Some(Definition::new(self.configuration, name))
    }

    fn restriction(&self, middleware: &Middleware) -> Option<AccessRestriction> {
        Some(match self.factory.parse_plugin(middleware, self.declarations).ok()? {
            Some(plugin) => plugin.settings.access_restriction(),
            None => middleware.access_restriction(),
        })
    }

    fn built_in_equivalent(&self, middleware: &Middleware) -> Option<Arc<Middleware>> {
        Some(self.factory.parse_plugin(middleware, self.declarations).ok()??.settings)
    }

    fn may_match(&self, rule: &str, syntax: &str) -> bool {
        !Rule::parse(rule, RuleSyntax::from_name(syntax))
            .is_ok_and(|it| NormalForm::new(&it).is_empty())
    }

    /// Discovered services do not count: they vanish with their upstreams, and operators rely on a
    /// wider router to take over.
    fn could_have_had_checks(&self, service: &str) -> bool {
        let has_access_middleware = || {
            let mut middlewares = self.configuration.http.middlewares.values();
            middlewares.any(|it| self.restriction(it) != Some(AccessRestriction::AllClients))
        };
        is_declared(service) && *self.has_access_middleware.get_or_init(has_access_middleware)
    }
}

/// Returns `true` for a service that comes and goes with its containers, catalog entries or
/// Kubernetes Service.
pub(super) fn is_discovered(service: &str) -> bool {
    DISCOVERING_PROVIDERS.contains(&provider_kind(service))
}

fn is_declared(service: &str) -> bool {
    DECLARATIVE_PROVIDERS.contains(&provider_kind(service))
}

/// A provider's name may end with a host or a namespace, as in `docker-edge`.
pub fn provider_kind(name: &str) -> &str {
    provider_of(name).split('-').next().unwrap_or_default()
}

const DISCOVERING_PROVIDERS: [&str; 8] =
    ["docker", "swarm", "consulcatalog", "nomad", "ecs", "rancher", "kubernetes", "kubernetescrd"];
/// The providers whose services are written down, not discovered.
const DECLARATIVE_PROVIDERS: [&str; 7] =
    ["file", "http", "rest", "consul", "etcd", "redis", "zookeeper"];
