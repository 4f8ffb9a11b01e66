//! hot path
//!
//! Applies an operator to one value.

use std::ops::Range;

use libinjectionrs::{SqliFlags, SqliState};
use regex::bytes::Regex;

use crate::{
    operator::{Operator, contains_word, has_invalid_url_encoding, parse_leading_int},
    rules::{CAPTURE_SLOT_COUNT, ChainLink, CompiledRules},
    transaction::{Transaction, transform_cache::ValueId, variable_store::TxValue},
};

impl Transaction {
    /// Returns the operator's result, before negation.
    pub(super) fn evaluate_operator(
        &mut self,
        rules: &CompiledRules,
        link: &ChainLink,
        text: ValueId,
    ) -> bool {
        if let Some(bit) = link.prefilter_bit
            && !self.arena.may_match(text, bit, &rules.scanner)
        {
            return false;
        }
        let present = self.arena.present_bytes(text);
        if !link.required_bytes.iter().all(|bytes| bytes.intersects(present)) {
            return false;
        }
        let value = self.arena.get(text);
        let factor = if matches!(link.operator, Operator::Sql) { SQLI_COST_FACTOR } else { 1 };
        let cost = (value.len() as u64).saturating_mul(factor) + VALUE_COST_BYTES;
        self.work_bytes_left = self.work_bytes_left.saturating_sub(cost);
        match &link.operator {
            Operator::Pattern(pattern) | Operator::GlobalPattern(pattern) => {
                pattern.is_match(value)
            }
            // Without work left, the rule does not match, and the transaction fails closed.
            Operator::LookaroundPattern(pattern) => {
                charge_steps(&mut self.work_bytes_left, |steps| pattern.is_match(value, steps))
                    .unwrap_or(link.is_negated)
            }
            Operator::Phrases(_) | Operator::OtherBytes | Operator::Always => true,
            Operator::Never => false,
            Operator::Compare(comparison, argument) => {
                comparison.evaluate(parse_leading_int(value), self.expand_to_int(argument))
            }
            Operator::Contains(argument) => contains(value, &self.expand(argument)),
            Operator::ContainsWord(argument) => contains_word(value, &self.expand(argument)),
            Operator::Equals(argument) => *value == *self.expand(argument),
            Operator::BeginsWith(argument) => value.starts_with(&self.expand(argument)),
            Operator::EndsWith(argument) => value.ends_with(&self.expand(argument)),
            Operator::Within(argument) => contains(&self.expand(argument), value),
            Operator::BrokenUrlEncoding => has_invalid_url_encoding(value),
            Operator::BrokenUtf8 => std::str::from_utf8(value).is_err(),
            Operator::Addresses(addresses) => addresses.contains(value),
            Operator::Verify(verifier) => verifier.find(value, &mut self.work_bytes_left).is_some(),
            // `detect_sqli` would parse twice, to also return the fingerprint.
            Operator::Sql => SqliState::new(value, SqliFlags::FLAG_NONE).detect(),
            Operator::Scripts => libinjectionrs::detect_xss(value).is_injection(),
        }
    }

    /// Stores what an operator has matched in `TX:0` to `TX:9`. As in ModSecurity 3, the variables
    /// for which it has no value keep theirs.
    pub(super) fn capture(&mut self, rules: &CompiledRules, link: &ChainLink, text: ValueId) {
        if link.is_negated {
            return;
        }
        let value = self.arena.get(text);
        let found = match &link.operator {
            Operator::Pattern(pattern) => return self.capture_groups(pattern, 1, text),
            Operator::GlobalPattern(pattern) => {
                return self.capture_groups(pattern, CAPTURE_SLOT_COUNT, text);
            }
            Operator::LookaroundPattern(pattern) => {
                let groups =
                    charge_steps(&mut self.work_bytes_left, |steps| pattern.groups(value, steps));
                return self.store_groups(groups.unwrap_or_default(), text);
            }
            Operator::Phrases(spellings) => {
                let found =
                    link.prefilter_bit.and_then(|bit| rules.scanner.first_match(bit, value));
                let Some(found) = found else { return };
                let written = spellings.iter().find(|it| it.eq_ignore_ascii_case(found));
                let phrase = written.cloned().unwrap_or_else(|| found.to_ascii_lowercase());
                self.arena.add(&phrase)
            }
            Operator::Verify(verifier) => {
                let Some(range) = verifier.find(value, &mut self.work_bytes_left) else { return };
                self.arena.add_slice(text, range)
            }
            Operator::Sql => {
                let mut state = SqliState::new(value, SqliFlags::FLAG_NONE);
                state.detect();
                let fingerprint = state.fingerprint_string();
                self.arena.add(fingerprint.as_bytes())
            }
            Operator::Scripts => text,
            _ => return,
        };
        self.tx_values[0] = TxValue::Text(found);
    }

    /// Stores the groups of up to `matches_max` matches, numbered consecutively.
    fn capture_groups(&mut self, pattern: &Regex, matches_max: usize, text: ValueId) {
        let mut groups: [Option<Range<usize>>; CAPTURE_SLOT_COUNT] = Default::default();
        let mut count = 0;
        for captures in pattern.captures_iter(self.arena.get(text)).take(matches_max) {
            for (slot, group) in groups.iter_mut().skip(count).zip(captures.iter()) {
                if let Some(group) = group {
                    *slot = Some(group.range());
                    count += 1;
                }
            }
        }
        self.store_groups(groups, text);
    }

    fn store_groups(
        &mut self,
        groups: impl IntoIterator<Item = Option<Range<usize>>>,
        text: ValueId,
    ) {
        for (number, range) in groups.into_iter().take(CAPTURE_SLOT_COUNT).enumerate() {
            if let Some(range) = range {
                self.tx_values[number] = TxValue::Text(self.arena.add_slice(text, range));
            }
        }
    }
}

/// Runs a search that counts its steps, and deducts them from the work that is left.
fn charge_steps<T>(work_left: &mut u64, search: impl FnOnce(&mut u64) -> T) -> T {
    let mut steps_left = *work_left / STEP_COST_BYTES;
    let result = search(&mut steps_left);
    *work_left = steps_left * STEP_COST_BYTES;
    result
}

/// A step of an NFA is slower than a byte of a DFA.
const STEP_COST_BYTES: u64 = 4;
/// The fixed cost of inspecting a value, in bytes.
const VALUE_COST_BYTES: u64 = 16;
/// SQL injection detection is slower than a regex.
const SQLI_COST_FACTOR: u64 = 4;

pub(super) fn contains(text: &[u8], needle: &[u8]) -> bool {
    needle.is_empty() || memchr::memmem::find(text, needle).is_some()
}
