//! Provider configurations that a control node exports, for data nodes to serve under the same
//! names.

mod decoder;
mod explicit_defaults;
pub(crate) mod export;
#[cfg(test)]
mod file_option_tests;
mod flat_priorities;
pub(crate) mod fragment_export;
mod fragments;
mod in_memory;
mod inventory;
mod migrations;
mod optional_fields;
pub(crate) mod rejections;
mod router_access;
mod srv_marker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use config::Diagnostic;
use config::decode_dynamic::{ConfigObjectKind, RejectedObject};
use config::dynamic::{Configuration, Middleware};
use config::secret_resource_refs::{LocalResource, SecretOrResourceOption, StringOptionKind};
use provider_api::MergedProviderConfig;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use storage::file_watch::FileFingerprint;

pub use self::decoder::{ProviderListError, decode_providers, unknown_section_diagnostic};
pub use self::explicit_defaults::write_explicit_defaults;
pub use self::fragments::{FragmentContents, FragmentDecoder, merge_json};
pub use self::inventory::{ConfigInventory, ObjectDifference};
pub use self::migrations::decode_snapshot;
pub use self::optional_fields::detach_optional_fields;
use crate::aggregate::DEFAULT_TLS_NAME;
pub use config::wire_format::WireFormatVersion;
pub(crate) use config::wire_format::section_path;

/// The configuration of a provider on a control node. Only [`decode_providers`] decodes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExportedProviderConfig {
    pub provider: String,
    pub configuration: Configuration,
    /// As [`MergedProviderConfig::reuses_addresses`].
    pub reuses_addresses: bool,
    /// The routers that the control node could not build.
    #[serde(skip_serializing_if = "RouterNames::is_empty")]
    pub(crate) disabled: RouterNames,
    /// The objects that this node could not decode.
    #[serde(skip)]
    pub(crate) unsupported: Vec<RejectedObject>,
    /// The decoding errors on this node.
    #[serde(skip)]
    pub diagnostics: Vec<Diagnostic>,
}

/// Names of routers, without their provider.
///
/// A plain name is that of a router that claims no request. One that does has [`CLOSED_SUFFIX`].
/// It is listed again with [`RESTORABLE_SUFFIX`] if a data node may serve its own last known good
/// version.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RouterNames {
    http: BTreeSet<String>,
    tcp: BTreeSet<String>,
    udp: BTreeSet<String>,
}

impl RouterNames {
    /// Returns `None` if `kind` is not a kind of router.
    pub(crate) fn for_kind(&self, kind: ConfigObjectKind) -> Option<&BTreeSet<String>> {
        match kind {
            ConfigObjectKind::Router => Some(&self.http),
            ConfigObjectKind::TcpRouter => Some(&self.tcp),
            ConfigObjectKind::UdpRouter => Some(&self.udp),
            _ => None,
        }
    }

    /// Returns each name without its suffix, and whether that entry allows a last known good version.
    pub(crate) fn entries(&self, kind: ConfigObjectKind) -> impl Iterator<Item = (&str, bool)> {
        self.for_kind(kind).into_iter().flatten().map(|name| {
            match name.strip_suffix(CLOSED_SUFFIX) {
                Some(router) => (router, false),
                None => (name.strip_suffix(RESTORABLE_SUFFIX).unwrap_or(name), true),
            }
        })
    }

    /// Returns `true` if the router is listed, with or without the suffix.
    fn mentions(&self, kind: ConfigObjectKind, name: &str) -> bool {
        self.for_kind(kind).is_some_and(|names| {
            names.contains(name) || names.contains(&[name, CLOSED_SUFFIX].concat())
        })
    }

