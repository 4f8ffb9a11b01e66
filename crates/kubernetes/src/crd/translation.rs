//! Translation of one custom resource to dynamic configuration.

use std::collections::BTreeSet;

use config::decode::{DecodeOutput, decode_object};
use config::located_tree::ConfigTreeNode;
use config::static_config::KubernetesCrd as Settings;
use config::{Diagnostic, Severity, SourceLocation};
use serde::de::DeserializeOwned;

use super::names::NamingScheme;
use super::service_conflicts::ServiceRefSettings;
use crate::object_store::{ClusterView, Kind, Object};
use crate::translator::TranslationOutput;

/// The inputs of a translation, and its output so far.
pub(super) struct CrdTranslation<'a> {
    pub(super) settings: &'a Settings,
    pub(super) view: &'a ClusterView<'a>,
    pub(super) object: &'a Object,
    pub(super) names: NamingScheme<'a>,
    /// References that need a dedicated service.
    pub(super) apart: BTreeSet<ServiceRefSettings>,
    pub(super) translated: TranslationOutput,
}

impl<'a> CrdTranslation<'a> {
    pub(super) fn new(
        settings: &'a Settings,
        view: &'a ClusterView<'a>,
        object: &'a Object,
    ) -> Self {
        let names = NamingScheme { are_safe: settings.safe_naming, view };
        let (apart, translated) = (BTreeSet::new(), TranslationOutput::default());
        Self { settings, view, object, names, apart, translated }
    }

    /// Returns the object's name in the dynamic configuration.
    pub(super) fn own_name(&self) -> String {
        let Object { kind, namespace, name, .. } = self.object;
        self.names.object(*kind, namespace, name)
    }

    /// Creates a diagnostic about the object or one of its fields.
    pub(super) fn wrong(&self, place: &SourceLocation, problem: impl Into<String>) -> Diagnostic {
        let code = match self.object.kind {
            Kind::IngressRoute | Kind::IngressRouteTcp | Kind::IngressRouteUdp => "invalid-router",
            Kind::TraefikService => "invalid-service",
            Kind::ServersTransport | Kind::ServersTransportTcp => "servers-transport",
            Kind::TlsOption => "tls-options",
            Kind::TlsStore => "tls-certificate",
            _ => "invalid-middleware",
        };
        Diagnostic::warning(code, problem).at(Some(place.clone()))
    }

    /// Records a diagnostic. The affected item is skipped and translation continues.
    pub(super) fn note(&mut self, found: Diagnostic) {
        self.translated.content.diagnostics.push(found);
    }

    /// Decodes a value. Unknown keys are reported and ignored, as the API server would prune them.
    /// Fails if the value is unusable.
    pub(super) fn read<T: DeserializeOwned>(
        &mut self,
        node: &ConfigTreeNode,
    ) -> Result<T, Diagnostic> {
        let DecodeOutput { value, diagnostics } = decode_object(node);
        let mut refusal = None;
        for mut found in diagnostics {
            let is_fatal = found.is_error() && (found.code != "unknown-key" || is_guard(&found));
            found.severity = Severity::Warning;
            shorten(&mut found);
            match refusal {
                None if is_fatal => refusal = Some(found),
                _ => self.note(found),
            }
        }
        match (value, refusal) {
            (Some(value), None) => Ok(value),
            (_, Some(found)) => Err(found),
            (None, None) => Err(self.wrong(&node.place, "failed to decode the value")),
        }
    }
}

/// Returns `true` if the suggested key controls access. Ignoring such a misspelled key would fail
/// open.
fn is_guard(found: &Diagnostic) -> bool {
    let hint = found.hint.as_deref().unwrap_or_default();
    let meant = hint.strip_prefix("did you mean \"").and_then(|hint| hint.strip_suffix("\"?"));
    meant.is_some_and(|word| GUARDS.contains(&word))
}

/// Removes the field path from a message if its location already contains it.
fn shorten(found: &mut Diagnostic) {
    if found.place.as_ref().is_some_and(|place| place.file.contains(found.key_path())) {
        found.message = found.split_message().1.to_owned();
    }
}

const GUARDS: &[&str] = &[
    // Routes.
    "middlewares",
    "parentRefs",
    "tls",
    "options",
    // Middlewares.
    "sourceRange",
    "ipStrategy",
    "excludedIPs",
    "average",
    "period",
    "sourceCriterion",
    // TLS.
    "clientAuth",
    "clientAuthType",
    "secretNames",
    "sniStrict",
    "minVersion",
    "peerCertURI",
];
