//! The state machine that decides when observations become a message.
//!
//! A problem is raised once it has lasted for the delay. In a mass failure it takes younger ones
//! along, so that there is one message. Recoveries work the same way. The timers follow from the
//! ledger and the observations alone, so a node that does not write the ledger has the same ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::format_time;
use crate::ledger::{Ledger, StoredAlert, json_bytes};
use crate::message::{AlertChange, AlertTransition, CHANGES_MAX, Message};
use crate::observation::{AlertKey, AlertKind, Condition, Observations, Problem};

#[derive(Default)]
pub(crate) struct Tracker {
    failing: BTreeMap<AlertKey, PendingProblem>,
    /// Since when, and why, each open alert has had no problem.
    clearing: BTreeMap<AlertKey, (Instant, AlertTransition)>,
}

/// A problem without an open alert.
struct PendingProblem {
    first_seen: Instant,
    last_seen: Instant,
    /// The Unix time of its first evidence.
    since: u64,
}

impl PendingProblem {
    fn age(&self) -> Duration {
        self.last_seen - self.first_seen
    }
}

/// The time of one evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Tick {
    pub(crate) now: Instant,
    pub(crate) unix_millis: u64,
    /// The option `alerts.delay`.
    pub(crate) delay: Duration,
}

/// Problems without an open alert, each with the number of problems that it stands for.
type Candidates = BTreeMap<AlertKey, (Problem, usize)>;
type Changes = Vec<(StoredAlert, AlertTransition, Problem)>;

impl Tracker {
    /// Advances the timers. Returns the next ledger if a message is due.
    pub(crate) fn step(
        &mut self,
        ledger: &Ledger,
        observations: Observations,
        tick: Tick,
    ) -> Option<Ledger> {
        let Observations { mut conditions, problems, muted } = observations;
        let candidates = admit(ledger, problems, &mut conditions);
        let mut changes = self.raise(ledger, candidates, &muted, tick);
        changes.extend(self.resolve(ledger, &conditions, tick));
        (!changes.is_empty()).then(|| {
            // Warnings get their own message, which a destination can skip.
            let (warnings, errors) =
                changes.into_iter().partition(|(alert, ..)| alert.key.is_warning());
            let mut next = ledger.clone();
            append_message(&mut next, errors, tick);
            append_message(&mut next, warnings, tick);
            next
        })
    }

    /// Returns the problems that are due but not raised, as muted ones are, with their start times.
    pub(crate) fn lasting_problems(&self, tick: Tick) -> impl Iterator<Item = (&AlertKey, u64)> {
        self.failing
            .iter()
            .filter(move |(_, pending)| pending.age() >= tick.delay)
            .map(|(key, pending)| (key, pending.since))
    }

    /// Returns the open alerts that will be resolved as recovered, if that lasts.
    pub(crate) fn recovering_alerts(&self) -> BTreeSet<AlertKey> {
        let recovering = self.clearing.iter().filter(|(_, it)| it.1 == AlertTransition::Recovered);
        recovering.map(|(key, _)| key.clone()).collect()
    }

