use super::*;
use crate::{DYNAMIC_SCHEMA, check_still_redacted, restore_all_secrets, restore_secret_values};

/// Expects that no view of a text has `s3cret`, and that the shown text comes back with the same meaning.
#[track_caller]
fn check(text: &str, format: FileFormat) {
    let shown = redact_text(text, format, &DYNAMIC_SCHEMA);
    let lines = redact_to_lines(text, format, &DYNAMIC_SCHEMA);
    assert!(!shown.contains("s3cret") && !lines.concat().contains("s3cret"), "{shown}\n{lines:?}");
    assert!(shown.contains("visible") && lines.concat().contains("visible"), "{shown}");
    assert_eq!(lines.len(), text.lines().count());
    let back =
        restore_all_secrets(&shown, text, "a", format, &DYNAMIC_SCHEMA).expect("the secrets");
    let [one, other] =
        [text, &back].map(|it| config::parse::parse(it, "a", format).expect("a tree"));
    assert!(crate::expected_tree::is_same_tree(&one, &other), "{back}");
    assert_eq!(back.matches("s3cret").count(), text.matches("s3cret").count(), "{back}");
}

fn middleware(settings: &str) -> String {
    format!("http:\n  middlewares:\n    visible:\n      {settings}\n")
}

#[test]
fn secrets_are_found_in_any_yaml_spelling() {
    for settings in [
        "oidc:\n        clientSecret: |\n          s3cret\n\n          s3cret\n        clientId: a",
        "oidc:\n        clientSecret: >- # a\n\n          s3cret\n        clientId: a",
        "oidc:\n        clientSecret:\n          s3cret\n          s3cret",
        "OIDC: {clientId: \"é€\", CLIENTSECRET: 's3cret\n        s3cret'}",
        "oidc: {\"client\\u0053ecret\": !!str &a s3cret}",
        "oidc: {<<: {clientSecret: s3cret}}",
        "oidc: {clientId: &a s3cret, clientSecret: *a}",
        "oidc: {clientSecret: [s3cret, {a: s3cret}]}",
        "oidc: {clientSecrt: s3cret}",
        "basicAuth: {users: {0: 'a:s3cret'}}",
        "basicAuth:\n        users:\n        - ann: s3cret",
        "headers: {customRequestHeaders: {cookie: s3cret}}",
        "jwt: {jwksFile: '{\"keys\": [{\"k\": \"s3cret\"}]}'}",
        "forwardAuth: {address: 'http://a:s3cret,s3cret@b'}",
        "compress: {} # password: s3cret",
        "compress: {}\n# keyFile: |\n#   s3cret",
        "compress: {}\n---\na: s3cret",
    ] {
        let text = middleware(settings);
        check(&text, FileFormat::Yaml);
        check(&format!("\u{feff}{}", text.replace('\n', "\r\n")), FileFormat::Yaml);
    }
    check(
        "tls: {certificates: [{certFile: visible, keyFile: \"s3cret\\ns3cret\"}]}",
        FileFormat::Yaml,
    );
}

