//! Disruptive actions, and the built-in checks.

use util::percent;

use crate::macro_string::MacroString;
use crate::rules::{BuiltInCheck, CompiledRule, LIMIT_EXCEEDED_ID, MatchOutcome};
use crate::transaction::variable_store::{CollectionKey, VariableLocation};
use crate::transaction::{Intervention, NOT_INSPECTED, RuleMatch, Transaction};
use crate::variable::Variable;

impl Transaction {
    /// Records that the caller lacked the resources to pass some input to the rules.
    pub fn record_not_inspected(&mut self) {
        let variable = NOT_INSPECTED.into();
        self.findings.push(RuleMatch { id: LIMIT_EXCEEDED_ID, variable, ..RuleMatch::default() });
        self.record_intervention(Intervention {
            id: LIMIT_EXCEEDED_ID,
            status: 503,
            location: None,
        });
    }

    /// Lowers the memory limit for further input. Exceeding it has the usual effect.
    pub fn limit_memory(&mut self, bytes: usize) {
        self.arena.budget.lower_limit(bytes);
    }

    /// Ends a transaction whose next phase cannot run. It fails closed if a rule may block.
    pub fn on_not_inspected(&mut self) -> Option<Intervention> {
        if self.may_block() && !self.is_blocking {
            self.is_blocking = true;
            self.logged_intervention = self.logged_intervention.take().or(self.intervention.take());
        }
        self.record_not_inspected();
        self.is_engine_off = true;
        self.enforced_intervention()
    }

    /// Applies the disruptive action of a rule that matched. Returns `true` if the phase ends.
    pub(super) fn apply_disruptive_action(&mut self, rule: &CompiledRule) -> bool {
        if self.is_engine_off || self.phase <= self.allow_through_phase {
            return false;
        }
        let (status, location) = match &rule.match_outcome {
            MatchOutcome::No => return false,
            MatchOutcome::Allow(last_phase) => {
                self.allow_through_phase = self.phase.max(*last_phase);
                return self.skips_phase(self.phase);
            }
            MatchOutcome::With(status) => (*status, None),
            MatchOutcome::Redirect(status, target) => match self.redirect_location(target) {
                Some(location) => (*status, Some(location)),
                None => (403, None),
            },
        };
        self.record_intervention(Intervention { id: rule.id, status, location });
        self.is_blocking
    }

    /// Returns `true` if `ctl:ruleEngine=Off` or `allow` has ended the inspection of a phase.
    ///
    /// Under `DetectionOnly`, the rules after `allow` still run, as in ModSecurity 3.
    pub(super) fn skips_phase(&self, phase: u8) -> bool {
        self.is_engine_off
            || phase <= self.allow_through_phase && (self.is_blocking || self.is_dry_run)
    }

    /// Returns `true` if the rules have removed a built-in check for this variable.
    pub(super) fn is_check_disabled(&self, id: u32, variable: Variable) -> bool {
        let place = VariableLocation { variable, name: CollectionKey::None, is_count: false };
        self.rules.built_in_check(id).is_some_and(
            |BuiltInCheck { index, is_active, exclusions, .. }| {
                !is_active
                    || self.is_rule_removed(*index)
                    || self.is_excluded(Some(*index), exclusions, &place)
            },
        )
    }

    /// Fails a built-in check, unless the request is exempt from it.
    pub(super) fn fail_check(&mut self, id: u32, variable: Variable) {
        if !self.skips_phase(self.phase) && !self.is_check_disabled(id, variable) {
            self.record_check_failure(id, variable.name());
        }
    }

    /// Records the finding and the intervention of a built-in check.
    pub(super) fn record_check_failure(&mut self, id: u32, variable: &str) {
        self.findings.push(RuleMatch { id, variable: variable.into(), ..RuleMatch::default() });
        if self.phase > self.allow_through_phase {
            self.record_intervention(self.intervention_for_check(id));
        }
    }

    pub(super) fn intervention_for_check(&self, id: u32) -> Intervention {
        let status = match self.rules.built_in_check(id) {
            // The client is not at fault.
            Some(_) if id == LIMIT_EXCEEDED_ID && self.has_oversized_response() => 403,
            Some(check) => check.status,
            None => 403,
        };
        Intervention { id, status, location: None }
    }

    /// Returns the intervention if it is enforced.
    pub(super) fn enforced_intervention(&self) -> Option<Intervention> {
        self.intervention.as_ref().filter(|_| self.is_blocking).cloned()
    }

    fn has_oversized_response(&self) -> bool {
        self.variables.scalar(Variable::OutboundDataError).is_some()
    }

    fn record_intervention(&mut self, intervention: Intervention) {
        // The logging phase runs after the response.
        if self.phase < 5 {
            self.intervention.get_or_insert(intervention);
        }
    }

    /// Expands the target of `redirect`. Macros hold client input, so all bytes but visible ASCII
    /// are percent-encoded.
    fn redirect_location(&self, target: &MacroString) -> Option<String> {
        let target = self.expand(target);
        let target = &target[..target.len().min(LOCATION_BYTES_MAX + 1)];
        // Browsers read a backslash as a slash.
        let location =
            percent::encode_except(target, |byte| byte.is_ascii_graphic() && byte != b'\\');
        (1..=LOCATION_BYTES_MAX).contains(&location.len()).then_some(location)
    }
}

const LOCATION_BYTES_MAX: usize = 8 << 10;
