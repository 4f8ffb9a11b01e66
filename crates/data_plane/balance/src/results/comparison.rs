//! Compares a server with its peers. It is suspect if its run of misses would be a
//! one-in-a-thousand accident at their miss rate.
//!
//! A *miss* is an error or a late response head. The comparison spares the servers of a site with
//! long polls or a broken URL, which miss on all of them alike. A run is weighed at the peers'
//! current rate, so the first server to notice a shared outage is cleared once its peers fail too.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::window::{Entry, MISS_RATE_MIN, USUAL_TIME_MIN, Window};
use super::{EVIDENCE_LIFETIME, Outcome, SAMPLE_INTERVAL, ServerResults};
use crate::CoarseInstant;

/// How the servers fare that would take a server's requests.
#[derive(Clone, Copy, Debug)]
pub struct PeerSummary {
    /// `None` if all are idle, because an idle peer is no evidence.
    pub(super) miss_rate: Option<f32>,
    usual_response_time: Duration,
    succeeded_at: CoarseInstant,
    /// Since when a peer has had [`PEER_SUCCESSES_MIN`] successes.
    proven_since: CoarseInstant,
    /// The mean share of their requests that end without a success, and the number of requests.
    unsuccessful: (f32, u32),
}

/// Misses that successes have not made up for.
#[derive(Clone, Copy)]
pub(super) struct MissRun {
    /// The logarithm of how much better a broken server explains them than a healthy one.
    pub(super) score: f32,
    pub(super) first_at: CoarseInstant,
    pub(super) last_at: CoarseInstant,
}

