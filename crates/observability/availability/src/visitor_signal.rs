//! Weighs the requests of a time window.

use util::CompactSort;

use crate::visitor_log::{Class, Sample, is_widespread};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VisitorSignal {
    /// No evidence.
    #[default]
    Silent,
    Working,
    /// Some requests fail, but other pages or clients succeed.
    Degraded {
        percent: usize,
    },
    /// Requests have failed, but too few or too briefly to tell.
    Doubtful {
        percent: usize,
        last_failure_ms: u64,
    },
    Failing {
        percent: usize,
        since_ms: u64,
    },
}

pub(crate) struct Context {
    pub(crate) now_ms: u64,
    /// How long failures must last.
    pub(crate) persistence_ms: u64,
    pub(crate) was_failing: bool,
    pub(crate) has_open_alert: bool,
    /// A check gets a page.
    pub(crate) check_succeeds: bool,
}

pub(crate) fn weigh(all: &[Sample], context: &Context) -> VisitorSignal {
    let mut samples = all.to_vec();
    retain_evidence(&mut samples);
    let failures = samples.iter().filter(|sample| sample.is_failure());
    let Some(last_failure_ms) = failures.map(|sample| sample.ended_ms).max() else {
        return if samples.is_empty() { VisitorSignal::Silent } else { VisitorSignal::Working };
    };
    samples.compact_sort_by_key(|sample| sample.started_ms);
    let episode = Window(latest_episode(&samples, if context.was_failing { 3 } else { 2 }));
    let recent = episode.recent(last_failure_ms);
    let silence_ms = context.now_ms.saturating_sub(last_failure_ms);
    let has_stopped = silence_ms > (recent.longest_gap_ms() * 3 / 2).max(PAUSE_MS);
    let has_later_success = samples.last().is_some_and(|sample| !sample.is_failure());
    let percent = Window(&samples).recent(last_failure_ms).percent();
    let is_reported = context.was_failing && context.has_open_alert;
    // One page view on a working server must not end a reported outage.
    let has_ended = has_stopped && has_later_success || !is_reported && recent.ends_well();
    if has_ended || recent.percent() < MINORITY_PERCENT {
        let is_degraded = !has_stopped && percent > TOLERATED_PERCENT;
        return if is_degraded {
            VisitorSignal::Degraded { percent }
        } else {
            VisitorSignal::Working
        };
    }
    if silence_ms > EXPIRY_MS {
        return VisitorSignal::Silent;
    }
    let is_confined = !is_reported && recent.spares_servers(all);
    if is_confined || recent.is_isolated(context) {
        return VisitorSignal::Degraded { percent };
    }
    let is_outage = context.was_failing
        || recent.percent() >= MAJORITY_PERCENT
            && episode.has_enough_failures(last_failure_ms)
            && episode.has_lasted(context.persistence_ms);
    if !is_outage || has_stopped && recent.has_single_source() {
        return VisitorSignal::Doubtful { percent, last_failure_ms };
    }
    VisitorSignal::Failing { percent: recent.percent(), since_ms: episode.0[0].started_ms }
}

/// Leaves only failures, and the successes that speak against them.
fn retain_evidence(samples: &mut Vec<Sample>) {
    let is_widespread = is_widespread(
        samples
            .iter()
            .filter(|sample| sample.class >= Class::Suspect && sample.class != Class::BadUrl),
    );
    let counts =
        |sample: &&Sample| sample.is_failure() && (is_widespread || sample.class != Class::Suspect);
    let mut failed = Vec::from_iter(samples.iter().filter(counts).copied());
    let only_assets_fail =
        !failed.is_empty() && failed.iter().all(|sample| sample.request.is_auxiliary);
    // A 404 for a URL that has never worked does not speak against the failures of others.
    if failed.iter().any(|sample| sample.class != Class::BadUrl) {
        failed.retain(|sample| sample.class != Class::BadUrl);
    }
    samples.retain(|sample| match sample.class {
        Class::Suspect => is_widespread,
        Class::Weak => {
            only_assets_fail
                || failed.iter().any(|failure| failure.request.pattern == sample.request.pattern)
        }
        _ => true,
    });
}

