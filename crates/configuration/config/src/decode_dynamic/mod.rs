//! Per-object decoding of dynamic configuration.
//!
//! Traefik drops a whole file for one bad key. Here every router, service, middleware, transport,
//! store, set of TLS options and certificate is decoded independently. An invalid object is listed
//! as rejected, so that its last known good version can stay active, and all others are delivered.
//!
//! On a reload only the objects around the change are decoded ([`incremental`]), and unchanged
//! objects keep their allocation. The parsed tree is not retained: value locations are rarely
//! needed, so the object's lines are parsed again on demand ([`source_index`]).

mod incremental;
mod recovery;
mod section_decoder;
mod source_index;
mod stray_keys;
mod stray_values;
mod written_access;

use std::sync::Arc;

pub use self::incremental::{decode_text, decode_text_with};
pub use self::recovery::lost_priority;
pub(crate) use self::stray_keys::RESTRICTIONS;
pub use self::stray_keys::StrayKey;
pub use self::stray_values::StrayRule;
pub use self::written_access::WrittenAccess;

use self::section_decoder::with_named;
use self::source_index::{Origin, SourceIndex};
use crate::diagnostic::{Diagnostic, SourceLocation};
use crate::dynamic::Configuration;
use crate::located_tree::ConfigTreeNode;
pub use crate::object_kind::ConfigObjectKind;

/// The result of decoding one dynamic configuration source.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DecodedConfig {
    /// The objects without errors.
    pub configuration: Configuration,
    pub rejected: Vec<RejectedObject>,
    pub diagnostics: Vec<Diagnostic>,
    /// The services that a label provider has added, because the labels define none.
    pub default_services: Vec<(ConfigObjectKind, String)>,
    /// The HTTP routers whose labels have no rule, so that the provider's default rule applies.
    pub routers_with_default_rule: Vec<String>,
    /// A stray key that may restrict access, but names none of the routers.
    pub stray_restriction: Option<StrayKey>,
    /// Whether these are the labels of the proxy's own container, which may name any local secret.
    pub is_from_proxy_container: bool,
    /// The file name used in locations.
    file: Arc<str>,
    /// Section and object keys in source order.
    source_index: SourceIndex,
    origin: Origin,
}

impl DecodedConfig {
    /// Returns the file name used in locations.
    pub fn file(&self) -> &Arc<str> {
        &self.file
    }

    /// Returns the source text, if any. For a template this is the rendered output.
    pub fn text(&self) -> Option<&Arc<str>> {
        match &self.origin {
            Origin::Text(text) => Some(&text.text),
            _ => None,
        }
    }

    /// Returns `true` if the source defines this object, whether valid or not.
    pub fn defines(&self, kind: ConfigObjectKind, name: &str) -> bool {
        self.source_index.find(kind, name).is_some()
    }

    /// Lists the sections and objects of [`Self::text`] in order, with the offset of each one's first
    /// line. Only objects whose lines parse on their own have a kind and a name.
    pub fn outline(&self) -> impl Iterator<Item = (usize, Option<(ConfigObjectKind, &str)>)> {
        self.source_index.entries.iter().map(|entry| {
            let object = entry.object().filter(|_| entry.is_self_contained);
            (entry.offset as usize, object.map(|(kind, name)| (kind, &**name)))
        })
    }

    /// Adds diagnostics and sorts all of them by location.
    pub(crate) fn add_diagnostics(&mut self, diagnostics: Vec<Diagnostic>) {
        self.diagnostics.extend(diagnostics);
        self.diagnostics.sort_by(|one, two| one.place.cmp(&two.place));
    }

    /// Removes an invalid object and lists it as rejected.
    pub fn reject(&mut self, kind: ConfigObjectKind, name: &str) {
        let mut legible = Configuration::default();
        legible.copy_object(&self.configuration, kind, name);
        let configuration = &mut self.configuration;
        with_named!(kind, configuration, named => drop(named.remove(name)));
        if !self.rejected.iter().any(|it| it.kind == kind && it.name == name) {
            let access = WrittenAccess::Readable(Arc::new(legible.clone()));
            self.rejected.push(RejectedObject {
                access,
                ..RejectedObject::with_valid_part(kind, name, legible)
            });
        }
    }

    /// Rejects an object whose access control is not understood. No last known good version
    /// replaces it, and its routers fail closed.
    pub fn fail_closed(&mut self, kind: ConfigObjectKind, name: &str) {
        self.reject(kind, name);
        for rejected in self.rejected.iter_mut().filter(|it| it.kind == kind && it.name == name) {
            rejected.access = WrittenAccess::Invalid;
        }
    }