impl PeerSummary {
    /// Summarizes the servers with which `own` is compared.
    pub fn new<'a>(
        own: &ServerResults,
        peers: impl Iterator<Item = &'a ServerResults>,
        now: CoarseInstant,
    ) -> Self {
        let (mut succeeded_at, mut proven_since) = (CoarseInstant::MIN, CoarseInstant::MIN);
        let (mut active_count, mut miss_rates, mut usual_ms) = (0, 0.0, 0);
        let (mut count, mut shares, mut ended_count) = (0, 0.0, 0);
        for peer in peers.map(|it| &it.summary) {
            let ended = peer.ended_count.load(Relaxed);
            count += 1;
            shares += peer.unsuccessful_count.load(Relaxed) as f32 / ended.max(1) as f32;
            ended_count += ended;
            if now.duration_since(peer.active_at.get()) < EVIDENCE_LIFETIME {
                active_count += 1;
                miss_rates += f32::from_bits(peer.miss_rate.load(Relaxed));
                usual_ms += peer.usual_response_ms.load(Relaxed);
                succeeded_at = succeeded_at.max(peer.succeeded_at.get());
                proven_since = proven_since.max(peer.proven_since.get());
            }
        }
        let usual_ms = (usual_ms.checked_div(active_count))
            .unwrap_or_else(|| own.summary.usual_response_ms.load(Relaxed));
        Self {
            miss_rate: (active_count > 0).then(|| miss_rates / active_count as f32),
            usual_response_time: Duration::from_millis(usual_ms.into()),
            succeeded_at,
            proven_since,
            unsuccessful: (shares / count.max(1) as f32, ended_count),
        }
    }

    /// Returns the time after which a response head is late.
    pub fn time_limit(self) -> Duration {
        4 * self.quiet_time()
    }

    /// Returns how long a server may be without a timely response before it is avoided.
    pub(super) fn quiet_time(self) -> Duration {
        self.usual_response_time.max(USUAL_TIME_MIN)
    }

    /// Returns the log-likelihood ratio of one miss, for a broken server that misses halfway between
    /// its peers and always. The threshold takes 3 misses on a clean site, and 12 at a rate of 30%.
    pub(super) fn miss_weight(self) -> f32 {
        let rate = self.miss_rate.unwrap_or(1.0);
        // The rate is an estimate from a few dozen requests, so it gets one standard error more.
        let variance = rate * (1.0 - rate) / u32::BITS as f32;
        let rate = (rate + variance.max(0.0).sqrt()).clamp(MISS_RATE_MIN, 1.0);
        ((1.0 + rate) / (2.0 * rate)).ln()
    }

    /// Returns `true` if the run reaches `score_min`, and a peer has succeeded since it began.
    pub(super) fn are_better_than(self, run: MissRun, score_min: f32) -> bool {
        run.score >= score_min && self.succeeded_at.saturating_add(SAMPLE_INTERVAL) >= run.first_at
    }

    /// Returns `true` if the peers end more of their requests without a success than the server, by
    /// more than a standard error. However slow it is, its clients would then lose by moving.
    pub(super) fn succeed_less_than(self, own: &Window) -> bool {
        let (share, count) = (self.unsuccessful.0, self.unsuccessful.1 as f32);
        let (own_unsuccessful, own_count) = (own.unsuccessful_count as f32, own.ended_count as f32);
        if count == 0.0 || own_count == 0.0 {
            return false;
        }
        let common = (share * count + own_unsuccessful) / (count + own_count);
        let variance = common * (1.0 - common) * (1.0 / count + 1.0 / own_count);
        share - own_unsuccessful / own_count > variance.sqrt()
    }

    /// Weighs entries, which come oldest first. Returns the run that they end with, if any.
    pub(super) fn weigh<'a>(
        self,
        entries: impl Iterator<Item = &'a Entry>,
        is_miss: impl Fn(&Entry) -> bool,
    ) -> Option<MissRun> {
        let (weight, mut run) = (self.miss_weight(), None::<MissRun>);
        for entry in entries {
            if is_miss(entry) {
                let at = entry.at;
                let run = run.get_or_insert(MissRun { score: 0.0, first_at: at, last_at: at });
                // The cap bounds the successes that a recovered server needs.
                (run.score, run.last_at) = ((run.score + weight).min(SCORE_MAX), at);
            } else if entry.is_success() {
                run.take_if(|run| {
                    run.score -= SUCCESS_CREDIT;
                    run.score <= 0.0
                });
            }
        }
        run
    }

    /// Returns `true` if the results after `since` prove a suspicion for a second time, and its
    /// misses have gone on for `duration`. A report needs this.
    ///
    /// `is_avoided` makes a late success count. `has_worked` tells if a page has ever succeeded.
    pub(super) fn confirm(
        self,
        own: &Window,
        (since, duration): (CoarseInstant, Duration),
        is_avoided: bool,
        has_worked: impl Fn(u32) -> bool,
        now: CoarseInstant,
    ) -> bool {
        if self.proven_since < since || now.duration_since(since) < duration {
            return false;
        }
        let entries = own.latest().rev().filter(|it| it.at > since);
        let is_miss = own.reportable_misses(is_avoided);
        // A URL that has never worked may be at fault itself, unless nothing works.
        let mut pages = entries.clone().filter(|it| is_miss(it)).map(|it| it.result.page.id);
        let fails_all = !entries.clone().any(Entry::is_timely_success)
            && pages.next().is_some_and(|first| pages.any(|page| page != first));
        let run =
            self.weigh(entries, |it| is_miss(it) && (fails_all || has_worked(it.result.page.id)));
        run.is_some_and(|run| {
            run.score >= THRESHOLD
                && run.last_at.duration_since(since) >= duration
                && now.duration_since(run.last_at) < EVIDENCE_LIFETIME
        })
    }
}

impl Window {
    /// Returns a test for the misses that an operator should hear of. A wait counts until the server
    /// next succeeds, because it may be a long poll. Only the trials of an avoided server are a fair
    /// sample of all requests, so their waits always count.
    pub(super) fn reportable_misses(&self, is_avoided: bool) -> impl Fn(&Entry) -> bool + use<> {
        let succeeded_at = self.latest().find(|it| it.is_success()).map(|it| it.at);
        move |entry| {
            let is_trial = is_avoided && !entry.result.is_pinned;
            match entry.result.outcome {
                Outcome::Late => is_trial || Some(entry.at) > succeeded_at,
                _ => entry.is_error() && !(is_trial && entry.result.was_late),
            }
        }
    }
}

/// About ln(1000).
pub(super) const THRESHOLD: f32 = 7.0;
const SCORE_MAX: f32 = 8.0;
/// About ln(2): a broken server succeeds half as often as its peers.
pub(super) const SUCCESS_CREDIT: f32 = 0.7;
/// With fewer, a peer that gets few requests could miss an outage of all servers.
pub(super) const PEER_SUCCESSES_MIN: usize = 10;
