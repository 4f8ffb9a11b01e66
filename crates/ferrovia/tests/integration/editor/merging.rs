//! Edits and undos that meet later changes of their file.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cluster_files::add_site;
use super::cluster_fixture::{nodes, start};
use super::{Answer, HASH, SHOP, Stage, TOKEN};

/// By name: the priority, description, status and body of each site, as small numbers.
type Sites = BTreeMap<&'static str, [u16; 4]>;

const NAMES: [&str; 4] = ["blog", "news", "shop", "wiki"];

/// Several users create, change and delete sites, by path and as text, each starting from a version
/// that may be outdated. Others undo any earlier change, also an undo.
#[test]
fn interleaved_edits_deletions_and_undos_match_a_model() {
    for (seed, file) in [(1, "sites.yml"), (2, "sites.toml")] {
        let stage = Stage::with_token(&[("r.yml", SHOP)]);
        let mut random = fastrand::Rng::with_seed(seed);
        // The version after change number `n` is at index `n`.
        let mut versions = vec![(Sites::new(), read(&stage, file)["hash"].clone())];
        let mut counts = BTreeMap::new();
        for step in 0..90 {
            let current = versions[versions.len() - 1].0.clone();
            let is_undo = versions.len() > 1 && random.u8(..3) == 0;
            let oldest = if is_undo { 1 } else { versions.len().saturating_sub(6) };
            let at = random.usize(oldest..versions.len());
            let (base, hash) = &versions[at];
            let (mine, (status, answer)) = match is_undo {
                true => (versions[at - 1].0.clone(), undo(&stage, at)),
                false => {
                    let (mine, changes) = random_edit(&mut random, file, base);
                    let body = json!({"changes": changes, "base": {file: hash}});
                    (mine, stage.call("POST apply", TOKEN, &body))
                }
            };
            let context = format!("seed {seed}, step {step}: {answer}\n{}", stage.file(file));
            let expected = merge_sites(base, &mine, &current);
            assert_eq!(answer["conflicts"].is_array(), expected.is_none(), "{context}");
            *counts.entry((is_undo, expected.is_some())).or_insert(0) += 1;
            let expected = expected.unwrap_or_else(|| current.clone());
            assert!(status == 200 || status == 409 && expected == current, "{context}");
            let stored = read(&stage, file);
            assert_eq!(stored_sites(&stored["value"]), expected, "{context}");
            for name in NAMES {
                let status = expected.get(name).map_or(404, |fields| 200 + fields[2]);
                assert_eq!(stage.0.get(name, "/").0, status.to_string(), "{name}, {context}");
            }
            if answer["number"].is_u64() {
                versions.push((expected, stored["hash"].clone()));
            }
        }
        assert_eq!(counts.len(), 4, "edits and undos both merge and conflict: {counts:?}");
    }
}

/// The model. Returns `None` for a conflict.
fn merge_sites(base: &Sites, mine: &Sites, theirs: &Sites) -> Option<Sites> {
    fn pick<T: PartialEq>(base: T, mine: T, theirs: T) -> Option<T> {
        match (mine == base, theirs == base) {
            (true, _) => Some(theirs),
            (_, true) => Some(mine),
            _ => (mine == theirs).then_some(mine),
        }
    }
    let mut merged = Sites::new();
    for name in NAMES {
        let site = match [base, mine, theirs].map(|sites| sites.get(name).copied()) {
            [Some(base), Some(mine), Some(theirs)] => {
                let [a, b, c, d] = [0, 1, 2, 3].map(|at| pick(base[at], mine[at], theirs[at]));
                Some([a?, b?, c?, d?])
            }
            [base, mine, theirs] => pick(base, mine, theirs)?,
        };
        merged.extend(site.map(|fields| (name, fields)));
    }
    Some(merged)
}

