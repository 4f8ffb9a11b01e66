//! Exports the active configuration as [fragments](super::fragments). HTTP routers, services and
//! certificates can be many, and are encoded only when they change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use config::Cause;
use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::{CertificateAndStores, Configuration, ObjectMap};
use routing::split_name;
use storage::file_watch::FileFingerprint;
use twox_hash::XxHash64;

use super::export::{FileEmbedder, group_by_provider};
use super::fragments::{CERTIFICATES_SECTION, DISABLED_PREFIX, ORDER_PREFIX_BYTES, ORDER_SECTION};
use super::optional_fields::substitute_priority;
use super::{
    CLOSED_SUFFIX, ExportedFileVersions, ExportedProviderConfig, RESTORABLE_SUFFIX,
    SHARED_PROVIDER, detach_optional_fields, encode_providers, flat_priorities, router_access,
    section_path, write_explicit_defaults,
};
use crate::ControlPlaneState;
use crate::router_summary::ROUTER_KINDS;

/// The last export.
#[derive(Default)]
pub struct FragmentExporter {
    /// The contents, by key.
    pub fragments: HashMap<String, Bytes>,
    /// Whether each router has access control, by key.
    pub router_access: HashMap<String, bool>,
    /// As in [`super::ExportedConfig`].
    pub files: BTreeMap<String, Bytes>,
    pub file_versions: ExportedFileVersions,
    /// Each file that could not be read, with the key of a middleware or TLS options that need it.
    pub missing_files: BTreeSet<(String, String)>,
    providers: BTreeMap<String, ExportedProviderConfig>,
    on_demand_resolvers: BTreeSet<String>,
    certificate_files: CertificateFiles,
    /// The exported priorities that differ from the routers' own, by key.
    flat_priorities: HashMap<String, i64>,
}

/// The versions of a certificate's two files, by key.
type CertificateFiles = HashMap<String, [Option<FileFingerprint>; 2]>;

impl FragmentExporter {
    /// Exports a state. Blocks on file reads.
    pub fn update(&mut self, state: &ControlPlaneState) {
        let Some(evaluated) = &state.evaluated.0 else { return };
        let mut before = std::mem::take(self);
        let mut files = FileEmbedder::new(&*evaluated.factory);
        files.previous_contents = std::mem::take(&mut before.files);
        self.on_demand_resolvers = state.on_demand_resolvers();
        if before.on_demand_resolvers != self.on_demand_resolvers {
            before = Self::default();
        }
        files.on_demand_resolvers.clone_from(&self.on_demand_resolvers);
        self.providers = group_by_provider(evaluated);
        for (name, provider) in &self.providers {
            for (router, priority) in flat_priorities::compute(&provider.configuration.http.routers)
            {
                self.flat_priorities.insert(fragment_key(name, Kind::Router, router), priority);
            }
            let old = before.providers.remove(name);
            let old = old.filter(|old| old.reuses_addresses == provider.reuses_addresses);
            let mut encoder = Encoder {
                provider,
                files: &mut files,
                before: &before.fragments,
                flat_priorities: &self.flat_priorities,
                old_flat_priorities: &before.flat_priorities,
                fragments: &mut self.fragments,
                missing_files: &mut self.missing_files,
            };
            encoder.add_objects(&old.unwrap_or_default().configuration);
            encoder.add_certificates(&before.certificate_files, &mut self.certificate_files);
            encoder.add_markers();
        }
        // The settings of a plugin that has failed to build name no files.
        for (middleware, source) in &evaluated.compiled.watched_sources {
            if let Some(Cause::Io { path: Some(path), .. }) = source.read_failure() {
                let (name, provider) = split_name(middleware);
                let key = fragment_key(provider, Kind::Middleware, name);
                self.missing_files.insert((path.to_string_lossy().into_owned(), key));
            }
        }
        let declarations = state.static_configuration.plugin_declarations();
        self.router_access = router_access::by_key(evaluated, declarations);
        (self.files, self.file_versions) = (files.contents, files.file_versions);
    }
}

/// Returns the keys of the objects in one source of a provider.
pub fn fragment_keys(provider: &str, source: &Configuration) -> Vec<String> {
    let Configuration { http, tcp, udp, tls } = source;
    let certificates: Vec<String> = tls.certificates.iter().map(certificate_name).collect();
    let mut keys = Vec::new();
    let mut add = |kind, names: &mut dyn Iterator<Item = &String>| {
        keys.extend(names.map(|name| fragment_key(provider, kind, name)));
    };
    add(Kind::Router, &mut http.routers.keys());
    add(Kind::Service, &mut http.services.keys());
    add(Kind::Middleware, &mut http.middlewares.keys());
    add(Kind::ServersTransport, &mut http.servers_transports.keys());
    add(Kind::TcpRouter, &mut tcp.routers.keys());
    add(Kind::TcpService, &mut tcp.services.keys());
    add(Kind::TcpMiddleware, &mut tcp.middlewares.keys());
    add(Kind::TcpServersTransport, &mut tcp.servers_transports.keys());
    add(Kind::UdpRouter, &mut udp.routers.keys());
    add(Kind::UdpService, &mut udp.services.keys());
    add(Kind::TlsOptions, &mut tls.options.keys());
    add(Kind::TlsStore, &mut tls.stores.keys());
    add(Kind::Certificate, &mut certificates.iter());
    keys
}

