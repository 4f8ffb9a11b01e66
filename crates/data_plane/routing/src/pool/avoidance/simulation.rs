//! Runs a real pool against simulated servers and visitors, on a worker's coarse clock.
//!
//! Without avoidance, round robin gives each server exactly its weight. That
//! is the expectation for healthy sites.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use fastrand::Rng;
use header_list::HeaderList;

use super::*;
use crate::pool::tests::{now, pool};
use crate::{PickContext, SessionRole};

/// What a server does with a request: its work in milliseconds, and whether it then fails.
#[derive(Clone, Copy)]
struct Work(u64, bool);

/// Gets the server's index, the time, and a random number below 1 that stands for the URL.
type Application = fn(usize, u64, f64) -> Work;

struct Site {
    name: &'static str,
    weights: &'static [u32],
    requests_per_second: f64,
    /// Whether they arrive at equal intervals, as from a program, and not at random.
    is_periodic: bool,
    /// The requests that arrive together, from one visitor.
    burst: usize,
    /// The requests that each server works on at once.
    workers: usize,
    application: Application,
}

const SITE: Site = Site {
    name: "",
    weights: &[1, 1],
    requests_per_second: 100.0,
    is_periodic: false,
    burst: 1,
    workers: 1000,
    application: |_, _, _| PAGE,
};
const PAGE: Work = Work(20, false);
const ERROR: Work = Work(2, true);
const TICK_MS: u64 = 50;

#[derive(Default)]
struct Visit {
    client: [u8; 1],
    url: f64,
    arrived_at: u64,
    /// When it got its response, and whether that was an error.
    outcome: Option<(u64, bool)>,
}

struct Attempt {
    visit: usize,
    server: usize,
    sent_at: u64,
    wait: ReportedWait,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Response { attempt: usize, is_error: bool },
    Check { attempt: usize },
    Arrival { visit: usize },
}

struct Simulation<'a> {
    site: &'a Site,
    pool: std::sync::Arc<ServerPool>,
    visits: Vec<Visit>,
    attempts: Vec<Attempt>,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    /// For each server, when each of its workers is free.
    free_at: Vec<BinaryHeap<Reverse<u64>>>,
    notice_count: usize,
}

impl<'a> Simulation<'a> {
    fn run(site: &'a Site, request_count: usize, seed: u64) -> Self {
        let servers = Vec::from_iter(site.weights.iter().map(|weight| format!("weight: {weight}")));
        let mut this = Self {
            site,
            pool: pool("", &Vec::from_iter(servers.iter().map(String::as_str))),
            visits: Vec::new(),
            attempts: Vec::new(),
            events: BinaryHeap::new(),
            free_at: vec![vec![Reverse(0); site.workers].into(); servers.len()],
            notice_count: 0,
        };
        let (mut random, mut time) = (Rng::with_seed(seed), 0.0);
        while this.visits.len() < request_count {
            let intervals = if site.is_periodic { 1.0 } else { -(1.0 - random.f64()).ln() };
            time += intervals * 1000.0 * site.burst as f64 / site.requests_per_second;
            let (client, arrived_at) = ([random.u8(..50)], time as u64);
            for _ in 0..site.burst {
                this.events
                    .push(Reverse((arrived_at, Event::Arrival { visit: this.visits.len() })));
                this.visits.push(Visit {
                    client,
                    url: random.f64(),
                    arrived_at,
                    ..Visit::default()
                });
            }
        }
        while let Some(Reverse((time, event))) = this.events.pop() {
            match event {
                Event::Arrival { visit } => this.arrive(visit, time),
                Event::Check { attempt } => this.check(attempt, time),
                Event::Response { attempt, is_error } => this.respond(attempt, is_error, time),
            }
        }
        this
    }

    fn arrive(&mut self, visit: usize, time: u64) {
        let (headers, client_ip) = (&HeaderList::new(), &self.visits[visit].client);
        let context = PickContext { headers, client_ip, hash_key: None, now: clock(time) };
        let pick = self.pool.pick_with_trial(context, &[], true).expect("a server");
        if pick.session == SessionRole::Trial {
            self.pool.endpoint(pick.index).results.record_trial(clock(time));
        }
        self.send(visit, pick.index, time);
    }

