//! The one check of references that leave a namespace or a provider.
//!
//! The object that contains a reference decides, never a namespace that the reference names. The
//! Gateway API asks the target's namespace instead, in `gateway/reference_grants.rs`.

mod targets;
#[cfg(test)]
mod tests;

use config::qualified_names::split_name;
use config::static_config::KubernetesCrd;

use crate::crd::names::NamingScheme;
use crate::object_store::{ClusterView, Kind, Object};

/// What a reference points to.
#[derive(Clone, Copy)]
pub(crate) enum Destination<'a> {
    /// An object of the same provider in this namespace.
    Namespace(&'a str),
    /// An object of the same provider, whose name does not show that it is in the own namespace.
    AnyNamespace,
    OtherProvider,
}

/// The options that decide a provider's references.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReferencePolicy<'a> {
    pub(crate) allows_cross_namespace: bool,
    pub(crate) uses_safe_naming: bool,
    /// `None` allows all, within the limits of [`Self::check_target`].
    pub(crate) cross_provider_namespaces: Option<&'a [String]>,
    /// The provider's `namespaces`.
    pub(crate) listed_namespaces: &'a [String],
}

/// Why a reference is not allowed, and what to do.
#[derive(Debug)]
pub(crate) struct ReferenceDenial {
    pub(crate) message: String,
    pub(crate) hint: String,
}

impl<'a> ReferencePolicy<'a> {
    /// Takes a provider's two lists. The CRD provider's `allowCrossNamespace` applies to it too.
    pub(crate) fn new(
        crd_settings: Option<&KubernetesCrd>,
        cross_provider_namespaces: &'a Option<Vec<String>>,
        listed_namespaces: &'a [String],
    ) -> Self {
        Self {
            allows_cross_namespace: crd_settings.is_some_and(|it| it.allow_cross_namespace),
            uses_safe_naming: crd_settings.is_some_and(|it| it.safe_naming),
            cross_provider_namespaces: cross_provider_namespaces.as_deref(),
            listed_namespaces,
        }
    }

    pub(crate) fn permits(&self, container: &Object, destination: Destination<'_>) -> bool {
        let listed = self.cross_provider_namespaces;
        match destination {
            Destination::Namespace(namespace) if namespace == container.namespace => true,
            Destination::Namespace(_) | Destination::AnyNamespace => self.allows_cross_namespace,
            Destination::OtherProvider => {
                listed.is_none_or(|listed| listed.contains(&container.namespace))
            }
        }
    }

    /// Checks a reference to another provider that [`Self::permits`] has allowed. Unless the operator
    /// lists namespaces in `crossProviderNamespaces`, it must not publish the proxy's own services,
    /// bypass the access control of another namespace, or send its secrets to the referrer's pods.
    // Traefik: allows all of these.
    pub(crate) fn check_target(
        &self,
        view: &ClusterView<'_>,
        container: &Object,
        (kind, reference): (Kind, &str),
    ) -> Result<(), ReferenceDenial> {
        let namespace = container.namespace.as_str();
        if self.cross_provider_namespaces.is_some() || view.proxy_namespace() == Some(namespace) {
            return Ok(());
        }
        let deny = |cause: &str, hint: String| {
            let message = format!("namespace {namespace} may not reference {reference}, {cause}");
            Err(ReferenceDenial { message, hint })
        };
        let (name, provider) = split_name(reference);
        if provider == "internal" {
            let is_allowed = kind != Kind::TraefikService
                || HARMLESS_INTERNAL_SERVICES.contains(&name)
                || self.listed_namespaces.contains(&container.namespace);
            if is_allowed {
                return Ok(());
            }
            let hint = match view.proxy_namespace() {
                Some(own) => format!("move the route to namespace {own}, or define it in a file"),
                None => format!(
                    "move the route to Ferrovia's namespace, or define it in a file; \
                     if that is {namespace}, set POD_NAMESPACE={namespace}"
                ),
            };
            return deny("which belongs to the proxy", hint);
        }
        if !provider.starts_with("kubernetes")
            || kind == Kind::TlsOption
            || self.allows_cross_namespace
        {
            return Ok(());
        }
        let hint = format!("define it in {namespace}, or set {CROSS_NAMESPACE_OPTION} to true");
        if kind == Kind::TraefikService || provider != "kubernetescrd" {
            return match targets::is_generated_in(view, namespace, (name, provider)) {
                true => Ok(()),
                false => deny("which is not known to be its own", hint),
            };
        }
        let naming = NamingScheme { uses_safe_naming: self.uses_safe_naming, view };
        let foreign = targets::find(naming, kind, name).filter(|it| it.namespace != namespace);
        match foreign.is_some_and(|object| targets::sends_secret(naming, object)) {
            true => deny("which sends a secret of another namespace upstream", hint),
            false => Ok(()),
        }
    }
}

/// Returns `false` for the entry point of a Gateway with its own address in another namespace. Only
/// its `allowedRoutes` can admit a route to it. Its name is `namespace/gateway/port`.
pub(crate) fn may_use_entry_point(route: &Object, name: &str) -> bool {
    match name.split('/').collect::<Vec<_>>()[..] {
        [namespace, _, _, ..] => namespace == route.namespace,
        _ => true,
    }
}

pub(crate) const CROSS_NAMESPACE_OPTION: &str = "providers.kubernetesCRD.allowCrossNamespace";
const HARMLESS_INTERNAL_SERVICES: [&str; 3] = ["noop", "ping", "acme-http"];
