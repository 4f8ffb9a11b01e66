//! Tests that peak allocation is proportional to the request size, whatever the rules derive from
//! it.

use std::sync::Arc;

use waf::{
    CompiledRules, LIMIT_EXCEEDED_ID, RuleFileLoader, RuleSetOptions, RuleSource, Transaction,
    TransactionLimits, TransactionReport,
};

struct NoFiles;

impl RuleFileLoader for NoFiles {
    fn load_includes(&self, pattern: &str, _from: &str) -> Result<Vec<RuleSource>, String> {
        Err(format!("there is no {pattern}"))
    }

    fn load_list(&self, name: &str, _from: &str) -> Result<String, String> {
        Err(format!("there is no {name}"))
    }
}

const VALUES: &str = "ARGS|ARGS_NAMES|REQUEST_COOKIES|FILES|MULTIPART_PART_HEADERS|XML:/*|XML://@*";
const FORM: &str = "application/x-www-form-urlencoded";
const MULTIPART: &str = "multipart/form-data; boundary=x";
const JSON: &str = "application/json";

/// Builds `count` rules. In `template`, `VALUES` stands for all collections and `ID` for the number of the rule.
fn load_rules(template: &str, count: usize) -> Arc<CompiledRules> {
    let rule = |id: usize| template.replace("VALUES", VALUES).replace("ID", &id.to_string()) + "\n";
    let source = RuleSource { name: "test.conf".into(), text: (1..=count).map(rule).collect() };
    Arc::new(
        CompiledRules::load(&[source], &NoFiles, &RuleSetOptions::default()).expect("valid rules"),
    )
}

/// Returns the report and the peak allocation.
fn measure(
    rules: &Arc<CompiledRules>,
    limits: TransactionLimits,
    kind: &str,
    cookies: &str,
    body: &str,
) -> (TransactionReport, usize) {
    let mut report = TransactionReport::default();
    let measured = allocation_counter::measure(|| {
        let client = [192, 0, 2, 1].into();
        let mut transaction = Transaction::new(rules.clone(), limits, false, client, "1");
        transaction.set_request_line("POST", b"/", "HTTP/1.1");
        transaction.add_request_header("Content-Type", kind.as_bytes());
        transaction.add_request_header("Cookie", cookies.as_bytes());
        transaction.on_request_head();
        transaction.on_request_body(body.as_bytes());
        report = transaction.finish();
    });
    (report, measured.bytes_max as usize)
}

/// Asserts the budget of docs/reference/limits.md. A buffer that grows exists twice for a moment.
#[track_caller]
fn check(
    rules: &Arc<CompiledRules>,
    kind: &str,
    cookies: &str,
    body: &str,
) -> (TransactionReport, usize) {
    let (report, peak) = measure(rules, TransactionLimits::default(), kind, cookies, body);
    let input = cookies.len() + body.len();
    assert!(peak <= 2 * ((16 << 20) + 64 * input), "{peak} bytes for {input}: {body:.100}");
    (report, peak)
}

fn refusal(report: &TransactionReport) -> Option<u32> {
    report.intervention.as_ref().map(|refusal| refusal.id)
}

#[test]
fn body_and_cookie_parser_memory_is_linear_in_input_size() {
    let rules = load_rules("SecRule VALUES \"@contains attack\" \"id:ID,t:normalizePath\"", 1);
    let field = |name: usize, lines: usize| {
        let (name, lines) = ("n".repeat(name), "A: b\r\n".repeat(lines));
        format!("--x\r\nContent-Disposition: form-data; name={name}\r\n{lines}\r\n1\r\n")
    };
    let paths = format!("{{\"{}\": [{}1]}}", "k".repeat(4000), "1,".repeat(1990));
    for (kind, cookies, body, expected) in [
        (MULTIPART, String::new(), field(30_000, 2100) + "--x--", Some(200_002)),
        (MULTIPART, String::new(), field(4000, 15).repeat(200) + "--x--", None),
        (JSON, String::new(), paths.clone(), Some(LIMIT_EXCEEDED_ID)),
        ("text/plain", String::new(), paths, Some(LIMIT_EXCEEDED_ID)),
        (FORM, "a;".repeat(400_000), String::new(), Some(200_002)),
        (FORM, String::new(), format!("a={}", "a/".repeat(400_000)), None),
    ] {
        let (report, peak) = check(&rules, kind, &cookies, &body);
        assert_eq!(refusal(&report), expected, "{body:.100}");
        assert!(peak < (1 << 20) + 12 * (cookies.len() + body.len()), "{peak}: {body:.100}");
    }
}

#[test]
fn memory_amplifying_rules_deny_request_with_limit_exceeded() {
    let body = format!("big={}&{}", "a".repeat(20_000), "a=1&".repeat(1990));
    for (template, count) in [
        (&*format!("SecRule ARGS \"@rx x\" \"id:ID{}\"", ",t:hexEncode".repeat(20)), 1),
        ("SecRule ARGS \"@rx .\" \"id:ID,setvar:'tx.a=%{tx.a}%{tx.a}x'\"", 1),
        ("SecRule ARGS \"@rx .\" \"id:ID,setvar:'tx.a=%{ARGS.big}'\"", 1),
        ("SecRule ARGS \"@rx .\" \"id:ID,setvar:tx.n=+1,setvar:'tx.%{tx.n}%{ARGS.big}=1'\"", 1),
        ("SecRule ARGS \"@contains %{ARGS.big}\" id:ID", 2),
        ("SecRule ARGS|MATCHED_VARS|MATCHED_VARS \"@rx .\" id:ID", 30),
        ("SecRule ARGS|MATCHED_VARS_NAMES \"@rx .\" id:ID", 30),
        ("SecRule ARGS \"@rx ((((((((.*))))))))\" \"id:ID,capture\"", 30),
    ] {
        let (report, _) = check(&load_rules(template, count), FORM, "", &body);
        assert_eq!(refusal(&report), Some(LIMIT_EXCEEDED_ID), "{template}");
    }
}

