use telemetry::visits::VisitRequest;

use super::CheckGrade::{Broken, ClientError, Success, TimedOut, Unsupported};
use super::*;

/// Repeats each phase's requests every two seconds, for its number of seconds. Returns whether the
/// site is down at the end.
///
/// A request is a client, a URL (uppercase for an asset), and a status, or `?` if it is abandoned
/// after 12 seconds, or `~` if it then succeeds, or `_` if it waits for good, or `!` if its
/// body stalls. The URL `*` is always
/// new, and so is `+`, which has another shape. The client `*` is always new too. A request that
/// begins with `>` goes to the second server.
fn is_down(phases: &[(u64, &str)]) -> bool {
    let (mut log, mut waiting) = (VisitorLog::default(), Vec::new());
    let mut decision = Decision::default();
    let rounds = phases
        .iter()
        .flat_map(|(seconds, requests)| std::iter::repeat_n(requests, *seconds as usize / 2));
    for (requests, now_ms) in rounds.zip((20_000..).step_by(2000)) {
        for word in requests.split_whitespace() {
            let (server, word) = word.strip_prefix('>').map_or((1, word), |rest| (2, rest));
            let name = word.as_bytes()[1];
            let url = if matches!(name, b'*' | b'+') { now_ms as u32 } else { name.into() };
            let request = VisitRequest {
                client: if word.starts_with('*') {
                    now_ms as u32
                } else {
                    word.as_bytes()[0].into()
                },
                url,
                pattern: url,
                shape: (name == b'+').into(),
                is_read: true,
                is_home: name == b'/',
                is_auxiliary: name.is_ascii_uppercase(),
                ..VisitRequest::default()
            };
            let outcome = match &word[2..] {
                "!" => Outcome::Stalled,
                end => end.replace('~', "200").parse().map_or(Outcome::Abandoned, Outcome::Status),
            };
            let started_ms = now_ms - if word.ends_with(['?', '~']) { 12_000 } else { 0 };
            let visit = SampledRequest {
                request,
                outcome,
                started_ms,
                ended_ms: now_ms,
                is_counterexample: false,
                server: Some(server),
            };
            if word.ends_with('_') {
                waiting.push(SampledRequest { outcome: Outcome::Waiting, ..visit });
            } else {
                log.record(&visit);
            }
        }
        waiting.iter_mut().for_each(|visit| visit.ended_ms = now_ms);
        let samples = log.samples(&waiting, None);
        decision =
            decide(&decision, Signals { now_ms, delay_ms: 30_000, samples, ..Signals::default() });
    }
    decision.failing_since_ms().is_some()
}

const WORKING: (u64, &str) = (20, "1/200 1a200 1b200 1c200");

#[test]
fn site_with_failing_pages_stays_down_despite_successful_asset_requests() {
    assert!(is_down(&[WORKING, (40, "1/500 1A200 1B200 1C200")]));
    assert!(is_down(&[WORKING, (40, "1/500 2a500"), (60, "3R200")]));
    assert!(!is_down(&[WORKING, (40, "1/500 2a500"), (2, "3a200"), (10, "")]));
}

#[test]
fn a_few_failures_of_one_page_on_an_idle_site_are_no_outage() {
    for requests in [["1x500"; 4], ["2x500", "3y500", "4x500", "5y500"], ["1a500"; 4]] {
        let visits = requests.into_iter().flat_map(|request| [(10, ""), (2, request)]);
        assert!(!is_down(&Vec::from_iter([WORKING, (120, "")].into_iter().chain(visits))));
    }
}

#[test]
fn three_distinct_assets_with_200_mark_site_as_working_until_a_page_returns_500() {
    let mut log = VisitorLog::default();
    let shown = [(1, 200), (1, 200), (2, 200), (3, 200), (0, 500)].map(|(url, status)| {
        let request = VisitRequest {
            url,
            is_auxiliary: url > 0,
            is_navigation: url == 0,
            ..VisitRequest::default()
        };
        let outcome = Outcome::Status(status);
        log.record(&SampledRequest {
            request,
            outcome,
            started_ms: 0,
            ended_ms: 0,
            is_counterexample: false,
            server: None,
        });
        log.shows_content()
    });
    assert_eq!(shown, [false, false, false, true, false]);
}

