//! Tells the caches that a request has passed where its response came from.

use ::exchange::{ClientInput, Exchange, InputEffect, Stage};
use routing::ServiceKind;

use crate::http::chain::RouteHop;
use crate::http::exchange_loop::ExchangeDriver;

impl ExchangeDriver<'_> {
    /// Reports the response with which the request phases have ended.
    #[cold]
    pub(super) fn report_to_caches(&self, exchange: &mut Exchange) {
        let Exchange { request, response, cache_notes, .. } = exchange;
        let Some(log) = &mut cache_notes.fetch_log else { return };
        log.watch_headers(&request.headers, None);
        // The connection may have been authenticated since the cache saw the request.
        if self.downstream.connection.has_connection_auth() {
            log.record(ClientInput::ConnectionLogin, InputEffect::Upstream);
        }
        match self.chain.stages.get(self.passed_stage_count) {
            Some(responder) if response.status.as_u16() >= 400 && may_deny(responder.stage) => {
                log.record(ClientInput::Unknown, InputEffect::Response);
            }
            // Its host reports, because only that knows whether an upstream has responded.
            None if is_nginx(self.hop) => return,
            _ => {}
        }
        log.record_response(request, response);
    }
}

/// Returns `true` if an error from this stage may apply to one client only, as a rate limit's does.
fn may_deny(stage: &Stage) -> bool {
    stage.as_cache().is_none() && !stage.name().ends_with("@internal")
}

fn is_nginx(hop: RouteHop<'_>) -> bool {
    matches!(hop, RouteHop::Service(service) if matches!(service.kind, ServiceKind::Nginx(_)))
}
