//! The server pool of an HTTP, TCP or UDP load balancer. hot path
//!
//! A pool belongs to one version of a service. Its live state outlasts it: a reload passes the
//! endpoints, the rotation, the queue, the stick table and the retry budget on to the next version.

mod avoidance;
mod feedback;
mod former_names;
mod queue;
mod restart;
mod selection;
mod status;
#[cfg(test)]
pub(crate) mod tests;
mod zones;

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::{ArcSwap, Guard};
use balance::{BalancingStrategy, SessionLifetime, StickTable, StickyCookies};
use config::dynamic::{OutlierDetection, StickyCookie};
use config::keyword_enums::BalancerStrategy;
use exchange::ProxyError;

pub use self::avoidance::ReportedWait;
pub use self::feedback::{PassiveHealthCheck, RetryBudget, ServerNotice};
pub use self::queue::QueueError;
pub use self::restart::TrackRecord;
pub use self::selection::{Pick, PickContext, Reachability, SessionRole};
pub use self::status::{MemberStatus, PickPreview, PickReason};
use crate::shared_counts::ReplicatedStickTable;
use crate::wait_list::Queue;
use crate::{Endpoint, PoolHealthChecks};

/// The servers of a load balancer, and the rules that select among them.
pub struct ServerPool {
    pub(crate) members: Box<[Member]>,
    state: ArcSwap<BalancerState>,
    pub(crate) policy: PoolPolicy,
    needs_load: bool,
    has_thresholds: bool,
    has_prefix_cookie: bool,
}

/// A server's place in a pool.
pub(crate) struct Member {
    pub(crate) endpoint: Arc<Endpoint>,
    /// The URL or address, for cookies and hashing.
    pub(crate) name: Arc<str>,
    /// The configured weight.
    pub(crate) weight: i64,
    /// Whether the weight is 0 only because the server is shutting down.
    pub(crate) is_terminating: bool,
    /// 0 for primary servers. A tier is used only while all lower ones are unavailable.
    pub(crate) tier: u32,
    pub(crate) is_backup: bool,
    pub(crate) zone: Option<Box<str>>,
    /// Whether the pool prefers the node's zone, and this server is outside it.
    pub(crate) is_remote: bool,
}

/// The strategy and sticky cookies for one set of weights.
pub(crate) struct BalancerState {
    /// Picks among the primary servers that are not remote.
    strategy: BalancingStrategy,
    /// Picks among the others, whose weights would lengthen the round robin of the primaries.
    standby_strategy: Option<Box<BalancingStrategy>>,
    pub(crate) sticky: Option<StickyCookies>,
    /// Other names that cookies may have, each with its server's index.
    former_names: Vec<(Arc<str>, usize)>,
    weights: Vec<i64>,
}

/// The compiled settings of a pool.
#[derive(Default)]
pub(crate) struct PoolPolicy {
    /// The qualified service name, used for cookies.
    pub(crate) service: String,
    /// The node's zone at the time of the build. `None` if no server has a zone.
    pub(crate) node_zone: Option<Box<str>>,
    /// `None` selects round robin.
    pub(crate) strategy: Option<BalancerStrategy>,
    pub(crate) cookie: Option<StickyCookie>,
    pub(crate) stick_table: Option<Arc<StickTable>>,
    /// How long a recovered server takes to reach its full share of traffic.
    pub(crate) slow_start: Option<Duration>,
    /// The index of the first pick.
    pub(crate) start_index: usize,
    /// Whether any server has `maxConnections`.
    pub(crate) has_limits: bool,
    pub(crate) queue: Arc<Queue>,
    pub(crate) queue_timeout: Duration,
    /// 0 for no limit.
    pub(crate) queue_length_max: usize,
    pub(crate) connect_retries: u32,
    pub(crate) avoids_failing_servers: bool,
    pub(crate) hold_timeout: Duration,
    pub(crate) track_record: Arc<TrackRecord>,
    pub(crate) passive_check: Option<PassiveHealthCheck>,
    pub(crate) health_checks: PoolHealthChecks,
    pub(crate) outlier_detection: Option<OutlierDetection>,
    pub(crate) retry_budget: Option<Arc<RetryBudget>>,
}

