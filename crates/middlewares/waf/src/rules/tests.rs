//! Tests of the effect of directives, and of their warnings and errors.

use std::sync::Arc;

use crate::{
    CompiledRules, ExclusionScope, PathPattern, RuleDiagnostic, RuleExclusion, RuleFileLoader,
    RuleSelector, RuleSetOptions, RuleSource, Transaction, TransactionLimits,
};

struct Files;

impl RuleFileLoader for Files {
    fn load_includes(&self, pattern: &str, _from: &str) -> Result<Vec<RuleSource>, String> {
        let text = match pattern {
            "on.conf" => "SecRuleEngine On",
            "self.conf" => "Include self.conf",
            "open.conf" => "SecRule ARGS a id:5,chain",
            _ => return Err(format!("no file {pattern}")),
        };
        Ok(vec![RuleSource { name: pattern.into(), text: text.into() }])
    }

    fn load_list(&self, _name: &str, _from: &str) -> Result<String, String> {
        Ok("\u{feff}203.0.113.9\r\n# comment\r\n2001:db8::/32\r\n".into())
    }
}

const DENY: &str = "SecRule ARGS \"@contains bad\" id:9,phase:2,deny";
const ON_FOR_SHOP: &str =
    "SecRule REQUEST_URI \"@beginsWith /shop\" id:1,phase:1,pass,ctl:ruleEngine=On";

fn sources(lines: &[&str]) -> [RuleSource; 1] {
    [RuleSource { name: "a.conf".into(), text: lines.join("\n") }]
}

fn load(lines: &[&str]) -> Result<CompiledRules, Vec<RuleDiagnostic>> {
    CompiledRules::load(&sources(lines), &Files, &RuleSetOptions::default())
}

fn start(rules: CompiledRules, limits: TransactionLimits) -> Transaction {
    let is_blocking = rules.engine != Some(crate::EngineMode::DetectionOnly);
    Transaction::new(Arc::new(rules), limits, is_blocking, [127, 0, 0, 1].into(), "1")
}

fn status(transaction: &mut Transaction, target: &str, header: (&str, &str), body: &str) -> u16 {
    transaction.set_request_line("POST", target.as_bytes(), "HTTP/1.1");
    transaction.add_request_header(header.0, header.1.as_bytes());
    let refusal = transaction.on_request_head();
    refusal.or_else(|| transaction.on_request_body(body.as_bytes())).map_or(200, |it| it.status)
}

fn send(lines: &[&str], target: &str, header: (&str, &str), body: &str) -> u16 {
    status(
        &mut start(load(lines).expect("valid rules"), TransactionLimits::default()),
        target,
        header,
        body,
    )
}

#[track_caller]
fn check(lines: &[&str], expected: &[(&str, u16)]) {
    let get = |target| send(lines, target, ("Host", "a"), "");
    let actual: Vec<_> = expected.iter().map(|(target, _)| (*target, get(target))).collect();
    assert_eq!(actual, expected);
}

#[test]
fn ip_match_compares_target_variable_with_ipv4_and_ipv6_ranges() {
    for operator in ["@ipMatch ::ffff:203.0.113.9,2001:db8::/32", "@ipMatchFromFile list.data"] {
        check(
            &[&format!("SecRule ARGS:ip \"{operator}\" id:1,deny")],
            &[
                ("/?ip=203.0.113.9", 403),
                ("/?ip=::ffff:203.0.113.9", 403),
                ("/?ip=2001:DB8::1", 403),
                ("/?ip=203.0.113.9,1.1.1.1", 200),
                ("/?ip=x", 200),
            ],
        );
    }
    check(
        &["SecRule ARGS \"!@ipMatch 127.0.0.1\" id:1,deny"],
        &[("/?a=x", 403), ("/?a=127.0.0.1", 200)],
    );
}

#[test]
fn ctl_applies_only_if_whole_chain_matches() {
    for ctl in [
        "ruleEngine=Off",
        "ruleEngine=DetectionOnly",
        "ruleRemoveById=9",
        "ruleRemoveTargetById=9;ARGS:q",
    ] {
        let first = format!("SecRule ARGS:a . id:1,phase:1,pass,chain,ctl:{ctl}");
        let second = format!("SecRule ARGS:b . chain,ctl:{ctl}");
        check(
            &[&first, &second, "SecRule ARGS:c .", DENY],
            &[("/?q=bad&a=1", 403), ("/?q=bad&a=1&b=1", 403), ("/?q=bad&a=1&b=1&c=1", 200)],
        );
    }
}

