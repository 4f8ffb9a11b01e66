//! Builds the server pool of an HTTP, TCP or UDP load balancer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use balance::{RateWindow, StickTable};
use config::dynamic::{OutlierDetection, PassiveServerHealthCheck, StickyCookie, StickySourceIp};
use config::keyword_enums::BalancerStrategy;
use foldhash::HashMap;

use super::load_balancers::first_pick_index;
use crate::pool::{Member, PoolPolicy};
use crate::{Endpoint, HealthCheck, PassiveHealthCheck, PoolHealthChecks, RetryBudget, ServerPool};

/// The validated settings of a pool.
#[derive(Default)]
pub(super) struct PoolSettings<'a> {
    pub(super) strategy: Option<BalancerStrategy>,
    pub(super) cookie: Option<StickyCookie>,
    pub(super) stick_table: Option<&'a StickySourceIp>,
    pub(super) sticks_by_destination: bool,
    pub(super) slow_start: Duration,
    pub(super) uses_all_backups: bool,
    pub(super) closes_when_down: bool,
    pub(super) closes_on_failback: bool,
    /// Zero selects the default.
    pub(super) queue_timeout: Duration,
    pub(super) queue_length_max: u32,
    pub(super) connect_retries: u32,
    /// Whether the pool may avoid failing servers, unless its other settings rule that out.
    pub(super) allows_avoidance: bool,
    pub(super) hold_timeout: Duration,
    pub(super) passive_check: Option<&'a PassiveServerHealthCheck>,
    pub(super) outlier_detection: Option<&'a OutlierDetection>,
    pub(super) retry_budget: Option<&'a config::dynamic::RetryBudget>,
}

/// The settings of one server in a pool.
pub(super) struct MemberSettings {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) name: Arc<str>,
    pub(super) weight: i64,
    pub(super) is_terminating: bool,
    pub(super) max_connections: u32,
    /// For a backup, its position in the configuration. All addresses of a hostname share it.
    pub(super) backup_position: Option<usize>,
    /// Orders the servers within the primaries or a backup, lowest first.
    pub(super) priority: u16,
    pub(super) zone: Option<Box<str>>,
    pub(super) check: Option<Arc<HealthCheck>>,
}

impl MemberSettings {
    fn is_in_zone(&self, zone: &str) -> bool {
        self.zone.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(zone.trim()))
    }

    fn into_member(self, tier: u32, preferred_zone: Option<&str>) -> Member {
        let is_remote = preferred_zone.is_some_and(|zone| !self.is_in_zone(zone));
        let is_backup = self.backup_position.is_some();
        let Self { endpoint, name, weight, is_terminating, zone, .. } = self;
        Member { endpoint, name, weight, is_terminating, tier, is_backup, zone, is_remote }
    }
}

