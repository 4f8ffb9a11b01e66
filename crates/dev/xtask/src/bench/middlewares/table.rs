//! The result table of the middleware benchmark.

use std::fmt::Write as _;

use super::cases::{Case, Kind};

/// The results.
#[derive(Default)]
pub(super) struct Table {
    pub(super) baseline: Option<Baseline>,
    rows: Vec<MiddlewareCost>,
}

/// Ferrovia's cost per request without middlewares.
pub(super) struct Baseline {
    pub(super) instructions: f64,
    pub(super) user_micros: f64,
}

/// The cost that one middleware adds to a request.
pub(super) struct MiddlewareCost {
    case: &'static Case,
    /// In Ferrovia.
    pub(super) ferrovia_instructions: Option<f64>,
    /// In Traefik.
    pub(super) traefik_cpu_micros: Option<CpuTimeStats>,
}

/// CPU time over several rounds, in microseconds.
#[derive(Clone, Copy)]
pub(super) struct CpuTimeStats {
    pub(super) median: f64,
    /// Half the interquartile range.
    pub(super) spread: f64,
}

impl Baseline {
    fn instructions_per_micro(&self) -> f64 {
        self.instructions / self.user_micros
    }
}

impl CpuTimeStats {
    /// Summarizes the differences, which must not be empty.
    pub(super) fn from_differences(mut differences: Vec<f64>) -> Self {
        differences.sort_by(f64::total_cmp);
        let at = |quarter: usize| differences[(differences.len() - 1) * quarter / 4];
        Self { median: at(2), spread: (at(3) - at(1)) / 2.0 }
    }
}

impl Table {
    /// Returns the row of a middleware.
    pub(super) fn row_mut(&mut self, case: &'static Case) -> &mut MiddlewareCost {
        let place = self.rows.iter().position(|line| line.case == case).unwrap_or_else(|| {
            self.rows.push(MiddlewareCost {
                case,
                ferrovia_instructions: None,
                traefik_cpu_micros: None,
            });
            self.rows.len() - 1
        });
        &mut self.rows[place]
    }

    /// Renders the table as Markdown.
    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        if let Some(bare) = &self.baseline {
            let _ = writeln!(
                text,
                "Without middlewares: {:.0} instructions and {:.2} µs of user time per request, or {:.0} \
                 instructions per µs.\n",
                bare.instructions,
                bare.user_micros,
                bare.instructions_per_micro(),
            );
        }
        text.push_str(
            "| middleware | what is measured | instructions | µs | Traefik, µs | ratio |\n\
             |---|---|---:|---:|---:|---:|\n",
        );
        let nothing = || "–".to_owned();
        for MiddlewareCost { case, ferrovia_instructions, traefik_cpu_micros } in &self.rows {
            let ours = ferrovia_instructions
                .zip(self.baseline.as_ref())
                .map(|(added, bare)| (added / bare.instructions_per_micro()).max(0.0));
            // Omit the ratio if the time is within the noise.
            let ratio =
                ours.zip(*traefik_cpu_micros).filter(|(_, theirs)| theirs.median > theirs.spread);
            let _ = writeln!(
                text,
                "| `{}`{} | {} | {} | {} | {} | {} |",
                case.name,
                if case.kind == Kind::Async { " *" } else { "" },
                case.description,
                ferrovia_instructions.map_or_else(nothing, |added| format!("{added:.0}")),
                ours.map_or_else(nothing, |ours| format!("{ours:.2}")),
                traefik_cpu_micros
                    .map_or_else(nothing, |it| format!("{:.1} ± {:.1}", it.median, it.spread)),
                ratio.map_or_else(nothing, |(ours, it)| format!(
                    "{:.0}",
                    it.median / ours.max(0.01)
                )),
            );
        }
        text.push_str("\n\\* asynchronous: needs its own future per request\n");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(differences: &[f64], median: f64, spread: f64) {
        let micros = CpuTimeStats::from_differences(differences.to_vec());
        assert_eq!((micros.median, micros.spread), (median, spread), "{differences:?}");
    }

    #[test]
    fn rounds_are_summarized_by_median_and_spread() {
        check(&[5.0], 5.0, 0.0);
        check(&[9.0, 1.0, 2.0, 3.0, 100.0], 3.0, 3.5);
    }
}
