//! `circuitBreaker`: returns a fallback response while the upstream is failing.
//!
//! While the circuit is closed, a request costs one state load and a few counter updates. One
//! request per `checkPeriod` evaluates the expression.

mod condition;
mod histogram;
mod metrics;
mod recovery;
mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use exchange::{
    BuiltMiddleware, ChainOwner, Exchange, HandoverState, Middleware, MiddlewareFlow, Preview,
    Response, ResponsePhase, Stage, StageState, to_final_status,
};
use http::StatusCode;

use self::condition::CircuitMetric;
use self::metrics::Metrics;
use self::recovery::RecoveryRamp;
use self::state::{CircuitState, StateCell};
use crate::shared::threshold_expression::{FunctionValue, Predicate};

/// Compiled settings. Every chain has its own circuit.
pub(crate) struct CircuitBreaker {
    condition: Predicate<CircuitMetric>,
    check_period: Duration,
    fallback_duration: Duration,
    recovery_duration: Duration,
    response_code: StatusCode,
}

/// The circuit of one chain.
pub(crate) struct Circuit {
    name: Arc<str>,
    /// The owner of the chain, for the log. One of the two is set.
    router: Option<String>,
    service: Option<String>,
    settings: Arc<CircuitBreaker>,
    started_at: Instant,
    metrics: Metrics,
    /// Time of the next evaluation, in nanoseconds since `started_at`.
    next_check_at: AtomicU64,
    state: StateCell,
    recovery: RecoveryRamp,
}

impl CircuitBreaker {
    pub(crate) fn new(settings: &config::dynamic::CircuitBreaker) -> Result<Self, String> {
        let condition = Predicate::parse(&settings.expression)?;
        let or_default = |duration: config::Duration, milliseconds: u64| {
            if duration.is_zero() || duration.is_negative() {
                Duration::from_millis(milliseconds)
            } else {
                duration.as_std()
            }
        };
        // Traefik: accepts an invalid code and fails at request time.
        let response_code = to_final_status(settings.response_code)
            .ok_or_else(|| format!("invalid response code {}", settings.response_code))?;
        Ok(Self {
            condition,
            check_period: or_default(settings.check_period, 100),
            fallback_duration: or_default(settings.fallback_duration, 10_000),
            recovery_duration: or_default(settings.recovery_duration, 10_000),
            response_code,
        })
    }

    /// Returns the constructor of each chain's circuit.
    pub(crate) fn build(self, name: &Arc<str>) -> BuiltMiddleware {
        let name = Arc::clone(name);
        let settings = Arc::new(self);
        BuiltMiddleware::PerOwner(Arc::new(move |owner| {
            Stage::new(&name, Circuit::new(&name, owner, Arc::clone(&settings)))
        }))
    }
}

impl Circuit {
    pub(crate) fn new(
        name: &Arc<str>,
        owner: ChainOwner<'_>,
        settings: Arc<CircuitBreaker>,
    ) -> Self {
        let with_latencies = settings
            .condition
            .uses_function(|measure| matches!(measure, CircuitMetric::LatencyAtQuantileMs(_)));
        Self {
            name: Arc::clone(name),
            router: matches!(owner, ChainOwner::Router(_)).then(|| owner.name().to_owned()),
            service: matches!(owner, ChainOwner::Service(_)).then(|| owner.name().to_owned()),
            settings,
            started_at: Instant::now(),
            metrics: Metrics::new(with_latencies),
            next_check_at: AtomicU64::new(0),
            state: StateCell::default(),
            recovery: RecoveryRamp::default(),
        }
    }

    /// Returns `true` if a request may pass.
    fn try_admit(&self, now: Duration) -> bool {
        let duration = self.settings.recovery_duration;
        loop {
            let state = self.state.load();
            match state {
                CircuitState::Standby => return true,
                CircuitState::Tripped { deadline } if now < deadline => return false,
                CircuitState::Tripped { .. } => {
                    let deadline = now.saturating_add(duration);
                    if self.state.transition(state, CircuitState::Recovering { deadline }) {
                        tracing::info!(
                            middleware = &*self.name,
                            router = self.router,
                            service = self.service,
                            "circuit breaker is recovering"
                        );
                    }
                }
                CircuitState::Recovering { deadline } if now <= deadline => {
                    let left = deadline.saturating_sub(now).as_secs_f64();
                    return self.recovery.try_admit(1.0 - left / duration.as_secs_f64());
                }
                CircuitState::Recovering { .. } => {
                    if self.state.transition(state, CircuitState::Standby) {
                        tracing::info!(
                            middleware = &*self.name,
                            router = self.router,
                            service = self.service,
                            "circuit breaker closed"
                        );
                    }
                }
            }
        }
    }

