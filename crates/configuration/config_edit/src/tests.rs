use config::validate_editable_name;
use serde_json::json;

use super::*;

/// Makes one change of a JSON path; `null` removes.
fn change(file: &str, text: &str, path: Json, value: Json) -> Result<String, EditError> {
    let path = serde_json::from_value(path).expect("a path");
    let value = (!value.is_null()).then_some(value);
    let format = FileFormat::from_file_name(file).expect("a format");
    edit(text, file, format, &DYNAMIC_SCHEMA, &[ValueEdit { path, value }])
}

/// Expects that a change replaces these lines by those, and nothing else.
fn check(file: &str, text: &str, path: Json, value: Json, old: &str, new: &str) {
    assert_eq!(text.matches(old).count(), 1, "{old:?} is there once");
    let changed =
        change(file, text, path.clone(), value).unwrap_or_else(|why| panic!("{path}: {why:?}"));
    assert_eq!(changed, text.replace(old, new), "{path}");
}

fn check_declined(text: &str, path: Json, value: Json, reason: EditErrorKind, line: u32) {
    let why = change("a.yml", text, path.clone(), value).expect_err("it is declined");
    let found = (why.kind, why.location.map_or(0, |place| place.line));
    assert_eq!(found, (reason, line), "{path}: {}", why.message);
}

const SITE: &str = "\u{feff}# sites
http:
    routers:
        # the shop
        shop:   # since 2021
            rule: >-
                Host(`shop.example.org`)
                && PathPrefix(`/`)
            middlewares:   # in order
            - auth   # first
            # then
            - 'zip'
            priority: \"20\"

        wiki: {rule: Host(`wiki.example.org`), service: wiki}   # Tom's
    services:
        wiki:
            loadBalancer:
                servers:
                -   url: http://10.0.0.1
                    weight: 1
                -   url: http://10.0.0.2   # spare
                healthCheck:
    middlewares: {}
";

#[test]
fn edited_yaml_value_keeps_its_quoting_or_block_style() {
    let rule = json!(["http", "routers", "shop", "rule"]);
    let old = "                Host(`shop.example.org`)\n                && PathPrefix(`/`)\n";
    check("a.yml", SITE, rule, json!("Host(`a.org`)"), old, "                Host(`a.org`)\n");
    let priority = json!(["http", "routers", "shop", "priority"]);
    check("a.yml", SITE, priority, json!(30), "priority: \"20\"", "priority: \"30\"");
    let zip = json!(["http", "routers", "shop", "middlewares", 1]);
    check("a.yml", SITE, zip, json!("it's"), "'zip'", "'it''s'");
}

#[test]
fn list_edit_touches_only_changed_items() {
    let path = json!(["http", "routers", "shop", "middlewares"]);
    check(
        "a.yml",
        SITE,
        path.clone(),
        json!(["auth", "fair", "zip"]),
        "- auth   # first\n",
        "- auth   # first\n            - fair\n",
    );
    check(
        "a.yml",
        SITE,
        path.clone(),
        json!(["fair", "auth", "zip"]),
        "- auth",
        "- fair\n            - auth",
    );
    check("a.yml", SITE, path, json!(["auth"]), "            # then\n            - 'zip'\n", "");
}

#[test]
fn mappings_inside_list_items_are_editable() {
    let server = |rest: &[Json]| {
        let path = ["http", "services", "wiki", "loadBalancer", "servers"].map(Json::from);
        Json::from(path.iter().chain(rest).cloned().collect::<Vec<_>>())
    };
    check(
        "a.yml",
        SITE,
        server(&[json!(0), json!("url")]),
        json!(null),
        "url: http://10.0.0.1\n                    ",
        "",
    );
    check(
        "a.yml",
        SITE,
        server(&[json!(1), json!("url")]),
        json!(null),
        "                -   url: http://10.0.0.2   # spare\n",
        "",
    );
    let last = "                -   url: http://10.0.0.2   # spare\n";
    let new = format!("{last}                    weight: 2\n");
    check("a.yml", SITE, server(&[json!(1), json!("weight")]), json!(2), last, &new);
}

