//! The deliberate differences from ModSecurity 3. docs/reference/seclang.md has a row for each, by
//! name.

mod predicates;

use self::predicates::{
    exceeds_limit, has_anchor_and_newline, has_decoding_difference, hits_modsecurity_bug,
    inspects_error_page, reads_ambiguous_match, reads_body_after_allow, skips_past_phase,
};
use super::case::{Case, Condition, Directive, Request, Rule};
use super::proxies::{Outcome, Outcomes};

pub(super) struct KnownDifference {
    pub(super) name: &'static str,
    /// Rules, and a request that shows the difference: path, content type and body.
    example: [&'static str; 4],
    /// Whether it can affect a request. `None` if the generator avoids it.
    pub(super) applies: Option<fn(&Comparison<'_>) -> bool>,
}

pub(super) const KNOWN_DIFFERENCES: [KnownDifference; 23] = [
    KnownDifference {
        name: "Ambiguous URIs",
        example: [r#"SecRule REQUEST_URI "^/admin" "id:1,phase:1,deny""#, "//admin", "", ""],
        applies: Some(|it| {
            ["//", "/../", "%3F"].iter().any(|part| it.request.path.contains(part))
                && it.rules_contain("REQUEST_URI|REQUEST_FILENAME|REQUEST_BASENAME|PATH_INFO")
                || it.request.query.concat().contains(';') && it.rules_contain("ARGS")
        }),
    },
    KnownDifference {
        name: "Escapes in a URI rule",
        example: [r#"SecRule REQUEST_URI "%2e" "id:1,phase:1,deny""#, "/a%2e", "", ""],
        applies: None,
    },
    KnownDifference {
        name: "Omitted actions",
        example: [r#"SecRule ARGS "x" "id:1,deny""#, "/", FORM_CONTENT_TYPE, "a=x"],
        applies: None,
    },
    KnownDifference {
        name: "Action updates",
        example: [
            "SecRule ARGS x \"id:1,deny\"\nSecRuleUpdateActionById 1 \"log\"",
            "/?a=x",
            "",
            "",
        ],
        applies: Some(|it| {
            it.any_condition(|rule, own| {
                (own.has_action("ctl:ruleEngine") || rule.outcome_actions.contains("nolog"))
                    && it.rules_contain(&format!("UpdateActionById {} ", rule.id))
            })
        }),
    },
    KnownDifference {
        name: "Line breaks",
        example: [r#"SecRule ARGS "!^\d+$" "id:1,phase:1,deny""#, "/?a=1%0Ax", "", ""],
        applies: Some(has_anchor_and_newline),
    },
    KnownDifference {
        name: "Header names",
        example: [r#"SecRule REQUEST_HEADERS_NAMES "@streq host" "id:1,deny""#, "/", "", ""],
        applies: Some(|it| {
            it.rules_contain("\"REQUEST_HEADERS_NAMES")
                || it.any_condition(|_, it| {
                    it.has_target("REQUEST_HEADERS_NAMES") && !it.has_action("t:l")
                })
                || it.rules_contain("HEADERS_NAMES") && it.rules_contain("MATCHED_VARS_NAMES")
        }),
    },
    KnownDifference {
        name: "Decoding",
        example: [r#"SecRule ARGS "<" "id:1,phase:1,deny,t:base64Decode""#, "/?a=PHA.", "", ""],
        applies: Some(has_decoding_difference),
    },
    KnownDifference {
        name: "Body access",
        example: [
            "SecRequestBodyAccess Off\nSecRule ARGS a \"id:1,phase:2,deny\"",
            "/?a=a",
            "",
            "",
        ],
        applies: Some(|it| {
            let is_json =
                it.request.path.starts_with("/json") && !it.rules_contain("application/json");
            let is_off = |rule: &Rule, own: &Condition| {
                own.has_action("ctl:requestBodyAccess=Off") && it.has_matched(rule)
            };
            let has_run = |rule: &Rule| {
                rule.phase == 4
                    && (rule.outcome_actions.contains("nolog")
                        || rule.chain.len() > 1
                        || it.ferrovia.matched_rule_ids.contains(&(rule.id as u64)))
            };
            it.rules_contain("RequestBodyAccess Off")
                || it.any_condition(is_off)
                || reads_body_after_allow(it)
                || (is_json || it.rules_contain("ResponseBodyAccess Off"))
                    && it.case.rules().any(has_run)
        }),
    },
    KnownDifference {
        name: "Limits",
        example: [
            "SecRequestBodyLimit 4\nSecRequestBodyLimitAction Reject",
            "/",
            JSON_CONTENT_TYPE,
            "[1,2,3]",
        ],
        applies: Some(exceeds_limit),
    },
    KnownDifference {
        name: "Malformed bodies",
        example: [
            r#"SecRule ARGS_NAMES "json" "id:1,phase:2,deny""#,
            "/",
            "text/plain",
            r#"{"a":1}"#,
        ],
        applies: Some(|it| {
            it.request.is_truncated
                && it.request.content_type != FORM_CONTENT_TYPE
                && (it.request.body.is_empty()
                    || it.rules_contain("200002|ngine=|ngine Det|allow")
                    || it.request.content_type.starts_with("multi"))
        }),
    },
    KnownDifference {
        name: "JSON arguments",
        example: [
            r#"SecRule ARGS_NAMES "b" "id:1,phase:2,deny""#,
            "/",
            JSON_CONTENT_TYPE,
            r#"{"b":[]}"#,
        ],
        applies: Some(|it| {
            let has_array = it.request.body.contains('[');
            it.request.content_type == JSON_CONTENT_TYPE
                && it.rules_contain(if has_array { "ARGS" } else { "ARGS_POST" })
        }),
    },
    KnownDifference {
        name: "XML text",
        example: [
            r#"SecRule XML:/* "\bor\b" "id:1,phase:2,deny""#,
            "/",
            XML_CONTENT_TYPE,
            "<a>x<b>or</b></a>",
        ],
        applies: Some(|it| it.request.body.matches("</").count() > 2 && it.rules_contain("XML:/*")),
    },
    KnownDifference {
        name: "XPath",
        example: [
            r#"SecRule XML:/a "b" "id:1,phase:2,deny""#,
            "/",
            XML_CONTENT_TYPE,
            "<a xmlns='urn:a'>b</a>",
        ],
        applies: None,
    },
    KnownDifference {
        name: "Argument separator",
        example: [
            "SecArgumentSeparator ;\nSecRule ARGS:q \"b\" \"id:1,deny\"",
            "/?a=1&q=b",
            "",
            "",
        ],
        applies: None,
    },
    KnownDifference {
        name: "Skips",
        example: ["SecAction \"id:1,pass,skip:1\"\nSecAction \"id:2,phase:2,deny\"", "/", "", ""],
        applies: Some(skips_past_phase),
    },
    KnownDifference {
        name: "Denied responses",
        example: [r#"SecRule RESPONSE_BODY "admin" "id:1,phase:4,deny""#, "/", "", ""],
        applies: Some(|it| {
            let (theirs, ours) = (it.modsecurity, it.ferrovia);
            let lacks_location = theirs.status == ours.status && theirs.location.is_empty();
            let denies_late = |rule: &Rule| {
                rule.phase == 5 && it.rules_contain(&format!("UpdateActionById {} \"deny", rule.id))
            };
            it.case.rules().any(denies_late)
                || ours.status.is_some_and(|status| (300..500).contains(&status))
                    && it.case.rules().any(|rule| {
                        it.has_matched(rule)
                            && match rule.phase {
                                3 => lacks_location,
                                4 => theirs.status.is_none(),
                                _ => false,
                            }
                    })
                    && it.differs()
                    && theirs.matched_rule_ids == ours.matched_rule_ids
        }),
    },
    KnownDifference {
        name: "Error pages",
        example: [
            "SecAction \"id:1,phase:2,deny\"\nSecAction \"id:2,phase:3,msg:'a'\"",
            "/",
            "",
            "",
        ],
        applies: Some(inspects_error_page),
    },
    KnownDifference {
        name: "Engine off",
        example: [
            "SecAction \"id:1,pass,ctl:ruleEngine=Off\"\nSecAction \"id:2,msg:'a'\"",
            "/",
            "",
            "",
        ],
        applies: Some(|it| {
            it.any_condition(|rule, own| {
                own.has_action("ctl:ruleEngine=Off") && it.has_matched(rule)
            }) && it.modsecurity.status == it.ferrovia.status
        }),
    },
    KnownDifference {
        name: "Matched variables",
        example: [
            "SecRule ARGS_GET:a x \"id:1,pass\"\nSecRule ARGS_GET:b y \"id:2,deny,chain\"\nSecRule MATCHED_VARS \"x\" \"t:none\"",
            "/?a=x&b=y",
            "",
            "",
        ],
        applies: Some(reads_ambiguous_match),
    },
    KnownDifference {
        name: "Collections",
        example: [
            "SecAction \"id:1,pass,initcol:ip=a,setvar:ip.n=1\"\nSecRule IP:n 1 \"id:2,deny\"",
            "/",
            "",
            "",
        ],
        applies: None,
    },
    KnownDifference {
        name: "Body in CRS rules",
        example: [
            r#"SecRule REQUEST_BODY "1" "id:944100,phase:2,deny,ver:'OWASP_CRS/4.28.0'""#,
            "/",
            JSON_CONTENT_TYPE,
            "[1]",
        ],
        applies: None,
    },
    KnownDifference {
        name: "Value formats",
        example: [
            r#"SecRule ARGS "@ipMatch 10.0.0.0/8" "id:1,deny""#,
            "/?a=::ffff:10.0.0.1",
            "",
            "",
        ],
        applies: None,
    },
    KnownDifference {
        name: "ModSecurity bugs",
        example: [r#"SecRule ARGS "ab" "id:1,deny,t:sqlHexDecode""#, "/?a=ab", "", ""],
        applies: Some(hits_modsecurity_bug),
    },
];

impl KnownDifference {
    pub(super) fn example(&self) -> Case {
        let [rules, path, content_type, body] = self.example;
        let (method, body) = (if body.is_empty() { "GET" } else { "POST" }, body.to_owned());
        Case {
            seed: 0,
            directives: vec![Directive::Other(rules.to_owned())],
            requests: vec![Request { method, path, content_type, body, ..Request::default() }],
        }
    }
}

/// One request of a case, with both outcomes.
pub(super) struct Comparison<'a> {
    case: &'a Case,
    /// The directives after the preamble.
    rules_text: String,
    request: &'a Request,
    pub(super) modsecurity: &'a Outcome,
    ferrovia: &'a Outcome,
    /// The name of the first known difference that applies.
    pub(super) explanation: Option<&'static str>,
}

impl<'a> Comparison<'a> {
    pub(super) fn for_case(case: &'a Case, outcomes: &'a [Outcomes]) -> Vec<Comparison<'a>> {
        let text: String = case.directives.iter().map(|it| format!("{it}\n")).collect();
        let mut earlier = None;
        let compare = |(request, Outcomes { modsecurity, ferrovia }): (_, &'a Outcomes)| {
            let text = text.clone();
            let mut it = Comparison {
                case,
                rules_text: text,
                request,
                modsecurity,
                ferrovia,
                explanation: None,
            };
            let applies =
                |known: &&KnownDifference| known.applies.is_some_and(|applies| applies(&it));
            let name = KNOWN_DIFFERENCES.iter().find(applies).map(|known| known.name).or(earlier);
            it.explanation = name.filter(|_| ferrovia.has_loaded_rules());
            // A collection carries a difference over to the later requests.
            earlier = name.filter(|_| it.rules_contain("initcol"));
            it
        };
        case.requests.iter().zip(outcomes).map(compare).collect()
    }

    pub(super) fn differs(&self) -> bool {
        self.modsecurity != self.ferrovia
    }

    /// Returns `true` if the rules contain one of the texts, which `|` separates.
    fn rules_contain(&self, words: &str) -> bool {
        words.split('|').any(|word| self.rules_text.contains(word))
    }

    /// Returns `true` if a transformation gets one of the texts, which `|` separates.
    fn probes_transformation(&self, transformation: &str, texts: &str) -> bool {
        let probe = String::from_utf8_lossy(&self.request.probe_value);
        self.rules_contain(&format!("t:{transformation},"))
            && texts.split('|').any(|it| probe.contains(it))
    }

    /// Returns `true` if the rule has matched in ModSecurity, or may have without logging it.
    fn has_matched(&self, rule: &Rule) -> bool {
        rule.outcome_actions.contains("nolog")
            || self.modsecurity.matched_rule_ids.contains(&(rule.id as u64))
    }

    fn raw_request(&self) -> String {
        self.request.encode("", "")
    }

    fn any_condition(&self, holds: impl Fn(&Rule, &Condition) -> bool) -> bool {
        self.case.rules().any(|rule| rule.chain.iter().any(|it| holds(rule, it)))
    }
}

const FORM_CONTENT_TYPE: &str = "application/x-www-form-urlencoded";
const JSON_CONTENT_TYPE: &str = "application/json";
const XML_CONTENT_TYPE: &str = "text/xml";