/// A certificate is named by the hash of its settings, so a renewed file keeps its key.
fn certificate_name(certificate: &CertificateAndStores) -> String {
    let CertificateAndStores { cert_file, key_file, stores } = certificate;
    let settings = [cert_file, key_file].into_iter().chain(stores);
    let hash = settings.fold(0, |seed, setting| XxHash64::oneshot(seed, setting.as_bytes()));
    format!("{hash:016x}")
}

pub(super) fn fragment_key(provider: &str, kind: Kind, name: &str) -> String {
    let [protocol, objects] = section_path(kind);
    [provider, "/", protocol, ".", objects, "/", name].concat()
}

/// Encodes the fragments of one provider.
struct Encoder<'a, 'f> {
    provider: &'a ExportedProviderConfig,
    files: &'a mut FileEmbedder<'f>,
    before: &'a HashMap<String, Bytes>,
    flat_priorities: &'a HashMap<String, i64>,
    old_flat_priorities: &'a HashMap<String, i64>,
    fragments: &'a mut HashMap<String, Bytes>,
    missing_files: &'a mut BTreeSet<(String, String)>,
}

impl Encoder<'_, '_> {
    fn add_objects(&mut self, old: &Configuration) {
        let provider = self.provider;
        let Configuration { http, tcp, udp, tls } = &provider.configuration;
        let routers = self.reuse(Kind::Router, &http.routers, &old.http.routers);
        self.add_all(Kind::Router, routers, |it| &mut it.http.routers);
        let services = self.reuse(Kind::Service, &http.services, &old.http.services);
        self.add_all(Kind::Service, services, |it| &mut it.http.services);
        self.add_all(Kind::Middleware, &http.middlewares, |it| &mut it.http.middlewares);
        let transports = &http.servers_transports;
        self.add_all(Kind::ServersTransport, transports, |it| &mut it.http.servers_transports);
        self.add_all(Kind::TcpRouter, &tcp.routers, |it| &mut it.tcp.routers);
        self.add_all(Kind::TcpService, &tcp.services, |it| &mut it.tcp.services);
        self.add_all(Kind::TcpMiddleware, &tcp.middlewares, |it| &mut it.tcp.middlewares);
        let transports = &tcp.servers_transports;
        self.add_all(Kind::TcpServersTransport, transports, |it| &mut it.tcp.servers_transports);
        self.add_all(Kind::UdpRouter, &udp.routers, |it| &mut it.udp.routers);
        self.add_all(Kind::UdpService, &udp.services, |it| &mut it.udp.services);
        self.add_all(Kind::TlsOptions, &tls.options, |it| &mut it.tls.options);
        self.add_all(Kind::TlsStore, &tls.stores, |it| &mut it.tls.stores);
    }

