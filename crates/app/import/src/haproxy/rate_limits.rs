//! Translates a deny rule on `http_req_rate`, with its `track-sc` rules, to a rate limit.

use config::Duration;
use config::dynamic::RateLimit;

use crate::condition::Condition;
use crate::haproxy::Reader;
use crate::haproxy::acl::AclContext;
use crate::haproxy::acl_match_args::AclComparison;
use crate::haproxy::actions::{build_item, substitute_load_limits};
use crate::haproxy::keyword_allowlist::rule_action;
use crate::haproxy::parse::{Line, Section};
use crate::haproxy::proxy_section::parse_duration;
use crate::haproxy::sample::SampleExpression;
use crate::middleware_steps::MiddlewareStep;
use crate::rule_flattening::{FlowEffect, FlowItem};

/// A test such as `sc0_http_req_rate gt 20`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RateTest {
    threshold: i64,
    /// The number of the stick counter. `src_http_req_rate` has none.
    counter: Option<u8>,
}

impl RateTest {
    pub(super) fn parse(sample: &SampleExpression, test: &AclComparison) -> Option<Self> {
        let counter = match sample.name.split('_').next() {
            Some("sc") => sample.argument.split(',').next(),
            prefix => prefix.and_then(|it| it.strip_prefix("sc")),
        };
        let threshold = test.values.last()?.parse().ok()?;
        Some(Self { threshold, counter: counter.and_then(|it| it.parse().ok()) })
    }

    /// Returns `true` if a rule counts requests for this test.
    fn is_tracked_by(self, rule: &Line) -> bool {
        let Some(number) = rule_action(rule).0.strip_prefix("track-sc") else { return false };
        self.counter.is_none() || self.counter == number.parse().ok()
    }
}

impl Reader<'_> {
    /// Translates a deny rule on the request rate. `condition` is that of the rule.
    pub(super) fn translate_rate_limit(
        &mut self,
        line: &Line,
        test: RateTest,
        condition: &Condition,
        conditions: &mut AclContext<'_>,
    ) -> FlowItem {
        let sections = self.sections;
        let section = sections.iter().find(|it| it.lines.iter().any(|it| it.span == line.span));
        let rules = section.into_iter().flat_map(|it| &it.lines);
        let trackers: Vec<&Line> = rules.filter(|it| test.is_tracked_by(it)).collect();
        // Without a tracker here, that of a frontend is assumed to count all requests.
        let counted = match trackers.is_empty() {
            true => Condition::Always,
            false => Condition::any(trackers.iter().map(|it| conditions.translate_condition(it))),
        };
        let named_table = trackers.iter().find_map(|it| it.consume_option("table"));
        let tables = sections.iter().filter(|it| Some(it.name()) == named_table);
        let period = tables.chain(section).chain(sections).find_map(stored_period);
        let options = RateLimit {
            average: test.threshold,
            period: period.unwrap_or(DEFAULT_PERIOD),
            burst: test.threshold.max(1),
            ..Default::default()
        };
        let step = MiddlewareStep::new("not-too-often", options, &line.span);
        self.report.mark_equivalent(&line.span, &["http.middlewares.*.rateLimit"]);
        if line.consume_option("deny_status") != Some("429") {
            self.report.mark_approximate(&line.span, "clients over the rate limit get a 429");
            self.report.add_deny_status(&line.span, 429);
        }
        let mut keys = trackers.iter().map(|it| it.peek(rule_action(it).1));
        if let Some(key) = keys.find(|key| *key != "src") {
            let reason = format!("requests are counted by client address, not by {key}");
            self.report.mark_missing(&line.span, &reason, "see rateLimit.sourceCriterion");
        }
        // Treat the limit as reached and keep the other conditions.
        let condition = substitute_load_limits(condition, &Condition::Always).and(&counted);
        build_item(line, condition.over_approximate(), FlowEffect::Steps(vec![step]))
    }
}

/// Returns the period over which a section's stick table measures request rates.
fn stored_period(section: &Section) -> Option<Duration> {
    let tables = section.lines.iter().filter(|it| ["stick-table", "table"].contains(&it.peek(0)));
    tables.flat_map(|it| it.peek_rest(1)).find_map(|word| {
        let (_, rest) = word.split_once("http_req_rate(")?;
        parse_duration(rest.split_once(')')?.0)
    })
}

const DEFAULT_PERIOD: Duration = Duration::from_secs(10);
