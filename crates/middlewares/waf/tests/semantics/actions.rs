use super::*;

/// Returns the phases that run after an action, as the IDs of one rule in each.
fn phases_after(engine: &str, action: &str) -> Vec<u32> {
    let rules = [1, 2, 3, 4, 5].map(|it| format!("SecAction id:{it},phase:{it},pass"));
    let first = format!("SecRuleEngine {engine}\nSecAction id:9,nolog,{action}");
    Site::new(&[&first, &rules.join("\n")]).logged(get("/"))
}

#[test]
fn allow_action_skips_current_phase_request_phases_or_all_but_logging() {
    assert_eq!(phases_after("On", "phase:1,allow"), [5]);
    assert_eq!(phases_after("On", "phase:1,allow:request"), [3, 4, 5]);
    assert_eq!(phases_after("On", "phase:1,allow:phase"), [2, 3, 4, 5]);
    assert_eq!(phases_after("On", "phase:3,allow:request"), [1, 2, 4, 5]);
    assert_eq!(phases_after("On", "allow"), [5]);
    assert_eq!(phases_after("DetectionOnly", "phase:1,allow"), [1, 2, 3, 4, 5]);
}

#[test]
fn an_allowed_request_is_not_reported_as_denied() {
    let allow = "SecRule REQUEST_URI ^/hook id:1,phase:1,allow";
    let site = Site::new(&["SecRuleEngine DetectionOnly", allow, DENY]);
    assert_eq!(site.send(get("/hook?a=bad")).1.intervention, None);
    assert!(site.send(get("/?a=bad")).1.intervention.is_some());
    let broken = Request { target: "/hook", ..post(JSON, "{") };
    check(&[allow, DENY], &[(broken, 200), (get("/hook/../a?a=bad"), 403)]);
}

#[test]
fn redirect_action_escapes_location_and_returns_403_if_empty_or_too_long() {
    let redirect = |actions: &str, target: &str| {
        let rule = format!("SecRule ARGS . id:1,phase:2,{actions}");
        let site = Site::new(&["SecDefaultAction phase:2,redirect:/default", &rule]);
        let intervention = site.send(get(target)).0.expect("an intervention");
        format!("{} {}", intervention.status, intervention.location.unwrap_or_default())
    };
    assert_eq!(
        redirect("redirect:https://a.test/?r=%{rule.id}", "/?a=1"),
        "302 https://a.test/?r=1"
    );
    assert_eq!(redirect("status:307,redirect:'/a,b'", "/?a=1"), "307 /a,b");
    assert_eq!(redirect("status:403,block", "/?a=1"), "302 /default");
    assert_eq!(redirect("redirect:/%{ARGS.a}", "/?a=%5c%0d%0aX:+%ff"), "302 /%5C%0D%0AX:%20%FF");
    assert_eq!(redirect("redirect:%{ARGS.b}", "/?a=1"), "403 ");
    assert_eq!(redirect("redirect:/%{ARGS.a}", &format!("/?a={}", "a".repeat(9000))), "403 ");
}

#[test]
fn deny_has_no_effect_with_engine_off_or_in_logging_phase() {
    check(&["SecAction id:1,phase:1,drop"], &[(get("/"), 403)]);
    check(&["SecAction id:1,phase:1,deny,status:200"], &[(get("/"), 403)]);
    check(&["SecAction id:1,phase:1,deny,ctl:ruleEngine=Off"], &[(get("/"), 200)]);
    assert_eq!(Site::new(&["SecAction id:1,phase:5,deny"]).send(get("/")).1.intervention, None);
}

#[test]
fn skip_with_skip_after_skips_same_phase_rules_following_the_marker() {
    let site = Site::new(&[
        "SecRule ARGS a id:1,phase:1,pass,nolog,skipAfter:END,skip:1",
        "SecAction id:2,phase:1,pass",
        "SecMarker END",
        "SecAction id:3,phase:2,pass",
        "SecRule ARGS . id:4,phase:1,pass,chain",
        "SecRule ARGS .",
        "SecAction id:5,phase:1,pass",
    ]);
    assert_eq!(
        [site.logged(get("/?q=a")), site.logged(get("/?q=b"))],
        [&[5, 3][..], &[2, 4, 5, 3]]
    );
}

#[test]
fn rule_without_phase_runs_in_phase_1_unless_it_needs_the_request_body() {
    let exempt = "SecRule REQUEST_URI ^/a id:1,pass,ctl:ruleRemoveById=2";
    check(&[exempt, "SecAction id:2,phase:1,deny"], &[(get("/a"), 200), (get("/b"), 403)]);
    let (deny, allow) = ("SecRule ARGS bad id:2,deny", "SecRule REQUEST_URI ^/ id:3,allow");
    check(&[deny, allow], &[(post(FORM, "q=bad"), 403)]);
    let skip = "SecRule REQUEST_URI ^/a id:1,pass,skip:1";
    check(&[skip, deny], &[(get("/a?q=bad"), 200), (get("/b?q=bad"), 403)]);
}

