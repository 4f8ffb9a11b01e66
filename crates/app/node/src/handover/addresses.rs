//! The configured addresses of the entry points, whose sockets the new process inherits.

use std::collections::BTreeMap;

use anyhow::ensure;
use config::static_config::{EntryPoint, Named};
use control::ControlPlaneState;
use control::handover::Handover;

use super::ADDRESSES_SECTION;

pub(super) fn export(state: &ControlPlaneState) -> BTreeMap<&String, &String> {
    let entry_points = state.static_configuration.entry_points.iter();
    entry_points.map(|(name, entry_point)| (name, &entry_point.address)).collect()
}

/// Fails if an entry point would inherit a socket that is bound to its previous host.
pub fn check_addresses(handover: &Handover, state: &ControlPlaneState) -> anyhow::Result<()> {
    let previous = handover.section(ADDRESSES_SECTION).unwrap_or_default();
    check_hosts(previous, &state.static_configuration.entry_points)
}

fn check_hosts(previous: Named<String>, entry_points: &Named<EntryPoint>) -> anyhow::Result<()> {
    for (name, address) in previous {
        let Some(current) = entry_points.get(&name) else { continue };
        let previous = EntryPoint { address, ..EntryPoint::default() };
        let (Ok(old), Ok(new)) = (previous.listen_address(), current.listen_address()) else {
            continue;
        };
        let inherits =
            old.protocol == new.protocol && old.ports().any(|port| new.ports().contains(&port));
        ensure!(
            !inherits || old.host == new.host,
            "entry point {name:?} would keep listening on {:?} instead of {:?}, run `ferrovia reload` first",
            previous.address,
            current.address
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_is_refused_if_only_the_host_of_a_socket_changed() {
        let is_accepted = |address: &str| {
            let current = EntryPoint { address: address.to_owned(), ..EntryPoint::default() };
            let previous = Named::from([("web".to_owned(), ":80".to_owned())]);
            check_hosts(previous, &Named::from([("web".to_owned(), current)])).is_ok()
        };
        assert_eq!([":80/tcp", "127.0.0.1:81", "127.0.0.1:80/udp"].map(is_accepted), [true; 3]);
        assert_eq!(["127.0.0.1:80", "127.0.0.1:79-81"].map(is_accepted), [false; 2]);
    }
}
