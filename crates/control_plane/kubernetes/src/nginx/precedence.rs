//! Host precedence. nginx selects the host before the path, whereas routers are ordered by rule
//! length.

use std::collections::BTreeMap;

use super::hosts::Host;
use crate::host_ranks::{OverlappingHostnames, host_rank};

/// Marks the hosts with a name that is wider or narrower than another.
pub(super) fn mark_overlapping_hosts(hosts: &mut BTreeMap<String, Host>) {
    let overlapping = OverlappingHostnames::new(hosts.values().flat_map(Host::names));
    let marks = hosts.values().map(|host| host.names().any(|name| overlapping.contains(name)));
    let marks: Vec<bool> = marks.collect();
    for (host, overlaps_others) in hosts.values_mut().zip(marks) {
        host.overlaps_others = overlaps_others;
    }
}

impl Host {
    /// Returns the host rank of the routers for one of its names.
    pub(super) fn rank_of(&self, name: &str) -> u8 {
        if self.overlaps_others { host_rank(name) } else { 0 }
    }

    /// Yields its name, its aliases, and the hosts that redirect to it.
    fn names(&self) -> impl Iterator<Item = &str> + Clone {
        let others =
            self.locations.iter().flat_map(|it| it.aliases.iter().chain(&it.redirect_from));
        others.chain([&self.name]).map(String::as_str)
    }
}
