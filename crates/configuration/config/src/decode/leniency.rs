//! Where a value of the wrong type is read as Traefik reads it.
//!
//! Traefik does not tell `{}`, `[]` and `""` apart, and generators rely on that: PHP has one type
//! for lists and maps. Ferrovia follows, except where a misread value could remove protection.

use crate::dynamic::{AccessRestriction, middleware_kind};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Leniency {
    /// Also applies to everything below.
    Strict,
    /// An empty value of another type is accepted.
    EmptyValues,
    /// In addition, list items that are not mappings are skipped: a site works without them.
    OptionalItems,
}

impl Leniency {
    /// Returns the leniency for `field` of the type `type_name`. Both are serde names.
    pub(super) fn for_field(self, type_name: &str, field: &str) -> Self {
        match (type_name, field) {
            _ if self == Self::Strict => Self::Strict,
            ("TlsOptions", "clientAuth")
            | ("RouterTls" | "TcpRouterTls", "options")
            | ("IpAllowList" | "IpWhiteList", "ipStrategy")
            | ("StaticConfiguration", "cluster")
            | ("Api", _) => Self::Strict,
            ("Middleware", kind) if is_own_access_control(kind) => Self::Strict,
            ("RouterTls" | "TcpRouterTls", "domains") | ("Mirroring", "mirrors") => {
                Self::OptionalItems
            }
            _ => Self::EmptyValues,
        }
    }
}

pub(super) fn is_own_access_control(name: &str) -> bool {
    !TRAEFIK_ACCESS_CONTROL.contains(&name)
        && middleware_kind(name)
            .is_some_and(|kind| kind.access_restriction != AccessRestriction::AllClients)
}

/// With an empty list of users or addresses, these deny all clients.
const TRAEFIK_ACCESS_CONTROL: [&str; 5] =
    ["ipAllowList", "ipWhiteList", "basicAuth", "digestAuth", "forwardAuth"];

#[cfg(test)]
mod tests;
