//! Seeded faults in simulated time. Times are milliseconds since the fault began.

use std::time::Duration;

use fastrand::Rng;
use system::TcpDelivery;

use super::ServerState::{Reachable, Refusing, Silent, Suspect};
use super::*;

const ANSWER_TIME: u64 = 250;
const END: u64 = 120_000;

fn at(time: u64) -> CoarseInstant {
    CoarseInstant::from_bits(1_000_000 + time)
}

fn millis(time: u64) -> Duration {
    Duration::from_millis(time)
}

fn seeds() -> impl Iterator<Item = (u64, Rng)> {
    (0..300).map(|seed| (seed, Rng::with_seed(seed)))
}

fn idle(acknowledgment_age: u64) -> TcpDelivery {
    TcpDelivery {
        is_unacknowledged: false,
        is_retransmitting: false,
        is_window_closed: false,
        unanswered_probes: 0,
        last_acknowledgment_age: millis(acknowledgment_age),
        round_trip_time: millis(1),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Host {
    Up,
    /// It drops probes, but acknowledges keepalives.
    FullBacklog,
    /// It drops probes, and has closed all its connections.
    Resuming,
    Stopped,
    Off,
}

#[derive(Default)]
struct History {
    states: Vec<(u64, ServerState)>,
    actions: Vec<ProbeAction>,
}

impl History {
    fn record(&mut self, server: &SharedReachability, time: u64) {
        let state = server.state(at(time));
        if self.states.last().is_none_or(|(_, last)| *last != state) {
            self.states.push((time, state));
        }
    }

    fn states(&self) -> Vec<ServerState> {
        self.states.iter().map(|(_, state)| *state).collect()
    }

    fn count(&self, action: ProbeAction) -> usize {
        self.actions.iter().filter(|it| **it == action).count()
    }
}

/// Probes a late host that has one idle connection. Timers fire a little late.
fn probe(
    random: &mut Rng,
    event: Option<ServerEvent>,
    mut host: impl FnMut(u64) -> Host,
) -> History {
    let server = SharedReachability::default();
    let mut history = History::default();
    let mut time = ANSWER_TIME;
    let mut acknowledged_at = 0;
    let id = server.update(|it| it.suspect(millis(ANSWER_TIME), at(time))).expect("the first");
    if let Some(event) = event {
        server.record(event, at(time));
    }
    while time < END {
        let (host, now) = (host(time), at(time));
        history.record(&server, time);
        let connection = (host != Host::Resuming).then(|| idle(time - acknowledged_at));
        let age_max = server.machine().sign_of_life_age_max(now);
        let sign = age_max.and_then(|age| SignOfLife::find(connection.into_iter(), age));
        let Some(step) = server.update(|it| it.handle_timeout(id, sign, now)) else { break };
        let is_asked = step.actions.contains(&ProbeAction::AskIdleConnections);
        if is_asked && host != Host::Off && time - acknowledged_at >= 1000 {
            acknowledged_at = time;
        }
        let outcome = match host {
            Host::Up => Some(ProbeOutcome::Succeeded),
            Host::Stopped => Some(ProbeOutcome::Refused { demanded_at: server.demanded_at() }),
            Host::FullBacklog | Host::Resuming | Host::Off => None,
        };
        if let Some(outcome) = outcome.filter(|_| step.actions.contains(&ProbeAction::SendProbe)) {
            let actions = server.update(|it| it.handle_probe(id, outcome, now));
            history.actions.extend(actions.expect("the current prober"));
        }
        history.actions.extend(step.actions);
        history.record(&server, time);
        time += step.deadline.duration_since(now).as_millis() as u64 + random.u64(..10);
    }
    history
}

fn until(end: u64, before: Host, after: Host) -> impl Fn(u64) -> Host {
    move |time| if time < end { before } else { after }
}

#[test]
fn power_loss_is_confirmed_once_and_ends_with_the_next_probe() {
    for (seed, mut random) in seeds() {
        for (event, expected) in [(None, 3800), (Some(ServerEvent::ConnectionSilent), 1700)] {
            let end = random.u64(5000..100_000);
            let history = probe(&mut random, event, until(end, Host::Off, Host::Up));
            assert_eq!(history.states(), [Suspect, Silent, Reachable], "seed {seed}");
            assert!(history.states[1].0.abs_diff(expected) < 100, "seed {seed}");
            assert!(history.states[2].0 < end + 5100, "seed {seed}");
            assert_eq!(history.count(ProbeAction::ReportOutage), 1, "seed {seed}");
            assert_eq!(history.count(ProbeAction::ReportRecovery), 1, "seed {seed}");
        }
    }
}

#[test]
fn short_blackouts_and_full_backlogs_move_no_sticky_client() {
    for (seed, mut random) in seeds() {
        for (fault, length_max) in [(Host::Off, 1400), (Host::FullBacklog, 100_000)] {
            let host = until(random.u64(..=length_max), fault, Host::Up);
            let event = random.bool().then_some(ServerEvent::ConnectionSilent);
            let history = probe(&mut random, event, host);
            assert_eq!(history.states(), [Suspect, Reachable], "seed {seed}");
            assert_eq!(history.count(ProbeAction::CountFailure), 0, "seed {seed}");
        }
    }
}

#[test]
fn packet_loss_during_a_pause_is_no_outage() {
    for (seed, mut random) in seeds() {
        let mut loss = random.fork();
        let host = |_| if loss.u8(..100) < 3 { Host::Off } else { Host::FullBacklog };
        assert_eq!(probe(&mut random, None, host).states(), [Suspect], "seed {seed}");
    }
}

#[test]
fn server_that_closes_its_connections_while_a_probe_is_pending_is_not_silent() {
    for (seed, mut random) in seeds() {
        let host = |time| match time {
            ..3700 => Host::FullBacklog,
            3700..4000 => Host::Resuming,
            _ => Host::Up,
        };
        assert_eq!(probe(&mut random, None, host).states(), [Suspect, Reachable], "seed {seed}");
    }
}

#[test]
fn power_loss_during_a_pause_is_confirmed() {
    for (seed, mut random) in seeds() {
        let lost_at = random.u64(..60_000);
        let history = probe(&mut random, None, until(lost_at, Host::FullBacklog, Host::Off));
        assert_eq!(history.states(), [Suspect, Silent], "seed {seed}");
        assert!((lost_at..lost_at + 8500).contains(&history.states[1].0), "seed {seed}");
    }
}

#[test]
fn host_that_boots_without_its_application_is_refusing() {
    for (seed, mut random) in seeds() {
        let host = until(random.u64(5000..60_000), Host::Off, Host::Stopped);
        let history = probe(&mut random, None, host);
        assert_eq!(history.states(), [Suspect, Silent, Refusing], "seed {seed}");
    }
}

#[test]
fn refused_probes_are_no_failures_without_demand() {
    let event = Some(ServerEvent::ConnectRefused);
    let history = probe(&mut Rng::with_seed(0), event, |_| Host::Stopped);
    assert_eq!(history.states(), [Refusing]);
    assert_eq!(history.count(ProbeAction::CountFailure), 0);
}

#[test]
fn response_disproves_silence_but_not_a_refusal_which_lapses() {
    for (event, expected) in
        [(ServerEvent::ConnectFailed, Reachable), (ServerEvent::ConnectRefused, Refusing)]
    {
        let server = SharedReachability::default();
        server.record(event, at(0));
        server.record(ServerEvent::Responded, at(1));
        assert_eq!(server.state(at(999)), expected);
        assert_eq!((server.state(at(1000)), server.worst_state()), (Reachable, expected));
    }
}

#[test]
fn only_the_current_prober_changes_the_state() {
    let mut machine = ReachabilityMachine::default();
    let old = machine.suspect(millis(ANSWER_TIME), at(0)).expect("the first");
    assert!(machine.suspect(millis(ANSWER_TIME), at(0)).is_none());
    machine.reset();
    assert!(machine.suspect(millis(ANSWER_TIME), at(1)).is_some());
    assert!(machine.handle_timeout(old, None, at(2)).is_none());
    assert!(machine.handle_probe(old, ProbeOutcome::Succeeded, at(2)).is_none());
}

#[test]
fn watch_changes_nothing_until_a_probe_fails_and_withholds_nothing_after_its_end() {
    let refused = ProbeOutcome::Refused { demanded_at: CoarseInstant::MIN };
    let cases = [
        (refused, (Refusing, true)),
        (ProbeOutcome::Full, (Reachable, true)),
        (ProbeOutcome::Inconclusive, (Reachable, false)),
    ];
    for (outcome, expected) in cases {
        let server = SharedReachability::default();
        let id = server.update(|it| it.watch(at(3000), millis(ANSWER_TIME), at(0)));
        let (id, mut time) = (id.expect("the first"), 0);
        while let Some(step) = server.update(|it| it.handle_timeout(id, None, at(time))) {
            assert_eq!(
                (&*step.actions, step.deadline),
                (&[ProbeAction::SendProbe][..], at(time + 100))
            );
            server.update(|it| it.handle_probe(id, outcome, at(time + 1)));
            assert_eq!((server.state(at(time + 2)), server.awaits_probe(at(time + 2))), expected);
            time += 100;
        }
        assert_eq!((time, server.awaits_probe(at(time))), (3000, false));
    }
}

#[test]
fn silent_connection_outweighs_a_closed_window_but_no_acknowledgment() {
    let find = |all: &[TcpDelivery]| SignOfLife::find(all.iter().copied(), millis(3000));
    let closed = TcpDelivery { is_window_closed: true, ..idle(9000) };
    let silent = TcpDelivery { unanswered_probes: 2, ..idle(9000) };
    assert_eq!(find(&[closed]), Some(SignOfLife::ClosedWindow));
    assert_eq!(find(&[closed, silent]), None);
    assert_eq!(find(&[silent, idle(10)]), Some(SignOfLife::Acknowledgment));
}

/// Sends a write to an only server, and returns when its connection counts as dropped. That
/// connection loses all packets until `lost_until`, and new ones until `connects_from`.
fn write(random: &mut Rng, lost_until: u64, connects_from: u64) -> Option<u64> {
    let round_trip = random.u64(1..100);
    let mut timeout = 200 + 3 * round_trip;
    let mut delivered_at = 0;
    while delivered_at < lost_until {
        // The kernel's timers fire up to an eighth late.
        delivered_at += timeout + random.u64(..timeout / 8);
        timeout *= 2;
    }
    let is_upload = random.bool();
    let mut machine = ReachabilityMachine::default();
    let mut id = ProberId::default();
    let mut watch = DeliveryWatch::default();
    let mut time = 100;
    while time < END {
        let is_lost = time < delivered_at + round_trip;
        let delivery = TcpDelivery {
            is_unacknowledged: is_lost,
            is_retransmitting: is_lost && time > 200,
            round_trip_time: millis(round_trip),
            ..idle(if is_lost { time + 1000 } else { time - delivered_at })
        };
        let waited = (!is_upload).then(|| millis(time));
        let request = WaitingRequest { waited, has_peers: false, is_server_in_doubt: false };
        let check = watch.check(request, &delivery, || machine.probe_passed_at(), at(time));
        if check.is_dropped {
            return Some(time);
        }
        let prober = check.needs_probe.then(|| machine.suspect(millis(ANSWER_TIME), at(time)));
        id = prober.flatten().unwrap_or(id);
        if check.needs_probe && time >= connects_from {
            machine.handle_probe(id, ProbeOutcome::Succeeded, at(time + round_trip));
        }
        time += check.next_check?.as_millis() as u64 + random.u64(..50);
    }
    None
}

#[test]
fn write_on_a_dropped_connection_fails_after_ten_seconds() {
    for (seed, mut random) in seeds() {
        assert!(matches!(write(&mut random, END, 0), Some(10_000..10_200)), "seed {seed}");
        let connects_from = random.u64(..30_000);
        assert!(write(&mut random, END, connects_from).is_some(), "seed {seed}");
    }
}

#[test]
fn write_outwaits_a_slow_server_and_a_blackout_of_any_length() {
    for (seed, mut random) in seeds() {
        for end in [0, random.u64(..15_000), random.u64(..END), END] {
            assert_eq!(write(&mut random, end, end), None, "seed {seed}");
        }
    }
}