impl ServerPool {
    pub(crate) fn new(
        policy: PoolPolicy,
        members: Box<[Member]>,
        previous: Option<&Self>,
    ) -> Arc<Self> {
        let state = policy.build_state(&members, previous);
        let needs_load = state.strategy.needs_load() || policy.has_limits;
        Arc::new(Self {
            needs_load,
            has_thresholds: policy.passive_check.is_some() || policy.outlier_detection.is_some(),
            has_prefix_cookie: state.sticky.as_ref().is_some_and(StickyCookies::is_prefix_mode),
            state: ArcSwap::from_pointee(state),
            members,
            policy,
        })
    }

    /// Creates a round-robin pool with equal weights and no cookies.
    pub fn round_robin(endpoints: Box<[Arc<Endpoint>]>) -> Arc<Self> {
        let member = |endpoint: Arc<Endpoint>| Member {
            name: Arc::clone(&endpoint.host),
            endpoint,
            weight: 1,
            is_terminating: false,
            tier: 0,
            is_backup: false,
            zone: None,
            is_remote: false,
        };
        Self::new(PoolPolicy::default(), endpoints.into_iter().map(member).collect(), None)
    }

    /// Returns the qualified name of the pool's service.
    pub fn service_name(&self) -> &str {
        &self.policy.service
    }

    /// Returns a server's endpoint.
    pub fn endpoint(&self, index: usize) -> &Arc<Endpoint> {
        &self.members[index].endpoint
    }

    /// Returns a server's URL or address.
    pub fn server_name(&self, index: usize) -> &str {
        &self.members[index].name
    }

    /// Returns `true` if a server has this URL or address.
    pub fn has_server(&self, name: &str) -> bool {
        self.members.iter().any(|member| *member.name == *name)
    }

    /// Returns 0 for a primary server, and otherwise its position in the order of backups.
    pub fn tier(&self, index: usize) -> u32 {
        self.members[index].tier
    }

    /// Returns the stick table. It identifies servers by the low bits of their endpoint ID.
    pub fn stick_table(&self) -> Option<&StickTable> {
        self.policy.stick_table.as_deref()
    }

    /// Returns the stick table, for replication to other nodes.
    pub(crate) fn replicated_stick_table(&self) -> Option<ReplicatedStickTable> {
        let servers = self.members.iter().map(|it| (it.endpoint.id as u32, Arc::clone(&it.name)));
        Some(ReplicatedStickTable::new(self.policy.stick_table.as_ref()?, servers))
    }

    /// Applies runtime weight overrides. Does nothing if they are already applied.
    pub fn apply_weight_overrides(&self) {
        let weights = self.members.iter().map(Member::effective_weight);
        if !weights.eq(self.state.load().weights.iter().copied()) {
            self.state.store(Arc::new(self.policy.build_state(&self.members, Some(self))));
        }
    }

    /// Returns a server's effective weight: the override, or else the configured weight.
    pub fn weight(&self, index: usize) -> i64 {
        self.members.get(index).map_or(0, Member::effective_weight)
    }

    /// Returns a server's configured weight.
    pub fn configured_weight(&self, index: usize) -> i64 {
        self.members.get(index).map_or(0, |member| member.weight)
    }

    /// Returns the delay before a client tries the servers again, if `connectRetries` allows that
    /// after its last `failure`.
    pub fn connect_retry_delay(&self, failure: &ProxyError, retry_count: u32) -> Option<Duration> {
        // A timeout has already given the server time.
        let delay =
            if failure.is_upstream_timeout() { Duration::ZERO } else { CONNECT_RETRY_DELAY };
        (failure.is_unreachable() && retry_count < self.policy.connect_retries).then_some(delay)
    }

    /// Returns the balancing strategy.
    pub fn strategy(&self) -> BalancerStrategy {
        self.policy.strategy.unwrap_or(BalancerStrategy::Wrr)
    }

