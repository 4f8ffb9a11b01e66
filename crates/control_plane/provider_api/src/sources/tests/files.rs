//! Files that define the same names.

use super::*;

fn merge_files(sources: &mut SourceSet, texts: &[&str]) -> MergedProviderConfig {
    let names = ["a.yml", "b.yml", "c.yml", "d.yml"];
    let contents = Vec::from_iter(names.into_iter().zip(texts.iter().copied().map(Ok)));
    sources.merge("file".into(), delivery(&contents, DuplicateNamePolicy::Conflict))
}

/// Expects these generated names, and that each is used unless it is a router's.
#[track_caller]
fn check_renamed(texts: &[&str], expected: &[&str]) -> MergedProviderConfig {
    let update = merge_files(&mut SourceSet::default(), texts);
    let printed = format!("{:?}", update.configuration);
    let mut renamed = Vec::new();
    for kind in ConfigObjectKind::ALL {
        for name in update.configuration.names(kind).into_iter().filter(|it| it.contains('~')) {
            let is_used = printed.matches(&format!("{name:?}")).count() > 1;
            assert!(is_used || kind.to_string().ends_with("router"), "{name} in {printed}");
            assert!(update.locations.find(kind, name, "").is_some(), "{name}");
            renamed.push(name.clone());
        }
    }
    assert_eq!(renamed, expected, "{:?}", update.diagnostics);
    update
}

/// Returns a file with a router that uses `secure`, and with these middlewares.
fn site(host: &str, middlewares: &str) -> String {
    let router = format!("{{rule: Host(`{host}`), middlewares: [secure], service: noop@internal}}");
    format!("http: {{routers: {{{host}: {router}}}, middlewares: {{{middlewares}}}}}")
}

const HEADERS: &str = "secure: {headers: {frameDeny: true}}";
const ALLOW_1: &str = "secure: {ipAllowList: {sourceRange: ['::1']}}";
const ALLOW_2: &str = "secure: {ipAllowList: {sourceRange: ['::2']}}";

#[test]
fn each_file_uses_its_own_middleware_unless_both_are_guards() {
    check_renamed(&[&site("a", HEADERS), &site("b", ALLOW_2)], &["secure~b"]);
    check_renamed(&[&site("a", ALLOW_1), &site("b", HEADERS)], &["secure~b"]);
    check_renamed(&[&site("a", HEADERS), &site("b", HEADERS)], &[]);
    check_renamed(&[&site("a", ALLOW_1), &site("b", ALLOW_2)], &[]);
    // A mistake in the first guard must not revive the second.
    check_renamed(&[&site("a", "secure: {basicAuth: {usres: [x]}}"), &site("b", ALLOW_2)], &[]);
    let unknown = "secure: {chain: {middlewares: [zip@docker]}}";
    check_renamed(&[&site("a", unknown), &site("b", ALLOW_2)], &["secure~b"]);
}

#[test]
fn file_that_only_defines_a_name_overrides_it() {
    let only_defines = format!("http: {{middlewares: {{{HEADERS}}}}}");
    let update = check_renamed(&[&only_defines, &site("b", ALLOW_2)], &[]);
    assert!(update.has_shadowed_objects);
    let broken_user = site("a", HEADERS).replace("middlewares: [", "midlewares: [");
    check_renamed(&[&broken_user, &site("b", ALLOW_2)], &["secure~b"]);
}

#[test]
fn equal_definitions_differ_if_what_they_refer_to_does() {
    let file = |host: &str, number: u8| {
        format!(
            "http:
  routers: {{{host}: {{rule: Host(`{host}`), service: split@file, middlewares: [all], tls: {{options: own}}}}}}
  middlewares:
    all: {{chain: {{middlewares: [pages]}}}}
    pages: {{errors: {{status: ['404'], service: app}}}}
  services:
    split: {{weighted: {{services: [{{name: app}}]}}}}
    app: {{loadBalancer: {{serversTransport: link, servers: [{{url: 'http://app'}}]}}}}
  serversTransports: {{link: {{serverName: n{number}}}}}
tcp:
  routers: {{db: {{rule: HostSNI(`{host}`), service: db, tls: {{passthrough: true}}}}}}
  services: {{db: {{loadBalancer: {{servers: [{{address: 'db:{number}'}}]}}}}}}
udp:
  routers: {{{host}: {{entryPoints: [{host}], service: dns}}}}
  services: {{dns: {{loadBalancer: {{servers: [{{address: 'dns:{number}'}}]}}}}}}
tls: {{options: {{own: {{alpnProtocols: [p{number}]}}, default: {{alpnProtocols: [p{number}]}}}}}}"
        )
    };
    let renamed =
        ["app~b", "split~b", "all~b", "pages~b", "link~b", "db~b", "db~b", "dns~b", "own~b"];
    check_renamed(&[&file("a", 1), &file("b", 2)], &renamed);
}