    /// Returns what the source says about an object's access control, whether it is valid or not.
    pub fn written_access(&self, kind: ConfigObjectKind, name: &str) -> WrittenAccess {
        if self.configuration.contains(kind, name) {
            let mut object = Configuration::default();
            object.copy_object(&self.configuration, kind, name);
            return WrittenAccess::Readable(Arc::new(object));
        }
        let rejected = self.rejected.iter().find(|it| it.kind == kind && it.name == name);
        rejected.map_or(WrittenAccess::Missing, |rejected| rejected.access.clone())
    }

    /// Records the source location of an object that was added to the configuration.
    pub fn record_location(
        &mut self,
        kind: ConfigObjectKind,
        name: &str,
        location: &SourceLocation,
    ) {
        self.source_index.add(kind, name, location);
    }

    /// Returns the location of a value, or of its object if the value is not set. `path` is
    /// case-insensitive and relative to the object, such as `loadBalancer.servers[0].url` or
    /// `middlewares[1]`.
    pub fn location(
        &self,
        kind: ConfigObjectKind,
        name: &str,
        path: &str,
    ) -> Option<SourceLocation> {
        let position = self.source_index.find(kind, name)?;
        if !path.is_empty()
            && let Some(place) =
                self.origin.value_location(&self.source_index, position, path, &self.file)
        {
            return Some(place);
        }
        Some(self.source_index.entries[position].location.clone())
    }

    /// Returns the locations of the certificates, in the order of `configuration.tls.certificates`.
    pub fn certificate_locations(&self) -> Vec<SourceLocation> {
        let is_rejected = |name: &str| {
            let mut rejected = self.rejected.iter();
            rejected.any(|found| found.kind == ConfigObjectKind::Certificate && found.name == name)
        };
        let certificates = self.source_index.entries.iter().filter(|entry| {
            entry.object().is_some_and(|(kind, name)| {
                kind == ConfigObjectKind::Certificate && !is_rejected(name)
            })
        });
        certificates.map(|entry| entry.location.clone()).collect()
    }
}

/// An object that was rejected because of errors.
#[derive(Clone, Debug, PartialEq)]
pub struct RejectedObject {
    pub kind: ConfigObjectKind,
    /// The name without provider. For a certificate, its index in the list.
    pub name: String,
    /// The valid part of an HTTP or TCP router: enough to fail closed for the traffic it matches.
    pub valid_part: Option<Arc<Configuration>>,
    pub access: WrittenAccess,
    /// Whether `access` takes its rule from a key such as `rul`.
    pub has_misspelled_rule: bool,
    /// Whether a [`StrayKey`] may have been meant to narrow the router.
    pub has_stray_match: bool,
    /// Whether the router's priority is written, but invalid.
    pub has_lost_priority: bool,
    /// Whether a router's `middlewares` or `tls.options` are misspelled, misplaced or invalid.
    pub has_lost_guards: bool,
    /// Whether an error leaves open if the router is meant for TLS.
    pub has_doubtful_scheme: bool,
}

impl RejectedObject {
    /// Creates an entry with only a name.
    pub fn new(kind: ConfigObjectKind, name: impl Into<String>) -> Self {
        Self {
            kind,
            name: name.into(),
            valid_part: None,
            access: WrittenAccess::Missing,
            has_misspelled_rule: false,
            has_stray_match: false,
            has_lost_priority: false,
            has_lost_guards: false,
            has_doubtful_scheme: false,
        }
    }

    /// Creates an entry for a partially decoded object.
    fn with_valid_part(kind: ConfigObjectKind, name: &str, mut legible: Configuration) -> Self {
        if let Some(router) = legible.http.routers.get_mut(name) {
            let router = Arc::make_mut(router);
            router.is_unreadable = true;
            router.service.clear();
        }
        if let Some(router) = legible.tcp.routers.get_mut(name) {
            router.is_unreadable = true;
            router.service.clear();
        }
        let is_router = matches!(kind, ConfigObjectKind::Router | ConfigObjectKind::TcpRouter)
            && legible.contains(kind, name);
        Self { valid_part: is_router.then(|| Arc::new(legible)), ..Self::new(kind, name) }
    }
}

/// Decodes a whole dynamic configuration. A null node (an empty file) and sections written as `{}`
/// decode as empty.
pub fn decode_dynamic(root: ConfigTreeNode) -> DecodedConfig {
    let mut decoded = DecodedConfig { file: Arc::clone(&root.location.file), ..Default::default() };
    decoded.decode_sections(&root, &Configuration::default());
    decoded.origin = Origin::Tree(root);
    decoded
}

#[cfg(test)]
mod tests;
