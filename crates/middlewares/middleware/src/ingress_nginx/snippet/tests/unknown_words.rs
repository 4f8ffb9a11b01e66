//! An unknown variable or a malformed directive closes a site only if it can decide access.

use super::*;

/// Expects a text in the upstream request or the response, as either snippet. The client forges
/// `X-Country`.
fn check(text: &str, expected: &str) {
    for settings in [of_path(text), NginxSnippet { server: text.to_owned(), ..Default::default() }]
    {
        let mut exchange = fixture::exchange("GET", "http://h/p");
        exchange.request.headers = fixture::headers(&[("X-Country", "A"), ("X-Country", "B")]);
        let found = run(&settings, &mut exchange)
            .map_or_else(|response| response + "|", |(sent, got)| format!("{sent}|{got}|"));
        assert!(found.contains(expected), "{text}: {found}");
    }
}

#[test]
fn unknown_variable_is_empty_outside_access_decisions() {
    check("location = /p { return 200 'from $geoip_city.'; }", "\nfrom .|");
    check("set $a x$Map; set $b ${a}y; add_header X-B $b;", "x-b: xy\n");
    check("return 302 https://$host/$lang?c=$map;", "location: https://h/?c=\n");
    check("rewrite ^/(.*) /$lang/$1 redirect;", "location: /p\n");
    check("expires $map; auth_request_set $a $upstream_addr;", "GET /p");
}

#[test]
fn header_set_from_unknown_variable_drops_client_value() {
    check("more_set_input_headers 'X-Country: $geoip_country_code';", "GET /p|");
    check("more_set_input_headers -r 'X-Country: $map';", "GET /p|");
    check("set $c $map; proxy_set_header X-Country $c;", "GET /p|");
    check("set $c DE; if ($map) { set $c FR; } proxy_set_header X-Country $c;", "GET /p|");
}

#[test]
fn condition_on_unknown_variable_adds_no_header() {
    check("if ($map !~ no) { add_header Access-Control-Allow-Origin *; }", "B|content-type");
}

#[test]
fn redirect_with_unknown_host_variable_fails_only_that_request() {
    check("return 302 https://$portal$request_uri;", "500\n");
    check("set $a $portal; rewrite ^ $a$uri permanent;", "500\n");
    check("location /login { return 302 https://$portal/; }", "GET /p");
}

#[test]
fn harmless_malformed_directives_are_tolerated() {
    check("gzip_static always; gzip on; gzip off; access_log; proxy_buffering;", "GET /p");
    check("add_header X-A a b always; return 404;", "x-a: a\n");
    check("expires 1d; expires 1h 2m;", "max-age=120\n");
    check("expires 999y; location @a { deny all; }", "GET /p");
    check("return 200 '5$ ${a' more;", "\n5$ ${a|");
    check("return /new;", "location: /new\n");
    check("rewrite ^/(.*) /${1}0 break;", "GET /p0");
    check("set $host a.$host; return 200 $host;", "\na.h|");
    check("if ($host$uri = h/p) { return 403; }", "403\n");
    check("more_set_headers -r -s '101 200' 'X-Secret: 2' 'X-Z: 1';", "x-secret: 2|");
    check("more_set_input_headers -s 404 'X-Country: C';", "GET /p\nx-country: C|");
}

#[test]
fn a_missing_semicolon_drops_no_access_rule() {
    for text in ["add_header A b\ndeny all;", "gzip on\nreturn 403;", "expires 1h\nreturn 403;"] {
        assert!(snippet(&of_path(text)).is_err(), "{text}");
    }
}

#[test]
fn time_iso8601_and_time_local_variables_use_nginx_formats() {
    let iso = r"^\d{4}-\d\d-\d\dT[\d:]{8}\+00:00$";
    check(&format!("if ($time_iso8601 ~ '{iso}') {{ return 204; }}"), "204");
    check(r"if ($time_local ~ '^\d\d/\w{3}/\d{4}:[\d:]{8} \+0000$') { return 204; }", "204");
}

#[test]
fn external_auth_depending_on_unknown_variable_denies_request() {
    let passes = |server: &str, snippet: &str, query: &str| {
        let auth = NginxExternalAuth {
            url: format!("http://auth/?{query}"),
            server: server.to_owned(),
            snippet: snippet.to_owned(),
            ..Default::default()
        };
        let mut exchange = fixture::exchange("GET", "http://h/");
        FakeUpstreams::install(&mut exchange, [Ok(fixture::response(200, &[], ""))]);
        let settings = NginxSnippet { server: server.to_owned(), ..Default::default() };
        run_with(&settings, Some(&auth), &mut exchange).is_ok()
    };
    let server = "set $a $map; if ($map) { set $b 1; } more_set_input_headers 'X-C: $map';";
    assert!(passes(server, "set $t $request_time$map; proxy_set_header X-T $t;", ""));
    assert!(!passes(server, "if ($a) { return 403; }", ""));
    assert!(!passes(server, "if ($HTTP_X_C) { return 403; }", ""));
    assert!(!passes(server, "", "group=${b}"));
    assert!(!passes("", "set $a $map; if ($a) { return 403; }", ""));
    assert!(!passes("", "if ($map) { set $a 1; } proxy_set_header X-A $a;", ""));
}