    fn insert(&mut self, kind: ConfigObjectKind, name: &str) {
        let names = match kind {
            ConfigObjectKind::Router => &mut self.http,
            ConfigObjectKind::TcpRouter => &mut self.tcp,
            ConfigObjectKind::UdpRouter => &mut self.udp,
            _ => return,
        };
        names.insert(name.to_owned());
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Encodes providers in the current format.
pub fn encode_providers(providers: &[ExportedProviderConfig]) -> Vec<Value> {
    let write = |remote: &ExportedProviderConfig| {
        let mut written = serde_json::to_value(remote).unwrap_or_default();
        // For the API, unset limits serialize as -1, which would mean unlimited here.
        for (name, service) in &remote.configuration.http.services {
            let errors = service.failover.as_ref().and_then(|it| it.errors.as_ref());
            let limits = [
                ("/mirroring/maxBodySize", service.mirroring.as_ref().map(|it| it.max_body_size)),
                (
                    "/failover/errors/maxRequestBodyBytes",
                    errors.map(|it| it.max_request_body_bytes),
                ),
            ];
            for (pointer, _) in limits.into_iter().filter(|(_, limit)| *limit == Some(None)) {
                let service = &mut written["configuration"]["http"]["services"][name];
                if let Some(limit) = service.pointer_mut(pointer) {
                    *limit = Value::Null;
                }
            }
        }
        srv_marker::add(&mut written, &remote.configuration);
        written
    };
    providers.iter().map(write).collect()
}

/// The active configuration, exported for data nodes.
#[derive(Default)]
pub struct ExportedConfig {
    pub providers: Vec<ExportedProviderConfig>,
    /// The contents of files and environment variables, keyed by their names in middleware
    /// settings.
    pub files: BTreeMap<String, Bytes>,
    pub file_versions: ExportedFileVersions,
}

/// The exported files and their fingerprints, without those of `tls.certificates`: a change to one
/// of these causes a new generation.
#[derive(Default)]
pub struct ExportedFileVersions(Vec<(PathBuf, Option<FileFingerprint>)>);

impl ExportedFileVersions {
    /// Call it before reading the file, so that a change in between is noticed.
    fn record(&mut self, file: &Path) {
        self.0.push((file.to_owned(), FileFingerprint::from_path(file)));
    }

    /// Returns `true` if no file has changed since the export.
    pub fn are_current(&self) -> bool {
        self.0.iter().all(|(file, version)| FileFingerprint::from_path(file) == *version)
    }

    /// Returns the files that existed at the export.
    pub fn existing_files(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().filter(|(_, version)| version.is_some()).map(|(file, _)| file.as_path())
    }
}

impl ExportedProviderConfig {
    /// Returns a provider without objects.
    pub fn empty(provider: &str) -> Self {
        Self { provider: provider.to_owned(), ..Self::default() }
    }

    /// Points middlewares at the files received with the configuration. `files` returns a
    /// middleware's files, keyed by their names in its settings.
    pub fn remap_files<'a>(
        &mut self,
        files: impl Fn(&Middleware) -> &'a BTreeMap<String, PathBuf>,
    ) {
        for middleware in self.configuration.http.middlewares.values_mut() {
            let files = files(middleware);
            let changed = middleware.visit_references(&mut |mut reference| {
                if let Some(file) = export_key(&reference).and_then(|name| files.get(&name)) {
                    if static_files::page_file::is_page_option(reference.path) {
                        static_files::page_file::allow_copy(file);
                    }
                    reference.set_file(&file.to_string_lossy());
                }
            });
            if let Some(changed) = changed {
                *middleware = Arc::new(changed);
            }
        }
    }

    pub(crate) fn to_update(&self) -> MergedProviderConfig {
        // Default options are always present unless the control node failed to parse them. The
        // built-in defaults would not require client certificates.
        let lacks_options = self.provider == SHARED_PROVIDER
            && !self.configuration.tls.options.contains_key(DEFAULT_TLS_NAME);
        let options = RejectedObject::new(ConfigObjectKind::TlsOptions, DEFAULT_TLS_NAME);
        MergedProviderConfig {
            configuration: self.configuration.clone(),
            rejected_objects: self
                .unsupported
                .iter()
                .cloned()
                .chain(lacks_options.then_some(options))
                .collect(),
            diagnostics: self.diagnostics.clone(),
            reuses_addresses: self.reuses_addresses,
            ..MergedProviderConfig::new(self.provider.as_str().into())
        }
    }
}

/// Returns the key of a reference in [`ExportedConfig::files`], or `None` if its target is not
/// exported.
fn export_key(reference: &SecretOrResourceOption<'_>) -> Option<String> {
    match reference.local_resource()? {
        LocalResource::File(file) | LocalResource::Database(file) | LocalResource::Rules(file) => {
            Some(file.to_owned())
        }
        LocalResource::Variable(name) if reference.role != StringOptionKind::VariableName => {
            Some(format!("env:{name}"))
        }
        LocalResource::Variable(_) | LocalResource::FilePattern(_) | LocalResource::Folder(_) => {
            None
        }
    }
}

const CLOSED_SUFFIX: &str = "@closed";
const RESTORABLE_SUFFIX: &str = "@restorable";
/// The provider that carries the shared `default` objects.
pub(crate) const SHARED_PROVIDER: &str = "file";
