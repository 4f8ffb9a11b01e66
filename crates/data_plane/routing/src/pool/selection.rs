//! Server selection: affinity first, and then the strategy among the servers of the best rank.
//! hot path

use std::net::IpAddr;

use balance::reachability::ServerState;
use balance::{CoarseInstant, LoadStats, PoolMembers, StickyCookies, StickyMatch};
use config::keyword_enums::BalancerStrategy;
use header_list::HeaderList;
use http::HeaderValue;

use super::{BalancerState, Member, ServerPool};

/// The request attributes that a pick depends on.
#[derive(Clone, Copy)]
pub struct PickContext<'a> {
    /// The request's headers, for sticky cookies.
    pub headers: &'a HeaderList,
    /// The client IP as a string, for the stick table and for strategies that use it.
    pub client_ip: &'a [u8],
    /// What the strategy hashes instead of the client IP.
    pub hash_key: Option<&'a [u8]>,
    pub now: CoarseInstant,
}

/// A selected server.
pub struct Pick {
    pub index: usize,
    /// The client belongs to this server. It queues for it, and outwaits a lost packet.
    pub is_pinned: bool,
    pub session: SessionRole,
    pub set_cookie: Option<HeaderValue>,
}

/// What a selected server has to do with a session that the client already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRole {
    None,
    /// The client's sticky cookie or stick table entry names it.
    Holder,
    /// It takes one request that the holder has failed.
    Substitute,
    /// It is avoided, and gets this request as a trial. Only a success may bind the client to it.
    Trial,
}

/// Whether a new client of a service would reach a server, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reachability {
    Reachable,
    /// The server is late to acknowledge.
    Suspect,
    /// The server refuses connections, or is silent.
    Unreachable,
    /// No server accepts new clients.
    Down,
}

/// The reasons to prefer another server, from the strongest. The lowest rank gets the traffic, so
/// none of them takes the last server out of service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// An earlier attempt of this request failed there.
    has_failed: bool,
    is_silent: bool,
    is_unreachable: bool,
    is_ejected: bool,
    tier: u32,
    is_unverified: bool,
    is_suspect: bool,
    /// It fails or stalls far more often than its peers.
    is_avoided: bool,
}

impl Rank {
    pub(super) fn differs_only_in_avoidance(self, other: Self) -> bool {
        Self { is_avoided: other.is_avoided, ..self } == other && self != other
    }
}

/// After this many failed attempts, a request skips the unreachable servers.
const LAST_RESORT_ATTEMPTS_MAX: usize = 3;

impl ServerPool {
    /// Picks the client's own server if it is usable, and otherwise the strategy's next. Returns
    /// `None` if all are down. `failed` has the endpoint IDs of the request's failed attempts.
    #[inline]
    pub fn pick(&self, context: PickContext<'_>, failed: &[u64]) -> Option<Pick> {
        self.pick_with_trial(context, failed, false)
    }

    /// Like [`Self::pick`], but an avoided server keeps its turn if its next trial is due. So trials
    /// never give it more than its share.
    pub fn pick_with_trial(
        &self,
        context: PickContext<'_>,
        failed: &[u64],
        may_be_trial: bool,
    ) -> Option<Pick> {
        let (state, now) = (self.state(), context.now);
        if (state.sticky.is_some() || self.policy.stick_table.is_some())
            && let Some(pick) = self.pick_by_affinity(&state, context, failed)
        {
            return Some(pick);
        }
        let key = context.hash_key.unwrap_or(context.client_ip);
        let is_pinned = state.strategy.hash_for(key).is_some();
        let is_usable = |index: usize| {
            let is_usable = self.members[index].has_best_rank(now)
                && !self.passes_over(index, may_be_trial, now);
            if !is_usable {
                self.endpoint(index).health.reachability.record_demand(now);
            }
            is_usable
        };
        let unranked = match is_pinned || self.is_ordered() || !failed.is_empty() {
            true => None,
            false => state.strategy.pick(key, &Candidates { pool: self, now, is_usable }),
        };
        let index =
            unranked.or_else(|| self.pick_by_rank(&state, key, now, failed, may_be_trial))?;
        let is_avoided = self.endpoint(index).results.is_avoided(now);
        if is_avoided && !is_pinned && !self.passes_over(index, may_be_trial, now) {
            return Some(Pick { index, is_pinned, session: SessionRole::Trial, set_cookie: None });
        }
        let set_cookie = self.bind_client(&state, index, context);
        Some(Pick { index, is_pinned, session: SessionRole::None, set_cookie })
    }

