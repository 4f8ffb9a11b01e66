use std::sync::Arc;

use super::parse_leading_int;
use crate::{
    CompiledRules, LIMIT_EXCEEDED_ID, RuleFileLoader, RuleSetOptions, RuleSource, Transaction,
    TransactionLimits,
};

struct NoFiles;

impl RuleFileLoader for NoFiles {
    fn load_includes(&self, _pattern: &str, _from: &str) -> Result<Vec<RuleSource>, String> {
        Ok(Vec::new())
    }

    fn load_list(&self, name: &str, _from: &str) -> Result<String, String> {
        Err(format!("no file {name}"))
    }
}

/// Returns the IDs of the rules that match a request with `value` in the header `V`.
fn matched(rules: &str, value: &str) -> Vec<u32> {
    let sources = [RuleSource { name: "a.conf".into(), text: rules.into() }];
    let rules = CompiledRules::load(&sources, &NoFiles, &RuleSetOptions::default());
    let limits = TransactionLimits { work_bytes: 1 << 20, ..TransactionLimits::default() };
    let rules = Arc::new(rules.expect("valid rules"));
    let mut transaction = Transaction::new(rules, limits, true, [127, 0, 0, 1].into(), "1");
    transaction.add_request_header("V", value.as_bytes());
    transaction.on_request_head();
    transaction.finish().findings.iter().map(|it| it.id).collect()
}

#[track_caller]
fn check(operator: &str, matching: &[&str], others: &[&str]) {
    let rule = format!("SecRule REQUEST_HEADERS:V \"{operator}\" id:1,phase:1");
    matching.iter().for_each(|value| assert_eq!(matched(&rule, value), [1], "{value}"));
    others.iter().for_each(|value| assert_eq!(matched(&rule, value), [0; 0], "{value}"));
}

/// `expected` has `TX:0` to `TX:3`, each of which was `_` before.
#[track_caller]
fn check_captures(operator: &str, value: &str, expected: &str) {
    let rules = format!(
        "SecRule REQUEST_HEADERS:V . id:1,phase:1,nolog,setvar:tx.0=_,setvar:tx.1=_,setvar:tx.2=_,setvar:tx.3=_
        SecRule REQUEST_HEADERS:V \"{operator}\" \"id:2,phase:1,capture,setvar:'tx.all=%{{tx.0}} %{{tx.1}} %{{tx.2}} %{{tx.3}}'\"
        SecRule TX:all \"@streq {expected}\" id:3,phase:1"
    );
    assert_eq!(matched(&rules, value), [2, 3]);
}

#[test]
fn contains_word_treats_non_letters_as_boundaries() {
    check("@containsWord or", &["or", "a or b", "1or_", "for or"], &["for", "ore", "OR", ""]);
    check("@containsWord a-a", &["ba-a-a"], &["ba-a-ab"]);
}

#[test]
fn phrases_decode_hex_notation() {
    check(r"@pm a|42|c |3c21|x \;y", &["ABC", "<!x", ";y"], &["a|42|c", "ac", "y"]);
    check(r"@pm a|b c||d |zz| e\f", &["a|b", "c||d", "|zz|", r"e\f"], &["a", "cd", "ef"]);
}

#[test]
fn verify_cc_and_verify_ssn_reject_invalid_numbers() {
    let cards = ["4111111111111111", "n=94111111111111111."];
    check(r"@verifyCC \d{16}", &cards, &["4111111111111112", "x"]);
    let invalid = ["666-05-1120", "123-45-6789", "111-11-1111", "078-00-1120", "740-05-1120"];
    check(r"@verifySSN \d{3}-?\d{2}-?\d{4}", &["078-05-1120", "x078051120"], &invalid);
}

#[test]
fn verify_cc_on_long_digit_run_exceeds_work_limit() {
    let rule = r#"SecRule REQUEST_HEADERS:V "@verifyCC [0-9]+" id:1,phase:1"#;
    assert_eq!(matched(rule, &("0".repeat(10_000) + "1")), [LIMIT_EXCEEDED_ID]);
}

#[test]
fn operators_capture_what_modsecurity_captures() {
    check_captures("@rx (a)(x)?(b)", "cab", "ab a _ b");
    check_captures("@rxGlobal a(.)", "abac", "ab b ac c");
    check_captures("@pm x Select", "SELECT", "Select _ _ _");
    check_captures("@pm select", "SELECT", "select _ _ _");
    check_captures("@detectSQLi", "1' or '1'='1", "s&sos _ _ _");
    check_captures(r"@verifyCC \d{16}", "n4111111111111111", "4111111111111111 _ _ _");
    check_captures("@contains a", "a", "_ _ _ _");
}

#[test]
fn integers_parse_like_atoi() {
    assert_eq!(
        [
            parse_leading_int(b"12x"),
            parse_leading_int(b"-3"),
            parse_leading_int(b"x"),
            parse_leading_int(b"99999999999999999999")
        ],
        [12, -3, 0, i64::MAX]
    );
}
