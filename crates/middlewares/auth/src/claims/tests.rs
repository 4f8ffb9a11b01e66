use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;

fn claims() -> Claims {
    let Value::Object(claims) = json!({
        "active": true, "grp": "admin", "scope": "reader writer deploy", "level": 3,
        "referrer": "http://example.com/foo/bar", "areas": ["office", "home"],
        "user": {"name": "Ann"}, "a.b": "dotted", "nothing": null, "share": 3.0,
        "rooms": [{"name": "lab"}, {"name": "hall"}],
    }) else {
        unreachable!()
    };
    Claims(claims)
}

fn check(text: &str, expected: Result<(), &str>) {
    let condition = ClaimCondition::parse(text).expect(text);
    let judged = condition.evaluate(&claims());
    assert_eq!(judged.as_ref().err().map(String::as_str), expected.err(), "{text}");
}

#[test]
fn condition_functions_match_claim_values() {
    for text in [
        "",
        "Equals(`grp`, `admin`)",
        "Equals(`active`, `true`)",
        "Equals(`level`, `3`) && Equals(`level`, 3)",
        "Prefix(`referrer`, `http://example.com`)",
        "Suffix(`referrer`, `/bar`) && Exists(`user.name`)",
        "Contains(`referrer`, `/foo/`)",
        "Contains(`areas`, `home`)",
        "SplitContains(`scope`, ` `, `writer`)",
        "OneOf(`areas`, `lab`, `office`)",
        "OneOf(`grp`, `staff`, `admin`)",
        "Equals(`user.name`, `Ann`)",
        r"Equals(`a\.b`, `dotted`)",
        "!Equals(`grp`, `testers`)",
    ] {
        check(text, Ok(()));
    }
    for text in [
        "Equals(`grp`, `adm`)",
        "Equals(`areas`, `office`)",
        "Contains(`areas`, `off`)",
        "SplitContains(`scope`, ` `, `write`)",
        "OneOf(`areas`, `lab`)",
        "Equals(`user`, `Ann`)",
        "Equals(`nothing`, `null`)",
        "Contains(`missing`, ``)",
        "Exists(`nothing`)",
    ] {
        check(text, Err(text));
    }
}

#[test]
fn failing_subexpression_is_reported() {
    let admin = "Equals(`grp`, `admin`)";
    check(&format!("{admin} && Equals(`x`, `1`)"), Err("Equals(`x`, `1`)"));
    check(&format!("Equals(`x`, `1`) || {admin}"), Ok(()));
    check("Equals(`x`, `1`) || Equals(`y`, `1`)", Err("Equals(`x`, `1`) || Equals(`y`, `1`)"));
    check(&format!("!({admin} && {admin})"), Err(&format!("!{admin} || !{admin}")));
}

#[test]
fn negated_claim_condition_is_false_if_any_array_or_object_member_matches() {
    for text in [
        "!Equals(`areas`, `lab`)",
        "!Contains(`areas`, `off`)",
        "!Equals(`missing`, `1`)",
        "!Contains(`nothing`, `x`)",
        "!Exists(`nothing`)",
        "!Equals(`level`, 4)",
        "!Contains(`user`, `Bob`)",
        "!(Equals(`grp`, `staff`) || Equals(`level`, 4))",
    ] {
        check(text, Ok(()));
    }
    for text in [
        "!Equals(`areas`, `office`)",
        "!Prefix(`areas`, `off`)",
        "!Contains(`user`, `name`)",
        "!Contains(`user`, `Ann`)",
        "!Equals(`a.b`, `dotted`)",
        "!Equals(`rooms.name`, `lab`)",
        "!Equals(`share`, `3`)",
        "!SplitContains(`scope`, ` `, `writer`)",
    ] {
        check(text, Err(text));
    }
    check("Equals(`share`, 3) && Equals(`share`, `3.0`)", Ok(()));
}