    /// Returns `true` if a server is avoided, and this request is not its trial.
    #[inline]
    fn passes_over(&self, index: usize, may_be_trial: bool, now: CoarseInstant) -> bool {
        let results = &self.endpoint(index).results;
        results.is_avoided(now) && !(may_be_trial && results.is_trial_due(now))
    }

    /// Picks a server for one request of a sticky client, whose session stays where it is.
    #[cold]
    pub fn pick_substitute(&self, context: PickContext<'_>, failed: &[u64]) -> Option<Pick> {
        let key = context.hash_key.unwrap_or(context.client_ip);
        let index = self.pick_by_rank(&self.state(), key, context.now, failed, false)?;
        // Unless it is pinned, a queue or a race could assign the client to a third server.
        Some(Pick { index, is_pinned: true, session: SessionRole::Substitute, set_cookie: None })
    }

    #[inline(never)]
    fn pick_by_affinity(
        &self,
        state: &BalancerState,
        context: PickContext<'_>,
        failed: &[u64],
    ) -> Option<Pick> {
        if let Some((sticky, found)) = self.affinity_by_cookie(state, context, failed) {
            if let Some(pick) = self.leave_dropping_server(state, found.index, context) {
                return Some(pick);
            }
            self.endpoint(found.index).record_sticky_client(context.client_ip, context.now);
            let set_cookie =
                found.has_legacy_format.then(|| sticky.cookie(found.index, context.now));
            return Some(Pick {
                index: found.index,
                is_pinned: true,
                session: SessionRole::Holder,
                set_cookie,
            });
        }
        let index = self.affinity_by_table(context, failed)?;
        if let Some(pick) = self.leave_dropping_server(state, index, context) {
            return Some(pick);
        }
        let set_cookie = self.bind_client(state, index, context);
        Some(Pick { index, is_pinned: true, session: SessionRole::Holder, set_cookie })
    }

    /// Moves a sticky client whose server keeps dropping requests, if a peer can take it.
    #[inline]
    fn leave_dropping_server(
        &self,
        state: &BalancerState,
        own: usize,
        context: PickContext<'_>,
    ) -> Option<Pick> {
        let session = || self.session_id(context.headers, context.client_ip);
        if !self.endpoint(own).results.drops_requests_of(session, context.now) {
            return None;
        }
        let index = self.pick_peer(own, context.now, |peer| {
            !peer.results.drops_requests_of(session, context.now)
        })?;
        let set_cookie = self.bind_client(state, index, context);
        Some(Pick { index, is_pinned: true, session: SessionRole::None, set_cookie })
    }

