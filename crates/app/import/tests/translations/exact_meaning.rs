//! Forms whose obvious translation has another meaning than the original.

use import::LineOutcome;

use crate::Translation;

fn translated(name: &str, text: &str) -> Translation {
    Translation::of(name, &[(name, text)]).expect("a translation")
}

/// The directives begin in line 2.
fn caddy(lines: &str) -> Translation {
    translated("/Caddyfile", &format!("http://a.org {{\n {lines}\n}}\n"))
}

#[test]
fn caddy_order_keeps_a_guard_before_the_upstream() {
    let site = |order: &str, guard: &str| {
        let site = format!("http://a.org {{\n {guard}\n reverse_proxy b:80\n}}\n");
        translated("/Caddyfile", &format!("{{\n order {order}\n}}\n{site}"))
    };
    site("authorize before basicauth", "authorize with policy").is_closed_by(5).lacks("service: b");
    site("authorize after authenticate", "authorize with policy").lacks("service: b");
    site("forward_auth before basicauth", "forward_auth c:80").mentions("forwardAuth:");
}

#[test]
fn caddy_site_address_matches_like_a_matcher() {
    let site = |address: &str, line: &str| {
        let rest = "http://a.org {\n reverse_proxy b:80\n}\n";
        translated("/Caddyfile", &format!("http://{address} {{\n {line}\n}}\n{rest}"))
    };
    site("a.org/open", "reverse_proxy c:80").mentions("(?i)^/open$`");
    site("a.org/admin/*", "respond 403").mentions("(?i)^/admin/`");
    site("a.org/admin/*", "header X-A b").mentions("(?i)^/admin/`");
    site("a.org/a%20b", "reverse_proxy c:80").is_closed_by(1);
    site("*.*.org", "respond 403").mentions(r"^[^.]+\.[^.]+\.org$");
}

#[test]
fn caddy_matcher_may_be_quoted() {
    caddy("respond \"/admin*\" 403\n reverse_proxy b:80").has(&["(?i)^/admin", "service: b"]);
}

#[test]
fn caddy_root_is_selected_by_the_unstripped_path() {
    caddy("root /docs/* /manual\n root * /site\n handle_path /docs/* {\n file_server\n }")
        .mentions("root: /manual")
        .lacks("root: /site");
}

/// The rules begin in line 4.
fn haproxy(rules: &str) -> Translation {
    let backend = "backend b\n mode http\n server a a:80\n";
    let frontend = format!("frontend in\n mode http\n bind :80\n {rules}\n default_backend b\n");
    translated("/h.cfg", &(frontend + backend))
}

#[test]
fn rule_after_a_stripped_prefix_sees_the_added_slash() {
    let site = |path: &str| {
        caddy(&format!("handle_path {path} {{\n respond /admin* 403\n reverse_proxy b:80\n }}"))
    };
    site("/api*").mentions("^/api/admin").mentions("^/apiadmin");
    site("/api/*").mentions("^/api/admin").lacks("^/apiadmin");
    haproxy(
        "http-request set-path %[path,regsub(^/api,)]\n http-request deny if { path_beg /admin }",
    )
    .mentions("PathRegexp(`^/apiadmin`)");
    caddy("uri strip_prefix /api/\n reverse_proxy b:80").mentions("PathRegexp(`(?i)^/api/`)");
}

#[test]
fn caddyfile_stays_hidden_under_another_spelling_of_the_root() {
    let text = "http://a.org {\n root * /srv/.\n file_server\n}\n";
    translated("/srv/Caddyfile", text).mentions("hide: [/Caddyfile]");
    let here = std::env::current_dir().expect("a working directory");
    translated(&format!("{}/Caddyfile", here.display()), &text.replace("/srv/.", "."))
        .mentions("hide: [/Caddyfile]");
}

#[test]
fn caddy_forward_auth_without_an_equivalent_fails_closed() {
    caddy("forward_auth c:80 {\n uri /check?path={path}\n }\n reverse_proxy b:80").is_closed_by(3);
    caddy("forward_auth unix//run/c.sock {\n uri /check\n }\n reverse_proxy b:80").is_closed_by(2);
}

#[test]
fn caddy_expression_that_matches_a_missing_header_fails_closed() {
    caddy("@a `{header.X-A}.matches('^$')`\n respond @a 403\n reverse_proxy b:80").is_closed_by(3);
}

