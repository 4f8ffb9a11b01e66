//! A site's configuration, compiled by the real control plane.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use config::decode::decode;
use config::decode_dynamic::{DecodedConfig, decode_dynamic};
use config::parse::{FileFormat, parse};
use config::static_config::StaticConfiguration;
use control::{BuiltInServices, ControlPlaneState, EvaluatedConfig};
use provider_api::{ConfigFragment, FailedInstance, SourceSet, UnmergedProviderConfig};
use registry::MiddlewareAndServiceFactory;
use routing::Server;

use super::container::Container;
use super::model::Site;

pub(super) const ROUTER: &str = "home@docker";
pub(super) const SERVICE: &str = "shop@docker";

pub(super) struct Deployment {
    content: Arc<DecodedConfig>,
    built_in: BuiltInServices,
    evaluated: Option<Arc<EvaluatedConfig>>,
    pub(super) state: Arc<ControlPlaneState>,
    /// The canary is the second. Empty while the provider has withdrawn the site.
    pub(super) servers: Vec<Arc<Server>>,
}

impl Deployment {
    pub(super) fn new(site: &Site) -> Self {
        let yaml = |text: String| parse(&text, "shop.yml", FileFormat::Yaml).expect("YAML");
        let checked = if site.check.is_some() { "all" } else { "marked" };
        let settings = yaml(format!(
            "{{entryPoints: {{web: {{address: ':80'}}}}, siteChecks: {{sites: {checked}}}}}"
        ));
        let mut settings: StaticConfiguration =
            decode(&settings, None, "").into_valid().expect("valid settings");
        settings.apply_implicit_settings();
        let canary = if site.canary_share > 0.0 { ", {url: 'http://127.0.0.1:2'}" } else { "" };
        let content = decode_dynamic(yaml(format!(
            "http:
               routers:
                 home: {{rule: 'Host(`shop.test`)', service: shop}}
               services:
                 shop: {{loadBalancer: {{servers: [{{url: 'http://127.0.0.1:1'}}{canary}]}}}}"
        )));
        let state = ControlPlaneState {
            static_configuration: Arc::new(settings),
            ..ControlPlaneState::default()
        };
        Self {
            content: Arc::new(content),
            built_in: BuiltInServices::new(HashMap::new(), Arc::new(MiddlewareAndServiceFactory)),
            evaluated: None,
            state: Arc::new(state),
            servers: Vec::new(),
        }
    }

    /// Publishes what the provider knows about the container.
    pub(super) fn deliver(&mut self, container: &Container, now: SystemTime) {
        let source = ConfigFragment { name: "shop".into(), content: Ok(Arc::clone(&self.content)) };
        let failed = container.failure.iter().map(|(kind, predicate)| FailedInstance {
            name: "shop".to_owned(),
            cause: format!("The container `shop` {predicate}."),
            content: Arc::clone(&self.content),
            kind: *kind,
            gone_since: None,
        });
        let delivery = UnmergedProviderConfig {
            sources: Vec::from_iter(container.is_routed().then_some(source)),
            failed_instances: Some(failed.collect()),
            ..UnmergedProviderConfig::default()
        };
        let updates = [SourceSet::default().merge("docker".into(), delivery)];
        let settings = &self.state.static_configuration;
        let evaluated = Arc::new(match &self.evaluated {
            Some(previous) => previous.evaluate_changes(settings, &updates, &self.built_in),
            None => control::evaluate(settings, &updates, &self.built_in),
        });
        let service = evaluated.runtime.services.get(SERVICE);
        self.servers = service.map(|info| info.servers().to_vec()).unwrap_or_default();
        self.state = Arc::new(ControlPlaneState {
            runtime: Arc::clone(&evaluated.runtime),
            locator: evaluated.locator.clone(),
            generation: self.state.generation + 1,
            published_at: Some(now),
            updates: updates.map(Arc::new).into(),
            evaluated: Arc::clone(&evaluated).into(),
            ..ControlPlaneState::clone(&self.state)
        });
        self.evaluated = Some(evaluated);
    }
}
