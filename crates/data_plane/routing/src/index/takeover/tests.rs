use std::sync::Arc;

use exchange::header_names::X_FORWARDED_PROTO;
use http::HeaderValue;
use util::path_readings::AMBIGUOUS_PATH_BYTES_MAX;

use crate::compile::CompileOutput;
use crate::index::tests::{connection, request};
use crate::testing::{compile_config, parse_config};

/// Routers, each as its name and its settings without braces. The default service is `app`.
type Routers<'a> = &'a [(&'a str, &'a str)];

const OBJECTS: &str = r"
  middlewares:
    login@x: {basicAuth: {users: ['a:b']}}
    same-login@x: {basicAuth: {users: ['a:b']}}
    office@x: {ipAllowList: {sourceRange: [192.0.2.1/32]}}
    local@x: {ipAllowList: {sourceRange: [127.0.0.0/8]}}
    subnet@x: {ipAllowList: {sourceRange: [127.0.0.0/8], ipStrategy: {ipv6Subnet: 64}}}
    forwarded@x: {ipAllowList: {sourceRange: [127.0.0.0/8], ipStrategy: {depth: 1}}}
    pages@x: {errors: {status: ['404'], service: other}}
    real-ip@x: {realIp: {}}
    deny@x: {respond: {status: 403}}
    https@x: {redirectScheme: {scheme: https}}
    apex@x: {redirectRegex: {regex: '^http://www\.', replacement: 'http://'}}
    proto@x: {headers: {customRequestHeaders: {X-Forwarded-Proto: https}}}
    strip@x: {stripPrefix: {prefixes: [/app]}}
  services:
    app@x: {loadBalancer: {servers: [{url: 'http://app'}]}}
    other@x: {loadBalancer: {servers: [{url: 'http://other'}]}}
    cgi@x:
      loadBalancer:
        servers: [{url: 'fastcgi://cgi:9000'}]
        fastcgi: {root: /srv, splitPath: '^(.+\.pl)(/.*)?$'}
tls: {options: {default: {}}}
";
const SITE: (&str, &str) = ("site", "rule: 'Host(`a`)'");
const LONG_RULE: &str = "rule: 'Host(`a`) || Host(`www.a`) || Host(`a-long-alias.example.org`)'";
const ADMIN: (&str, &str) =
    ("admin", "rule: 'Host(`a`) && PathPrefix(`/admin/`)', middlewares: [login]");
const AMBIGUOUS: &str = "ambiguous-path";

fn compile(routers: Routers<'_>, previous: Option<&CompileOutput>) -> CompileOutput {
    let mut text = "http:\n  routers:".to_owned();
    for (name, settings) in routers {
        let provider = if name.contains('@') { "" } else { "@x" };
        text += &format!("\n    {name}{provider}: {{{settings}}}");
    }
    let mut configuration = parse_config(&(text + OBJECTS));
    for (name, router) in configuration.http.routers.iter_mut() {
        let router = Arc::make_mut(router);
        if router.parent_refs.is_empty() {
            router.entry_points = vec!["web".to_owned()];
        }
        if router.service.is_empty() && name != "parent@x" {
            "app@x".clone_into(&mut router.service);
        }
    }
    compile_config(&configuration, previous)
}

/// Takes a path on the host `a`, which may start with `https:`.
fn winner(compiled: &CompileOutput, url: &str) -> String {
    let routes = &compiled.snapshot.entry_points["web"];
    let (index, path) =
        url.strip_prefix("https:").map_or((&routes.http, url), |it| (&routes.https, it));
    let mut request = request("a", path);
    let scheme = HeaderValue::from_static(if path == url { "http" } else { "https" });
    request.headers.insert(X_FORWARDED_PROTO, scheme);
    let route = index.find(&request, &connection()).expect("a router");
    crate::split_name(&route.name).0.to_owned()
}

/// Expects each router to take its space-separated URLs.
#[track_caller]
fn check(routers: Routers<'_>, expected: &[(&str, &str)]) {
    let compiled = compile(routers, None);
    for (router, urls) in expected {
        for url in urls.split(' ') {
            assert_eq!(winner(&compiled, url), *router, "{url} among {routers:?}");
        }
    }
}