#[test]
fn haproxy_pattern_with_escapes_matches_the_decoded_request() {
    for (acl, rule) in [
        ("path_beg /a%20b", "PathRegexp(`^/a b`)"),
        ("path /caf%C3%A9", "PathRegexp(`^/café$`)"),
        ("path_sub %2f", "PathRegexp(`%2F`)"),
        ("url_sub %2f", "URIRegexp(`%2f`) || URIRegexp(`%2F`)"),
        ("path_reg a%0d|%7C", r"PathRegexp(`a\x0d|\|`)"),
        ("path_beg /a%2Fb", "PathRegexp(`^/a%2Fb`)"),
        ("url_param(q) a+b%2Fc", "Query(`q`, `a b/c`)"),
        ("url_param(q) -m sub a+b%2B", r"QueryRegexp(`q`, `a b\+`)"),
        ("url_param(q) -m reg ^b+[^0-9]", "QueryRegexp(`q`, `^b+[^0-9]`)"),
    ] {
        haproxy(&format!("http-request deny if {{ {acl} }}")).denies_nothing().mentions(rule);
    }
    haproxy("monitor-uri /a%20b").mentions("URIRegexp(`^/a%20b$`)");
}

#[test]
fn haproxy_pattern_without_a_known_form_fails_closed_for_encoded_requests() {
    for acl in ["-m reg ^[^+]*$", "-m reg a[+]b", "-m sub %2e", "-m sub %", "%61"] {
        haproxy(&format!("http-request deny if {{ url_param(q) {acl} }}"))
            .is_closed_by(4)
            .has(&["|| URIRegexp(`[?&;]q=[^&;]*[%+]`)", "service: b"]);
    }
    for (acl, may_match) in [
        ("path_sub %2e%2e", r"PathRegexp(`\.\.`)"),
        ("url_sub %2e%2e", r"URIRegexp(`\.\.`)"),
        ("path_sub %c0%af", "URIRegexp(`%C0%AF`)"),
        ("path_end %c0%af", "URIRegexp(`^[^?]*%`)"),
        ("url_reg %2[ef]", "URIRegexp(`^[^?]*%`)"),
    ] {
        haproxy(&format!("http-request deny if {{ {acl} }}")).is_closed_by(4).has(&[
            may_match,
            "[refused]",
            "service: b",
        ]);
    }
    haproxy("http-request set-path /a%[path]\n http-request deny if { path_sub %c0 }")
        .is_closed_by(5)
        .has(&["URIRegexp(`^[^?]*%`)", "service: b"]);
}

#[test]
fn haproxy_rule_with_an_escape_or_a_query_that_has_no_equivalent_fails_closed() {
    for rule in [
        "http-request deny if { url_param(a%5B%5D) 1 }",
        "http-request deny if { url_param(a,;) 1 }",
        "http-request deny if { path,url_dec(1) -m sub a }",
        r"http-request replace-path ^/a%20b/(.*) /\1",
        "http-request set-pathq %[pathq,regsub(a,b,g)]",
        "http-request set-uri %[url,regsub(^/a.*b,/)]",
        r"reqdeny ^[^\ ]*\ /.*%00",
    ] {
        haproxy(rule).is_closed_by(4).lacks("service: b");
    }
    haproxy("http-request set-uri %[url,regsub(^/v[0-9]+/,/)]").denies_nothing();
    haproxy("http-request set-pathq /a\n http-request deny unless { url_param(key) 1 }")
        .is_closed_by(5)
        .lacks("service: b");
}

#[test]
fn haproxy_match_method_overrides_that_of_the_keyword() {
    haproxy("http-request deny if { path_beg -m sub /admin }").mentions("PathRegexp(`/admin`)");
}

#[test]
fn haproxy_rewrite_of_the_query_is_reported() {
    haproxy("http-request set-uri /new?x=1").is_closed_by(4);
    haproxy("http-request set-pathq /new").line(4, LineOutcome::Close);
}

#[test]
fn haproxy_port_of_a_load_balancer_fails_closed() {
    let rule = |port: u16| {
        haproxy(&format!("bind :81 accept-proxy\n http-request deny if {{ dst_port {port} }}"))
    };
    rule(8443).is_closed_by(5);
    rule(80).denies_nothing();
}

#[test]
fn nginx_client_ca_is_inherited_beside_a_trusted_certificate() {
    let text = "http { ssl_client_certificate /ca;\nserver { listen 443 ssl; ssl_certificate /c; \
        ssl_trusted_certificate /chain; ssl_verify_client on; return 204; } }\n";
    translated("/nginx.conf", text).mentions("caFiles: [/ca, /chain]");
}

#[test]
fn simple_import_keeps_the_certificate_of_a_stream() {
    let text = "stream {\nserver { listen 853 ssl; ssl_certificate /c; proxy_pass b:53; } }\n";
    let translation = Translation::simple("/nginx.conf", &[("/nginx.conf", text)]);
    translation.expect("a translation").mentions("certFile: /c");
}