    /// Records a response, and evaluates the expression if that is due.
    fn record_response(&self, status: StatusCode, latency: Option<Duration>, now: Duration) {
        self.metrics.record(status.as_u16(), latency, now);
        let next = self.next_check_at.load(Ordering::Relaxed);
        let nanoseconds = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        if nanoseconds(now) < next {
            return;
        }
        let later = nanoseconds(now.saturating_add(self.settings.check_period));
        let is_ours =
            self.next_check_at.compare_exchange(next, later, Ordering::Relaxed, Ordering::Relaxed);
        if is_ours.is_ok() {
            self.evaluate_condition(now);
        }
    }

    fn evaluate_condition(&self, now: Duration) {
        if matches!(self.state.load(), CircuitState::Tripped { .. }) {
            return;
        }
        let holds = self.settings.condition.evaluate(&|measure| match measure {
            CircuitMetric::NetworkErrorRatio => {
                FunctionValue::Float(self.metrics.network_error_ratio(now))
            }
            CircuitMetric::ResponseCodeRatio(ranges) => {
                FunctionValue::Float(self.metrics.response_code_ratio(now, ranges))
            }
            CircuitMetric::LatencyAtQuantileMs(quantile) => {
                FunctionValue::Integer(self.metrics.latency_at_quantile_ms(*quantile))
            }
            CircuitMetric::RequestThreshold => {
                FunctionValue::Integer(self.metrics.response_count(now))
            }
        });
        if !holds {
            return;
        }
        let until = now.saturating_add(self.settings.fallback_duration);
        self.recovery.reset();
        if self.state.trip(until) {
            tracing::warn!(
                middleware = &*self.name,
                router = self.router,
                service = self.service,
                "circuit breaker opened"
            );
            self.metrics.reset();
        }
    }
}

/// The only key is the state of a circuit that is not closed.
impl HandoverState for Circuit {
    fn export(&self) -> Vec<(String, Duration)> {
        let (key, until) = match self.state.load() {
            CircuitState::Standby => return Vec::new(),
            CircuitState::Tripped { deadline: until } => (OPEN, until),
            CircuitState::Recovering { deadline: until } => (RECOVERING, until),
        };
        vec![(key.to_owned(), until.saturating_sub(self.started_at.elapsed()))]
    }

    fn import(&self, key: &str, remaining: Duration) {
        let until =
            |limit: Duration| self.started_at.elapsed().saturating_add(remaining.min(limit));
        let state = match key {
            OPEN => CircuitState::Tripped { deadline: until(self.settings.fallback_duration) },
            RECOVERING => {
                CircuitState::Recovering { deadline: until(self.settings.recovery_duration) }
            }
            _ => return,
        };
        self.state.transition(CircuitState::Standby, state);
    }
}

const OPEN: &str = "open";
const RECOVERING: &str = "recovering";

impl Middleware for Circuit {
    fn handover_state(&self) -> Option<&dyn HandoverState> {
        Some(self)
    }

    fn on_request(&self, _exchange: &mut Exchange, state: &mut StageState) -> MiddlewareFlow {
        // Avoid reading the clock while the circuit is closed.
        if self.state.load() != CircuitState::Standby && !self.try_admit(self.started_at.elapsed())
        {
            return MiddlewareFlow::respond(Response::with_status_text(
                self.settings.response_code,
            ));
        }
        if self.metrics.tracks_latencies() {
            *state = Some(Box::new(Instant::now()));
        }
        MiddlewareFlow::Continue
    }

    fn exclude_held_time(&self, time: Duration, state: &mut StageState) {
        if let Some(began) = state.as_mut().and_then(|state| state.downcast_mut::<Instant>()) {
            *began += time;
        }
    }

    fn on_response(&self, mut phase: ResponsePhase<'_>, state: &mut StageState) -> MiddlewareFlow {
        let began = state.as_ref().and_then(|state| state.downcast_ref::<Instant>());
        let now = Instant::now();
        // Traefik: measures until the client has read the whole response, so slow clients can open
        // the circuit.
        let latency = began.map(|began| now.saturating_duration_since(*began));
        self.record_response(
            phase.response().status,
            latency,
            now.saturating_duration_since(self.started_at),
        );
        MiddlewareFlow::Continue
    }

    fn preview(&self, _scratch: &mut Exchange) -> Preview {
        let code = self.settings.response_code;
        let now = self.started_at.elapsed();
        match self.state.load() {
            CircuitState::Tripped { deadline } if now < deadline => Preview::respond(
                Response::with_status_text(code),
                "the circuit is open because the upstream failed",
            ),
            CircuitState::Recovering { deadline } if now > deadline => Preview::pass(""),
            CircuitState::Standby => {
                Preview::pass(format!("returns {} while the upstream is failing", code.as_u16()))
            }
            CircuitState::Tripped { .. } | CircuitState::Recovering { .. } => Preview::may_pass(
                "allows only some requests while it recovers from upstream failures",
            ),
        }
    }
}

#[cfg(test)]
mod tests;
