//! Prints one figure per row and proxy, and checks Ferrovia's against a goal. Lower is better.

use anyhow::{Result, ensure};

use crate::compared_proxies::{InstalledProxy, ProxyKind};

/// The figure of a measurement that failed or timed out.
pub(super) const FAILED: f64 = f64::INFINITY;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Goal {
    AtMost(f64),
    /// A multiple of the lowest figure of another proxy.
    OfBestPeer(f64),
}

pub(super) struct GoalTable {
    ferrovia_column: Option<usize>,
    missed: Vec<&'static str>,
}

impl GoalTable {
    pub(super) fn print_header(proxies: &[InstalledProxy]) -> Self {
        let names: Vec<_> = proxies.iter().map(|it| it.proxy_kind.name()).collect();
        println!("\n| Row | Unit | Goal | {} |", names.join(" | "));
        println!("|---|---|--:|{}", "--:|".repeat(names.len()));
        let ferrovia_column = proxies.iter().position(|it| it.proxy_kind == ProxyKind::Ferrovia);
        Self { ferrovia_column, missed: Vec::new() }
    }

    /// Ferrovia may exceed the goal by the fraction `tolerance`.
    pub(super) fn print_row(
        &mut self,
        (name, unit): (&'static str, &str),
        (goal, tolerance): (Goal, f64),
        figures: &[f64],
    ) {
        let mut peers = figures.to_vec();
        let ours = self.ferrovia_column.map(|column| peers.remove(column));
        let limit = match goal {
            Goal::AtMost(limit) => limit,
            Goal::OfBestPeer(factor) => factor * peers.into_iter().fold(FAILED, f64::min),
        };
        if ours.is_some_and(|ours| ours.is_infinite() || ours > limit * (1.0 + tolerance)) {
            self.missed.push(name);
        }
        let format = |it: &f64| if it.is_finite() { format!("{it:.1}") } else { "–".to_owned() };
        let cells: Vec<_> = figures.iter().map(format).collect();
        println!("| `{name}` | {unit} | {} | {} |", format(&limit), cells.join(" | "));
    }

    pub(super) fn check_goals(self) -> Result<()> {
        ensure!(self.missed.is_empty(), "ferrovia missed a goal in: {}", self.missed.join(", "));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_goal_is_missed_if_the_run_fails_or_exceeds_the_tolerance() {
        let mut table = GoalTable { ferrovia_column: Some(0), missed: Vec::new() };
        for (name, figures) in [
            ("close", [5.4, 10.0]),
            ("slow", [5.6, 10.0]),
            ("alone", [5.6, FAILED]),
            ("failed", [FAILED, FAILED]),
        ] {
            table.print_row((name, "ms"), (Goal::OfBestPeer(0.5), 0.1), &figures);
        }
        assert_eq!(table.missed, ["slow", "failed"]);
    }
}