fn random_edit(random: &mut fastrand::Rng, file: &str, base: &Sites) -> (Sites, Value) {
    let (mut mine, name) = (base.clone(), NAMES[random.usize(..NAMES.len())]);
    match mine.get_mut(name) {
        None => _ = mine.insert(name, [1; 4]),
        Some(_) if random.u8(..4) == 0 => _ = mine.remove(name),
        Some(fields) => {
            let field = &mut fields[random.usize(..4)];
            *field = (*field + random.u16(..2)) % 3 + 1;
        }
    }
    if random.u8(..3) == 0 {
        let text = render(file, &mine);
        return (mine, json!([{"file": file, "text": text}]));
    }
    let change = |(section, value): (&str, Option<Value>)| match value {
        Some(value) => json!({"file": file, "path": ["http", section, name], "value": value}),
        None => json!({"file": file, "path": ["http", section, name], "remove": true}),
    };
    let objects = [0, 1].map(|at| mine.get(name).map(|it| site_objects(name, *it)[at].clone()));
    let changes = ["routers", "services"].into_iter().zip(objects).map(change).collect();
    (mine, changes)
}

fn site_objects(name: &str, [priority, description, status, body]: [u16; 4]) -> [Value; 2] {
    let (rule, description) = (format!("Host(`{name}`)"), format!("v{description}"));
    [
        json!({"rule": rule, "service": name, "priority": priority, "description": description}),
        json!({"answer": {"status": 200 + status, "body": format!("v{body}")}}),
    ]
}

/// Writes the file as a user might, in another layout than the editor's.
fn render(file: &str, sites: &Sites) -> String {
    let options = |object: &Value, start: &str, separator: &str| -> String {
        let options = object.as_object().expect("a mapping").iter().rev();
        options.map(|(key, value)| format!("{start}{key}{separator}{value}\n")).collect()
    };
    let (mut routers, mut services) = (String::new(), String::new());
    for (name, fields) in sites {
        let [router, service] = site_objects(name, *fields);
        if file.ends_with(".toml") {
            routers += &format!("[http.routers.{name}]\n{}", options(&router, "", " = "));
            let answer = options(&service["answer"], "", " = ");
            services += &format!("[http.services.{name}.answer]\n{answer}");
        } else {
            routers += &format!("    {name}:\n{}", options(&router, "      ", ": "));
            services += &format!("    {name}: {service}\n");
        }
    }
    match sites.is_empty() || file.ends_with(".toml") {
        true => routers + &services,
        false => format!("http:\n  routers:\n{routers}  services:\n{services}"),
    }
}

fn stored_sites(file: &Value) -> Sites {
    let site = |name: &'static str| {
        let (router, answer) =
            (&file["http"]["routers"][name], &file["http"]["services"][name]["answer"]);
        assert_eq!(router.is_null(), answer.is_null(), "{file}");
        let fields =
            [&router["priority"], &router["description"], &answer["status"], &answer["body"]];
        let [a, b, c, d] =
            fields.map(|it| it.as_str()?.trim_start_matches('v').parse::<u16>().ok());
        Some((name, [a?, b?, c? - 200, d?]))
    };
    NAMES.into_iter().filter_map(site).collect()
}

fn read(stage: &Stage, file: &str) -> Value {
    stage.call(&format!("GET files?file={file}"), TOKEN, &Value::Null).1
}

fn undo(stage: &Stage, number: usize) -> Answer {
    stage.call(&format!("POST history/{number}/undo"), TOKEN, &json!({}))
}

#[test]
fn deleted_site_returns_with_its_secrets_and_comments_after_changes_by_hand() {
    let wiki = "    # Ask Kim.\n    wiki:\n      service: s\n      rule: Host(`wiki`)\n      middlewares: [login]\n";
    let login =
        format!("  middlewares:\n    login:\n      basicAuth:\n        users: ['kim:{HASH}']\n");
    let text = SHOP.replace("  services:", &format!("{wiki}{login}  services:"));
    let stage = Stage::with_token(&[("r.yml", &text)]);
    stage.applied(json!([{"file": "r.yml", "text": SHOP}]));
    let news = "    news:\n      service: s\n      rule: Host(`news`)\n";
    let by_hand =
        |text: &str| text.replace("      service: s\n", &format!("      service: s\n{news}"));
    stage.0.apply_file("r.yml", &by_hand(SHOP));
    let (status, answer) = undo(&stage, 1);
    assert_eq!(status, 200, "{answer}");
    assert_eq!(stage.file("r.yml"), text.replace(wiki, &format!("{news}{wiki}")));
    assert_eq!(["wiki", "news"].map(|host| stage.0.get(host, "/").0), ["401", "200"]);
}

