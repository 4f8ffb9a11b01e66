//! Fuzzes the router rule parser. It must not panic, and a parsed rule must keep its source text.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rule_language::{Rule, RuleSyntax};

fuzz_target!(|text: &str| {
    for syntax in [RuleSyntax::V2, RuleSyntax::V3] {
        if let Ok(rule) = Rule::parse(text, syntax) {
            assert_eq!(rule.text(), text);
        }
    }
});