const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds a pool with the live state of its previous version. It changes endpoints that are in
/// service, so nothing may fail after it.
pub(super) fn build(
    service: &str,
    node_zone: &str,
    settings: PoolSettings<'_>,
    members: Vec<MemberSettings>,
    previous: Option<&ServerPool>,
) -> Arc<ServerPool> {
    let old_members = previous.iter().flat_map(|pool| pool.members.iter().enumerate());
    let old_indexes: HashMap<u64, usize> =
        old_members.map(|(index, it)| (it.endpoint.id, index)).collect();
    let find_old =
        |member: &MemberSettings| previous.zip(old_indexes.get(&member.endpoint.id).copied());
    let avoids_failing_servers = avoids_failing_servers(&settings, &members);
    let tiers = assign_tiers(&members, settings.uses_all_backups);
    let primaries = settings.closes_on_failback.then(|| {
        let primaries =
            members.iter().zip(&tiers).filter(|(it, tier)| **tier == 0 && it.weight > 0);
        Arc::new(primaries.map(|(it, _)| Arc::downgrade(&it.endpoint)).collect::<Vec<_>>())
    });
    for (member, tier) in members.iter().zip(&tiers) {
        let (endpoint, primaries) = (&member.endpoint, primaries.clone().filter(|_| *tier > 0));
        endpoint.in_flight_limit.store(member.max_connections, Ordering::Relaxed);
        endpoint.closes_when_down.store(settings.closes_when_down, Ordering::Relaxed);
        let needs_watch = settings.closes_when_down || primaries.is_some();
        if endpoint.needs_watch.swap(needs_watch, Ordering::Relaxed) || needs_watch {
            endpoint.primaries.store(primaries);
        }
        match find_old(member) {
            None if member.check.is_some() => endpoint.health.set_unverified(),
            Some((old, index)) if old.configured_weight(index) != member.weight => {
                endpoint.overrides.set_weight(None);
            }
            _ => {}
        }
        if member.check.is_none() {
            endpoint.health.mark_verified();
        }
        if settings.outlier_detection.is_none() {
            endpoint.health.end_ejection();
        }
        if !avoids_failing_servers && previous.is_some_and(|it| it.policy.avoids_failing_servers) {
            endpoint.results.end_avoidance();
        }
    }
    let passive_check = settings.passive_check.map(|check| PassiveHealthCheck {
        window: check.failure_window.as_std(),
        threshold: (check.max_failed_attempts as usize).clamp(1, PassiveHealthCheck::THRESHOLD_MAX),
        has_active_check: members.iter().all(|member| member.check.is_some()),
        statuses: check.status.as_ref().and_then(|it| exchange::StatusRanges::parse(it).ok()),
    });
    let old = previous.map(|pool| &pool.policy);
    let preferred_zone = preferred_zone(node_zone, &settings, &members);
    let policy = PoolPolicy {
        service: service.to_owned(),
        node_zone: members.iter().any(|member| member.zone.is_some()).then(|| node_zone.into()),
        strategy: settings.strategy,
        cookie: settings.cookie,
        stick_table: settings.stick_table.map(|table| {
            let (size, expire) = (table.size as usize, table.expire.as_std());
            let old = old
                .and_then(|old| old.stick_table.clone())
                .filter(|it| it.has_settings(size, expire));
            old.unwrap_or_else(|| Arc::new(StickTable::new(size, expire)))
        }),
        slow_start: Some(settings.slow_start).filter(|time| !time.is_zero()),
        start_index: first_pick_index(service, members.len()),
        has_limits: members.iter().any(|member| member.max_connections > 0),
        queue: old.map_or_else(Arc::default, |old| Arc::clone(&old.queue)),
        queue_timeout: Some(settings.queue_timeout)
            .filter(|it| !it.is_zero())
            .unwrap_or(QUEUE_TIMEOUT),
        queue_length_max: settings.queue_length_max as usize,
        connect_retries: settings.connect_retries,
        avoids_failing_servers,
        hold_timeout: settings.hold_timeout,
        track_record: old.map_or_else(Arc::default, |old| Arc::clone(&old.track_record)),
        health_checks: PoolHealthChecks::new(
            members.iter().filter_map(|it| Some((it.endpoint.id, it.check.clone()?))),
        ),
        passive_check,
        outlier_detection: settings.outlier_detection.cloned(),
        retry_budget: settings.retry_budget.map(|budget| {
            let old =
                old.and_then(|old| old.retry_budget.clone()).filter(|it| it.settings == *budget);
            old.unwrap_or_else(|| {
                Arc::new(RetryBudget { settings: budget.clone(), counts: RateWindow::default() })
            })
        }),
    };
    let members = members.into_iter().zip(tiers);
    let members = members.map(|(member, tier)| member.into_member(tier, preferred_zone));
    ServerPool::new(policy, members.collect(), previous)
}

/// Returns `true` if the pool has a choice of servers, and the operator has no other rule for them.
fn avoids_failing_servers(settings: &PoolSettings<'_>, members: &[MemberSettings]) -> bool {
    use BalancerStrategy::{First, Hrw, Source};

    let fixes_every_choice = matches!(settings.strategy, Some(First | Hrw | Source));
    let has_own_rule = settings.passive_check.is_some() || settings.outlier_detection.is_some();
    settings.allows_avoidance && members.len() > 1 && !fixes_every_choice && !has_own_rule
}

/// Returns a server's zone, or `None` if it is blank.
pub(super) fn parse_zone(text: &str) -> Option<Box<str>> {
    let zone = text.trim();
    (!zone.is_empty()).then(|| zone.into())
}

/// Returns the node's zone if it has a server, unless all nodes must agree on a client's server.
fn preferred_zone<'z>(
    node_zone: &'z str,
    settings: &PoolSettings<'_>,
    members: &[MemberSettings],
) -> Option<&'z str> {
    use BalancerStrategy::{First, Hash, Hrw, Source};

    let needs_agreement = settings.sticks_by_destination
        || matches!(settings.strategy, Some(First | Hash | Hrw | Source));
    let has_server = members.iter().any(|member| member.is_in_zone(node_zone));
    (has_server && !needs_agreement).then_some(node_zone)
}

/// Numbers the tiers from 0, without gaps.
fn assign_tiers(members: &[MemberSettings], uses_all_backups: bool) -> Vec<u32> {
    let key = |member: &MemberSettings| {
        (member.backup_position.map(|it| if uses_all_backups { 0 } else { it }), member.priority)
    };
    let mut keys: Vec<_> = members.iter().map(key).collect();
    keys.sort_unstable();
    keys.dedup();
    members.iter().map(|member| keys.partition_point(|it| *it < key(member)) as u32).collect()
}
