//! Decides which runtime actions a caller may take.

use api_http::response::ApiResponse;
use editor::{Principal, Role};
use http::StatusCode;
use site_status::{IndexedRouter, ObjectKind, SiteIndex};

/// What an action affects.
#[derive(Clone, Copy)]
pub(super) enum ActionScope<'a> {
    /// Possibly every site.
    Global,
    Hostnames(&'a [String]),
    /// Every router that uses this object.
    Object(&'a SiteIndex, ObjectKind, &'a str),
}

/// Why a caller may not take an action.
pub(super) enum ActionDenied {
    Viewer,
    OutsideHosts,
}

impl ActionScope<'_> {
    /// Allows owners and editors. With `hosts`, the action must provably affect no other hostname.
    pub(super) fn authorize(self, caller: &Principal) -> Result<(), ActionDenied> {
        if caller.role < Role::Editor {
            return Err(ActionDenied::Viewer);
        }
        if caller.hosts.is_none() {
            return Ok(());
        }
        let is_own = |hostname: &String| caller.covers_host(hostname);
        let are_own = |hostnames: &[String]| !hostnames.is_empty() && hostnames.iter().all(is_own);
        let is_own_router = |it: &&IndexedRouter| it.is_host_bound && are_own(&it.hostnames);
        let is_allowed = match self {
            Self::Global => false,
            Self::Hostnames(hostnames) => are_own(hostnames),
            Self::Object(index, kind, name) => {
                let mut unknown = index.routers.iter().filter(|it| it.has_unknown_dependencies);
                unknown.all(|router| is_own_router(&&**router))
                    && index
                        .routers_by_object(kind)
                        .get(name)
                        .is_some_and(|users| users.iter().all(is_own_router))
            }
        };
        if is_allowed { Ok(()) } else { Err(ActionDenied::OutsideHosts) }
    }
}

impl From<ActionDenied> for ApiResponse {
    fn from(denied: ActionDenied) -> Self {
        let message = match denied {
            ActionDenied::Viewer => "this action requires the role editor or owner",
            ActionDenied::OutsideHosts => "this action may affect sites outside your hosts",
        };
        Self::error(StatusCode::FORBIDDEN, message)
    }
}
