//! Translates the conditional actions of `http-request`, `http-response`, `redirect` and
//! `use_backend`.

use config::dynamic::BasicAuth;

use crate::condition::{Condition, UnknownCondition, escape_regex};
use crate::haproxy::Reader;
use crate::haproxy::access_heuristics::{denies_access, marks_for_denial, reads_health};
use crate::haproxy::acl::{AclContext, AclFacts, TRUST_HINT};
use crate::haproxy::action_classes::{
    ALLOW_ACTIONS, DENY_ACTIONS, HEADER_ACTIONS, ROUTING_ACTIONS, target_variable,
};
use crate::haproxy::client_address::is_set_src;
use crate::haproxy::keyword_allowlist::{action_rejection_cause, is_harmless_action, rule_action};
use crate::haproxy::legacy_filters::FILTER_KEYWORDS;
use crate::haproxy::parse::Line;
use crate::haproxy::path_rewrites::translate_reqrep;
use crate::haproxy::sample::SampleExpression;
use crate::middleware_steps::{HeaderAction as Change, HeaderChange, HeaderTarget, MiddlewareStep};
use crate::rule_flattening::{FlowEffect, FlowItem};
use crate::source_files::ParseError;
use crate::string_template::StringTemplate;

impl Reader<'_> {
    /// Translates a rule, or returns `None` if it has no effect at this address. Header middlewares
    /// are named after `owner`.
    #[expect(clippy::too_many_lines, reason = "the order of these checks decides access")]
    pub(super) fn translate_action(
        &mut self,
        line: &Line,
        owner: &str,
        conditions: &mut AclContext<'_>,
    ) -> Option<FlowItem> {
        let (keyword, at) = rule_action(line);
        conditions.is_response_rule = is_response_rule(line);
        conditions.decides_route = ALLOW_ACTIONS.contains(&keyword)
            || ROUTING_ACTIONS.contains(&keyword) && keyword != "redirect";
        if let Some(cause) = action_rejection_cause(line) {
            conditions.is_deny_rule = true;
            return self.deny_rejected_rule(
                line,
                conditions.translate_condition(line).over_approximate(),
                &cause,
            );
        }
        if let Some(variable) = target_variable(keyword) {
            self.set_variable(line, variable, conditions);
            return None;
        }
        // Requests that are challenged despite a valid password are denied.
        let refused = (keyword == "auth").then(|| {
            // A 401 without a challenge has no use for the realm.
            line.consume_option("realm");
            conditions.auth_condition = Condition::Always;
            conditions.is_deny_rule = true;
            let refused = conditions.translate_condition(line);
            if !refused.is_translatable() && refused.over_approximate() != Condition::Never {
                let unknown =
                    conditions.facts.first_unsupported.as_deref().unwrap_or("the condition");
                let reason = format!(
                    "returns 401 for all requests that may match: {unknown} is not supported"
                );
                self.report.mark_fail_closed(&line.span, &reason, UNKNOWN_CONDITION_HINT);
            }
            refused.over_approximate()
        });
        if is_set_src(line) {
            self.invalidate_variables(conditions, |it| it.name == "src");
            conditions.src_address = conditions.next_src_address;
            if !self.report.has_line(&line.span) {
                let reason =
                    "the client address is unchanged: it is set per entry point, not per backend";
                self.report.mark_missing(&line.span, reason, "see entryPoints.*.clientAddress");
            }
            return None;
        }
        let protects = DENY_ACTIONS.contains(&keyword)
            || !is_response_rule(line) && denies_access(line, keyword, at);
        conditions.is_deny_rule = protects;
        if keyword == "auth" {
            conditions.auth_condition = Condition::Never;
        }
        let condition = match keyword {
            "monitor-uri" if line.peek(1).contains(['?', '%']) => Condition::from_matcher(
                "URIRegexp",
                format!("^{}$", escape_regex(line.consume_word(1))),
            ),
            "monitor-uri" => Condition::from_matcher("Path", line.consume_word(1)),
            _ => conditions.translate_condition(line),
        };
        // The assumption holds only for this rule.
        conditions.auth_condition = Condition::Unknown(UnknownCondition::Other);
        let condition = match keyword.starts_with("req") && FILTER_KEYWORDS.contains(&keyword) {
            true => conditions.translate_filter(line).and(&condition),
            false => condition,
        };
        let refused = refused.filter(|refused| *refused != Condition::Never);
        if refused.as_ref().is_some_and(|it| !it.implies(&condition)) {
            let reason = "returns 401 for all requests that may match: a rule cannot test for a valid password";
            self.report.mark_fail_closed(&line.span, reason, UNKNOWN_CONDITION_HINT);
        }
        if let Some(refused) =
            refused.as_ref().filter(|it| **it == condition || condition == Condition::Never)
        {
            self.report.mark_equivalent(&line.span, &["http.middlewares.*.respond"]);
            let answer = FlowEffect::Answer(vec![MiddlewareStep::respond(401, &line.span)]);
            return Some(build_item(line, refused.clone(), answer));
        }
        let facts = conditions.facts.clone();
        if let Some(name) = &facts.first_undefined_acl {
            self.parse_errors
                .push(ParseError::with_span(&line.span, format!("unknown acl {name:?}")));
            return None;
        }

        let health = facts.first_unsupported.as_deref().filter(|it| reads_health(it));
        if let Some(sample) = health.filter(|_| protects || ROUTING_ACTIONS.contains(&keyword)) {
            self.report_selection_gap(line, sample);
        }
        if let Some(name) = facts.forwarded_header.as_ref().filter(|_| !protects) {
            self.report.mark_missing(&line.span, &overwritten_header_reason(name), TRUST_HINT);
        }
        // Treat the limit as not reached: requests that the other conditions deny are denied at any
        // rate.
        let (limit, condition) = match facts.rate_test.filter(|_| protects) {
            None => (None, condition),
            Some(test) => {
                let limit = self.translate_rate_limit(line, test, &condition, conditions);
                match substitute_load_limits(&condition, &Condition::Never) {
                    Condition::Never => return Some(limit),
                    refused => (Some(limit), refused),
                }
            }
        };
        let condition = match condition.is_translatable() {
            true => condition,
            false if protects => self.widen_deny_condition(line, &facts, &condition)?,
            false if marks_for_denial(line, self.sections) => {
                let denied = self.widen_deny_condition(line, &facts, &condition)?;
                let answer = FlowEffect::Answer(vec![MiddlewareStep::respond(403, &line.span)]);
                return Some(build_item(line, denied, answer));
            }
            false => {
                let unknown = facts.first_unsupported.clone().unwrap_or_default();
                let is_load = condition.over_approximate() == Condition::Never;
                let is_response = is_response_rule(line);
                let (does, is_kept) = match keyword {
                    _ if is_load || is_response => ("the rule is skipped", false),
                    _ if HEADER_ACTIONS.contains(&keyword) => ("the header is removed", true),
                    _ if ROUTING_ACTIONS.contains(&keyword) => {
                        ("returns 403 for all requests that may match", true)
                    }
                    _ if ALLOW_ACTIONS.contains(&keyword) => {
                        ("requests that may match are not exempted", true)
                    }
                    _ => ("the rule is skipped", false),
                };
                let reason = format!("{does}: {unknown} is not supported");
                match ROUTING_ACTIONS.contains(&keyword) && is_kept {
                    true => {
                        self.report.mark_fail_closed(&line.span, &reason, UNKNOWN_CONDITION_HINT)
                    }
                    false => self.report.mark_missing(&line.span, &reason, ""),
                }
                if !is_kept {
                    return None;
                }
                condition
            }
        };
        let condition = match keyword {
            "set-method" => {
                condition.and(&Condition::from_matcher("Method", line.consume_word(at)).negate())
            }
            _ => condition,
        };
        if condition == Condition::Never {
            self.report.mark_unneeded(&line.span);
            return None;
        }
        let effect = match is_response_rule(line) {
            true => self.translate_response_action(line, keyword, owner, conditions.bind),
            false => self.translate_request_action(line, (keyword, at), owner, conditions, &facts),
        };
        let Some(effect) = effect else {
            // A denial that the report announces must happen, even if the action is skipped.
            let denial = FlowEffect::Answer(vec![MiddlewareStep::respond(403, &line.span)]);
            let is_announced = self.report.fails_closed(&line.span);
            return is_announced.then(|| build_item(line, condition.over_approximate(), denial));
        };
        // A line has one reason, and that of its action matters more.
        if facts.compares_port {
            self.report.mark_approximate(&line.span, HOST_PORT_REASON);
        }
        let mut all = vec![build_item(line, condition, effect)];
        if let Some(refused) = refused {
            let answer = FlowEffect::Answer(vec![MiddlewareStep::respond(401, &line.span)]);
            all.insert(0, build_item(line, refused, answer));
        }
        all.extend(limit);
        Some(match all.len() {
            1 => all.remove(0),
            _ => FlowItem::new(Condition::Always, FlowEffect::Enter(all), &line.span),
        })
    }

    /// Denies the requests that may match a rejected rule.
    fn deny_rejected_rule(
        &mut self,
        line: &Line,
        condition: Condition,
        cause: &str,
    ) -> Option<FlowItem> {
        if condition == Condition::Never {
            self.report.mark_omitted(&line.span, rule_action(line).0);
            return None;
        }
        self.report.mark_denied(&line.span, cause);
        Some(build_item(
            line,
            condition,
            FlowEffect::Answer(vec![MiddlewareStep::respond(403, &line.span)]),
        ))
    }

    /// Records the sample that a variable holds from here on. After any other change its value is
    /// unknown.
    pub(super) fn set_variable(
        &mut self,
        line: &Line,
        variable: &str,
        conditions: &mut AclContext<'_>,
    ) {
        self.report.mark_unneeded(&line.span);
        let (keyword, at) = rule_action(line);
        let condition = conditions.translate_condition(line);
        if condition == Condition::Never || is_response_rule(line) {
            return;
        }
        let is_plain = keyword == format!("set-var({variable})") && condition == Condition::Always;
        let text = if is_plain { line.consume_word(at) } else { "unknown" };
        self.scope.variables.insert(variable.to_owned(), conditions.resolve_variable(text));
        conditions.variables.clone_from(&self.scope.variables);
    }

    /// Widens a deny rule with an untranslatable condition to all requests that may match.
    fn widen_deny_condition(
        &mut self,
        line: &Line,
        facts: &AclFacts,
        condition: &Condition,
    ) -> Option<Condition> {
        let unknown = facts.first_unsupported.as_deref().unwrap_or("this");
        let widened = condition.over_approximate();
        if widened == Condition::Never {
            let reason = format!("no requests are denied: {unknown} is not supported");
            self.report.mark_missing(
                &line.span,
                &reason,
                "see the rateLimit and inFlightReq middlewares",
            );
            return None;
        }
        let (reason, hint) = match &facts.forwarded_header {
            Some(name) => (
                overwritten_header_reason(name),
                "add the load balancer to forwardedHeaders.trustedIPs, and use the Header matcher in the rule",
            ),
            None => (
                format!("{unknown} is not supported"),
                "add a rule for the requests that should be allowed",
            ),
        };
        self.report.mark_fail_closed(
            &line.span,
            &format!("returns 403 for all requests that may match: {reason}"),
            hint,
        );
        Some(widened)
    }

    #[expect(clippy::too_many_lines, reason = "one arm per action")]
    fn translate_request_action(
        &mut self,
        line: &Line,
        (keyword, at): (&str, usize),
        owner: &str,
        conditions: &mut AclContext<'_>,
        facts: &AclFacts,
    ) -> Option<FlowEffect> {
        let (span, bind) = (&line.span, conditions.bind);
        let effect = match keyword {
            // The number of rules to skip is filled in after all rules are read.
            _ if ALLOW_ACTIONS.contains(&keyword) => FlowEffect::Skip(usize::MAX),
            "reqdeny" | "reqideny" => FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]),
            "reqtarpit" | "reqitarpit" => {
                FlowEffect::Answer(vec![MiddlewareStep::respond(500, span)])
            }
            "deny" | "block" | "tarpit" | "return" => {
                FlowEffect::Answer(vec![self.translate_reply(line, keyword, bind)])
            }
            "monitor-uri" => match self.scope.monitor.clone() {
                Some(effect) => effect,
                None => FlowEffect::Answer(vec![self.respond_with_error(200, bind, span)]),
            },
            "reject" | "silent-drop" => {
                FlowEffect::Answer(vec![MiddlewareStep::close_connection(span)])
            }
            "redirect" => FlowEffect::Answer(vec![self.translate_redirect(line, at, bind)?]),
            "auth" => {
                let list = facts.userlist.as_deref().filter(|_| !facts.has_multiple_userlists);
                let Some(users) = list.and_then(|name| self.userlist_accounts(name, &facts.groups))
                else {
                    let reason = "returns 403 for all requests: the passwords cannot be imported";
                    let hint =
                        "generate entries for basicAuth.users with: ferrovia hash-password NAME";
                    self.report.mark_fail_closed(span, reason, hint);
                    return Some(FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]));
                };
                let realm = line.consume_option("realm").unwrap_or(owner).to_owned();
                let options = BasicAuth { users, realm, ..Default::default() };
                FlowEffect::Steps(vec![MiddlewareStep::new("password", options, span)])
            }
            "set-method" => {
                self.report.mark_approximate(
                    span,
                    "other methods get a 405, because the method is not rewritten",
                );
                self.report.add_deny_status(span, 405);
                return Some(FlowEffect::Answer(vec![MiddlewareStep::respond(405, span)]));
            }
            "replace-header" | "replace-value" | "set-header" | "add-header" | "del-header"
            | "reqadd" => {
                let name = line.consume_word(2).to_lowercase();
                self.invalidate_variables(conditions, |it| {
                    it.name == "hdr" && it.argument.to_lowercase() == name
                        || it.name == "base" && name == "host"
                });
                if keyword.starts_with("replace") {
                    return Some(self.translate_request_replacement(line, owner, conditions));
                }
                return self
                    .translate_header(line, keyword, owner, HeaderTarget::Request, bind)
                    .map(FlowEffect::Steps);
            }
            "reqrep" | "reqirep" => {
                if let Some((step, view)) = translate_reqrep(line) {
                    self.invalidate_path(conditions);
                    self.report.mark_equivalent(span, &["http.middlewares.*.replacePathRegex"]);
                    return Some(FlowEffect::Path(step, view));
                }
                let host = line.consume_word(2).split_once(": ").filter(|(name, value)| {
                    name.eq_ignore_ascii_case("host") && !value.contains('\\')
                });
                let is_host = ["^host:", "^host: .*", "^host:.*"]
                    .contains(&line.consume_word(1).to_lowercase().as_str());
                let Some((name, value)) = host.filter(|_| is_host) else {
                    self.report.mark_denied(span, "the replacement cannot be translated");
                    return Some(FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]));
                };
                FlowEffect::Steps(vec![MiddlewareStep::Header(HeaderChange {
                    owner: owner.to_owned(),
                    phase: HeaderTarget::Request,
                    action: Change::Set,
                    name: name.to_owned(),
                    value: StringTemplate::from_text(value),
                    span: span.clone(),
                })])
            }
            "set-path" | "replace-path" | "set-pathq" | "set-uri" | "replace-uri"
            | "replace-pathq" => {
                self.invalidate_path(conditions);
                let Some(rewrite) = self.translate_path_rewrite(line, keyword, at) else {
                    let reason = "returns 403 for all requests that it would rewrite: no middleware supports this rewrite";
                    self.report.mark_fail_closed(span, reason, UNKNOWN_CONDITION_HINT);
                    return Some(FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)]));
                };
                rewrite
            }
            "normalize-uri" => {
                (self.scope.rewrites_path, conditions.rewrites_path) = (true, true);
                self.model.listeners[bind.listener_index].sanitizes_paths = true;
                match line.consume_word(at).starts_with("path-")
                    || line.consume_word(at).starts_with("percent-")
                {
                    true => self.report.mark_equivalent(span, &["entryPoints.*.http.sanitizePath"]),
                    false => {
                        self.report.mark_missing(span, "the query string is not normalized", "")
                    }
                }
                return None;
            }
            "use-service" if line.consume_word(at) == "prometheus-exporter" => {
                self.model.serves_metrics = true;
                self.report
                    .mark_approximate(span, "serves Ferrovia's metrics, which have other names");
                FlowEffect::Serve("prometheus@internal".to_owned())
            }
            "use-service" => {
                let reason = "returns 403: this service is not supported, and its requests never reached a server";
                self.report.mark_fail_closed(span, reason, "add a router for these requests");
                FlowEffect::Answer(vec![MiddlewareStep::respond(403, span)])
            }
            "reqdel" | "reqidel" => {
                self.invalidate_variables(conditions, |it| it.name == "hdr");
                FlowEffect::Steps(self.translate_reqdel(line, owner, bind)?)
            }

            keyword => {
                match is_harmless_action(keyword) {
                    true => self.report.mark_unneeded(span),
                    false => self.report.mark_omitted(span, keyword),
                }
                return None;
            }
        };
        self.report.mark_equivalent(span, &["http.routers", "http.middlewares"]);
        Some(effect)
    }

    fn invalidate_path(&mut self, conditions: &mut AclContext<'_>) {
        (self.scope.rewrites_path, conditions.rewrites_path) = (true, true);
        self.invalidate_variables(conditions, |it| PATH_SAMPLES.contains(&it.name.as_str()));
    }

    /// Invalidates variables that captured a sample before it changed, because conditions see only
    /// the current value.
    fn invalidate_variables(
        &mut self,
        conditions: &mut AclContext<'_>,
        is_stale: impl Fn(&SampleExpression) -> bool,
    ) {
        for text in self
            .scope
            .variables
            .values_mut()
            .filter(|text| is_stale(&SampleExpression::parse(text)))
        {
            "unknown".clone_into(text);
        }
        conditions.variables.clone_from(&self.scope.variables);
    }
}

