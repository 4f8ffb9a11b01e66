use super::Outcome::{Error, Late, LostPage, Rejected, Success};
use super::*;

/// A server and its only peer. Times are in milliseconds.
#[derive(Default)]
struct Pair {
    server: ServerResults,
    peer: ServerResults,
    /// Whether they share no pool that avoids servers.
    is_apart: bool,
}

impl Pair {
    fn record(&self, event: RequestEvent, client: &str, time: u64) -> Option<EpisodeNotice> {
        let peers = (!self.is_apart).then(|| [&self.peer].into_iter());
        self.server.record((event, ClientId::new(client.as_bytes())), peers, || true, at(time))
    }

    fn record_at_peer(&self, event: RequestEvent, count: usize, time: u64) {
        for _ in 0..count {
            let peers = Some([&self.server].into_iter());
            self.peer.record((event, ClientId::default()), peers, || false, at(time));
        }
    }

    /// Gives the server outcomes from different clients, while its peer succeeds.
    fn repeat(&self, event: RequestEvent, count: usize, time: u64) -> Vec<EpisodeNotice> {
        self.record_at_peer(quick(Success), 10, time);
        let record = |number| self.record(event, &format!("{time} {number}"), time);
        (0..count).filter_map(record).collect()
    }

    fn is_avoided(&self, time: u64) -> bool {
        self.server.is_avoided(at(time))
    }

    fn is_failing(&self, time: u64) -> bool {
        let persistence = Duration::from_secs(30);
        let review = Review { persistence, has_failed_check: false, now: at(time) };
        matches!(self.server.review(&[&self.peer], review), Standing::Failing { .. })
    }
}

fn at(millis: u64) -> CoarseInstant {
    CoarseInstant::from_bits(1_000_000 + millis)
}

fn quick(result: impl Into<RequestResult>) -> RequestEvent {
    RequestEvent::Result(result.into(), Duration::ZERO)
}

fn late(outcome: Outcome) -> RequestResult {
    RequestResult { was_late: true, ..outcome.into() }
}

fn waiting(time: u64) -> RequestEvent {
    RequestEvent::Waiting { sent_at: at(time) }
}

#[test]
fn third_error_beside_a_clean_peer_starts_avoidance_and_successes_end_it() {
    for error in [Error, LostPage] {
        let pair = Pair::default();
        pair.repeat(quick(error), 2, 0);
        assert!(!pair.is_avoided(0));
        pair.repeat(quick(error), 1, 1);
        assert!(pair.is_avoided(1));
        pair.repeat(quick(Rejected), 20, 1_000);
        pair.repeat(quick(Success), 1, 1_000);
        assert!(pair.is_avoided(1_000), "one success is no recovery");
        pair.repeat(quick(Success), 11, 1_000);
        assert!(!pair.is_avoided(1_000));
    }
}

#[test]
fn only_a_success_since_the_first_miss_makes_a_peer_look_good() {
    for (outcome, time, is_avoided) in
        [(Success, 5_000, true), (Success, 0, false), (Rejected, 5_000, false)]
    {
        for miss in [quick(Error), waiting(5_000)] {
            let pair = Pair::default();
            pair.record_at_peer(quick(outcome), 1, time);
            for client in ["a", "b", "c", "d"] {
                pair.record(miss, client, 5_100);
            }
            assert_eq!(pair.is_avoided(6_000), is_avoided, "{outcome:?} at {time}, {miss:?}");
        }
    }
}

#[test]
fn slow_server_is_not_avoided_for_a_peer_that_succeeds_less() {
    let pair = Pair::default();
    pair.repeat(quick(late(Success)), 20, 0);
    pair.repeat(waiting(0), 3, 100);
    assert!(pair.is_avoided(1_000));
    pair.record_at_peer(quick(Rejected), 4, 1_000);
    pair.server
        .reconsider(PeerSummary::new(&pair.server, [&pair.peer].into_iter(), at(1_000)), at(1_000));
    assert!(!pair.is_avoided(1_000));
}

#[test]
fn avoidance_ends_when_the_peer_fails_as_often() {
    let pair = Pair::default();
    pair.repeat(quick(Error), 3, 0);
    pair.record_at_peer(quick(Error), 32, 500);
    pair.record(quick(Error), "a", 1_000);
    assert!(!pair.is_avoided(1_000));
}

