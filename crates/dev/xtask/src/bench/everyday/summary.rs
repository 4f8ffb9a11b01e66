//! The tables of the everyday rows: Ferrovia against the best peer and the floor, and memory.

use std::fmt::Write as _;

use super::floor::FloorSample;
use super::rows::{EverydayRow, Payload, ROWS};
use super::tls_memory::CASES;
use crate::bench::results::{Results, median};
use crate::bench::workload::Workload;
use crate::compared_proxies::{ProxyKind, RoutingTable};

/// Renders the tables that have results.
pub(in crate::bench) fn render(results: &Results) -> String {
    let mut text: String = ROWS.iter().filter_map(|row| format_speed_row(results, row)).collect();
    if !text.is_empty() {
        text = format!("{SPEED_TABLE_HEADER}{text}\n");
    }
    if !results.tls_memory.is_empty() {
        let titles = CASES.map(|case| case.title).join(" | ");
        let rule = "--:|".repeat(CASES.len());
        let _ = writeln!(text, "| KiB per TLS connection | {titles} |\n|---|{rule}");
        let goals = CASES.map(|case| case.goal_kib.to_string()).join(" | ");
        let _ = writeln!(text, "| goal | {goals} |");
        for (proxy, bytes) in &results.tls_memory {
            let cells: Vec<_> = bytes.iter().map(|it| format!("{:.1}", it / 1024.0)).collect();
            let _ = writeln!(text, "| {} | {} |", proxy.name(), cells.join(" | "));
        }
        text.push('\n');
    }
    text
}

fn format_speed_row(results: &Results, row: &'static EverydayRow) -> Option<String> {
    let workload = Workload::Everyday(row);
    let ours = results.find_speed(workload, ProxyKind::Ferrovia, RoutingTable::Everyday)?;
    let peers = results
        .speed
        .iter()
        .filter(|speed| speed.workload == workload && !speed.proxy_kind.is_ferrovia());
    let best = peers.min_by(|a, b| a.median.cpu_micros.total_cmp(&b.median.cpu_micros))?;
    let ratio = ours.median_ratio(best, |sample| sample.cpu_micros)?;
    let before = results
        .find_speed(workload, ProxyKind::Baseline, RoutingTable::Everyday)
        .and_then(|baseline| baseline.median_ratio(best, |sample| sample.cpu_micros))
        .map(|ratio| format!(" (baseline {ratio:.2})"))
        .unwrap_or_default();
    let (our_bytes, their_bytes) = (ours.median.response_bytes, best.median.response_bytes);
    Some(format!(
        "| {} | {:.1} | {} | {:.1} | {ratio:.2}{before} | {} | {our_bytes:.0} | {their_bytes:.0} | {} |\n",
        row.name,
        ours.median.cpu_micros,
        best.proxy_kind.name(),
        best.median.cpu_micros,
        format_verdict(row, ratio, our_bytes / their_bytes),
        format_cpu_floor(results, workload).as_deref().unwrap_or("–"),
    ))
}

fn format_verdict(row: &EverydayRow, cpu_ratio: f64, size_ratio: f64) -> String {
    let goal = f64::from(row.cpu_goal_percent) / 100.0;
    let outcome = match row.payload {
        _ if cpu_ratio > goal => "missed",
        Payload::Compressed(_) if size_ratio > SIZE_RATIO_MAX => "missed: larger response",
        _ => "reached",
    };
    format!("{goal:.2} {outcome}")
}

fn format_cpu_floor(results: &Results, workload: Workload) -> Option<String> {
    let of = |part: fn(&FloorSample) -> f64| {
        let samples = results.cpu_floors.iter().filter(|(row, _)| *row == workload);
        median(samples.map(|(_, sample)| part(sample)).collect())
    };
    let (copy, cipher) = (of(|it| it.copy_micros)?, of(|it| it.cipher_micros)?);
    Some(format!("{:.0} ({copy:.0} + {cipher:.0})", copy + cipher))
}

/// Weaker compression is not the same work.
const SIZE_RATIO_MAX: f64 = 1.05;
const SPEED_TABLE_HEADER: &str = "\
| everyday row | Ferrovia µs | best peer | its µs | ratio | goal | response bytes | the peer's | floor µs (copies + AES) |
|---|--:|---|--:|--:|---|--:|--:|--:|
";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::tests::speed;

    #[track_caller]
    fn check(micros: f64, bytes: f64, expected: &str) {
        let row = ROWS.iter().find(|row| row.name == "page-gzip").expect("the row");
        let measured = [
            (ProxyKind::Ferrovia, micros, bytes),
            (ProxyKind::Baseline, 80.0, 100.0),
            (ProxyKind::Nginx, 200.0, 50.0),
            (ProxyKind::Caddy, 100.0, 100.0),
        ];
        let mut results = Results::default();
        for (proxy, micros, bytes) in measured {
            let mut result = speed(proxy, Workload::Everyday(row), &[micros]);
            (result.routers, result.median.response_bytes) = (RoutingTable::Everyday, bytes);
            results.speed.push(result);
        }
        let text = render(&results);
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn benchmark_goal_is_missed_if_time_ratio_or_response_size_is_too_high() {
        check(40.0, 104.0, "| caddy | 100.0 | 0.40 (baseline 0.80) | 0.45 reached |");
        check(70.0, 100.0, "| 0.70 (baseline 0.80) | 0.45 missed |");
        check(40.0, 106.0, "| 0.45 missed: larger response |");
    }
}
