//! Translates `use_backend` and `default_backend` to an ordered list of conditions and backends.

use config::dynamic::{Respond, StaticResponse};

use crate::condition::{Condition, escape_regex};
use crate::haproxy::Reader;
use crate::haproxy::access_heuristics::suggests_access_control;
use crate::haproxy::acl::{AclContext, TRUST_HINT};
use crate::haproxy::actions::{HOST_PORT_REASON, overwritten_header_reason};
use crate::haproxy::availability::split_availability;
use crate::haproxy::bind::BindAddress;
use crate::haproxy::keyword_allowlist::support_level;
use crate::haproxy::map_files::MapLookup;
use crate::haproxy::parse::Line;
use crate::haproxy::proxy_section::ProxySection;
use crate::haproxy::sample::SampleExpression;
use crate::haproxy::servers::Pool;
use crate::source_files::ParseError;

/// The target of the traffic that matches a condition.
#[derive(Clone)]
pub(super) struct BackendChoice<'a> {
    pub(super) condition: Condition,
    pub(super) line: &'a Line,
    pub(super) target: Target<'a>,
    /// The backends that take over, in order, while the target has no available server.
    pub(super) fallbacks: Vec<&'a ProxySection<'a>>,
}

#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Backend(&'a ProxySection<'a>),
    /// The backend is uncertain.
    Denied,
    /// The frontend has no default backend.
    Unavailable,
}

impl<'a> BackendChoice<'a> {
    pub(super) fn new(condition: Condition, line: &'a Line, target: Target<'a>) -> Self {
        Self { condition, line, target, fallbacks: Vec::new() }
    }
}

