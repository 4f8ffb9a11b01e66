//! Keywords that are not implemented warn, unless access depends on them.

use super::*;

#[test]
fn unsupported_feature_that_cannot_affect_blocking_loads_with_warning() {
    let score = "SecRule TX:score \"@gt 4\" id:8,phase:2,deny";
    for text in [
        "SecXmlExternalEntity On",
        "SecGeoLookupDb countries.mmdb",
        "SecAction id:1,setenv:a=1",
        "SecAction id:1,setvar:foo.n=1",
        "SecAction id:1,setvar:n=1",
        "SecAction id:1,initcol:tx=a",
        "SecAction id:1,initcol:ip=%{ENV.client}",
        "SecAction id:1,setvar:ip.time=%{DURATION}",
        "SecAction id:1,setvar:tx.n=%{XML},setvar:tx.score=+1",
        "SecAction id:1,setvar:tx.n_%{rule.severity}=1",
        "SecAction id:1,ctl:hashEngine=On",
        "SecAction id:1,ctl:ruleRemoveByMsg=",
        "SecAction id:1,phase:5,exec:a.lua",
        "SecRule ARGS bad id:1,deny,status:44",
        "SecRule ARGS bad id:1,deny,exec:a.lua",
        "SecRule ARGS bad id:1,redirect:https://%{ENV.host}/",
        "SecRule ARGS bad \"id:1,deny,msg:shall not pass\"",
        "SecRule ARGS bad id:1,pass,chain\nSecRule ARGS a deny",
        "SecRule ARGS:a,FILES_TMP_CONTENT a id:1,deny",
        "SecRule REQUEST_URI:a bad id:1,deny",
        "SecRule GEO:COUNTRY_CODE a id:1,setvar:tx.n=1\nSecRule TX:n 1 id:2,log",
        "SecRule ENV:a a id:1,phase:2,skip:1\nSecAction id:2,phase:2,log",
        "SecRule ENV:a a id:1,deny\nSecRuleUpdateActionById 1 pass",
        "SecRule REMOTE_ADDR @geoLookup id:1,pass",
        "SecRule ARGS a(?>b) id:1,pass,capture",
        "SecRule ARGS \"@gt %{DURATION}\" id:1,pass",
        "SecRuleRemoveById 9-1",
        "SecRuleUpdateActionById 9 phase:1",
        "SecDefaultAction phase:1,deny\nSecDefaultAction id:1,phase:1,deny,status:406",
    ] {
        let lines = [text, score, DENY];
        check(&lines, &[(get("/?q=good"), 200), (get("/?q=bad"), 403)]);
        assert_eq!(Site::new(&lines).rules.warnings.len(), 1, "{text}");
    }
}

#[test]
fn unsupported_condition_that_can_affect_blocking_fails_to_load() {
    for condition in [
        "GEO:COUNTRY_CODE a",
        "ARGS|ENV:a a",
        "FILES_TMPNAMES a",
        "ARGS @rbl",
        "ARGS a(?>b)",
        "ARGS \"@gt %{DURATION}\"",
        "&XML:/a/.. 1",
    ] {
        for rest in [
            "deny",
            "block",
            "allow",
            "redirect:/",
            "skip:1",
            "ctl:ruleEngine=On",
            "ctl:ruleRemoveById=9",
            "setvar:ip.banned=1",
            "chain\nSecRule ARGS a ctl:ruleEngine=Off",
            "log\nSecDefaultAction phase:2,deny",
            "pass\nSecDefaultAction phase:2,pass,setvar:tx.a=1\nSecRule TX:a 1 id:2,phase:3,deny",
            "pass\nSecRuleUpdateActionById 1 deny",
            "setvar:tx.a=1\nSecRuleUpdateTargetById 9 TX:A",
            "setvar:tx.a=1\nSecRule &TX:/^a/ 1 id:2,deny",
            "setvar:tx.a%{ARGS.b}=1\nSecRule TX:Ab 1 id:2,deny",
            "setvar:tx.a=1\nSecRule ARGS \"@eq %{tx.a}\" id:2,deny",
            "setvar:tx.a=1\nSecAction id:2,phase:2,setvar:tx.b=%{tx.a}\nSecRule TX:b 1 id:3,deny",
            "skip:1\nSecAction id:2,phase:2,setvar:tx.b=1\nSecRule TX:b 1 id:3,deny",
            "capture\nSecRule TX:0 a id:2,deny",
            "pass\nSecRule MATCHED_VAR a id:2,phase:2,deny",
            "setsid:a\nSecRule SESSIONID a id:2,phase:2,deny",
            "initcol:ip=a\nSecAction id:2,phase:2,setvar:ip.n=+1",
        ] {
            check_rejected(&format!("SecRule {condition} id:1,phase:2,{rest}"));
        }
        check_rejected(&format!("SecRule ARGS a id:1,deny,chain\nSecRule {condition}"));
        let removed = format!("SecRule {condition} id:1,deny\nSecRuleRemoveById 1");
        check(&[&removed, DENY], &[(get("/?q=bad"), 403)]);
    }
}

