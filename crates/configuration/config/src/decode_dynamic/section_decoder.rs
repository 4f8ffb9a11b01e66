//! Decodes the sections of a dynamic configuration into objects.

use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::recovery::recover_object;
use super::source_index::{Entry, EntryKind};
use super::{ConfigObjectKind, DecodedConfig, RejectedObject};
use crate::decode;
use crate::diagnostic::{Diagnostic, SourceLocation};
use crate::diagnostic_object::DiagnosticObject;
use crate::dynamic::{Configuration, ObjectMap};
use crate::load_static::is_extension_key;
use crate::located_tree::{ConfigTreeNode, ConfigTreeValue, MappingKey};
use crate::suggest;

/// Evaluates `$body` with the map of objects of a kind. Does nothing for certificates, which have
/// no names.
macro_rules! with_named {
    ($kind:expr, $configuration:expr, $named:ident => $body:expr) => {{
        let Configuration { http, tcp, udp, tls } = $configuration;
        match $kind {
            ConfigObjectKind::Router => with_named!(@ http.routers, $named => $body),
            ConfigObjectKind::Service => with_named!(@ http.services, $named => $body),
            ConfigObjectKind::Middleware => with_named!(@ http.middlewares, $named => $body),
            ConfigObjectKind::ServersTransport => with_named!(@ http.servers_transports, $named => $body),
            ConfigObjectKind::TcpRouter => with_named!(@ tcp.routers, $named => $body),
            ConfigObjectKind::TcpService => with_named!(@ tcp.services, $named => $body),
            ConfigObjectKind::TcpMiddleware => with_named!(@ tcp.middlewares, $named => $body),
            ConfigObjectKind::TcpServersTransport => with_named!(@ tcp.servers_transports, $named => $body),
            ConfigObjectKind::UdpRouter => with_named!(@ udp.routers, $named => $body),
            ConfigObjectKind::UdpService => with_named!(@ udp.services, $named => $body),
            ConfigObjectKind::TlsOptions => with_named!(@ tls.options, $named => $body),
            ConfigObjectKind::TlsStore => with_named!(@ tls.stores, $named => $body),
            ConfigObjectKind::Certificate => {}
        }
    }};
    (@ $field:expr, $named:ident => $body:expr) => {{
        let $named = &mut $field;
        $body
    }};
}
pub(super) use with_named;

impl DecodedConfig {
    /// Decodes all sections of a tree. Objects that are equal in `previous` share its memory.
    pub(super) fn decode_sections(&mut self, root: &ConfigTreeNode, previous: &Configuration) {
        for (key, section) in self.filter_known_entries(root, "", SECTIONS) {
            let (known_keys, kinds): (_, &[ConfigObjectKind]) = match key {
                "http" => (HTTP_SECTIONS, HTTP_KINDS),
                "tcp" => (HTTP_SECTIONS, TCP_KINDS),
                "udp" => (UDP_SECTIONS, UDP_KINDS),
                _ => (TLS_SECTIONS, TLS_KINDS),
            };
            for (key, objects) in self.filter_known_entries(section, key, known_keys) {
                if let Some(kind) = kinds.iter().find(|kind| kind.section()[1] == key) {
                    self.decode_objects(objects, *kind, previous);
                }
            }
        }
        self.source_index.sort();
        self.check_stray_sections(root);
        self.check_outdented_options(root);
        self.check_nameless_client_auth(root);
        self.check_misplaced_default_options(root);
        self.add_diagnostics(Vec::new());
    }

    /// Decodes the objects of one section.
    pub(super) fn decode_objects(
        &mut self,
        node: &ConfigTreeNode,
        kind: ConfigObjectKind,
        previous: &Configuration,
    ) {
        let mut configuration = std::mem::take(&mut self.configuration);
        match kind {
            ConfigObjectKind::Certificate => {
                self.decode_certificates(node, &mut configuration.tls.certificates)
            }
            kind => self.decode_object_map(node, kind, &mut configuration, previous),
        }
        self.configuration = configuration;
    }

