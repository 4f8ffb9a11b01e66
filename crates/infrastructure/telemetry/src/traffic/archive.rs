//! The traffic of the last 24 hours and the daily totals of 30 days, by wall-clock time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use util::memory_pressure::pool_bytes;
use util::unix_seconds;

use crate::traffic::archive_block::{
    ArchiveBlock, BLOCK_SECONDS, BlockPeriod, Counts, HostnameList,
};
use crate::traffic::history::TrafficScope;
use crate::traffic::observer::Batch;
use crate::traffic::time_series::TrafficDataPoint;

/// The traffic history of this process and its predecessors.
#[derive(Default)]
pub struct TrafficArchive {
    /// By [`BlockPeriod`].
    states: [Mutex<State>; 2],
    change_listener: OnceLock<Box<dyn Fn() + Send + Sync>>,
    hostname_lookup: Mutex<Option<HostnameLookup>>,
}

/// Returns the hostnames that a router had at a recent time.
pub type HostnameLookup = Arc<dyn Fn(&str, SystemTime) -> Vec<String> + Send + Sync>;

/// A router, and the hostname of the site whose traffic it carries.
#[derive(Clone, Copy)]
pub struct SiteRouter<'a> {
    pub router: &'a str,
    pub hostname: &'a str,
}

/// A time series from the archive, oldest step first.
pub struct ArchivedSeries {
    pub step: Duration,
    /// When the last step will end. It is still being counted.
    pub ends_at: SystemTime,
    /// `None` where the object was not among those that were kept.
    pub data_points: Vec<Option<TrafficDataPoint>>,
}

#[derive(Default)]
struct State {
    /// The block that is being counted. It has all objects with traffic.
    open_block: Option<ArchiveBlock>,
    closed_blocks: BTreeMap<BlockId, Arc<ArchiveBlock>>,
    unsaved_blocks: BTreeSet<BlockId>,
}

/// Start and writer.
type BlockId = (u64, u32);

impl TrafficArchive {
    /// The longest range of a series.
    pub const RETENTION: Duration = BlockPeriod::FiveMinutes.retention();

    /// Sets the function to call whenever there is something new to store.
    pub fn set_change_listener(&self, listener: impl Fn() + Send + Sync + 'static) {
        let _ = self.change_listener.set(Box::new(listener));
    }

    /// Lets the archive tell a site's traffic from that of an earlier site with the same router.
    pub fn set_hostname_lookup(&self, lookup: HostnameLookup) {
        *self.hostname_lookup.lock().unwrap_or_else(PoisonError::into_inner) = Some(lookup);
    }

    /// Starts a new block, so that a series from now on can leave out all earlier requests.
    pub fn start_block(&self, now: SystemTime) {
        self.lock(BlockPeriod::FiveMinutes).close_block(BlockPeriod::FiveMinutes, now);
    }

    /// Returns the series of an object, or the total. It leaves out the blocks that began before
    /// `since`.
    pub fn series(
        &self,
        object: Option<(TrafficScope, &str)>,
        range: Duration,
        since: SystemTime,
        now: SystemTime,
    ) -> ArchivedSeries {
        let has_minutes = object.is_none_or(|(scope, _)| scope == TrafficScope::EntryPoint);
        let step = if has_minutes && range <= MINUTE_STEP_RANGE_MAX { 60 } else { BLOCK_SECONDS };
        self.sum_blocks(BlockPeriod::FiveMinutes, step, range, now, |block, add| {
            if block.opened_at() >= unix_seconds(since) {
                block.for_each_period(object, add);
            }
        })
    }