#[test]
fn ctl_removes_rules_and_targets_by_id_tag_and_message() {
    for filter in ["Id=9", "Id=1-10", "Tag=mine", "Msg=no"] {
        let rule = |ctl: &str| format!("SecRule REQUEST_URI ^/a id:20,phase:1,pass,ctl:{ctl}");
        check(
            &[&rule(&format!("ruleRemoveBy{filter}")), DENY],
            &[(get("/a?q=bad"), 200), (get("/b?q=bad"), 403)],
        );
        check(
            &[&rule(&format!("ruleRemoveTargetBy{filter};ARGS:q")), DENY],
            &[(get("/a?q=bad"), 200), (get("/a?r=bad"), 403)],
        );
    }
    let exclude = "SecAction id:1,phase:1,pass,ctl:ruleRemoveTargetById=2;ARGS:b";
    let chain = "SecRule ARGS:a . id:2,phase:2,deny,chain\nSecRule ARGS:b .";
    check(&[exclude, chain], &[(get("/?a=1&b=1"), 403)]);
}

#[test]
fn setvar_in_rule_runs_per_match_but_inherited_setvar_runs_once() {
    let status = "SecRule TX:n \"@eq 1\" id:2,phase:3,deny,status:401\n\
                  SecRule TX:n \"@eq 2\" id:3,phase:3,deny,status:402";
    let request = get("/?a=1&b=1");
    let own = "SecRule ARGS . id:1,phase:2,pass,setvar:tx.n=+1,chain\nSecRule ARGS never";
    check(&[own, status], &[(request, 402)]);
    let rule = "SecRule ARGS . id:1,phase:2,pass";
    check(&["SecDefaultAction phase:2,pass,setvar:tx.n=+1", rule, status], &[(request, 401)]);
    check(&[rule, status, "SecRuleUpdateActionById 1 setvar:tx.n=+1"], &[(request, 401)]);
}

#[test]
fn update_target_by_id_can_replace_a_target() {
    let update = "SecRuleUpdateTargetById 9 ARGS_POST ARGS";
    check(&[DENY, update], &[(get("/?q=bad"), 200), (post(FORM, "q=bad"), 403)]);
}

#[test]
fn ctl_rule_removal_and_allow_also_skip_unconditional_sec_actions() {
    let set = "SecAction id:2,phase:1,pass,nolog,setvar:tx.on=1";
    let deny = "SecRule TX:on \"@eq 1\" id:3,phase:3,deny";
    for action in [
        "pass,ctl:ruleRemoveById=2",
        "pass,ctl:ruleRemoveTargetById=3;TX:on",
        "allow:phase",
        "allow:request",
    ] {
        let bypass = format!("SecRule REQUEST_URI ^/a id:1,phase:1,{action}");
        check(&[&bypass, set, deny], &[(get("/a"), 200), (get("/b"), 403)]);
    }
    let bypass = "SecRule REQUEST_URI ^/a id:1,phase:1,pass,ctl:ruleRemoveById=2";
    let gate = "SecAction id:2,phase:2,pass,nolog,skip:1";
    check(&[bypass, gate, DENY], &[(get("/a?q=bad"), 403), (get("/b?q=bad"), 200)]);
    let absent = "SecRule ARGS:x @unconditionalMatch id:2,phase:2,pass,nolog,skip:1";
    check(&[absent, DENY], &[(get("/?q=bad"), 403), (get("/?x&q=bad"), 200)]);
}

#[test]
fn invalid_rule_gives_one_error_with_its_line() {
    for (text, expected) in [
        ("SecAction id:1,expirevar:ip.n=soon", "seconds"),
        ("SecAction id:1,allow:all", "phase or request"),
        ("SecAction id:1,ctl:requestBodyProcessor=FORM", "URLENCODED"),
        ("SecAction \"id:1,severity:2 deny\"", "comma"),
        ("SecAction \"id:1,msg:'it's',deny\"", "comma"),
        ("SecAction \"id:1,msg:'a' deny\"", "comma"),
        ("SecRule NOPE a id:1,chain\nSecRule ARGS a chain\nSecRule ARGS a", "unknown variable"),
        ("SecRule ARGS \"a id:1,chain\nSecRule ARGS a", "closing"),
        ("SecRule ARGS a\n\"id:1,\npass\"", "closing"),
        ("SecArgumentSeparator ab", "one character"),
        ("SecRequestBodyLimitAction Pass", "ProcessPartial"),
        ("SecArgumentsLimit many", "not a number"),
        ("SecRuleUpdateActionById 9-1 deny", "range"),
        ("SecDefaultAction phase:1,pass,skip:1", "cannot have"),
        ("SecDefaultAction phase:1,deny SecDefaultAction phase:1,pass", "already has"),
        ("SecRule ARGS a id:1,deny,chain SecRule ARGS a pass", "first rule"),
    ] {
        let errors = load(&[DENY, text], &RuleSetOptions::default()).err().unwrap_or_default();
        let is_expected = |it: &str| it.starts_with("a.conf:2: ") && it.contains(expected);
        assert!(matches!(&errors[..], [only] if is_expected(only)), "{text}: {errors:?}");
    }
}
