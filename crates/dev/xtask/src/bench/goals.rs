//! Ferrovia's performance goals, as ratios to other proxies.

use super::results::{Results, median};
use super::workload::Workload;
use crate::compared_proxies::{ProxyKind, RoutingTable};

/// An upper bound on the ratio of Ferrovia to a baseline.
#[derive(Clone, Copy, Debug)]
struct Goal {
    metric: Measure,
    max_ratio: f64,
}

#[derive(Clone, Copy, Debug)]
enum Measure {
    /// CPU time per request in a row, relative to another proxy.
    Cpu(Workload, ProxyKind),
    /// CPU time per request with many routers, or with an access log and metrics, relative to
    /// Ferrovia with one router and neither.
    ToPlain(Workload),
    /// Resident memory with 10,000 routers, relative to another proxy.
    RoutersMemory(ProxyKind),
}

const GOALS: [Goal; 26] = [
    Goal { metric: Measure::Cpu(Workload::Http1, ProxyKind::Haproxy), max_ratio: 0.88 },
    Goal { metric: Measure::Cpu(Workload::Http1, ProxyKind::Nginx), max_ratio: 0.92 },
    Goal { metric: Measure::Cpu(Workload::Http1, ProxyKind::Traefik), max_ratio: 0.32 },
    Goal { metric: Measure::Cpu(Workload::Watched, ProxyKind::Haproxy), max_ratio: 1.0 },
    Goal { metric: Measure::ToPlain(Workload::Watched), max_ratio: 1.15 },
    Goal { metric: Measure::ToPlain(Workload::WatchedLimit), max_ratio: 1.15 },
    Goal { metric: Measure::Cpu(Workload::Tls, ProxyKind::Nginx), max_ratio: 0.92 },
    Goal { metric: Measure::Cpu(Workload::Handshake, ProxyKind::Envoy), max_ratio: 0.80 },
    Goal { metric: Measure::Cpu(Workload::Http2, ProxyKind::Haproxy), max_ratio: 0.85 },
    Goal { metric: Measure::Cpu(Workload::Http2, ProxyKind::Envoy), max_ratio: 0.45 },
    Goal { metric: Measure::Cpu(Workload::Grpc, ProxyKind::Haproxy), max_ratio: 0.85 },
    Goal { metric: Measure::Cpu(Workload::Grpc, ProxyKind::Envoy), max_ratio: 0.45 },
    Goal { metric: Measure::Cpu(Workload::Http3, ProxyKind::Nginx), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::Http3Streams, ProxyKind::Nginx), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::Http3Body1m, ProxyKind::Nginx), max_ratio: 0.80 },
    Goal { metric: Measure::Cpu(Workload::Http3Body100m, ProxyKind::Nginx), max_ratio: 0.80 },
    Goal { metric: Measure::Cpu(Workload::Body1m, ProxyKind::Haproxy), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::Upload1m, ProxyKind::Haproxy), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::Cached, ProxyKind::Nginx), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::File1k, ProxyKind::Nginx), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::File100k, ProxyKind::Nginx), max_ratio: 1.0 },
    Goal { metric: Measure::Cpu(Workload::File1g, ProxyKind::Nginx), max_ratio: 1.0 },
    Goal { metric: Measure::ToPlain(Workload::Routers10k), max_ratio: 1.05 },
    Goal { metric: Measure::ToPlain(Workload::Routers10kHostpath), max_ratio: 1.05 },
    Goal { metric: Measure::ToPlain(Workload::Routers10kPath), max_ratio: 1.05 },
    Goal { metric: Measure::RoutersMemory(ProxyKind::Traefik), max_ratio: 0.5 },
];

/// Returns one line per goal of the selected rows: reached, missed or not measured.
pub(super) fn format_statuses(results: &Results, rows: &[Workload]) -> Vec<String> {
    let selected = GOALS.iter().filter(|goal| rows.contains(&goal.metric.workload()));
    selected.map(|goal| goal.format_status(results)).collect()
}

impl Goal {
    fn format_status(&self, results: &Results) -> String {
        let name = self.metric.name();
        let at_most = self.max_ratio;
        let ratios = self.metric.ratios(results);
        let lowest = ratios.iter().copied().fold(f64::MAX, f64::min);
        let highest = ratios.iter().copied().fold(f64::MIN, f64::max);
        let rounds = if ratios.len() > 1 {
            format!(" (rounds from {lowest:.2} to {highest:.2})")
        } else {
            String::new()
        };
        match median(ratios) {
            Some(ratio) if ratio <= at_most => {
                format!("reached: {name} {ratio:.3} ≤ {at_most:.2}{rounds}")
            }
            Some(ratio) => format!("missed: {name} {ratio:.3} > {at_most:.2}{rounds}"),
            None => format!("not measured: {name} ≤ {at_most:.2}"),
        }
    }
}

impl Measure {
    fn workload(self) -> Workload {
        match self {
            Self::Cpu(row, _) | Self::ToPlain(row) => row,
            Self::RoutersMemory(_) => Workload::Memory,
        }
    }

    fn name(self) -> String {
        match self {
            Self::Cpu(row, peer) => format!("{} to {}", row.name(), peer.name()),
            Self::ToPlain(row @ (Workload::Watched | Workload::WatchedLimit)) => {
                format!("{} to unwatched", row.name())
            }
            Self::ToPlain(row) => format!("{} to one router", row.name()),
            Self::RoutersMemory(peer) => format!("memory with 10,000 routers to {}", peer.name()),
        }
    }

    fn ratios(self, results: &Results) -> Vec<f64> {
        let ours = ProxyKind::Ferrovia;
        let cpu = |row: Workload, peer, routers| {
            let ferrovia = results.find_speed(row, ours, row.routing_table())?;
            let other = results.find_speed(row, peer, routers)?;
            Some(ferrovia.ratios(other, |sample| sample.cpu_micros))
        };
        let ratios = match self {
            Self::Cpu(row, peer) => cpu(row, peer, row.routing_table()),
            Self::ToPlain(row) => cpu(row, ours, RoutingTable::One),
            Self::RoutersMemory(peer) => results
                .many_routers_bytes(ours)
                .zip(results.many_routers_bytes(peer))
                .map(|(ours, theirs)| vec![ours / theirs]),
        };
        ratios.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::tests::speed;

    fn check(ours: &[f64], theirs: &[f64], expected: &str) {
        let results = Results {
            speed: vec![
                speed(ProxyKind::Ferrovia, Workload::Tls, ours),
                speed(ProxyKind::Nginx, Workload::Tls, theirs),
            ],
            ..Results::default()
        };
        let lines = format_statuses(&results, &Workload::all());
        assert!(lines.iter().any(|line| line == expected), "{lines:?}");
        assert_eq!(
            lines.iter().filter(|line| line.starts_with("not measured")).count(),
            GOALS.len() - 1
        );
    }

    #[test]
    fn benchmark_goal_is_reached_only_if_the_ratio_to_nginx_is_within_target() {
        check(&[9.0], &[10.0], "reached: tls to nginx 0.900 ≤ 0.92");
        check(&[10.0], &[10.0], "missed: tls to nginx 1.000 > 0.92");
        let rounds = "reached: tls to nginx 0.850 ≤ 0.92 (rounds from 0.80 to 0.90)";
        check(&[8.0, 9.0], &[10.0, 10.0], rounds);
    }
}