    /// Returns `true` if the application's cookie is prefixed with the server name.
    pub fn has_prefix_cookie(&self) -> bool {
        self.has_prefix_cookie
    }

    /// Returns `true` if the strategy or a limit needs in-flight counts.
    pub fn needs_load(&self) -> bool {
        self.needs_load
    }

    /// Returns `true` if the strategy needs response times.
    pub fn needs_response_times(&self) -> bool {
        self.strategy() == BalancerStrategy::LeastTime
    }

    /// Returns `true` if the strategy ignores weights.
    pub fn ignores_weights(&self) -> bool {
        self.strategy() == BalancerStrategy::P2c
    }

    /// Returns `true` if a server has a share of the new clients. A terminating one has none, even if
    /// the strategy ignores weights.
    fn has_share(&self, index: usize) -> bool {
        let member = &self.members[index];
        !member.is_terminating && (member.effective_weight() > 0 || self.ignores_weights())
    }

    pub(crate) fn state(&self) -> Guard<Arc<BalancerState>> {
        self.state.load()
    }

    pub fn health_checks(&self) -> &PoolHealthChecks {
        &self.policy.health_checks
    }
}

impl BalancerState {
    /// Returns the strategy that can pick this server.
    fn strategy_for(&self, member: &Member) -> &BalancingStrategy {
        let standby = self.standby_strategy.as_deref().filter(|_| member.is_reserve());
        standby.unwrap_or(&self.strategy)
    }
}

impl Member {
    /// Returns `true` if the server gets no new clients while all are healthy and have capacity.
    #[inline]
    fn is_reserve(&self) -> bool {
        self.tier > 0 || self.is_remote
    }

    fn effective_weight(&self) -> i64 {
        self.endpoint.overrides.weight().map_or(self.weight, i64::from)
    }
}

impl PoolPolicy {
    fn build_state(&self, members: &[Member], previous: Option<&ServerPool>) -> BalancerState {
        let former_names = former_names::find(members, previous.filter(|_| self.cookie.is_some()));
        let previous = previous.map(ServerPool::state);
        let weights: Vec<i64> = members.iter().map(Member::effective_weight).collect();
        let names: Vec<Arc<str>> = members.iter().map(|it| Arc::clone(&it.name)).collect();
        let strategy = self.strategy.unwrap_or(BalancerStrategy::Wrr);
        let build = |is_standby: bool| {
            let weight = |(member, weight): (&Member, &i64)| {
                if member.is_reserve() == is_standby { *weight } else { 0 }
            };
            let weights: Vec<i64> = members.iter().zip(&weights).map(weight).collect();
            let position = previous.as_ref().and_then(|state| match is_standby {
                true => state.standby_strategy.as_ref()?.position(),
                false => state.strategy.position(),
            });
            BalancingStrategy::new(strategy, &names, &weights, position.unwrap_or(self.start_index))
        };
        let standby_strategy =
            members.iter().any(Member::is_reserve).then(|| Box::new(build(true)));
        let strategy = build(false);
        // A server with a configured weight of zero gets no sticky traffic either. An override of
        // zero keeps existing sessions, and so does a terminating pod.
        let is_eligible = |index: usize| {
            strategy.ignores_weights()
                || members[index].weight > 0
                || members[index].is_terminating
                || members[index].endpoint.overrides.weight().is_some()
        };
        let sticky = (self.cookie.as_ref()).filter(|_| strategy.allows_cookies()).map(|cookie| {
            let address = |index: usize| members[index].endpoint.ip_and_port();
            StickyCookies::new(cookie, &self.service, &names, address)
                .with_former_names(former_names.iter().map(|(name, index)| (&**name, *index)))
                .retain_servers(is_eligible)
                .with_lifetime(session_lifetime(cookie))
        });
        BalancerState { strategy, standby_strategy, sticky, former_names, weights }
    }
}

/// Returns the lifetime of a cookie's sessions, if `maxLife` limits it.
pub(crate) fn session_lifetime(cookie: &StickyCookie) -> Option<SessionLifetime> {
    SessionLifetime::new(cookie.max_life.as_std(), Instant::now(), SystemTime::now())
}

const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);
