//! The routing-related parts of the static configuration, prepared for aggregation.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::dynamic::{
    Configuration, Router, RouterObservability, RouterTls, ServersTransport, TcpServersTransport,
    TlsDomain,
};
use config::protection::RouterView;
use config::static_config::{
    EncodedCharacters, EntryPoint, EntryPointObservability, EntryPointTls, StaticConfiguration,
};
use routing::DeniedEncodedPathCharacters;
use routing::compile::{BalancerDefaults, CompileInput, EntryPointInput};
use rule_language::{ConnectionRule, Rule, RuleSyntax};

use crate::BuiltInServices;

/// Static inputs to aggregation and compilation.
pub(crate) struct StaticInputs<'a> {
    pub(crate) static_configuration: &'a StaticConfiguration,
    pub(crate) built_in: &'a BuiltInServices,
    pub(crate) models: Arc<EntryPointModels>,
    entry_points: Vec<EntryPointInput>,
    udp_entry_points: Vec<Arc<str>>,
    provider_precedence: Vec<String>,
    default_transport: ServersTransport,
    default_tcp_transport: TcpServersTransport,
}

/// The entry point defaults applied to routers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EntryPointModels {
    /// Entry points for routers that specify none.
    pub(crate) default_entry_points: Vec<String>,
    pub(crate) by_entry_point: BTreeMap<String, EntryPointModel>,
}

/// The defaults that one entry point applies to its routers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EntryPointModel {
    pub(crate) middlewares: Vec<String>,
    pub(crate) tls: Option<RouterTls>,
    pub(crate) observability: RouterObservability,
    /// `core.defaultRuleSyntax`.
    pub(crate) rule_syntax: String,
}

impl EntryPointModels {
    /// Returns a router's entry points. Child routers have none.
    pub(crate) fn entry_points<'a>(&'a self, router: &'a Router) -> &'a [String] {
        if router.entry_points.is_empty() && router.parent_refs.is_empty() {
            &self.default_entry_points
        } else {
            &router.entry_points
        }
    }
}

impl<'a> StaticInputs<'a> {
    pub(crate) fn new(
        static_configuration: &'a StaticConfiguration,
        built_in: &'a BuiltInServices,
    ) -> Self {
        let rule_syntax = static_configuration.core.as_ref().map(|core| &*core.default_rule_syntax);
        let named = &static_configuration.entry_points;
        let tcp = || named.iter().filter(|(_, entry_point)| !entry_point.is_udp());
        let models = named.iter().filter_map(|(name, entry_point)| {
            Some((name.clone(), build_model(entry_point, rule_syntax.unwrap_or_default())?))
        });
        let entry_points = tcp().map(|(name, entry_point)| EntryPointInput {
            name: name.as_str().into(),
            denied_characters: denied_characters(entry_point.http.encoded_characters.as_ref()),
        });
        let udp_entry_points = named
            .iter()
            .filter(|(_, entry_point)| entry_point.is_udp())
            .map(|(name, _)| Arc::from(name.as_str()));
        let mut default_entry_points: Vec<String> =
            static_configuration.default_entry_points().into_iter().map(str::to_owned).collect();
        default_entry_points.sort();
        let precedence = &static_configuration.providers.precedence;
        Self {
            static_configuration,
            built_in,
            models: Arc::new(EntryPointModels {
                default_entry_points,
                by_entry_point: models.collect(),
            }),
            entry_points: entry_points.collect(),
            udp_entry_points: udp_entry_points.collect(),
            provider_precedence: precedence.iter().map(|name| name.to_ascii_lowercase()).collect(),
            default_transport: (&static_configuration.servers_transport).into(),
            default_tcp_transport: (&static_configuration.tcp_servers_transport).into(),
        }
    }