#[test]
fn users_in_one_string_are_redacted_and_restored_one_by_one() {
    let with_users = |users: &str| middleware(&format!("basicAuth: {{users: {users}}}"));
    let redact = |text: &str| redact_text(text, FileFormat::Yaml, &DYNAMIC_SCHEMA);
    let old = with_users("'ann:s3cret1, kim:s3cret2,s3cret3,'");
    check(&old, FileFormat::Yaml);
    assert_eq!(redact(&old), with_users(r#""ann:***,kim:***,***,""#));
    let restore = |users: &str| {
        restore_secret_values(&with_users(users), &old, "a", FileFormat::Yaml, &DYNAMIC_SCHEMA).ok()
    };
    assert_eq!(restore("['kim:***', 'tom:a']"), Some(with_users(r#"["kim:s3cret2", 'tom:a']"#)));
    assert_eq!(restore("'ann:***'"), Some(with_users(r#""ann:s3cret1""#)));
    assert_eq!(restore("['tom:***']"), None);
    // An item of a list is one account, whatever it contains.
    assert_eq!(redact(&with_users("['ann:a,s3cret:b']")), with_users(r#"["ann:***"]"#));
}

#[test]
fn secrets_are_found_in_any_toml_spelling() {
    for text in [
        "[http.middlewares.visible.oidc]\nclientSecret = '''\ns3cret\ns3cret'''\n",
        "http.middlewares.visible = {oidc = {clientId = \"é\", \"clientSecret\" = \"s3cret\"}}#token=s3cret\n",
        "[[tls.certificates]]\ncertFile = 'visible'\nkeyFile = \"\"\"\n-----BEGIN X-----\ns3cret\n\"\"\"\n",
        "[http.services.visible.loadBalancer.fastcgi.params]\nA = 's3cret'\n",
    ] {
        check(text, FileFormat::Toml);
    }
}

#[test]
fn unparsable_text_still_has_secrets_redacted() {
    for text in [
        middleware("oidc: {clientSecret:\ns3cret\n  - s3cret: ["),
        middleware("oidc: {&a s3cret: 1, clientSecret: *a}"),
        middleware("oidc:\r        clientSecret: s3cret"),
        middleware("{{ if x }}\n  rule: a # s3cret\n  service: [a, {x: s3cret}]\n s3cret="),
    ] {
        let shown = redact_text(&text, FileFormat::Yaml, &DYNAMIC_SCHEMA);
        assert!(!shown.contains("s3cret") && shown.contains("    visible:\n"), "{shown}");
    }
}

#[test]
fn redacted_secret_is_not_restored_if_its_placeholder_was_moved() {
    let old =
        "a: {users: ['ann:s3cret'], url: 'http://a:s3cret@h', token: s3cret}\n# password: s3cret\n";
    let old = &old.replace(
        "a: {users: ['ann:s3cret'],",
        "http: {middlewares: {m: {basicAuth: {users: ['ann:s3cret']}}}}\na: {",
    );
    for moved in [
        "b: 'ann:***'",
        "http: {middlewares: {n: {basicAuth: {users: ['ann:***']}}}}",
        "b: 'http://***@h'",
        "a: {url: 'http://***@other'}",
        "a: {token: &x '***', shown: *x}",
        "b: '# ***'",
        "b: |\n  # ***\n",
        "a: {}\n---\n***",
    ] {
        assert!(
            restore_all_secrets(moved, old, "a", FileFormat::Yaml, &DYNAMIC_SCHEMA).is_err(),
            "{moved}"
        );
        let values = restore_secret_values(moved, old, "a", FileFormat::Yaml, &DYNAMIC_SCHEMA);
        assert!(!values.unwrap_or_default().contains("s3cret"), "{moved}");
    }
}

#[test]
fn restored_secret_with_a_comma_is_quoted_in_a_flow_mapping() {
    let back = restore_all_secrets(
        "a: {token: '***'}",
        "a:\n  token: x,s3cret\n",
        "a",
        FileFormat::Yaml,
        &DYNAMIC_SCHEMA,
    );
    assert_eq!(back.as_deref(), Ok("a: {token: \"x,s3cret\"}"));
}

#[test]
fn secret_of_a_removed_list_item_is_not_restored_into_the_next_item() {
    let old = middleware("hmac: {keys: [{id: a, key: one}, {id: b, key: two}]}");
    let new = middleware("hmac: {keys: [{id: b, key: '***'}]}");
    assert!(restore_all_secrets(&new, &old, "a", FileFormat::Yaml, &DYNAMIC_SCHEMA).is_err());
}

#[test]
fn moved_list_item_does_not_get_the_secret_of_another() {
    let keys = |[one, other]: [(&str, &str); 2]| {
        let item = |(id, key): (&str, &str)| format!("{{id: {id}, key: {key}}}");
        middleware(&format!("hmac: {{keys: [{}, {}]}}", item(one), item(other)))
    };
    let old = keys([("a", "one"), ("b", "two")]);
    let restore =
        |new| restore_all_secrets(&keys(new), &old, "a", FileFormat::Yaml, &DYNAMIC_SCHEMA);
    let mask = "'***'";
    assert!(restore([("b", mask), ("c", "three")]).is_err());
    assert!(restore([("c", "three"), ("a", mask)]).is_err());
    assert!(restore([("b", mask), ("a", mask)]).is_err());
    assert_eq!(restore([("c", "three"), ("b", mask)]), Ok(keys([("c", "three"), ("b", "two")])));
    assert_eq!(restore([("x", mask), ("b", mask)]), Ok(keys([("x", "one"), ("b", "two")])));
}

#[test]
fn edit_cannot_expose_secret_by_renaming_its_header() {
    let old = middleware("oidc: {headers: [{name: Authorization, value: s3cret}]}");
    let check = |new: &str| check_still_redacted(new, &old, "a", FileFormat::Yaml, &DYNAMIC_SCHEMA);
    assert!(check(&old.replace("Authorization", "X-Shown")).is_err());
    assert_eq!(check(&old.replace("Authorization", "Cookie")), Ok(()));
}

#[test]
fn comments_that_annotate_a_secret_are_hidden() {
    for settings in [
        "basicAuth:\n        users: 'ann:hash' # ann:s3cret",
        "basicAuth:\n        users: ['ann:hash', 'tom:hash'] # s3cret for both",
        "basicAuth:\n        users:\n          # ann / s3cret\n          - ann:hash",
        "basicAuth:\n        # ann:s3cret\n        # since May\n        users:\n          - ann:hash",
        "basicAuth:\n        users: # s3cret\n          - ann:hash",
    ] {
        check(&middleware(settings), FileFormat::Yaml);
    }
    check(
        "[http.middlewares.visible.basicAuth]\nusers = ['ann:hash'] # s3cret\n",
        FileFormat::Toml,
    );
    let text =
        middleware("basicAuth:\n        realm: a # kept\n        users: [a:hash]\n# also kept");
    assert_eq!(redact_text(&text, FileFormat::Yaml, &DYNAMIC_SCHEMA).matches("kept").count(), 2);
}