    /// Returns the traffic of sites, with one step per period. `routers` is sorted by router.
    pub fn site_series(
        &self,
        routers: &[SiteRouter<'_>],
        period: BlockPeriod,
        range: Duration,
        now: SystemTime,
    ) -> ArchivedSeries {
        let mut series = self.sum_blocks(period, period.seconds(), range, now, |block, add| {
            add(block.start, block.sum_sites(routers).as_ref());
        });
        if period == BlockPeriod::Day {
            for point in series.data_points.iter_mut().flatten() {
                (point.percentiles, point.buckets) = Default::default();
            }
        }
        series
    }

    fn sum_blocks(
        &self,
        period: BlockPeriod,
        step: u64,
        range: Duration,
        now: SystemTime,
        read: impl Fn(&ArchiveBlock, &mut dyn FnMut(u64, Option<&Counts>)),
    ) -> ArchivedSeries {
        let length = range.min(period.retention()).as_secs().div_ceil(step);
        let end = (unix_seconds(now) / step + 1) * step;
        let start = end.saturating_sub(length * step);
        let mut sums = vec![Some(Counts::default()); length as usize];
        let state = self.lock(period);
        for block in state.closed_blocks.values().map(Arc::as_ref).chain(&state.open_block) {
            read(block, &mut |time, counts| {
                let sum = time.checked_sub(start).and_then(|it| sums.get_mut((it / step) as usize));
                match (sum, counts) {
                    (Some(Some(sum)), Some(counts)) => sum.merge(counts),
                    (Some(sum), _) => *sum = None,
                    (None, _) => {}
                }
            });
        }
        ArchivedSeries {
            step: Duration::from_secs(step),
            ends_at: UNIX_EPOCH + Duration::from_secs(end),
            data_points: sums.iter().map(|sum| sum.as_ref().map(Counts::data_point)).collect(),
        }
    }

    /// Returns all blocks.
    pub fn export(&self) -> Vec<Arc<ArchiveBlock>> {
        BlockPeriod::ALL.map(|period| Vec::from_iter(self.lock(period).blocks())).concat()
    }

    /// Returns this process's blocks that have changed since the last call.
    pub fn take_unsaved(&self) -> Vec<Arc<ArchiveBlock>> {
        let take = |period| {
            let mut state = self.lock(period);
            let unsaved = std::mem::take(&mut state.unsaved_blocks);
            Vec::from_iter(state.blocks().filter(|block| unsaved.contains(&block_id(block))))
        };
        BlockPeriod::ALL.map(take).concat()
    }

    /// Notes that a block could not be stored.
    pub fn mark_unsaved(&self, block: &ArchiveBlock) {
        if let Some(period) = block.period() {
            self.lock(period).unsaved_blocks.insert(block_id(block));
        }
    }

    /// Adds the blocks of other processes. Of two revisions of a block, the later one stays.
    pub fn import(&self, blocks: Vec<ArchiveBlock>, now: SystemTime) {
        for period in BlockPeriod::ALL {
            let mut state = self.lock(period);
            for block in blocks.iter().filter(|block| block.period() == Some(period)) {
                let id = block_id(block);
                if state.closed_blocks.get(&id).is_none_or(|it| it.revision < block.revision) {
                    state.closed_blocks.insert(id, Arc::new(block.trimmed_copy()));
                }
            }
            state.evict(period, now);
        }
    }

    pub(super) fn add_batch(&self, batch: &Batch, now: SystemTime) {
        let lookup = self.hostname_lookup.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let hostnames = Vec::from_iter(batch.routes.iter().map(|route| {
            HostnameList::new(&lookup.as_ref()?(route.router.as_ref()?, route.first_counted_at))
        }));
        for period in BlockPeriod::ALL {
            let mut state = self.lock(period);
            let start = unix_seconds(now) / period.seconds() * period.seconds();
            if state.open_block.as_ref().is_some_and(|open| open.start != start) {
                state.close_block(period, now);
            }
            let State { open_block: open, unsaved_blocks, .. } = &mut *state;
            let open = open.get_or_insert_with(|| ArchiveBlock::new(period, unix_seconds(now)));
            open.add_batch(batch, &hostnames, unix_seconds(now));
            unsaved_blocks.insert(block_id(open));
        }
        if let Some(listener) = self.change_listener.get() {
            listener();
        }
    }

    fn lock(&self, period: BlockPeriod) -> MutexGuard<'_, State> {
        self.states[period as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn blocks(&self) -> impl Iterator<Item = Arc<ArchiveBlock>> {
        self.closed_blocks
            .values()
            .cloned()
            .chain(self.open_block.iter().map(|it| Arc::new(it.trimmed_copy())))
    }

    fn close_block(&mut self, period: BlockPeriod, now: SystemTime) {
        if let Some(ended) = self.open_block.take() {
            self.closed_blocks.insert(block_id(&ended), Arc::new(ended.trimmed_copy()));
            self.evict(period, now);
        }
    }

    fn evict(&mut self, period: BlockPeriod, now: SystemTime) {
        self.closed_blocks.retain(|(start, _), _| !period.is_expired(*start, now));
        self.unsaved_blocks.retain(|(start, _)| !period.is_expired(*start, now));
        let mut bytes: usize =
            self.closed_blocks.values().map(|block| block.estimated_size()).sum();
        while bytes > pool_bytes(64, BYTES_MAX)
            && let Some((_, oldest)) = self.closed_blocks.pop_first()
        {
            bytes -= oldest.estimated_size();
        }
    }
}

fn block_id(block: &ArchiveBlock) -> BlockId {
    (block.start, block.writer)
}

const MINUTE_STEP_RANGE_MAX: Duration = Duration::from_hours(2);
/// Fits a day of full blocks, with some restarts.
const BYTES_MAX: usize = 40 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traffic::observer::RouteTraffic;
    use crate::traffic::step_counters::{Outcome, StepCounters};

    fn at(minute: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_mins(30_000_000 + minute)
    }

    fn add(archive: &TrafficArchive, minute: u64, router: &str, outcome: Outcome) {
        let (mut exchange_counters, upstream_call_counters) =
            (StepCounters::default(), StepCounters::default());
        exchange_counters.record(outcome, Duration::from_millis(1));
        let (entry_point, router) = (Some("web".into()), Some(router.into()));
        let route = RouteTraffic {
            entry_point,
            router,
            first_counted_at: at(minute),
            service_and_server: None,
            exchange_counters,
            upstream_call_counters,
        };
        archive.add_batch(&Batch { step: 0, routes: vec![Box::new(route)] }, at(minute));
    }

    /// Returns the requests of the day before `minute`, or `None` if some are unknown.
    fn requests(archive: &TrafficArchive, router: Option<&str>, minute: u64) -> Option<u32> {
        let object = router.map(|name| (TrafficScope::Router, name));
        let series = archive.series(object, TrafficArchive::RETENTION, UNIX_EPOCH, at(minute));
        series.data_points.iter().map(|step| step.as_ref().map(|it| it.requests)).sum()
    }

    #[test]
    fn request_counts_are_retained_for_a_day() {
        let archive = TrafficArchive::default();
        add(&archive, 0, "a", Outcome::Good);
        add(&archive, 1439, "a", Outcome::Good);
        assert_eq!(requests(&archive, Some("a"), 1439), Some(2));
        add(&archive, 1445, "a", Outcome::Good);
        assert_eq!((requests(&archive, None, 1445), archive.export().len()), (Some(2), 4));
    }

    #[test]
    fn daily_request_totals_sum_selected_routers_and_are_retained_for_30_days() {
        let archive = TrafficArchive::default();
        for (day, router) in [(0, "a"), (1, "a"), (1, "b"), (1, "other"), (30, "b")] {
            add(&archive, day * 1440, router, Outcome::Good);
        }
        let routers = ["a", "b"].map(|router| SiteRouter { router, hostname: "a.test" });
        let days = archive.site_series(&routers, BlockPeriod::Day, Duration::MAX, at(30 * 1440));
        let totals = Vec::from_iter(days.data_points.iter().flatten().map(|it| it.requests));
        assert_eq!(totals, [&[2][..], &[0; 28], &[1]].concat());
    }

    #[test]
    fn site_has_only_the_requests_that_its_router_got_under_its_hostname() {
        let archive = TrafficArchive::default();
        archive.set_hostname_lookup(Arc::new(|_, time| match time {
            _ if time == at(1) => vec!["new.test".to_owned()],
            _ if time == at(2) => vec!["new.test".to_owned(), "www.new.test".to_owned()],
            _ => vec!["old.test".to_owned()],
        }));
        for minute in [0, 0, 0, 0, 1, 2, 2, 3] {
            add(&archive, minute, "shop", Outcome::Good);
        }
        let restarted = TrafficArchive::default();
        restarted.import(archive.export().into_iter().map(Arc::unwrap_or_clone).collect(), at(4));
        let check = |hostnames: &[&str], expected: u32| {
            let routers = hostnames.iter().map(|hostname| SiteRouter { router: "shop", hostname });
            let routers = Vec::from_iter(routers);
            for period in BlockPeriod::ALL {
                let steps = restarted.site_series(&routers, period, Duration::MAX, at(4));
                let total: u32 = steps.data_points.iter().flatten().map(|it| it.requests).sum();
                assert_eq!(total, expected, "{hostnames:?}");
            }
        };
        check(&["old.test"], 5);
        check(&["new.test"], 3);
        check(&["www.new.test"], 2);
        check(&["new.test", "www.new.test"], 3);
        check(&["other.test"], 0);
        assert_eq!(requests(&restarted, Some("shop"), 4), Some(8));
    }

    #[test]
    fn series_since_a_new_block_has_no_earlier_request_of_the_same_five_minutes() {
        let archive = TrafficArchive::default();
        add(&archive, 0, "a", Outcome::ServerError);
        archive.start_block(at(1));
        add(&archive, 2, "a", Outcome::Good);
        let series = archive.series(None, TrafficArchive::RETENTION, at(1), at(20));
        let steps = series.data_points.iter().flatten().filter(|it| it.requests > 0);
        assert_eq!(Vec::from_iter(steps.map(|it| (it.requests, it.errors_5xx))), [(1, 0)]);
        assert_eq!(requests(&archive, None, 20), Some(2));
    }

    #[test]
    fn importing_overlapping_traffic_exports_does_not_double_count_requests() {
        let (old, new) = (TrafficArchive::default(), TrafficArchive::default());
        let export = || old.export().into_iter().map(Arc::unwrap_or_clone).collect();
        add(&old, 0, "a", Outcome::Good);
        let stored = export();
        add(&old, 1, "a", Outcome::Good);
        add(&new, 1, "a", Outcome::Good);
        new.import(export(), at(1));
        new.import(stored, at(1));
        assert_eq!(requests(&new, None, 1), Some(3));
        assert_eq!((new.take_unsaved().len(), new.take_unsaved().len()), (2, 0));
    }

    #[test]
    fn archive_over_router_limit_keeps_total_count_and_failing_routers() {
        let archive = TrafficArchive::default();
        (0..4000).for_each(|it| add(&archive, 0, &(it / 2).to_string(), Outcome::Good));
        add(&archive, 0, "failing", Outcome::ServerError);
        add(&archive, 0, "quiet", Outcome::Good);
        add(&archive, 5, "later", Outcome::Good);
        let found = [None, Some("failing"), Some("quiet")].map(|it| requests(&archive, it, 5));
        assert_eq!(found, [Some(4003), Some(1), None]);
    }
}