/// Returns the requests since the trouble began: the suffix in which failures outweigh the most.
pub(crate) fn latest_episode(samples: &[Sample], failure_weight: i32) -> &[Sample] {
    let mut best = (i32::MIN, 0);
    let mut score = 0;
    let mut next_failure_ms = None;
    for (position, sample) in samples.iter().enumerate().rev() {
        if !sample.is_failure() {
            score -= i32::from(!sample.is_counterexample);
            continue;
        }
        if next_failure_ms.replace(sample.started_ms) > Some(sample.ended_ms + GAP_MS_MAX) {
            break;
        }
        score += failure_weight;
        best = best.max((score, position));
    }
    &samples[best.1..]
}

impl Sample {
    pub(crate) fn is_failure(&self) -> bool {
        self.class >= Class::Suspect
    }
}

/// Samples in the order of their start.
#[derive(Clone, Copy)]
pub(crate) struct Window<'a>(pub(crate) &'a [Sample]);

impl<'a> Window<'a> {
    /// Returns the last minute, or more on a quiet site.
    fn recent(self, end_ms: u64) -> Self {
        let old_count =
            self.0.iter().take_while(|sample| sample.ended_ms + WINDOW_MS < end_ms).count();
        Self(&self.0[old_count.min(self.0.len().saturating_sub(LATEST_COUNT))..])
    }

    fn failures(self) -> impl Iterator<Item = &'a Sample> + Clone {
        self.0.iter().filter(|sample| sample.is_failure())
    }

    fn percent(self) -> usize {
        failure_percent(self.0.iter())
    }

    fn longest_gap_ms(self) -> u64 {
        let pairs = self.failures().zip(self.failures().skip(1));
        pairs.map(|(one, next)| next.started_ms - one.started_ms).max().unwrap_or(0)
    }

    fn ends_well(self) -> bool {
        let latest =
            self.0.iter().rev().filter(|sample| !sample.is_counterexample).take(LATEST_COUNT);
        latest.filter(|sample| !sample.is_failure()).count() >= LATEST_COUNT - 1
    }

    /// Returns `true` if half of the servers work, with a fair share of the requests, and no URL
    /// explains the failures of the others. `all` includes the samples that are no evidence.
    fn spares_servers(self, all: &[Sample]) -> bool {
        let mut meanwhile = Vec::from_iter(
            all.iter().filter(|it| it.started_ms >= self.0[0].started_ms && !it.is_counterexample),
        );
        meanwhile.compact_sort_by_key(|sample| sample.server);
        let works = |own: &&[&Sample]| {
            let pages =
                own.iter().copied().filter(|it| !matches!(it.class, Class::Weak | Class::BadUrl));
            own[0].server.is_some()
                && pages.clone().next().is_some()
                && failure_percent(pages) < MINORITY_PERCENT
        };
        let by_server = meanwhile.chunk_by(|one, next| one.server == next.server);
        let known_servers = by_server.clone().filter(|own| own[0].server.is_some());
        if 2 * by_server.clone().filter(works).count() < known_servers.count() {
            return false;
        }
        let spared = Vec::from_iter(by_server.filter(works).flatten());
        let mut failed = self.failures().filter(|it| {
            it.server.is_some() && spared.iter().all(|other| other.server != it.server)
        });
        100 * spared.len() > (100 - TOTAL_PERCENT) * meanwhile.len()
            && (is_widespread(failed.clone())
                || failed.any(|it| {
                    !it.was_delivered
                        || spared.iter().any(|other| other.request.pattern == it.request.pattern)
                }))
    }

    fn has_single_source(self) -> bool {
        self.is_uniform(client) || self.is_uniform(url)
    }

    fn is_uniform(self, key: fn(&Sample) -> u32) -> bool {
        self.failures().map(key).min() == self.failures().map(key).max()
    }

    /// Returns `true` if the site works apart from one client or URL. Without another success, the
    /// client may be a CDN, and the URL a whole API.
    fn is_isolated(self, context: &Context) -> bool {
        let worst_client = most_common(self.failures().map(client));
        let worst_url = most_common(self.failures().map(url));
        let works_without = |has_other_proof: bool, is_excluded: &dyn Fn(&Sample) -> bool| {
            let rest = self.0.iter().filter(|sample| !is_excluded(sample));
            (has_other_proof || rest.clone().any(|sample| !sample.is_failure()))
                && failure_percent(rest) < MINORITY_PERCENT
        };
        // Reads say nothing about writes: a static shell outlives its GraphQL API.
        let has_failed_write = self.failures().any(|sample| !sample.request.is_read);
        let do_writes_work = !has_failed_write
            || self.0.iter().any(|sample| !sample.request.is_read && !sample.is_failure());
        let is_checked = context.check_succeeds && !has_failed_write;
        let is_unproven =
            |sample: &Sample| sample.is_failure() && sample.class != Class::Regression;
        works_without(false, &|sample| client(sample) == worst_client)
            || do_writes_work
                && works_without(false, &|sample| {
                    client(sample) == worst_client && url(sample) == worst_url
                })
            || works_without(is_checked, &|sample| {
                is_unproven(sample) && (client(sample) == worst_client || url(sample) == worst_url)
            })
    }

    fn has_enough_failures(self, end_ms: u64) -> bool {
        // A user who reloads one broken page gives up after a few attempts.
        let is_reload = self.is_uniform(client)
            && self.is_uniform(url)
            && self.failures().all(|sample| sample.request.is_read && !sample.request.is_home);
        if self.failures().all(|sample| sample.class == Class::BadUrl)
            && !is_widespread(self.failures())
        {
            return self.failures().filter(|sample| sample.ended_ms + WINDOW_MS >= end_ms).count()
                >= WEAK_FAILURES_MIN;
        }
        let count = self.failures().count();
        let count_min = if is_reload { WEAK_FAILURES_MIN } else { FAILURES_MIN };
        count >= (count_min + self.0.len() - count).min(LATEST_COUNT)
    }

    /// Neither two bursts nor a burst and a stray failure are a lasting series.
    pub(crate) fn has_lasted(self, persistence_ms: u64) -> bool {
        let failures = Vec::from_iter(self.failures());
        let stray_count = usize::from(failures.len() >= BURST_COUNT);
        let series = &failures[stray_count..failures.len() - stray_count];
        let first_ms = series[0].started_ms;
        let span_ms =
            series.iter().map(|sample| sample.ended_ms.saturating_sub(first_ms)).max().unwrap_or(0);
        span_ms >= persistence_ms
            && series
                .windows(2)
                .all(|pair| pair[1].started_ms <= pair[0].ended_ms + span_ms * 2 / 3)
    }
}