#[test]
fn losing_router_serves_only_hostnames_that_no_earlier_one_names() {
    let file = |rule: &str| format!("http: {{routers: {{r: {{rule: '{rule}', service: s}}}}}}");
    let public = file("Host(`a`)");
    check_renamed(&[&file("Host(`a`) && ClientIP(`::1`)"), &public], &[]);
    check_renamed(&[&file("Host(`b`)"), &public, &public], &["r~b"]);
    let update = check_renamed(&[&public, &file("Host(`a`) || Host(`b`)")], &["r~b"]);
    let router = &update.configuration.http.routers["r~b"];
    assert_eq!((&*router.rule, router.priority), (r#"(host("b"))"#, 22));

    let invalid = file("Host(`b`)").replace("service", "midlewares");
    let update = check_renamed(&[&public, &invalid], &[]);
    let [rejected] = &update.rejected_objects[..] else { panic!("{update:?}") };
    let valid_part = rejected.valid_part.as_ref().expect("a valid part");
    assert!(rejected.name == "r~b" && valid_part.http.routers.contains_key("r~b"));
}

#[test]
fn vanished_guard_is_not_replaced_by_another_files_middleware() {
    let mut sources = SourceSet::default();
    merge_files(&mut sources, &[&site("a", ALLOW_1)]);
    let other = site("b", HEADERS);
    let mut next =
        delivery(&[("a.yml", Err("")), ("b.yml", Ok(&other))], DuplicateNamePolicy::Conflict);
    next.sources[0].content = Err(Diagnostic::error("empty-file", "empty"));
    let update = sources.merge("file".into(), next);
    assert_eq!(update.configuration.names(ConfigObjectKind::Middleware), ["secure~b"]);
}

#[test]
fn change_in_another_file_keeps_the_renamed_objects() {
    let mut sources = SourceSet::default();
    let (a, b, c) = (site("a", HEADERS), site("b", ALLOW_2), site("c", "c: {compress: {}}"));
    let before = merge_files(&mut sources, &[&a, &b, &c]);
    for texts in [[&*a, &b, &site("e", "")], [&site("f", HEADERS), &b, &c]] {
        let after = merge_files(&mut sources, &texts);
        let [before, after] = [&before, &after].map(|it| &it.configuration.http.routers["b"]);
        assert!(Arc::ptr_eq(before, after));
    }
}

#[test]
fn incremental_merge_of_conflicting_files_equals_full_merge() {
    let mut random = fastrand::Rng::with_seed(3);
    let mut sources = SourceSet::default();
    let shapes = [
        HEADERS,
        ALLOW_1,
        ALLOW_2,
        "secure: {chain: {middlewares: [member]}}",
        "member: {compress: {}}",
        "member: {ipAllowList: {sourceRange: ['::3']}}",
        "",
    ];
    let mut texts = ["a", "b", "c", "d"].map(|host| site(host, ""));
    for step in 0..600 {
        let position = random.usize(..texts.len());
        let host = if random.u8(..8) == 0 { "shared".to_owned() } else { format!("h{position}") };
        texts[position] = site(&host, shapes[random.usize(..shapes.len())]);
        let texts = texts.each_ref().map(String::as_str);
        let update = merge_files(&mut sources, &texts);
        let fresh = merge_files(&mut SourceSet::default(), &texts);
        assert!(update.is_equivalent(&fresh) && update.has_same_metadata(&fresh), "step {step}");
    }
}

#[test]
fn child_router_has_the_hostnames_of_its_parents() {
    let file = |parent: &str, host: &str| {
        format!(
            "http: {{routers: {{{parent}: {{rule: Host(`{host}`)}}, \
             admin: {{rule: Path(`/admin`), parentRefs: [{parent}], service: s}}}}}}"
        )
    };
    check_renamed(&[&file("one", "a"), &file("two", "b")], &["admin~b"]);
    check_renamed(&[&file("one", "a"), &file("two", "a")], &[]);
    let update = check_renamed(&[&file("site", "a"), &file("site", "b")], &["admin~b", "site~b"]);
    assert_eq!(update.configuration.http.routers["admin~b"].parent_refs, ["site~b"]);
}