#[test]
fn errors_from_one_client_or_url_mark_site_down_unless_others_succeed() {
    assert!(is_down(&[WORKING, (40, "1a500 1b500")]));
    assert!(is_down(&[WORKING, (40, "1a500 2a500")]));
    assert!(is_down(&[WORKING, (40, "1/200 1a500 1b500 1c500")]));
    assert!(!is_down(&[WORKING, (40, "1a500 1b500"), (10, "")]));
    assert!(!is_down(&[WORKING, (90, "1a500 1b500 1c500 2/200")]));
    assert!(!is_down(&[WORKING, (90, "1x500 2x500 3x500 1/200")]));
}

#[test]
fn outage_starts_at_50_percent_failed_requests_and_persists_at_33_percent() {
    let third = (120, "1a500 2b200 3c200 2b500 3a200 1c200 3c500 1b200 2a200");
    assert!(!is_down(&[WORKING, third]));
    assert!(is_down(&[WORKING, (40, "1a500 2b500"), third]));
    assert!(!is_down(&[WORKING, (20, "1a500 2b500")]));
}

#[test]
fn late_responses_are_no_failures() {
    assert!(!is_down(&[WORKING, (12, ""), (90, "1/~ 1a~ 2b~ 3c~")]));
}

#[test]
fn not_found_is_an_outage_only_on_previously_working_urls() {
    assert!(is_down(&[WORKING, (40, "1a404 1b404 1c404")]));
    assert!(!is_down(&[WORKING, (90, "1a404 1x404 1y404 1z404")]));
}

#[test]
fn callers_that_give_up_on_new_urls_are_an_outage_only_while_nothing_responds() {
    assert!(is_down(&[WORKING, (12, ""), (60, "1*?")]));
    assert!(!is_down(&[(90, "1*?")]));
    assert!(!is_down(&[WORKING, (90, "1*? 4a200")]));
    // Neither long polls nor a few clients that leave together keep giving up.
    assert!(!is_down(&[WORKING, (12, ""), (600, "1x? 2y? 3z?")]));
    assert!(!is_down(&[WORKING, (12, ""), (600, "1+?")]));
    assert!(!is_down(&[WORKING, (60, ""), (10, "1*?"), (30, "")]));
}

#[test]
fn hung_api_is_an_outage_although_the_home_page_responds() {
    assert!(is_down(&[WORKING, (12, ""), (60, "**? *a? 3/200")]));
    assert!(is_down(&[WORKING, (12, ""), (60, "*a?")]));
    // The same clients return to a long poll, even to one that has responded before.
    assert!(!is_down(&[WORKING, (12, ""), (600, "1a? 2a? 3b?")]));
}

#[test]
fn hung_api_is_an_outage_although_its_callers_never_give_up() {
    assert!(is_down(&[WORKING, (70, "1a_ 2b_ 3/200")]));
    assert!(is_down(&[WORKING, (70, "*a_")]));
    // A pool of workers sends no further request.
    assert!(is_down(&[WORKING, (2, "1a_ 1b_ 1c_"), (300, "")]));
}

#[test]
fn long_polls_and_reports_may_wait() {
    // For a minute, whatever they did before.
    assert!(!is_down(&[WORKING, (62, "*a_")]));
    // For good, if they have never responded, or only twice, or slowly.
    assert!(!is_down(&[WORKING, (300, "*x_")]));
    assert!(!is_down(&[WORKING, (4, "1x200"), (300, "*x_")]));
    assert!(!is_down(&[WORKING, (2, "1a~"), WORKING, (300, "*a_")]));
    // And while other pages respond.
    assert!(!is_down(&[WORKING, (300, "*a_ *a_ *a_ 1b200")]));
}

#[test]
fn url_that_was_slow_once_can_hang_after_many_timely_responses() {
    assert!(is_down(&[WORKING, (2, "1a~"), (100, "1a200"), (70, "*a_")]));
}

#[test]
fn hung_api_is_an_outage_although_one_caller_repeats_its_urls() {
    assert!(is_down(&[WORKING, (12, ""), (70, "1a? 1b? 1c?")]));
    assert!(!is_down(&[WORKING, (2, "1a~"), (600, "1a? 1b? 1c?")]));
}