#[test]
fn condition_on_omitted_claim_fails_closed() {
    let check = |claims: Value, text: &str, expected: Option<&str>| {
        let Value::Object(claims) = claims else { unreachable!() };
        let mut claims = Claims(claims);
        let condition = ClaimCondition::parse(text).expect(text);
        for _ in 0..2 {
            let is_met = condition.evaluate(&claims).is_ok();
            assert_eq!((is_met, condition.omitted_claim(&claims)), (expected.is_none(), expected));
            // A session has only what is needed, and null for what is missing.
            claims.retain(&["groups".to_owned(), "access_token".to_owned()]);
            claims.0.entry("groups").or_insert(Value::Null);
        }
    };
    let elsewhere = || json!({"_claim_names": {"groups": "src1"}, "sub": "ann"});
    let banned = "!Contains(`groups`, `banned`)";
    check(elsewhere(), banned, Some("groups"));
    check(elsewhere(), "Contains(`groups`, `staff`)", Some("groups"));
    check(elsewhere(), "!Exists(`groups`)", Some("groups"));
    check(json!({"hasgroups": true}), banned, Some("groups"));
    check(json!({"hasgroups": "true"}), banned, Some("groups"));
    check(json!({"hasgroups": false}), banned, None);
    check(json!({"sub": "ann"}), banned, None);
    let nested = json!({"access_token": elsewhere(), "groups": ["staff"]});
    check(nested.clone(), "!Contains(`access_token.groups`, `banned`)", Some("groups"));
    check(nested, banned, None);
}

#[test]
fn condition_restricts_audience_only_if_every_or_branch_requires_aud_or_azp_value() {
    let check = |text: &str, expected: bool| {
        let condition = ClaimCondition::parse(text).expect(text);
        assert_eq!(condition.constrains_any(&["aud", "azp"]), expected, "{text}");
    };
    check("OneOf(`aud`, `shop`)", true);
    check("Equals(`grp`, `admin`) && (Equals(`azp`, `a`) || Contains(`aud`, `b`))", true);
    check("Equals(`grp`, `admin`) || Equals(`aud`, `shop`)", false);
    check("!Equals(`aud`, `shop`)", false);
    check("Exists(`aud`)", false);
    check("", false);
}

#[test]
fn invalid_conditions_have_descriptive_errors() {
    for (text, expected) in [
        ("Equal(`a`, `b`)", "unknown function Equal"),
        ("Equals(`a`)", "Equals has 1 arguments, expected 2"),
        ("Equals(`a`, `b`) + Equals(`a`, `b`)", "unsupported operator + in claims"),
        ("`a`", "expected a function"),
        ("Equals(`a`, `b`", "missing"),
    ] {
        let error = ClaimCondition::parse(text).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn claims_are_formatted_as_header_values() {
    let check = |path: &str, expected: &str| {
        assert_eq!(claims().header_value(&ClaimPath::parse(path)), expected, "{path}");
    };
    check("grp", "admin");
    check("areas", "office,home");
    check("level", "3");
    check("user.name", "Ann");
    check("user.age", "");
    check("nothing", "");
}

/// Some claims with the same few words everywhere, so that conditions often meet them.
fn some_claims() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        prop::sample::select(&["a", "b", "ab", "", "a b", "3"][..]).prop_map(|it| json!(it)),
        prop::sample::select(vec![json!(3), json!(3.0), json!(true), json!(null)]),
    ];
    let names = prop::sample::select(&["a", "b", "c", "a.b", "_claim_names"][..]);
    let value = leaf.prop_recursive(3, 12, 3, move |inner| {
        let field = (names.clone().prop_map(str::to_owned), inner.clone());
        prop_oneof![
            prop::collection::vec(inner, 0..3).prop_map(Value::Array),
            prop::collection::vec(field, 0..3)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    });
    [value.clone(), value.clone(), value].prop_map(|[a, b, c]| json!({"a": a, "b": b, "c": c}))
}

fn some_condition() -> impl Strategy<Value = ClaimCondition> {
    const KINDS: [ClaimOperator; 7] = [
        ClaimOperator::Equals,
        ClaimOperator::Prefix,
        ClaimOperator::Suffix,
        ClaimOperator::Contains,
        ClaimOperator::SplitContains,
        ClaimOperator::OneOf,
        ClaimOperator::Exists,
    ];
    let path = prop::sample::select(&["a", "b", "a.b", "b.a", "a.b.c", "d"][..]);
    let value = prop::sample::select(&["a", "b", "ab", "", "3", "true"][..]);
    let test =
        (prop::sample::select(&KINDS[..]), path, value).prop_map(|(operator, path, value)| {
            let mut values = vec![value.to_owned()];
            match operator {
                ClaimOperator::SplitContains => values.insert(0, " ".to_owned()),
                ClaimOperator::OneOf => values.push("c".to_owned()),
                ClaimOperator::Exists => values.clear(),
                _ => {}
            }
            ClaimCondition::Is(ClaimTest {
                operator,
                path: ClaimPath::parse(path),
                values,
                allows_unverified_email: false,
            })
        });
    test.prop_recursive(3, 8, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|it| ClaimCondition::Not(Box::new(it))),
            prop::collection::vec(inner.clone(), 1..3).prop_map(ClaimCondition::All),
            prop::collection::vec(inner, 1..3).prop_map(ClaimCondition::Any),
        ]
    })
}