    /// Returns the server in the client's cookie, if the client stays there.
    #[inline]
    pub(super) fn affinity_by_cookie<'s>(
        &self,
        state: &'s BalancerState,
        context: PickContext<'_>,
        failed: &[u64],
    ) -> Option<(&'s StickyCookies, StickyMatch)> {
        let (sticky, now) = (state.sticky.as_ref()?, context.now);
        let found = sticky.find(context.headers, now)?;
        // A backup often serves only an apology.
        let stays = self.endpoint(found.index).keeps_sticky_client(now, failed)
            && !self.is_standby(found.index, now);
        stays.then_some((sticky, found))
    }

    /// Returns the client's server in the stick table, if the client stays there.
    #[inline]
    pub(super) fn affinity_by_table(
        &self,
        context: PickContext<'_>,
        failed: &[u64],
    ) -> Option<usize> {
        self.find_in_stick_table(context).filter(|index| {
            let endpoint = self.endpoint(*index);
            endpoint.keeps_sticky_client(context.now, failed) && !endpoint.is_preempted(context.now)
        })
    }

    #[inline(never)]
    pub(super) fn pick_by_rank(
        &self,
        state: &BalancerState,
        key: &[u8],
        now: CoarseInstant,
        failed: &[u64],
        may_be_trial: bool,
    ) -> Option<usize> {
        let is_pinned = state.strategy.hash_for(key).is_some();
        let leaves_zone = self.has_failed_locally(failed);
        let rank = |index: usize| {
            let rank = self.rank(index, now, failed)?;
            let rank = Rank {
                is_suspect: rank.is_suspect && !is_pinned,
                is_avoided: self.passes_over(index, may_be_trial, now) && !is_pinned,
                ..rank
            };
            // The zone only breaks ties.
            Some((rank, self.is_remote(index) != leaves_zone))
        };
        self.members
            .iter()
            .for_each(|member| member.endpoint.health.reachability.record_demand(now));
        let (best, first) = self.indexes().filter_map(|index| Some((rank(index)?, index))).min()?;
        let is_usable = |index| rank(index).is_some_and(|rank| rank <= best);
        // Other workers may change the ranks meanwhile.
        state
            .strategy_for(&self.members[first])
            .pick(key, &Candidates { pool: self, now, is_usable })
            .or(Some(first))
    }

    /// Returns a server's rank, or `None` if it takes no new clients.
    pub(super) fn rank(&self, index: usize, now: CoarseInstant, failed: &[u64]) -> Option<Rank> {
        let Member { endpoint, tier, .. } = &self.members[index];
        let health = &endpoint.health;
        let state = endpoint.state(now);
        (self.has_share(index) && endpoint.accepts_new_clients(now)).then(|| Rank {
            is_silent: state == ServerState::Silent,
            has_failed: failed.contains(&endpoint.id),
            is_unreachable: state.is_unreachable(),
            is_ejected: health.is_ejected(now),
            tier: *tier,
            // Neither a lost packet nor the order of first checks may select a second writer.
            is_unverified: health.is_unverified() && !self.is_ordered(),
            is_suspect: state != ServerState::Reachable && !self.is_ordered(),
            is_avoided: endpoint.results.is_avoided(now),
        })
    }

    pub(super) fn best_rank(&self, now: CoarseInstant, failed: &[u64]) -> Option<Rank> {
        self.indexes().filter_map(|index| self.rank(index, now, failed)).min()
    }

    pub(super) fn indexes(&self) -> std::ops::Range<usize> {
        0..self.members.len()
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.strategy() == BalancerStrategy::First
    }

    /// Returns `true` for a backup server while a lower tier gets the traffic.
    pub fn is_standby(&self, index: usize, now: CoarseInstant) -> bool {
        let tier = self.tier(index);
        tier > 0 && self.best_rank(now, &[]).is_some_and(|best| best.tier < tier)
    }

    /// Picks the server with this endpoint ID, if it accepts sticky clients.
    pub fn pick_by_id(&self, endpoint_id: u64, now: CoarseInstant) -> Option<Pick> {
        let index = self.members.iter().position(|member| member.endpoint.id == endpoint_id)?;
        let pick = Pick { index, is_pinned: true, session: SessionRole::None, set_cookie: None };
        self.endpoint(index).keeps_sticky_client(now, &[]).then_some(pick)
    }

    /// Assigns a client to a server that the strategy did not pick.
    pub fn assign(&self, index: usize, context: PickContext<'_>) -> Pick {
        Pick {
            index,
            is_pinned: false,
            session: SessionRole::None,
            set_cookie: self.bind_client(&self.state(), index, context),
        }
    }

    /// Records a client's server in the stick table, and returns its sticky cookie.
    #[inline]
    fn bind_client(
        &self,
        state: &BalancerState,
        index: usize,
        context: PickContext<'_>,
    ) -> Option<HeaderValue> {
        if state.sticky.is_none() && self.policy.stick_table.is_none() {
            return None;
        }
        self.endpoint(index).record_sticky_client(context.client_ip, context.now);
        if let Some(table) = &self.policy.stick_table
            && let Some(client) = parse_ip(context.client_ip)
        {
            table.insert(client, self.endpoint(index).id as u32, context.now);
        }
        let cookies = state.sticky.as_ref().filter(|sticky| !sticky.is_prefix_mode());
        cookies.map(|sticky| sticky.cookie(index, context.now))
    }

    /// Returns the server that the client last used, if it accepts sticky clients.
    pub(crate) fn find_in_stick_table(&self, context: PickContext<'_>) -> Option<usize> {
        let id = self.stick_table()?.find(parse_ip(context.client_ip)?, context.now)?;
        let index = self.members.iter().position(|member| member.endpoint.id as u32 == id)?;
        self.endpoint(index).accepts_sticky_clients(context.now).then_some(index)
    }

    /// Returns `true` if another attempt is worthwhile. An unreachable server may be back, but
    /// a request that has already timed out does not wait for a silent one.
    pub fn has_untried_server(
        &self,
        failed: &[u64],
        has_timed_out: bool,
        now: CoarseInstant,
    ) -> bool {
        self.best_rank(now, failed).is_some_and(|best| {
            !(best.has_failed || best.is_silent && has_timed_out)
                && (!best.is_unreachable || failed.len() < LAST_RESORT_ATTEMPTS_MAX)
        })
    }

    /// Returns the servers that may take an unpinned request from a server that is only late.
    /// Its whole zone may be late, so those across the border of the node's zone come first.
    pub fn equivalents(&self, late: usize, now: CoarseInstant) -> impl Iterator<Item = usize> {
        let own = self.rank(late, now, &[]).filter(|_| !self.is_ordered());
        let others = (late + 1..self.members.len()).chain(0..late);
        let is_across = move |index: &usize| self.is_remote(*index) != self.is_remote(late);
        let beside = others.clone().filter(move |index| !is_across(index));
        others.filter(is_across).chain(beside).filter(move |index| {
            let ranks = self.rank(*index, now, &[]).zip(own);
            ranks.is_some_and(|(rank, own)| rank <= own && !rank.is_suspect)
                && self.endpoint(*index).has_capacity()
        })
    }

    /// Returns the state of the servers that get new clients.
    pub fn reachability(&self, now: CoarseInstant) -> Reachability {
        if self.members.iter().any(|it| it.has_best_rank(now) && it.effective_weight() > 0) {
            return Reachability::Reachable;
        }
        match self.best_rank(now, &[]) {
            None => Reachability::Down,
            Some(best) if best.is_unreachable => Reachability::Unreachable,
            Some(best) if best.is_suspect => Reachability::Suspect,
            Some(_) => Reachability::Reachable,
        }
    }
}