#[test]
fn unsupported_value_read_by_deny_or_allow_rule_fails_to_load() {
    for text in [
        "SecRule ENV:a 1 id:1,phase:2,deny\nSecAction id:2,phase:1,setenv:a=1",
        "SecAction id:1,setvar:tx.a=%{DURATION}\nSecRule TX:a \"@gt 1\" id:2,deny",
        "SecAction id:1,setvar:ip.a=%{DURATION}\nSecRule IP:a 1 id:2,deny",
        "SecAction id:1,setvar:ip.country=%{GEO.country_code}",
        "SecAction id:1,setvar:score=+5\nSecRule TX:score \"@gt 1\" id:2,deny",
        "SecAction id:1,exec:a.lua\nSecRule TX:a \"@eq 1\" id:2,deny",
        "SecAction id:1,initcol:ip=%{ENV.a}\nSecRule IP:a 1 id:2,deny",
        "SecRule ARGS a id:1,deny\nSecRuleUpdateTargetById 1 GEO",
        "SecRule ARGS|FILES_TMP_CONTENT a id:1,deny\nSecTmpSaveUploadedFiles On",
        "SecRule QUERY_STRING:key a id:1,allow",
        "SecRule XML:/a/.. a id:1,allow",
        "SecRule XML://comment() a id:1,deny",
        "SecRule XML:/a/.. a id:1,setvar:tx.ok=+1\nSecRule TX:ok \"@gt 0\" id:2,allow",
        "SecRule XML:/a/.. a id:1,setvar:tx.ok=1\nSecRule &TX:ok \"@eq 0\" id:2,deny",
        "SecRule XML:/a/.. a id:1,setvar:tx.max=+9\nSecRule ARGS \"@gt %{tx.max}\" id:2,deny",
    ] {
        check_rejected(text);
    }
}

#[test]
fn ignored_unsupported_rule_still_counts_toward_skip_action() {
    let lines = ["SecAction id:1,phase:2,skip:1", "SecRule ENV:a a id:2,phase:2,pass", DENY];
    check(&lines, &[(get("/?q=bad"), 403)]);
}

#[track_caller]
fn check_rejected(text: &str) {
    let errors = load(&[text, DENY], &RuleSetOptions::default()).err().unwrap_or_default();
    assert!(
        matches!(&errors[..], [only] if only.starts_with("a.conf:1: rule 1: ")),
        "{text}: {errors:?}"
    );
}

#[test]
fn lookaround_regexes_are_enforced() {
    for (rule, allowed, denied) in [
        ("^[0-9]+(?=,|$) id:1,deny", "12x", "12,x"),
        ("^(?!.*public). id:1,deny", "a%0Apublic", "private"),
        ("!(?<=a)b id:1,deny", "ab", "cb"),
        ("(?!x)(.)(?=!) id:1,deny,capture,chain\nSecRule TX:1 ^b$", "x!a!", "x!b!"),
    ] {
        let [allowed, denied] = [allowed, denied].map(|value| format!("/?q={value}"));
        check(&[&format!("SecRule ARGS:q {rule}")], &[(get(&allowed), 200), (get(&denied), 403)]);
    }
}
