//! Turns a seed into a case.
//!
//! The clients come first. The site and the faults are then drawn independently, with better odds
//! for what those clients are sensitive to. No case gives the proxy a reason to fail a request.
//!
//! Sizes and counts are log-uniform, so that they fall on both sides of any threshold.

use super::bandwidth::BandwidthLimit;
use super::case::{
    Action, Case, Client, Fault, FaultKind, Lane, Middleware, Pace, Precondition, Protocol, Site,
    Standby,
};
use crate::lossy_link::LinkProfile;
use crate::random::Random;

/// What a client does.
#[derive(Clone, Copy, PartialEq)]
enum Pattern {
    /// A page loads beside long downloads.
    Page,
    /// Urgent responses keep coming while others wait.
    BusyPage,
    /// A script competes with images.
    Gallery,
    /// Event streams that are mostly idle.
    Feeds,
    /// Downloads and an export, once other clients have settled.
    Visit,
    /// Bodies of any size, in both directions and at any pace.
    Transfers,
    /// Parallel uploads that exceed a connection's window.
    Album,
    /// Some bodies are not read while others must finish.
    StuckStreams,
    /// Sequential writes.
    Writer,
    /// Many small requests at once.
    Crowd,
    /// Conditional requests and resumed downloads.
    Sync,
}

/// A browser's `Priority` headers.
#[derive(Clone, Copy)]
struct Browser {
    script: &'static str,
    image: &'static str,
    urgent: &'static str,
    others: &'static [&'static str],
}

pub(super) fn case(seed: u64) -> Case {
    use Pattern::{
        Album, BusyPage, Crowd, Feeds, Gallery, Page, StuckStreams, Sync, Transfers, Visit, Writer,
    };

    let random = &mut Random::new(seed);
    let main = random.pick(&[
        Page,
        Page,
        BusyPage,
        Gallery,
        Gallery,
        Feeds,
        Feeds,
        Album,
        StuckStreams,
        Writer,
        Writer,
        Crowd,
        Crowd,
    ]);
    let mut patterns = if main == Feeds { vec![Feeds, Visit] } else { vec![main] };
    for _ in 0..random.next_below(4) {
        patterns.push(random.pick(&[Transfers, Transfers, Writer, Crowd, Sync, Sync]));
    }
    let clients: Vec<Client> = patterns.iter().map(|pattern| client(random, *pattern)).collect();
    let mut site = site(random, main);
    site.bandwidth_limit = BandwidthLimit::generate(seed, &clients);
    if main == Feeds || clients.iter().flat_map(|client| &client.lanes).any(Lane::waits_for_others)
    {
        // The waiting requests would occupy the server for good.
        site.max_connections = None;
    }
    site.local_servers = local_servers(seed, &site);
    Case { site, faults: faults(random, main), clients }
}

fn client(random: &mut Random, pattern: Pattern) -> Client {
    use Protocol::{Http1, Http1Tls, Http2, Http3, Tcp};

    let protocol = match pattern {
        Pattern::Page | Pattern::BusyPage | Pattern::Gallery | Pattern::StuckStreams => {
            random.pick(&[Http2, Http3])
        }
        Pattern::Album => random.pick(&[Http2, Http3, Http3]),
        Pattern::Feeds | Pattern::Visit => random.pick(&[Http1, Http2, Http3]),
        Pattern::Crowd if random.chance(25) => Tcp,
        _ => random.pick(&[Http1, Http1Tls, Http2, Http3, Tcp]),
    };
    let mut lanes = match pattern {
        Pattern::Page => page(random),
        Pattern::BusyPage => busy_page(random),
        Pattern::Gallery => gallery(random),
        Pattern::Feeds => feeds(random),
        Pattern::Visit => visit(random),
        Pattern::Transfers => (0..=random.next_below(4)).map(|_| transfer(random)).collect(),
        Pattern::Album => album(random),
        Pattern::StuckStreams => stuck_streams(random),
        Pattern::Writer => writer(random),
        Pattern::Crowd => crowd(random),
        Pattern::Sync => (0..4).map(|_| conditional(random)).collect(),
    };
    for lane in &mut lanes {
        lane.is_chunked = random.chance(25);
    }
    // Compressing megabytes would make a debug build the bottleneck.
    let encoding_percent = match pattern {
        Pattern::Page | Pattern::BusyPage | Pattern::Gallery | Pattern::StuckStreams => 0,
        Pattern::Sync | Pattern::Feeds => 90,
        _ => 40,
    };
    let encoding = maybe(random, encoding_percent, &["gzip", "br", "zstd"]).map(str::to_owned);
    let has_small_window = random.chance(if pattern == Pattern::StuckStreams { 70 } else { 10 });
    Client { protocol, encoding, has_small_window, lanes }
}

