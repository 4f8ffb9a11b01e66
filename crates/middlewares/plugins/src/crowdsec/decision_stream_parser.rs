//! Parser for CrowdSec's decision stream: new and deleted decisions.

use std::borrow::Cow;

use serde::Deserialize;

use super::decisions::{DecisionList, Remediation};

/// A stream response from the local or central API.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DecisionDelta<'a> {
    #[serde(borrow)]
    new: Option<Vec<Decision<'a>>>,
    #[serde(borrow)]
    deleted: Option<Vec<Decision<'a>>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Decision<'a> {
    #[serde(borrow, rename = "type")]
    pub(super) kind: Cow<'a, str>,
    #[serde(borrow)]
    scope: Cow<'a, str>,
    #[serde(borrow)]
    value: Cow<'a, str>,
    #[serde(borrow)]
    pub(super) duration: Cow<'a, str>,
    /// The central API groups the values of one scenario.
    #[serde(borrow)]
    decisions: Vec<Member<'a>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Member<'a> {
    #[serde(borrow)]
    Value(Cow<'a, str>),
    Whole {
        #[serde(borrow)]
        value: Cow<'a, str>,
        #[serde(borrow, default)]
        duration: Cow<'a, str>,
    },
}

impl Decision<'_> {
    pub(super) fn remediation(&self) -> Remediation {
        // Fail closed: treat unknown decision types as bans.
        if self.kind == "captcha" { Remediation::Captcha } else { Remediation::Ban }
    }

    fn has_ip_scope(&self) -> bool {
        self.scope.is_empty()
            || self.scope.eq_ignore_ascii_case("ip")
            || self.scope.eq_ignore_ascii_case("range")
    }
}

impl DecisionDelta<'_> {
    /// Applies the changes to the list. `now` is the time on the list's clock.
    pub(super) fn apply(&self, list: &mut DecisionList, now: u32) {
        let deleted = self.deleted.iter().flatten().filter(|decision| decision.has_ip_scope());
        for decision in deleted {
            decision.for_each_value(|value, _| list.set(value, decision.remediation(), 0));
        }
        let new = self.new.iter().flatten().filter(|decision| decision.has_ip_scope());
        for decision in new {
            decision.for_each_value(|value, duration| {
                list.set(value, decision.remediation(), parse_expiry(duration, now));
            });
        }
    }
}

impl Decision<'_> {
    fn for_each_value(&self, mut visit: impl FnMut(&str, &str)) {
        if !self.value.is_empty() {
            visit(&self.value, &self.duration);
        }
        for member in &self.decisions {
            match member {
                Member::Value(value) => visit(value, &self.duration),
                Member::Whole { value, duration } => visit(value, duration),
            }
        }
    }
}

/// Returns the expiry of a decision with a remaining duration such as `3h59m54.3s`.
pub(super) fn parse_expiry(duration: &str, now: u32) -> u32 {
    let seconds = config::Duration::parse(duration).map_or(0, |it| it.as_std().as_secs());
    match seconds {
        0 if duration.trim_start().starts_with('-') => 0,
        seconds => now.saturating_add(u32::try_from(seconds).unwrap_or(u32::MAX)).saturating_add(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(list: &mut DecisionList, changes: &str, banned: &[&str], free: &[&str]) {
        let changes: DecisionDelta<'_> = serde_json::from_str(changes).expect("changes");
        changes.apply(list, 100);
        for address in banned {
            let address = address.parse().expect("an address");
            assert_eq!(list.lookup(address, 101), Remediation::Ban, "{address}");
        }
        for address in free {
            let address = address.parse().expect("an address");
            assert_eq!(list.lookup(address, 101), Remediation::Pass, "{address}");
        }
    }

    #[test]
    fn local_and_central_api_decisions_are_parsed() {
        let mut list = DecisionList::default();
        check(
            &mut list,
            r#"{"new": [{"id": 1, "origin": "CAPI", "type": "ban", "scope": "Ip", "value": "1.2.3.4",
                "duration": "3h59m54.3s", "scenario": "a \"b\""}, {"type": "ban", "scope": "Range",
                "value": "5.6.0.0/16", "duration": "1h0m0s"}, {"type": "ban", "scope": "Country",
                "value": "CH", "duration": "1h0m0s"}], "deleted": null}"#,
            &["1.2.3.4", "5.6.7.8"],
            &["1.2.3.5"],
        );
        let deleted = r#"{"new": null, "deleted": [{"type": "ban", "scope": "Ip",
            "value": "1.2.3.4", "duration": "-1s"}]}"#;
        check(&mut list, deleted, &["5.6.7.8"], &["1.2.3.4"]);
        check(
            &mut list,
            r#"{"new": [{"scenario": "x", "scope": "ip", "decisions": [{"value": "9.9.9.9",
                "duration": "24h"}]}], "deleted": [{"scope": "range", "decisions": ["5.6.0.0/16"]}]}"#,
            &["9.9.9.9"],
            &["5.6.7.8"],
        );
    }
}
