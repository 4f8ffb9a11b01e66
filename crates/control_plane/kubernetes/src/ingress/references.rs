//! Checks and resolves the references in the annotations of Ingresses and Services.

use config::static_config::KubernetesIngress as Settings;

use crate::crd::names::NamingScheme;
use crate::object_store::{ClusterView, Kind, Object};
use crate::reference_policy::{Destination, ReferencePolicy};

/// The references of one Ingress or Service. All of them lead to other providers.
pub(super) struct AnnotationReferences<'a> {
    pub(super) settings: &'a Settings,
    pub(super) view: &'a ClusterView<'a>,
    pub(super) container: &'a Object,
}

impl AnnotationReferences<'_> {
    /// Resolves the names in place, and skips empty ones. The error is a user-facing message.
    pub(super) fn resolve(
        &self,
        middlewares: &mut [String],
        (kind, other): (Kind, Option<&mut String>),
    ) -> Result<(), String> {
        let middlewares = middlewares.iter_mut().map(|name| (Kind::Middleware, name));
        let other = other.filter(|name| !name.is_empty()).map(|name| (kind, name));
        for (kind, name) in middlewares.chain(other) {
            let cross_provider_namespaces = &self.settings.cross_provider_namespaces;
            let policy =
                ReferencePolicy { cross_provider_namespaces, ..ReferencePolicy::default() };
            if !policy.permits(self.container, Destination::OtherProvider) {
                let namespace = &self.container.namespace;
                return Err(format!(
                    "namespace {namespace} is not allowed to reference {name} of another provider"
                ));
            }
            if let Some(own) = self.find_in_own_namespace(kind, name) {
                *name = own;
            }
        }
        Ok(())
    }

    /// Returns the actual name of the container's own resource with this `namespace-name`. An older
    /// resource of another namespace may have taken that name, and must not replace a guard.
    fn find_in_own_namespace(&self, kind: Kind, reference: &str) -> Option<String> {
        let (name, namespace) = (reference.strip_suffix(CRD_SUFFIX)?, &self.container.namespace);
        let candidates = self.view.find_by_normalized_id(kind, name);
        let own = candidates.filter(|it| it.namespace == *namespace);
        let own = own.min_by_key(|it| (&it.created_at, &it.id))?;
        let naming = NamingScheme { uses_safe_naming: false, view: self.view };
        Some(format!("{}{CRD_SUFFIX}", naming.object_name(kind, namespace, &own.name)))
    }
}

const CRD_SUFFIX: &str = "@kubernetescrd";
