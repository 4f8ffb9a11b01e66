//! The bot challenge and the WAF on one route.

use serde_json::json;

use crate::browser_check::{Checked, FIREFOX, answer, code, cookie, options};

#[test]
fn waf_allows_challenge_tokens_but_blocks_sql_injection_in_the_challenge_cookie() {
    let rules = std::env::var("CORE_RULE_SET").ok();
    let Some(rules) = testkit::require_some("OWASP CRS (CORE_RULE_SET)", rules) else { return };
    // The WAF comes first, so it sees the challenge page and the solution too.
    let waf = format!(", shield: {{waf: {{rules: '{rules}', mode: block, paranoia: 4}}}}");
    let site = Checked::start(&options(&json!({})), "shield, ", &waf);
    // Each host has other signatures.
    for host in (0..50).map(|number| format!("{number}.test")) {
        let ask = |target: &str, fields: &str| site.ask_host(&host, "GET", target, fields);
        let solved = format!("/?ferrovia_check={}", answer(&ask("/", FIREFOX)));
        assert_eq!(code(&ask(&format!("{solved}.once"), FIREFOX)), "200", "{solved}");
        let passed = ask(&solved, FIREFOX);
        assert_eq!(code(&passed), "303", "{solved}");
        assert_eq!(code(&ask("/", &cookie(&passed))), "200", "{}", cookie(&passed));
        assert_eq!(site.served(2), ["/", "/"]);
    }
    let attack = "User-Agent: git/2.50\r\nAccept: */*\r\nCookie: ferrovia_check=1' or 1=1--\r\n";
    assert_eq!(code(&site.ask("GET", "/", attack)), "403");
}