#[test]
fn assets_do_not_make_up_for_pages() {
    let page = Page { id: 1, is_auxiliary: true };
    let pair = Pair::default();
    for time in 0..3 {
        pair.repeat(quick(Error), 1, time);
        pair.repeat(quick(RequestResult { page, ..Success.into() }), 10, time);
    }
    assert!(pair.is_avoided(3));
}

#[test]
fn error_after_a_good_head_replaces_its_success() {
    let pair = Pair::default();
    for time in 0..3 {
        pair.repeat(quick(Success), 1, 3_000 * time);
        pair.record(RequestEvent::Correction(Error.into()), "a", 3_000 * time + 2_000);
    }
    assert!(pair.is_avoided(8_000));
    assert_eq!(pair.server.trend(), RequestTrend::Failing(3));
}

#[test]
fn one_clients_errors_do_not_count_while_others_are_served() {
    let pair = Pair::default();
    pair.repeat(quick(Success), 1, 0);
    for time in 0..100 {
        pair.record(quick(Error), "scanner", time);
    }
    assert!(!pair.is_avoided(100));
    pair.record(quick(Error), "scanner", 2_000);
    pair.record(quick(Error), "scanner", 2_000);
    assert!(pair.is_avoided(2_000), "no other client has been served since");
}

#[test]
fn waiting_requests_start_avoidance_when_the_first_is_old_and_one_response_ends_it() {
    let pair = Pair::default();
    for time in [0, 10, 20] {
        pair.repeat(waiting(time), 1, time + 100);
    }
    assert_eq!([249, 250].map(|time| pair.is_avoided(time)), [false, true]);
    pair.record(quick(Success), "a", 320);
    assert!(!pair.is_avoided(320));
}

#[test]
fn long_polls_of_a_pinned_client_are_not_held_against_its_server() {
    let pair = Pair::default();
    let pinned = |result| quick(RequestResult { is_pinned: true, ..result });
    for time in (0..200_000).step_by(4_000) {
        pair.repeat(waiting(time), 1, time + 100);
        pair.repeat(pinned(Late.into()), 1, time + 1_000);
        assert!(!pair.is_avoided(time + 2_000) && !pair.is_failing(time + 2_000));
        pair.repeat(pinned(late(Success)), 1, time + 3_900);
    }
}

#[test]
fn trials_back_off() {
    let pair = Pair::default();
    pair.repeat(quick(Error), 3, 0);
    let is_trial = |second: &u64| {
        let is_due = pair.server.is_trial_due(at(second * 1_000));
        is_due.then(|| pair.server.record_trial(at(second * 1_000))).is_some()
    };
    assert_eq!(Vec::from_iter((0..30).filter(is_trial).take(4)), [1, 3, 7, 11]);
}

#[test]
fn episode_of_ten_seconds_is_a_failure_that_outlasts_it_until_the_server_succeeds() {
    let pair = Pair::default();
    pair.repeat(quick(Error), 3, 0);
    for time in [1_000, 3_000, 7_000] {
        assert_eq!(pair.repeat(quick(Error), 1, time), []);
    }
    let lasting = EpisodeNotice::Lasting(FailureCause::Errors);
    assert_eq!(pair.repeat(quick(Error), 1, 11_000), [lasting]);
    assert_eq!(pair.repeat(quick(Error), 1, 15_000), []);
    assert_eq!([44_000, 45_000].map(|time| pair.is_avoided(time)), [true, false]);
    pair.server.record_probe(Outcome::Cleared);
    pair.server.record_probe(Outcome::Passed);
    assert!(pair.is_failing(1_000_000));
    pair.repeat(quick(Success), 3, 1_000_000);
    assert!(!pair.is_failing(1_000_000));
}

