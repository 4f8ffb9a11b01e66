use super::*;

/// A server and its only peer. Times are in milliseconds.
#[derive(Default)]
struct Pair {
    server: ResponseHistory,
    peer: ResponseHistory,
}

const ERROR: ResponseEvent = ResponseEvent::Failed { is_late: false, has_response: true };

impl Pair {
    fn record(&self, event: ResponseEvent, client: &str, time: u64) -> Option<EpisodeNotice> {
        let peers = PeerSummary::new(&self.server, [&self.peer].into_iter());
        self.server.record(event, client.as_bytes(), peers, || true, at(time))
    }

    fn record_at_peer(&self, event: ResponseEvent, time: u64) {
        let peers = PeerSummary::new(&self.peer, [&self.server].into_iter());
        self.peer.record(event, b"any", peers, || false, at(time));
    }

    fn fail(&self, count: usize, time: u64) {
        for number in 0..count {
            self.record(ERROR, &format!("client {number}"), time);
        }
    }

    fn is_avoided(&self, time: u64) -> bool {
        self.server.is_avoided(at(time))
    }
}

fn at(millis: u64) -> CoarseInstant {
    CoarseInstant::from_bits(1_000_000 + millis)
}

fn served(time: u64) -> ResponseEvent {
    ResponseEvent::Served { sent_at: at(time), is_late: false }
}

fn waiting(time: u64) -> ResponseEvent {
    ResponseEvent::Waiting { sent_at: at(time) }
}

#[test]
fn third_error_beside_a_clean_peer_starts_avoidance_and_successes_end_it() {
    let pair = Pair::default();
    pair.fail(2, 0);
    assert!(!pair.is_avoided(0));
    pair.record(ERROR, "third", 0);
    assert!(pair.is_avoided(0));
    pair.record(served(1_000), "a", 1_000);
    assert!(pair.is_avoided(1_000), "one success is no recovery");
    for _ in 0..11 {
        pair.record(served(1_000), "a", 1_000);
    }
    assert!(!pair.is_avoided(1_000));
}

#[test]
fn avoidance_ends_when_the_peer_fails_as_often() {
    let pair = Pair::default();
    pair.fail(3, 0);
    (0..32).for_each(|_| pair.record_at_peer(ERROR, 500));
    pair.fail(1, 1_000);
    assert!(!pair.is_avoided(1_000));
}

#[test]
fn one_clients_errors_do_not_count_while_others_are_served() {
    let pair = Pair::default();
    pair.record(served(0), "visitor", 0);
    for time in 0..100 {
        pair.record(ERROR, "scanner", time);
    }
    assert!(!pair.is_avoided(100));
    pair.record(ERROR, "scanner", 2_000);
    pair.record(ERROR, "scanner", 2_000);
    assert!(pair.is_avoided(2_000), "no other client has been served since");
}

#[test]
fn waiting_requests_start_avoidance_when_the_first_is_old_and_one_response_ends_it() {
    let pair = Pair::default();
    for time in [0, 10, 20] {
        pair.record(waiting(time), "a", time + 100);
    }
    assert_eq!([249, 250].map(|time| pair.is_avoided(time)), [false, true]);
    pair.record(served(300), "a", 320);
    assert!(!pair.is_avoided(320));
}

#[test]
fn burst_of_slow_requests_alone_is_not_unresponsive() {
    let pair = Pair::default();
    for _ in 0..12 {
        pair.record(waiting(0), "a", 100);
    }
    assert!(pair.is_avoided(4_000) && !pair.server.is_unresponsive(at(4_000)));
    pair.record(waiting(4_000), "a", 4_100);
    assert!(pair.server.is_unresponsive(at(4_100)));
}

#[test]
fn trials_back_off_and_writes_wait_twice_as_long() {
    for (is_safe, expected) in [(true, [1, 3, 7, 11]), (false, [2, 6, 14, 22])] {
        let pair = Pair::default();
        pair.fail(3, 0);
        let is_trial = |second: &u64| {
            let is_due = pair.server.is_trial_due(is_safe, at(second * 1_000));
            is_due.then(|| pair.server.record_trial(at(second * 1_000))).is_some()
        };
        assert_eq!(Vec::from_iter((0..30).filter(is_trial).take(4)), expected);
    }
}

#[test]
fn only_an_episode_of_ten_seconds_is_reported_and_one_without_requests_lapses() {
    let pair = Pair::default();
    pair.fail(3, 0);
    for (client, time) in [("a", 1_000), ("b", 3_000), ("c", 7_000)] {
        assert_eq!(pair.record(ERROR, client, time), None);
    }
    let lasting = EpisodeNotice::Lasting(AvoidanceCause::Errors);
    assert_eq!(pair.record(ERROR, "b", 11_000), Some(lasting));
    assert_eq!(pair.record(ERROR, "c", 15_000), None);
    assert_eq!([44_000, 45_000].map(|time| pair.is_avoided(time)), [true, false]);
}

#[test]
fn two_drops_in_a_row_move_only_the_clients_that_have_had_one() {
    let session = |cookie: &str| SessionId::new(b"office", Some(cookie.as_bytes()));
    let dropped = |cookie| ResponseEvent::Dropped { is_late: false, session: session(cookie) };
    let moved =
        |pair: &Pair| ["a", "c"].map(|it| pair.server.drops_requests_of(|| session(it), at(0)));
    let pair = Pair::default();
    pair.record(dropped("a"), "office", 0);
    assert_eq!(moved(&pair), [false, false]);
    pair.record(dropped("a"), "office", 0);
    assert_eq!(moved(&pair), [true, false]);
    pair.record(dropped("b"), "office", 0);
    assert_eq!(moved(&pair), [true, false]);
    pair.record(dropped("c"), "office", 0);
    assert_eq!(moved(&pair), [true, true]);
    pair.record(ERROR, "b", 0);
    assert_eq!(moved(&pair), [false, false], "the server responds again");
}

#[test]
fn time_limit_follows_the_median_of_the_peer() {
    let limit_after = |seconds: &[u64]| {
        let pair = Pair::default();
        for elapsed in seconds.iter().cycle().take(300) {
            pair.record_at_peer(served(0), elapsed * 1_000);
        }
        PeerSummary::new(&pair.server, [&pair.peer].into_iter()).time_limit().as_secs()
    };
    assert_eq!(limit_after(&[30, 0, 0]), 1, "a third are long polls");
    assert!((7..=9).contains(&limit_after(&[2])));
}