    fn raise(
        &mut self,
        ledger: &Ledger,
        mut candidates: Candidates,
        muted: &BTreeSet<AlertKey>,
        tick: Tick,
    ) -> Changes {
        let Tick { now, unix_millis, delay } = tick;
        for (key, (problem, _)) in &candidates {
            let since = unix_millis.saturating_sub(problem.age.min(BACKDATING_MILLIS_MAX));
            self.failing
                .entry(key.clone())
                .or_insert(PendingProblem { first_seen: now, last_seen: now, since })
                .last_seen = now;
        }
        // A short break does not restart the timer, or rapid flapping would go unreported.
        self.failing.retain(|key, pending| match ledger.is_open(key) {
            true => candidates.contains_key(key),
            false => now - pending.last_seen <= delay,
        });
        // For a stale node, a break means that its rollout has made progress.
        self.failing.retain(|key, _| !key.is_stale_node() || candidates.contains_key(key));
        candidates.retain(|key, _| !muted.contains(&key.whole()));
        let age =
            |key: &AlertKey| self.failing.get(key).map_or(Duration::ZERO, PendingProblem::age);
        let is_due = |key: &AlertKey| match key.kind {
            AlertKind::Node => age(key) >= delay.mul_f32(NODE_DELAYS),
            _ => age(key) >= delay,
        };
        let due: Vec<_> = candidates.keys().filter(|it| is_due(it)).map(|it| it.kind).collect();
        let has_node = due.contains(&AlertKind::Node);
        let count = candidates.keys().filter(|key| !key.is_warning()).count();
        let joins = |key: &AlertKey| {
            !due.is_empty()
                && (has_node || key.kind != AlertKind::Node)
                && may_join(key, age(key), count, delay)
        };
        let raise = |(key, (problem, count)): (AlertKey, (Problem, usize))| {
            let since = self.failing.get(&key).map_or(unix_millis, |pending| pending.since);
            let previous = ledger.get(&key).filter(|it| {
                Duration::from_millis(since.saturating_sub(it.message)) < delay * STABLE_DELAYS
            });
            let streak = previous.map_or(1, |it| it.streak + u32::from(!it.is_open));
            let state = match streak >= FLAPPING_STREAK {
                true => AlertTransition::Flapping,
                false => AlertTransition::Firing,
            };
            let alert = StoredAlert {
                key,
                node: problem.node.clone(),
                since,
                message: 0,
                is_open: true,
                streak,
                count,
                is_certificate: problem.is_certificate,
            };
            (alert, state, problem)
        };
        candidates.into_iter().filter(|(key, _)| joins(key)).map(raise).collect()
    }

    fn resolve(
        &mut self,
        ledger: &Ledger,
        conditions: &BTreeMap<AlertKey, Condition>,
        Tick { now, delay, .. }: Tick,
    ) -> Changes {
        let before = std::mem::take(&mut self.clearing);
        let (mut ready, mut is_due) = (Vec::new(), false);
        for alert in ledger.open_alerts() {
            let known = before.get(&alert.key);
            let state = match (conditions.get(&alert.key), known) {
                // The evidence for an idle site expires, which does not undo its recovery.
                (Some(Condition::Recovered), _)
                | (Some(Condition::Unknown), Some((_, AlertTransition::Recovered))) => {
                    AlertTransition::Recovered
                }
                (Some(Condition::Maintenance), _) => AlertTransition::Maintenance,
                (Some(Condition::Removed), _) => AlertTransition::Removed,
                _ => continue,
            };
            let since = known.map_or(now, |it| it.0);
            self.clearing.insert(alert.key.clone(), (since, state));
            // A flapping alert joins the others for the last of its delays.
            let extra = if alert.streak >= FLAPPING_STREAK { STABLE_DELAYS - 1 } else { 0 };
            if let Some(age) = (now - since).checked_sub(delay * extra) {
                is_due |= age >= delay;
                let alert = StoredAlert { is_open: false, ..alert.clone() };
                ready.push((age, (alert, state, Problem::default())));
            }
        }
        let count = ready.len();
        ready.retain(|(age, (alert, ..))| is_due && may_join(&alert.key, *age, count, delay));
        ready.into_iter().map(|(_, change)| change).collect()
    }
}

/// Returns `true` if one of `count` changes joins a message early. A site that only restarts, or a
/// node in a rollout, must not be reported along with another's outage.
fn may_join(key: &AlertKey, age: Duration, count: usize, delay: Duration) -> bool {
    let may_be_brief = key.kind == AlertKind::Site || key.is_stale_node();
    !may_be_brief || count > CHANGES_MAX || age >= delay * 3 / 4
}

