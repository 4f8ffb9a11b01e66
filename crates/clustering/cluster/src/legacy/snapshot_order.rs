//! The order of snapshots, as earlier releases estimate it. Revisions do not use it.
//!
//! Every control node reads its own providers, so there is no common counter. A node reports how
//! long ago its routes changed, which routes it had before, and which routers have access control.
//! Ages are not affected by clock skew.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// One version of a control node's routes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ConfigRevision {
    pub(crate) node: String,
    /// The hash of the routes and their files.
    pub(crate) routes: String,
    /// When the node got them, by the local clock.
    changed: SystemTime,
    /// The hashes of earlier routes, the latest first.
    previous: Vec<String>,
    /// Earlier releases have none.
    #[serde(default)]
    routers: Option<BTreeMap<String, Access>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Access {
    Protected,
    /// The node has seen its access control being removed.
    Opened,
    #[serde(other)]
    Open,
}

/// Why a data node keeps its routes.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum Rollback {
    #[error("it has missed a change")]
    Earlier,
    #[error("{0} has no access control there")]
    Exposes(String),
    #[error("it lacks {missing_count} of {total_count} routers")]
    Lacks { missing_count: usize, total_count: usize },
}

/// The wire format of a revision.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevisionMessage {
    node: String,
    routes: String,
    age_milliseconds: u64,
    previous: Vec<String>,
    /// Omitted if the data node has these routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    routers: Option<BTreeMap<String, Access>>,
}

impl ConfigRevision {
    /// `routers` maps each router to `true` if it has access control.
    pub(crate) fn new(
        node: &str,
        routes: &str,
        routers: &BTreeMap<String, bool>,
        changed: SystemTime,
    ) -> Self {
        let access = |is_protected| if is_protected { Access::Protected } else { Access::Open };
        let routers = Some(routers.iter().map(|(name, it)| (name.clone(), access(*it))).collect());
        let (node, routes) = (node.to_owned(), routes.to_owned());
        Self { node, routes, changed, previous: Vec::new(), routers }
    }

    pub(crate) fn from_message(message: RevisionMessage, now: SystemTime) -> Self {
        let RevisionMessage { node, routes, age_milliseconds, mut previous, routers } = message;
        let changed = now.checked_sub(Duration::from_millis(age_milliseconds));
        previous.truncate(HISTORY_MAX);
        Self { node, routes, changed: changed.unwrap_or(SystemTime::UNIX_EPOCH), previous, routers }
    }

    /// `known_routes_hash` is the data node's [`Self::known_routes_hash`].
    pub(crate) fn to_message(
        &self,
        known_routes_hash: Option<&str>,
        now: SystemTime,
    ) -> RevisionMessage {
        let age = now.duration_since(self.changed).unwrap_or_default();
        RevisionMessage {
            node: self.node.clone(),
            routes: self.routes.clone(),
            age_milliseconds: age.as_millis().try_into().unwrap_or(u64::MAX),
            previous: self.previous.clone(),
            routers: self
                .routers
                .as_ref()
                .filter(|_| known_routes_hash != Some(&self.routes))
                .cloned(),
        }
    }

    /// Limits the time of the change to `now`, after the clock was set back.
    pub(crate) fn clamp_change_time(&mut self, now: SystemTime) {
        self.changed = self.changed.min(now);
    }

    /// Checks that `self` is not older than `current`, and cannot be.
    pub(crate) fn check_no_rollback(&self, current: &Self) -> Result<(), Rollback> {
        let has_had_current = self.previous.contains(&current.routes);
        if self.routes == current.routes || has_had_current && self.node == current.node {
            return Ok(());
        }
        let is_later = self.changed >= current.changed;
        // Only a deliberate rollback brings replaced routes back.
        let is_replaced = current.previous.contains(&self.routes);
        match (has_had_current, is_replaced) {
            (true, _) if is_later || !is_replaced => Ok(()),
            (false, false) if is_later => self.check_routers_preserved(current),
            _ => Err(Rollback::Earlier),
        }
    }

    /// A reinstalled node's files look new, whatever their age. So a node that never had the current
    /// routes may not expose or remove what they have.
    fn check_routers_preserved(&self, current: &Self) -> Result<(), Rollback> {
        let (Some(offered), Some(served)) = (&self.routers, &current.routers) else {
            return Ok(());
        };
        let is_exposed = |(name, access): &(&String, &Access)| {
            **access == Access::Protected && offered.get(*name) == Some(&Access::Open)
        };
        if let Some((name, _)) = served.iter().find(is_exposed) {
            return Err(Rollback::Exposes(name.clone()));
        }
        let missing_count = served.keys().filter(|name| !offered.contains_key(*name)).count();
        match missing_count * 2 > served.len() {
            true => Err(Rollback::Lacks { missing_count, total_count: served.len() }),
            false => Ok(()),
        }
    }

    /// Returns the hash of the routes, if a control node need not list their routers.
    pub(crate) fn known_routes_hash(&self) -> Option<String> {
        self.routers.is_some().then(|| self.routes.clone())
    }

