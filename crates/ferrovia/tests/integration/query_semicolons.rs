//! `keepQuerySemicolons`: no reading of a `;` hides a parameter from rules or the WAF.

use serde_json::json;

use crate::binary::ferrovia;

#[test]
fn semicolons_hide_no_query_parameter_from_rules_or_the_waf() {
    let router = |rule: &str, middleware: &str| json!({"rule": rule, "middlewares": [middleware], "service": "noop@internal"});
    let rules =
        "SecRuleEngine On\nSecRule ARGS:w \"@contains bad\" \"id:1,phase:1,deny,status:403\"";
    let routes = json!({"http": {
        "routers": {
            "r": router("URIRegexp(`;`)", "waf"),
            "query": router("QueryRegexp(`q`, `bad`)", "gone"),
        },
        "middlewares": {"waf": {"waf": {"rules": "", "directives": [rules]}}, "gone": {"respond": {"status": 410}}},
    }});
    for (is_only_data, separated) in [(false, "410"), (true, "418")] {
        let http = json!({"keepQuerySemicolons": true, "encodeQuerySemicolons": is_only_data});
        let proxy = ferrovia().web(json!({"http": http})).routes(&routes.to_string()).start();
        let found = ["/?a=1;2", "/?q=1;bad", "/?a;q=bad", "/?w=1;bad", "/?a;w=bad"]
            .map(|it| proxy.get("a.test", it).0);
        assert_eq!(found, ["418", "410", separated, "403", "403"]);
    }
}