fn page(random: &mut Random) -> Vec<Lane> {
    let browser = random.pick(&[CHROMIUM, FIREFOX]);
    let copies = random.pick(&[1, 1, 2]);
    let mut lanes = vec![Lane {
        download_bytes: random.log_uniform(3_000_000, 14_000_000) / copies,
        priority: Some(Lane::DOWNLOAD_PRIORITY.to_owned()),
        ..lane(Action::Get, copies, 1)
    }];
    for _ in 0..=random.next_below(3) {
        lanes.push(Lane {
            start_ms: between(random, 500, 2000),
            gap_ms: between(random, 0, 400),
            download_bytes: random.log_uniform(2_000, 1_000_000),
            priority: maybe(random, 90, browser.others).map(str::to_owned),
            ..lane(Action::Get, random.pick(&[1, 1, 2]), 2)
        });
    }
    lanes
}

fn busy_page(random: &mut Random) -> Vec<Lane> {
    let browser = random.pick(&[CHROMIUM, FIREFOX]);
    let urgent = Lane {
        download_bytes: random.log_uniform(200_000, 800_000),
        priority: Some(browser.urgent.to_owned()),
        ..lane(Action::Get, 3, 6)
    };
    let other = Lane {
        start_ms: between(random, 100, 500),
        download_bytes: random.log_uniform(1_000, 600_000),
        priority: Some(random.pick(browser.others).to_owned()),
        ..lane(Action::Get, 1, 2)
    };
    vec![urgent, other]
}

fn gallery(random: &mut Random) -> Vec<Lane> {
    let browser = random.pick(&[CHROMIUM, FIREFOX]);
    let resources = |destination: &str, priority: &str, copies, total_bytes: usize| Lane {
        download_bytes: total_bytes / copies,
        priority: Some(priority.to_owned()),
        destination: Some(destination.to_owned()),
        ..lane(Action::Get, copies, 1)
    };
    let image_count = random.log_uniform(1, 40);
    vec![
        resources("script", browser.script, 1, random.log_uniform(600_000, 6_000_000)),
        resources("image", browser.image, image_count, random.log_uniform(2_000_000, 8_000_000)),
    ]
}

fn feeds(random: &mut Random) -> Vec<Lane> {
    let copies = random.log_uniform(10, 240);
    let times = random.log_uniform(1, 6);
    vec![Lane {
        download_bytes: random.log_uniform(100, 3_000_000 / copies / times),
        pace: Some(Pace::ServerRepeats { times, pause_ms: FEED_MS / times as u64 }),
        ..lane(Action::Get, copies, 1)
    }]
}

fn visit(random: &mut Random) -> Vec<Lane> {
    let downloads = Lane {
        start_ms: between(random, 1000, 2000),
        download_bytes: random.log_uniform(100_000, 2_000_000),
        ..lane(Action::Get, 1, 5)
    };
    let pause_ms = random.log_uniform(200, 2000) as u64;
    let export = Lane {
        start_ms: between(random, 1000, 2000),
        download_bytes: random.log_uniform(1_000, 200_000),
        pace: Some(Pace::ServerRepeats { times: 2, pause_ms }),
        ..lane(Action::Get, 1, 1)
    };
    vec![downloads, export]
}

fn transfer(random: &mut Random) -> Lane {
    let action = random.pick(&[Action::Get, Action::Post]);
    let paces = [
        Pace::ClientWritesSlowly,
        Pace::ClientReadsSlowly,
        Pace::ServerWritesSlowly,
        Pace::ServerReadsSlowly,
    ];
    Lane {
        start_ms: between(random, 0, 2000),
        upload_bytes: if action == Action::Post { body_size(random) } else { 0 },
        download_bytes: body_size(random),
        priority: maybe(random, 40, FIREFOX.others).map(str::to_owned),
        pace: maybe(random, 60, &paces),
        ..lane(action, random.log_uniform(1, 3), random.pick(&[1, 2]))
    }
}

fn album(random: &mut Random) -> Vec<Lane> {
    let (copies, upload_bytes) = large_bodies(random);
    vec![Lane { upload_bytes, download_bytes: 100, ..lane(Action::Post, copies, 1) }]
}

