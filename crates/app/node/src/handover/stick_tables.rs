//! The section `stickTables`.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use balance::CoarseInstant;
use serde::{Deserialize, Serialize};

use super::pools::PoolView;
use super::{limit_entries, millis};

/// Tables by pool name.
pub(super) type StickTableSection = BTreeMap<String, ExportedTable>;

#[derive(Serialize, Deserialize)]
pub(super) struct ExportedTable {
    /// URLs or addresses.
    servers: Vec<String>,
    /// Each client, the index of its server, and the milliseconds since it was last seen.
    clients: Vec<(IpAddr, usize, u64)>,
}

pub(super) fn export(pools: &[PoolView<'_>], now: CoarseInstant) -> StickTableSection {
    let export_pool = |pool: &PoolView<'_>| {
        let entries = pool.balancer.stick_table()?.entries(now).into_iter();
        let ids = pool.servers.iter().map(|(_, endpoint)| endpoint.id as u32);
        let indexes: HashMap<u32, usize> = ids.zip(0..).collect();
        let clients = entries
            .filter_map(|(client, id, idle)| Some((client, *indexes.get(&id)?, millis(idle))));
        let servers = pool.servers.iter().map(|(name, _)| (*name).to_owned()).collect();
        Some((pool.name.clone(), ExportedTable { servers, clients: clients.collect() }))
    };
    let mut section: StickTableSection = pools.iter().filter_map(export_pool).collect();
    limit_entries(section.values_mut().map(|it| &mut it.clients).collect(), |(_, _, idle)| *idle);
    section
}

pub(super) fn import(section: &StickTableSection, pools: &[PoolView<'_>], now: CoarseInstant) {
    for pool in pools {
        let tables = pool.balancer.stick_table().zip(section.get(&pool.name));
        let Some((table, exported)) = tables else { continue };
        let by_name: HashMap<&str, u32> =
            pool.servers.iter().map(|(name, endpoint)| (*name, endpoint.id as u32)).collect();
        let ids: Vec<_> = exported.servers.iter().map(|name| by_name.get(name.as_str())).collect();
        for (client, index, idle) in &exported.clients {
            if let Some(id) = ids.get(*index).copied().flatten() {
                table.restore(*client, *id, Duration::from_millis(*idle), now);
            }
        }
    }
}
