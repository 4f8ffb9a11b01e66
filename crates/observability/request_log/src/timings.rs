//! The durations of a search's latest requests, by path and by server.

use std::borrow::Cow;
use std::hash::Hash;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use foldhash::HashMap;

use crate::batch::{Entry, LoggedRequest, UpstreamCall};
use crate::search::Search;

/// The durations of a group of requests.
#[derive(Default)]
pub struct Timing {
    pub count: usize,
    /// Responses with a status from 500.
    pub error_count: usize,
    pub total: Duration,
    pub longest: Duration,
    /// The median time to the response head, in the group's last minutes. Unlike the
    /// durations, it does not count a stream, upload or download as slow.
    pub median_head: Option<Duration>,
    /// The longest of those times. It shows a server that has only just become slow.
    pub longest_head: Option<Duration>,
}

impl<'a> Search<'a> {
    /// Groups by hostname and masked path, with [`ID`] for its numbers.
    pub fn path_timings(&self) -> Vec<((Cow<'a, str>, String), Timing)> {
        let mut masked = HashMap::default();
        let head = |entry: &Entry| Some(head_since_arrival(entry));
        self.timings(head, |request| {
            let path = masked
                .entry(request.unmasked_path())
                .or_insert_with(|| group_ids(&request.masked_path()));
            (!path.is_empty()).then(|| (request.hostname(), path.clone()))
        })
    }

    /// Groups by the server's URL, which can contain credentials.
    pub fn server_timings(&self) -> Vec<(&'a str, Timing)> {
        let head = |entry: &Entry| Some(entry.upstream.as_ref()?.head());
        self.timings(head, |request| request.route().server.as_deref())
    }

    /// Returns how far back the timings reach. That is less than the filter's period if older
    /// requests are no longer in memory, or too many.
    pub fn timed_duration(&self) -> Duration {
        let Range { start, end } = self.timed_period;
        let (count, oldest) = self
            .timed_matches()
            .fold((0_usize, end), |(count, _), request| (count + 1, request.entry.ended_at()));
        let has_uncounted = self.matches.get(count).is_some_and(|(ended, _)| *ended >= start);
        let tiers = self.timed_matches().map(|it| &self.snapshot.rings[it.tier.index()]);
        let evicted = tiers.filter_map(|ring| ring.last_evicted_ended_at).max();
        let limits = [Some(self.snapshot.started_at), has_uncounted.then_some(oldest)];
        let limits = limits.into_iter().chain([evicted.map(|time| time.min(oldest))]).flatten();
        end.duration_since(limits.fold(start, SystemTime::max)).unwrap_or_default()
    }

    fn timed_matches(&self) -> impl Iterator<Item = &LoggedRequest<'a>> {
        self.matches_in_common_window()
            .take_while(|it| it.entry.ended_at() >= self.timed_period.start)
    }

    fn timings<K: Hash + Eq>(
        &self,
        head: fn(&Entry) -> Option<Duration>,
        mut key: impl FnMut(&LoggedRequest<'a>) -> Option<K>,
    ) -> Vec<(K, Timing)> {
        let mut groups = HashMap::<K, (Timing, Vec<(SystemTime, Duration)>)>::default();
        // A WebSocket that stays open is not slow.
        for request in self.timed_matches().filter(|it| it.entry.status != 101) {
            let Some(key) = key(request) else { continue };
            let (timing, heads) = groups.entry(key).or_default();
            heads.extend(head(request.entry).map(|head| (request.entry.ended_at(), head)));
            timing.count += 1;
            timing.error_count += usize::from(request.entry.status >= 500);
            timing.total += request.entry.duration;
            timing.longest = timing.longest.max(request.entry.duration);
        }
        let finish = |(key, (timing, heads))| {
            let (median_head, longest_head) = recent_median_and_longest(heads).unzip();
            (key, Timing { median_head, longest_head, ..timing })
        };
        groups.into_iter().map(finish).collect()
    }
}

/// Of two requests, the faster counts, so that one long poll decides nothing.
fn recent_median_and_longest(
    mut heads: Vec<(SystemTime, Duration)>,
) -> Option<(Duration, Duration)> {
    let recent_from = heads.iter().map(|(ended, _)| *ended).max()?.checked_sub(TIMING_PERIOD);
    heads.retain(|(ended, _)| Some(*ended) >= recent_from);
    heads.sort_unstable_by_key(|(_, head)| *head);
    Some((heads.get(heads.len().saturating_sub(1) / 2)?.1, heads.last()?.1))
}

/// Includes the middlewares. Without an upstream, as for a cache hit, only the duration is known.
fn head_since_arrival(entry: &Entry) -> Duration {
    entry.upstream.as_ref().map_or(entry.duration, |call| {
        let upload_wait = Duration::from_millis(call.earlier_upload_wait_millis.into());
        call.started_at.duration_since(entry.started_at).saturating_sub(upload_wait) + call.head()
    })
}

impl UpstreamCall {
    fn head(&self) -> Duration {
        Duration::from_micros(self.head_micros.into())
    }
}

/// Replaces each segment that is a number, a hash or a UUID, and keeps its extension.
pub(crate) fn group_ids(path: &str) -> String {
    let group = |segment: &str| {
        let (stem, extension) = segment.split_at(segment.find('.').unwrap_or(segment.len()));
        let is_hash = stem.len() >= HASH_LENGTH_MIN
            && stem.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let is_id = stem.bytes().any(|byte| byte.is_ascii_digit())
            && (is_hash || stem.bytes().all(|byte| byte.is_ascii_digit()));
        [if is_id { ID } else { stem }, extension].concat()
    };
    Vec::from_iter(path.split('/').map(group)).join("/")
}

/// Stands for the IDs in a group of paths, and in a search for that group.
pub(crate) const ID: &str = "{id}";
const HASH_LENGTH_MIN: usize = 7;
/// The period of timings, unless a search has its own.
pub const TIMING_PERIOD: Duration = Duration::from_mins(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_hashes_are_grouped_but_names_are_not() {
        assert_eq!(group_ids("/product/123/a1b2c3d-9f.jpg"), "/product/{id}/{id}.jpg");
        for path in ["/", "/api/v2/2fa", "/decade-facade/.well-known", "/mp3/ü1"] {
            assert_eq!(group_ids(path), path);
        }
    }
}
