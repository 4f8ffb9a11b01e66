//! The oracle for priorities. It counts the bytes that overtake a response on its connection.

use std::ptr;
use std::time::Duration;

use super::case::{Case, Middleware};
use super::history::Exchange;

/// Returns the responses that shared a bottleneck with `victim`. Returns none if anything but the
/// proxy's scheduler may have delayed it.
pub(super) fn rivals<'a>(
    case: &Case,
    history: &'a [Exchange],
    victim: &Exchange,
) -> Vec<&'a Exchange> {
    let Some((start, end)) = waiting_period(case, victim) else { return Vec::new() };
    let is_rival = |other: &&Exchange| {
        other.client == victim.client
            && !ptr::eq(*other, victim)
            && other.chunks.iter().any(|(time, _)| (start..=end).contains(time))
    };
    history.iter().filter(is_rival).collect()
}

pub(super) fn check(case: &Case, victim: &Exchange, rivals: &[&Exchange]) -> Option<String> {
    let period = waiting_period(case, victim)?;
    check_downloads(victim, rivals, period).or_else(|| check_gaps(victim, rivals, period))
}

/// Returns the time in which the proxy could have sent the response.
fn waiting_period(case: &Case, exchange: &Exchange) -> Option<(Duration, Duration)> {
    let has_bottleneck =
        case.site.client_link.is_some() && case.clients[exchange.client].protocol.is_multiplexed();
    let is_far =
        case.server_link().is_some() && exchange.arrivals.iter().any(|arrival| arrival.server == 0);
    let is_slow =
        exchange.lane.pace.is_some() || exchange.is_encoded || case.site.bandwidth_limit.is_some();
    if !has_bottleneck || is_far || exchange.met_fault(case) || is_slow {
        return None;
    }
    let start = if case.site.middlewares.contains(&Middleware::Buffering) {
        exchange.head_at?
    } else {
        exchange.arrivals.last()?.executed_at?
    };
    Some((start, exchange.finished_at?))
}

/// A download has no precedence, so it cannot get much more than the victim and the other
/// responses together.
fn check_downloads(
    victim: &Exchange,
    rivals: &[&Exchange],
    period: (Duration, Duration),
) -> Option<String> {
    let (own_short, own_long) = received(victim, period);
    let shares: Vec<_> = rivals.iter().map(|rival| received(rival, period)).collect();
    let served = own_short + own_long + shares.iter().map(|(short, _)| short).sum::<usize>();
    let long = shares.iter().map(|(_, long)| *long).max()?;
    (long > LONG_RATIO_MAX * served + IN_FLIGHT_BYTES)
        .then(|| format!("waited for {long} bytes of a download; it and all others got {served}"))
}

/// Even the least urgent response gets a turn now and then.
fn check_gaps(
    victim: &Exchange,
    rivals: &[&Exchange],
    (start, end): (Duration, Duration),
) -> Option<String> {
    let mut turns = vec![start];
    turns.extend(victim.chunks.iter().map(|(time, _)| *time));
    turns.push(end);
    let mut overtaking = vec![0; turns.len() + 1];
    for (time, bytes) in rivals.iter().flat_map(|rival| &rival.chunks) {
        if (start..=end).contains(time) {
            overtaking[turns.partition_point(|turn| turn < time)] += bytes;
        }
    }
    let concurrency = |moment: &Duration| {
        rivals.iter().filter(|rival| rival.overlaps(&(*moment..*moment))).count()
    };
    let streams = 1 + rivals.iter().flat_map(|rival| &rival.head_at).map(concurrency).max()?;
    let gap = overtaking.into_iter().max()?;
    (gap > streams * GAP_BYTES_PER_STREAM + IN_FLIGHT_BYTES)
        .then(|| format!("got nothing while {gap} bytes passed, among {streams} streams"))
}

/// Returns the bytes received in a period: while it had its precedence, and as a long download.
fn received(exchange: &Exchange, (start, end): (Duration, Duration)) -> (usize, usize) {
    let mut offset = 0;
    let mut short = 0;
    let mut long = 0;
    for (time, bytes) in &exchange.chunks {
        let has_precedence = offset < SHORT_BYTES_MAX || !exchange.lane.is_download();
        match ((start..=end).contains(time), has_precedence) {
            (true, true) => short += bytes,
            (true, false) => long += bytes,
            (false, _) => {}
        }
        offset += bytes;
    }
    (short, long)
}

/// A response is long after 2 MiB (docs/guarantees.md).
const SHORT_BYTES_MAX: usize = 2 << 20;
/// Covers what the proxy has already sent, and the retransmission of a lost packet.
const IN_FLIGHT_BYTES: usize = 1 << 20;
const LONG_RATIO_MAX: usize = 3;
const GAP_BYTES_PER_STREAM: usize = 512 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::mixed::case::Lane;

    /// Checks a connection that delivers 100 kB per character. `v` is the victim, which waits from
    /// `|` on. Each other letter is a rival.
    #[track_caller]
    fn check(order: &str, is_starved: bool) {
        let time = |index: usize| Duration::from_millis(index as u64);
        let response = |name: char| {
            let chunks: Vec<_> =
                order.match_indices(name).map(|(index, _)| (time(index), 100_000)).collect();
            let head_at = chunks.first().map(|(time, _)| *time);
            let finished_at = chunks.last().map(|(time, _)| *time);
            let priority = Some(Lane::DOWNLOAD_PRIORITY.to_owned());
            let lane = Lane { priority, ..Lane::default() };
            Exchange { lane, chunks, head_at, finished_at, ..Exchange::default() }
        };
        let victim = response('v');
        let rivals = ['a', 'b', 'c'].map(response);
        let rivals: Vec<_> = rivals.iter().filter(|rival| rival.head_at.is_some()).collect();
        let period = (time(order.find('|').expect("a start")), time(order.len()));
        let problem = check_downloads(&victim, &rivals, period)
            .or_else(|| check_gaps(&victim, &rivals, period));
        assert_eq!(problem.is_some(), is_starved, "{problem:?}");
    }

    #[test]
    fn download_monopolizing_the_link_is_starvation() {
        let long = "a".repeat(25);
        check(&format!("{long}|{}", "av".repeat(30)), false);
        check(&format!("{long}|{}", "aaaaaaaaaav".repeat(4)), true);
    }

    #[test]
    fn checker_flags_starvation_if_too_many_short_responses_overtake_a_waiting_one() {
        let turn = "abc".repeat(4);
        check(&format!("|{turn}v{turn}v{turn}v"), false);
        check(&format!("|{turn}{turn}{turn}v"), true);
    }
}