#[test]
fn many_matches_on_huge_argument_name_use_under_2_mib() {
    let rules = load_rules("SecRule ARGS \"@streq attack\" id:ID", 300);
    let (report, peak) = check(&rules, FORM, "", &format!("{}=attack", "%ff".repeat(50_000)));
    assert_eq!((report.findings.len(), refusal(&report)), (300, None));
    assert!(peak < 2 << 20, "{peak}");
}

/// An exhausted transaction sees empty values, which must not satisfy a negated condition.
#[test]
fn memory_exhaustion_does_not_disable_blocking() {
    let steps = ",t:hexEncode".repeat(30);
    let rule =
        format!("SecRule ARGS \"!@rx .\" \"id:1,phase:1,ctl:ruleEngine=DetectionOnly{steps}\"");
    let client = [192, 0, 2, 1].into();
    let mut transaction =
        Transaction::new(load_rules(&rule, 1), TransactionLimits::default(), true, client, "1");
    transaction.set_request_line("GET", b"/?a=1", "HTTP/1.1");
    assert_eq!(transaction.on_request_head().map(|refusal| refusal.status), Some(413));
}

#[test]
fn inspecting_random_request_bodies_stays_within_the_memory_budget() {
    let template = "SecRule VALUES \"@rx ^(.)(.*)\" \"id:ID,capture,multiMatch,t:utf8toUnicode,\
                    t:hexEncode,t:uppercase,setvar:'tx.ID%{MATCHED_VAR_NAME}=%{tx.0}%{tx.2}'\"";
    let rules = load_rules(template, 4);
    let head = "--x\r\nContent-Disposition: form-data; name=\"";
    // A start, a piece that makes a name longer, a middle, a piece that adds a value, and an end.
    let shapes = [
        (FORM, ["", "é", "=1", "&a=é", ""]),
        (JSON, ["{\"", "é", "\":[", "1,", "1]}"]),
        (JSON, ["", "{\"é\":", "[", "[],", "1]"]),
        (FORM, ["", "[", "[", "\"é\",", "1]"]),
        ("text/xml", ["<a>", "<b>é", "<c ", "d='é' ", "/>"]),
        (MULTIPART, [head, "é", "\"\r\n", "A: é\r\n", "\r\n1\r\n--x--"]),
    ];
    let mut random = fastrand::Rng::with_seed(1);
    for (kind, [start, name, middle, value, end]) in shapes.into_iter().cycle().take(72) {
        let [names, values, cookies] = [0; 3].map(|_| 1 << random.usize(..13)).map(|it| it - 1);
        let body = [start, &name.repeat(names), middle, &value.repeat(values), end].concat();
        let cookies = "é=é;".repeat(cookies);
        // With a small base, memory that is not charged for stands out.
        let memory_bytes = (256 << 10) + 64 * (cookies.len() + body.len());
        let limits = TransactionLimits { memory_bytes, ..TransactionLimits::default() };
        // The first run fills the regex caches, which belong to no request.
        measure(&rules, limits, kind, &cookies, &body);
        let (_, peak) = measure(&rules, limits, kind, &cookies, &body);
        // Every transaction starts with some buffers.
        assert!(
            peak <= 2 * (memory_bytes + (64 << 10)),
            "{peak} bytes of {memory_bytes}: {body:.100}"
        );
    }
}

#[test]
fn releasing_request_body_frees_memory_but_keeps_query_cookies_and_tx() {
    let text = "SecRule ARGS:small \"@rx (.+)\" \"id:1,phase:2,capture,setvar:tx.%{tx.1}=%{tx.1}\"\n\
                SecRule VALUES \"@contains x\" id:2,phase:2,t:urlDecodeUni,t:lowercase\n\
                SecRule TX:/^kept$/|REQUEST_COOKIES:c|ARGS_GET \"@streq kept\" id:3,phase:3,log";
    let (client, body) =
        ([192, 0, 2, 1].into(), format!("small=kept&a={}", "A%2541".repeat(200_000)));
    let mut transaction =
        Transaction::new(load_rules(text, 1), TransactionLimits::default(), true, client, "1");
    transaction.set_request_line("POST", b"//a?q=kept", "HTTP/1.1");
    transaction.add_request_header("Content-Type", FORM.as_bytes());
    transaction.add_request_header("Cookie", b"c=kept");
    transaction.on_request_head();
    let held = allocation_counter::measure(|| {
        transaction.on_request_body(body.as_bytes());
        transaction.release_request_body();
    });
    assert!(held.bytes_current < 4096 && held.bytes_max > 1 << 20, "{held:?}");
    assert!(!transaction.reads_request_body_later());
    transaction.on_response_head(200);
    let findings = transaction.finish().findings;
    let late: Vec<&str> = findings.iter().filter(|it| it.id == 3).map(|it| &*it.variable).collect();
    assert_eq!(late, ["TX:KEPT", "REQUEST_COOKIES:c", "ARGS_GET:q"]);
}