#[test]
fn server_that_is_not_avoided_fails_if_it_errs_or_hangs_but_not_if_it_is_only_slow() {
    let unknown_page = RequestResult { page: Page { id: 7, is_auxiliary: false }, ..Error.into() };
    for (results, is_failing) in [
        (&[Error.into()][..], true),
        (&[Error.into(), Success.into()], true),
        (&[Late.into()], true),
        (&[Late.into(), late(Success)], false),
        (&[Late.into(), Late.into(), Success.into()], false),
        (&[unknown_page], false),
    ] {
        let pair = Pair { is_apart: true, ..Pair::default() };
        let mut found = false;
        for (result, time) in results.iter().cycle().zip((0..90_000).step_by(2_000)) {
            pair.repeat(quick(*result), 1, time);
            found |= pair.is_failing(time);
        }
        assert_eq!(found, is_failing, "{results:?}");
    }
}

#[test]
fn two_drops_in_a_row_move_only_the_clients_that_have_had_one() {
    let session = |cookie: &str| SessionId::new(b"office", Some(cookie.as_bytes()));
    let pair = Pair::default();
    let drop = |cookie: &str| pair.record(quick(Outcome::Dropped(session(cookie))), "office", 0);
    let moved = || ["a", "c"].map(|it| pair.server.drops_requests_of(|| session(it), at(0)));
    drop("a");
    assert_eq!(moved(), [false, false]);
    drop("a");
    assert_eq!(moved(), [true, false]);
    drop("b");
    assert_eq!(moved(), [true, false]);
    for number in 0..1_000 {
        drop(&number.to_string());
    }
    assert_eq!(moved(), [true, true]);
    pair.record(quick(Error), "b", 0);
    assert_eq!(moved(), [false, false], "the server responds again");
}

#[test]
fn time_limit_follows_the_median_of_the_peers_successes() {
    let limit_after = |results: &[(Outcome, u64)]| {
        let pair = Pair::default();
        for (outcome, seconds) in results.iter().cycle().take(300) {
            let event = RequestEvent::Result((*outcome).into(), Duration::from_secs(*seconds));
            pair.record_at_peer(event, 1, 0);
        }
        PeerSummary::new(&pair.server, [&pair.peer].into_iter(), at(0)).time_limit().as_secs()
    };
    assert_eq!(limit_after(&[(Success, 30), (Success, 0), (Success, 0)]), 1, "long polls");
    assert!((7..=9).contains(&limit_after(&[(Success, 2), (Rejected, 0), (Rejected, 0)])));
}

/// `.` is a success, `c` a failed connection, and `5` a failed response.
fn after(requests: &str) -> ServerResults {
    let pair = Pair::default();
    for request in requests.chars() {
        let outcome = match request {
            'c' => Outcome::Unreachable,
            '5' => Error,
            _ => Success,
        };
        let result = RequestResult { is_threshold_failure: outcome != Success, ..outcome.into() };
        pair.record(quick(result), "a", 0);
    }
    pair.server
}

#[test]
fn trend_describes_the_last_32_requests() {
    for (requests, expected) in [
        ("", RequestTrend::NotFailing),
        ("..5c", RequestTrend::Unreachable),
        ("..c55", RequestTrend::Failing(3)),
        (&"5".repeat(40), RequestTrend::Failing(32)),
        ("..cccccccc.", RequestTrend::NotFailing),
        ("5..55..5.", RequestTrend::Intermittent(4)),
        (&format!("5.5.5{}", ".".repeat(28)), RequestTrend::NotFailing),
    ] {
        assert_eq!(after(requests).trend(), expected, "{requests}");
    }
}

#[test]
fn failures_in_a_row_are_kept_whole_and_survive_a_handover() {
    for (requests, count) in [("55.", 0), ("5.5c", 2), (&"5".repeat(1_000), 1_000)] {
        let (old, new) = (after(requests), ServerResults::default());
        let ages = old.threshold_failure_ages(1_000, at(5_000));
        assert_eq!(ages, vec![Duration::from_secs(5); count]);
        new.restore(old.failure_bits(), &ages, old.trend() == RequestTrend::Unreachable, at(0));
        assert_eq!((new.trend(), new.threshold_failure_ages(1_000, at(0))), (old.trend(), ages));
    }
}

#[test]
fn penalty_follows_the_share_of_errors_and_fades() {
    assert_eq!(
        [0, 1_000, 20_000].map(|time| after(".5").penalty_ms(at(time))),
        [500.0, 250.0, 0.0]
    );
    assert_eq!(after("5........").penalty_ms(at(0)), 0.0);
}