    /// Returns the known entries of a section and reports the unknown ones.
    fn filter_known_entries<'a>(
        &mut self,
        node: &'a ConfigTreeNode,
        path: &str,
        known_keys: &'static [&'static str],
    ) -> Vec<(&'static str, &'a ConfigTreeNode)> {
        let entries = match &node.value {
            ConfigTreeValue::Mapping(entries) => entries.as_slice(),
            ConfigTreeValue::Null => &[],
            _ => {
                let found = node.kind_name();
                let name = if path.is_empty() { "the configuration" } else { path };
                self.report_section_error(
                    Diagnostic::error(
                        "invalid-value",
                        format!("{name}: expected a mapping, found {found}"),
                    ),
                    &node.location,
                );
                return Vec::new();
            }
        };
        let is = |key: &MappingKey, name: &str| key.text.eq_ignore_ascii_case(name);
        // Many users keep the static configuration next to the dynamic files. Do not report it.
        let has = |name: &str| entries.iter().any(|(key, _)| is(key, name));
        let is_static_file =
            path.is_empty() && (is_static_file_name(&node.location.file) || has("providers"));
        if path.is_empty() && TRAEFIK_V1_KEYS.iter().any(|name| has(name)) {
            self.report_v1_syntax(entries);
        }
        let mut sections = Vec::with_capacity(entries.len());
        for (key, node) in entries {
            self.source_index.entries.push(Entry::new(EntryKind::Section, &key.location));
            match known_keys.iter().find(|name| is(key, name)) {
                Some(name) => sections.push((*name, node)),
                None if is_static_file && STATIC_SECTIONS.iter().any(|name| is(key, name)) => {}
                None if path.is_empty() && TRAEFIK_V1_KEYS.iter().any(|name| is(key, name)) => {}
                None => self.report_unknown_section(key, path, known_keys),
            }
        }
        sections
    }

    /// Reports Traefik v1 syntax, once per file.
    fn report_v1_syntax(&mut self, entries: &[(MappingKey, ConfigTreeNode)]) {
        let is = |names: &[&str], key: &MappingKey| {
            names.iter().any(|it| it.eq_ignore_ascii_case(&key.text))
        };
        let Some((first, _)) = entries.iter().find(|(key, _)| is(TRAEFIK_V1_KEYS, key)) else {
            return;
        };
        let message = "frontends and backends are Traefik v1 options and have no effect";
        let found = match entries.iter().any(|(key, _)| is(SECTIONS, key)) {
            true => Diagnostic::warning("traefik-1", message),
            false => Diagnostic::error("traefik-1", message),
        };
        let found = found.with_hint("use http.routers and http.services");
        self.report_section_error(found, &first.location);
    }

    fn report_unknown_section(
        &mut self,
        key: &MappingKey,
        path: &str,
        known_keys: &'static [&'static str],
    ) {
        let is_static =
            STATIC_SECTIONS.iter().any(|section| section.eq_ignore_ascii_case(&key.text));
        // Traefik allows static and dynamic configuration in one file.
        if path.is_empty() && is_static {
            let message = format!("{:?} belongs to the static configuration", key.text);
            let diagnostic = Diagnostic::warning("static-key", message);
            self.report_section_error(diagnostic.with_hint("it is ignored here"), &key.location);
            return;
        }
        let message = match path {
            "" => format!("unknown key {:?}", key.text),
            path => format!("{path}: unknown key {:?}", key.text),
        };
        if path.is_empty() && is_extension_key(&key.text) {
            return;
        }
        let found = match suggest::nearest(&key.text, known_keys.iter().copied()) {
            Some(nearest) => Diagnostic::error("unknown-key", message)
                .with_hint(format!("did you mean {nearest:?}?")),
            None => {
                let hint = format!("known keys are {}", known_keys.join(", "));
                // An unknown top-level key cannot be meant as configuration, so it is only a
                // warning.
                match path {
                    "" => Diagnostic::warning("unknown-key", message).with_hint(hint),
                    _ => Diagnostic::error("unknown-key", message).with_hint(hint),
                }
            }
        };
        self.report_section_error(found, &key.location);
    }

    fn report_section_error(&mut self, diagnostic: Diagnostic, location: &SourceLocation) {
        self.diagnostics.push(diagnostic.with_location(Some(location.clone())));
    }

    fn decode_object_map(
        &mut self,
        node: &ConfigTreeNode,
        kind: ConfigObjectKind,
        configuration: &mut Configuration,
        previous: &Configuration,
    ) {
        let entries = match &node.value {
            ConfigTreeValue::Mapping(entries) => entries.as_slice(),
            ConfigTreeValue::Null => &[],
            _ => {
                let found = node.kind_name();
                let message = format!("{kind}s: expected a mapping of names, found {found}");
                self.report_section_error(
                    Diagnostic::error("invalid-value", message),
                    &node.location,
                );
                return;
            }
        };
        // A mapping in braces begins before its first key.
        let is_block = entries.first().is_some_and(|(key, _)| key.location == node.location);
        for (key, node) in entries {
            let name = &key.text;
            let is_empty = matches!(node.value, ConfigTreeValue::Null);
            let what = EntryKind::Object { kind, name: name.as_str().into(), is_empty };
            let entry = Entry { is_self_contained: is_block, ..Entry::new(what, &key.location) };
            self.source_index.entries.push(entry);
            if is_empty {
                let diagnostic = Diagnostic::warning("empty-key", "has no value and is ignored")
                    .with_object((kind, name))
                    .with_hint("give it a value, or remove the key");
                self.report_section_error(diagnostic, &key.location);
                continue;
            }
            let object = DiagnosticObject::new(kind, name);
            with_named!(kind, &mut *configuration, named => match self.decode_object(&object, node) {
                Some(value) => _ = named.insert(name.clone(), value),
                None => self.rejected.push(recover_object(kind, name, node)),
            });
            if kind == ConfigObjectKind::Service {
                mark_optional_health_check(name, node, configuration);
            }
            // Right away, so that a reload never holds all objects of a large file twice.
            reuse_if_unchanged(kind, name, configuration, previous);
        }
    }

    fn decode_certificates<T: DeserializeOwned>(
        &mut self,
        node: &ConfigTreeNode,
        certificates: &mut Vec<T>,
    ) {
        let is_empty = node.value == ConfigTreeValue::Null || node.is_empty_value();
        let Some(nodes) = node.items().or(is_empty.then(Vec::new)) else {
            let message = format!("tls.certificates: expected a list, found {}", node.kind_name());
            self.report_section_error(Diagnostic::error("invalid-value", message), &node.location);
            return;
        };
        for (index, node) in nodes.into_iter().enumerate() {
            let object = DiagnosticObject::from(format!("certificate {index}"));
            let name = index.to_string();
            let kind = ConfigObjectKind::Certificate;
            let what = EntryKind::Object { kind, name: name.as_str().into(), is_empty: false };
            self.source_index.entries.push(Entry::new(what, &node.location));
            match self.decode_object(&object, node) {
                Some(value) => certificates.push(value),
                None => self.rejected.push(RejectedObject::new(kind, name)),
            }
        }
    }

    fn decode_object<T: DeserializeOwned>(
        &mut self,
        object: &DiagnosticObject,
        node: &ConfigTreeNode,
    ) -> Option<T> {
        let mut decoded = decode::decode::<T>(node, Some(object), "");
        let has_errors = decoded.has_errors();
        self.diagnostics.append(&mut decoded.diagnostics);
        decoded.value.filter(|_| !has_errors)
    }
}