#[test]
fn exclusion_applies_to_ampersand_count_variable_only_if_selector_is_identical() {
    let rule = |target| format!("SecRule {target} \"@ge 1\" id:9,phase:1,deny");
    for (counted, excluded, status) in [
        ("&ARGS:q", "ARGS:q", 200),
        ("&ARGS", "ARGS", 200),
        ("&ARGS:q", "ARGS:r", 403),
        ("&ARGS:q", "ARGS", 403),
        ("&ARGS:q", "ARGS:/q/", 403),
        ("&ARGS", "ARGS:q", 403),
        ("&ARGS", "ARGS:/.*/", 403),
    ] {
        let ctl = format!("SecAction id:1,phase:1,pass,ctl:ruleRemoveTargetById=9;{excluded}");
        let update = format!("SecRuleUpdateTargetById 9 !{excluded}");
        check(&[&ctl, &rule(counted)], &[("/?q=1", status)]);
        check(&[&rule(counted), &update], &[("/?q=1", status)]);
    }
}

#[test]
fn ctl_enables_blocking() {
    let detect = "SecRuleEngine DetectionOnly";
    let expected = [("/shop?q=bad", 403), ("/shop?q=good", 200), ("/blog?q=bad", 200)];
    check(&[detect, ON_FOR_SHOP, DENY], &expected);
    check(&[detect, "SecAction id:2,phase:1,deny,status:418", ON_FOR_SHOP, DENY], &expected);
    check(&[detect, "SecAction id:2,phase:1,allow", ON_FOR_SHOP, DENY], &expected);
    check(&["SecAction id:2,phase:1,pass,ctl:ruleEngine=Off", ON_FOR_SHOP, DENY], &expected);
    let late = ON_FOR_SHOP.replace("phase:1", "phase:2");
    check(&[detect, "SecAction id:2,phase:1,deny,status:418", &late, DENY], &expected);
    let mut pinned =
        start(load(&[ON_FOR_SHOP, DENY]).expect("valid rules"), TransactionLimits::default());
    pinned.set_detection_only();
    assert_eq!(status(&mut pinned, "/shop?q=bad", ("Host", "a"), ""), 200);
}

#[test]
fn exceeding_limits_cannot_evade_ctl_rule_engine_on() {
    let lines =
        ["SecRuleEngine DetectionOnly", "SecRule ARGS a id:2,phase:1,pass", ON_FOR_SHOP, DENY];
    let padding = "x&".repeat(2000);
    check(
        &lines,
        &[(&format!("/shop?{padding}q=bad"), 400), (&format!("/blog?{padding}q=bad"), 200)],
    );
    let limits = TransactionLimits { work_bytes: 100, ..TransactionLimits::default() };
    let mut transaction = start(load(&lines).expect("valid rules"), limits);
    let target = format!("/shop?q=bad&r={}", "a".repeat(200));
    assert_eq!(status(&mut transaction, &target, ("Host", "a"), ""), 413);
}

#[test]
fn obfuscated_paths_neither_evade_rules_nor_gain_exemptions() {
    for variable in ["REQUEST_URI", "REQUEST_FILENAME"] {
        let deny = format!("SecRule {variable} ^/admin id:1,phase:1,deny,t:lowercase");
        for path in
            ["/%61dmin", "//Admin", "/./admin", "/a/../admin", "/a/%2e%2e/admin", "/%2fadmin"]
        {
            check(&[&deny], &[(path, 403), ("/a//admin", 200)]);
        }
        let exempt = format!("SecRule {variable} ^/public id:1,phase:1,pass,ctl:ruleEngine=Off");
        check(
            &[&exempt, DENY],
            &[
                ("/public//a?q=bad", 200),
                ("/public/../a?q=bad", 403),
                ("/a/..%2fpublic?q=bad", 403),
            ],
        );
    }
    check(&["SecRule REQUEST_URI \"@streq /ü+?a=+ \" id:1,deny"], &[("/%C3%BC+?a=+%20", 403)]);
    let flag = "SecRule REQUEST_URI ^/public id:1,phase:1,setvar:tx.public=1";
    let exempt = "SecRule TX:public 1 id:2,phase:1,ctl:ruleEngine=Off";
    check(&[flag, exempt, DENY], &[("/public?q=bad", 200), ("/a/..%2fpublic?q=bad", 403)]);
    check(&["SecRule REQUEST_URI \"@contains %2e\" id:1,deny"], &[("/%2e", 403), ("/a.b", 200)]);
}

#[test]
fn rules_inherit_default_actions() {
    let rule = "SecRule ARGS \"@contains bad\" id:1,phase:2,block";
    let default = "SecDefaultAction phase:2,deny,status:418,t:lowercase";
    check(&[default, rule], &[("/?q=BAD", 418)]);
    check(&[default, &format!("{rule},t:none")], &[("/?q=BAD", 200), ("/?q=bad", 418)]);
    check(&["SecDefaultAction phase:1,deny", "SecRule ARGS bad id:1,block"], &[("/?q=bad", 403)]);
    let score = "SecRule TX:n \"@gt 0\" id:2,phase:2,deny";
    check(
        &["SecDefaultAction phase:1,pass,setvar:tx.n=+1", "SecRule ARGS bad id:1,phase:1", score],
        &[("/?q=bad", 403), ("/?q=good", 200)],
    );
}