/// Selects the new problems that fit in the ledger. Other errors share one alert per kind.
fn admit(
    ledger: &Ledger,
    problems: BTreeMap<AlertKey, Problem>,
    conditions: &mut BTreeMap<AlertKey, Condition>,
) -> Candidates {
    let mut used = BTreeMap::<_, usize>::new();
    let mut reserve = |key: &AlertKey, node: &str| {
        let limit = if key.is_outage() { SITE_BYTES_MAX } else { KIND_BYTES_MAX };
        let used = used.entry((key.kind, key.is_warning())).or_default();
        if *used <= limit {
            *used += json_bytes(&(key, node)) + ALERT_BYTES;
        }
        *used <= limit
    };
    for alert in ledger.open_alerts() {
        reserve(&alert.key, &alert.node);
    }
    let (mut candidates, mut excess) = (Candidates::new(), BTreeMap::<_, usize>::new());
    for (key, problem) in problems.into_iter().filter(|(key, problem)| !ledger.covers(key, problem))
    {
        if ledger.is_open(&key) || reserve(&key, &problem.node) {
            candidates.insert(key, (problem, 1));
        } else if !key.is_warning() {
            *excess.entry(key.kind).or_default() += 1;
        }
    }
    for kind in AlertKind::ALL {
        let (key, count) = (AlertKey::new(kind, OVERFLOW_SUBJECT), excess.get(&kind));
        if ledger.is_open(&key) {
            // A restart forgets the excess, so it lasts until other alerts have made room.
            let others = conditions.iter().filter(|(it, _)| it.kind == kind && **it != key);
            let is_unknown = others.map(|it| *it.1).max() == Some(Condition::Unknown);
            let stays = count.is_some() || is_unknown;
            conditions.insert(key, if stays { Condition::Failing } else { Condition::Recovered });
        } else if let Some(count) = count {
            let cause = format!("{count} more problems are not tracked one by one.");
            candidates.insert(key, (Problem::new(&cause, ""), *count));
        }
    }
    candidates
}

fn append_message(ledger: &mut Ledger, changes: Changes, tick: Tick) {
    let Some(severity) = changes.first().map(|(alert, ..)| alert.key.extent.severity()) else {
        return;
    };
    let id = tick.unix_millis.max(ledger.last_id() + 1);
    // One alert of each kind comes first, so that many sites do not hide their cause.
    let mut previous = None;
    let (mut ordered, rest): (Changes, Changes) = changes.into_iter().partition(|(alert, ..)| {
        let group = (alert.is_open, alert.key.kind);
        previous.replace(group) != Some(group)
    });
    ordered.extend(rest);
    let (mut message, mut alerts) = (Message { id, severity, ..Message::default() }, Vec::new());
    for (alert, state, Problem { cause, fix, last_change, node, .. }) in ordered {
        match alert.is_open {
            true => message.firing += alert.count,
            false => message.resolved += alert.count,
        }
        if message.changes.len() < CHANGES_MAX {
            let (since, change) =
                (format_time(alert.since), AlertChange::new(alert.key.clone(), state));
            message.changes.push(AlertChange { since, cause, fix, last_change, node, ..change });
        }
        alerts.push(StoredAlert { message: id, ..alert });
    }
    ledger.append(message, alerts);
}

/// A node that leaves on purpose is listed as down for a minute, which is two default delays.
const NODE_DELAYS: f32 = 2.5;
/// Outages closer than this many delays form a streak.
const STABLE_DELAYS: u32 = 10;
const BACKDATING_MILLIS_MAX: u64 = 600_000;
const FLAPPING_STREAK: u32 = 3;
/// Sorts after every hostname.
pub(crate) const OVERFLOW_SUBJECT: &str = "{others}";
/// The size of a stored alert without its key and node.
const ALERT_BYTES: usize = 127;
const SITE_BYTES_MAX: usize = 176 << 10;
const KIND_BYTES_MAX: usize = 32 << 10;

#[cfg(test)]
mod tests;
