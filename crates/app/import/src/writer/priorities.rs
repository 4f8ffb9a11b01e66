//! Assigns priorities to rules whose order matters.

use crate::condition::RequestConstraints;
use crate::model::RoutingRule;
use crate::rule_overlap_index::OverlapIndex;

/// Returns the priority of each rule, or `None` where the default order by rule length is already
/// correct. Overlapping rules get steps of ten, so that users can insert rules between them.
pub(super) fn assign_priorities(
    rules: &[&RoutingRule],
    texts: &[String],
    is_guarded: impl Fn(&RoutingRule) -> bool,
) -> Vec<Option<i64>> {
    let constraints: Vec<RequestConstraints<'_>> =
        rules.iter().map(|rule| rule.condition.constraints()).collect();
    let mut meetings = OverlapIndex::default();
    constraints.iter().for_each(|constraint| meetings.add(constraint));
    let meet = |one: usize, other: usize| {
        let (ours, theirs) = (rules[one], rules[other]);
        ours.protocol == theirs.protocol
            && ours
                .listener_indexes
                .iter()
                .any(|listen_socket| theirs.listener_indexes.contains(listen_socket))
            && !constraints[one].is_disjoint(&constraints[other])
    };
    let mut levels = vec![1_i64; rules.len()];
    let mut groups: Vec<usize> = (0..rules.len()).collect();
    let mut is_in_order = vec![true; rules.len()];
    for later in (0..rules.len()).rev() {
        let earlier =
            meetings.candidates(&constraints[later]).into_iter().take_while(|it| *it < later);
        for earlier in earlier.filter(|earlier| meet(*earlier, later)) {
            let (one, other) =
                (find_group_root(&mut groups, earlier), find_group_root(&mut groups, later));
            groups[one] = other;
            // Without priorities, a narrower guarded router goes first although its rule is shorter.
            // That would undo an exemption, such as HAProxy's `allow` before a `deny`.
            let may_take_over = || {
                is_guarded(rules[later])
                    && !rules[earlier].condition.implies(&rules[later].condition)
            };
            is_in_order[later] &= texts[earlier].len() > texts[later].len() && !may_take_over();
            levels[earlier] = levels[earlier].max(levels[later] + 1);
        }
    }
    let mut needs = vec![false; rules.len()];
    for (index, is_in_order) in is_in_order.iter().enumerate() {
        if !is_in_order {
            needs[find_group_root(&mut groups, index)] = true;
        }
    }
    let priority =
        |index| needs[find_group_root(&mut groups, index)].then_some(levels[index] * STEP);
    (0..rules.len()).map(priority).collect()
}

fn find_group_root(groups: &mut [usize], mut index: usize) -> usize {
    while groups[index] != index {
        groups[index] = groups[groups[index]];
        index = groups[index];
    }
    index
}

const STEP: i64 = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::condition::{Condition, RuleProtocol};
    use crate::source_files::SourceSpan;

    fn check(conditions: &[Condition], expected: &[Option<i64>]) {
        let rule = |condition: &Condition| RoutingRule {
            site: String::new(),
            name: String::new(),
            span: SourceSpan::new(&"f".into(), 1, 1),
            protocol: RuleProtocol::Http,
            listener_indexes: vec![0],
            condition: condition.clone(),
            middlewares: Vec::new(),
            service: String::new(),
            tls: None,
        };
        let rules: Vec<RoutingRule> = conditions.iter().map(rule).collect();
        let texts: Vec<String> =
            conditions.iter().map(|it| it.to_rule(RuleProtocol::Http)).collect();
        let rules: Vec<&RoutingRule> = rules.iter().collect();
        assert_eq!(assign_priorities(&rules, &texts, |_| false), expected);
    }

    #[test]
    fn only_overlapping_rules_get_priorities() {
        let path = |text: &str| Condition::from_matcher("PathPrefix", text);
        let host = Condition::host;
        check(&[host("shop.org"), host("blog.org"), Condition::Always], &[None, None, None]);
        check(&[path("/a"), path("/a/long")], &[Some(20), Some(10)]);
        check(
            &[host("a.b"), host("b.org").and(&path("/x")), host("b.org"), Condition::Always],
            &[Some(20), Some(30), Some(20), Some(10)],
        );
    }
}
