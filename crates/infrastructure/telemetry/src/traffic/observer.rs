//! hot path
//!
//! Per-worker traffic observer: counts for one step, then sends a batch.

use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::SystemTime;

use foldhash::{HashMap, HashMapExt};

use crate::traffic::TrafficStats;
use crate::traffic::step_counters::{Outcome, StepCounters};
use crate::{
    AccessRecord, ClientRecord, IntermediateCallRecord, ObserverInterest, RequestObserver,
};

/// Counts one worker's exchanges. Skips the same requests as metrics do.
pub struct TrafficObserver {
    traffic: Arc<TrafficStats>,
    sender: Sender<Batch>,
    includes_internals: bool,
    batch: Batch,
    /// Batch indices, keyed by name pointers. The batch holds the names, so their addresses cannot
    /// be reused.
    route_indices: HashMap<Address, usize>,
}

/// One worker's counts for one step.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) step: u64,
    #[expect(clippy::vec_box, reason = "growing the list must not move megabytes")]
    pub(super) routes: Vec<Box<RouteTraffic>>,
}

/// Counts for one route.
#[derive(Debug)]
pub(super) struct RouteTraffic {
    pub(super) entry_point: Option<Arc<str>>,
    pub(super) router: Option<Arc<str>>,
    /// Tells which configuration the router's name belongs to.
    pub(super) first_counted_at: SystemTime,
    /// The service, and the URL of its server.
    pub(super) service_and_server: Option<(Arc<str>, Arc<str>)>,
    /// Exchanges as the client saw them.
    pub(super) exchange_counters: StepCounters,
    /// Calls as the server responded to them.
    pub(super) upstream_call_counters: StepCounters,
}

/// The names along an exchange's route.
#[derive(Clone, Copy, Default)]
struct Names<'a> {
    entry_point: Option<&'a Arc<str>>,
    router: Option<&'a Arc<str>>,
    service_and_server: Option<(&'a Arc<str>, &'a Arc<str>)>,
}

type Address = [usize; 4];

impl TrafficObserver {
    pub(super) fn new(
        traffic: Arc<TrafficStats>,
        sender: Sender<Batch>,
        includes_internals: bool,
    ) -> Self {
        let batch = Batch { step: traffic.current_step(), routes: Vec::new() };
        Self { traffic, sender, includes_internals, batch, route_indices: HashMap::new() }
    }

    /// Looks up the route of an exchange. Returns `None` if this step has too many routes.
    fn find_or_insert_route(&mut self, names: Names<'_>) -> Option<&mut RouteTraffic> {
        let address = names.pointer_key();
        let place = match self.route_indices.get(&address) {
            Some(place) => *place,
            None => self.insert_route(names, address)?,
        };
        self.batch.routes.get_mut(place).map(|route| &mut **route)
    }

    #[cold]
    fn insert_route(&mut self, mut names: Names<'_>, mut address: Address) -> Option<usize> {
        if self.batch.routes.is_empty() {
            // An idle worker sleeps through steps.
            self.batch.step = self.traffic.current_step();
        }
        if self.batch.routes.len() >= ROUTES_MAX {
            // Keep the total correct by counting it for the entry point only.
            names = Names { entry_point: Some(names.entry_point?), ..Names::default() };
            address = names.pointer_key();
            if let Some(place) = self.route_indices.get(&address) {
                return Some(*place);
            }
        }
        let ways = &mut self.batch.routes;
        self.route_indices.insert(address, ways.len());
        ways.push(Box::new(RouteTraffic {
            entry_point: names.entry_point.cloned(),
            router: names.router.cloned(),
            first_counted_at: SystemTime::now(),
            service_and_server: names
                .service_and_server
                .map(|(service, url)| (Arc::clone(service), Arc::clone(url))),
            exchange_counters: StepCounters::default(),
            upstream_call_counters: StepCounters::default(),
        }));
        Some(ways.len() - 1)
    }
}

impl RequestObserver for TrafficObserver {
    fn interest(&self) -> ObserverInterest {
        ObserverInterest { service_calls: true, ..ObserverInterest::default() }
    }

    fn observe(&mut self, client: &ClientRecord<'_>, record: &AccessRecord) {
        let AccessRecord { enabled_observers, request, response, route, .. } = record;
        let is_left_out = !enabled_observers.metrics
            || enabled_observers.is_internal && !self.includes_internals
            || request.target.is_empty();
        if is_left_out {
            return;
        }
        let grpc_status = response.grpc_status.as_ref();
        let outcome = |status| Outcome::classify(status, request.protocol, grpc_status);
        let names = Names {
            entry_point: Some(client.entry_point),
            router: route.router.as_ref().map(|router| &router.name),
            service_and_server: record.service_and_server(),
        };
        if let Some(way) = self.find_or_insert_route(names) {
            way.exchange_counters.record(outcome(response.status), record.duration);
            if let Some(origin) =
                record.origin.as_ref().filter(|_| way.service_and_server.is_some())
            {
                way.upstream_call_counters.record(outcome(origin.status), origin.duration);
                way.upstream_call_counters.request_bytes += request.body_bytes;
                way.upstream_call_counters.response_bytes += origin.body_bytes;
            }
        }
        for child in &route.child_routers {
            let names = Names { router: Some(&child.name), ..Names::default() };
            if let Some(way) = self.find_or_insert_route(names) {
                way.exchange_counters.record(outcome(response.status), record.duration);
            }
        }
    }

    fn observe_call(&mut self, _: &ClientRecord<'_>, call: &IntermediateCallRecord) {
        let names =
            Names { service_and_server: Some((&call.service, &call.server)), ..Names::default() };
        if let Some(route) = self.find_or_insert_route(names) {
            let grpc_status = call.grpc_status.as_ref();
            let outcome = Outcome::classify(call.origin.status, call.protocol, grpc_status);
            route.upstream_call_counters.record(outcome, call.origin.duration);
            route.upstream_call_counters.response_bytes += call.origin.body_bytes;
        }
    }

    fn has_pending_data(&self) -> bool {
        !self.batch.routes.is_empty()
    }

    /// Sends the batch once the step has ended.
    fn flush(&mut self) {
        let step = self.traffic.current_step();
        if step == self.batch.step {
            return;
        }
        let ended = std::mem::replace(&mut self.batch, Batch { step, routes: Vec::new() });
        if !ended.routes.is_empty() {
            // Release the memory, because a burst across many hosts may never recur.
            self.route_indices = HashMap::new();
            // The receiver is gone only during shutdown.
            let _ = self.sender.send(ended);
        }
    }
}

impl Names<'_> {
    fn pointer_key(&self) -> Address {
        let pointer = |name: Option<&Arc<str>>| name.map_or(0, |name| name.as_ptr().addr());
        let (service, url) = self.service_and_server.unzip();
        [pointer(self.entry_point), pointer(self.router), pointer(service), pointer(url)]
    }
}

/// Maximum routes per worker and step, about ten megabytes. Exchanges on further routes count only
/// for their entry point.
const ROUTES_MAX: usize = 16_384;
