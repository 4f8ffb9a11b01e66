//! Combines sites, guarded routers, mistakes and earlier versions. No mistake may give the guarded
//! path to the public site.

use super::Cluster;

#[test]
fn mistake_in_a_guarded_router_never_opens_its_path() {
    for (site, neighbor) in SITE_RULES.into_iter().flat_map(|it| NEIGHBORS.map(|other| (it, other)))
    {
        let others = format!(
            "http: {{routers: {{site: {{rule: '{site}', service: s}}, {neighbor}}}, \
             middlewares: {{{OFFICE}}}}}"
        );
        for selector in SELECTORS {
            let (valid, older) = (guarded_router(selector), guarded_router("PathPrefix(`/old`)"));
            check(&others, &[&valid], &["admin"]);
            for (from, to) in MISTAKES.into_iter().filter(|(from, _)| valid.contains(from)) {
                let broken = valid.replace(from, to);
                check(&others, &[&broken], &["closed"]);
                check(&others, &[&valid, &broken], &["closed", "admin"]);
                check(&others, &[&older, &broken], &["closed"]);
            }
            // A file with a syntax error keeps its last known good content, if it has one.
            check(&others, &[&format!("{valid} stray: [")], &["closed"]);
        }
    }
}

#[test]
fn misspelled_guard_on_a_service_never_opens_its_path() {
    for site in SITE_RULES {
        let others = format!(
            "http: {{routers: {{site: {{rule: '{site}', service: s}}}}, middlewares: {{{OFFICE}}}}}"
        );
        let guarded = |guard: &str| {
            format!(
                "http: {{routers: {{admin: {{rule: 'Host(`a`) && PathPrefix(`/admin`)', \
                 service: console}}}}, services: {{console: {{middlewares: [{guard}], \
                 loadBalancer: {{servers: [{{url: 'http://127.0.0.1:1'}}]}}}}}}}}"
            )
        };
        check(&others, &[&guarded("office")], &["admin"]);
        check(&others, &[&guarded("ofice")], &["closed"]);
    }
}

#[test]
fn rewritten_rule_of_a_site_never_opens_its_guarded_path() {
    let guarded = guarded_router(SELECTORS[0]);
    let file = |rule: &str, service: &str| {
        format!(
            "http: {{routers: {{site: {{rule: '{rule}', service: {service}}}}}, middlewares: {{{OFFICE}}}}}"
        )
    };
    let long = SITE_RULES[1];
    for newest in [format!("{long} || Host(`new.a`)"), long.replace("www", "new")] {
        let mut cluster = Cluster::default();
        for text in [file(long, "s"), file(&newest, "typo")] {
            cluster.write_files(&[("others.yml", &text), ("test.yml", &guarded)]);
            cluster.check("http://a/admin", "admin").check("http://a/", "site");
        }
    }
    // An earlier file takes one hostname from a router of the same name.
    let first = "http: {routers: {site: {rule: Host(`www.a`), service: s}}}";
    Cluster::default()
        .write_files(&[
            ("first.yml", first),
            ("others.yml", &file(long, "s")),
            ("test.yml", &guarded),
        ])
        .check("http://a/admin", "admin")
        .check("http://a/", "site~others");
}

#[test]
fn unreadable_path_closes_its_site_only_if_a_middleware_may_deny_a_client() {
    let check = |middlewares: &str, expected| {
        for selector in ["PathPrefix(``)", "PathRegexp(`*.js`)", "Header(`X-Beta`)"] {
            Cluster::with_file(&format!(
                "http:
  routers: {{api: {{rule: 'Host(`shop`) && {selector}', middlewares: [{middlewares}], service: s}}}}
  middlewares:
    {OFFICE}
    gzip: {{compress: {{}}}}
    strip: {{stripPrefix: {{prefixes: [/api]}}}}
    banned: {{denyip: {{ipDenyList: [127.0.0.0/8]}}}}
    invalid: {{ipAlowList: {{sourceRange: [10.0.0.0/8]}}}}
    harmless-chain: {{chain: {{middlewares: [gzip]}}}}
    guarded-chain: {{chain: {{middlewares: [gzip, office]}}}}"
            ))
            .check("http://shop/", expected);
        }
    };
    for middlewares in ["gzip", "gzip, strip", "harmless-chain"] {
        check(middlewares, "shop");
    }
    for middlewares in ["gzip, office", "guarded-chain", "banned", "invalid", "gone", "gz@docker"] {
        check(middlewares, "closed");
    }
}

#[test]
fn finding_of_a_closed_narrower_guard_names_the_site_that_precedes_it() {
    let cluster = Cluster::with_routers(&format!(
        "site: {{rule: '{}', service: s}}, old: {{rule: Host(`a`), middlewares: [gone], service: s}}",
        SITE_RULES[1]
    ));
    cluster.check("http://a/", "closed").check("http://www.a/", "site");
    let findings = &cluster.control_node().diagnostics;
    assert!(findings.iter().any(|it| it.to_string().contains(r#""site@file""#)), "{findings:#?}");
}

/// Writes these versions of the guarded router in turn.
#[track_caller]
fn check(others: &str, versions: &[&str], allowed: &[&str]) {
    let mut cluster = Cluster::default();
    for &text in versions {
        cluster.write_files(&[("others.yml", others), ("test.yml", text)]);
    }
    let outcomes = cluster.outcomes("http://a/admin");
    assert!(outcomes.iter().all(|it| allowed.contains(it)), "{outcomes:?}: {others} {versions:#?}");
    cluster.check("http://shop/admin", "shop");
}

fn guarded_router(selector: &str) -> String {
    format!(
        "http:\n  routers:\n    admin:\n      rule: Host(`a`) && {selector}\n      \
         middlewares: [office]\n      service: s\n"
    )
}

const OFFICE: &str = "office: {ipAllowList: {sourceRange: [10.0.0.0/8]}}";
/// The second is longer than the guarded router's rule, and so precedes it.
const SITE_RULES: [&str; 2] = [
    "Host(`a`)",
    "Host(`a`) || Host(`www.a`) || Host(`an-alias.example.org`) || Host(`another-alias.example.org`)",
];
const NEIGHBORS: [&str; 2] = [
    "",
    "lan: {rule: 'Host(`a`) && PathPrefix(`/admin`) && (ClientIP(`10.0.0.0/8`) || ClientIP(`::2`))', service: s}",
];
const SELECTORS: [&str; 4] = [
    "PathPrefix(`/admin`)",
    "PathRegexp(`^/admin`)",
    "(Path(`/other`) || PathRegexp(`^/admin`))",
    "!ClientIP(`192.168.0.0/16`)",
];
const MISTAKES: [(&str, &str); 6] = [
    ("`a`", "'a'"),
    ("&&", "&"),
    ("`/admin`", "'/admin'"),
    ("`/admin`", "``"),
    ("^/admin", "^/admin(?!/help)"),
    ("/16", "/61"),
];