    /// Returns the compiler input for this configuration.
    pub(crate) fn compile_input<'b>(
        &'b self,
        configuration: &'b Configuration,
    ) -> CompileInput<'b> {
        let core = self.static_configuration.core.as_ref();
        CompileInput {
            configuration,
            entry_points: &self.entry_points,
            udp_entry_points: &self.udp_entry_points,
            internal_services: &self.built_in.services,
            factory: &*self.built_in.factory,
            provider_precedence: &self.provider_precedence,
            default_transport: &self.default_transport,
            default_tcp_transport: &self.default_tcp_transport,
            strict_tls_options: core.is_some_and(|core| core.strict_tls_options),
            node_zone: core.map_or("", |core| core.zone.as_str()),
            balancer_defaults: BalancerDefaults {
                hold_timeout: core.and_then(|core| core.hold_timeout),
                disable_avoidance: core.is_some_and(|core| core.disable_avoidance),
            },
            default_rule_syntax: self.rule_syntax(""),
            declarations: self.static_configuration.plugin_declarations(),
            fails_closed: &|_, _| false,
            middleware_denial: &|_| None,
        }
    }

    /// Returns the syntax for a router's `ruleSyntax`, which may be empty.
    pub(crate) fn rule_syntax(&self, name: &str) -> RuleSyntax {
        let core = self.static_configuration.core.as_ref().filter(|_| name.is_empty());
        RuleSyntax::from_name(core.map_or(name, |core| &core.default_rule_syntax))
    }

    pub(crate) fn can_parse_rule(&self, router: &RouterView<'_>) -> bool {
        let syntax = self.rule_syntax(router.rule_syntax);
        match router.is_tcp {
            true => ConnectionRule::parse(router.rule, syntax).is_ok(),
            false => Rule::parse(router.rule, syntax).is_ok(),
        }
    }

    /// Returns the names of the entry points that routers can use.
    pub(crate) fn entry_point_names(&self) -> impl Iterator<Item = &str> {
        self.entry_points.iter().map(|entry_point| &*entry_point.name)
    }
}

/// An entry point without defaults has no model, and its routers keep their names.
fn build_model(entry_point: &EntryPoint, rule_syntax: &str) -> Option<EntryPointModel> {
    let EntryPoint { http, observability, .. } = entry_point;
    let has_model = !http.middlewares.is_empty()
        || http.tls.is_some()
        || http.encoded_characters.is_some()
        || observability.is_some()
        || !rule_syntax.is_empty();
    has_model.then(|| EntryPointModel {
        middlewares: http.middlewares.clone(),
        tls: http.tls.as_ref().map(router_tls),
        observability: observability.as_ref().map(router_observability).unwrap_or_default(),
        rule_syntax: rule_syntax.to_owned(),
    })
}

fn router_tls(tls: &EntryPointTls) -> RouterTls {
    let domains = tls.domains.iter();
    RouterTls {
        options: tls.options.clone(),
        cert_resolver: tls.cert_resolver.clone(),
        domains: domains
            .map(|domain| TlsDomain { main: domain.main.clone(), sans: domain.sans.clone() })
            .collect(),
        listener: None,
    }
}

fn router_observability(settings: &EntryPointObservability) -> RouterObservability {
    RouterObservability {
        access_logs: settings.access_logs,
        metrics: settings.metrics,
        tracing: settings.tracing,
        trace_verbosity: settings.trace_verbosity.known(),
    }
}

fn denied_characters(allowed: Option<&EncodedCharacters>) -> DeniedEncodedPathCharacters {
    let Some(allowed) = allowed else { return DeniedEncodedPathCharacters::default() };
    let characters = [
        (b'/', allowed.allow_encoded_slash),
        (b'\\', allowed.allow_encoded_back_slash),
        (0, allowed.allow_encoded_null_character),
        (b';', allowed.allow_encoded_semicolon),
        (b'%', allowed.allow_encoded_percent),
        (b'?', allowed.allow_encoded_question_mark),
        (b'#', allowed.allow_encoded_hash),
    ];
    let denied = characters.into_iter().filter(|(_, is_allowed)| !is_allowed);
    DeniedEncodedPathCharacters(denied.map(|(character, _)| character).collect())
}
