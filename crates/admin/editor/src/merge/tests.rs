//! Merges of two edits of one file.

use super::*;

const BASE: &str = "\
http:
  routers:
    # Ask Tom.
    shop:
      rule: Host(`shop`)
      service: shop
      middlewares: [limit, login]
  services:
    shop:
      loadBalancer:
        healthCheck:
          path: /health
        servers:
          - url: http://a
          - url: http://b
";

type Edit = (&'static str, &'static str);

fn merge_edits(file: &str, base: &str, [mine, theirs]: [Edit; 2], side: MergeSide) -> MergedFile {
    let [mine, theirs] = [mine, theirs].map(|(old, new)| {
        assert!(base.contains(old), "{old}");
        base.replacen(old, new, 1)
    });
    merge_file(file, Versions { base, mine: &*mine, theirs: &*theirs }, side)
}

/// Expects the text that one user gets who makes these edits, in either order of the sides.
#[track_caller]
fn check_merged(file: &str, base: &str, [one, other]: [Edit; 2], expected: &[Edit]) {
    let expected = expected.iter().fold(base.to_owned(), |text, it| text.replacen(it.0, it.1, 1));
    for edits in [[one, other], [other, one]] {
        let merged = merge_edits(file, base, edits, MergeSide::Theirs);
        assert_eq!((merged.text, merged.conflicts), (expected.clone(), BTreeSet::new()));
    }
}

#[track_caller]
fn check_independent(edits: [Edit; 2]) {
    check_merged("a.yml", BASE, edits, &edits);
}

#[track_caller]
fn check_conflict([one, other]: [Edit; 2], path: &str) {
    for edits in [[one, other], [other, one]] {
        let conflicts = merge_edits("a.yml", BASE, edits, MergeSide::Theirs).conflicts;
        assert_eq!(Vec::from_iter(conflicts.iter().map(|it| it.join("."))), [path]);
    }
}

#[test]
fn changes_of_different_values_merge_with_their_comments() {
    check_independent([("Host(`shop`)", "Host(`store`) # new"), ("service: shop", "service: s")]);
    check_independent([("Ask Tom", "Ask Kim"), ("Host(`shop`)", "Host(`store`)")]);
    check_independent([("service: shop", "service: shop # why"), ("service: shop", "service: s")]);
    check_independent([("http://a", "http://c"), ("http://b", "http://b\n            weight: 2")]);
    check_independent([
        ("          - url: http://a\n", ""),
        ("http://b", "http://b\n          - url: http://c"),
    ]);
    check_independent([("[limit, ", "[first, limit, "), ("login]", "login, cache]")]);
}

#[test]
fn one_server_can_get_an_address_and_a_weight() {
    let edits = [("http://a", "http://c"), ("http://a", "http://a\n            weight: 2")];
    check_merged("a.yml", BASE, edits, &[("http://a", "http://c\n            weight: 2")]);
}

#[test]
fn objects_that_are_added_at_one_place_both_stay() {
    let [wiki, news] = ["wiki", "news"].map(|name| {
        format!("    # The {name}.\n    {name}:\n      service: shop\n      rule: Host(`{name}`)\n")
    });
    for base in ["", "{}\n", "http:\n  routers:\n"] {
        let [mine, theirs] = [&wiki, &news].map(|it| format!("http:\n  routers:\n{it}"));
        let texts = Versions { base, mine: &*mine, theirs: &*theirs };
        assert_eq!(merge_file("a.yml", texts, MergeSide::Theirs).text, theirs.clone() + &wiki);
    }
}

#[test]
fn toml_and_windows_line_ends_merge() {
    let base = "[http.routers.a]\r\nrule = \"one\"\r\nservice = \"s\"\r\n";
    let edits = [
        ("\"one\"", "\"two\" # new"),
        ("\"s\"\r\n", "\"t\"\r\n\r\n[http.routers.b]\r\nrule = \"b\"\r\n"),
    ];
    check_merged("a.toml", base, edits, &edits);
}

#[test]
fn changes_of_the_same_value_conflict() {
    check_conflict([("`shop`", "`a`"), ("`shop`", "`b`")], "http.routers.shop.rule");
    let servers = "http.services.shop.loadBalancer.servers";
    check_conflict([("http://a", "http://c"), ("http://a", "http://d")], servers);
    check_conflict([("          - url: http://a\n", ""), ("http://a", "http://d")], servers);
    let routers = |rule| ("  services:", rule);
    let added = ["    new: {rule: a}\n  services:", "    new: {service: b}\n  services:"];
    check_conflict(added.map(routers), "http.routers.new");
}

#[test]
fn merge_invents_no_meaning_that_neither_side_has_written() {
    let middlewares = "http.routers.shop.middlewares";
    check_conflict([("login]", "login, cache]"), ("login]", "login, sso]")], middlewares);
    check_conflict([("limit, ", ""), (", login", "")], middlewares);
    let removal = ("        healthCheck:\n          path: /health\n", "");
    let addition = ("/health", "/health\n          interval: 1s");
    check_conflict([removal, addition], "http.services.shop.loadBalancer.healthCheck");
}

#[test]
fn option_names_match_in_any_case() {
    let added = ["priority: 1\n      service: shop", "Priority: 2\n      service: shop"];
    let merged =
        merge_edits("a.yml", BASE, added.map(|it| ("service: shop", it)), MergeSide::Theirs);
    assert_eq!(merged.conflicts.len(), 1);
}

#[test]
fn the_preferred_side_wins_only_its_conflicts() {
    let edits = [
        ("`shop`)", "`a`)\n      priority: 1"),
        ("`shop`)\n      service: shop", "`b`)\n      service: s"),
    ];
    for (side, host) in [(MergeSide::Mine, "a"), (MergeSide::Theirs, "b")] {
        let merged = parse_values("a.yml", &merge_edits("a.yml", BASE, edits, side).text);
        let expected = json!({
            "rule": format!("Host(`{host}`)"), "service": "s", "priority": 1, "middlewares": ["limit", "login"],
        });
        assert_eq!(merged.expect("values")["http"]["routers"]["shop"], expected);
    }
}

#[test]
fn templates_and_syntax_errors_conflict_as_whole_texts() {
    check_conflict([("Ask Tom", "{{ env \"A\" }}"), ("http://b", "http://c")], "");
    check_conflict([("login]", "login"), ("http://b", "http://c")], "");
}

#[test]
fn conflicts_show_both_values_without_secrets() {
    let [base, mine, theirs] = ["one", "two", "three"].map(|it| {
        format!("http: {{middlewares: {{m: {{oidc: {{clientId: {it}, clientSecret: s-{it}}}}}}}}}")
    });
    let texts = Versions { base: &*base, mine: &*mine, theirs: &*theirs };
    let shown =
        describe_conflicts("a.yml", &merge_file("a.yml", texts, MergeSide::Mine).conflicts, texts);
    let values = Vec::from_iter(shown.iter().map(|it| json!([it["mine"], it["theirs"]])));
    assert_eq!(values, [json!(["two", "three"]), json!(["***", "***"])]);
}