    /// Adds `predecessor` and its history to the history of `self`.
    pub(crate) fn with_predecessor(mut self, predecessor: &Self) -> Self {
        if self.routers.is_none() && self.routes == predecessor.routes {
            self.routers.clone_from(&predecessor.routers);
        }
        for (name, access) in self.routers.iter_mut().flatten() {
            let earlier = predecessor.routers.as_ref().and_then(|routers| routers.get(name));
            if *access == Access::Open && earlier.is_some_and(|it| *it != Access::Open) {
                *access = Access::Opened;
            }
        }
        let own = std::mem::take(&mut self.previous);
        for routes in [&predecessor.routes].into_iter().chain(&own).chain(&predecessor.previous) {
            if *routes != self.routes && !self.previous.contains(routes) {
                self.previous.push(routes.clone());
            }
        }
        self.previous.truncate(HISTORY_MAX);
        self
    }
}

/// Each one adds 19 bytes to every reply.
const HISTORY_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    /// The last of the routes that a node had, each with the second of its change. After a colon,
    /// each letter is a router, in upper case if it has access control.
    fn history(node: &str, changes: &[(&str, u64)]) -> ConfigRevision {
        let at = |second| SystemTime::UNIX_EPOCH + Duration::from_secs(second);
        let router = |it: char| (it.to_ascii_lowercase().to_string(), it.is_uppercase());
        let all = changes.iter().map(|(routes, second)| {
            let routers = routes.split_once(':').unwrap_or_default().1.chars().map(router);
            ConfigRevision::new(node, routes, &routers.collect(), at(*second))
        });
        all.reduce(|before, next| next.with_predecessor(&before)).expect("a change")
    }

    #[test]
    fn peer_config_replaces_the_current_one_only_if_it_is_not_older() {
        let current = history("a", &[("open", 10), ("login", 20)]);
        let check = |changes: &[(&str, u64)], expected: bool| {
            assert_eq!(
                history("b", changes).check_no_rollback(&current).is_ok(),
                expected,
                "{changes:?}"
            );
        };
        check(&[("login", 5)], true);
        check(&[("open", 10)], false);
        check(&[("unseen", 15)], false);
        // It has started or resumed late, and has old files.
        check(&[("open", 30)], false);
        check(&[("open", 10), ("next", 30)], true);
        // The first node was slower.
        check(&[("login", 17), ("next", 18)], true);
        check(&[("login", 20), ("open", 30)], true);
        check(&[("login", 5), ("open", 10)], false);
    }

    #[test]
    fn config_from_a_stale_node_is_rejected_if_it_drops_auth_or_most_routers() {
        let current = history("a", &[("1:abc", 10), ("2:Abc", 20)]);
        let check = |changes: &[(&str, u64)], expected: Result<(), Rollback>| {
            for node in ["a", "b"] {
                assert_eq!(
                    history(node, changes).check_no_rollback(&current),
                    expected,
                    "{changes:?}"
                );
            }
        };
        check(&[("1:abc", 30)], Err(Rollback::Earlier));
        check(&[("0:abc", 30)], Err(Rollback::Exposes("a".to_owned())));
        check(&[("1:abc", 10), ("3:abcd", 30)], Err(Rollback::Exposes("a".to_owned())));
        check(&[("0:", 30)], Err(Rollback::Lacks { missing_count: 3, total_count: 3 }));
        check(
            &[("0:", 30), ("3:c", 40)],
            Err(Rollback::Lacks { missing_count: 2, total_count: 3 }),
        );
        check(&[("3:Abd", 30)], Ok(()));
        check(&[("3:Abd", 30), ("4:abd", 40), ("5:ab", 50)], Ok(()));
        check(&[("2:Abc", 30), ("3:", 40)], Ok(()));
    }

    #[test]
    fn revision_message_omits_routers_if_the_receiver_has_the_same_routes_hash() {
        let (now, current) = (SystemTime::UNIX_EPOCH, history("a", &[("1:A", 0)]));
        assert!(current.to_message(Some("0:a"), now).routers.is_some());
        let message = current.to_message(current.known_routes_hash().as_deref(), now);
        assert!(message.routers.is_none());
        assert_eq!(ConfigRevision::from_message(message, now).with_predecessor(&current), current);
    }

    #[test]
    fn stored_revision_json_without_a_routers_field_deserializes() {
        let stored = r#"{"node": "a", "routes": "1", "previous": [],
            "changed": {"secs_since_epoch": 10, "nanos_since_epoch": 0}}"#;
        let stored: ConfigRevision = serde_json::from_str(stored).expect("a revision");
        assert_eq!(history("b", &[("2:", 20)]).check_no_rollback(&stored), Ok(()));
    }

    #[test]
    fn config_change_time_is_unaffected_by_the_senders_clock_skew() {
        let at = |second| SystemTime::UNIX_EPOCH + Duration::from_secs(second);
        let message = history("a", &[("open", 9000)]).to_message(None, at(9005));
        assert_eq!(ConfigRevision::from_message(message, at(100)).changed, at(95));
    }
}