#[test]
fn api_with_one_url_and_one_caller_is_down_when_it_hangs() {
    let hang = (60, "1a?");
    assert!(is_down(&[(40, "1a200"), (12, ""), hang]));
    assert!(!is_down(&[(40, "1a200"), (12, ""), hang, (2, "1a200")]));
    // A long poll has been quick only a few times, or has been slow too, or has pages beside it.
    assert!(!is_down(&[(10, "1a200"), (12, ""), hang]));
    assert!(!is_down(&[(20, ""), (2, "1a~"), (40, "1a200"), (12, ""), hang]));
    assert!(!is_down(&[(40, "1a200"), (12, ""), (600, "1a? 1b200")]));
}

#[test]
fn stalled_pages_are_an_outage_only_if_they_have_ended_before() {
    assert!(is_down(&[WORKING, (40, "1/! 2a! 3b!")]));
    assert!(!is_down(&[WORKING, (600, "1x! 2y! 3z!")]));
}

#[test]
fn site_stays_up_while_one_of_two_servers_hangs() {
    let working = (20, "1a200 2b200 >3a200 >4b200");
    for hung in ["1a200 2b200 >*a? >*b?", "1a200 2b200 >*a_ >*b_"] {
        assert!(!is_down(&[working, (90, hung)]), "{hung}");
    }
    let recovered = [working, (90, "1a200 2b200 >*a? >*b?"), working];
    assert!(!is_down(&recovered));
    // Its clients abandon a long poll, or wait for one, and it serves pages too.
    for polls in ["1a200 2b200 >*a? >*a? >3b200", "1a200 2b200 >*a_ >*a_ >3b200"] {
        assert!(!is_down(&[working, (300, polls)]), "{polls}");
    }
}

#[test]
fn users_that_give_up_on_the_home_page_are_an_outage_until_it_responds() {
    assert!(is_down(&[(60, "1/?")]));
    assert!(!is_down(&[(60, "1/?"), (2, "2/200")]));
}

#[test]
fn requests_are_overdue_at_the_limit_even_if_their_clients_have_left() {
    let check = |outcome, wait_ms: u64, may_wait, expected: Option<u64>| {
        let mut waits = Waits::default();
        let visit = SampledRequest {
            request: VisitRequest { may_wait, ..VisitRequest::default() },
            outcome,
            server: None,
            started_ms: 1000,
            ended_ms: 1000 + wait_ms,
            is_counterexample: false,
        };
        waits.record(&visit, 10_000);
        assert_eq!(waits.recent(12_000).next().map(|wait| wait.overdue_ms), expected);
        assert_eq!(waits.recent(60_000).count(), 0);
    };
    check(Outcome::Waiting, 9000, false, None);
    check(Outcome::Waiting, 10_000, false, Some(11_000));
    check(Outcome::Waiting, 10_000, true, None);
    check(Outcome::Abandoned, 500, false, None);
    check(Outcome::Abandoned, 3000, false, Some(11_000));
}

fn checked(grades: &[CheckGrade], signals: Signals) -> Decision {
    let mut history = CheckHistory::default();
    grades.iter().for_each(|grade| history.record(*grade, 0));
    decide(&Decision::default(), Signals { check: Some(history), ..signals })
}

#[test]
fn successful_traffic_overrides_failing_probe_only_if_probe_never_passed() {
    let visited = || Signals { has_served: true, ..Signals::default() };
    assert_eq!(checked(&[Broken; 3], visited()).check, CheckSignal::Outranked);
    assert_eq!(checked(&[Broken; 3], Signals::default()).check, CheckSignal::Failing);
    assert_eq!(checked(&[TimedOut; 3], visited()).check, CheckSignal::Outranked);
    assert_eq!(checked(&[Unsupported; 3], Signals::default()).check, CheckSignal::Unsupported);
    assert_eq!(checked(&[Success, Broken, Broken], visited()).check, CheckSignal::Retrying);
    assert_eq!(
        checked(&[Success, ClientError, ClientError, ClientError], visited()).check,
        CheckSignal::Failing
    );
}

#[test]
fn site_with_open_alert_is_confirmed_up_by_successful_probe_but_not_by_4xx() {
    let alerted = || Signals { has_open_alert: true, ..Signals::default() };
    assert!(checked(&[ClientError], alerted()).is_in_doubt);
    assert!(!checked(&[Success], alerted()).is_in_doubt);
}
