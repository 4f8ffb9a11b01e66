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
    /// With the note that names the caller's hosts.
    OutsideHosts(String),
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
        let is_allowed = match self {
            Self::Global => false,
            Self::Hostnames(hostnames) => are_own_hosts(caller, hostnames),
            Self::Object(index, kind, name) => own_objects(caller, index, kind).contains(&name),
        };
        if is_allowed {
            Ok(())
        } else {
            Err(ActionDenied::OutsideHosts(caller.allowed_hosts_note()))
        }
    }
}

/// Returns the objects that only the caller's routers use.
pub(super) fn own_objects<'a>(
    caller: &Principal,
    index: &'a SiteIndex,
    kind: ObjectKind,
) -> Vec<&'a str> {
    let mut unknown = index.routers.iter().filter(|it| it.has_unknown_dependencies);
    if !unknown.all(|router| is_own_router(caller, router)) {
        return Vec::new();
    }
    let objects = index.routers_by_object(kind).into_iter();
    let own = objects.filter(|(_, users)| users.iter().all(|it| is_own_router(caller, it)));
    own.map(|(name, _)| name).collect()
}

pub(super) fn is_own_router(caller: &Principal, router: &IndexedRouter) -> bool {
    router.is_host_bound && are_own_hosts(caller, &router.hostnames)
}

fn are_own_hosts(caller: &Principal, hostnames: &[String]) -> bool {
    !hostnames.is_empty() && hostnames.iter().all(|hostname| caller.covers_host(hostname))
}

impl From<ActionDenied> for ApiResponse {
    fn from(denied: ActionDenied) -> Self {
        let message = match denied {
            ActionDenied::Viewer => "this action requires the role editor or owner".to_owned(),
            ActionDenied::OutsideHosts(note) => {
                format!("this action may affect sites outside your hosts{note}")
            }
        };
        Self::error(StatusCode::FORBIDDEN, &message)
    }
}
