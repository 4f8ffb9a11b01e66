//! Translates HAProxy's ACL conditions: `if host_shop !{ src 10.0.0.0/8 } or { path_beg /x }`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::condition::{Condition, UnknownCondition, escape_regex, is_forwarded_header};
use crate::directive_support::is_listed;
use crate::haproxy::access_heuristics::is_protocol_detection;
use crate::haproxy::acl_match_args::AclComparison;
use crate::haproxy::acl_patterns::{
    PathState, base_condition, decoded_path_condition, host_condition, ip_condition,
    list_element_regex, parameter_condition, path_condition, raw_host_condition, url_condition,
};
use crate::haproxy::bind::BindAddress;
use crate::haproxy::client_address::SrcAddress;
use crate::haproxy::legacy_filters::filter_condition;
use crate::haproxy::letter_case::LetterCase;
use crate::haproxy::map_files::MapLookup;
use crate::haproxy::parse::Line;
use crate::haproxy::rate_limits::RateTest;
use crate::haproxy::sample::{SampleExpression, measures_load};
use crate::invalid_utf8::has_invalid_bytes;
use crate::regex_parts::{has_end_anchor, has_start_anchor, split_alternatives};
use crate::source_files::SourceFiles;

/// The context for translating conditions: a section's ACLs and the listen address.
pub(super) struct AclContext<'a> {
    /// Lines with the same ACL name are alternatives.
    pub(super) definitions: BTreeMap<String, Vec<Vec<String>>>,
    pub(super) bind: &'a BindAddress,
    pub(super) files: &'a RefCell<SourceFiles>,
    /// The values assigned by `set-var`.
    pub(super) variables: BTreeMap<String, String>,
    /// The condition that stands for a valid password: `Never` while the rule challenges for one.
    pub(super) auth_condition: Condition,
    /// Whether matching requests are denied.
    pub(super) is_deny_rule: bool,
    /// Whether the rule decides access or the backend, so that Ferrovia's own forwarded headers
    /// must not substitute for the client's.
    pub(super) decides_route: bool,
    /// Whether this is a response rule, in which `hdr` refers to response headers.
    pub(super) is_response_rule: bool,
    /// Whether HAProxy evaluates the rule at connection time, before any request.
    pub(super) is_connection_rule: bool,
    /// The address that `src` refers to, now and after the next `set-src`.
    pub(super) src_address: SrcAddress,
    pub(super) next_src_address: SrcAddress,
    /// Whether the host may have been rewritten, with or without a port.
    pub(super) rewrites_host: bool,
    /// Whether an earlier rule may have rewritten the path.
    pub(super) rewrites_path: bool,
    /// Whether the caller handles [`UP_MATCHER`].
    pub(super) tests_availability: bool,
    /// The response header that the rule edits. Without it the rule has no effect.
    pub(super) edited_header: Option<String>,
    pub(super) facts: AclFacts,
}

/// Additional facts collected while translating a condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AclFacts {
    /// Whether a `Host` with a port matches differently than in HAProxy.
    pub(super) compares_port: bool,
    /// The first unsupported criterion.
    pub(super) first_unsupported: Option<String>,
    /// Whether an unsupported criterion does more than detect the client's protocol.
    pub(super) has_unknown_restriction: bool,
    /// The name of a userlist.
    pub(super) userlist: Option<String>,
    /// Whether the condition refers to more than one userlist.
    pub(super) has_multiple_userlists: bool,
    /// The required groups of that userlist. Empty for all users.
    pub(super) groups: Vec<String>,
    /// A header that only trusted proxies can set.
    pub(super) forwarded_header: Option<String>,
    /// A test of the client's request rate.
    pub(super) rate_test: Option<RateTest>,
    /// The first undefined ACL name.
    pub(super) first_undefined_acl: Option<String>,
}