#[test]
fn a_guard_takes_every_reading_of_its_paths() {
    let guarded = "/admin%2Fx /%2Fadmin/x /x/..%2Fadmin/x /x/..%5Cadmin/x /admin;x/y /;/admin/ \
                   /x/..;/admin/ /ADMIN/x /x/..%2FAdmin;v%2Fy /admin%2F..%2Fx";
    let public = "/ /admin /x%2Fadmin/y /cart;jsessionid=1 /wiki/Admin/ /Administration/";
    check(&[SITE, ADMIN], &[("admin", guarded), ("site", public)]);
}

/// Scripts, parameters, encoded slashes and dot segments give this path hundreds of readings.
const MANY_READINGS: &str = "/p/index.php/q/index.php/t;a%2Fb%3Bc/d%5Ce/f%2F%2F..%2Fg/h%5C%5C..%5Ci/j%3Bx%5Cy/k;z%5Cw/..;/l/";

fn padded(start: &str, length: usize) -> String {
    format!("{start}{}", "a".repeat(length - start.len()))
}

#[test]
fn an_ambiguous_path_is_refused_above_its_limit_only_where_a_path_is_protected() {
    let longest = padded("/a;b/", AMBIGUOUS_PATH_BYTES_MAX);
    let too_long = padded("/a;b/", AMBIGUOUS_PATH_BYTES_MAX + 1);
    let unambiguous = padded("/a%20b/", 2 * AMBIGUOUS_PATH_BYTES_MAX);
    let long_query = padded("/a;b?", 2 * AMBIGUOUS_PATH_BYTES_MAX);
    let served = format!("{longest} {unambiguous} {long_query}");
    let excluding = ("site", "rule: 'Host(`a`) && !PathPrefix(`/admin/`)'");
    check(&[SITE, ADMIN], &[("site", &served), (AMBIGUOUS, &too_long)]);
    check(&[excluding], &[("site", &served), (AMBIGUOUS, &too_long)]);
    check(&[SITE], &[("site", &too_long)]);
    check(&[("login", "rule: 'Host(`a`)', middlewares: [login]")], &[("login", &too_long)]);
}

#[test]
fn the_readings_of_a_path_take_a_small_multiple_of_its_memory() {
    let compiled = compile(&[SITE, ADMIN], None);
    let length = 8 * 1024;
    for (start, router) in [("", "site"), ("/x/..%2Fadmin", "admin")] {
        let path = padded(&format!("{start}{MANY_READINGS}"), length);
        let usage = allocation_counter::measure(|| assert_eq!(winner(&compiled, &path), router));
        assert!(usage.bytes_max < 16 * length as u64, "{} bytes", usage.bytes_max);
    }
}

#[test]
fn a_guard_is_found_among_many_paths() {
    let rule = |n| format!("rule: 'Host(`a`) && PathPrefix(`/P{n}`)', middlewares: [login]");
    let owned = Vec::from_iter((0..300).map(|n| (format!("r{n}"), rule(n))));
    let routers = Vec::from_iter(owned.iter().map(|(name, it)| (&**name, &**it)).chain([SITE]));
    check(
        &routers,
        &[("r1", "/p1 /p1/x"), ("r12", "/p12"), ("r299", "/p299/x"), ("site", "/p /p1x")],
    );
}

#[test]
fn an_exemption_keeps_its_encoded_slashes_but_cannot_be_left() {
    let login = ("login", "rule: 'Host(`a`)', middlewares: [login]");
    let hook = ("hook", "rule: 'Host(`a`) && PathRegexp(`^/p/[^/]+/hook$`)'");
    let styles = ("styles", r"rule: 'Host(`a`) && PathRegexp(`\.css$`)'");
    let public = ("public", "rule: 'Host(`a`) && PathPrefix(`/pub/`) && !Path(`/pub/key`)'");
    let dav = ("dav", "rule: 'Host(`a`) && PathPrefix(`/remote.php/`)'");
    let guarded = "/p/..%2Fx/hook /pub/..;/x /secret;.css /pub/KEY /pub/key/";
    let exempt = [("hook", "/p/a%2Fb/hook"), ("public", "/pub/a%2Fb;c"), ("dav", "/remote.php/x")];
    check(&[login, hook, styles, public, dav], &[&exempt[..], &[("login", guarded)]].concat());
}

