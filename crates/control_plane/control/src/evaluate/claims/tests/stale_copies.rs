//! A later file with a router of the same name, for another hostname.

use super::Cluster;

/// Returns a file with these routers, and with a service `app` for one server.
fn file(routers: &str, url: &str) -> String {
    format!(
        "http:
  routers: {{{routers}}}
  services: {{app: {{loadBalancer: {{servers: [{{url: '{url}'}}]}}}}}}
  middlewares:
    office: {{ipAllowList: {{sourceRange: [10.0.0.0/8]}}}}
    abuse: {{denyip: {{ipDenyList: [192.0.2.0/24]}}}}"
    )
}

#[track_caller]
fn check(first: &str, later: &str, expected: &str) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.write_files(&[("a.yml", first), ("b.yml", later)]).check("http://old/", expected);
    cluster
}

#[test]
fn copy_without_the_access_control_of_the_same_servers_is_closed() {
    for routers in [
        GUARDED,
        "web: {rule: 'Host(`new`) && ClientIP(`10.0.0.0/8`)', service: app}",
        "web: {rule: Host(`new`), entryPoints: [office], service: app}",
        &format!("web: {{rule: Host(`new`), service: app}}, {ADMIN}"),
        &GUARDED.replace("office", "abuse"),
        &format!("web: {{rule: Host(`new`), service: app}}, {ADMIN}").replace("office", "abuse"),
    ] {
        let first = file(routers, "http://app");
        check(&first, &file(PUBLIC, "http://app"), "closed");
        check(&first, &file(PUBLIC, "http://APP:80/").replace("app", "earlier"), "closed");
        check(&first, &format!("http: {{routers: {{{PUBLIC}}}}}"), "closed");
        check(&first, &file(PUBLIC, "http://other"), "web~b");
    }
}

#[test]
fn block_without_a_server_closes_the_copy() {
    let without_server = |router: &str| router.replace("service: app", "service: noop@internal");
    let site = PUBLIC.replace("old", "new");
    let (copy, path_block) = (file(PUBLIC, "http://app"), without_server(ADMIN));
    let first = file(&format!("{site}, {path_block}"), "http://app");
    check(&first, &copy, "closed");
    check(&first, &file(PUBLIC, "http://other"), "web~b");
    let own_block = path_block.replace("new", "old");
    check(&first, &file(&format!("{PUBLIC}, {own_block}"), "http://app"), "web~b");
    // The namesake itself is the block.
    let first = format!("{}, {}", without_server(GUARDED), site.replace("web", "rest"));
    check(&file(&first, "http://app"), &copy, "closed");
    check(&file(&first, "http://other"), &copy, "web~b");
    let unrelated = file(&first.replace("new", "shop").replace("rest", "shop"), "http://other");
    Cluster::default()
        .write_files(&[
            ("0.yml", &unrelated),
            ("a.yml", &file(&first, "http://app")),
            ("b.yml", &copy),
        ])
        .check("http://old/", "closed");
    // A router that only redirects blocks nothing.
    let redirect = without_server(&site).replace("service:", "entryPoints: [office], service:");
    let first = format!("{redirect}, {}", site.replace("web", "rest"));
    check(&file(&first, "http://app"), &copy, "web~b");
    let for_all_hostnames = path_block.replace("Host(`new`) && ", "");
    let by_regex = path_block.replace("Host(`new`)", "HostRegexp(`^new$`)");
    for (block, expected) in
        [(&path_block, "closed"), (&by_regex, "closed"), (&for_all_hostnames, "web~b")]
    {
        let (first, third) = (file(&site, "http://app"), file(block, "http://other"));
        Cluster::default()
            .write_files(&[("a.yml", &first), ("b.yml", &copy), ("c.yml", &third)])
            .check("http://old/", expected);
    }
}