    /// Keeps the fragments of unchanged objects, and returns the other objects.
    fn reuse<'o, T: PartialEq>(
        &mut self,
        kind: Kind,
        objects: &'o ObjectMap<Arc<T>>,
        old: &ObjectMap<Arc<T>>,
    ) -> Vec<(&'o String, &'o Arc<T>)> {
        let mut changed = Vec::new();
        for (name, object) in objects {
            let key = fragment_key(&self.provider.provider, kind, name);
            let is_same = old.get(name).is_some_and(|it| Arc::ptr_eq(it, object) || it == object)
                && self.flat_priorities.get(&key) == self.old_flat_priorities.get(&key);
            match self.before.get(&key).filter(|_| is_same) {
                Some(content) => _ = self.fragments.insert(key, content.clone()),
                None => changed.push((name, object)),
            }
        }
        changed
    }

    fn add_all<'o, T: Clone + 'o, Map: Extend<(String, T)>>(
        &mut self,
        kind: Kind,
        objects: impl IntoIterator<Item = (&'o String, &'o T)>,
        into: fn(&mut Configuration) -> &mut Map,
    ) {
        for (name, object) in objects {
            let key = fragment_key(&self.provider.provider, kind, name);
            self.files.missing.clear();
            self.add(key, |it| {
                into(&mut it.configuration).extend([(name.clone(), object.clone())])
            });
            if matches!(kind, Kind::Middleware | Kind::TlsOptions) {
                let key = || fragment_key(&self.provider.provider, kind, name);
                self.missing_files.extend(self.files.missing.drain(..).map(|file| (file, key())));
            }
        }
    }

    fn add_certificates(&mut self, old: &CertificateFiles, new: &mut CertificateFiles) {
        let (provider, now, mut order) = (self.provider, SystemTime::now(), String::new());
        for certificate in &provider.configuration.tls.certificates {
            let CertificateAndStores { cert_file, key_file, .. } = certificate;
            let name = certificate_name(certificate);
            order.push_str(&name[..ORDER_PREFIX_BYTES]);
            let key = fragment_key(&provider.provider, Kind::Certificate, &name);
            let versions =
                [cert_file, key_file].map(|it| FileFingerprint::from_path(Path::new(it)));
            if versions.iter().flatten().all(|it| it.is_settled(now)) {
                new.insert(key.clone(), versions);
            }
            match self.before.get(&key).filter(|_| old.get(&key) == Some(&versions)) {
                Some(content) => _ = self.fragments.insert(key, content.clone()),
                None => {
                    self.add(key, |it| it.configuration.tls.certificates.push(certificate.clone()))
                }
            }
        }
        if order.len() > ORDER_PREFIX_BYTES {
            let key = format!("{}/{ORDER_SECTION}/{CERTIFICATES_SECTION}", provider.provider);
            self.fragments.insert(key, order.into());
        }
    }

    fn add_markers(&mut self) {
        let provider = self.provider;
        for kind in ROUTER_KINDS {
            let routers = provider.disabled.entries(kind).map(|(router, _)| router);
            for router in std::collections::BTreeSet::from_iter(routers) {
                let section = section_path(kind).join(".");
                let key = format!("{}/{DISABLED_PREFIX}{section}/{router}", provider.provider);
                let names =
                    ["", CLOSED_SUFFIX, RESTORABLE_SUFFIX].map(|suffix| [router, suffix].concat());
                let is_listed = |name: &&String| {
                    provider.disabled.for_kind(kind).is_some_and(|it| it.contains(*name))
                };
                self.add(key, |part| {
                    names
                        .iter()
                        .filter(is_listed)
                        .for_each(|name| part.disabled.insert(kind, name));
                });
            }
        }
        // Without objects too: then the default TLS options are invalid, and must fail closed.
        if provider.provider == SHARED_PROVIDER {
            self.add(format!("{SHARED_PROVIDER}/provider/"), |_| {});
        }
    }

    fn add(&mut self, key: String, fill: impl FnOnce(&mut ExportedProviderConfig)) {
        let mut part = ExportedProviderConfig {
            provider: self.provider.provider.clone(),
            reuses_addresses: self.provider.reuses_addresses,
            ..ExportedProviderConfig::default()
        };
        fill(&mut part);
        self.files.embed(&mut part.configuration);
        let mut written = encode_providers(&[part]);
        write_explicit_defaults(&mut written);
        detach_optional_fields(&mut written);
        if let Some(priority) = self.flat_priorities.get(&key) {
            substitute_priority(&mut written[0], *priority);
        }
        self.fragments.insert(key, serde_json::to_vec(&written[0]).unwrap_or_default().into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{built_in_services, parse_static_config, provider_update};
    use crate::{
        ExportableEvaluation, FragmentContents, FragmentDecoder, WireFormatVersion,
        decode_providers, evaluate,
    };

    #[test]
    fn incremental_config_export_equals_full_export_after_each_change() {
        let settings = parse_static_config("entryPoints: {web: {address: ':80'}}");
        let (mut exporter, mut decoder) = (FragmentExporter::default(), FragmentDecoder::default());
        let mut check = |rule: &str, [one, two]: [&str; 2]| {
            let text = format!(
                "{{http: {{routers: {{a/b: {{rule: '{rule}', service: s, \
                 respondingTimeouts: {{writeTimeout: 1s}}}}}}, \
                 services: {{s: {{answer: {{status: 200}}}}}}, middlewares: {{m: {{compress: {{}}}}}}}}, \
                 tls: {{certificates: [{{certFile: {one}}}, {{certFile: {two}}}]}}}}"
            );
            let updates = [provider_update("file", &text)];
            let evaluated = Arc::new(evaluate(&settings, &updates, &built_in_services()));
            let evaluated = ExportableEvaluation(Some(evaluated));
            let state = ControlPlaneState { evaluated, ..ControlPlaneState::default() };
            let mut whole = encode_providers(&state.export().providers);
            write_explicit_defaults(&mut whole);
            detach_optional_fields(&mut whole);
            exporter.update(&state);
            let fragments: FragmentContents<'_> =
                exporter.fragments.iter().map(|(key, it)| (key.as_str(), it)).collect();
            assert_eq!(super::super::fragments::assemble_providers(&fragments), whole);
            let format = WireFormatVersion::CURRENT;
            let expected = decode_providers(whole.into(), format, None);
            assert_eq!(decoder.decode(&fragments, format, None), expected);
        };
        check("Path(`/a`)", ["a.pem", "b.pem"]);
        check("Path(`/a`)", ["b.pem", "a.pem"]);
        check("Typo(`/a`)", ["b.pem", "c.pem"]);
        check("Path(`/b`)", ["b.pem", "c.pem"]);
    }
}