#[test]
fn an_exemption_by_query_must_hold_however_a_semicolon_is_read() {
    let login = ("login", "rule: 'Host(`a`)', middlewares: [login]");
    let feed = ("feed", "rule: 'Host(`a`) && Query(`view`, `feed`)'");
    let styles = ("styles", r"rule: 'Host(`a`) && QueryRegexp(`file`, `\.css$`)'");
    let exempt = [("feed", "/?view=feed /?view=feed&q=a;b"), ("styles", "/?q=a;b&file=a.css")];
    let guarded = ("login", "/?q=a;view=feed /?view=feed;x /?file=secret;.css");
    check(&[login, feed, styles], &[&exempt[..], &[guarded]].concat());

    let rule = "rule: 'Host(`a`) && PathPrefix(`/admin/`) && !Query(`view`, `feed`)'";
    let admin = format!("{rule}, middlewares: [login]");
    let guarded = ("admin", "/admin/?q=a;view=feed /ADMIN/?q=a;view=feed");
    check(&[SITE, ("admin", &admin)], &[("site", "/?q=a;b /admin/?view=feed&q=a;b"), guarded]);
}

#[test]
fn a_negated_matcher_keeps_its_exemption() {
    let rule = "Host(`a`) && !PathPrefix(`/Sync`) && !PathRegexp(`^/p/[^/]+/hook$`)";
    let login = format!("rule: '{rule}', middlewares: [login]");
    check(
        &[SITE, ("login", &login)],
        &[("site", "/Sync /p/a%2Fb/hook"), ("login", "/Sync/..%2Fx")],
    );
}

#[test]
fn a_negated_path_without_a_second_router_blocks_its_readings() {
    let site = ("site", "rule: 'Host(`a`) && !PathPrefix(`/admin/`)'");
    let blocked = "/admin%2Fx /;/admin/x /x/..%2Fadmin/x";
    check(&[site], &[(AMBIGUOUS, blocked), ("site", "/ /a%2Fb /a;b /x%2Fadmin/y")]);
    let second = ("second", "rule: 'Host(`a`) && PathPrefix(`/admin/`)', service: other");
    check(&[site, second], &[("site", blocked)]);
}

#[test]
fn only_a_catch_all_of_the_same_site_opens_the_readings_of_a_negated_path() {
    let site = ("site", "rule: 'Host(`a`) && !PathPrefix(`/admin/`)'");
    let other = ("rest", "rule: 'PathPrefix(`/`)', priority: 1, service: other");
    check(&[site, other], &[(AMBIGUOUS, "/%2Fadmin/x /;/admin/"), ("rest", "/admin/x")]);
    check(&[site, ("rest", "rule: 'PathPrefix(`/`)', priority: 1")], &[("site", "/;/admin/")]);
    check(&[("site", "rule: '!PathPrefix(`/admin/`)'"), other], &[("site", "/;/admin/")]);
}

#[test]
fn a_negated_path_blocks_the_same_spellings_as_a_guard() {
    let rule =
        "rule: 'Host(`a`) && !Path(`/xmlrpc.php`) && !Path(`/metrics`) && !Path(`/d/index.php`)'";
    let blocked = "/xmlrpc.php/x /metrics/ /METRICS /index.php/metrics";
    let public = "/metrics/x /index.php/Metrics /a.php/x /d/";
    check(&[("site", rule)], &[(AMBIGUOUS, blocked), ("site", public)]);
    let site = ("site", "rule: 'Host(`a`) && !PathRegexp(`^/admin`)'");
    check(&[site], &[(AMBIGUOUS, "/%2Fadmin /;/admin"), ("site", "/ADMIN /a%2Fb")]);
    let block = ("block", "rule: 'Host(`a`) && !Path(`/open`)', middlewares: [deny]");
    check(&[block], &[("block", "/OPEN /open/")]);
}

#[test]
fn a_router_that_names_a_spelling_keeps_it() {
    let page = ("page", "rule: 'Host(`a`) && PathPrefix(`/Admin/`)'");
    check(&[SITE, ADMIN, page], &[("page", "/Admin/x"), ("admin", "/ADMIN/x")]);
}