#[test]
fn nginx_forms_without_an_equivalent_are_reported() {
    for text in [
        "stream { server { listen 53;\nproxy_pass unix:/run/b.sock;\n} }\n",
        "http { server { return 204;\nserver_name $hostname;\n} }\n",
        "http { server {\nroot html;\n} }\n",
    ] {
        translated("/nginx.conf", text).line(2, LineOutcome::Missing);
    }
}

#[test]
fn nginx_include_cycle_is_refused() {
    let main = ("/nginx.conf", "events {}\nhttp { include /conf.d/*.conf; }\n");
    let site = ("/conf.d/a.conf", "server { listen 80; include /conf.d/*.conf; }\n");
    crate::check_refused("/nginx.conf", &[main, site], "/conf.d/a.conf:1:21: include cycle");
}

#[test]
fn caddy_rewrite_that_can_select_another_root_is_reported() {
    caddy("uri strip_prefix /docs\n root /docs/* /a\n root * /b\n file_server")
        .line(2, LineOutcome::Missing);
}

#[test]
fn haproxy_pattern_for_any_escape_fails_closed_on_decoded_paths() {
    haproxy("http-request deny if { path_reg %[0-9A-F]{2} }")
        .is_closed_by(4)
        .mentions("URIRegexp(`^[^?]*%`)")
        .mentions("service: b");
}

#[test]
fn redirect_after_a_rewrite_uses_the_new_path() {
    let site = |to: &str| caddy(&format!("handle_path /old/* {{\n redir {to}\n }}"));
    site("https://b.org{uri}").mentions("stripPrefixRegex");
    site("https://b.org{http.request.orig_uri}").lacks("stripPrefixRegex");
    site("https://b.org/").lacks("stripPrefixRegex");
    let rules =
        |to: &str| haproxy(&format!("http-request set-path /a\n http-request redirect {to}"));
    rules("prefix /new").mentions("replacePath");
    rules("location /new%[capture.req.uri]").lacks("replacePath");
}

#[test]
fn nginx_ignores_all_of_a_dotted_name_that_conflicts() {
    let servers = |first: &str| {
        let server = |name: &str| format!("server {{ server_name {name}; return 204; }}\n");
        translated("/nginx.conf", &format!("http {{\n{}{}}}\n", server(first), server(".a.org")))
    };
    servers("b.org").mentions("HostRegexp");
    servers("a.org").lacks("HostRegexp");
}

#[test]
fn caddy_site_is_ranked_by_all_its_addresses() {
    let check = |loser: &str, winner: &str| {
        let sites = [(loser, "b"), (winner, "c")];
        let sites =
            sites.map(|(address, to)| format!("{address} {{\n reverse_proxy {to}:80\n}}\n"));
        translated("/Caddyfile", &sites.concat()).mentions("priority: 10\n      service: b");
    };
    check("http://*.shop.org", "http://, http://www.shop.org");
    check("http://a.org/x*, http://*.b.org/x*", "http://a.org");
    check("http://a.org/x*", "http://a.org, http://www.a.org");
}

#[test]
fn later_of_two_caddy_roots_with_the_same_matcher_wins() {
    caddy("root * /one\n root * /two\n file_server").mentions("root: /two").lacks("root: /one");
}

#[test]
fn caddy_uri_pattern_with_an_escape_fails_closed() {
    for rewrite in [
        "uri strip_prefix /a%20b",
        "uri replace /a%20b /c",
        "uri replace \"a b\" c",
        "uri replace admin=1 admin=0",
        "uri path_regexp a%20b c",
        "rewrite * /a%2Fb",
        "rewrite * /a%3Fq=1",
    ] {
        caddy(&format!("{rewrite}\n reverse_proxy b:80")).is_closed_by(2).lacks("service: b");
    }
}

#[test]
fn caddy_matcher_sees_the_escapes_of_a_rewrite_decoded() {
    caddy("rewrite * /a%20b\n respond \"/a b\" 403\n reverse_proxy b:80").lacks("service: b");
}

#[test]
fn caddy_uri_replace_denies_the_queries_that_it_would_change() {
    caddy("uri replace /old /new\n reverse_proxy b:80").line(2, LineOutcome::Close).has(&[
        r"URIRegexp(`\?.*/old`)",
        "[refused]",
        "service: b",
    ]);
}

