use super::*;

/// Checks the value of each variable, as a target and as a macro.
#[track_caller]
fn check_values(request: Request<'_>, expected: &[(&str, &str)]) {
    for (variable, value) in expected {
        let site = Site::new(&[
            "SecRuleRemoveById 200002 200003",
            "SecAction id:1,phase:1,nolog,setsid:s,setuid:u",
            &format!("SecRule {variable} \"@streq {value}\" id:2,phase:4"),
            &format!("SecAction id:3,phase:4,nolog,setvar:tx.copy=%{{{variable}}}"),
            &format!("SecRule TX:copy \"@streq {value}\" id:4,phase:4"),
        ]);
        assert_eq!(site.logged(request), [2, 4], "{variable}");
    }
}

#[test]
fn request_connection_response_and_time_variables_are_populated() {
    let headers = &[("Authorization", "Basic YW5uOnNlY3JldA==")];
    check_values(
        Request { headers, response: "hello", ..get("/a%20b?c=%zz") },
        &[
            ("PATH_INFO", "/a b"),
            ("AUTH_TYPE", "Basic"),
            ("REMOTE_USER", "ann"),
            ("REMOTE_HOST", "192.0.2.0"),
            ("REMOTE_PORT", "4711"),
            ("SERVER_ADDR", "198.51.100.1"),
            ("SERVER_PORT", "8443"),
            ("URLENCODED_ERROR", "1"),
            ("REQUEST_BODY", ""),
            ("FULL_REQUEST_LENGTH", "55"),
            ("REQBODY_PROCESSOR_ERROR", "0"),
            ("MULTIPART_STRICT_ERROR", "0"),
            ("STATUS", "200"),
            ("RESPONSE_CONTENT_TYPE", "text/html"),
            ("RESPONSE_CONTENT_LENGTH", "5"),
            ("SESSIONID", "s"),
            ("USERID", "u"),
            ("TIME", "04:05:06"),
            ("TIME_YEAR", "2026"),
            ("TIME_MON", "3"),
            ("TIME_DAY", "08"),
            ("TIME_WDAY", "7"),
            ("TIME_HOUR", "04"),
            ("TIME_EPOCH", "1772942706"),
        ],
    );
    check(&["SecRule &REMOTE_USER \"@eq 0\" id:1,deny"], &[(get("/"), 403)]);
    check(&["SecRule PATH_INFO ^/admin id:1,deny"], &[(get("/a/../admin"), 403)]);
}

#[test]
fn request_body_and_multipart_error_variables_are_populated() {
    check_values(post(JSON, "{"), &[("REQBODY_PROCESSOR_ERROR", "1"), ("REQUEST_BODY", "{")]);
    check_values(
        post(MULTIPART, UPLOAD),
        &[
            ("FILES_SIZES:f", "5"),
            ("MULTIPART_NAME", "f"),
            ("MULTIPART_FILENAME", "a.txt"),
            ("MULTIPART_STRICT_ERROR", "0"),
            ("MULTIPART_UNMATCHED_BOUNDARY", "0"),
        ],
    );
    for (flag, from, to) in [
        ("DATA_BEFORE", "--b\r\n", "x\r\n--b\r\n"),
        ("DATA_AFTER", "--b--\r\n", "--b--\r\nx"),
        ("LF_LINE", "--b\r\n", "--b\n"),
        ("HEADER_FOLDING", "; filename", ";\r\n filename"),
        ("INVALID_QUOTING", "\"f\"", "'f'"),
        ("INVALID_PART", "\r\n\r\nhello", ""),
    ] {
        check_values(
            post(MULTIPART, &UPLOAD.replace(from, to)),
            &[
                (&format!("MULTIPART_{flag}"), "1"),
                ("MULTIPART_STRICT_ERROR", "1"),
                ("MULTIPART_BOUNDARY_QUOTED", "0"),
            ],
        );
    }
}

#[test]
fn json_array_selector_accepts_index_with_or_without_array_prefix() {
    let body = |name: &str| format!(r#"{{"a": [{{"{name}": "bad"}}]}}"#);
    let (html, title) = (body("html"), body("title"));
    for selector in ["json.a.0.html", "json.a.array_0.html", r"/^json\.a\.array_\d+\.html$/"] {
        let exclusion = format!("SecRuleUpdateTargetById 9 !ARGS:{selector}");
        check(&[DENY, &exclusion], &[(post(JSON, &html), 200), (post(JSON, &title), 403)]);
        let rule = format!("SecRule ARGS:{selector} bad id:1,deny");
        check(&[&rule], &[(post(JSON, &html), 403), (post(JSON, &title), 200)]);
    }
}

#[test]
fn allow_rule_does_not_apply_if_it_matches_only_part_of_the_xml_text() {
    check(
        &["SecRule XML:/* \"@streq ok\" id:1,phase:2,allow", "SecAction id:2,phase:2,deny"],
        &[(post("text/xml", "<a>ok</a>"), 200), (post("text/xml", "<a><b>ok</b>x</a>"), 403)],
    );
}

#[test]
fn matched_vars_are_selected_by_full_name() {
    check(
        &["SecRule ARGS . id:1,deny,chain", "SecRule MATCHED_VARS:ARGS:b bad"],
        &[(get("/?a=x&b=bad"), 403), (get("/?a=bad&b=x"), 200)],
    );
}

#[test]
fn header_names_match_in_any_case() {
    let with = |headers| Request { headers, ..get("/") };
    for operator in ["@streq X-Debug", "^X-D", "@within X-Debug X-Trace"] {
        let rule = format!("SecRule REQUEST_HEADERS_NAMES \"{operator}\" id:1,phase:1,deny");
        check(&[&rule], &[(with(&[("x-debug", "1")]), 403), (with(&[("x-other", "1")]), 200)]);
        check(&[&rule], &[(with(&[("X-Debug", "1")]), 403)]);
    }
}

#[test]
fn setvar_from_an_unset_variable_assigns_an_empty_string() {
    let copy = "SecRule ARGS . id:1,phase:1,pass,setvar:tx.a=%{tx.0}";
    check(&[copy, "SecRule TX:a ^$ id:2,phase:1,deny"], &[(get("/?a=1"), 403), (get("/"), 200)]);
}

#[test]
fn sec_argument_separator_splits_args_in_addition_to_ampersand() {
    let lines = ["SecArgumentSeparator ;", "SecRule ARGS:q ^bad$ id:1,phase:2,deny"];
    for (text, status) in [("a=1;q=bad", 403), ("a=1&q=bad", 403), ("a=1%3Bq=bad", 200)] {
        check(&lines, &[(get(&format!("/?{text}")), status), (post(FORM, text), status)]);
    }
    check(&[lines[0], "SecRule ARGS !^1$ id:1,deny"], &[(get("/?a=1;b=1"), 200)]);
}

#[test]
fn version_1_cookies_are_inspected_in_both_formats() {
    let lines = [
        "SecCookieFormat 1",
        "SecRule REQUEST_COOKIES:q ^bad$ id:1,deny",
        "SecRule &REQUEST_COOKIES:one \"@gt 1\" id:2,deny",
    ];
    for (cookie, status) in [
        ("a=1, q=bad", 403),
        (r#"q = "b\ad""#, 403),
        (r#"a="; q=bad"#, 403),
        (r#"a="1,q=bad"; one=1"#, 200),
    ] {
        check(&lines, &[(Request { headers: &[("Cookie", cookie)], ..get("/") }, status)]);
    }
}