/// Marks a parent service's `healthCheck: []`, which the control plane validates after merging.
fn mark_optional_health_check(
    name: &str,
    node: &ConfigTreeNode,
    configuration: &mut Configuration,
) {
    let mut written = node.entries().iter().filter_map(|(_, kind)| kind.child("healthCheck"));
    if written.any(ConfigTreeNode::is_empty_list)
        && let Some(service) = configuration.http.services.get_mut(name)
        && let Some(Some(check)) = Arc::make_mut(service).child_health_check_mut()
    {
        check.is_optional = true;
    }
}

/// Makes an object share its `Arc` with the previous configuration, if both are equal.
fn reuse_if_unchanged(
    kind: ConfigObjectKind,
    name: &str,
    current: &mut Configuration,
    previous: &Configuration,
) {
    fn reuse<T: PartialEq>(
        name: &str,
        current: &mut ObjectMap<Arc<T>>,
        previous: &ObjectMap<Arc<T>>,
    ) {
        if let Some(previous) = previous.get(name)
            && let Some(object) = current.get_mut(name)
            && previous == object
        {
            *object = Arc::clone(previous);
        }
    }
    let (current, previous) = (&mut current.http, &previous.http);
    match kind {
        ConfigObjectKind::Router => reuse(name, &mut current.routers, &previous.routers),
        ConfigObjectKind::Service => reuse(name, &mut current.services, &previous.services),
        ConfigObjectKind::Middleware => {
            reuse(name, &mut current.middlewares, &previous.middlewares)
        }
        _ => {}
    }
}

/// Returns `true` if a file in a watched directory is named like a static configuration.
fn is_static_file_name(file: &str) -> bool {
    let name = file.rsplit('/').next().unwrap_or(file);
    matches!(name.split_once('.'), Some(("traefik" | "ferrovia", _)))
}

const TRAEFIK_V1_KEYS: &[&str] = &["frontends", "backends"];
const SECTIONS: &[&str] = &["http", "tcp", "udp", "tls"];
const HTTP_SECTIONS: &[&str] = &["routers", "services", "middlewares", "serversTransports"];
const UDP_SECTIONS: &[&str] = &["routers", "services"];
pub(super) const TLS_SECTIONS: &[&str] = &["certificates", "options", "stores"];
const HTTP_KINDS: &[ConfigObjectKind] = &[
    ConfigObjectKind::Router,
    ConfigObjectKind::Service,
    ConfigObjectKind::Middleware,
    ConfigObjectKind::ServersTransport,
];
const TCP_KINDS: &[ConfigObjectKind] = &[
    ConfigObjectKind::TcpRouter,
    ConfigObjectKind::TcpService,
    ConfigObjectKind::TcpMiddleware,
    ConfigObjectKind::TcpServersTransport,
];
const UDP_KINDS: &[ConfigObjectKind] = &[ConfigObjectKind::UdpRouter, ConfigObjectKind::UdpService];
const TLS_KINDS: &[ConfigObjectKind] =
    &[ConfigObjectKind::Certificate, ConfigObjectKind::TlsOptions, ConfigObjectKind::TlsStore];
/// Top-level keys of the static configuration.
const STATIC_SECTIONS: &[&str] = &[
    "global",
    "serversTransport",
    "tcpServersTransport",
    "entryPoints",
    "providers",
    "api",
    "metrics",
    "ping",
    "siteChecks",
    "log",
    "accessLog",
    "tracing",
    "hostResolver",
    "certificatesResolvers",
    "authSources",
    "experimental",
    "core",
    "spiffe",
    "ocsp",
    "alerts",
    "dataDir",
    "cluster",
    "hooks",
    "resolvers",
    "addressLists",
];
