//! Source files that are not UTF-8.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use import::LineOutcome;

use crate::Translation;

fn latin1(text: &str) -> Vec<u8> {
    text.chars().map(|character| u8::try_from(character).expect("Latin-1")).collect()
}

/// Imports files whose names and contents are in Latin-1. The first is the main file.
fn import(files: &[(&str, &str)]) -> Translation {
    try_import(files).expect("a translation")
}

fn try_import(files: &[(&str, &str)]) -> Result<Translation, String> {
    let encode = |(name, text): &(&str, &str)| (OsString::from_vec(latin1(name)), latin1(text));
    let encoded: Vec<_> = files.iter().map(encode).collect();
    Translation::with(files[0].0, &encoded, false).map_err(|errors| errors.concat())
}

/// Returns a file with `http` in line 1 and `server` in line 3.
fn nginx(http: &str, server: &str) -> String {
    format!(
        "http {{ {http}\nserver {{ listen 80;\n{server}\nlocation / {{ proxy_pass http://app; }} }} }}"
    )
}

/// Returns a file whose `lines` start at line 4.
fn haproxy(lines: &str) -> String {
    format!("listen web\n bind :80\n mode http\n{lines}\n server app 127.0.0.1:81\n")
}

/// Returns a file whose `lines` start at line 2.
fn caddy(lines: &str) -> String {
    format!(":80 {{\n{lines}\nreverse_proxy app:81\n}}\n")
}

impl Translation {
    #[track_caller]
    fn reports_bytes(&self, file: &str, number: u32) -> &Self {
        let mut lines = self.import.report.lines();
        let line = lines.find(|line| *line.file == *file && line.line == number).expect("a line");
        assert_eq!(line.outcome, LineOutcome::Missing, "{line:?}");
        assert!(line.reason.as_ref().is_some_and(|text| text.contains("not UTF-8")), "{line:?}");
        self
    }

    #[track_caller]
    fn is_equivalent(&self) -> &Self {
        assert_eq!(self.import.report.lines().find(|line| line.outcome > LineOutcome::Same), None);
        self
    }
}

#[test]
fn invalid_bytes_in_comments_are_harmless() {
    let with_bom = format!("\u{ef}\u{bb}\u{bf}{}", nginx("# für", "deny 10.0.0.1; # Müller"));
    import(&[("/nginx.conf", &with_bom)]).is_equivalent();
    import(&[("/Caddyfile", &caddy("# für\nrespond /a 403 # Müller"))]).is_equivalent();
    let rule = haproxy("http-request deny if { path -f /paths } # Müller");
    import(&[("/haproxy.cfg", &rule), ("/paths", "# für\n/a\n")]).is_equivalent();
}

#[test]
fn literal_u_fffd_in_a_location_is_not_treated_as_invalid_utf8() {
    let text = nginx("", "location /\u{fffd}/ { return 403; }");
    Translation::of("/nginx.conf", &[("/nginx.conf", &text)]).expect("valid").denies_nothing();
}

#[test]
fn nginx_regexes_with_invalid_bytes_fail_closed() {
    for (http, server) in [
        ("map $http_user_agent $bad { ~*böse 1; }", "if ($bad) { return 403; }"),
        ("", "if ($args ~ ä) { return 403; }"),
        ("", "rewrite ^/ß /ss;"),
        ("", "location ~ ^/[üÜ] { return 403; }"),
        ("", "location ~*ü { return 403; }"),
    ] {
        let result = import(&[("/nginx.conf", &nginx(http, server))]);
        result.is_closed_by(3).reports_bytes("/nginx.conf", 3).mentions("invalid_utf8;");
    }
}

#[test]
fn nginx_prefix_location_with_invalid_bytes_denies_its_paths() {
    let lines = "location ^~ /m { proxy_pass http://app; } location /müller/ { deny all; }";
    let result = import(&[("/nginx.conf", &nginx("", lines))]);
    let guard = r"^/m[\x80-\xFF]{1,3}ller/";
    result.is_closed_by(3).reports_bytes("/nginx.conf", 3);
    result.has(&[guard, "return 403;", "location ^~ /m {", guard]).lacks("invalid_utf8");
}

#[test]
fn nginx_conditions_with_invalid_bytes_fail_closed() {
    for (http, server) in [
        ("", "if ($arg_user = müller) { return 403; }"),
        ("", "auth_request /prüfen;"),
        ("map $arg_user $a { müller 1; } map $a $b { 1 1; }", "if ($b) { return 403; }"),
        ("map $uri $realm { /müller staff; default off; }", "auth_basic $realm;"),
    ] {
        let result = import(&[("/nginx.conf", &nginx(http, server))]);
        result.is_closed_by(3).reports_bytes("/nginx.conf", 3).mentions("invalid_utf8;");
    }
}