impl<'a> AclContext<'a> {
    pub(super) fn new(bind: &'a BindAddress, files: &'a RefCell<SourceFiles>) -> Self {
        Self {
            definitions: BTreeMap::new(),
            bind,
            files,
            variables: BTreeMap::new(),
            auth_condition: Condition::Unknown(UnknownCondition::Other),
            is_deny_rule: false,
            decides_route: false,
            is_response_rule: false,
            is_connection_rule: false,
            src_address: bind.src_address,
            next_src_address: SrcAddress::Unknown,
            rewrites_host: false,
            rewrites_path: false,
            tests_availability: false,
            edited_header: None,
            facts: AclFacts::default(),
        }
    }

    /// Registers the ACLs of a section.
    pub(super) fn define<'l>(&mut self, lines: impl Iterator<Item = &'l Line>) {
        for line in lines.filter(|line| line.consume_prefix(&["acl"]) && line.words.len() > 2) {
            let words = line.peek_rest(2).into_iter().map(str::to_owned).collect();
            self.definitions.entry(line.consume_word(1).to_owned()).or_default().push(words);
        }
    }

    /// Translates the condition at the end of a line. A line without one always matches.
    pub(super) fn translate_condition(&mut self, line: &Line) -> Condition {
        self.facts = AclFacts::default();
        let Some(mark) = line.condition_start() else { return Condition::Always };
        let condition = self.translate_expression(&line.consume_rest(mark + 1));
        if line.consume_word(mark) == "unless" { condition.negate() } else { condition }
    }

    /// Translates the regex of a filter such as `reqdeny`, which is matched against the request
    /// line and each header.
    pub(super) fn translate_filter(&mut self, line: &Line) -> Condition {
        let text = line.consume_word(1);
        let flags = if line.consume_word(0).starts_with("reqi") { "(?i)" } else { "" };
        filter_condition(text, flags).unwrap_or_else(|| {
            self.facts.first_unsupported.get_or_insert_with(|| format!("{text:?}"));
            Condition::Unknown(UnknownCondition::Other)
        })
    }

    /// A space means AND, which binds tighter than OR.
    fn translate_expression(&mut self, words: &[&str]) -> Condition {
        let mut alternatives = Vec::new();
        let mut all = Vec::new();
        let mut rest = words;
        let mut is_negated = false;
        while let Some((first, after)) = rest.split_first() {
            rest = after;
            let word = first.trim_start_matches('!');
            is_negated ^= (first.len() - word.len()) % 2 == 1;
            let condition = match word {
                "" => continue,
                "or" | "OR" | "Or" | "||" => {
                    alternatives.push(Condition::all(std::mem::take(&mut all)));
                    continue;
                }
                "{" => {
                    let end = rest.iter().position(|word| *word == "}").unwrap_or(rest.len());
                    let (inside, after) = rest.split_at(end);
                    rest = after.get(1..).unwrap_or_default();
                    self.translate_criterion(inside)
                }
                name => self.resolve_acl(name),
            };
            all.push(if std::mem::take(&mut is_negated) { condition.negate() } else { condition });
        }
        alternatives.push(Condition::all(all));
        Condition::any(alternatives)
    }

    fn resolve_acl(&mut self, name: &str) -> Condition {
        if let Some(lines) = self.definitions.get(name).cloned() {
            let mut alternatives = Vec::new();
            // This is reported on the `acl` line.
            let compares_port = self.facts.compares_port;
            for line in lines {
                let words: Vec<&str> = line.iter().map(String::as_str).collect();
                alternatives.push(self.translate_criterion(&words));
            }
            self.facts.compares_port = compares_port;
            return Condition::any(alternatives);
        }
        let method = |names: &[&str]| {
            Condition::any(names.iter().map(|it| Condition::from_matcher("Method", *it)))
        };
        match name {
            _ if self.is_connection_rule
                && ["HTTP", "METH_"].iter().any(|it| name.starts_with(it)) =>
            {
                Condition::Never
            }
            // TCP payloads are not inspected, and no matcher tests the HTTP version.
            _ if is_listed(UNSUPPORTED_ACLS, name) || name == "HTTP" && self.bind.is_tcp => {
                self.facts.first_unsupported.get_or_insert_with(|| name.to_owned());
                self.facts.has_unknown_restriction |= !is_protocol_detection(name);
                Condition::Unknown(UnknownCondition::Other)
            }
            "TRUE" | "HTTP" | "WAIT_END" | "REQ_CONTENT" => Condition::Always,
            "FALSE" => Condition::Never,
            "METH_GET" => method(&["GET", "HEAD"]),
            "LOCALHOST" => self.translate_criterion(&["src", "127.0.0.0/8", "::1"]),
            _ => match name.strip_prefix("METH_") {
                Some(name) => method(&[name]),
                None => {
                    self.facts.first_undefined_acl.get_or_insert_with(|| name.to_owned());
                    Condition::Unknown(UnknownCondition::Other)
                }
            },
        }
    }

    /// Replaces a leading `var(name)` with the sample that the variable holds.
    pub(super) fn resolve_variable(&self, sample: &str) -> String {
        match sample.strip_prefix("var(").and_then(|it| it.split_once(')')) {
            Some((name, converters)) => {
                format!(
                    "{}{converters}",
                    self.variables.get(name).map_or("unknown", String::as_str)
                )
            }
            None => sample.to_owned(),
        }
    }

    /// Translates a criterion such as `path_beg -i /a /b`.
    pub(super) fn translate_criterion(&mut self, words: &[&str]) -> Condition {
        let Some((first, rest)) = words.split_first() else { return Condition::Never };
        let resolved = self.resolve_variable(first);
        let mut sample = SampleExpression::parse(&resolved);
        let mut test = AclComparison::new(rest, self.files);
        let map = MapLookup::parse(&resolved).filter(|_| !self.is_response_rule);
        if let Some((name, method)) = sample.name.rsplit_once('_')
            && MATCH_METHODS.contains(&method)
            && BASE_SAMPLES.contains(&name)
        {
            // `-m` overrides the method in the name.
            if test.method.is_empty() {
                test.method = method.to_owned();
            }
            sample.name = name.to_owned();
        }
        let letter_case = sample.letter_case().filter(|_| map.is_none());
        // Rules cannot tell `P` from `%50`, which keeps its case if it is decoded last.
        let depends_on_spelling =
            matches!(letter_case, Some(LetterCase::Mixed)) && !test.ignores_case;
        if let Some(case) = letter_case {
            test.apply_case_conversion(case);
        }
        let is_of_request = || {
            let others = ["base", "query", "http_", "req", "capture", "unique"];
            HTTP_SAMPLES.iter().chain(&others).any(|it| sample.name.starts_with(it))
        };
        if self.is_connection_rule && is_of_request() {
            return Condition::Never;
        }
        // HAProxy has released the request by then. Only variables preserve its parts.
        let released = ["path", "url", "base", "query", "req.hdr", "req.fhdr", "req.cook"];
        if self.is_response_rule && released.iter().any(|it| first.starts_with(it)) {
            return Condition::Never;
        }
        let is_of_response = self.is_response_rule && first.starts_with("hdr");
        let condition = match map {
            _ if !test.is_fully_parsed || is_of_response || has_invalid_bytes(&resolved) => None,
            Some(map) => self.translate_map_test(&map, &test),
            None if sample.only_normalizes() => self.translate_comparison(&sample, &test),
            None => None,
        };
        let condition = condition.map(|it| match depends_on_spelling {
            true => it.and(&Condition::Unknown(UnknownCondition::Other)),
            false => it,
        });
        if !condition.as_ref().is_some_and(Condition::is_translatable) {
            // A condition that is partly known fails closed only for encoded requests.
            let case = match (&condition, sample.name.as_str()) {
                (None, _) => "",
                _ if depends_on_spelling => " without -i",
                _ if sample.is_decoded() => " for paths with %2F or another reserved escape",
                (_, "url_param") => " with this pattern for values with % or +",
                (_, "path" | "pathq" | "url" | "base") => " with these escapes",
                _ => "",
            };
            self.facts.first_unsupported.get_or_insert_with(|| format!("{first}{case}"));
            self.facts.has_unknown_restriction |= !is_protocol_detection(first);
        }
        condition.unwrap_or_else(|| {
            let is_load = measures_load(&sample, &test);
            Condition::Unknown(if is_load {
                UnknownCondition::Load
            } else {
                UnknownCondition::Other
            })
        })
    }

    #[expect(clippy::too_many_lines, reason = "one arm per sample fetch")]
    fn translate_comparison(
        &mut self,
        sample: &SampleExpression,
        test: &AclComparison,
    ) -> Option<Condition> {
        let each = |make: &dyn Fn(&str) -> Option<Condition>| test.any_value(make);
        let path_state = if self.rewrites_path { PathState::Rewritten } else { PathState::AsSent };
        let header = sample.argument.split(',').next().unwrap_or_default().to_lowercase();
        let is_replaced = is_forwarded_header(&header);
        if is_replaced && sample.name.starts_with("hdr") {
            self.facts.forwarded_header = Some(header);
            // Clients that should be denied would be allowed.
            if self.is_deny_rule || self.decides_route {
                return None;
            }
        }
        match sample.name.as_str() {
            name if self.bind.is_tcp && HTTP_SAMPLES.contains(&name) => None,
            // These rules do not see the port, which the client sends and a rewrite may drop.
            "hdr"
                if sample.is_host()
                    && self.rewrites_host
                    && test.values.iter().any(|value| value.contains(':')) =>
            {
                None
            }
            "hdr" if sample.is_host() => {
                self.facts.compares_port |= !sample.drops_port();
                match sample.drops_port() {
                    true => each(&|value| host_condition(value, test, "Host", "HostRegexp")),
                    false => each(&|value| raw_host_condition(value, test)),
                }
            }
            "res.hdr" | "res.fhdr" if test.method == "found" => self
                .edited_header
                .as_ref()?
                .eq_ignore_ascii_case(&sample.argument)
                .then_some(Condition::Always),
            "hdr" => {
                let (name, occurrence) =
                    sample.argument.split_once(',').unwrap_or((&sample.argument, ""));
                match occurrence.is_empty() {
                    // Ferrovia sets a single value for these.
                    true if sample.is_full_header || is_replaced => header_condition(name, test),
                    true if test.is_presence_test() => header_condition(name, test),
                    true => each(&|value| {
                        let pattern = list_element_regex(&test.to_regex(value)?)?;
                        Some(Condition::header_regexp(name, &pattern))
                    }),
                    false => None,
                }
            }
            "cook" | "cookie" if test.is_presence_test() => {
                Some(cookie_condition(&sample.argument, r"[^;,\s]"))
            }
            "cook" | "cookie" => each(&|value| {
                let pattern = test.to_regex(value)?;
                let (flags, pattern) = match pattern.strip_prefix("(?i)") {
                    Some(pattern) => ("(?i)", pattern),
                    None => ("", pattern.as_str()),
                };
                let all = split_alternatives(pattern)?.into_iter().map(|it| {
                    let (start, rest) = it.strip_prefix('^').map_or(("[^;,]*", it), |it| ("", it));
                    let end = rest.strip_suffix('$').filter(|it| !it.ends_with('\\'));
                    let (inner, end) = end.map_or((rest, ""), |inner| (inner, r"\s*([;,]|$)"));
                    let value = format!("{flags}{start}{inner}{end}");
                    (!has_start_anchor(inner) && !has_end_anchor(inner))
                        .then(|| cookie_condition(&sample.argument, &format!("(?:{value})")))
                });
                all.collect::<Option<Vec<_>>>().map(Condition::any)
            }),
            "hdr_cnt" => {
                // Only presence can be tested.
                let name =
                    Some(&sample.argument).filter(|it| !it.is_empty() && !sample.is_host())?;
                let some = Condition::header_regexp(name, ".*");
                match [0, 1, 2, 3, 100].map(|count| test.matches_number(count)) {
                    [Some(false), Some(true), Some(true), Some(true), Some(true)] => Some(some),
                    [Some(true), Some(false), Some(false), Some(false), Some(false)] => {
                        Some(some.negate())
                    }
                    // Clients that send only a few are not exempted.
                    [Some(without), Some(with), ..] if without == with => {
                        self.facts
                            .first_unsupported
                            .get_or_insert_with(|| format!("hdr_cnt({name})"));
                        let load = if self.is_deny_rule && measures_load(sample, test) {
                            UnknownCondition::Load
                        } else {
                            UnknownCondition::Other
                        };
                        let many = some.and(&Condition::Unknown(load));
                        Some(if without { many.negate() } else { many })
                    }
                    _ => None,
                }
            }
            "url_param" => parameter_condition(&sample.argument, test),
            "path" if sample.is_decoded() => each(&|value| decoded_path_condition(value, test)),
            "path" => each(&|value| path_condition(value, test, path_state)),
            // These include the query, which does not affect a prefix without `?`.
            "url" | "pathq" => each(&|value| match test.method.as_str() {
                "beg" if !value.contains('?') => path_condition(value, test, path_state),
                _ if self.rewrites_path || sample.is_decoded() || value.contains("://") => None,
                "dir" | "dom" => None,
                _ => url_condition(value, test),
            }),
            "base" if !self.bind.is_tcp => each(&|value| base_condition(value, test, path_state)),
            "method" if ["", "str"].contains(&test.method.as_str()) => {
                each(&|value| Some(Condition::from_matcher("Method", value)))
            }
            "src" if test.method.is_empty() || test.method == "ip" => {
                let matcher = self.src_address.matcher()?;
                each(&|value| ip_condition(matcher, value))
            }
            "http_auth" | "http_auth_group" => {
                let mut groups = Vec::new();
                if sample.name == "http_auth_group" {
                    // Without a name any group matches, which a list of names cannot express.
                    groups.extend(test.values.iter().cloned());
                    groups.push(String::new());
                }
                let list = Some(sample.argument.clone());
                let is_other = list != self.facts.userlist || groups != self.facts.groups;
                self.facts.has_multiple_userlists |= self.facts.userlist.is_some() && is_other;
                (self.facts.userlist, self.facts.groups) = (list, groups);
                (self.auth_condition != Condition::Unknown(UnknownCondition::Other))
                    .then(|| self.auth_condition.clone())
            }
            name if name.ends_with("http_req_rate") => {
                self.facts.rate_test = RateTest::parse(sample, test);
                None
            }
            _ => self.translate_connection_sample(sample, test),
        }
    }
}