    fn send(&mut self, visit: usize, server: usize, time: u64) {
        let Work(duration, is_error) =
            (self.site.application)(server, time, self.visits[visit].url);
        let Reverse(free_at) = self.free_at[server].pop().expect("a worker");
        let (done_at, attempt) = (free_at.max(time) + duration, self.attempts.len());
        self.free_at[server].push(Reverse(done_at));
        let wait = ReportedWait::default();
        self.attempts.push(Attempt { visit, server, sent_at: time, wait });
        self.events.push(Reverse((done_at, Event::Response { attempt, is_error })));
        self.schedule_check(attempt, ReportedWait::FIRST_CHECK, time);
    }

    fn schedule_check(&mut self, attempt: usize, interval: Duration, time: u64) {
        let due_at =
            (time - time % TICK_MS + interval.as_millis() as u64).next_multiple_of(TICK_MS);
        self.events.push(Reverse((due_at, Event::Check { attempt })));
    }

    fn check(&mut self, attempt: usize, time: u64) {
        let Attempt { visit, server, sent_at, ref mut wait, .. } = self.attempts[attempt];
        let Visit { client, outcome: None, .. } = self.visits[visit] else { return };
        let times = (clock(sent_at), clock(time));
        let request = (ClientId::new(&client), RequestResult::from);
        let (notice, interval) = self.pool.check_wait(server, wait, times, request);
        self.notice_count += usize::from(notice.is_some());
        if let Some(interval) = interval {
            self.schedule_check(attempt, interval, time);
        }
    }

    fn respond(&mut self, attempt: usize, is_error: bool, time: u64) {
        let Attempt { visit, server, wait, .. } = self.attempts[attempt];
        let Visit { client, outcome: None, .. } = self.visits[visit] else { return };
        let outcome = if is_error { Outcome::Error } else { Outcome::Success };
        let event = (wait.end(outcome.into(), clock(time)), ClientId::new(&client));
        let notice = self.pool.record(server, event, clock(time));
        self.notice_count += usize::from(notice.is_some());
        self.visits[visit].outcome = Some((time, is_error));
    }

    /// Returns the percentage of the requests that a server has got.
    fn share(&self, server: usize) -> f64 {
        let count = self.attempts.iter().filter(|attempt| attempt.server == server).count();
        100.0 * count as f64 / self.attempts.len() as f64
    }

    /// Counts the visitors who got an error or no response within five seconds, and the late ones.
    fn failed_and_late(&self) -> (usize, usize) {
        let (mut failed, mut late) = (0, 0);
        for visit in &self.visits {
            let (ended_at, is_error) = visit.outcome.expect("a response");
            let waited = ended_at - visit.arrived_at;
            if is_error || waited > 5_000 {
                failed += 1;
            } else if waited > 1_000 {
                late += 1;
            }
        }
        (failed, late)
    }
}

fn clock(time: u64) -> CoarseInstant {
    now().saturating_add(Duration::from_millis(time - time % TICK_MS))
}

/// Turns a uniform number into an exponential time.
fn varying(mean_ms: f64, url: f64) -> Work {
    Work((-mean_ms * (1.0 - url).ln()).round() as u64, false)
}

fn check_healthy(sites: &[Site]) {
    const RUN_COUNT: u64 = 10;
    for site in sites {
        let name = site.name;
        for seed in 1..=RUN_COUNT {
            let simulation = Simulation::run(site, 10_000, seed);
            let total_weight: u32 = site.weights.iter().sum();
            for (server, weight) in site.weights.iter().enumerate() {
                let expected = f64::from(100 * weight) / f64::from(total_weight);
                let share = simulation.share(server);
                assert!((share - expected).abs() <= 3.0, "{name}: server {server} got {share:.1}%");
            }
            assert_eq!(simulation.notice_count, 0, "{name} was logged");
        }
    }
}

#[test]
fn sites_with_slow_requests_keep_their_shares() {
    let long_polls: Application = |_, _, url| if url < 0.3 { Work(25_000, false) } else { PAGE };
    let reports: Application = |_, _, url| if url < 0.05 { Work(4_000, false) } else { PAGE };
    check_healthy(&[
        Site { name: "long polls", application: long_polls, ..SITE },
        Site { name: "few long polls", requests_per_second: 1.0, application: long_polls, ..SITE },
        Site {
            name: "mostly long polls",
            requests_per_second: 10.0,
            application: |_, _, url| if url < 0.9 { Work(30_000, false) } else { PAGE },
            ..SITE
        },
        Site {
            name: "streams with a late head",
            requests_per_second: 20.0,
            application: |_, _, url| if url < 0.2 { Work(3_000, false) } else { PAGE },
            ..SITE
        },
        Site { name: "reports", application: reports, ..SITE },
        Site { name: "little traffic", requests_per_second: 0.2, application: reports, ..SITE },
        Site {
            name: "always slow",
            requests_per_second: 5.0,
            application: |_, _, url| varying(2_000.0, url),
            ..SITE
        },
        Site {
            name: "a database that stalls for five seconds each minute",
            application: |_, time, _| Work(20 + 5_000u64.saturating_sub(time % 60_000), false),
            ..SITE
        },
    ]);
}

