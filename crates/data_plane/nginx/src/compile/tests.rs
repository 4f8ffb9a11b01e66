use proptest::prelude::*;

use super::*;

fn analyzed(text: &str) -> Analysis {
    analyze(&parse(&"f".into(), text, &mut Vec::new()))
}

fn denials(problems: &[Problem]) -> String {
    let denials = problems.iter().filter(|it| it.effect == ProblemEffect::Denies);
    denials.map(|it| format!("{}: {}", it.block_label, it.message)).collect::<Vec<_>>().join("; ")
}

#[test]
fn unsupported_directive_fails_its_block_closed() {
    let check = |line: &str, expected: &str| {
        let maps = "map $b $a { } map $geoip_city $b { }";
        let found = analyzed(&format!("{maps} server {{ location /x {{ {line} }} }}"));
        assert_eq!(denials(&found.problems), format!("location /x: {expected}"));
    };
    check("auth_jwt a;", "auth_jwt: unsupported directive");
    check("deny all now;", "deny: wrong number of arguments");
    check("deny example.org;", "deny: expected an IP address or a CIDR range");
    check("access_log off { deny all; }", "access_log: misplaced { or ;");
    check("merge_slashes off;", "merge_slashes: not allowed in this block");
    check("auth_request /a; auth_request off;", "auth_request: duplicate directive");
    check("disable_symlinks on;", "disable_symlinks: unsupported argument: expected off");
    check("if ($secure_link = '') { return 403; }", "if: unsupported variable $secure_link");
    check("if ($a) { return 403; }", "if: $a has an unsupported definition");
    check("set $uri /;", "set: $uri cannot be changed");
}

#[test]
fn file_proxy_pass_and_ssi_directives_are_rejected_in_snippets() {
    for line in ["root /;", "try_files a b;", "proxy_pass http://a;", "if (-f /a) { }", "ssi on;"] {
        let source = SnippetSource { location: ("b", line), ..SnippetSource::default() };
        let error = Server::from_snippets(source).err().expect("an error");
        assert!(error.to_string().ends_with("not supported in snippets"), "{line}");
    }
}

#[test]
fn upstream_addresses_resolve_through_variables() {
    let check = |lines: &str, expected: &[&str]| {
        let map = "map $host $m { default a; x b:81; }";
        let found = analyzed(&format!("{map} server {{ location / {{ {lines} }} }}"));
        assert_eq!(found.upstreams[0].addresses, expected, "{lines}");
    };
    check("proxy_pass http://unix:/run/a.sock:/x;", &["http://unix:/run/a.sock"]);
    check("fastcgi_pass unix:/run/a.sock;", &["fastcgi://unix:/run/a.sock"]);
    check("proxy_pass http://$m$request_uri;", &["http://a", "http://b:81"]);
    check("set $s https; set $p 1; proxy_pass $s://a:$p/$1;", &["https://a:1"]);
    check("proxy_pass http://$host:80;", &[]);
}

proptest! {
    #[test]
    fn any_arguments_compile_without_a_panic(
        name in "(location|if|set|rewrite|return|alias|try_files|error_page|expires|proxy_pass|\
            proxy_redirect|proxy_cookie_flags|more_set_headers|valid_referers|map|geo)",
        words in "( '([$(){}=~*@/?é1a-]|unix:|://){0,4}'){0,4}(;| \\{\\})",
    ) {
        let found = analyzed(&format!("server {{ location / {{ {name}{words} }} }}"));
        prop_assert!(found.problems.iter().all(|it| it.message.starts_with(&name)));
    }
}
