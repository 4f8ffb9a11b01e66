//! Hostname conflicts between HTTPRoutes and GRPCRoutes on a listener. The API gives the hostname
//! to the kind of the older route.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use util::CompactSort;

use super::attachment::{AcceptingListeners, ListenerOwner, RouteParent, covers_hostname};
use super::conditions::Condition;
use crate::object_store::{Kind, Object};

/// A route with its parents, and the listeners that accept it.
pub(super) type AttachedRoute = (Arc<Object>, Vec<RouteParent>, AcceptingListeners);

/// Closes a route on each listener where an older route of the other kind has an overlapping
/// hostname. It keeps its claim, or a wider route would take its requests.
// Traefik: serves both, and the longer rule wins.
pub(super) fn resolve(routes: &mut [AttachedRoute]) {
    if !routes.iter().any(|(route, ..)| route.kind == Kind::GrpcRoute) {
        return;
    }
    let is_either =
        |route: &AttachedRoute| matches!(route.0.kind, Kind::HttpRoute | Kind::GrpcRoute);
    let mut routes: Vec<&mut AttachedRoute> =
        routes.iter_mut().filter(|it| is_either(it)).collect();
    routes.compact_sort_by(|(one, ..), (other, ..)| {
        one.created_at.cmp(&other.created_at).then_with(|| one.id.cmp(&other.id))
    });
    let mut taken: HashMap<(Kind, ListenerOwner, usize), HostnameOwners> = HashMap::new();
    for (route, parents, accepting) in routes {
        let other = if route.kind == Kind::HttpRoute { Kind::GrpcRoute } else { Kind::HttpRoute };
        for parent in &mut *parents {
            let mut conflict = None;
            for on in &mut parent.attachments {
                let place = (other, on.owner.clone(), on.listener_index);
                let Some(names) = taken.get(&place) else { continue };
                let Some(owner) = names.owner(&on.hostnames) else { continue };
                accepting.remove(&(on.owner.clone(), on.listener_index));
                conflict = Some(format!(
                    "listener {} has an older {} {owner} for the same hostname",
                    on.listener,
                    other.name()
                ));
                on.is_displaced = true;
            }
            let is_rejected = parent.attachments.iter().all(|on| on.is_displaced);
            if let Some(message) = conflict.filter(|_| is_rejected) {
                parent.accepted_condition =
                    Condition::new_false("Accepted", HOSTNAME_CONFLICT, message);
            }
        }
        let attachments = parents.iter().flat_map(|parent| &parent.attachments);
        for on in attachments.filter(|on| !on.is_displaced) {
            let names = taken.entry((route.kind, on.owner.clone(), on.listener_index)).or_default();
            names.add(&on.hostnames, &route.id);
        }
    }
}

pub(super) const HOSTNAME_CONFLICT: &str = "HostnameConflict";

/// Route hostnames, each with the oldest route that has it.
#[derive(Default)]
struct HostnameOwners {
    /// An empty name means any host.
    owners: HashMap<String, String>,
    wildcards: BTreeSet<String>,
}

impl HostnameOwners {
    fn add(&mut self, hostnames: &[String], route: &str) {
        let nameless = hostnames.is_empty().then(String::new);
        for name in hostnames.iter().cloned().chain(nameless) {
            if name.starts_with('*') {
                self.wildcards.insert(name.clone());
            }
            self.owners.entry(name).or_insert_with(|| route.to_owned());
        }
    }

    /// Returns a route that overlaps one of these hostnames.
    fn owner(&self, hostnames: &[String]) -> Option<&String> {
        if let Some(owner) = self.owners.get("") {
            return Some(owner);
        }
        if hostnames.is_empty() {
            return self.owners.values().next();
        }
        hostnames.iter().find_map(|name| {
            let wider = || self.wildcards.iter().find(|it| covers_hostname(it, name));
            let narrower = || {
                let mut names = self.owners.keys().filter(|_| name.starts_with('*'));
                names.find(|it| covers_hostname(name, it))
            };
            let wider = || wider().or_else(narrower).and_then(|name| self.owners.get(name));
            self.owners.get(name).or_else(wider)
        })
    }
}