impl Member {
    /// Returns `true` if no server can rank lower, which spares healthy pools the comparison.
    #[inline]
    fn has_best_rank(&self, now: CoarseInstant) -> bool {
        let health = &self.endpoint.health;
        !self.is_reserve()
            && !self.is_terminating
            && self.endpoint.accepts_new_clients(now)
            && self.endpoint.state(now) == ServerState::Reachable
            && !health.is_ejected(now)
            && !health.is_unverified()
    }
}

fn parse_ip(text: &[u8]) -> Option<IpAddr> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The servers that a strategy picks from.
pub(super) struct Candidates<'a, F> {
    pub(super) pool: &'a ServerPool,
    pub(super) now: CoarseInstant,
    pub(super) is_usable: F,
}

impl<F: Fn(usize) -> bool> PoolMembers for Candidates<'_, F> {
    #[inline]
    fn is_usable(&self, index: usize) -> bool {
        (self.is_usable)(index)
    }

    fn load(&self, index: usize) -> &LoadStats {
        &self.pool.endpoint(index).load
    }

    fn penalty_ms(&self, index: usize) -> f64 {
        self.pool.endpoint(index).results.penalty_ms(self.now)
    }

    fn now(&self) -> CoarseInstant {
        self.now
    }

    fn has_slow_start(&self) -> bool {
        self.pool.policy.slow_start.is_some()
    }

    fn slow_start_factor(&self, index: usize) -> f64 {
        let health = &self.pool.endpoint(index).health;
        self.pool.policy.slow_start.map_or(1.0, |time| health.slow_start_factor(self.now, time))
    }
}