/// Matches a cookie whose value starts with `value`. Commas also separate cookies.
fn cookie_condition(name: &str, value: &str) -> Condition {
    let pattern = format!(r"(^|[;,])\s*{}\s*=\s*{value}", escape_regex(name));
    Condition::Is("HeaderRegexp", vec!["Cookie".to_owned(), pattern])
}

/// Matches the whole value of a header against the patterns.
fn header_condition(name: &str, test: &AclComparison) -> Option<Condition> {
    if test.is_presence_test() {
        return Some(Condition::header_regexp(name, ".*"));
    }
    test.any_value(&|value| match test.is_exact() {
        true => Some(Condition::header(name, value)),
        false => Some(Condition::header_regexp(name, &test.to_regex(value)?)),
    })
}

pub(super) const TRUST_HINT: &str =
    "add the load balancer to entryPoints.*.forwardedHeaders.trustedIPs";

/// A pseudo-matcher for TLS connections. It is expressed by the router's `tls` option, not in the
/// rule.
pub(super) const TLS_MATCHER: &str = "TLS";

/// A pseudo-matcher for a backend or server that is up. It is expressed by a failover service.
pub(super) const UP_MATCHER: &str = "Up";

/// Samples that exist only for HTTP requests.
const HTTP_SAMPLES: &[&str] =
    &["hdr", "cook", "cookie", "url_param", "path", "url", "pathq", "method", "proto_http"];
/// Predefined ACLs without a matcher.
const UNSUPPORTED_ACLS: &str = "
    HTTP_1.0 HTTP_1.1 HTTP_2.0 HTTP_3.0 HTTP_CONTENT HTTP_URL_ABS HTTP_URL_SLASH HTTP_URL_STAR
    RDP_COOKIE";
const MATCH_METHODS: &[&str] = &["beg", "end", "sub", "reg", "dir", "dom", "str"];
const BASE_SAMPLES: &[&str] =
    &["hdr", "path", "url", "cook", "url_param", "ssl_fc_sni", "ssl_sni", "base", "pathq"];

#[cfg(test)]
mod tests;
