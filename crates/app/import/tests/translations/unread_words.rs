//! A line of HAProxy or Caddy is equivalent only if its reader has consumed every word.

use import::LineOutcome;

use crate::Translation;

/// Translates lines of a `listen` section, from line 4 on.
pub(crate) fn haproxy(lines: &str) -> Translation {
    let text = format!("listen in\n mode http\n bind :80\n {lines}\n server a a:80 check\n");
    Translation::of("/h.cfg", &[("/h.cfg", &text)]).expect("a translation")
}

/// Translates lines of a site, from line 2 on.
pub(crate) fn caddy(lines: &str) -> Translation {
    let text = format!("http://a.org {{\n {lines}\n reverse_proxy app:80\n}}\n");
    Translation::of("/Caddyfile", &[("/Caddyfile", &text)]).expect("a translation")
}

/// Expects that the line is translated without `extra` in place of `§`, and is not with it.
#[track_caller]
fn check(translate: fn(&str) -> Translation, lines: &str, extra: &str) -> Translation {
    let missing = |it: &Translation| {
        it.import.report.lines().find(|it| it.outcome == LineOutcome::Missing).cloned()
    };
    assert_eq!(missing(&translate(&lines.replace('§', ""))), None, "{lines}");
    let longer = translate(&lines.replace('§', extra));
    assert!(missing(&longer).is_some(), "{lines}");
    longer
}

#[test]
fn unparsed_harmless_arguments_are_reported_without_denying() {
    for (lines, extra) in [
        ("balance leastconn §", "other"),
        ("cookie id insert indirect nocache §", "attr Partitioned"),
        ("server b b:80 check id 2 §", "check-via-socks4"),
        ("default-server inter 1s §", "send-proxy-v2-ssl"),
        ("bind :443 ssl crt /a.pem alpn h2 §", "ssl-max-ver TLSv1.2"),
        ("option httpchk\n http-check connect §", "via-socks4"),
        ("option httpchk\n http-check expect § status 200", "other 5"),
        ("http-request redirect location /b § if { path /a }", "keep-query"),
        ("stick-table type ip size 1k\n stick on src §", "if { path /a }"),
        ("timeout server 5s §", "other"),
    ] {
        check(haproxy, lines, extra).lacks("403");
    }
    for (lines, extra) in [
        ("encode gzip §", "other"),
        ("redir /a /b §", "401"),
        ("respond /a text §", "{vars.status}"),
        ("header {\n X-A b\n §\n }", "match status 2xx"),
        ("reverse_proxy /a b:80 {\n lb_policy random_choose §\n }", "3"),
    ] {
        check(caddy, lines, extra).lacks("403");
    }
}

#[test]
fn unparsed_arguments_that_may_control_access_fail_closed() {
    check(haproxy, "http-request del-header X-User § if { path /a }", "other")
        .is_closed_by(4)
        .mentions("http://a");
    check(haproxy, "default_backend in §", "if { src 10.0.0.1 }").is_closed_by(4);
    check(caddy, "basic_auth /a {\n ann $2a$04$x §\n }", "other")
        .is_closed_by(3)
        .mentions("http://app");
    check(caddy, "forward_auth b:80 {\n uri /any\n §\n }", "uri /admins").is_closed_by(4);
    check(caddy, "handle {\n file_server {\n hide a §\n root /srv\n }\n }", "{\n b\n }")
        .is_closed_by(5);
}