#[test]
fn a_blocked_script_cannot_run_with_path_info() {
    let site = ("site", "rule: 'Host(`a`)', service: cgi");
    let block =
        ("block", r"rule: 'Host(`a`) && PathRegexp(`^/up/.*\.(php|pl)$`)', middlewares: [deny]");
    check(&[site, block], &[("block", "/up/a.php/x /up/a.pl/x"), ("site", "/a.php/x /up/a.txt/x")]);
}

#[test]
fn path_info_cannot_select_an_exemption_that_does_not_name_the_script() {
    let login = ("login", "rule: 'Host(`a`)', middlewares: [login]");
    let assets = ("assets", r"rule: 'Host(`a`) && PathRegexp(`\.(js|css)$`)'");
    let shares = ("shares", "rule: 'Host(`a`) && PathPrefix(`/index.php/s/`)'");
    let scripts = "/x.php/a.js /x.php%2Fa.js /d%2Fx.php/a.js";
    let expected = [("login", scripts), ("assets", "/a.js"), ("shares", "/index.php/s/a")];
    check(&[login, assets, shares], &expected);
    let block = ("block", "rule: 'Host(`a`) && Path(`/x.php`)', middlewares: [office]");
    check(&[SITE, assets, block], &[("block", "/x.php/a.js"), ("assets", "/y.php/a.js")]);
    let rule = r"Host(`a`) && !PathRegexp(`\.js$`) && !PathPrefix(`/index.php/s/`)";
    let login = format!("rule: '{rule}', middlewares: [login]");
    check(&[SITE, ("login", &login)], &[("login", scripts), ("site", "/a.js /index.php/s/a")]);
}

#[test]
fn a_guard_covers_its_paths_behind_a_front_controller() {
    let public = "/index.php/x /index.php/Admin/x /blog/index.php/admin/x";
    check(&[SITE, ADMIN], &[("admin", "/index.php/admin/x"), ("site", public)]);
    let other = |guard| {
        format!("rule: 'Host(`a`) && Path(`/api`)', service: other, middlewares: [{guard}]")
    };
    check(&[SITE, ("api", &other("login"))], &[("site", "/index.php/api")]);
    check(&[SITE, ("block", &other("deny"))], &[("block", "/index.php/api /index.php/api/")]);
}

#[test]
fn a_stripped_prefix_cannot_end_inside_a_segment() {
    let app = ("app", "rule: 'PathPrefix(`/app`)', middlewares: [strip]");
    let admin = ("admin", "rule: 'PathPrefix(`/app/admin`)', middlewares: [login, strip]");
    check(&[app, admin], &[("admin", "/appadmin/x /appADMIN"), ("app", "/apple")]);
}

#[test]
fn routers_with_different_guards_conflict_unless_one_denies_all() {
    let site = |guards| format!("rule: 'Host(`a`)', middlewares: [{guards}]");
    check(&[("site", &site("office")), ADMIN], &[(AMBIGUOUS, "/ADMIN/x"), ("admin", "/admin/x")]);
    check(&[("site", &site("same-login")), ADMIN], &[("site", "/ADMIN/x")]);
    let block = ("block", "rule: 'Host(`a`) && Path(`/x`)', middlewares: [deny]");
    check(&[("site", &site("office")), block], &[("block", "/X /x/")]);
}

#[test]
fn a_closed_router_is_a_guard_if_it_lists_a_middleware() {
    let broken = |more| format!("rule: 'Host(`a`) && PathPrefix(`/admin/`)', {more}");
    check(&[SITE, ("admin", &broken("middlewares: [typo]"))], &[("admin", "/ADMIN/x")]);
    check(&[SITE, ("admin", &broken("service: typo"))], &[("site", "/ADMIN/x")]);
}

#[test]
fn a_broken_leftover_without_a_guard_leaves_a_longer_rule_alone() {
    let leftover = |name| format!("rule: 'Host(`a`)', service: gone, middlewares: [{name}]");
    check(&[("site", LONG_RULE), ("old", &leftover("strip"))], &[("site", "/")]);
    check(&[("site", LONG_RULE), ("old", &leftover("login"))], &[("old", "/")]);
}

