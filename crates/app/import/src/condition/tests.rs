use proptest::prelude::*;

use super::*;

fn path(text: &str) -> Condition {
    Condition::from_matcher("PathPrefix", text)
}

#[test]
fn rules_are_parenthesized_only_where_needed() {
    let check = |condition: Condition, expected: &str| {
        assert_eq!(condition.to_rule(RuleProtocol::Http), expected);
    };
    let hosts = Condition::any([Condition::host("A.org"), Condition::host("b.org")]);
    check(Condition::Always, "PathPrefix(`/`)");
    check(hosts.clone(), "Host(`a.org`) || Host(`b.org`)");
    check(hosts.and(&path("/x")), "(Host(`a.org`) || Host(`b.org`)) && PathPrefix(`/x`)");
    check(hosts.clone().negate(), "!(Host(`a.org`) || Host(`b.org`))");
    check(path("/x").negate().negate(), "PathPrefix(`/x`)");
    check(path("/`"), "PathPrefix(\"/`\")");
    assert_eq!(path("/x").and(&path("/x").negate()), Condition::Never);
    let expression = |text: &str| Condition::from_matcher("PathRegexp", text);
    assert_eq!(path("/x/").and(&expression("^/x/(.*)$")), path("/x/"));
    check(path("/x/").and(&expression("^/x/a")), "PathPrefix(`/x/`) && PathRegexp(`^/x/a`)");
}

#[test]
fn over_approximate_treats_unknown_conditions_as_true_and_load_limits_as_false() {
    let unknown = Condition::Unknown(UnknownCondition::Other);
    let load = Condition::Unknown(UnknownCondition::Load);
    assert_eq!(path("/a").and(&unknown).over_approximate(), path("/a"));
    assert_eq!(path("/a").and(&unknown.clone().negate()).over_approximate(), path("/a"));
    let both = Condition::any([path("/a"), unknown.clone()]);
    assert_eq!(both.over_approximate(), Condition::Always);
    assert_eq!(Condition::Not(Box::new(both)).over_approximate(), path("/a").negate());
    assert_eq!(load.over_approximate(), Condition::Never);
    assert_eq!(Condition::any([path("/a"), load]).over_approximate(), path("/a"));
}

#[test]
fn matcher_on_a_rewritten_path_is_converted_to_a_matcher_on_the_original_path() {
    let stripped = PathRewrite::Swapped { from: "/api".to_owned(), to: String::new() };
    assert_eq!(path("/v1").map_to_original_path(&stripped), path("/api/v1"));
    let moved = PathRewrite::Swapped { from: "/old/".to_owned(), to: "/new/".to_owned() };
    assert_eq!(path("/new/x").map_to_original_path(&moved), path("/old/x"));
    assert_eq!(path("/new").map_to_original_path(&moved), Condition::Always);
    assert_eq!(path("/other").map_to_original_path(&moved), Condition::Never);
    let longer = PathRewrite::Swapped { from: String::new(), to: "/staff".to_owned() };
    assert_eq!(path("/staff").map_to_original_path(&longer), Condition::Always);
    assert_eq!(path("/staff/x").map_to_original_path(&longer), path("/x"));
    let expression = Condition::from_matcher("PathRegexp", "(?i)^/v1/");
    assert_eq!(
        expression.map_to_original_path(&stripped),
        Condition::from_matcher("PathRegexp", "(?i)^/api/v1/")
    );
    assert_eq!(
        path("/a").map_to_original_path(&PathRewrite::Fixed("/ab".to_owned())),
        Condition::Always
    );
    assert!(!path("/a").map_to_original_path(&PathRewrite::Unknown).is_translatable());
    let shortened = PathRewrite::Shortened("/".to_owned());
    let expression = |text: &str| Condition::from_matcher("PathRegexp", text);
    assert_eq!(path("/a").map_to_original_path(&shortened), expression("^/a(?s:.*)/$"));
    assert_eq!(expression("a$").map_to_original_path(&shortened), expression("a/$"));
}

#[test]
fn regex_is_unknown_only_where_it_would_have_to_match_what_a_rewrite_wrote() {
    let check = |regex: &str, rewrite: &PathRewrite, may_match: Option<&str>| {
        let mapped = Condition::from_matcher("PathRegexp", regex).map_to_original_path(rewrite);
        let widened = mapped.over_approximate().to_rule(RuleProtocol::Http);
        assert_eq!((!mapped.is_translatable()).then_some(&*widened), may_match, "{regex}");
    };
    let stripped = PathRewrite::Swapped { from: "/api".to_owned(), to: String::new() };
    let prefixed = PathRewrite::Swapped { from: String::new(), to: "/v1".to_owned() };
    let suffixed = PathRewrite::Lengthened(".html".to_owned());
    for rewrite in [&stripped, &prefixed, &suffixed] {
        for regex in [r"(?i)\.php$", "^/(a|b)/", "(^|/)admin(/|$)", r"/\.git", "^/wiki/(.*)$"] {
            check(regex, rewrite, None);
        }
        check(r"\badmin", rewrite, Some("PathPrefix(`/`)"));
    }
    check("^/v[0-9]+/", &stripped, None);
    check("^/v[0-9]+/", &prefixed, Some("PathPrefix(`/`)"));
    check("^/w[0-9]+/", &prefixed, None);
    check("^/v[0-9]+/", &suffixed, Some("PathRegexp(`^/v`)"));
}