#[test]
fn caddy_rewrite_denies_an_escaped_question_mark_only_before_a_test_of_the_whole_path() {
    let site = |path: &str| {
        caddy(&format!("rewrite * /x{{uri}}\n respond {path} 403\n reverse_proxy b:80"))
    };
    for path in ["/x/secret", "/x/*.php"] {
        site(path).line(2, LineOutcome::Close).has(&[r"PathRegexp(`\?`)", "service: b"]);
    }
    site("/x/secret/*").line(2, LineOutcome::Same).lacks(r"\?");
}

#[test]
fn nginx_prefix_that_clients_escape_is_replaced_by_the_nginx_service() {
    let site = |prefix: &str| {
        let location = format!("location \"{prefix}\" {{ proxy_pass http://b/new/; }}");
        translated("/nginx.conf", &format!("http {{ server {{ {location} }} }}\n"))
    };
    site("/a b/").lacks("replacePathRegex");
    site("/a%b/").lacks("replacePathRegex");
    site("/a+b/").mentions("replacePathRegex");
}

#[test]
fn exemption_keeps_its_place_before_a_narrower_denial() {
    haproxy("http-request allow if { path_beg /a /a-much-longer-path /another-one }\n http-request deny if { path_beg /a/x /a/y }")
        .has(&["priority: 30\n      service: b", "priority: 20", "[refused]"]);
}

#[test]
fn guarded_and_negated_paths_keep_their_exact_spelling() {
    haproxy("http-request deny if { path /api }").mentions("PathRegexp(`^/api$`)");
    haproxy("use_backend b if !{ path_beg /api }").mentions("!PathRegexp(`^/api`)");
    haproxy("use_backend b if { path_beg /api }").mentions("PathPrefix(`/api`)");
}

#[test]
fn report_says_that_a_protected_path_covers_its_other_spellings() {
    let has_hint =
        |rule: &str| haproxy(rule).import.report.hints.concat().contains("protected paths");
    assert!(has_hint("http-request deny if { path_beg /admin }"));
    assert!(!has_hint("http-request deny if METH_POST"));
}

#[test]
fn caddy_guard_on_a_rewritten_query_fails_closed() {
    let site = |rewrite: &str, test: &str| {
        caddy(&format!("{rewrite}\n @a {test}\n respond @a 403\n reverse_proxy b:80"))
    };
    for rewrite in
        ["rewrite * /x?q=1", "rewrite * ?q=1", "rewrite * /x?{path}", "rewrite * /x?{query}&q=1"]
    {
        site(rewrite, "query q=1").is_closed_by(4).lacks("service: b");
        site(rewrite, "not query q=2").is_closed_by(4).lacks("service: b");
        site(rewrite, "method POST").denies_nothing().mentions("service: b");
    }
    caddy("try_files {path} /x?q=1\n @a query q=1\n respond @a 403\n root * /srv\n file_server")
        .is_closed_by(4);
    // Only a client can send a parameter that the rewrite does not set.
    for rewrite in ["rewrite * /x?", "rewrite * /x?p={path}"] {
        site(rewrite, "query q=1").is_closed_by(4).has(&["Query(`q`, `1`)", "service: b"]);
        site(rewrite, "not query q=1").is_closed_by(4).lacks("service: b");
    }
    let files = |test: &str| {
        caddy(&format!(
            "try_files {{path}} /x?p=1\n @a {test}\n respond @a 403\n root * /srv\n file_server"
        ))
    };
    files("query q=1").is_closed_by(4).has(&["Query(`q`, `1`)", "root: /srv"]);
    files("not query q=1").is_closed_by(4).lacks("root: /srv");
    site("rewrite /old /x?q=1", "query q=1").is_closed_by(4).mentions("service: b");
    for rewrite in ["rewrite * /x", "rewrite * /x?{query}", "rewrite * /x?{query}&p={path}"] {
        site(rewrite, "query q=1").denies_nothing().has(&["Query(`q`, `1`)", "service: b"]);
    }
    caddy("@a query q=1\n route {\n respond @a 403\n rewrite * /x?q=1\n reverse_proxy b:80\n }")
        .denies_nothing();
}

#[test]
fn redirect_to_the_rewritten_url_is_not_taken_for_a_loop() {
    let site = |to: &str| caddy(&format!("handle_path /old/* {{\n redir {to}\n }}"));
    site("http://a.org{uri}").mentions("http://a.org$1#");
    site("{scheme}://{hostport}{uri}").mentions("$1://$2$3#");
    site("https://{host}{uri}").mentions("https://$1$2#").lacks("redirectScheme");
    site("/new{uri}").lacks("$1#");
    caddy("redir http://b.org{uri}").lacks("$1#");
}