#[test]
fn nginx_text_with_invalid_bytes_is_reported_and_denies_nothing() {
    for (http, server, line) in [
        ("", "add_header X-Name Müller;", 3),
        ("", "location = /a { return 200 Grüße; }", 3),
        ("map $host $name { default Müller; }", "add_header X-Name $name;", 1),
        ("", "auth_basic Büro; auth_basic_user_file /users;", 3),
        ("", "auth_basic staff; auth_basic_user_file /latin1-users;", 3),
    ] {
        let text = nginx(http, server);
        let users = [("/users", "ann:$apr1$a$b"), ("/latin1-users", "jörg:$apr1$a$b")];
        let result = import(&[("/nginx.conf", &text), users[0], users[1]]);
        result.reports_bytes("/nginx.conf", line).denies_nothing();
    }
}

#[test]
fn included_file_whose_name_is_not_utf8_stops_the_import() {
    for (main, text) in [
        ("/nginx.conf", nginx("", "include /rules/*/a.conf;")),
        ("/nginx.conf", nginx("", "include /rules/müller/*.conf;")),
        ("/nginx.conf", nginx("", "include /rules/müller/a.conf;")),
        ("/Caddyfile", caddy("import /rules/*/a.conf")),
    ] {
        let error = try_import(&[(main, &text), ("/rules/müller/a.conf", "")]).err();
        assert!(error.as_ref().is_some_and(|it| it.contains("is not UTF-8")), "{text}: {error:?}");
    }
}

#[test]
fn haproxy_rules_with_invalid_bytes_fail_closed() {
    for (lines, file, line) in [
        ("http-request deny if { path_beg /müller }", "/haproxy.cfg", 4),
        (r"http-request deny if { path_beg /m\xFCller }", "/haproxy.cfg", 4),
        ("http-request deny if { urlp(grüße) -m found }", "/haproxy.cfg", 4),
        ("http-request deny if bad\nacl bad hdr(user) müller", "/haproxy.cfg", 5),
        ("http-request deny if { path -f /list }", "/list", 2),
        ("http-request deny if { path,map(/list) -m found }", "/list", 2),
        ("http-request replace-path /müller /denied", "/haproxy.cfg", 4),
        ("reqdeny ^GET\\ /müller", "/haproxy.cfg", 4),
    ] {
        let result = import(&[("/haproxy.cfg", &haproxy(lines)), ("/list", "/a\n/müller\n")]);
        result.is_closed_by(4).reports_bytes(file, line);
    }
}

#[test]
fn haproxy_password_with_invalid_bytes_fails_closed() {
    let users = "userlist staff\n user ann insecure-password süß\n";
    let text = haproxy("http-request auth unless { http_auth(staff) }") + users;
    import(&[("/haproxy.cfg", &text)]).is_closed_by(4).reports_bytes("/haproxy.cfg", 7);
}

#[test]
fn haproxy_text_with_invalid_bytes_is_reported_and_denies_nothing() {
    for line in [
        "http-response set-header X-Name Müller",
        "http-request set-header X-Name a if { path /müller }",
        "http-request return status 200 content-type text/html file /page if { path /a }",
        "errorfile 503 /page",
    ] {
        let page = ("/page", "HTTP/1.0 503 Down\r\n\r\n#Störung");
        let result = import(&[("/haproxy.cfg", &haproxy(line)), page]);
        result.reports_bytes("/haproxy.cfg", 4).denies_nothing();
    }
}

#[test]
fn haproxy_import_preserves_non_ascii_acl_values_and_crlf_in_errorfiles() {
    let text = haproxy("http-request deny if { hdr(a) m\\xC3\\xBC b\u{a0}c }\nerrorfile 503 /page");
    let files = [("/haproxy.cfg", &*text), ("/page", "HTTP/1.0 503 Down\r\n\r\na\r\nb")];
    let result = Translation::of("/haproxy.cfg", &files).expect("valid");
    result.mentions("mü").mentions("b\u{a0}c").mentions("a\r\nb").denies_nothing();
}

#[test]
fn caddy_rules_with_invalid_bytes_fail_closed() {
    for (lines, line) in [
        ("respond /müller/* 403", 2),
        ("respond @bad 403\n@bad header User müller", 3),
        ("respond @bad 403\n@bad `{query.user} == \"müller\"`", 3),
        ("uri strip_prefix /müller", 2),
    ] {
        let result = import(&[("/Caddyfile", &caddy(lines))]);
        result.is_closed_by(2).reports_bytes("/Caddyfile", line);
    }
}

#[test]
fn caddy_site_path_with_invalid_bytes_fails_closed() {
    let text = format!(":80/müller/* {{\nrespond 401\n}}\n{}", caddy(""));
    let result = import(&[("/Caddyfile", &text)]);
    result.is_closed_by(1).reports_bytes("/Caddyfile", 1).mentions("PathRegexp(`^/m`)");
}

#[test]
fn caddy_snippet_argument_with_invalid_bytes_fails_closed() {
    let text = format!("(deny) {{\nrespond {{args[0]}} 403\n}}\n{}", caddy("import deny /müller"));
    import(&[("/Caddyfile", &text)]).is_closed_by(2).reports_bytes("/Caddyfile", 2);
}

#[test]
fn caddy_text_with_invalid_bytes_is_reported_and_denies_nothing() {
    for line in ["header X-Name Müller", "respond /a Grüße"] {
        import(&[("/Caddyfile", &caddy(line))]).reports_bytes("/Caddyfile", 2).denies_nothing();
    }
}
