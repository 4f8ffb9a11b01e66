//! Conflict resolution on TCP and UDP listeners. There is nothing to match on, so the oldest route
//! gets all traffic.

use std::collections::HashSet;

use util::CompactSort;

use super::http_grpc_conflicts::AttachedRoute;
use crate::object_store::Kind;

/// Assigns each entry point to one TCPRoute and one UDPRoute. The others are still accepted, as the
/// API requires, and take over when the oldest is deleted.
pub(super) fn resolve(routes: &mut [AttachedRoute]) {
    let is_either =
        |route: &&mut AttachedRoute| matches!(route.0.kind, Kind::TcpRoute | Kind::UdpRoute);
    let mut routes: Vec<&mut AttachedRoute> = routes.iter_mut().filter(is_either).collect();
    routes.compact_sort_by(|(one, ..), (other, ..)| {
        one.created_at.cmp(&other.created_at).then_with(|| one.id.cmp(&other.id))
    });
    let mut taken: HashSet<(Kind, String)> = HashSet::new();
    for (route, parents, _) in routes {
        for parent in parents {
            parent.attachments.retain(|on| taken.insert((route.kind, on.entry_point.clone())));
        }
    }
}
