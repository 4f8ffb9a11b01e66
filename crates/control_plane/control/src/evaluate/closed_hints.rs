//! Tells the operator what becomes of the requests of a router that fails closed.

use std::collections::HashMap;

use config::decode_dynamic::ConfigObjectKind;
use routing::compile::RuntimeStatus;

use crate::aggregate::{MergedConfig, ObjectId};

/// Returns the hint for each router that fails closed.
pub(super) fn fail_closed_routers(
    runtime: &RuntimeStatus,
    merged: &MergedConfig,
) -> HashMap<ObjectId, String> {
    let http = runtime.routers.iter().filter(|(_, info)| info.fails_closed).map(|(name, info)| {
        let id = ObjectId::new(ConfigObjectKind::Router, merged.configured_name(name));
        (id, fail_closed_hint(info.hidden_router.as_deref()))
    });
    let tcp =
        runtime.tcp_routers.iter().filter(|(_, info)| info.fails_closed).map(|(name, info)| {
            let hint = layer4_closed_hint(info.hidden_router.as_deref());
            (ObjectId::new(ConfigObjectKind::TcpRouter, name), hint)
        });
    http.chain(tcp).collect()
}

pub(super) fn fail_closed_hint(hidden_router: Option<&str>) -> String {
    let effect = "until this is fixed, the router fails closed: its requests get a 404";
    match hidden_router {
        Some(hidden) => format!("{effect}; remove it to let the router {hidden:?} serve them"),
        None => format!("{effect} and reach no other router"),
    }
}

pub(super) fn layer4_closed_hint(hidden_router: Option<&str>) -> String {
    let effect = "until this is fixed, the router fails closed";
    match hidden_router {
        Some(hidden) => {
            format!("{effect}; remove it to let the router {hidden:?} serve its clients")
        }
        None => effect.to_owned(),
    }
}