fn client(sample: &Sample) -> u32 {
    sample.request.client
}

fn url(sample: &Sample) -> u32 {
    sample.request.url
}

pub(crate) fn failure_percent<'a>(samples: impl Iterator<Item = &'a Sample> + Clone) -> usize {
    let random = samples.filter(|sample| !sample.is_counterexample);
    100 * random.clone().filter(|sample| sample.is_failure()).count() / random.count().max(1)
}

fn most_common(keys: impl Iterator<Item = u32>) -> u32 {
    let mut keys = Vec::from_iter(keys);
    keys.sort_unstable();
    keys.chunk_by(u32::eq).max_by_key(|run| run.len()).map_or(0, |run| run[0])
}

const WINDOW_MS: u64 = 60_000;
/// An outage begins at this share of failures, and ends below the next.
const MAJORITY_PERCENT: usize = 50;
pub(crate) const MINORITY_PERCENT: usize = 25;
pub(crate) const TOLERATED_PERCENT: usize = 5;
/// From this share on, an outage concerns more than some servers or URLs.
pub(crate) const TOTAL_PERCENT: usize = 80;
const FAILURES_MIN: usize = 3;
const WEAK_FAILURES_MIN: usize = 5;
/// From this many failures on, the first and the last may be strays.
const BURST_COUNT: usize = 7;
const LATEST_COUNT: usize = 10;
/// A shorter pause does not end a series of failures.
pub(crate) const PAUSE_MS: u64 = 5000;
/// Failures that are further apart are unrelated.
pub(crate) const GAP_MS_MAX: u64 = 300_000;
const EXPIRY_MS: u64 = 600_000;