impl Reader<'_> {
    /// Returns the choices of a frontend. The first match applies, and the last always matches.
    pub(super) fn select_backends<'a>(
        &mut self,
        proxy: &'a ProxySection<'a>,
        proxies: &'a [ProxySection<'a>],
        bind: &BindAddress,
    ) -> Vec<BackendChoice<'a>> {
        let mut conditions = self.acl_context(bind);
        conditions.define(proxy.lines());
        conditions.decides_route = true;
        let header = &proxy.section.header;
        let (default, line) = match proxy.find_line(&["default_backend"]) {
            Some(line) => (self.find_target(line, proxies), line),
            None if proxy.section.kind() == "listen" => (Target::Backend(proxy), header),
            None => (Target::Unavailable, header),
        };
        // A test of availability depends on the later choices, so the list grows backwards.
        let mut reversed = vec![BackendChoice::new(Condition::Always, line, default)];
        for line in proxy.lines().rev().filter(|line| line.consume_prefix(&["use_backend"])) {
            let choices = if line.consume_word(1).contains('%') {
                self.translate_computed_backend(line, proxies, default, &mut conditions)
            } else if let Some((condition, test)) = split_availability(&mut conditions, line)
                && let Some(tested) = self.find_tested_backend(proxy, proxies, &test)
            {
                let choice = BackendChoice::new(condition, line, self.find_target(line, proxies));
                self.translate_standby(&choice, (tested, test.is_up), &reversed)
            } else {
                let (certain, denied) = self.split_by_certainty(line, &mut conditions);
                vec![
                    BackendChoice::new(certain, line, self.find_target(line, proxies)),
                    BackendChoice::new(denied, line, Target::Denied),
                ]
            };
            reversed
                .extend(choices.into_iter().rev().filter(|it| it.condition != Condition::Never));
        }
        reversed.reverse();
        reversed
    }

    /// Creates the service for a backend and its fallbacks.
    pub(super) fn add_choice_service(
        &mut self,
        backend: &ProxySection<'_>,
        choice: &BackendChoice<'_>,
        bind: &BindAddress,
    ) -> Option<Pool> {
        let mut chain = Vec::from_iter(self.add_backend_service(backend, bind));
        for fallback in &choice.fallbacks {
            let pool = self.add_backend_service(fallback, bind);
            if pool.is_none() && !bind.is_tcp {
                let outer = self.scope.clone();
                self.enter_error_scope(fallback);
                let page = self.error_response(503, bind);
                self.scope = outer;
                let Some(Respond { status, body, content_type, mut headers, .. }) = page else {
                    continue;
                };
                if !content_type.is_empty() {
                    headers.insert("Content-Type".to_owned(), content_type);
                }
                let response = StaticResponse { status, headers, body: Some(body) };
                chain.push(self.add_static_service(fallback.name(), response, &choice.line.span));
            }
            chain.extend(pool);
        }
        self.add_failover(bind.protocol(), chain, &choice.line.span)
    }

    fn find_target<'a>(&mut self, line: &Line, proxies: &'a [ProxySection<'a>]) -> Target<'a> {
        let name = line.consume_word(1);
        self.report.mark_equivalent(&line.span, &["routers.*.service"]);
        let found = self.find_backend(proxies, name);
        if found.is_none() {
            let message = format!("unknown backend {name:?}");
            self.parse_errors.push(ParseError::with_span(&line.span, message));
        }
        found.map_or(Target::Unavailable, Target::Backend)
    }

    /// Translates a choice that applies only while `tested` is up, or only while it is down.
    fn translate_standby<'a>(
        &mut self,
        choice: &BackendChoice<'a>,
        (tested, is_up): (&ProxySection<'_>, bool),
        reversed: &[BackendChoice<'a>],
    ) -> Vec<BackendChoice<'a>> {
        let (mut choices, line) = (Vec::new(), choice.line);
        for later in reversed.iter().rev().filter(|it| !it.condition.is_disjoint(&choice.condition))
        {
            let (up, down) = if is_up { (choice, later) } else { (later, choice) };
            let mut merged = up.clone();
            merged.condition = choice.condition.and(&later.condition);
            match (up.target, down.target) {
                _ if merged.condition == Condition::Never => continue,
                _ if choices.len() >= STANDBY_CHOICES_MAX => {
                    self.report_selection_gap(line, "failover to so many rules");
                    choices.extend(is_up.then(|| choice.clone()));
                    break;
                }
                (Target::Backend(first), Target::Backend(next)) if first.is(next) => {}
                (Target::Backend(first), Target::Unavailable) if first.is(tested) => {}
                (Target::Backend(first), Target::Backend(next)) if first.is(tested) => {
                    if can_share_router(first, next) {
                        merged.fallbacks = [&[next][..], &down.fallbacks[..]].concat();
                    } else {
                        self.report_selection_gap(line, "failover to a backend with other rules");
                    }
                }
                _ => self.report_selection_gap(line, "routing by the health of a third backend"),
            }
            choices.push(merged);
            if choice.condition == later.condition || choice.condition.implies(&later.condition) {
                break;
            }
        }
        choices
    }

    /// Translates the condition of a line into the requests that match, and those that are denied
    /// because they may match.
    fn split_by_certainty(
        &mut self,
        line: &Line,
        conditions: &mut AclContext<'_>,
    ) -> (Condition, Condition) {
        let condition = conditions.translate_condition(line);
        let (facts, span, is_tcp) = (&conditions.facts, &line.span, conditions.bind.is_tcp);
        if let Some(name) = &facts.first_undefined_acl {
            self.parse_errors.push(ParseError::with_span(span, format!("unknown acl {name:?}")));
            return (Condition::Never, Condition::Never);
        }
        if condition.is_translatable() {
            if let Some(name) = &facts.forwarded_header {
                self.report.mark_missing(span, &overwritten_header_reason(name), TRUST_HINT);
            }
            match facts.compares_port {
                true => self.report.mark_approximate(span, HOST_PORT_REASON),
                false => self.report.mark_equivalent(span, &["routers.*.rule"]),
            }
            return (condition, Condition::Never);
        }
        let unknown = facts.first_unsupported.as_deref().unwrap_or("the condition");
        let (narrowed, widened) = (condition.under_approximate(), condition.over_approximate());
        let hint = "add a rule for the requests that should be allowed";
        // A client that selects its backend through its first bytes could select the next one
        // anyway, unless this backend exists to block it.
        let is_choice = is_tcp
            && !facts.has_unknown_restriction
            && !suggests_access_control(line.consume_word(1));
        if !is_choice && widened != Condition::Never {
            let does = if is_tcp { "denies" } else { "returns 403 to" };
            let reason = format!("{does} all clients that may match: {unknown} is not supported");
            self.report.mark_fail_closed(span, &reason, hint);
            return (narrowed, widened);
        }
        // A stick counter diverts only the clients above a load limit.
        match ["sc", "src_"].iter().any(|it| unknown.starts_with(it)) {
            true => self.report.mark_omitted(span, unknown),
            false => self.report_selection_gap(line, unknown),
        }
        (narrowed, Condition::Never)
    }

    /// Translates a name such as `be_%[req.hdr(host)]` to a choice for each backend.
    fn translate_computed_backend<'a>(
        &mut self,
        line: &'a Line,
        proxies: &'a [ProxySection<'a>],
        default: Target<'a>,
        conditions: &mut AclContext<'_>,
    ) -> Vec<BackendChoice<'a>> {
        let (certain, denied) = self.split_by_certainty(line, conditions);
        let mut choices = Vec::new();
        let names = self.enumerate_names(line, proxies, conditions);
        for (condition, name) in names.iter().flatten() {
            let target = self.find_backend(proxies, name).map_or(default, Target::Backend);
            choices.push(BackendChoice::new(certain.and(condition), line, target));
        }
        if names.is_none() {
            let reason = format!(
                "returns 403 for all requests that it routes: {} is not supported",
                line.peek(1)
            );
            self.report.mark_fail_closed(&line.span, &reason, "add a router for each backend");
        }
        // If the name matches no backend, HAProxy tries no further lines.
        choices.push(BackendChoice::new(certain, line, names.map_or(Target::Denied, |_| default)));
        choices.push(BackendChoice::new(denied, line, Target::Denied));
        choices
    }

    /// Returns the values of a computed name with their conditions.
    fn enumerate_names(
        &mut self,
        line: &Line,
        proxies: &[ProxySection<'_>],
        conditions: &mut AclContext<'_>,
    ) -> Option<Vec<(Condition, String)>> {
        let text = Some(line.peek(1)).filter(|it| it.matches('%').count() == 1)?;
        let (prefix, rest) = text.split_once("%[")?;
        let (sample, suffix) = rest.rsplit_once(']')?;
        let sample = conditions.resolve_variable(sample);
        if let Some(map) = MapLookup::parse(&sample) {
            if let Err(problem) = self.files.borrow_mut().read(&map.path) {
                self.parse_errors.push(ParseError::with_span(&line.span, problem));
            }
            let entries = map.translate(conditions)?.into_iter();
            return Some(
                entries.map(|(it, name)| (it, format!("{prefix}{name}{suffix}"))).collect(),
            );
        }
        let mut names = Vec::new();
        for backend in proxies.iter().filter(|it| it.section.kind() != "frontend") {
            let value = backend.name().strip_prefix(prefix).and_then(|it| it.strip_suffix(suffix));
            if let Some(value) = value.filter(|_| backend.is_tcp() == conditions.bind.is_tcp) {
                let condition = value_condition(&sample, value, conditions);
                condition.is_translatable().then_some(())?;
                names.push((condition, backend.name().to_owned()));
            }
        }
        Some(names)
    }
}

