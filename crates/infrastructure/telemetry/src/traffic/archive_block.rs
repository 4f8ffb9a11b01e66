//! Five minutes, or one day, of one process's traffic. The serialized form is a stored format.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use foldhash::HashMap;
use serde::{Deserialize, Serialize};

use crate::traffic::archive::SiteRouter;
use crate::traffic::history::TrafficScope;
use crate::traffic::latency_buckets::LatencyBuckets;
use crate::traffic::observer::Batch;
use crate::traffic::step_counters::StepCounters;
use crate::traffic::time_series::TrafficDataPoint;

/// The unit in which traffic history is stored and handed over. Only its writer changes it, so the
/// two processes of a binary upgrade never count a request twice.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ArchiveBlock {
    format: u32,
    /// Seconds since the epoch.
    pub start: u64,
    /// A random number that tells apart blocks with the same start.
    pub writer: u32,
    /// Increases with each change.
    pub(super) revision: u64,
    /// Whether the least busy routers and services were dropped.
    is_partial: bool,
    /// By minute.
    entry_points: HashMap<Arc<str>, [Counts; BLOCK_MINUTES]>,
    routers: HashMap<Arc<str>, Counts>,
    services: HashMap<Arc<str>, Counts>,
    /// When its first requests were added, in seconds since the epoch. 0 if that is unknown.
    #[serde(default)]
    opened_at: u64,
    /// The hostnames under which the entries of `routers` were counted, where they are known.
    #[serde(default, skip_serializing_if = "HashMap::is_empty")]
    hostnames: HashMap<Arc<str>, HostnameList>,
    /// What routers had counted before their hostnames changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former_routers: Vec<(Arc<str>, HostnameList, Counts)>,
}

/// Hostnames, separated by spaces.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HostnameList(Arc<str>);

impl HostnameList {
    /// Returns `None` for an empty list, or one that is too long to store in every block.
    pub(super) fn new(hostnames: &[String]) -> Option<Self> {
        let text = hostnames.join(" ");
        (1..=HOSTNAME_BYTES_MAX).contains(&text.len()).then(|| Self(text.into()))
    }

    fn has_any(&self, sites: &[SiteRouter<'_>]) -> bool {
        self.0.split(' ').any(|own| sites.iter().any(|site| site.hostname == own))
    }
}

/// The length of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockPeriod {
    FiveMinutes,
    /// A day in UTC. It has only routers, and no latencies.
    Day,
}

impl BlockPeriod {
    pub(super) const ALL: [Self; 2] = [Self::FiveMinutes, Self::Day];

    /// Returns the longest range of a series.
    pub const fn retention(self) -> Duration {
        match self {
            Self::FiveMinutes => Duration::from_hours(24),
            Self::Day => Duration::from_hours(30 * 24),
        }
    }

    /// Returns `true` if a block with this start is outside every series, also after a small step
    /// of the clock.
    pub fn is_expired(self, start: u64, now: SystemTime) -> bool {
        start.abs_diff(util::unix_seconds(now)) > self.retention().as_secs()
    }

    pub(super) fn seconds(self) -> u64 {
        match self {
            Self::FiveMinutes => BLOCK_SECONDS,
            Self::Day => 24 * 3600,
        }
    }

    /// Changing the latency buckets also needs a new format.
    fn format(self) -> u32 {
        match self {
            Self::FiveMinutes => 1,
            Self::Day => 2,
        }
    }

    /// The limit for a block's routers, and that for its services: about 200 each, or 2,500 a day.
    fn object_bytes_max(self) -> usize {
        match self {
            Self::FiveMinutes => 48 << 10,
            Self::Day => 320 << 10,
        }
    }
}

/// 4xx responses, 5xx responses, and the latency buckets that have requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Counts(u32, u32, Vec<(u8, u32)>);

impl ArchiveBlock {
    pub(super) fn new(period: BlockPeriod, opened_at: u64) -> Self {
        let (start, writer) = (opened_at / period.seconds() * period.seconds(), fastrand::u32(..));
        Self { format: period.format(), start, writer, opened_at, ..Self::default() }
    }

