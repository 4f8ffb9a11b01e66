use waf::{ExclusionScope, PathPattern, RuleExclusion, RuleSelector};

use super::*;

const AMBIGUOUS: &str = "application/x-www-form-urlencoded; charset=utf-7";

#[test]
fn request_body_over_limit_returns_413_unless_partial_inspection_is_configured() {
    let limit = "SecRequestBodyLimit 20";
    let (early, late) = (r#"["bad", "aaaaaaaaaaaaaaaaa"]"#, r#"["aaaaaaaaaaaaaaaaaaa", "bad"]"#);
    check(&[limit, DENY], &[(post(JSON, late), 413), (post(JSON, r#"["aaaaaaaaaaaaaaaa"]"#), 200)]);
    for relaxed in ["SecRequestBodyLimitAction ProcessPartial", "SecRuleRemoveById 200005"] {
        check(
            &[limit, relaxed, DENY],
            &[(post(JSON, early), 403), (post(JSON, late), 200), (post(AMBIGUOUS, late), 400)],
        );
    }
    for raised in ["SecRequestBodyLimit 0", "SecAction id:1,phase:1,ctl:requestBodyLimit=99"] {
        check(&[limit, raised, DENY], &[(post(JSON, late), 403)]);
    }
}

#[test]
fn response_body_over_limit_is_partly_inspected_unless_limit_action_is_reject() {
    let (limit, leak) =
        ("SecResponseBodyLimit 5", "SecRule RESPONSE_BODY leak id:1,phase:4,deny,status:500");
    let response = |response| Request { response, ..get("/") };
    check(&[limit, leak], &[(response("leak, more"), 500), (response("more, leak"), 200)]);
    let reject = "SecResponseBodyLimitAction Reject";
    check(&[limit, reject], &[(response("123456"), 403), (response("12345"), 200)]);
}

#[test]
fn parser_limits_are_configurable() {
    check(
        &["SecRequestBodyJsonDepthLimit 2"],
        &[(post(JSON, "[[1]]"), 200), (post(JSON, "[[[1]]]"), 400)],
    );
    check(
        &["SecArgumentsLimit 2"],
        &[(get("/?a&b"), 200), (get("/?a&b&c"), 400), (post(FORM, "a&b&c"), 400)],
    );
    let many = format!("/?{}q=bad", "a&".repeat(2500));
    check(&["SecArgumentsLimit 3000", DENY], &[(get(&many), 403), (post(FORM, &many), 403)]);
    let large = UPLOAD.replace("hello", &"a".repeat(200));
    check(
        &["SecRequestBodyNoFilesLimit 100"],
        &[(post(MULTIPART, &large), 200), (post(FORM, &large), 400), (post("a/b", &large), 200)],
    );
    let two = UPLOAD.replace("--b--\r\n", UPLOAD);
    check(
        &["SecUploadFileLimit 1"],
        &[(post(MULTIPART, UPLOAD), 200), (post(MULTIPART, &two), 400)],
    );
}

#[test]
fn built_in_body_checks_can_be_removed_or_updated_by_rule_id() {
    let limit = "SecRequestBodyLimit 9";
    for (id, place, request, status) in [
        (200_002, "REQBODY_ERROR", post(JSON, "{"), 400),
        (200_003, "REQBODY_ERROR", post(AMBIGUOUS, "a=1"), 400),
        (200_005, "REQUEST_BODY", post(FORM, "a=123456789"), 413),
    ] {
        let exempt = Request { target: "/dav", ..request };
        check(&[limit, &format!("SecRuleRemoveById {id}")], &[(request, 200)]);
        check(&[limit, &format!("SecRuleUpdateActionById {id} status:422")], &[(request, 422)]);
        check(&[limit, "SecRuleRemoveById 200004"], &[(request, status)]);
        for ctl in [format!("ById={id}"), format!("TargetById={id};{place}")] {
            let rule = format!("SecRule REQUEST_URI ^/dav id:1,phase:1,ctl:ruleRemove{ctl}");
            check(&[limit, &rule], &[(exempt, 200), (request, status)]);
        }
        for place in [place, ""] {
            let scope = ExclusionScope {
                path: Some(PathPattern::from_prefix("/dav")),
                ..Default::default()
            };
            let exclusions =
                vec![RuleExclusion { rules: RuleSelector::Id(id), target: place.into(), scope }];
            let site = Site::with_options(&[limit], &RuleSetOptions { exclusions });
            assert_eq!((site.status(exempt), site.status(request)), (200, status), "{id}");
        }
    }
}

#[test]
fn custom_reqbody_error_rule_overrides_built_in_check_with_same_id() {
    let own = "SecRule REQBODY_ERROR \"!@eq 0\" id:200002,phase:2,deny,status:422";
    check(&[own], &[(post(JSON, "{"), 422)]);
    check(&["SecRule ARGS a id:200002,phase:2,deny"], &[(post(JSON, "{"), 400)]);
    check(&[own, "SecRuleRemoveById 200003"], &[(post(AMBIGUOUS, "a=1"), 200)]);
}

#[test]
fn args_are_inspected_even_with_limit_check_removed() {
    let padding = format!("/?{}", "a&".repeat(2500));
    let attack = format!("{padding}q=bad");
    check(
        &["SecAction id:1,phase:1,ctl:ruleRemoveById=200002", DENY],
        &[
            (get(&padding), 200),
            (post(FORM, &padding), 200),
            (get(&attack), 403),
            (post(FORM, &attack), 403),
            (post(JSON, &"[".repeat(20_000)), 413),
        ],
    );
    check(&["SecRuleRemoveById 200003", DENY], &[(post(AMBIGUOUS, &attack), 400)]);
    let allow = "SecRule ARGS:key ^ok$ id:10,phase:1,allow";
    check(
        &[&DENY.replace("phase:2", "phase:1"), allow],
        &[
            (get(&format!("{padding}key=ok")), 200),
            (get(&attack.replace('?', "?key=ok&")), 403),
            (get(&padding), 400),
        ],
    );
}

#[test]
fn query_is_still_inspected_with_large_body_and_limit_rule_removed() {
    let rules =
        ["SecRuleRemoveById 200005", "SecRule ARGS \"@contains x\" id:1,phase:2,pass", DENY];
    let limits = TransactionLimits { work_bytes: 500, ..TransactionLimits::default() };
    let (site, body) = (Site { limits, ..Site::new(&rules) }, format!("a={}", "a".repeat(999)));
    let status = |target| site.status(Request { target, ..post(FORM, &body) });
    assert_eq!((status("/?q=bad"), status("/?q=good")), (403, 200));
}