/// Matches the requests for which a sample has this value.
fn value_condition(text: &str, value: &str, conditions: &mut AclContext<'_>) -> Condition {
    let sample = SampleExpression::parse(text);
    if sample.letter_case().is_some_and(|case| value.contains(|letter| case.excludes(letter))) {
        return Condition::Never;
    }
    let (is_host, is_path) =
        (sample.is_host() || sample.name.contains("sni"), sample.name == "path");
    let escaped = escape_regex(value);
    let parts = [
        (is_host, ",field(1,.)", '.', format!(r"^{escaped}(\.|$)")),
        (is_host, ",word(1,.)", '.', format!(r"^{escaped}(\.|$)")),
        (is_path, ",field(2,/)", '/', format!("^/{escaped}(/|$)")),
        (is_path, ",word(1,/)", '/', format!("^/+{escaped}(/|$)")),
    ];
    match parts.iter().find(|it| it.0 && text.contains(it.1)) {
        Some((_, _, separator, _)) if value.contains(*separator) => Condition::Never,
        Some((_, converter, _, regex)) => {
            conditions.translate_criterion(&[&text.replacen(converter, "", 1), "-m", "reg", regex])
        }
        None => conditions.translate_criterion(&[text, "--", value]),
    }
}

/// Returns `true` if the rules of `first`, which its router applies, can stand in for those of
/// `next`.
fn can_share_router<'a>(first: &ProxySection<'a>, next: &ProxySection<'a>) -> bool {
    let rules = |proxy: &ProxySection<'a>| -> Vec<Vec<&'a str>> {
        let is_rule = |it: &&Line| {
            it.is_http_rule()
                || ["acl", "tcp-request", "use-server"].contains(&it.peek(0))
                || support_level(it).rejection_cause().is_some()
        };
        proxy.lines().filter(is_rule).map(|it| it.peek_rest(0)).collect()
    };
    let is_page = !next.lines().any(Line::is_server) && rules(next).is_empty();
    first.is_tcp() == next.is_tcp() && (is_page || rules(first) == rules(next))
}

/// Each test of availability may double the choices after it.
const STANDBY_CHOICES_MAX: usize = 100;
