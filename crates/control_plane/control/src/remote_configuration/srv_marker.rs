//! The field `resolve.srv`, which marks each exported server that has an SRV name.
//!
//! The name alone tells a data node how to resolve it. But control nodes hash the marker and vote on
//! it, and stored revisions have it.

use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::Configuration;
use config::wire_format::objects_mut;
use serde_json::Value;

/// Marks the servers with an SRV name in the provider that was encoded from `configuration`.
pub(super) fn add(provider: &mut Value, configuration: &Configuration) {
    let mut mark = |protocol: &str, name: &str, index: usize| {
        let service = &mut provider["configuration"][protocol]["services"][name];
        service["loadBalancer"]["servers"][index]["resolve"][MARKER] = true.into();
    };
    for (name, service) in &configuration.http.services {
        let servers = service.load_balancer.iter().flat_map(|it| &it.servers).enumerate();
        servers.filter(|it| it.1.srv_name().is_some()).for_each(|it| mark("http", name, it.0));
    }
    for (name, service) in &configuration.tcp.services {
        let servers = service.load_balancer.iter().flat_map(|it| &it.servers).enumerate();
        servers.filter(|it| it.1.srv_name().is_some()).for_each(|it| mark("tcp", name, it.0));
    }
}

/// Removes the markers from a received provider.
pub(super) fn remove(provider: &mut Value) {
    for kind in [ConfigObjectKind::Service, ConfigObjectKind::TcpService] {
        let services = objects_mut(provider, kind).into_iter().flat_map(|it| it.values_mut());
        let lists =
            services.filter_map(|it| it.pointer_mut("/loadBalancer/servers")?.as_array_mut());
        for resolve in lists.flatten().filter_map(|it| it.get_mut("resolve")?.as_object_mut()) {
            resolve.remove(MARKER);
        }
    }
}

const MARKER: &str = "srv";
