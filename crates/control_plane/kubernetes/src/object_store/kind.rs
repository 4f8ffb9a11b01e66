//! The resource kinds that the providers watch.

macro_rules! kinds {
    ($($kind:ident $name:literal $group:literal $plural:literal $scope:ident,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub(crate) enum Kind {
            $($kind,)*
        }

        impl Kind {
            pub(crate) const ALL: &[Self] = &[$(Self::$kind,)*];

            const fn facts(self) -> KindInfo {
                match self {
                    $(Self::$kind => KindInfo {
                        name: $name,
                        group: $group,
                        plural: $plural,
                        is_namespaced: matches!(Scope::$scope, Scope::Namespaced),
                    },)*
                }
            }
        }
    };
}

enum Scope {
    Namespaced,
    Cluster,
}

struct KindInfo {
    name: &'static str,
    group: &'static str,
    plural: &'static str,
    is_namespaced: bool,
}

kinds! {
    Service "Service" "" "services" Namespaced,
    Secret "Secret" "" "secrets" Namespaced,
    ConfigMap "ConfigMap" "" "configmaps" Namespaced,
    Pod "Pod" "" "pods" Namespaced,
    Node "Node" "" "nodes" Cluster,
    Namespace "Namespace" "" "namespaces" Cluster,
    EndpointSlice "EndpointSlice" "discovery.k8s.io" "endpointslices" Namespaced,
    Ingress "Ingress" "networking.k8s.io" "ingresses" Namespaced,
    IngressClass "IngressClass" "networking.k8s.io" "ingressclasses" Cluster,
    IngressRoute "IngressRoute" "traefik.io" "ingressroutes" Namespaced,
    IngressRouteTcp "IngressRouteTCP" "traefik.io" "ingressroutetcps" Namespaced,
    IngressRouteUdp "IngressRouteUDP" "traefik.io" "ingressrouteudps" Namespaced,
    Middleware "Middleware" "traefik.io" "middlewares" Namespaced,
    MiddlewareTcp "MiddlewareTCP" "traefik.io" "middlewaretcps" Namespaced,
    TraefikService "TraefikService" "traefik.io" "traefikservices" Namespaced,
    ServersTransport "ServersTransport" "traefik.io" "serverstransports" Namespaced,
    ServersTransportTcp "ServersTransportTCP" "traefik.io" "serverstransporttcps" Namespaced,
    TlsOption "TLSOption" "traefik.io" "tlsoptions" Namespaced,
    TlsStore "TLSStore" "traefik.io" "tlsstores" Namespaced,
    GatewayClass "GatewayClass" "gateway.networking.k8s.io" "gatewayclasses" Cluster,
    Gateway "Gateway" "gateway.networking.k8s.io" "gateways" Namespaced,
    HttpRoute "HTTPRoute" "gateway.networking.k8s.io" "httproutes" Namespaced,
    GrpcRoute "GRPCRoute" "gateway.networking.k8s.io" "grpcroutes" Namespaced,
    TlsRoute "TLSRoute" "gateway.networking.k8s.io" "tlsroutes" Namespaced,
    TcpRoute "TCPRoute" "gateway.networking.k8s.io" "tcproutes" Namespaced,
    UdpRoute "UDPRoute" "gateway.networking.k8s.io" "udproutes" Namespaced,
    ListenerSet "ListenerSet" "gateway.networking.k8s.io" "listenersets" Namespaced,
    ReferenceGrant "ReferenceGrant" "gateway.networking.k8s.io" "referencegrants" Namespaced,
    BackendTlsPolicy "BackendTLSPolicy" "gateway.networking.k8s.io" "backendtlspolicies" Namespaced,
}

impl Kind {
    /// Returns the kind name, such as `Ingress`.
    pub(crate) fn name(self) -> &'static str {
        self.facts().name
    }

    /// Returns the API group, such as `networking.k8s.io`. Empty for the core group.
    pub(crate) fn group(self) -> &'static str {
        self.facts().group
    }

    /// Returns the plural resource name, such as `ingresses`.
    pub(crate) fn plural(self) -> &'static str {
        self.facts().plural
    }

    pub(crate) fn is_namespaced(self) -> bool {
        self.facts().is_namespaced
    }

    /// Returns the API versions with a compatible schema. Gateway API releases differ in which of
    /// them they serve.
    pub(crate) fn versions(self) -> &'static [&'static str] {
        match self {
            Self::GatewayClass | Self::Gateway | Self::HttpRoute => &["v1", "v1beta1"],
            Self::GrpcRoute => &["v1", "v1alpha2"],
            Self::TlsRoute => &["v1", "v1alpha3", "v1alpha2"],
            Self::TcpRoute | Self::UdpRoute => &["v1", "v1alpha2"],
            Self::ReferenceGrant => &["v1beta1", "v1", "v1alpha2"],
            // Earlier versions reference the policy's target differently.
            Self::BackendTlsPolicy => &["v1", "v1alpha3"],
            Self::IngressRoute
            | Self::IngressRouteTcp
            | Self::IngressRouteUdp
            | Self::Middleware
            | Self::MiddlewareTcp
            | Self::TraefikService
            | Self::ServersTransport
            | Self::ServersTransportTcp
            | Self::TlsOption
            | Self::TlsStore => &["v1alpha1"],
            _ => &["v1"],
        }
    }

    /// Returns the list path for an API version, either cluster-wide or in a namespace.
    pub(crate) fn list_path(self, version: &str, namespace: &str) -> String {
        let KindInfo { group, plural, is_namespaced, .. } = self.facts();
        let root = if group.is_empty() { "/api".to_owned() } else { format!("/apis/{group}") };
        match namespace {
            namespace if is_namespaced && !namespace.is_empty() => {
                format!("{root}/{version}/namespaces/{namespace}/{plural}")
            }
            _ => format!("{root}/{version}/{plural}"),
        }
    }

    /// Finds the kind of a manifest by group and name. The version is ignored, because none of
    /// these kinds changes meaning between versions.
    pub(crate) fn find(api_version: &str, name: &str) -> Option<Self> {
        let group = api_version.rsplit_once('/').map_or("", |(group, _)| group);
        Self::ALL.iter().copied().find(|kind| kind.name() == name && kind.group() == group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_map_to_api_paths() {
        let path = |kind: Kind, namespace| kind.list_path(kind.versions()[0], namespace);
        assert_eq!(path(Kind::Secret, "shop"), "/api/v1/namespaces/shop/secrets");
        assert_eq!(path(Kind::Ingress, ""), "/apis/networking.k8s.io/v1/ingresses");
        assert_eq!(path(Kind::IngressClass, "shop"), "/apis/networking.k8s.io/v1/ingressclasses");
        assert_eq!(Kind::find("gateway.networking.k8s.io/v1beta1", "Gateway"), Some(Kind::Gateway));
        assert_eq!(Kind::find("networking.istio.io/v1", "Gateway"), None);
    }
}