#[test]
fn keys_are_inserted_into_empty_mappings_and_files() {
    let path = json!(["http", "middlewares", "zip", "compress"]);
    check(
        "a.yml",
        SITE,
        path,
        json!({}),
        "middlewares: {}\n",
        "middlewares:\n        zip:\n            compress: {}\n",
    );
    let path = json!(["http", "services", "wiki", "loadBalancer", "healthCheck", "path"]);
    check(
        "a.yml",
        SITE,
        path,
        json!("/up"),
        "healthCheck:\n",
        "healthCheck:\n                    path: /up\n",
    );
    let router = json!({"http": {"routers": {"a": {"rule": "Path(`/a`)", "tls": {}}}}});
    let written = "http:\n  routers:\n    a:\n      rule: Path(`/a`)\n      tls: {}\n";
    for text in ["", "# mine\n", "# mine", "---\n", "{}"] {
        let changed =
            change("a.yml", text, json!(["http"]), router["http"].clone()).expect("a text");
        let mine = if text.starts_with('#') { "# mine\n" } else { text.trim_matches(['{', '}']) };
        assert_eq!(changed.trim_end(), format!("{mine}{written}").trim_end(), "{text:?}");
    }
}

#[test]
fn value_can_be_replaced_by_another_type() {
    let path = json!(["http", "routers", "shop", "middlewares"]);
    let lines =
        "   # in order\n            - auth   # first\n            # then\n            - 'zip'\n";
    check(
        "a.yml",
        SITE,
        path,
        json!([]),
        &format!("middlewares:{lines}"),
        "middlewares: []   # in order\n",
    );
    let path = json!(["http", "services", "wiki", "loadBalancer", "servers", 1]);
    check("a.yml", SITE, path, json!("x"), "url: http://10.0.0.2   # spare", "x   # spare");
}

#[test]
fn multiline_strings_are_written_as_block_scalars() {
    let text = "tls:\n  certificates:\n    - certFile: a\n";
    let path = json!(["tls", "certificates", 0, "keyFile"]);
    let new = "- certFile: a\n      keyFile: |\n        -----BEGIN\n        abc\n";
    check("a.yml", text, path, json!("-----BEGIN\nabc\n"), "- certFile: a\n", new);
}

const SHARED: &str = "\
x-all: &all
  - zip
base: &base {service: s}
http:
  routers:
    a:
      <<: *base
      rule: Path(`/a`)
      middlewares: *all
    b: {rule: Path(`/b`),
        service: s}
";

#[test]
fn a_dotted_key_in_an_inline_table_can_be_replaced_and_extended() {
    let text = "x = { a.b = 1, c = 2 }\n";
    check("a.toml", text, json!(["x", "a"]), json!(3), "a.b = 1", "a = 3");
    check("a.toml", text, json!(["x", "a", "d"]), json!(3), "c = 2", "c = 2, a.d = 3");
}

#[test]
fn replacing_a_mapping_removes_an_anchor_with_its_aliases() {
    let old = "  a: &base {service: s}\n  b:\n    <<: *base\n";
    let text = format!("x-routers:\n{old}");
    check("a.yml", &text, json!(["x-routers"]), json!({"c": 1}), old, "  c: 1\n");
}

#[test]
fn replacing_a_mapping_is_declined_if_its_anchor_is_used_elsewhere() {
    let text = "x-routers:\n  a: 1\n  b: &base 2\nx-other: *base\n";
    check_declined(text, json!(["x-routers"]), json!({"c": 1}), EditErrorKind::Anchor, 2);
}

