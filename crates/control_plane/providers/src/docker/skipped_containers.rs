//! Tracks containers that are skipped because they are stopped or unhealthy, for logging.

use std::collections::BTreeMap;

/// The containers that receive traffic, and those that are skipped, with the reason.
#[derive(Default)]
pub(super) struct SkippedContainers {
    skip_reasons: BTreeMap<String, Option<String>>,
}

impl SkippedContainers {
    pub(super) fn is_tracked(&self, container: &str) -> bool {
        self.skip_reasons.contains_key(container)
    }

    /// Takes the current containers, each with the reason if it is skipped. Returns those that are
    /// newly skipped or removed.
    pub(super) fn update(
        &mut self,
        current: impl IntoIterator<Item = (String, Option<String>)>,
    ) -> Vec<(String, String)> {
        let current: BTreeMap<_, _> = current.into_iter().collect();
        let before = std::mem::replace(&mut self.skip_reasons, current);
        let removed = before
            .iter()
            .filter(|(name, reason)| reason.is_none() && !self.skip_reasons.contains_key(*name));
        let removed = removed.map(|(name, _)| (name.clone(), "it was removed".to_owned()));
        let absent = self.skip_reasons.iter().filter_map(|(name, reason)| {
            let is_known = before.get(name).is_some_and(Option::is_some);
            reason.clone().filter(|_| !is_known).map(|reason| (name.clone(), reason))
        });
        removed.chain(absent).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_container_is_reported_once() {
        let mut absences = SkippedContainers::default();
        let mut check = |now: &[(&str, Option<&str>)], expected: &[(&str, &str)]| {
            let now =
                now.iter().map(|(name, reason)| (name.to_string(), reason.map(str::to_owned)));
            let told = absences.update(now);
            let told: Vec<_> =
                told.iter().map(|(name, why)| (name.as_str(), why.as_str())).collect();
            assert_eq!(told, expected);
        };
        check(&[("a", None), ("b", Some("it is unhealthy"))], &[("b", "it is unhealthy")]);
        check(&[("a", Some("it is stopping")), ("b", None)], &[("a", "it is stopping")]);
        check(&[("a", Some("it was stopped")), ("b", None)], &[]);
        check(&[], &[("b", "it was removed")]);
    }
}
