use std::net::IpAddr;

use super::*;
use crate::table::FINDINGS_MAX;

fn request(path: &str) -> DeniedRequest {
    DeniedRequest {
        client: [192, 0, 2, 1].into(),
        router: None,
        method: b"PUT".into(),
        path: path.into(),
        content_type: b"Text/Plain; charset=utf-8".into(),
        content_length: Some(15 << 20),
    }
}

fn finding(request: &DeniedRequest, rule_id: u32, variable: &str, now: u64) -> Finding {
    request.findings("id", &[RuleHit { rule_id, variable, ..RuleHit::default() }], now).remove(0)
}

#[track_caller]
fn check_remedy(rule: u32, place: &str, path: &str, expected: Option<&str>) {
    let remedy = finding(&request(path), rule, place, 0).suggest_fix();
    assert_eq!(remedy.ok().map(|it| it.to_yaml()).as_deref(), expected);
}

/// `value` has the fragment between square brackets.
#[track_caller]
fn check_fragment(path: &str, variable: &str, value: &str, expected: Option<&str>) {
    let fragment = value.split(['[', ']']).nth(1).expect("a fragment").as_bytes();
    let context = value.replace(['[', ']'], "");
    let hit = RuleHit { variable, fragment, context: context.as_bytes(), ..RuleHit::default() };
    assert_eq!(request(path).findings("id", &[hit], 0)[0].sample.fragment.as_deref(), expected);
}