#[test]
fn finding_names_the_router_that_a_copy_would_bypass() {
    let cluster = check(&file(GUARDED, "http://app"), &file(PUBLIC, "http://app"), "closed");
    cluster.check("http://new/", "web");
    let findings = &cluster.control_node().diagnostics;
    let says = |text: &str| findings.iter().any(|it| it.message.contains(text));
    assert!(says(r#"router "web" in a.yml without its access control"#), "{findings:#?}");
    assert!(!says("serves as"), "{findings:#?}");
}

#[test]
fn copy_that_bypasses_nothing_serves() {
    let (guarded, public) = (GUARDED.replace("new", "old"), PUBLIC.replace("old", "new"));
    check(&file(&public, "http://app"), &file(PUBLIC, "http://app"), "web~b");
    // The first file's guard overrides the stale one.
    let stale = file(&guarded, "http://app").replace("10.0.0.0/8", "0.0.0.0/1");
    check(&file(GUARDED, "http://app"), &stale, "web~b");
    let filtered = |router: &str| file(&router.replace("office", "abuse"), "http://app");
    check(&filtered(GUARDED), &filtered(&guarded), "web~b");
}

#[test]
fn copy_needs_a_guarded_router_of_its_own_that_serves() {
    let first = file(&format!("{}, {ADMIN}", PUBLIC.replace("old", "new")), "http://app");
    let own_admin = ADMIN.replace("new", "old");
    for (admin, expected) in [
        (own_admin.clone(), "web~b"),
        (own_admin.replace("[office]", "[]"), "closed"),
        (own_admin.replace("[office]", "[abuse]"), "closed"),
        // The first file's router overrides this one.
        (ADMIN.to_owned(), "closed"),
    ] {
        check(&first, &file(&format!("{PUBLIC}, {admin}"), "http://app"), expected);
    }
}

#[test]
fn guard_that_a_third_file_adds_to_the_site_closes_the_copy() {
    let first = file(&PUBLIC.replace("old", "new"), "http://app");
    let copy = file(PUBLIC, "http://app");
    let third =
        |router: &str, url| file(router, url).replace("office", "vpn").replace("app:", "own:");
    let admin = ADMIN.replace("service: app", "service: own");
    for (router, url, expected) in [
        (admin.clone(), "http://app", "closed"),
        (admin.clone(), "http://other", "web~b"),
        (admin.replace("new", "unrelated"), "http://app", "web~b"),
        (
            admin.replace("Host(`new`)", "(Host(`unrelated`) || Host(`NEW`))"),
            "http://app",
            "closed",
        ),
        (admin.replace("Host(`new`) && ", ""), "http://app", "closed"),
        (admin.replace("`new`", "`*.unrelated`"), "http://app", "web~b"),
        // An override may lock this router's path, and have no server.
        (GUARDED.replace("service: app", "service: own"), "http://app", "closed"),
    ] {
        let mut cluster = Cluster::default();
        for (text, expected) in [("{}".to_owned(), "web~b"), (third(&router, url), expected)] {
            cluster.write_files(&[("a.yml", &first), ("b.yml", &copy), ("c.yml", &text)]);
            cluster.check("http://old/", expected);
        }
    }
}

#[test]
fn guard_of_a_third_file_counts_if_a_wildcard_covers_its_hostname() {
    for (site, guarded, expected) in [
        ("a.new", "*.new", "closed"),
        ("*.new", "a.new", "closed"),
        ("*.new", "*.new", "closed"),
        ("*.new", "new", "web~b"),
        ("a.new", "b.new", "web~b"),
        ("*.new", "*.other", "web~b"),
    ] {
        let text = |router: &str| file(router, "http://app");
        Cluster::default()
            .write_files(&[
                ("a.yml", &text(&PUBLIC.replace("old", site))),
                ("b.yml", &text(PUBLIC)),
                ("c.yml", &text(&ADMIN.replace("new", guarded))),
            ])
            .check("http://old/", expected);
    }
}

#[test]
fn each_copy_in_a_file_needs_the_checks_of_the_site() {
    let filtered = ADMIN.replace("office", "abuse");
    let router = |name: &str, host: &str, middlewares: &str| {
        format!("{name}: {{rule: Host(`{host}`), middlewares: [{middlewares}], service: app}}")
    };
    let first = [router("one", "new1", ""), router("two", "new2", ""), filtered].join(", ");
    for (one, two) in [("abuse", ""), ("", "abuse"), ("", "")] {
        let copy = [router("one", "old1", one), router("two", "old2", two)].join(", ");
        let expected =
            |middlewares: &str, name| if middlewares.is_empty() { "closed" } else { name };
        Cluster::default()
            .write_files(&[
                ("a.yml", &file(&first, "http://app")),
                ("b.yml", &file(&copy, "http://app")),
            ])
            .check("http://old1/", expected(one, "one~b"))
            .check("http://old2/", expected(two, "two~b"));
    }
}

#[test]
fn closed_copy_leaves_no_path_to_a_wider_router() {
    let block = "web: {rule: 'Host(`shop`) && Path(`/admin`)', service: app}";
    Cluster::default()
        .write_files(&[
            ("a.yml", &file(GUARDED, "http://app")),
            ("b.yml", &file(block, "http://app")),
        ])
        .check("http://shop/admin", "closed")
        .check("http://shop/", "shop");
}

#[test]
fn guard_of_a_parent_counts() {
    let site = |host: &str, middlewares: &str| {
        let routers = format!(
            "site: {{rule: Host(`{host}`), middlewares: [{middlewares}]}}, \
             web: {{rule: Path(`/`), parentRefs: [site], service: app}}"
        );
        file(&routers, "http://app")
    };
    for (middlewares, is_closed) in [("", true), ("office", false)] {
        let mut cluster = Cluster::default();
        cluster.write_files(&[
            ("a.yml", &site("new", "office")),
            ("b.yml", &site("old", middlewares)),
        ]);
        let child = &cluster.control_node().runtime.routers["web~b@file"];
        assert_eq!(child.fails_closed, is_closed, "{middlewares}");
    }
}

#[test]
fn neither_a_new_guard_nor_a_later_mistake_leaves_the_copy_open() {
    let (guarded, copy) = (file(GUARDED, "http://app"), file(PUBLIC, "http://app"));
    for (from, to) in [
        ("service: app", "service: ap"),
        ("service: app", "servce: app"),
        ("[office]", "[ofice]"),
        ("middlewares: [", "midlewares: ["),
        ("servers", "sever"),
        ("http://", "htp://"),
    ] {
        let mut cluster = check(&guarded.replace("[office]", "[]"), &copy, "web~b");
        for first in [guarded.clone(), guarded.replace(from, to)] {
            cluster.write_files(&[("a.yml", &first), ("b.yml", &copy)]);
            cluster.check("http://old/", "closed");
        }
    }
}

const GUARDED: &str = "web: {rule: Host(`new`), middlewares: [office], service: app}";
const PUBLIC: &str = "web: {rule: Host(`old`), service: app}";
const ADMIN: &str =
    "admin: {rule: 'Host(`new`) && Path(`/admin`)', middlewares: [office], service: app}";
