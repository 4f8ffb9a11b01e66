//! The traffic model: one random site on one day. Times are in seconds.

use std::ops::Range;

use availability::{CheckGrade, Outcome, SampledRequest};
use fastrand::Rng;
use telemetry::visits::VisitRequest;

pub(super) const DAY: u64 = 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Refused,
    Errors,
    /// Assets and the health endpoint still work.
    PageErrors,
    /// The same, and `/` works too, so a check passes.
    ApiErrors,
    Hang,
    /// Responses take ever longer, until no visitor waits for one.
    Slowdown,
    /// A middleware's service is down.
    Dependency,
    NotFound,
    /// The container exits, and its provider withdraws the router.
    Crash,
    CrashLoop,
    Unhealthy,
    /// `docker stop`, which is no outage.
    Stop,
}

#[derive(Debug)]
pub(super) struct Site {
    /// The daily mean of page views per second.
    rate: f64,
    /// One for a GraphQL API.
    page_count: u32,
    asset_count: u32,
    /// One behind a CDN.
    client_count: u32,
    error_share: f64,
    has_long_polls: bool,
    has_health_poller: bool,
    /// The result of a check while the site works, if it is checked.
    pub(super) check: Option<CheckGrade>,
    deployments: Vec<(Range<u64>, Fault)>,
    crawls: Vec<Range<u64>>,
    /// One client repeats a broken URL.
    retry_loops: Vec<Range<u64>>,
    pub(super) outage: Option<(Range<u64>, Fault)>,
    /// The share of the requests that the second server gets, if there is one.
    pub(super) canary_share: f64,
    pub(super) canary_outage: Option<(Range<u64>, Fault)>,
}

impl Site {
    pub(super) fn generate(random: &mut Rng) -> Self {
        let rate = 20.0 * 10_000_f64.powf(random.f64()) / DAY as f64;
        let is_api = random.u8(..4) == 0;
        let grade = if is_api {
            pick(random, &[CheckGrade::ClientError, CheckGrade::Unsupported])
        } else {
            CheckGrade::Success
        };
        let mut retry_loops = periods(random, 0..4, 2..21);
        if rate > 0.4 {
            retry_loops.extend(periods(random, 0..2, 600..3600));
        }
        let faults = [
            Fault::Refused,
            Fault::Errors,
            Fault::PageErrors,
            Fault::ApiErrors,
            Fault::Hang,
            Fault::Slowdown,
            Fault::Dependency,
            Fault::NotFound,
        ];
        let fault = pick(random, &faults[..if is_api { 7 } else { 8 }]);
        let mut site = Self {
            rate,
            page_count: if is_api { pick(random, &[1, 10]) } else { random.u32(5..200) },
            asset_count: if is_api { 0 } else { random.u32(..7) },
            client_count: pick(random, &[1, 5, 1000, 1000]),
            error_share: pick(random, &[0.0, 0.0, 0.001, 0.01]),
            has_long_polls: random.u8(..5) == 0,
            has_health_poller: random.u8(..5) == 0,
            check: random.bool().then_some(grade),
            deployments: periods(random, 0..4, 2..21)
                .into_iter()
                .map(|period| (period, pick(random, &[Fault::Refused, Fault::Errors, Fault::Hang])))
                .collect(),
            crawls: periods(random, 0..4, 30..600),
            retry_loops,
            outage: periods(random, 0..2, 180..3600).pop().map(|period| (period, fault)),
            canary_share: pick(random, &[0.0, 0.0, 0.0, 0.02, 0.2, 0.5]),
            canary_outage: None,
        };
        if site.canary_share > 0.0 && site.outage.is_none() {
            let fault = pick(random, &[Fault::Errors, Fault::PageErrors, Fault::Hang]);
            site.canary_outage =
                periods(random, 0..2, 1800..3600).pop().map(|period| (period, fault));
        } else if site.canary_share == 0.0 && random.bool() {
            site.run_in_container(random);
        }
        site
    }

    fn run_in_container(&mut self, random: &mut Rng) {
        for (_, fault) in &mut self.deployments {
            *fault = pick(random, &[Fault::Stop, Fault::Crash]);
        }
        match &mut self.outage {
            Some((_, fault)) => {
                *fault = pick(random, &[Fault::Crash, Fault::CrashLoop, Fault::Unhealthy])
            }
            None => {
                self.deployments = periods(random, 0..3, 60..3600)
                    .into_iter()
                    .map(|period| (period, Fault::Stop))
                    .collect()
            }
        }
    }

    /// Returns `true` if the second server gets a page view every ten seconds, even at night.
    pub(super) fn has_busy_canary(&self) -> bool {
        self.rate * self.canary_share >= 0.2
    }

    /// Returns the fault at a time, and its end.
    pub(super) fn fault(&self, time: u64) -> Option<(Fault, u64)> {
        let mut all = self.outage.iter().chain(&self.deployments);
        all.find(|(period, _)| period.contains(&time)).map(|(period, fault)| (*fault, period.end))
    }

    /// The same for one of its servers.
    pub(super) fn fault_of_server(&self, time: u64, is_canary: bool) -> Option<(Fault, u64)> {
        let own =
            self.canary_outage.as_ref().filter(|(period, _)| is_canary && period.contains(&time));
        let own = own.map(|(period, fault)| (*fault, period.end));
        match self.fault(time) {
            // The end of a pause of all servers does not make a failing one respond.
            Some((Fault::Hang, _)) if own.is_some() => own,
            shared => shared.or(own),
        }
    }

    /// Returns the seconds that a slowdown adds to a response. It grows by one every two seconds.
    pub(super) fn slowdown(&self, time: u64) -> u64 {
        self.outage
            .as_ref()
            .map_or(0, |(period, _)| ((time - period.start) / 2).min(period.end - time))
    }