fn stuck_streams(random: &mut Random) -> Vec<Lane> {
    let (copies, bytes) = large_bodies(random);
    let stuck = if random.chance(60) {
        Lane { upload_bytes: bytes, pace: Some(Pace::ServerWaits), ..lane(Action::Post, copies, 1) }
    } else {
        Lane {
            download_bytes: bytes,
            pace: Some(Pace::ClientWaits),
            ..lane(Action::Get, copies, 1)
        }
    };
    let moving = Lane {
        gap_ms: 400,
        upload_bytes: random.log_uniform(30_000, 1_500_000),
        download_bytes: random.log_uniform(30_000, 1_500_000),
        ..lane(Action::Post, 1, 8)
    };
    vec![stuck, moving]
}

fn writer(random: &mut Random) -> Vec<Lane> {
    vec![Lane {
        gap_ms: between(random, 50, 200),
        upload_bytes: random.log_uniform(1, 100_000),
        download_bytes: 20,
        ..lane(Action::Write, random.log_uniform(1, 10), 20)
    }]
}

fn crowd(random: &mut Random) -> Vec<Lane> {
    let wave = |_| Lane {
        start_ms: between(random, 800, 2500),
        upload_bytes: 100,
        download_bytes: random.log_uniform(1, 20_000),
        ..lane(
            random.pick(&[Action::Get, Action::Post, Action::Write]),
            random.log_uniform(4, 14),
            2,
        )
    };
    (0..3).map(wave).collect()
}

fn conditional(random: &mut Random) -> Lane {
    let action = random.pick(&[
        Action::Edit(Precondition::IfMatch),
        Action::Edit(Precondition::WebDavIf),
        Action::Resume(Precondition::IfRange),
        Action::Resume(Precondition::IfMatch),
    ]);
    Lane {
        start_ms: between(random, 0, 1500),
        upload_bytes: 500,
        download_bytes: random.log_uniform(100, 200_000),
        drops_weak_prefix: random.chance(50),
        ..lane(action, 1, 3)
    }
}

fn body_size(random: &mut Random) -> usize {
    let smallest = random.pick(&[0, 10_000]);
    random.log_uniform(smallest, 2_500_000)
}

/// Returns a count and a size.
fn large_bodies(random: &mut Random) -> (usize, usize) {
    let copies = random.log_uniform(2, 40);
    (copies, random.log_uniform(8_000_000, 120_000_000) / copies)
}

fn lane(action: Action, copies: usize, rounds: usize) -> Lane {
    Lane { action, copies, rounds, ..Lane::default() }
}

fn site(random: &mut Random, main: Pattern) -> Site {
    let odds = [(Middleware::Compress, 60), (Middleware::Buffering, 15), (Middleware::Headers, 30)];
    let chosen = odds.into_iter().filter(|(_, percent)| random.chance(*percent));
    let mut middlewares: Vec<Middleware> = chosen.map(|(middleware, _)| middleware).collect();
    random.shuffle(&mut middlewares);
    // A link relays each packet in user space, which is too slow for the largest cases. Priorities
    // matter only behind a bottleneck.
    let (client_link_percent, server_link_percent) = match main {
        Pattern::Album | Pattern::StuckStreams => (0, 0),
        Pattern::Page | Pattern::BusyPage | Pattern::Gallery => (90, 10),
        Pattern::Feeds => (10, 80),
        _ => (25, 40),
    };
    let server_links = if main == Pattern::Feeds { &DISTANT_LINKS } else { &SERVER_LINKS };
    let is_crowd = main == Pattern::Crowd;
    // Only a lone server fails over to the standby, and a write is resent only to another server.
    let (extra_servers, http2_percent, backlog_percent) = match main {
        Pattern::Crowd => (random.pick(&[0, 1]), 15, 90),
        Pattern::Feeds => (0, 65, 0),
        _ => (random.pick(&[0, 1, 1, 2]), 35, 20),
    };
    Site {
        extra_workers: random.pick(&[0, 1]),
        middlewares,
        bandwidth_limit: None,
        extra_servers,
        rotation: random.next_below(extra_servers + 1),
        local_servers: 0,
        strategy: maybe(random, 30, &["leastconn", "p2c", "leasttime", "first"]).map(str::to_owned),
        max_connections: maybe(random, if main == Pattern::Album { 80 } else { 15 }, &[1, 2, 4]),
        is_sticky: random.chance(if is_crowd { 70 } else { 25 }),
        standby: maybe(random, 70, &[Standby::BackupServer, Standby::FailoverService]),
        has_health_check: random.chance(30),
        has_timeouts: random.chance(60),
        has_http2_servers: random.chance(http2_percent),
        closes_connections: random.chance(if is_crowd { 50 } else { 15 }),
        backlog: maybe(random, backlog_percent, &BACKLOGS),
        has_small_buffers: random.chance(25),
        client_link: maybe(random, client_link_percent, &CLIENT_LINKS),
        server_link: maybe(random, server_link_percent, server_links),
    }
}

