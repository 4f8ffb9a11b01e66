//! XPath selectors of the variable `XML`.

use waf::{RuleExclusion, RuleSelector};

use super::*;

#[test]
fn xpath_target_inspects_only_the_selected_nodes() {
    for (path, denied, allowed) in [
        ("/a/b", "<a><b>b<i>&#97;</i><![CDATA[d]]></b></a>", "<a><b/><c>bad</c></a>"),
        ("/a/b", "<p:a xmlns:p='u'><b xmlns='v'>bad</b></p:a>", "<a><B>bad</B></a>"),
        ("/a//b", "<a><c><b>bad</b></c></a>", "<c><b>bad</b></c>"),
        ("/*/text()", "<a>b<!-- -->ad<b>x</b></a>", "<a><b>bad</b></a>"),
        ("/a/text()", "<a>b&#97;d<!-- -->x</a>", "<a>bad&#97;</a>"),
        ("/a/text()", "<a>x<![CDATA[bad]]>x</a>", "<a>b<c/>ad</a>"),
        ("//b/@k", "<a><b k='bad'/></a>", "<a k='bad'><b l='bad'/></a>"),
        ("/a/b[1]", "<a><b xmlns='u'/><b>bad</b></a>", "<a><b/><b>bad</b></a>"),
        ("/a/b[last()]", "<a><b/><b>bad</b><c/></a>", "<a><b>bad</b><b/></a>"),
        ("/a[@k='/'][c]/b", "<a k='/'><b>bad</b><c/></a>", "<a k='x'><b>bad</b><c/></a>"),
        ("//*[local-name()='b']", "<p:b xmlns:p='u'>bad</p:b>", "<a>bad</a>"),
        ("//s:b", "<a xmlns='u'><c xmlns='v'/><b>bad</b></a>", "<s:b xmlns:s='v'>bad</s:b>"),
        ("/a/b/../c", "<a>x<d>b<i>ad</i></d></a>", "<a k='bad'>good</a>"),
    ] {
        let rule = format!("SecRule XML:{path} ^bad$ id:1,phase:2,deny,xmlns:s=u");
        check(&[&rule], &[(post(XML, denied), 403), (post(XML, allowed), 200)]);
    }
}

#[test]
fn xpath_in_allow_or_count_rule_ignores_elements_in_other_namespace() {
    let send = |body| Request { target: "/?q=bad", ..post(XML, body) };
    let expected = [(send("<a><b>ok</b></a>"), 200), (send("<a><b xmlns='u'>ok</b></a>"), 403)];
    check(&["SecRule XML:/a/b ok id:1,phase:2,allow", DENY], &expected);
    check(&["SecRule &XML:/a/b \"@eq 0\" id:1,phase:2,deny"], &expected);
}

#[test]
fn excluded_xpath_target_does_not_trigger_the_rule() {
    let request = post(XML, "<a><b>bad</b></a>");
    let rule = "SecRule XML:/a/b bad id:1,phase:2,deny";
    check(&[rule, "SecRuleUpdateTargetById 1 !XML:/a/b"], &[(request, 200)]);
    check(&[rule, "SecRuleUpdateTargetById 1 !XML:/*"], &[(request, 403)]);
    assert_eq!(Site::new(&[rule]).send(request).1.findings[0].variable, "XML:/a/b");
    for (place, status) in [("XML:/a/b", 200), ("XML:/*", 200), ("", 200), ("XML:/a/c", 403)] {
        let exclusions = vec![RuleExclusion {
            rules: RuleSelector::Id(1),
            target: place.into(),
            scope: Default::default(),
        }];
        assert_eq!(
            Site::with_options(&[rule], &RuleSetOptions { exclusions }).status(request),
            status,
            "{place}"
        );
    }
}

#[test]
fn truncated_or_deep_xml_cannot_evade_inspection() {
    let rule = "SecRule XML://a|XML://@k bad id:1,phase:2,deny";
    check(
        &[rule, "SecRuleRemoveById 200002"],
        &["<a>bad", "<a>bad</b>", "<a k = 'bad"].map(|it| (post(XML, it), 403)),
    );
    let nested = ["<a>".repeat(1000), "x".repeat(100_000), "</a>".repeat(1000)].concat();
    check(&[rule], &[(post(XML, &nested), 413)]);
}

#[test]
fn random_xpath_and_xml_give_no_false_matches() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut text = |pieces: &str, count| {
        let pieces: Vec<&str> = pieces.split('|').collect();
        (0..count).map(|_| pieces[random.usize(..pieces.len())]).collect::<String>()
    };
    let mut matches = 0;
    for _ in 0..1000 {
        let path = text("/a|//a|//*|/p:a|/@k|/text()|[1]|[@k='é']|[|]|=|é", 2);
        let rule = format!("SecRule XML:{path}|REQUEST_COOKIES \"@contains z\" id:1,phase:2,pass");
        let body = text("<a>|<a>|</a>|<a k='z'/>|<p:a xmlns:p='é'>|</p:a>|z|é|<|&|<a k='", 6);
        let cookie = text("a|=|\"|\\|,|;| ", 8);
        let site = Site::new(&[&rule, "SecCookieFormat 1", "SecRuleRemoveById 200002"]);
        let is_match = site
            .logged(Request { headers: &[("Cookie", &cookie)], ..post(XML, &body) })
            .contains(&1);
        assert!(!is_match || body.contains('z'), "{path} {body}");
        matches += usize::from(is_match);
    }
    assert!(matches > 0);
}

const XML: &str = "text/xml";