#[test]
fn edits_inside_anchors_and_multiline_flow_style_are_rejected() {
    check_declined(SHARED, json!(["x-all", 0]), json!("x"), EditErrorKind::Anchor, 2);
    check_declined(SHARED, json!(["x-all"]), json!(null), EditErrorKind::Anchor, 2);
    check_declined(
        SHARED,
        json!(["http", "routers", "a", "service"]),
        json!("t"),
        EditErrorKind::Anchor,
        7,
    );
    check_declined(
        SHARED,
        json!(["http", "routers", "a", "service"]),
        json!(null),
        EditErrorKind::Anchor,
        7,
    );
    check_declined(
        SHARED,
        json!(["http", "routers", "a", "middlewares", 0]),
        json!("x"),
        EditErrorKind::Anchor,
        9,
    );
    check_declined(
        SHARED,
        json!(["http", "routers", "b", "rule"]),
        json!("x"),
        EditErrorKind::Flow,
        10,
    );
    let path = json!(["http", "routers", "a", "middlewares"]);
    check("a.yml", SHARED, path, json!(null), "      middlewares: *all\n", "");
    let lines = "    b: {rule: Path(`/b`),\n        service: s}\n";
    check("a.yml", SHARED, json!(["http", "routers", "b"]), json!(null), lines, "");
}

#[test]
fn invalid_edit_path_reports_line_of_nearest_parent() {
    check_declined(
        SITE,
        json!(["http", "routers", "nobody"]),
        json!(null),
        EditErrorKind::NoSuchPlace,
        5,
    );
    check_declined(
        SITE,
        json!(["http", "routers", "shop", "middlewares", 3]),
        json!("x"),
        EditErrorKind::NoSuchPlace,
        10,
    );
    check_declined(
        SITE,
        json!(["http", "routers", "wiki", "rule", "x"]),
        json!("x"),
        EditErrorKind::NoSuchPlace,
        15,
    );
    check_declined(SITE, json!(["http", "routers", 0]), json!("x"), EditErrorKind::NoSuchPlace, 5);
    check_declined("a: [\n", json!(["a"]), json!("x"), EditErrorKind::Syntax, 1);
    check_declined("- a\n", json!(["a"]), json!("x"), EditErrorKind::Syntax, 1);
}

#[test]
fn edits_involving_template_syntax_are_rejected() {
    let text = "http:\n  routers: # {{ range }}\n";
    check_declined(text, json!(["http", "routers", "a"]), json!({}), EditErrorKind::Template, 2);
    // It would be run when the file is read again.
    let path = json!(["http", "routers", "wiki", "rule"]);
    check_declined(SITE, path, json!("{{ env `TOKEN` }}"), EditErrorKind::Template, 15);
    let split = [("a", "x: '{"), ("b", "{ env }'")]
        .map(|(key, text)| ValueEdit { path: vec![key.into()], value: Some(json!(text)) });
    assert!(edit("", "a.yml", FileFormat::Yaml, &DYNAMIC_SCHEMA, &split).is_ok());
}

#[test]
fn edit_of_oversized_file_is_rejected() {
    let text = format!("a: 1\n#{}\n", "x".repeat(BYTES_MAX));
    check_declined(&text, json!(["a"]), json!(2), EditErrorKind::TooLarge, 0);
}

#[test]
fn batch_of_edits_fails_entirely_if_one_edit_is_invalid() {
    let change = |path: Json, value| ValueEdit {
        path: serde_json::from_value(path).expect("a path"),
        value,
    };
    let good = change(json!(["http", "routers", "shop"]), None);
    let bad = change(json!(["http", "nobody"]), None);
    let both = [good.clone(), bad];
    assert!(edit(SITE, "a.yml", FileFormat::Yaml, &DYNAMIC_SCHEMA, &both).is_err());
    let twice = [good, change(json!(["http", "routers", "wiki"]), None)];
    let changed = edit(SITE, "a.yml", FileFormat::Yaml, &DYNAMIC_SCHEMA, &twice).expect("a text");
    assert!(!changed.contains("routers"), "{changed}");
}