#[test]
fn rule_updates_apply_regardless_of_directive_order() {
    check(&["SecRuleUpdateActionById 9 t:lowercase", DENY], &[("/?q=BAD", 403)]);
    check(&["SecRuleUpdateTargetById 9 ARGS_NAMES", DENY], &[("/?bad", 403)]);
    check(&["SecRuleRemoveById 9", DENY], &[("/?q=bad", 200)]);
    let update = "SecRuleUpdateActionById 9 pass,setvar:tx.n=1";
    let score = "SecRule TX:n \"@eq 1\" id:2,phase:2,deny,status:418";
    check(&[DENY, score, update], &[("/?q=bad", 418), ("/?q=good", 200)]);
}

#[test]
fn custom_request_body_rule_also_matches_raw_json_body() {
    let json = ("Content-Type", "application/json");
    assert_eq!(send(&["SecRule REQUEST_BODY bad id:1,deny"], "/", json, "[\"bad\"]"), 403);
}

#[test]
fn rule_is_treated_as_core_rule_set_only_with_both_crs_id_and_version() {
    let json = ("Content-Type", "application/json");
    for (metadata, status) in [
        ("id:999001", 403),
        ("id:9100003", 403),
        ("id:9100003,ver:'shop/1'", 403),
        ("id:1,ver:'OWASP_CRS/4.28.0'", 403),
        ("id:944100,ver:'OWASP_CRS/4.28.0'", 200),
        ("id:9514100,ver:'dos-protection-plugin/1.0.0'", 200),
    ] {
        for condition in ["REQUEST_BODY bad", "ARGS_GET ^bad"] {
            let rule = format!("SecRule {condition} \"{metadata},phase:2,deny\"");
            assert_eq!(send(&[rule.as_str()], "/?q=a%0Abad", json, "[\"bad\"]"), status, "{rule}");
        }
    }
}

#[test]
fn tolerated_malformed_directives_still_block_attacks() {
    let form = ("Content-Type", "application/x-www-form-urlencoded");
    for line in [
        "SecRequestBodyAccess true",
        "SecAction id:1,phase:1,pass,ctl:requestBodyAccess=1",
        "SecAction id:1,phase:1,pass,ctl:ruleEngine=true",
        "SecRuleUpdateTargetById 9 !ARGS:",
    ] {
        assert_eq!(send(&[line, DENY], "/", form, "q=bad"), 403, "{line}");
        assert_eq!(load(&[line, DENY]).expect("valid rules").warnings.len(), 1, "{line}");
    }
    let xml = ("Content-Type", "text/xml");
    assert_eq!(send(&["SecRule XML:/*|!XML:/a/b bad id:1,deny"], "/", xml, "<a>bad</a>"), 403);
    check(&["SecRule ARGS:a,ARGS:b bad id:1,deny # comment"], &[("/?b=bad", 403)]);
    check(&["SecRule ARGS bad id:1,deny,t:sqlHexDecode"], &[("/?q=0x", 200), ("/?q=b0x6164", 403)]);
    check(
        &[&format!("\u{feff}# comment\r{DENY}\r\n").replace("Rule ", "Rule\u{a0}")],
        &[("/?q=bad", 403)],
    );
    let types = load(&["SecResponseBodyMimeType a/b", "SecResponseBodyMimeType \"c/d e/f\""]);
    assert_eq!(types.expect("valid rules").settings.response_types, ["a/b", "c/d", "e/f"]);
}

#[test]
fn questionable_directives_warn_with_file_and_line() {
    for (line, expected) in [
        ("SecAuditEngine Off # a SecRuleEngine On", "part of a comment"),
        ("SecRuleUpdateActionById 77 deny", "matches no rule"),
        ("SecDefaultAction phase:1,pass,multiMatch", "do not inherit"),
        ("SecAction id:1,deny:404", "takes no value"),
        ("SecAuditEngine Off # SecRuleEngine On", "part of a comment"),
        ("SecAction id:1,phase:2,ctl:requestBodyProcessor=JSON", "needs phase:1"),
        ("SecRule ARGS:/a|REQUEST_URI a id:1", "literal name"),
        ("SecRule &ARGS|!ARGS:a \"@gt 1\" id:1", "also counts"),
        ("SecRule ARGS \"@gt 1MB\" id:1", "not an integer"),
        ("SecRule ARGS a++a id:1", "possessive"),
        ("SecRule ARGS \"@detectXSS a\" id:1", "ignored"),
        ("SecRule REQUEST_URI !%20 id:1", "REQUEST_URI_RAW"),
    ] {
        let warnings = load(&[DENY, line]).expect("rules that load").warnings;
        let warnings: Vec<String> = warnings.iter().map(ToString::to_string).collect();
        let is_expected = |it: &str| it.starts_with("a.conf:2: ") && it.contains(expected);
        assert!(matches!(&warnings[..], [only] if is_expected(only)), "{line}: {warnings:?}");
    }
    let harmless =
        ["SecAuditEngine On", "SecArgumentSeparator &", "SecAction id:1,initcol:ip=a,allow:phase"];
    assert_eq!(load(&harmless).expect("valid rules").warnings, []);
}