    /// Returns `true` if its visitors ask for `/`, as browsers do.
    pub(super) fn has_home_page(&self) -> bool {
        self.asset_count > 0
    }

    /// Adds the requests that begin in a second. Returns `true` if a visitor wants a page.
    pub(super) fn add_requests(
        &self,
        time: u64,
        random: &mut Rng,
        all: &mut Vec<SampledRequest>,
    ) -> bool {
        // Traffic at noon is three times that at midnight.
        let mut expected = self.rate * (1.5 - 2.0 * (time as f64 / DAY as f64 - 0.5).abs());
        let mut is_visited = false;
        while expected > 0.0 {
            if random.f64() < expected.min(0.5) {
                self.add_page_view(time, random, all);
                is_visited = true;
            }
            expected -= 0.5;
        }
        let robot = |client, url| VisitRequest {
            client: client % self.client_count,
            url,
            pattern: url,
            is_read: true,
            ..VisitRequest::default()
        };
        if self.crawls.iter().any(|period| period.contains(&time)) {
            let (url, status) = match random.u8(..10) {
                0 => (random.u32(10_000..), 500),
                1..5 => (random.u32(10_000..), 404),
                _ => (random.u32(..self.page_count), 200),
            };
            all.push(self.respond(robot(1, url), status, 50, time, random));
        }
        if self.retry_loops.iter().any(|period| period.contains(&time)) {
            all.extend([self.respond(robot(2, 2000), 500, 20, time, random); 3]);
        }
        // Nothing in the URL tells that this is a long poll.
        if self.has_long_polls && time.is_multiple_of(20) {
            let mut poll =
                self.respond(robot(3, 2001), 200, random.u64(..90_000).min(55_000), time, random);
            if random.u8(..10) == 0 {
                poll.outcome = Outcome::Abandoned;
            }
            all.push(poll);
        }
        if self.has_health_poller && time.is_multiple_of(10) {
            all.push(self.respond(
                VisitRequest { is_auxiliary: true, ..robot(4, 2002) },
                200,
                5,
                time,
                random,
            ));
        }
        is_visited
    }

    fn add_page_view(&self, time: u64, random: &mut Rng, all: &mut Vec<SampledRequest>) {
        let url = (f64::from(self.page_count) * random.f64().powi(3)) as u32;
        let is_browser = self.has_home_page();
        let page = VisitRequest {
            client: random.u32(..self.client_count),
            url,
            pattern: url,
            is_read: self.page_count > 1,
            is_home: is_browser && url == 0,
            is_navigation: is_browser,
            ..VisitRequest::default()
        };
        let status = if random.f64() < self.error_share { 500 } else { 200 };
        let wait_ms =
            if random.u8(..100) == 0 { random.u64(1000..8000) } else { random.u64(10..400) };
        let mut view = self.respond(page, status, wait_ms, time, random);
        if random.u8(..50) == 0 {
            view.outcome = Outcome::Abandoned;
        }
        all.push(view);
        for url in 1000..1000 + self.asset_count {
            let asset = VisitRequest {
                url,
                pattern: url,
                is_home: false,
                is_navigation: false,
                is_auxiliary: true,
                ..page
            };
            all.push(self.respond(asset, 200, 5, time, random));
        }
    }

    fn respond(
        &self,
        request: VisitRequest,
        status: u16,
        wait_ms: u64,
        time: u64,
        random: &mut Rng,
    ) -> SampledRequest {
        let timeout = random.u64(5..120);
        let is_canary = random.f64() < self.canary_share;
        let (outcome, wait_ms) = match self.fault_of_server(time, is_canary) {
            None | Some((Fault::Crash | Fault::CrashLoop | Fault::Unhealthy | Fault::Stop, _)) => {
                (Outcome::Status(status), wait_ms)
            }
            Some((Fault::PageErrors, _)) if request.is_auxiliary => {
                (Outcome::Status(status), wait_ms)
            }
            Some((Fault::ApiErrors, _)) if request.is_auxiliary || request.is_home => {
                (Outcome::Status(status), wait_ms)
            }
            Some((Fault::Errors | Fault::PageErrors | Fault::ApiErrors, _)) => {
                (Outcome::Status(500), 5)
            }
            Some((Fault::Refused | Fault::Dependency, _)) => (Outcome::Undelivered, 1),
            Some((Fault::NotFound, _)) => (Outcome::Status(404), 5),
            Some((Fault::Slowdown, _)) if timeout < self.slowdown(time) => {
                (Outcome::Abandoned, timeout * 1000)
            }
            Some((Fault::Slowdown, _)) => {
                (Outcome::Status(status), self.slowdown(time) * 1000 + wait_ms)
            }
            Some((Fault::Hang, end)) if time + timeout < end => {
                (Outcome::Abandoned, timeout * 1000)
            }
            Some((Fault::Hang, end)) => (Outcome::Status(status), (end - time) * 1000 + wait_ms),
        };
        SampledRequest {
            request,
            outcome,
            server: Some(is_canary.into()),
            started_ms: time * 1000,
            ended_ms: time * 1000 + wait_ms,
            is_counterexample: false,
        }
    }
}

fn pick<T: Copy>(random: &mut Rng, all: &[T]) -> T {
    all[random.usize(..all.len())]
}

fn periods(random: &mut Rng, count: Range<u32>, length: Range<u64>) -> Vec<Range<u64>> {
    (0..random.u32(count))
        .map(|_| {
            let start = random.u64(3600..DAY - 3 * 3600);
            start..start + random.u64(length.clone())
        })
        .collect()
}