fn is_response_rule(line: &Line) -> bool {
    line.consume_word(0).contains("response") || line.consume_word(0) == "rspadd"
}

/// Builds the item for a line.
pub(super) fn build_item(line: &Line, condition: Condition, effect: FlowEffect) -> FlowItem {
    let name = match &effect {
        FlowEffect::Answer(steps) => steps.last().and_then(|step| match step {
            MiddlewareStep::Other(middleware) => Some(middleware.desired_name.clone()),
            MiddlewareStep::Header(_) => None,
        }),
        _ => None,
    };
    FlowItem { condition, effect, span: line.span.clone(), name, group: None }
}

/// Substitutes `load` for every load limit in a condition.
pub(super) fn substitute_load_limits(condition: &Condition, load: &Condition) -> Condition {
    let inner = |it: &Condition| substitute_load_limits(it, load);
    match condition {
        Condition::Unknown(UnknownCondition::Load) => load.clone(),
        Condition::All(all) => Condition::all(all.iter().map(inner)),
        Condition::Any(any) => Condition::any(any.iter().map(inner)),
        Condition::Not(not) => substitute_load_limits(not, &load.clone().negate()).negate(),
        other => other.clone(),
    }
}

pub(super) fn overwritten_header_reason(header: &str) -> String {
    format!("Ferrovia overwrites {header} from untrusted clients")
}

pub(super) const HOST_PORT_REASON: &str =
    "a Host with a port, such as example.org:443, also matches";

/// Samples that include the path.
const PATH_SAMPLES: &[&str] = &["path", "pathq", "url", "base", "capture.req.uri"];
const UNKNOWN_CONDITION_HINT: &str = "add a rule for the requests that should be allowed";
