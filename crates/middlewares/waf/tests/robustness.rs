//! Robustness tests: the engine must survive bodies, headers and rules built from fragments that
//! break parsers.

use std::sync::Arc;

use waf::{
    CompiledRules, RuleFileLoader, RuleSetOptions, RuleSource, Transaction, TransactionLimits,
};

struct NoFiles;

impl RuleFileLoader for NoFiles {
    fn load_includes(&self, pattern: &str, _from: &str) -> Result<Vec<RuleSource>, String> {
        Err(format!("there is no {pattern}"))
    }

    fn load_list(&self, _name: &str, _from: &str) -> Result<String, String> {
        Ok("select\n# remark\n<script\n".to_owned())
    }
}

/// Numbers that are the same in every run.
struct Rng(u64);

impl Rng {
    fn below(&mut self, end: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }

    fn text(&mut self, pieces: &[&str], count: usize) -> Vec<u8> {
        let mut text = Vec::new();
        for _ in 0..self.below(count) {
            match self.below(9) {
                0 => text.push(self.below(256) as u8),
                _ => text.extend_from_slice(pieces[self.below(pieces.len())].as_bytes()),
            }
        }
        text
    }
}

const STEPS: [&str; 27] = [
    "urlDecodeUni",
    "urlDecode",
    "lowercase",
    "uppercase",
    "jsDecode",
    "htmlEntityDecode",
    "cssDecode",
    "escapeSeqDecode",
    "base64Decode",
    "hexDecode",
    "utf8toUnicode",
    "hexEncode",
    "length",
    "sha1",
    "removeNulls",
    "replaceNulls",
    "removeWhitespace",
    "compressWhitespace",
    "trim",
    "trimLeft",
    "trimRight",
    "cmdLine",
    "replaceComments",
    "removeComments",
    "removeCommentsChar",
    "normalizePath",
    "normalizePathWin",
];

fn load_rules(text: &str) -> Result<CompiledRules, Vec<waf::RuleDiagnostic>> {
    CompiledRules::load(
        &[RuleSource { name: "a".into(), text: text.into() }],
        &NoFiles,
        &RuleSetOptions::default(),
    )
}

fn replay_exchange(
    rules: &Arc<CompiledRules>,
    kind: &str,
    target: &[u8],
    body: &[u8],
) -> waf::TransactionReport {
    let mut transaction = Transaction::new(
        Arc::clone(rules),
        TransactionLimits::default(),
        false,
        [192, 0, 2, 1].into(),
        "1",
    );
    transaction.set_request_line("POST", target, "HTTP/1.1");
    transaction.add_request_header("Content-Type", kind.as_bytes());
    transaction.add_request_header("Cookie", target);
    transaction.on_request_head();
    transaction.on_request_body(body);
    transaction.on_response_head(200);
    transaction.on_response_body(body);
    transaction.finish()
}

#[test]
fn arbitrary_bodies_do_not_panic() {
    let mut text = String::new();
    for (step, id) in STEPS.iter().zip(1..) {
        text += &format!(
            "SecRule ARGS|ARGS_NAMES|XML:/*|FILES \"@rx (?i)select.+\\(\" \"id:{id},t:{step},t:lowercase,multiMatch,capture\"\n"
        );
    }
    text += "SecRule ARGS|REQUEST_COOKIES \"@detectSQLi\" id:100\nSecRule ARGS|REQUEST_COOKIES \"@detectXSS\" id:101\n";
    text += "SecRule RESPONSE_BODY \"@pmFromFile x\" \"id:102,phase:4,capture\"\n";
    let rules = Arc::new(load_rules(&text).expect("good rules"));
    let pieces = [
        "--x",
        "\r\n",
        "--x--",
        "Content-Disposition: form-data; name=\"a\"",
        "; filename=\"b\"",
        "{",
        "}",
        "[",
        "]",
        "\"",
        ":",
        ",",
        "1",
        "null",
        "\\u12",
        "\\ud800",
        "\\",
        "<a b='1'>",
        "</a>",
        "<!--",
        "-->",
        "<![CDATA[",
        "]]>",
        "&lt;",
        "&#x41;",
        "<!DOCTYPE",
        ">",
        "=",
        "&",
        "%41",
        "%u00",
        "%",
        "+",
        "/*",
        "*/",
        "--",
        "#",
        "select",
        " union ",
        "'",
        "(",
        "../",
        "a",
        "é",
        "\0",
        "<script",
        " onload=",
        "`",
        "/",
    ];
    let kinds = [
        "application/x-www-form-urlencoded",
        "multipart/form-data; boundary=x",
        "multipart/form-data; boundary=\"x",
        "application/json",
        "text/xml",
        "text/plain",
    ];
    let mut numbers = Rng(49);
    for _ in 0..6000 {
        let kind = kinds[numbers.below(kinds.len())];
        let (target, body) = (numbers.text(&pieces, 12), numbers.text(&pieces, 60));
        replay_exchange(&rules, kind, &target, &body);
    }
}