#[test]
fn a_parent_takes_the_readings_of_its_guarded_children() {
    let parent = ("parent", "rule: 'Host(`a`) && PathPrefix(`/admin/`)'");
    let child = ("child", "rule: 'PathPrefix(`/`)', parentRefs: [parent], middlewares: [login]");
    check(&[SITE, parent, child], &[("parent", "/ADMIN/x")]);
}

#[test]
fn a_narrower_guard_wins_against_a_longer_rule() {
    let site = ("site", LONG_RULE);
    let health = ("health", "rule: 'Host(`a`) && PathPrefix(`/admin/health`)'");
    check(&[site, ADMIN, health], &[("admin", "/admin/x /ADMIN/x"), ("site", "/ /admin/health")]);
    let anywhere = ("admin", "rule: 'PathPrefix(`/admin/`)', middlewares: [login]");
    check(&[site, anywhere], &[("site", "/admin/x")]);
}

#[test]
fn a_priority_a_redirect_and_another_guard_keep_their_requests() {
    let check = |more: &str, expected| {
        check(&[("site", &format!("{LONG_RULE}, {more}")), ADMIN], &[(expected, "/admin/x")]);
    };
    check("priority: 100", "site");
    check("middlewares: [https]", "site");
    check("middlewares: [office]", "site");
    check("middlewares: [local]", "admin");
    check("middlewares: [local, office]", "site");
    check("middlewares: [pages, local]", "admin");
    check("middlewares: [subnet]", "admin");
    check("middlewares: [forwarded]", "site");
    check("middlewares: [real-ip, local]", "site");
    check("middlewares: [apex]", "admin");
    check("middlewares: [proto, https]", "admin");
}

#[test]
fn a_guard_with_a_placeholder_starts_to_work() {
    let admin = ("admin", "rule: 'Host(`a`) && Path(`/admin/{id}`)', middlewares: [login]");
    check(&[SITE, admin], &[("admin", "/admin/7 /admin%2F7"), ("site", "/administration")]);
    let successor = ("new", "rule: 'Host(`a`) && PathPrefix(`/a`)', middlewares: [office]");
    check(&[SITE, admin, successor], &[("new", "/admin/7")]);
}

#[test]
fn a_guard_without_tls_covers_its_paths_over_https() {
    let site = ("site", "rule: 'Host(`a`)', tls: {}");
    let redirect = ("redirect", "rule: 'Host(`a`)', priority: 999, middlewares: [https]");
    let expected = [("admin", "https:/admin/x https:/ADMIN/x"), ("site", "https:/")];
    check(&[site, redirect, ADMIN], &expected);
    for settings in [
        "rule: 'Host(`a`) && PathPrefix(`/`)', middlewares: [office]",
        "rule: 'Host(`a`) && PathPrefix(`/admin/`)', middlewares: [deny]",
        "rule: 'Host(`a`) && PathPrefix(`/admin/`)', middlewares: [login], service: other",
    ] {
        check(&[site, ("plain", settings)], &[("site", "https:/admin/x")]);
    }
}

#[test]
fn a_reload_adds_and_removes_the_cover_of_unchanged_routers() {
    let site = ("site", "rule: 'Host(`a`)', tls: {}");
    let before = compile(&[site], None);
    let guarded = compile(&[site, ADMIN], Some(&before));
    let after = compile(&[site], Some(&guarded));
    let winners = [before, guarded, after].map(|it| winner(&it, "https:/admin/x"));
    assert_eq!(winners, ["site", "admin", "site"]);
}

#[test]
fn an_ingress_matches_inside_a_segment_unless_that_loses_a_guard() {
    let api = ("api@kubernetes", "rule: 'Host(`a`) && PathPrefix(`/api`)'");
    let login = ("login", "rule: 'Host(`a`)', middlewares: [login]");
    check(&[login, api], &[("login", "/api-internal /api/..%2Fapi2"), ("api", "/api /api/x")]);
    check(&[SITE, api], &[("api", "/api-internal")]);
    check(&[login, ("api", api.1)], &[("api", "/api-internal")]);
}