const TABLES: &str = "\
# sites
[http.routers.shop]
rule = 'Host(`shop.example.org`)'   # old
middlewares = [
  \"auth\",   # first
  \"zip\"
]

[http.routers.shop.tls]
options = \"o\"

# wiki
[http.routers.wiki]
rule = \"Host(`wiki.example.org`)\"

[http.services.s.loadBalancer]
sticky.cookie.name = \"c\"
servers = [{ url = \"http://a\" }]

[[tls.certificates]]
certFile = \"a\"
";

#[test]
fn toml_edits_match_surrounding_style() {
    let check = |path, value, old: &str, new: &str| check("a.toml", TABLES, path, value, old, new);
    check(
        json!(["http", "routers", "shop", "rule"]),
        json!("Path(`/`)"),
        "'Host(`shop.example.org`)'",
        "'Path(`/`)'",
    );
    check(
        json!(["http", "routers", "shop", "middlewares", 2]),
        json!("fair"),
        "  \"zip\"\n",
        "  \"zip\",\n  \"fair\"\n",
    );
    check(
        json!(["http", "routers", "shop", "middlewares", 0]),
        json!(null),
        "  \"auth\",   # first\n",
        "",
    );
    check(
        json!(["http", "routers", "shop", "priority"]),
        json!(3),
        "]\n\n[http.routers.shop.tls]",
        "]\npriority = 3\n\n[http.routers.shop.tls]",
    );
    check(
        json!(["http", "routers", "shop", "tls", "options"]),
        json!(null),
        "\n[http.routers.shop.tls]\noptions = \"o\"\n",
        "\n",
    );
    let balancer = json!(["http", "services", "s", "loadBalancer", "sticky", "cookie", "secure"]);
    check(balancer, json!(true), "name = \"c\"\n", "name = \"c\"\nsticky.cookie.secure = true\n");
    let wiki = "rule = \"Host(`wiki.example.org`)\"\n";
    let new = format!("{wiki}\n[http.routers.blog]\nrule = \"Path(`/b`)\"\ntls = {{}}\n");
    check(json!(["http", "routers", "blog"]), json!({"rule": "Path(`/b`)", "tls": {}}), wiki, &new);
    let new = "certFile = \"a\"\n\n[[tls.certificates]]\ncertFile = \"b\"\n";
    check(json!(["tls", "certificates", 1]), json!({"certFile": "b"}), "certFile = \"a\"\n", new);
    check(
        json!(["tls", "certificates", 0]),
        json!(null),
        "\n[[tls.certificates]]\ncertFile = \"a\"\n",
        "\n",
    );
}

#[test]
fn unsafe_file_names_are_rejected() {
    for file in ["a.yml", "sites/a b.toml", "é.yaml"] {
        assert_eq!(validate_editable_name(file), Ok(()), "{file}");
    }
    let wrong = [
        "",
        "a",
        "a.json",
        "a.yml.txt",
        "a.YML",
        "../a.yml",
        "a/../b.yml",
        "/a.yml",
        "a//b.yml",
        "./a.yml",
        ".a.yml",
        ".git/a.yml",
        "a\\..\\b.yml",
        "a\n.yml",
        "a\0.yml",
        "c:a.yml",
        ".yml",
        "a.yml/",
        "..yml",
    ];
    for file in wrong {
        assert!(validate_editable_name(file).is_err(), "{file:?}");
    }
}

const SECRETS: &str = "\
http:
  middlewares:
    login:
      basicAuth:
        users:
          - kim:$2y$05$abc   # Kim
          - 'tom:$2y$05$def'
        # - old:$2y$05$ghi
        usersFile: /run/users
    headers:
      headers:
        customRequestHeaders: {Authorization: Basic eDp5, X-Site: a}
    oidc:
      oidc: {issuer: https://id.example.org, clientId: shop, clientSecret: sesame}
    plugged:
      plugin:
        other: {apiKey: k1, level: 3}
  services:
    secret-service:
      loadBalancer:
        servers: [{url: http://me:pass@10.0.0.1}]
";

#[test]
fn secrets_are_redacted_and_restored_on_save() {
    let shown = redact_text(SECRETS, FileFormat::Yaml, &DYNAMIC_SCHEMA);
    for secret in ["abc", "def", "ghi", "eDp5", "sesame", "k1", "pass"] {
        assert!(!shown.contains(secret), "{secret}: {shown}");
    }
    for text in [
        "\"kim:***\"   # ***",
        "usersFile: /run/users",
        "X-Site: a",
        "clientId: shop",
        "level: 3",
        "secret-service",
    ] {
        assert!(shown.contains(text), "{text}: {shown}");
    }
    let back =
        |text: &str| restore_all_secrets(text, SECRETS, "a.yml", FileFormat::Yaml, &DYNAMIC_SCHEMA);
    assert_eq!(back(&shown).as_deref(), Ok(SECRETS));
    let without_kim = shown.replace("          - \"kim:***\"   # ***\n", "");
    assert_eq!(back(&without_kim), Ok(SECRETS.replace("          - kim:$2y$05$abc   # Kim\n", "")));
    let plain = shown.replace("clientSecret: \"***\"", "clientSecret: ***");
    assert_eq!(back(&plain).as_deref(), Ok(SECRETS));
    for wrong in ["a: ***\n", "http: {middlewares: {login: {basicAuth: {users: [***]}}}}\n"] {
        assert!(back(wrong).is_err(), "{wrong}");
    }
    for line in redact_to_lines(SECRETS, FileFormat::Yaml, &DYNAMIC_SCHEMA) {
        assert!(
            !["abc", "def", "ghi", "eDp5", "sesame", "k1", "me:pass"]
                .iter()
                .any(|it| line.contains(it)),
            "{line}"
        );
    }
}

#[test]
fn ambiguous_redacted_list_items_are_not_restored() {
    let text = "a: {tokens: [one, two]}\n";
    let back =
        |new: &str| restore_all_secrets(new, text, "a.yml", FileFormat::Yaml, &DYNAMIC_SCHEMA);
    assert_eq!(back("a: {tokens: [\"***\", \"***\"]}\n").as_deref(), Ok(text));
    assert!(back("a: {tokens: [\"***\"]}\n").is_err());
    assert!(back("a: {tokens: [new, \"***\", \"***\"]}\n").is_err());
}

#[test]
fn secrets_of_toml_are_hidden_too() {
    let text =
        "[http.middlewares.a.basicAuth]\nusers = [\"kim:$2y$05$abc\"]\n[x]\npassword = 'p'\n";
    let shown = redact_text(text, FileFormat::Toml, &DYNAMIC_SCHEMA);
    assert!(!shown.contains("abc") && !shown.contains("'p'"), "{shown}");
    assert_eq!(
        restore_all_secrets(&shown, text, "a.toml", FileFormat::Toml, &DYNAMIC_SCHEMA).as_deref(),
        Ok(text)
    );
}

#[test]
fn only_texts_that_need_quotes_get_them() {
    let check = |value: &str, plain: bool| {
        let changed = change("a.yml", "a: x   # b\n", json!(["a"]), json!(value)).expect("a text");
        let written = if plain { value.to_owned() } else { format!("\"{value}\"") };
        assert_eq!(changed, format!("a: {written}   # b\n"));
    };
    for value in [
        ":8080",
        "-a",
        "--x=y",
        "?a",
        "~/x",
        "a,b",
        "a]",
        "a#b",
        "a:b",
        "http://a/#b",
        "on",
        "2001-01-01",
        "1.2.3",
    ] {
        check(value, true);
    }
    for value in [
        "*.a.org", "&a", "@a", "%a", "- a", "-", ":", "a: b", "a:", "a #b", "[a", "true", "20",
        "1e3", "~", "=", "---",
    ] {
        check(value, false);
    }
}