#[test]
fn arbitrary_rules_do_not_panic() {
    let pieces = [
        "SecRule ",
        "SecAction ",
        "SecMarker END",
        "ARGS",
        "|",
        "!",
        "&",
        "TX:a",
        ":/x/",
        "REQUEST_HEADERS:Host",
        " \"",
        "\"",
        "@rx ",
        "@eq 1",
        "@pm a b",
        "@within %{tx.a}",
        "id:1",
        "id:2",
        ",",
        "phase:1",
        "chain",
        "setvar:tx.a=+1",
        "setvar:'tx.a%{tx.b}=%{'",
        "skipAfter:END",
        "t:lowercase",
        "ctl:ruleRemoveById=1-3",
        "ctl:ruleRemoveTargetById=1;ARGS:a",
        "\n",
        "\\\n",
        "#",
        "'",
        "(",
        "[a-z]+",
        "SecRuleUpdateTargetById 1 \"!ARGS:a\"\n",
        "SecDefaultAction \"phase:2,deny\"\n",
    ];
    let mut numbers = Rng(7);
    let mut good = 0;
    for _ in 0..6000 {
        let text = String::from_utf8_lossy(&numbers.text(&pieces, 24)).into_owned();
        if let Ok(rules) = load_rules(&text) {
            good += 1;
            replay_exchange(
                &Arc::new(rules),
                "application/x-www-form-urlencoded",
                b"/?a=1",
                b"a=1&b=x",
            );
        }
    }
    assert!(good > 100, "only {good} could be read");
}

/// What a rule may leave out because of its literals must not match.
#[test]
fn literal_prefilter_has_no_false_negatives() {
    let patterns = [
        r"(?i)union.{1,9}select|sleep\(",
        r"a(?:bc|b?d)+e",
        r"[<>]\s*x|--",
        r"^(?:ab|cd)[^x]*ef$",
        r"\bor\b.*=",
        r"(?:a|bc)(?:d|ef){2}",
        r"\x{e2}[\x80-\x8f]",
        r"[a-c]{2}x?y",
        r"(?i)é|[^a-z]+q",
    ];
    let pieces = [
        "a", "b", "c", "d", "e", "f", "x", "y", "q", "UNION", "select", " ", "or", "=", "sleep(",
        "<", "--", "é", "\u{2003}",
    ];
    let mut numbers = Rng(3);
    for pattern in patterns {
        let text = format!(
            "SecRule REQUEST_BODY \"@rx {pattern}\" id:1\nSecRule REQUEST_BODY \"!@rx {pattern}\" id:2"
        );
        let rules = Arc::new(load_rules(&text).expect("good rules"));
        let bytes = pattern.replace("\\x{e2}", "\\xe2");
        let regex = regex::bytes::RegexBuilder::new(&bytes)
            .unicode(false)
            .dot_matches_new_line(true)
            .build();
        let regex = regex.expect("a pattern");
        for _ in 0..2000 {
            let body = numbers.text(&pieces, 10);
            let found =
                replay_exchange(&rules, "application/x-www-form-urlencoded", b"/", &body).findings;
            let expected = if regex.is_match(&body) { 1 } else { 2 };
            assert_eq!(found[0].id, expected, "{pattern} {}", body.escape_ascii());
        }
    }
}

#[test]
fn request_over_memory_or_work_limit_is_rejected() {
    let text = "SecRule ARGS \"@rx (a|b)*c\" \"id:1,t:urlDecodeUni,t:removeWhitespace\"";
    let rules = Arc::new(load_rules(text).expect("good rules"));
    let limits = TransactionLimits { memory_bytes: 1 << 20, work_bytes: 1 << 20 };
    let check = |body: Vec<u8>, expected| {
        let mut transaction =
            Transaction::new(Arc::clone(&rules), limits, true, [192, 0, 2, 1].into(), "1");
        transaction.set_request_line("POST", b"/", "HTTP/1.1");
        transaction.add_request_header("Content-Type", b"application/x-www-form-urlencoded");
        transaction.on_request_head();
        let refusal = transaction.on_request_body(&body);
        assert_eq!(refusal.map(|refusal| refusal.status), expected);
    };
    check(b"a=b+&".repeat(1 << 19), Some(400));
    check(b"ab+".repeat(1 << 19), Some(413));
    check(b"ab+".repeat(1 << 10), None);
}
