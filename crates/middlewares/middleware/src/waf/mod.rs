//! `waf`: inspects requests and responses with ModSecurity (SecLang) rules. Connects the engine in
//! the `waf` crate to exchanges.

mod body_copy;
mod body_limits;
mod collections;
mod decompress;
mod detection;
mod exclusions;
mod inspection;
mod preview;
mod raw_request;
mod report;
mod request;
mod response;
mod response_gate;
mod rule_files;
mod rule_set;
mod second_pass;
#[cfg(test)]
mod tests;
mod truncated_rule_files;

use std::sync::Arc;

use config::dynamic::Waf as Settings;
use exchange::{
    AsyncMiddleware, Exchange, LocalFuture, MiddlewareBuildContext, MiddlewareFlow, Preview,
    Reloadable, StageState, ready,
};
use waf::SharedCollections;

use self::body_limits::BodyLimits;
use self::detection::Detection;
use self::inspection::{Inspection, Stop};
use self::report::{Reporter, handle_uninspected};
pub use self::rule_files::bundle_rules;
use self::rule_set::RuleSet;
use self::second_pass::SecondPassQuota;

pub(crate) struct Waf {
    rules: Reloadable<RuleSet>,
    mode: Option<WafMode>,
    body_limits: BodyLimits,
    collections: Arc<dyn SharedCollections>,
    reporter: Reporter,
    second_pass_quota: SecondPassQuota,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WafMode {
    Detect,
    Block,
}

/// Where the inspection of a forwarded request stands.
enum Progress {
    /// Phase 2 has run.
    Inspected(Box<Inspection>),
    Background(Detection),
}

/// The state between the request and the response.
struct AwaitedResponse(Option<Progress>);

impl Waf {
    pub(crate) fn new(
        name: &str,
        settings: &Settings,
        context: &mut dyn MiddlewareBuildContext,
    ) -> Result<Self, String> {
        let mode = match settings.mode.to_ascii_lowercase().as_str() {
            "" => None,
            "detect" => Some(WafMode::Detect),
            "block" => Some(WafMode::Block),
            other => {
                return Err(format!("waf.mode: invalid value {other:?}: expected detect or block"));
            }
        };
        let body_limits = BodyLimits::new(&settings.body_limits)?;
        let rules = rule_set::load_and_watch(settings, mode, context)?;
        let reporter = Reporter::new(name, settings, mode, &rules, context)?;
        let collections = collections::shared_store(settings.collection_scope.clone(), context)?;
        let second_pass_quota = SecondPassQuota::default();
        Ok(Self { rules, mode, body_limits, collections, reporter, second_pass_quota })
    }

    fn handle_stop(&self, exchange: &mut Exchange, stop: Stop, may_block: bool) -> MiddlewareFlow {
        match stop {
            Stop::Denied(inspection, intervention) => {
                self.reporter.deny(exchange, inspection.transaction, &intervention)
            }
            Stop::Lost => handle_uninspected(exchange, may_block),
        }
    }
}

impl Drop for AwaitedResponse {
    /// Rules count requests in the logging phase, which a client must not avoid by leaving.
    fn drop(&mut self) {
        if let Some(Progress::Inspected(inspection)) = &mut self.0 {
            inspection.transaction.on_logging();
        }
    }
}

/// Returns `true` if transactions block from their start.
fn is_initially_blocking(mode: Option<WafMode>, rules: &waf::CompiledRules) -> bool {
    mode.map_or(rules.engine == Some(waf::EngineMode::On), |mode| mode == WafMode::Block)
}

impl AsyncMiddleware for Waf {
    fn on_request<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        Box::pin(async move {
            let flow = self.inspect_request(exchange, state).await;
            if matches!(flow, MiddlewareFlow::Respond(_)) {
                Box::pin(self.run_second_pass(exchange)).await;
            }
            flow
        })
    }

    fn on_response<'a>(
        &'a self,
        exchange: &'a mut Exchange,
        state: &'a mut StageState,
    ) -> LocalFuture<'a, MiddlewareFlow> {
        let awaited = state.as_mut().and_then(|state| state.downcast_mut::<AwaitedResponse>());
        match awaited.and_then(|awaited| awaited.0.take()) {
            Some(Progress::Inspected(inspection)) => {
                return Box::pin(self.inspect_response(exchange, inspection));
            }
            Some(Progress::Background(detection)) => detection.on_response(exchange),
            None => {}
        }
        ready(MiddlewareFlow::Continue)
    }

    fn preview(&self, scratch: &mut Exchange) -> Preview {
        self.explain(scratch)
    }
}
