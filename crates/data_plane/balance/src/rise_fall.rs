//! Rise and fall thresholds for health checks.

/// Counts consecutive check results that contradict the current state.
#[derive(Debug)]
pub struct RiseFallCounter {
    rise: u32,
    fall: u32,
    streak: u32,
}

impl RiseFallCounter {
    /// `rise` consecutive successes mark a server up, and `fall` consecutive failures mark it down.
    /// 0 is treated as 1.
    pub fn new(rise: u32, fall: u32) -> Self {
        Self { rise: rise.max(1), fall: fall.max(1), streak: 0 }
    }

    /// Continues from an earlier [`Self::streak`].
    #[must_use]
    pub fn with_streak(self, streak: u32) -> Self {
        Self { streak, ..self }
    }

    /// Returns the number of consecutive results that contradict the current state.
    pub fn streak(&self) -> u32 {
        self.streak
    }

    /// Records a check result. Returns `true` if the server's state must change.
    pub fn record_result(&mut self, is_success: bool, is_up: bool) -> bool {
        if is_success == is_up {
            self.streak = 0;
            return false;
        }
        self.streak = self.streak.saturating_add(1);
        let threshold = if is_up { self.fall } else { self.rise };
        if self.streak < threshold {
            return false;
        }
        self.streak = 0;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes findings (`+` good, `-` bad) of a server that starts in; gives what it is after each.
    fn check(rise: u32, fall: u32, findings: &str, expected: &str) {
        let (mut streak, mut is_up) = (RiseFallCounter::new(rise, fall), true);
        let mut found = String::new();
        for finding in findings.chars() {
            if streak.record_result(finding == '+', is_up) {
                is_up = !is_up;
            }
            found.push(if is_up { 'U' } else { 'D' });
        }
        assert_eq!(found, expected, "rise {rise}, fall {fall}: {findings}");
    }

    #[test]
    fn default_rise_and_fall_flip_health_after_one_check() {
        check(0, 0, "+-+-", "UDUD");
        check(1, 1, "--++", "DDUU");
    }

    #[test]
    fn only_consecutive_results_change_state() {
        check(2, 3, "--+---", "UUUUUD");
        check(2, 3, "---+-++", "UUDDDDU");
        check(2, 1, "-++-+", "DDUDD");
    }
}
