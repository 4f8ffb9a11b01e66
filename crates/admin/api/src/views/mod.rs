//! JSON views of each object kind, in Traefik's key order.

pub(crate) mod alerts;
pub(crate) mod browser_check;
pub(crate) mod certificates;
pub(crate) mod diagnostics;
pub(crate) mod entry_points;
pub(crate) mod layer4;
pub(crate) mod middlewares;
pub(crate) mod nodes;
pub(crate) mod object_status;
pub(crate) mod overview;
pub(crate) mod routers;
pub(crate) mod search;
pub(crate) mod server_states;
pub(crate) mod servers;
pub(crate) mod services;
pub(crate) mod sites;
pub(crate) mod traffic;
pub(crate) mod traffic_history;
pub(crate) mod traffic_series;
pub(crate) mod waf;

use config::dynamic::ObjectMap;
use routing::compile::{CompileError, RuntimeStatus};
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use crate::used_by_index::UsedByIndex;

/// `/api/rawdata`. Views are built one at a time during serialization.
pub(crate) struct RawData<'a> {
    pub(crate) runtime: &'a RuntimeStatus,
    pub(crate) index: &'a UsedByIndex,
}

impl Serialize for RawData<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { runtime, index } = *self;
        let mut map = serializer.serialize_map(None)?;
        serialize_section(&mut map, "routers", &runtime.routers, routers::RawRouter::new)?;
        serialize_section(&mut map, "middlewares", &runtime.middlewares, |name, info| {
            middlewares::RawMiddleware::new(name, info, index)
        })?;
        serialize_section(&mut map, "services", &runtime.services, |name, info| {
            services::RawService::new(name, info, index)
        })?;
        serialize_section(&mut map, "tcpRouters", &runtime.tcp_routers, |_, info| {
            layer4::RawLayer4Router::new(info)
        })?;
        serialize_section(&mut map, "tcpMiddlewares", &runtime.tcp_middlewares, |_, info| {
            layer4::raw_tcp_middleware(info)
        })?;
        serialize_section(&mut map, "tcpServices", &runtime.tcp_services, |name, info| {
            layer4::RawLayer4Object::from_tcp_service(info, index.tcp_services.get(name))
        })?;
        serialize_section(&mut map, "udpRouters", &runtime.udp_routers, |_, info| {
            layer4::RawLayer4Router::new(info)
        })?;
        serialize_section(&mut map, "udpServices", &runtime.udp_services, |name, info| {
            layer4::RawLayer4Object::new(info, index.udp_services.get(name))
        })?;
        map.end()
    }
}

/// Serializes a section unless it is empty.
fn serialize_section<'a, M: SerializeMap, T, V: Serialize>(
    map: &mut M,
    name: &'static str,
    objects: &'a ObjectMap<T>,
    build_view: impl Fn(&'a str, &'a T) -> V,
) -> Result<(), M::Error> {
    if objects.is_empty() {
        return Ok(());
    }
    map.serialize_entry(name, &Lazy { objects, build_view })
}

/// A map of objects whose views are built lazily during serialization.
struct Lazy<'a, T, F> {
    objects: &'a ObjectMap<T>,
    build_view: F,
}

impl<'a, T, V: Serialize, F: Fn(&'a str, &'a T) -> V> Serialize for Lazy<'a, T, F> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let objects = self.objects.iter();
        serializer
            .collect_map(objects.map(|(name, object)| (name, (self.build_view)(name, object))))
    }
}

/// Settings with secrets replaced by `***`. Settings without secrets keep Traefik's key order.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum RedactedSettings<T> {
    Plain(T),
    Concealed(serde_json::Value),
}

impl<T> RedactedSettings<T> {
    /// `redacted` is what the settings' `to_redacted_json` returns.
    fn new(redacted: Option<serde_json::Value>, settings: T) -> Self {
        redacted.map_or(Self::Plain(settings), Self::Concealed)
    }
}

/// Returns an object's error messages.
fn error_messages(errors: &[CompileError]) -> Vec<&str> {
    errors.iter().map(|error| error.message.as_str()).collect()
}
