//! Runs the provider, and selects the resources that it watches.

use std::sync::Arc;

use clients::TokenBucket;
use config::static_config::{KubernetesCrd, KubernetesGateway as Settings, StaticConfiguration};
use provider_api::{Provider, ProviderContext, ProviderFuture};

use super::entry_points::EntryPoints;
use super::{GatewayTranslator, certificates};
use crate::api::{ApiServerSettings, InformerRegistry, WatchQuery, discover_replica_query};
use crate::in_memory::{IncrementalTranslation, KubernetesProvider};
use crate::object_store::Kind;
use crate::reconcile::{WatchSettings, run_rate_limited};
use crate::translator::TranslationCache;

pub(crate) fn new_provider(
    configuration: &StaticConfiguration,
    settings: &Settings,
    informers: &Arc<InformerRegistry>,
) -> impl KubernetesProvider {
    let translator = GatewayTranslator {
        settings: settings.clone(),
        entry_points: EntryPoints::new(configuration),
        crd_settings: configuration.providers.kubernetes_crd.clone(),
        default_transport: (&configuration.servers_transport).into(),
        default_tcp_transport: (&configuration.tcp_servers_transport).into(),
        certificate_check_cache: certificates::CertificateCheckCache::default(),
    };
    GatewayProvider { translator, informers: Arc::clone(informers) }
}

struct GatewayProvider {
    translator: GatewayTranslator,
    informers: Arc<InformerRegistry>,
}

impl PartialEq for GatewayProvider {
    fn eq(&self, other: &Self) -> bool {
        self.translator == other.translator
    }
}

impl Provider for GatewayProvider {
    fn name(&self) -> Arc<str> {
        "kubernetesgateway".into()
    }

    fn run(&self, context: ProviderContext) -> ProviderFuture<'_> {
        let settings = &self.translator.settings;
        let needs = WatchSettings {
            api_server: ApiServerSettings {
                section: "providers.kubernetesGateway",
                endpoint: settings.endpoint.clone(),
                token: settings.token.clone(),
                ca_file: settings.cert_auth_file_path.clone(),
            },
            queries: self.queries(),
            throttle_interval: settings.throttle_duration.as_std(),
        };
        let pace = TokenBucket::per_second(settings.qps, settings.burst);
        Box::pin(async move {
            let mut needs = needs;
            let hub = self.informers.get_or_connect(&needs.api_server)?;
            if settings.service_per_gateway
                && let Some(api) = &hub.api
            {
                needs.queries.push(discover_replica_query(api).await?);
            }
            run_rate_limited(pace, &self.informers, needs, &self.translator, context).await
        })
    }
}

impl KubernetesProvider for GatewayProvider {
    fn queries(&self) -> Vec<WatchQuery> {
        watch_queries(&self.translator.settings, self.translator.crd_settings.as_ref())
    }

    fn new_translation(&self) -> Box<dyn IncrementalTranslation + '_> {
        Box::new(TranslationCache::new(&self.translator))
    }
}

pub(super) fn watch_queries(settings: &Settings, crd: Option<&KubernetesCrd>) -> Vec<WatchQuery> {
    let mut kinds = vec![
        Kind::Service,
        Kind::EndpointSlice,
        Kind::Secret,
        Kind::ConfigMap,
        Kind::Gateway,
        Kind::ListenerSet,
        Kind::HttpRoute,
        Kind::GrpcRoute,
        Kind::TlsRoute,
        Kind::ReferenceGrant,
        Kind::BackendTlsPolicy,
    ];
    if settings.experimental_channel || settings.service_per_gateway {
        kinds.extend([Kind::TcpRoute, Kind::UdpRoute]);
    }
    let mut queries = WatchQuery::in_namespaces(&settings.namespaces, &kinds);
    // The Service in `statusAddress` may be in another namespace.
    if let Some(service) = settings.status_address.as_ref().and_then(|it| it.service.as_ref())
        && !settings.namespaces.is_empty()
        && !settings.namespaces.contains(&service.namespace)
    {
        let namespace = std::slice::from_ref(&service.namespace);
        queries.extend(WatchQuery::in_namespaces(namespace, &[Kind::Service]));
    }
    queries.push(WatchQuery::all_namespaces(Kind::Namespace));
    let label_selector = settings.label_selector.clone();
    queries.push(WatchQuery { label_selector, ..WatchQuery::all_namespaces(Kind::GatewayClass) });
    // Reuse the CRD provider's watches. Middlewares need the Secrets with their users, and
    // generated names depend on all objects of a kind.
    let namespaces = crd.map(|crd| &crd.namespaces);
    queries.extend(
        namespaces.into_iter().flat_map(|it| WatchQuery::in_namespaces(it, &[Kind::Secret])),
    );
    let named = crd.map(|crd| {
        let kinds = [
            Kind::IngressRoute,
            Kind::IngressRouteTcp,
            Kind::IngressRouteUdp,
            Kind::Middleware,
            Kind::TraefikService,
        ];
        let queries = WatchQuery::in_namespaces(&crd.namespaces, &kinds);
        let label_selector = crd.label_selector.clone();
        queries
            .into_iter()
            .map(move |it| WatchQuery { label_selector: label_selector.clone(), ..it })
    });
    queries.extend(named.into_iter().flatten());
    queries
}
