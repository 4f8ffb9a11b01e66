//! Which requests two configurations answer differently.
//!
//! What becomes of a request is decided in this order, and each is compared where it is decided: by the
//! entry point's settings (`entry_points`), by the TLS options and the certificate for the name that the
//! handshake asks for (`handshakes`), by the router that takes it and all settings behind that
//! (`search`). Routers of TCP and UDP are compared by their settings (`connections`). Examples are made up from the rules of routers that are not the same (`changed`) and of
//! those that may take the same requests (`neighbours`). What is said of an example is what
//! [`explain`](crate::explain) says on each side.

mod change;
mod changed;
mod connections;
mod entry_points;
mod handshakes;
mod interner;
mod neighbours;
mod search;
mod settings;
mod treatment;
mod wording;

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use config::dynamic::Configuration;
use config::static_config::StaticServersTransport;

pub use self::change::{Change, Kind};
use self::handshakes::Handshakes;
use self::interner::Interner;
use self::search::Search;
use self::treatment::Treatments;
use crate::Site;

/// A configuration to compare.
pub struct Side<'a> {
    pub site: &'a Site,
    /// The settings that the site was made from, with qualified names.
    pub configuration: &'a Configuration,
    /// For load balancers that name none.
    pub default_transport: &'a StaticServersTransport,
}

/// What is different.
#[derive(Debug, Default)]
pub struct Comparison {
    /// One for each pair of routers, or for each host, that makes a difference.
    pub changes: Vec<Change>,
    /// Routers that are not the same, but no request was found that is answered differently.
    pub without_effect: BTreeSet<String>,
    /// The deadline passed, so there may be further changes.
    pub is_partial: bool,
}

/// Compares two configurations.
pub fn compare(old: &Side<'_>, new: &Side<'_>) -> Comparison {
    compare_until(old, new, None)
}

/// As [`compare`], but the search for requests stops at a deadline.
pub fn compare_until(old: &Side<'_>, new: &Side<'_>, deadline: Option<Instant>) -> Comparison {
    let mut comparison = Comparison::default();
    let interner = Interner::default();
    let treatments = (Treatments::new(old, &interner), Treatments::new(new, &interner));
    comparison.changes.extend(entry_points::compare(old.site, new.site));
    let mut affected = BTreeSet::new();
    for doors in entry_points::pairs(old.site, new.site) {
        comparison.changes.extend(connections::compare((old, new), doors, &interner));
        let find = |site: &'_ Site, name| site.snapshot.entry_points.get(name).cloned();
        let routes = (find(old.site, &doors.0.name), find(new.site, &doors.1.name));
        let (Some(before), Some(now)) = routes else { continue };
        let handshakes = Handshakes::new((old, new), (&before, &now));
        comparison.changes.extend(handshakes.compare(doors));
        let plain = ((&before.plain, &now.plain), None);
        let secure = ((&before.secure, &now.secure), Some(&handshakes));
        for (indexes, handshakes) in [plain, secure] {
            let sites = (old.site, new.site);
            let search =
                Search { sites, indexes, treatments: &treatments, doors, handshakes, deadline };
            let found = search.run();
            comparison.changes.extend(found.changes);
            comparison.without_effect.extend(found.without_effect);
            comparison.is_partial |= found.is_partial;
            affected.extend(found.affected);
        }
    }
    // On another entry point it may have one.
    comparison.without_effect.retain(|router| !affected.contains(router));
    comparison.changes.sort_by(|one, other| one.order().cmp(&other.order()));
    comparison.changes = told_once(comparison.changes);
    comparison
}

/// Joins changes that are the same but for their entry points.
fn told_once(changes: Vec<Change>) -> Vec<Change> {
    let mut places: HashMap<(Kind, bool, String, String), usize> = HashMap::new();
    let mut all: Vec<Change> = Vec::new();
    for change in changes {
        // Routers of TCP and UDP may have the same names.
        let is_udp = change.request.url.starts_with("udp://");
        let key = (change.kind, is_udp, change.was.clone(), change.is.clone());
        let is_about_routers = !matches!(change.kind, Kind::EntryPoint | Kind::OtherTls);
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