#[test]
fn suggested_exclusion_contains_rule_id_variable_and_path() {
    check_remedy(1, "ARGS:q", "/a", Some(r#"{id: 1, in: "ARGS:q", path: "/a"}"#));
    check_remedy(1, "ARGS:q", "/", Some(r#"{id: 1, in: "ARGS:q", pathPattern: "/"}"#));
    check_remedy(1, "ARGS:q", "/a/7", Some(r#"{id: 1, in: "ARGS:q", pathPattern: "/a/{id}"}"#));
    check_remedy(1, "TX:PART_0", "/a", Some(r#"{id: 1, path: "/a"}"#));
    check_remedy(1, "REQUEST_COOKIES:c", "/a", Some(r#"{id: 1, in: "REQUEST_COOKIES:c"}"#));
    check_remedy(1, "ARGS:q", "/a/%252e", None);
    check_remedy(200_002, "REQBODY_ERROR", "/a", None);
}

#[test]
fn suggested_exclusion_is_scoped_to_method_or_content_type() {
    let method = r#"{id: 1, in: "REQUEST_METHOD", method: "PUT", path: "/a"}"#;
    check_remedy(1, "REQUEST_METHOD", "/a", Some(method));
    let kind =
        r#"{id: 1, in: "REQUEST_HEADERS:Content-Type", contentType: "text/plain", path: "/a"}"#;
    check_remedy(1, "REQUEST_HEADERS:Content-Type", "/a", Some(kind));
}

#[test]
fn suggested_fix_for_oversized_body_is_pass_action_or_higher_limit_for_multipart() {
    let passes = r#"{path: "/lfs/{id}", maxBytes: 131072, action: "pass"}"#;
    check_remedy(200_005, "REQUEST_BODY", "/lfs/7", Some(passes));
    check_remedy(200_005, "REQUEST_BODY", "/7", None);
    check_remedy(200_005, "REQUEST_BODY", "/a;b", None);
    let form = DeniedRequest { content_type: b"multipart/form-data".into(), ..request("/up") };
    let remedy = finding(&form, 200_005, "REQUEST_BODY", 0).suggest_fix().expect("a remedy");
    assert_eq!(remedy.to_yaml(), r#"{path: "/up", maxBytes: 33554432, action: "reject"}"#);
}

#[test]
fn git_repository_is_inferred_only_from_git_protocol_paths() {
    let check = |rule: u32, place: &str, path: &str, expected: Option<&str>| {
        let repository = finding(&request(path), rule, place, 0).git_repository();
        assert_eq!(repository.map(|it| it.path).as_deref(), expected, "{path}");
    };
    check(930_130, "REQUEST_FILENAME", "/a/b.git/info/refs", Some("/a/b.git"));
    check(930_130, "REQUEST_FILENAME", "/a/b.git/info/lfs/locks/verify", Some("/a/b.git"));
    check(200_005, "REQUEST_BODY", "/a/b-2/git-receive-pack", Some("/a/b-{id}"));
    check(911_100, "REQUEST_METHOD", "/a/b.git/info/lfs/objects/7/7", Some("/a/b.git"));
    check(911_100, "REQUEST_METHOD", "/a/b.git/info/lfs/objects/batch", None);
    check(942_100, "ARGS:service", "/a/b.git/info/refs", None);
    check(920_420, "REQUEST_HEADERS:Content-Type", "/a/b.git/git-upload-pack", None);
    let paths = "/.git/info/refs /a/.GIT/info/refs /.git/b.git/info/refs /info/refs /b.git/config \
        /b.git/info/refs/.env /b.git/info/lfs.env /a/../b.git/info/refs";
    paths.split(' ').for_each(|path| check(930_130, "REQUEST_FILENAME", path, None));
}

#[test]
fn anomaly_score_rule_is_reported_only_without_other_hits_and_suggests_no_fix() {
    let verdict =
        RuleHit { rule_id: 9, variable: "TX:SCORE", is_disruptive: true, ..RuleHit::default() };
    let cause = RuleHit { rule_id: 1, variable: "ARGS:q", ..RuleHit::default() };
    assert_eq!(request("/a").findings("id", &[cause, verdict], 0).len(), 1);
    assert!(request("/a").findings("id", &[verdict], 0)[0].suggest_fix().is_err());
}

#[test]
fn fragments_that_may_be_credentials_are_withheld() {
    check_fragment("/a", "ARGS:q", "1[' or ']1", Some("' or '"));
    check_fragment("/user/login", "ARGS:q", "[x]", None);
    check_fragment("/a", "ARGS:data", r#"{"Password":"[x]"}"#, None);
    check_fragment("/a", "ARGS:next", "/?%74oken=[x]", None);
    check_fragment("/a", "ARGS:url", "[http://u:x]@host", None);
    check_fragment("/a", "ARGS:q", "[0cc175b9]c0f1b6a831c399e269772661", None);
    let places = "ARGS:wpPassword ARGS:json.user.PW ARGS:json.params.1 ARGS:f[0][value] XML:/* \
        REQUEST_COOKIES:c REQUEST_HEADERS:Cookie REQUEST_HEADERS:Authorization REQUEST_BODY \
        REQUEST_HEADERS:X-Custom REQUEST_HEADERS:Referer REQUEST_URI QUERY_STRING RESPONSE_BODY";
    places.split(' ').for_each(|place| check_fragment("/a", place, "[x]", None));
}

#[test]
fn rule_message_macros_redact_passwords_and_unmatched_variables() {
    let message = "%{matched_var} in %{MATCHED_VAR_NAME} (%{rule.id}, %{ARGS.pw}) %{TX.cut";
    let check = |variable: &str, expected: &str| {
        let hit = RuleHit { rule_id: 1, message, variable, fragment: b"x", ..RuleHit::default() };
        assert_eq!(request("/a").findings("id", &[hit], 0)[0].description(), expected);
    };
    check("ARGS:q", "x in ARGS:q (1, …) …");
    check("ARGS:password", "… in ARGS:password (1, …) …");
}

#[test]
fn random_input_yields_injection_safe_exclusions() {
    let pieces = [
        "/",
        ".",
        "[",
        "]",
        "1",
        "array_",
        "a",
        "{",
        "}",
        "*",
        "%2A",
        "%",
        "\"",
        "\\x",
        "$",
        "ö",
        "|",
        ",",
        "token=",
        "0cc175b9c0f1b6a8",
        "-",
        "\n",
        "/^",
        "$/",
    ];
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = || -> String {
        (0..random.usize(..9)).map(|_| pieces[random.usize(..pieces.len())]).collect()
    };
    for _ in 0..3000 {
        let finding = finding(&request(&format!("/{}", text())), 1, &format!("ARGS:{}", text()), 0);
        let Ok(Remedy::Allow(entry)) = finding.suggest_fix() else { continue };
        let all = [&*entry.place, &entry.path, &entry.path_pattern].concat();
        assert!(!all.contains(['"', '|', ',', '\n']) && !all.contains("{{"), "{all}");
        assert!(!all.contains("**") && !all.contains("0cc175b9c0f1b6a8"), "{all}");
        assert!(entry.path.len() > 1 || !entry.path_pattern.is_empty(), "{all}");
    }
}

#[test]
fn flood_of_denied_requests_does_not_evict_earlier_findings() {
    let check = |attacker: fn(u32) -> IpAddr| {
        let recorder = FindingsRecorder::new(0);
        for number in 0..50 {
            recorder.record_denial(vec![finding(&request("/a"), number, "ARGS:useful", 1)]);
        }
        for number in 2..3000 {
            let request = DeniedRequest { client: attacker(number), ..request("/a") };
            let attack = finding(&request, number, "ARGS:attack", number.into());
            recorder.record_denial(vec![attack.clone()]);
            recorder.record_denial(vec![attack]);
        }
        let table = recorder.snapshot();
        let useful = table.findings().iter().filter(|it| it.key.variable == "ARGS:useful");
        assert_eq!(useful.count(), 50);
        assert!(table.findings().len() <= FINDINGS_MAX);
        assert_eq!(table.findings().last().map(|it| it.key.rule), Some(2999));
    };
    check(|_| [192, 0, 2, 1].into());
    check(|_| [192, 0, 2, 2].into());
    check(|number| number.to_be_bytes().into());
}

#[test]
fn finding_counts_of_two_recorders_merge_without_double_counting() {
    let (old, new) = (FindingsRecorder::new(1), FindingsRecorder::new(2));
    let mut stored = FindingsTable::default();
    for recorder in [&old, &new, &old] {
        recorder.count_request();
        recorder.record_denial(vec![finding(&request("/a"), 1, "ARGS:q", 3)]);
        stored.merge(recorder.take_unsaved());
    }
    new.replace_saved(stored);
    let table = new.snapshot();
    assert_eq!((table.since, table.requests, table.findings()[0].count), (Some(1), 3, 3));
}

#[test]
fn findings_in_first_stored_format_decode() {
    let text = r#"{"since":1,"requests":2,"refused":1,"findings":[{"key":{"rule":1,
        "variable":"ARGS:q","router":null,"path":"/a","method":null,"contentType":null},
        "message":"","count":1,"first":3,"last":3,"requestIds":["id"],
        "sample":{"requestId":"id","client":"192.0.2.1","method":"PUT","path":"/a"}}]}"#;
    let table: FindingsTable = serde_json::from_str(text).expect("a table");
    assert_eq!(table.findings(), [finding(&request("/a"), 1, "ARGS:q", 3)]);
}
