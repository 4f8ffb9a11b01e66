//! Finds the requests that two configurations handle differently (`ferrovia diff`).
//!
//! The comparison follows the stages of a request: the entry point's settings, the TLS options and
//! certificate for the SNI name, then the matching router and all settings behind it. TCP and UDP
//! routers are compared by their settings. Example requests are generated from the rules of changed
//! routers and of routers that overlap with them. Each example is described by running
//! [`explain`](crate::explain) on both sides.

mod change;
mod changed_routers;
mod effective_settings;
mod entry_points;
mod interner;
mod lost_guards;
mod overlapping_routers;
mod request_search;
mod route_format;
mod settings_diff;
mod tcp_takeover;
mod tcp_udp;
mod tls_handshakes;

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use config::dynamic::Configuration;
use config::static_config::{StaticServersTransport, StaticTcpServersTransport};
use control::GuardLookup;
use util::CompactSort;

pub use self::change::{ChangeKind, RoutingChange};
use self::effective_settings::EffectiveSettings;
use self::interner::SettingsInterner;
pub use self::lost_guards::{GuardLoss, GuardSummary};
use self::request_search::DiffSearch;
use self::tls_handshakes::HandshakeComparison;
use crate::ExplainableConfig;

/// One of the two configurations to compare.
pub struct DiffInput<'a> {
    pub explainable: &'a ExplainableConfig,
    /// The configuration that the site was built from, with qualified names.
    pub configuration: &'a Configuration,
    /// The transport for load balancers that specify none.
    pub default_transport: &'a StaticServersTransport,
    pub default_tcp_transport: &'a StaticTcpServersTransport,
    pub guards: GuardLookup<'a>,
}

/// The differences between two configurations.
#[derive(Debug, Default)]
pub struct ConfigDiff {
    /// One change for each pair of routers, or each host, that behaves differently.
    pub changes: Vec<RoutingChange>,
    /// An example for each router and path that loses a guard.
    pub lost_guards: Vec<GuardLoss>,
    /// Changed routers for which no affected request was found.
    pub no_effect_routers: BTreeSet<String>,
    /// Whether the search reached a limit, in which case there may be more changes.
    pub is_partial: bool,
}

impl ConfigDiff {
    /// Returns the JSON form that `ferrovia diff` and the editor report.
    pub fn to_json(&self) -> serde_json::Value {
        let mut json =
            serde_json::json!({"changes": self.changes, "withoutEffect": self.no_effect_routers});
        if !self.lost_guards.is_empty() {
            json["lostGuards"] = serde_json::json!(self.lost_guards);
        }
        json
    }
}

/// Compares two configurations.
pub fn compare(old: &DiffInput<'_>, new: &DiffInput<'_>) -> ConfigDiff {
    compare_with_deadline(old, new, None)
}

/// Like [`compare`], but stops searching for requests at the deadline.
pub fn compare_with_deadline(
    old: &DiffInput<'_>,
    new: &DiffInput<'_>,
    deadline: Option<Instant>,
) -> ConfigDiff {
    let interner = SettingsInterner::default();
    let treatments =
        (EffectiveSettings::new(old, &interner), EffectiveSettings::new(new, &interner));
    // Lost guards matter most, so they get the time first.
    let (lost_guards, is_partial) = lost_guards::find((old, new), &treatments, deadline);
    let mut comparison = ConfigDiff { lost_guards, is_partial, ..ConfigDiff::default() };
    comparison.changes.extend(entry_points::compare(old.explainable, new.explainable));
    let mut affected = BTreeSet::new();
    for entry_points in entry_points::pair_entry_points(old.explainable, new.explainable) {
        let layer4_changes = tcp_udp::compare((old, new), entry_points, &interner);
        let has_layer4_changes = !layer4_changes.is_empty();
        comparison.changes.extend(layer4_changes);
        let find =
            |site: &'_ ExplainableConfig, name| site.snapshot.entry_points.get(name).cloned();
        let routes = (
            find(old.explainable, &entry_points.0.name),
            find(new.explainable, &entry_points.1.name),
        );
        let (Some(before), Some(now)) = routes else { continue };
        if has_layer4_changes {
            comparison.changes.extend(tcp_takeover::compare([&before, &now], entry_points.1));
        }
        let handshakes = HandshakeComparison::new((old, new), (&before, &now));
        comparison.changes.extend(handshakes.compare(entry_points));
        let plain = ((&before.http, &now.http), None);
        let secure = ((&before.https, &now.https), Some(&handshakes));
        for (router_indexes, handshakes) in [plain, secure] {
            let configs = (old.explainable, new.explainable);
            let search = DiffSearch {
                configs,
                router_indexes,
                effective_settings: &treatments,
                entry_points,
                handshakes,
                deadline,
            };
            let found = search.run();
            comparison.changes.extend(found.changes);
            comparison.no_effect_routers.extend(found.no_effect_routers);
            comparison.is_partial |= found.is_partial;
            affected.extend(found.affected_routers);
        }
    }
    // A router may have an effect on another entry point.
    comparison.no_effect_routers.retain(|router| !affected.contains(router));
    comparison.changes.compact_sort_by(|one, other| one.sort_key().cmp(&other.sort_key()));
    comparison.changes = merge_across_entry_points(comparison.changes);
    comparison
}

/// Merges changes that differ only in their entry point.
fn merge_across_entry_points(changes: Vec<RoutingChange>) -> Vec<RoutingChange> {
    let mut places: HashMap<(ChangeKind, bool, String, String), usize> = HashMap::new();
    let mut all: Vec<RoutingChange> = Vec::new();
    for change in changes {
        // TCP and UDP routers may share names.
        let is_udp = change.request.url.starts_with("udp://");
        let key = (change.kind, is_udp, change.was.clone(), change.is.clone());
        let is_about_routers =
            !matches!(change.kind, ChangeKind::EntryPoint | ChangeKind::OtherTls);
        let same = places.get(&key).filter(|_| is_about_routers).map(|at| &mut all[*at]);
        match (same, &change.request.entry_point) {
            (Some(same), Some(name)) if same.causes == change.causes => {
                if same.request.entry_point.as_ref() != Some(name) && !same.also_on.contains(name) {
                    same.also_on.push(name.clone());
                }
            }
            _ => {
                places.insert(key, all.len());
                all.push(change);
            }
        }
    }
    all
}