#[test]
fn sites_with_errors_on_all_servers_keep_their_shares() {
    let bad_url: Application = |_, _, url| if url < 0.25 { ERROR } else { PAGE };
    check_healthy(&[
        Site { name: "one bad URL", application: bad_url, ..SITE },
        Site { name: "one bad URL, 1:9", weights: &[1, 9], application: bad_url, ..SITE },
        Site { name: "one bad URL, quiet", requests_per_second: 1.0, application: bad_url, ..SITE },
        Site {
            name: "a rare bad URL",
            application: |_, _, url| if url < 0.05 { ERROR } else { PAGE },
            ..SITE
        },
        Site {
            name: "bursts of errors",
            application: |_, time, _| if time % 20_000 < 1_000 { ERROR } else { PAGE },
            ..SITE
        },
    ]);
}

#[test]
fn uneven_and_busy_sites_keep_their_shares() {
    let uneven: Application = |server, _, _| Work(if server == 0 { 400 } else { 5 }, false);
    check_healthy(&[
        Site { name: "uneven servers", application: uneven, ..SITE },
        Site { name: "uneven, quiet", requests_per_second: 3.0, application: uneven, ..SITE },
        Site { name: "pages", requests_per_second: 10.0, burst: 20, application: uneven, ..SITE },
        Site {
            name: "five servers with weights",
            weights: &[1, 2, 3, 5, 9],
            application: |_, _, url| varying(150.0, url),
            ..SITE
        },
        Site {
            name: "97% load",
            requests_per_second: 77.6,
            workers: 4,
            application: |_, _, url| varying(100.0, url),
            ..SITE
        },
    ]);
}

#[test]
fn broken_server_costs_few_requests() {
    const fn after_two_seconds(server: usize, time: u64, fault: Work) -> Work {
        if server == 1 && time > 2_000 { fault } else { PAGE }
    }
    let faults: [(&str, Application, _); 3] = [
        ("frozen", |server, time, _| after_two_seconds(server, time, Work(60_000, false)), (25, 0)),
        ("slow", |server, time, _| after_two_seconds(server, time, Work(3_000, false)), (0, 25)),
        ("failing", |server, time, _| after_two_seconds(server, time, ERROR), (12, 0)),
    ];
    for (name, application, (failed_max, late_max)) in faults {
        let site = Site { application, ..SITE };
        for seed in 0..5 {
            let (failed, late) = Simulation::run(&site, 1_000, seed).failed_and_late();
            assert!(failed <= failed_max && late <= late_max, "{name}: {failed} + {late}");
        }
    }
}

#[test]
fn frozen_server_of_a_quiet_site_is_reported() {
    let application: Application =
        |server, time, _| if server == 1 && time > 10_000 { Work(600_000, false) } else { PAGE };
    let site = Site { requests_per_second: 2.0, is_periodic: true, application, ..SITE };
    assert_eq!(Simulation::run(&site, 200, 1).notice_count, 1);
}

#[test]
fn broken_server_is_found_beside_long_polls_and_a_bad_url_and_reported_once() {
    let faults: [(&str, Application); 3] = [
        ("frozen beside long polls", |server, time, url| match server == 1 && time > 10_000 {
            true => Work(600_000, false),
            false => Work(if url < 0.3 { 25_000 } else { 20 }, false),
        }),
        ("failing beside a bad URL", |server, time, url| {
            if server == 1 && time > 10_000 || url < 0.2 { ERROR } else { PAGE }
        }),
        ("failing half of its requests", |server, time, url| {
            if server == 1 && time > 10_000 && url < 0.5 { ERROR } else { PAGE }
        }),
    ];
    for (name, application) in faults {
        let site = Site { application, ..SITE };
        let simulation = Simulation::run(&site, 10_000, 1);
        // It has its half of the first tenth.
        let (share, notice_count) = (simulation.share(1), simulation.notice_count);
        assert!(share < 8.0 && notice_count == 1, "{name}: {share:.1}%, {notice_count} notices");
    }
}
