//! hot path
//!
//! The middleware chain of an exchange, and the routers and services that own its stages.

use std::sync::Arc;
use std::time::Duration;

use ::exchange::{MiddlewarePhases, Stage, StageState};
use http::HeaderValue;
use routing::{Route, Service};
use smallvec::SmallVec;

use crate::http::failover_and_mirroring::Interceptor;

/// A router or service that an exchange goes through.
#[derive(Clone, Copy)]
pub(crate) enum RouteHop<'s> {
    Route(&'s Arc<Route>),
    Service(&'s Arc<Service>),
}

impl<'s> RouteHop<'s> {
    #[inline]
    pub(super) fn stages(self) -> &'s [Stage] {
        match self {
            Self::Route(route) => &route.stages,
            Self::Service(service) => &service.stages,
        }
    }
}

/// A stage in the chain, with its state.
pub(super) struct ChainStage<'s> {
    pub(super) stage: &'s Stage,
    pub(super) state: StageState,
    /// The router or service that owns the stage.
    pub(super) hop: RouteHop<'s>,
    /// Number of sticky cookies when the stage passed the request.
    pub(super) cookie_count: usize,
}

/// The stages and services that an exchange has entered so far.
///
/// A typical short chain is stored inline. The allocation was a third of a middleware's cost
/// (`cargo xtask bench middlewares`). An empty chain costs nothing either way.
#[derive(Default)]
pub(super) struct MiddlewareChain<'s> {
    pub(super) stages: SmallVec<ChainStage<'s>, 4>,
    /// Whether any stage has a response phase.
    pub(super) has_response_phase: bool,
    /// Sticky cookies to set.
    pub(super) sticky_cookies: Vec<HeaderValue>,
    /// Services that inspect the response.
    pub(super) interceptors: Vec<Interceptor<'s>>,
}

impl<'s> MiddlewareChain<'s> {
    #[inline]
    pub(super) fn enter_hop(&mut self, hop: RouteHop<'s>) {
        let stages = hop.stages();
        if !stages.is_empty() {
            self.push_stages(hop, stages);
        }
    }

    /// Kept separate from `enter_hop`, which also runs for routes without stages.
    fn push_stages(&mut self, hop: RouteHop<'s>, stages: &'s [Stage]) {
        for stage in stages {
            self.stages.push(ChainStage { stage, state: None, hop, cookie_count: 0 });
            self.has_response_phase |= stage.phases() != MiddlewarePhases::Request;
        }
    }

    /// Starts at a stage of a router or service that has already passed the request.
    pub(super) fn resume_at(&mut self, hop: RouteHop<'s>, index: usize, state: StageState) {
        self.push_stages(hop, hop.stages().get(index..).unwrap_or_default());
        if let Some(first) = self.stages.first_mut() {
            first.state = state;
        }
    }

    /// Returns `true` if any stage or interceptor needs the response.
    #[inline]
    pub(super) fn needs_response(&self) -> bool {
        self.has_response_phase || !self.interceptors.is_empty()
    }

    /// Tells the stages that the request was held, which is not their upstream's latency.
    pub(super) fn exclude_held_time(&mut self, time: Duration) {
        for ChainStage { stage, state, .. } in &mut self.stages {
            if let Stage::Sync { middleware, .. } = stage {
                middleware.exclude_held_time(time, state);
            }
        }
    }

    /// Rewinds to the hop that owns stage `index`. That hop's later stages stay, with their state
    /// reset. The services before it keep their choice, and so their sticky cookies.
    pub(super) fn rewind_to(&mut self, index: usize) -> Option<RouteHop<'s>> {
        let ChainStage { stage: first, hop, cookie_count, .. } = *self.stages.get(index)?;
        let remaining =
            hop.stages().iter().skip_while(|other| !std::ptr::eq(*other, first)).count();
        self.stages.truncate(index + remaining);
        for later in self.stages.iter_mut().skip(index + 1) {
            later.state = None;
        }
        self.sticky_cookies.truncate(cookie_count);
        Some(hop)
    }
}