#[test]
fn undo_keeps_or_restores_the_redirect_to_https_that_sites_share() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let shared = json!(["http", "middlewares", "to-https"]);
    let add = |name: &str| {
        let router =
            json!({"rule": format!("Host(`{name}`)"), "service": "s", "middlewares": ["to-https"]});
        json!({"path": ["http", "routers", name], "value": router})
    };
    let remove = |path: Value| json!({"path": path, "remove": true});
    let redirect = json!({"path": shared, "value": {"redirectScheme": {"scheme": "https"}}});
    let check_undo = |number, expected: [&str; 2]| {
        let (status, answer) = undo(&stage, number);
        assert_eq!(status, 200, "{answer}");
        assert_eq!(["wiki", "news"].map(|host| stage.0.get(host, "/").0), expected);
    };
    stage.applied(json!([add("wiki"), redirect]));
    stage.applied(json!([add("news")]));
    check_undo(1, ["404", "302"]);
    stage.applied(json!([remove(json!(["http", "routers", "news"])), remove(shared)]));
    check_undo(3, ["302", "404"]);
}

#[test]
fn choice_between_conflicting_values_holds_only_for_the_version_that_was_shown() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let set =
        |body: &str| json!([{"path": ["http", "services", "s", "answer", "body"], "value": body}]);
    let mut edit =
        json!({"changes": set("mine"), "base": {"r.yml": read(&stage, "r.yml")["hash"]}});
    for theirs in ["first", "second"] {
        stage.applied(set(theirs));
        let (status, answer) = stage.call("POST apply", TOKEN, &edit);
        let path = ["http", "services", "s", "answer", "body"];
        let conflict = json!({"file": "r.yml", "path": path, "mine": "mine", "theirs": theirs});
        assert_eq!((status, &answer["conflicts"]), (409, &json!([conflict])));
        edit["resolve"] = json!({"keep": "mine", "hashes": answer["hashes"]});
    }
    assert_eq!(stage.call("POST apply", TOKEN, &edit).0, 200);
    assert_eq!(stage.0.get("r", "/").1, "mine");
}

#[test]
fn unknown_base_and_templates_conflict_as_whole_texts() {
    let stage = Stage::with_token(&[("r.yml", SHOP)]);
    let opened = read(&stage, "r.yml")["hash"].clone();
    let check = |base: &Value| {
        let changes = json!([{"file": "r.yml", "text": format!("# mine\n{SHOP}")}]);
        let answer =
            stage.call("POST apply", TOKEN, &json!({"changes": changes, "base": {"r.yml": base}}));
        assert_eq!(answer.1["conflicts"][0]["path"], json!([]), "{}", answer.1);
        assert!(answer.0 == 409 && !stage.file("r.yml").contains("mine"));
    };
    check(&json!("0123"));
    stage.0.apply_file("r.yml", &SHOP.replace("shop", "'{{ \"store\" }}'"));
    check(&opened);
}

#[test]
fn file_that_has_never_parsed_is_listed_with_its_error() {
    let stage = Stage::with_token(&[("r.yml", SHOP), ("broken.yml", "http: [")]);
    let (_, files) = stage.call("GET files", TOKEN, &Value::Null);
    let reasons = files
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| (it["file"].as_str(), it["reason"].as_str()));
    assert_eq!(
        BTreeMap::from_iter(reasons),
        BTreeMap::from([(Some("broken.yml"), Some("syntax")), (Some("r.yml"), None)])
    );
}

#[test]
fn edits_and_undos_merge_with_those_of_another_node() {
    let [one, two] = start(nodes());
    one.apply(add_site("editor.yml", "wiki", "wiki"));
    let remove = |section: &str| json!({"path": ["http", section, "wiki"], "remove": true});
    let deletion = one.apply(json!([remove("routers"), remove("services")]));
    two.apply(add_site("editor.yml", "news", "news"));
    // No user has opened this version on the second node, so its history must rebuild it.
    let changes = add_site("editor.yml", "blog", "blog");
    let base = json!({"editor.yml": deletion["files"][0]["hash"]});
    two.call("POST apply", json!({"changes": changes, "base": base}));
    two.call(&format!("POST history/{}/undo", deletion["id"].as_str().expect("an ID")), json!({}));
    for node in [&one, &two] {
        assert_eq!(["wiki", "news", "blog"].map(|host| node.get(host).1), ["wiki", "news", "blog"]);
    }
}