#[test]
fn one_line_can_hold_several_directives() {
    let rules = load(&[&format!("SecAuditEngine Off {DENY} SecRuleEngine On SecMarker Include")]);
    let rules = rules.expect("valid rules");
    assert_eq!(
        (rules.engine, rules.rules_by_phase[1].len(), rules.warnings),
        (Some(crate::EngineMode::On), 1, Vec::new())
    );
}

#[test]
fn include_loops_open_chains_and_duplicate_ids_are_rejected() {
    for (lines, expected) in [
        (&["SecRule ARGS %{tx.a} id:1,deny"][..], "a.conf:1: rule 1: macros"),
        (&["Include self.conf"], "self.conf:1: Include is circular or nested too deeply"),
        (&["Include open.conf", DENY], "open.conf:1: rule 5: the chain"),
        (&[DENY, DENY, DENY], "a.conf:2: rule 9 is already defined in a.conf:1"),
    ] {
        let error = load(lines).expect_err("invalid rules")[0].to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn invalid_rule_set_counts_as_detection_only_if_nothing_could_enable_blocking() {
    let (detect, typo) = ("SecRuleEngine DetectionOnly", "SecRul ARGS a id:2");
    for (lines, expected) in [
        (&[detect, typo][..], true),
        (&["Include missing.conf", detect], true),
        (&[detect, "Include @owasp_crs/*.conf"], true),
        (&[typo], false),
        (&[detect, "Include on.conf", typo], false),
        (&[detect, "Include missing.conf"], false),
        (&[detect, "SecRulEngine On"], false),
        (&[detect, "SecRuleEngine Onn"], false),
        (&[detect, "SecRule \"ARGS"], false),
        (&[ON_FOR_SHOP, detect, typo], false),
    ] {
        assert_eq!(
            CompiledRules::is_detection_only(&sources(lines), &Files),
            expected,
            "{lines:?}"
        );
    }
}

#[test]
fn exclusion_copied_from_finding_exempts_only_that_arg() {
    for name in ["x|ARGS", "/./", "", "a,ARGS", "'q'", "q%20", "%ff", "gr%C3%B6%C3%9Fe"] {
        let target = format!("/b%C3%BCro?{name}=bad");
        let mut first = start(load(&[DENY]).expect("valid rules"), TransactionLimits::default());
        assert_eq!(status(&mut first, &target, ("Host", "a"), ""), 403, "{name}");
        let place = first.finish().findings.remove(0).variable;
        let settings = RuleSetOptions {
            exclusions: vec![RuleExclusion {
                rules: RuleSelector::Id(9),
                target: place,
                scope: ExclusionScope {
                    path: Some(PathPattern::from_prefix("/b%C3%BCro")),
                    ..Default::default()
                },
            }],
        };
        let get = |target: &str| {
            let rules =
                CompiledRules::load(&sources(&[DENY]), &Files, &settings).expect("valid rules");
            status(&mut start(rules, TransactionLimits::default()), target, ("Host", "a"), "")
        };
        assert_eq!((get(&target), get("/b%C3%BCro?q=bad")), (200, 403), "{settings:?}");
    }
}

#[test]
fn newline_in_value_neither_evades_anchored_deny_nor_matches_anchored_exemption() {
    let suffix = "SecRule REQUEST_URI \\.env$ id:1,phase:1,deny";
    check(&[suffix], &[("/.env%0a", 403), ("/.env%0ax", 403), ("/.envx", 200)]);
    check(&["SecRule ARGS !^[0-9]+$ id:1,deny"], &[("/?a=1", 200), ("/?a=1%0ax", 403)]);
    let exemption = "SecRule ARGS:key ^ok$ id:1,phase:1,pass,ctl:ruleEngine=Off";
    check(&[exemption, DENY], &[("/?key=ok&q=bad", 200), ("/?key=x%0aok&q=bad", 403)]);
}