/// Every text in a value, also the names in objects, with the way to it: `/b/a.b`. Lists have no names.
fn spread(way: &str, value: &Value, all: &mut Vec<(String, String)>) {
    match value {
        Value::Null => {}
        Value::Array(items) => {
            all.push((way.to_owned(), "[]".to_owned()));
            items.iter().for_each(|item| spread(way, item, all));
        }
        Value::Object(fields) => {
            all.push((way.to_owned(), "{}".to_owned()));
            for (name, value) in fields {
                all.push((way.to_owned(), name.clone()));
                spread(&format!("{way}/{name}"), value, all);
            }
        }
        Value::Number(number) => {
            all.push((way.to_owned(), number.to_string().trim_end_matches(".0").to_owned()));
        }
        Value::Bool(is_so) => all.push((way.to_owned(), is_so.to_string())),
        Value::String(text) => all.push((way.to_owned(), text.clone())),
    }
}

/// The plain model: who is let in because of a test must have its value at that place, and who is let in because of
/// one with a `!` must have it nowhere there.
fn may_enter(condition: &ClaimCondition, claims: &Value, wanted: bool) -> bool {
    let parts = |parts: &[ClaimCondition], all: bool| match all {
        true => parts.iter().all(|part| may_enter(part, claims, wanted)),
        false => parts.iter().any(|part| may_enter(part, claims, wanted)),
    };
    let test = match condition {
        ClaimCondition::All(all) => return parts(all, wanted),
        ClaimCondition::Any(all) => return parts(all, !wanted),
        ClaimCondition::Not(part) => return may_enter(part, claims, !wanted),
        ClaimCondition::Is(test) => test,
    };
    let mut all = Vec::new();
    spread("", claims, &mut all);
    // Dots in names are like those between them.
    let path = format!(".{}", test.path.0.join("."));
    let is_path = |way: &str| way.replace('/', ".") == path;
    let is_below = |way: &str| way.match_indices('/').any(|(end, _)| is_path(&way[..end]));
    let mut texts = all.iter().filter(|it| is_path(&it.0) || !wanted && is_below(&it.0));
    let last = test.values.last().map_or("", String::as_str);
    let has = texts.any(|(_, text)| match test.operator {
        ClaimOperator::Exists => true,
        // They only say that something is there.
        _ if text == "[]" || text == "{}" => false,
        ClaimOperator::Equals => text == last,
        ClaimOperator::OneOf => test.values.contains(text),
        ClaimOperator::Prefix => text.starts_with(last),
        ClaimOperator::Suffix => text.ends_with(last),
        // Parts of items do not count.
        ClaimOperator::Contains if !wanted => text == last,
        ClaimOperator::Contains => text.contains(last),
        ClaimOperator::SplitContains => text.split(' ').any(|word| word == last),
    });
    has == wanted
}

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(7519),
        ..ProptestConfig::with_cases(20_000)
    })]

    #[test]
    fn random_conditions_never_allow_ambiguous_claims(claims in some_claims(), condition in some_condition()) {
        let Value::Object(known) = claims.clone() else { unreachable!() };
        let known = Claims(known);
        let is_met = condition.evaluate(&known).is_ok();
        let opposite = ClaimCondition::Not(Box::new(condition.clone()));
        prop_assert!(!is_met || opposite.evaluate(&known).is_err(), "both are met");
        prop_assert!(!is_met || may_enter(&condition, &claims, true), "{condition}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn arbitrary_conditions_do_not_panic(text in r"[A-Za-z(),`&|! .\\]{0,40}") {
        if let Ok(condition) = ClaimCondition::parse(&text) {
            let _ = condition.evaluate(&claims());
        }
    }
}

fn check_claims(text: &str, claims: Value, expected: bool) {
    let Value::Object(claims) = claims else { unreachable!() };
    let condition = ClaimCondition::parse(text).expect(text);
    assert_eq!(
        condition.evaluate(&Claims(claims.clone())).is_ok(),
        expected,
        "{text} on {claims:?}"
    );
}

#[test]
fn contains_matches_whole_items_in_a_string() {
    let admins = "Contains(`groups`, `admins`)";
    check_claims(admins, json!({"groups": "admins"}), true);
    check_claims(admins, json!({"groups": "staff, admins"}), true);
    check_claims(admins, json!({"groups": "sysadmins,admins-readonly,former admins"}), false);
    check_claims("Contains(`groups`, `cn=a,ou=b`)", json!({"groups": "cn=a,ou=b"}), true);
    check_claims("Contains(`cognito:groups`, `a`)", json!({"cognito:groups": "ab"}), false);
    check_claims("Contains(`realm.roles`, `a`)", json!({"realm": {"roles": "ab"}}), false);
    check_claims("Contains(`scp`, `write`)", json!({"scp": "read write"}), true);
    check_claims("Contains(`scope`, `write`)", json!({"scope": "read write:own"}), false);
    check_claims("Contains(`aud`, `shop`)", json!({"aud": "shop"}), true);
    check_claims("Contains(`aud`, `shop`)", json!({"aud": "shop-test"}), false);
}

#[test]
fn contains_matches_the_items_of_an_array_that_is_sent_as_a_string() {
    let check = |groups: &str, expected| {
        let claims = json!({"custom:groups": groups});
        check_claims("Contains(`custom:groups`, `admins`)", claims, expected);
    };
    check("[admins, staff]", true);
    check("[staff, admins]", true);
    check("[sysadmins, admins-readonly]", false);
    check(r#"["staff", "admins"]"#, true);
    check(r#"["sysadmins", "staff,admins,guests"]"#, false);
}

#[test]
fn negated_contains_denies_an_escaped_item_of_an_array_in_a_string() {
    check_claims("!Contains(`groups`, `Gäste`)", json!({"groups": r#"["G\u00e4ste"]"#}), false);
}

#[test]
fn negated_contains_still_denies_a_substring() {
    check_claims("!Contains(`groups`, `banned`)", json!({"groups": "staff banned"}), false);
}

#[test]
fn every_test_on_an_unverified_email_address_fails() {
    let claims = |is_verified: Value| json!({"email": "ann@a.test", "email_verified": is_verified, "sub": "1"});
    for text in ["Suffix(`email`, `@a.test`)", "!Suffix(`email`, `@b.test`)", "Exists(`email`)"] {
        check_claims(text, claims(true.into()), true);
        check_claims(text, claims(Value::Null), true);
        check_claims(text, claims(false.into()), false);
        check_claims(text, claims("False".into()), false);
    }
    check_claims("Exists(`email`) || Equals(`sub`, `1`)", claims(false.into()), true);
    check_claims(
        "Exists(`access_token.email`)",
        json!({"access_token": claims(false.into())}),
        false,
    );
}

#[test]
fn denial_of_an_unverified_address_names_the_option_that_lifts_it() {
    let claims = Claims(Map::from_iter([
        ("email".into(), "a".into()),
        (EMAIL_VERIFIED.into(), false.into()),
    ]));
    let mut condition = ClaimCondition::parse("Exists(`email`)").expect("a condition");
    assert!(condition.evaluate(&claims).is_err_and(|it| it.contains("allowUnverifiedEmail")));
    condition.allow_unverified_email();
    assert_eq!(condition.evaluate(&claims), Ok(()));
}