/// Has its own generator, so that the rest of a case does not depend on it.
fn local_servers(seed: u64, site: &Site) -> usize {
    let random = &mut Random::new(seed.reverse_bits());
    let has_zones = seed >= FIRST_SEED_WITH_ZONES && random.chance(50);
    if has_zones { 1 + random.next_below(site.extra_servers) } else { 0 }
}

fn faults(random: &mut Random, main: Pattern) -> Vec<Fault> {
    use FaultKind::{ClientBlackout, ClientStall, ServerBlackout, ServerPause, ServerStall};

    let (percent, kinds): (usize, &[FaultKind]) = match main {
        Pattern::Gallery | Pattern::Feeds => return Vec::new(),
        Pattern::Album | Pattern::StuckStreams => (20, &[ServerPause]),
        Pattern::Page | Pattern::BusyPage => (20, &[ServerPause, ClientStall, ClientBlackout]),
        Pattern::Crowd => {
            (95, &[ServerPause, ServerPause, ServerPause, ServerStall, ServerBlackout])
        }
        _ => {
            (95, &[ServerStall, ServerStall, ServerStall, ServerBlackout, ServerPause, ClientStall])
        }
    };
    let mut faults = Vec::new();
    let mut start_ms = between(random, 300, 1000);
    for percent in [percent, percent / 4] {
        let Some(kind) = maybe(random, percent, kinds) else { break };
        let duration_ms = match kind {
            ServerPause => random.pick(&[1000, 5000, 6000, 7000, PAUSE_MS_MAX]),
            _ => random.pick(&[400, 1000, 1200, BLACKOUT_MS_MAX, BLACKOUT_MS_MAX]),
        };
        faults.push(Fault { kind, start_ms, duration_ms });
        // Adjacent faults would add up to a longer one.
        start_ms += duration_ms + between(random, 1500, 2500);
    }
    faults
}

fn maybe<T: Copy>(random: &mut Random, percent: usize, choices: &[T]) -> Option<T> {
    random.chance(percent).then(|| random.pick(choices))
}

fn between(random: &mut Random, low: u64, high: u64) -> u64 {
    low + random.next_below((high - low + 1) as usize) as u64
}

const fn link(megabits: f64, round_trip_ms: u64, loss_percent: u8) -> LinkProfile {
    LinkProfile { megabits, round_trip_ms, loss_percent }
}

/// Lower seeds also run on builds without zones.
pub(super) const FIRST_SEED_WITH_ZONES: u64 = 1_000_000_000;
/// A longer silence may confirm an outage (docs/guarantees.md).
const BLACKOUT_MS_MAX: u64 = 1400;
const PAUSE_MS_MAX: u64 = 10_000;
/// With more than four half-open connections, Linux forgets them during a pause, and resets them.
const BACKLOGS: [u32; 2] = [2, 3];
const FEED_MS: u64 = 6000;
const CLIENT_LINKS: [LinkProfile; 4] =
    [link(16.0, 20, 0), link(20.0, 40, 0), link(24.0, 10, 0), link(20.0, 10, 1)];
const SERVER_LINKS: [LinkProfile; 3] = [link(100.0, 20, 0), link(100.0, 60, 0), link(100.0, 10, 1)];
/// Not for cases with faults: a round trip adds to the silence of a blackout.
const DISTANT_LINKS: [LinkProfile; 3] =
    [link(200.0, 60, 0), link(200.0, 150, 0), link(100.0, 20, 1)];
const CHROMIUM: Browser = Browser {
    script: "u=1",
    image: "i",
    urgent: "u=0",
    others: &["u=1", "u=1, i", "u=2, i", "i", "u=4, i"],
};
const FIREFOX: Browser = Browser {
    script: "u=2",
    image: "u=5, i",
    urgent: "u=2",
    others: &["u=3", "u=4", "u=4, i", "u=5, i", "u=6"],
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_fault_case_round_trips_through_json() {
        for seed in 0..200 {
            let parsed: Case = serde_json::from_str(&case(seed).to_string()).expect("a case");
            assert_eq!(parsed, case(seed));
        }
    }
}