    pub(super) fn opened_at(&self) -> u64 {
        self.opened_at.max(self.start)
    }

    /// Returns `None` for an unsupported format.
    pub fn period(&self) -> Option<BlockPeriod> {
        let is_own = |it: &BlockPeriod| {
            it.format() == self.format && self.start.is_multiple_of(it.seconds())
        };
        BlockPeriod::ALL.into_iter().find(is_own)
    }

    /// `hostnames` has an entry for each route of the batch.
    pub(super) fn add_batch(
        &mut self,
        batch: &Batch,
        hostnames: &[Option<HostnameList>],
        now: u64,
    ) {
        self.revision += 1;
        let minute = (now % BLOCK_SECONDS / 60) as usize;
        let mut counts = Counts::default();
        let is_day = self.period() == Some(BlockPeriod::Day);
        for (route, hostnames) in batch.routes.iter().zip(hostnames) {
            counts.copy_from(&route.exchange_counters);
            if is_day {
                // One bucket holds all requests.
                counts.2.iter_mut().for_each(|bucket| bucket.0 = 0);
            } else if let Some(name) = &route.entry_point {
                self.entry_points.entry(Arc::clone(name)).or_default()[minute].merge(&counts);
            }
            if let Some(name) = &route.router {
                if let Some(hostnames) = hostnames {
                    self.set_hostnames(name, hostnames);
                }
                self.routers.entry(Arc::clone(name)).or_default().merge(&counts);
            }
            if !is_day && let Some((name, _)) = &route.service_and_server {
                counts.copy_from(&route.upstream_call_counters);
                self.services.entry(Arc::clone(name)).or_default().merge(&counts);
            }
        }
    }

    /// Sets aside what a router has counted under other hostnames.
    fn set_hostnames(&mut self, router: &Arc<str>, hostnames: &HostnameList) {
        let former = self.hostnames.insert(Arc::clone(router), hostnames.clone());
        let Some(former) = former.filter(|it| it != hostnames) else { return };
        let counts = self.routers.remove(router).unwrap_or_default();
        if self.former_routers.len() < FORMER_ROUTERS_MAX {
            self.former_routers.push((Arc::clone(router), former, counts));
        } else {
            self.is_partial = true;
        }
    }

    /// Returns a copy with the routers and services that fit its size limit. Those with
    /// server errors come first, then the busiest.
    pub(super) fn trimmed_copy(&self) -> Self {
        let bytes_max = self.period().map_or(0, BlockPeriod::object_bytes_max);
        let trim = |all: &HashMap<Arc<str>, Counts>| -> HashMap<_, _> {
            let (mut ranked, mut bytes) = (Vec::from_iter(all), 0);
            ranked.sort_by_cached_key(|(_, it)| Reverse((it.1 > 0, it.request_count())));
            let fitting = ranked.into_iter().take_while(|(name, counts)| {
                bytes += counts.estimated_size(name);
                bytes <= bytes_max
            });
            fitting.map(|(name, counts)| (Arc::clone(name), counts.clone())).collect()
        };
        let (routers, services) = (trim(&self.routers), trim(&self.services));
        let is_partial = self.is_partial
            || routers.len() + services.len() < self.routers.len() + self.services.len();
        let mut hostnames = self.hostnames.clone();
        hostnames.retain(|name, _| routers.contains_key(name));
        hostnames.shrink_to_fit();
        let (entry_points, former_routers) =
            (self.entry_points.clone(), self.former_routers.clone());
        Self { is_partial, entry_points, routers, services, hostnames, former_routers, ..*self }
    }

