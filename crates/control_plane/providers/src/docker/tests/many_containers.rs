//! The work for one change among many containers.

use std::cell::Cell;

use super::*;

/// Counts the queries that cost system calls.
#[derive(Default)]
struct CountingNetworks(Cell<usize>);

impl CountingNetworks {
    fn count(&self) -> InFront {
        self.0.update(|count| count + 1);
        InFront
    }
}

impl LocalNetworks for CountingNetworks {
    fn shares_network(&self, attached: NetworkAddress<'_>) -> bool {
        self.count().shares_network(attached)
    }

    fn is_local_address(&self, ip: IpAddr) -> bool {
        self.count().is_local_address(ip)
    }

    fn is_in_container(&self) -> bool {
        self.count().is_in_container()
    }

    fn host_address(&self) -> IpAddr {
        self.count().host_address()
    }
}

/// Lists 50 containers in one subnet. The first has this address.
fn list(first_address: &str) -> Vec<Container> {
    let listed = (0..50).map(|number| {
        let address = match number {
            0 => first_address.to_owned(),
            _ => format!("10.0.0.{}", 100 + number),
        };
        let networks = json!({"Networks": {"front": {"IPAddress": address, "IPPrefixLen": 24}}});
        with(container(&format!("c{number:02}"), &[]), "NetworkSettings", networks)
    });
    serde_json::from_value(listed.collect()).expect("a list")
}

#[test]
fn restart_decodes_and_probes_only_its_own_container() {
    let (settings, networks) = (Settings::default(), CountingNetworks::default());
    let mut translator = ContainerTranslator::new(&settings, &networks).expect("valid settings");
    let mut translate = |first_address| {
        translator.containers = list(first_address);
        networks.0.set(0);
        Vec::from_iter(translator.translate().sources.into_iter().flat_map(|it| it.content))
    };
    let (before, after) = (translate("10.0.0.2"), translate("10.0.0.3"));
    let reused = before.iter().zip(&after).filter(|(one, other)| Arc::ptr_eq(one, other));
    assert_eq!(reused.count(), 49);
    // The subnet, whether the proxy is in a container, and whether the restarted one is the proxy.
    assert_eq!(networks.0.get(), 3);
}
