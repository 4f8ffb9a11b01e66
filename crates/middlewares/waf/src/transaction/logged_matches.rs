//! Records the variables in which a rule matched, and what it matched there.

use std::ops::Range;

use memchr::memmem;

use crate::{
    operator::Operator,
    rules::{ChainLink, CompiledRule, CompiledRules},
    transaction::{
        RuleMatch, Transaction, transform_cache::ValueId, variable_store::VariableLocation,
    },
    variable::Variable,
};

type MatchedValue = (VariableLocation, ValueId);

impl Transaction {
    /// Adds findings for a rule. `values` are those that its first link matched.
    pub(super) fn log_matches(
        &mut self,
        rules: &CompiledRules,
        rule: &CompiledRule,
        mut values: Vec<MatchedValue>,
    ) {
        if values.len() > 1 && rule.links.len() > 1 {
            self.retain_chain_matches(&mut values);
        }
        values.dedup_by_key(|(location, _)| *location);
        let link = &rule.links[0];
        for (location, value) in self.select_values_to_log(values) {
            let mut found = RuleMatch { id: rule.id, ..RuleMatch::default() };
            // `SecAction` has no target.
            if !matches!(link.operator, Operator::Always) {
                let value = self.arena.get(value);
                let Range { start, end } = matched_range(rules, link, value);
                let end = end.min(start + FRAGMENT_BYTES_MAX);
                let from = start.saturating_sub(CONTEXT_BYTES);
                found.excerpt = value[from..value.len().min(end + CONTEXT_BYTES)].to_vec();
                found.fragment = start - from..end - from;
                found.variable = self.finding_target(&location);
                // A rule has few findings, so this one is kept even if it exceeds the budget.
                let _ = self.arena.budget.charge(found.excerpt.len() + size_of::<RuleMatch>());
            }
            self.findings.push(found);
        }
    }

    /// In some chains, the first link only copies every value to `TX` under its own name, and the
    /// last link matches the malicious ones there. Keeps only those values.
    fn retain_chain_matches(&self, values: &mut Vec<MatchedValue>) {
        let is_meant = |(location, _): &MatchedValue| {
            let name = self.key_name(location);
            self.matched_vars.iter().take(MATCHES_PER_RULE_MAX).any(|(last, _)| {
                let kept = self.key_name(last);
                let end = kept.len().checked_sub(name.len()).map(|start| &kept[start..]);
                last.variable == Variable::Tx
                    && !name.is_empty()
                    && end.is_some_and(|end| end.eq_ignore_ascii_case(name))
            })
        };
        if values.iter().any(is_meant) {
            values.retain(is_meant);
        }
    }

    /// Selects the values to log. The members of one array must not crowd out other names, each of
    /// which needs its own exclusion.
    fn select_values_to_log(&self, values: Vec<MatchedValue>) -> Vec<MatchedValue> {
        let letters = |location: &VariableLocation| {
            self.key_name(location)
                .iter()
                .take(COMPARED_NAME_BYTES)
                .filter(|it| !it.is_ascii_digit())
        };
        let mut kept: Vec<MatchedValue> = Vec::new();
        for (location, value) in values {
            let is_similar = |(other, _): &&MatchedValue| {
                other.variable == location.variable && letters(other).eq(letters(&location))
            };
            if kept.len() == MATCHES_PER_RULE_MAX {
                break;
            }
            if kept.iter().filter(is_similar).count() < SIMILAR_NAMES_MAX {
                kept.push((location, value));
            }
        }
        kept
    }
}

/// Returns the part of a value that an operator matched, or all of it if that is not known.
fn matched_range(rules: &CompiledRules, link: &ChainLink, value: &[u8]) -> Range<usize> {
    let range = match &link.operator {
        // The second search is not counted as work, so it must be short.
        _ if value.len() > SEARCHED_BYTES_MAX => Some(0..0),
        _ if link.is_negated => None,
        Operator::Pattern(pattern) => pattern.find(value).map(|it| it.range()),
        Operator::LookaroundPattern(pattern) => {
            let groups = pattern.groups(value, &mut (SEARCHED_BYTES_MAX as u64));
            groups.unwrap_or_default().into_iter().next().unwrap_or(Some(0..0))
        }
        // Card and social security numbers must not be kept.
        Operator::Verify(_) => Some(0..0),
        Operator::Phrases(_) => {
            let phrase = link.prefilter_bit.and_then(|bit| rules.scanner.first_match(bit, value));
            phrase.and_then(|it| memmem::find(value, it).map(|start| start..start + it.len()))
        }
        _ => None,
    };
    range.unwrap_or(0..value.len())
}

/// Maximum number of logged matches per rule.
const MATCHES_PER_RULE_MAX: usize = 12;
/// Of those, the most whose names differ only in digits.
const SIMILAR_NAMES_MAX: usize = 4;
/// The length to which names are compared.
const COMPARED_NAME_BYTES: usize = 128;
const FRAGMENT_BYTES_MAX: usize = 80;
const CONTEXT_BYTES: usize = 48;
const SEARCHED_BYTES_MAX: usize = 64 << 10;