    /// Returns the approximate memory use.
    pub(super) fn estimated_size(&self) -> usize {
        let minutes =
            self.entry_points.iter().flat_map(|(name, all)| all.iter().map(move |it| (name, it)));
        let former = self.former_routers.iter().map(|(name, _, counts)| (name, counts));
        let all = minutes.chain(&self.routers).chain(&self.services).chain(former);
        let lists = self.hostnames.values().chain(self.former_routers.iter().map(|it| &it.1));
        size_of::<Self>()
            + all.map(|(name, counts)| counts.estimated_size(name)).sum::<usize>()
            + lists.map(|it| 2 * size_of::<(Arc<str>, HostnameList)>() + it.0.len()).sum::<usize>()
    }

    /// Calls `visit` with the start and counts of each period of an object, or of all entry points.
    /// The counts are `None` if they may have been dropped.
    pub(super) fn for_each_period(
        &self,
        object: Option<(TrafficScope, &str)>,
        mut visit: impl FnMut(u64, Option<&Counts>),
    ) {
        let counts = match object {
            Some((TrafficScope::Router, name)) => {
                for (.., counts) in self.former_routers.iter().filter(|it| *it.0 == *name) {
                    visit(self.start, Some(counts));
                }
                self.routers.get(name)
            }
            Some((TrafficScope::Service, name)) => self.services.get(name),
            Some((TrafficScope::EntryPoint, _)) | None => {
                let is_wanted = |name: &str| object.is_none_or(|(_, it)| it == name);
                let wanted = self.entry_points.iter().filter(|(name, _)| is_wanted(name));
                for (minute, counts) in wanted.flat_map(|(_, minutes)| (0..).zip(minutes)) {
                    visit(self.start + minute * 60, Some(counts));
                }
                return;
            }
        };
        if counts.is_some() || self.is_partial {
            visit(self.start, counts);
        }
    }

    /// Returns what routers have counted for their sites, or `None` if all of it may have been
    /// dropped. A router counts once, however many of the sites share it.
    pub(super) fn sum_sites(&self, routers: &[SiteRouter<'_>]) -> Option<Counts> {
        let mut sum = (!self.is_partial).then(Counts::default);
        for sites in routers.chunk_by(|one, other| one.router == other.router) {
            let name = sites[0].router;
            let is_own = self.hostnames.get(name).is_none_or(|it| it.has_any(sites));
            let former =
                self.former_routers.iter().filter(|it| *it.0 == *name && it.1.has_any(sites));
            for counts in former.map(|it| &it.2).chain(self.routers.get(name).filter(|_| is_own)) {
                sum.get_or_insert_default().merge(counts);
            }
        }
        sum
    }
}

impl Counts {
    pub(super) fn merge(&mut self, other: &Self) {
        self.0 = self.0.saturating_add(other.0);
        self.1 = self.1.saturating_add(other.1);
        for &(bucket, count) in &other.2 {
            match self.2.binary_search_by_key(&bucket, |it| it.0) {
                Ok(at) => self.2[at].1 = self.2[at].1.saturating_add(count),
                Err(at) => self.2.insert(at, (bucket, count)),
            }
        }
    }

    pub(super) fn data_point(&self) -> TrafficDataPoint {
        let buckets = LatencyBuckets(self.2.clone());
        let (requests, percentiles) = (self.request_count(), buckets.percentiles());
        TrafficDataPoint { requests, errors_4xx: self.0, errors_5xx: self.1, percentiles, buckets }
    }

    fn copy_from(&mut self, step: &StepCounters) {
        (self.0, self.1) = (step.errors_4xx, step.errors_5xx);
        self.2.clear();
        self.2.extend((0..).zip(step.latency_buckets).filter(|(_, count)| *count > 0));
    }

    fn request_count(&self) -> u32 {
        self.2.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    fn estimated_size(&self, name: &str) -> usize {
        // A hash table can be half empty.
        2 * size_of::<(Arc<str>, Self)>() + name.len() + size_of_val(&*self.2)
    }
}

const HOSTNAME_BYTES_MAX: usize = 1024;
const FORMER_ROUTERS_MAX: usize = 256;
const BLOCK_MINUTES: usize = 5;
pub(super) const BLOCK_SECONDS: u64 = BLOCK_MINUTES as u64 * 60;
