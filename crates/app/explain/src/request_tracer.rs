//! Traces a request from its entry point to its destination.

use std::sync::Arc;

use proxy::EntryPointSettings;
use routing::Route;

use crate::entry_point_checks::{self, Admission};
use crate::entry_point_selection::{self, SelectedEntryPoint};
use crate::request::ParsedRequest;
use crate::route_walker::RouteWalker;
use crate::router_matching::RouterListing;
use crate::{EntryPointStep, ExplainableConfig, Explanation};

/// The result of tracing a request.
pub(crate) struct RequestTrace<'s> {
    /// The explanation, without hints and summary.
    pub(crate) explanation: Explanation,
    /// `None` if there is no entry point.
    pub(crate) entry_point: Option<&'s EntryPointSettings>,
    /// The top-level router that matched.
    pub(crate) route: Option<&'s Arc<Route>>,
}

impl<'s> RequestTrace<'s> {
    /// Traces a request and lists the routers that `listing` selects.
    ///
    /// # Errors
    ///
    /// Fails if the requested entry point does not exist.
    pub(crate) fn new(
        config: &'s ExplainableConfig,
        parsed: &ParsedRequest<'_>,
        listing: RouterListing,
    ) -> Result<Self, String> {
        let mut explanation = Explanation { request: parsed.describe(), ..Explanation::default() };
        let Some(SelectedEntryPoint { settings, reason }) =
            entry_point_selection::select(config, parsed)?
        else {
            return Ok(Self { explanation, entry_point: None, route: None });
        };
        let (name, address) = (settings.name.to_string(), settings.describe_address());
        explanation.entry_point = Some(EntryPointStep { name, address, why: reason });
        let Admission { connection, tls, request } = Admission::new(config, parsed, settings);
        explanation.tls = tls;
        let route = match request {
            Ok(request) => {
                explanation.request = entry_point_checks::describe_request(&request, &connection);
                let trusts_peer = connection.proxy_ip.is_some()
                    || settings.http.forwarded.trusts(connection.direct_peer_ip());
                RouteWalker::new(
                    (config, listing),
                    &connection,
                    request,
                    trusts_peer,
                    &mut explanation,
                )
                .run()
            }
            Err(answer) => {
                explanation.answer = Some(answer);
                None
            }
        };
        Ok(Self { explanation, entry_point: Some(settings), route })
    }
}
