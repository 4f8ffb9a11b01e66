//! `/api/permissions`: what the caller may change, so that the dashboard offers nothing else.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_http::response::ApiResponse;
use control::ControlPlaneState;
use editor::{Principal, Role};
use exchange::Exchange;
use serde::Serialize;
use site_status::{ObjectKind, SiteIndex};

use super::ApiService;
use super::action_scope::{is_own_router, own_objects};

/// The permissions of the caller.
#[derive(Serialize)]
pub(crate) struct PermissionsView {
    /// `null` if the caller is not logged in.
    role: Option<Role>,
    /// Present for an editor who is limited to some hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<HostLimitView>,
}

/// What a limited editor may act on.
#[derive(Serialize)]
struct HostLimitView {
    hosts: Vec<String>,
    routers: BTreeSet<String>,
    services: BTreeSet<String>,
    middlewares: BTreeSet<String>,
    /// Services and middlewares that no router uses. The editor may own them.
    unused: BTreeSet<String>,
}

impl ApiService {
    pub(super) async fn get_permissions(&self, exchange: &Exchange) -> ApiResponse {
        let caller = self.authenticate(exchange).await.ok();
        let handlers = Arc::clone(&self.state_handlers);
        let respond = move || {
            let state = handlers.state();
            let limited = caller.as_ref().filter(|caller| caller.hosts.is_some());
            let limit = limited
                .map(|it| HostLimitView::new(it, &state, &handlers.probes.site_index(&state)));
            ApiResponse::json(&PermissionsView { role: caller.map(|it| it.role), limit })
        };
        self.offloader.run(respond).await
    }
}

impl HostLimitView {
    fn new(caller: &Principal, state: &ControlPlaneState, index: &SiteIndex) -> Self {
        let routers = index.routers.iter().filter(|router| is_own_router(caller, router));
        let routers = routers.flat_map(|it| [&*it.name, state.locator.configured_name(&it.name)]);
        let own = |kind| own_objects(caller, index, kind).into_iter().map(str::to_owned).collect();
        let [services, middlewares] =
            [ObjectKind::Services, ObjectKind::Middlewares].map(|it| index.routers_by_object(it));
        let unused = (state.runtime.services.keys().filter(|it| !services.contains_key(&it[..])))
            .chain(
                state.runtime.middlewares.keys().filter(|it| !middlewares.contains_key(&it[..])),
            );
        Self {
            hosts: caller.hosts.clone().unwrap_or_default(),
            routers: routers.map(str::to_owned).collect(),
            services: own(ObjectKind::Services),
            middlewares: own(ObjectKind::Middlewares),
            unused: unused.map(ToString::to_string).collect(),
        }
    }
}