/// Whether a condition on paths is met.
fn is_met(condition: &Condition, path: &str) -> bool {
    match condition {
        Condition::Always => true,
        Condition::Never => false,
        Condition::All(all) => all.iter().all(|it| is_met(it, path)),
        Condition::Any(all) => all.iter().any(|it| is_met(it, path)),
        Condition::Is("Path", exact) => path == exact[0],
        Condition::Is("PathPrefix", prefix) => path.starts_with(&prefix[0]),
        Condition::Is("PathRegexp", pattern) => {
            go_compat::go_regex::GoRegex::new(&pattern[0]).expect("an expression").is_match(path)
        }
        other => panic!("{other:?} is no known condition on paths"),
    }
}

fn path_matcher() -> impl Strategy<Value = Condition> {
    let regex = "(\\(\\?i\\))?\\^?(/|/|[abA]|[ab]|\\(a\\|b/\\)|\\[ab\\]|\\(\\^\\|/\\)a|\\.|\\(ab\\)\\*|\\(a\\|\\$\\)){1,5}(|||[*+?])(\\||||)[ab/]{0,2}\\$?";
    let regex = regex.prop_filter("a regex", |it| go_compat::go_regex::GoRegex::new(it).is_ok());
    prop_oneof![
        1 => "/[ab/]{0,4}".prop_map(|it| Condition::from_matcher("Path", it)),
        1 => "/[ab/]{0,4}".prop_map(|it| Condition::from_matcher("PathPrefix", it)),
        4 => regex.prop_map(|it| Condition::from_matcher("PathRegexp", it)),
    ]
}

proptest! {
    #[test]
    fn mapped_matcher_never_contradicts_the_matcher_on_the_rewritten_path(
        matcher in path_matcher(),
        from in "(/[ab/]{0,2})?",
        to in "(/[ab/]{0,3})?",
        rest in "/[abA/]{0,3}",
        suffix in "[ab/]{1,3}",
    ) {
        let swapped = PathRewrite::Swapped { from: from.clone(), to: to.clone() };
        let any_case = PathRewrite::SwappedAnyCase { from: from.clone(), to: to.clone() };
        for (rewrite, old, new) in [
            (swapped, format!("{from}{rest}"), format!("{to}{rest}")),
            (any_case, format!("{}{rest}", from.to_uppercase()), format!("{to}{rest}")),
            (PathRewrite::Shortened(suffix.clone()), format!("{rest}{suffix}"), rest.clone()),
            (PathRewrite::Lengthened(suffix.clone()), rest.clone(), format!("{rest}{suffix}")),
            (PathRewrite::Fixed(rest.clone()), "/".to_owned(), rest.clone()),
        ] {
            let mapped = matcher.map_to_original_path(&rewrite);
            let bounds = [mapped.under_approximate(), mapped.over_approximate()];
            let [must_match, may_match] = bounds.map(|it| is_met(&it, &old));
            let is_right = if is_met(&matcher, &new) { may_match } else { !must_match };
            prop_assert!(is_right, "{:?} became {:?} for {}", rewrite, mapped, old);
        }
    }
}

#[test]
fn matcher_on_a_path_with_appended_suffix_is_converted_to_match_the_original() {
    let expression = |text: &str| Condition::from_matcher("PathRegexp", text);
    let longer = PathRewrite::Lengthened(".html".to_owned());
    assert_eq!(
        Condition::from_matcher("Path", "/a.html").map_to_original_path(&longer),
        Condition::from_matcher("Path", "/a")
    );
    assert_eq!(expression(r"(?i)^/a\.html$").map_to_original_path(&longer), expression("(?i)^/a$"));
    assert_eq!(expression("(?i)^/a$").map_to_original_path(&longer), Condition::Never);
    assert_eq!(expression("(?i)^/a/").map_to_original_path(&longer), expression("(?i)^/a/"));
    assert_eq!(expression(r"\.html").map_to_original_path(&longer), Condition::Always);
    assert_eq!(path("/a").map_to_original_path(&longer), path("/a"));
    let folder = PathRewrite::Lengthened("index.html".to_owned());
    let either = path("/a/in").clone();
    assert_eq!(
        either.map_to_original_path(&folder),
        Condition::any([either, Condition::from_matcher("Path", "/a/")])
    );
}

#[test]
fn conditions_with_different_hosts_or_paths_are_disjoint() {
    let shop = Condition::host("shop.org");
    assert!(shop.and(&path("/a")).is_disjoint(&Condition::host("blog.org")));
    assert!(!shop.is_disjoint(&path("/a")));
    assert!(path("/a").is_disjoint(&path("/b")));
    assert!(!path("/a").is_disjoint(&path("/ab")));
    assert!(path("/ab").is_disjoint(&Condition::from_matcher("Path", "/a")));
    assert!(!path("/a").negate().is_disjoint(&path("/a")));
}
