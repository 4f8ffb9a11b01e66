//! Exports the active configuration, with the files that it references.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use config::decode_dynamic::ConfigObjectKind;
use config::dynamic::{
    ClientAuth, Configuration, InlinableFile, Middleware, RouterTls, TlsCertificate, TlsOptions,
};
use config::secret_resource_refs::{Account, DEFAULT_GEOIP_DATABASE, FilePath, LocalResource};
use config::users_file::{UsersFileFormat, user_lines};
use exchange::{MiddlewareFactory, WatchedPath};
use routing::split_name;
use static_files::page_file;

use super::flat_priorities::{lower_generated_names, with_flat_claims};
use super::{
    CLOSED_SUFFIX, ExportedConfig, ExportedFileVersions, ExportedProviderConfig, RESTORABLE_SUFFIX,
    SHARED_PROVIDER, export_key,
};
use crate::ControlPlaneState;
use crate::aggregate::{DEFAULT_TLS_NAME, INTERNAL_PROVIDER};
use crate::evaluate::EvaluatedConfig;

impl ControlPlaneState {
    /// Exports the active configuration by provider, with the contents of referenced files. Last
    /// known good versions replace broken objects. Blocks on file reads.
    pub fn export(&self) -> ExportedConfig {
        let Some(evaluated) = &self.evaluated.0 else { return ExportedConfig::default() };
        let mut files = FileEmbedder {
            on_demand_resolvers: self.on_demand_resolvers(),
            ..FileEmbedder::new(&*evaluated.factory)
        };
        let mut providers = group_by_provider(evaluated);
        providers.values_mut().for_each(|given| files.embed(&mut given.configuration));
        let FileEmbedder { file_versions, contents, .. } = files;
        ExportedConfig {
            providers: providers.into_values().collect(),
            files: contents,
            file_versions,
        }
    }

    /// Returns the names of the resolvers with on-demand TLS.
    pub fn on_demand_resolvers(&self) -> BTreeSet<String> {
        let resolvers = self.static_configuration.certificates_resolvers.iter();
        resolvers.filter(|(_, it)| it.is_on_demand()).map(|(name, _)| name.clone()).collect()
    }
}

pub(crate) fn group_by_provider(
    evaluated: &EvaluatedConfig,
) -> BTreeMap<String, ExportedProviderConfig> {
    let merged = evaluated.merged();
    let Configuration { http, tcp, udp, tls } = &merged.configuration;
    let mut all = BTreeMap::new();
    // Export routers as configured, without entry point defaults.
    let mut routers = with_flat_claims(evaluated);
    lower_generated_names(&mut routers);
    distribute_objects(&mut all, &routers, |it| &mut it.http.routers);
    distribute_objects(&mut all, &http.services, |it| &mut it.http.services);
    distribute_objects(&mut all, &http.middlewares, |it| &mut it.http.middlewares);
    for (qualified, _) in http.middlewares.iter().filter(|(_, it)| it.plugin_name().is_some()) {
        // A plugin section's meaning depends on this node's static configuration. So do Wasm
        // modules, which the data node must have too.
        let built = evaluated.compiled.plugin_settings(qualified).filter(|it| !it.is_wasm());
        if let (Some(built), Some((name, provider))) = (built, qualified.rsplit_once('@'))
            && let Some(given) = all.get_mut(provider)
        {
            given.configuration.http.middlewares.insert(name.to_owned(), Arc::clone(built));
        }
    }
    distribute_objects(&mut all, &http.servers_transports, |it| &mut it.http.servers_transports);
    distribute_objects(&mut all, &tcp.routers, |it| &mut it.tcp.routers);
    distribute_objects(&mut all, &tcp.services, |it| &mut it.tcp.services);
    distribute_objects(&mut all, &tcp.middlewares, |it| &mut it.tcp.middlewares);
    distribute_objects(&mut all, &tcp.servers_transports, |it| &mut it.tcp.servers_transports);
    distribute_objects(&mut all, &udp.routers, |it| &mut it.udp.routers);
    distribute_objects(&mut all, &udp.services, |it| &mut it.udp.services);
    distribute_objects(&mut all, &tls.options, |it| &mut it.tls.options);
    distribute_objects(&mut all, &tls.stores, |it| &mut it.tls.stores);
    for ((provider, _), certificate) in merged.certificate_origins.iter().zip(&tls.certificates) {
        let given = all.entry(provider.to_string()).or_default();
        given.configuration.tls.certificates.push(certificate.clone());
    }
    // The shared `default` objects have unqualified names, so any provider can carry them.
    let shared = all.entry(SHARED_PROVIDER.to_owned()).or_default();
    let defaults = tls.options.get_key_value(DEFAULT_TLS_NAME);
    shared.configuration.tls.options.extend(defaults.map(|(it, to)| (it.clone(), to.clone())));
    let defaults = tls.stores.get_key_value(DEFAULT_TLS_NAME);
    shared.configuration.tls.stores.extend(defaults.map(|(it, to)| (it.clone(), to.clone())));
    // A data node trusts what it gets, and would also get the secrets that these name.
    for (name, provider) in merged.denied_middlewares.keys().map(|name| split_name(name)) {
        let objects = &mut all.entry(provider.to_owned()).or_default().configuration;
        insert_invalid(objects, ConfigObjectKind::Middleware, name.to_owned());
    }
    for id in &evaluated.unparsable_checks {
        let (name, provider) = id.name.rsplit_once('@').unwrap_or((&id.name, SHARED_PROVIDER));
        let objects = &mut all.entry(provider.to_owned()).or_default().configuration;
        insert_invalid(objects, id.kind, name.to_owned());
    }
    for id in evaluated.broken_objects() {
        let (name, provider) = split_name(&id.name);
        let Some(given) = all.get_mut(provider) else { continue };
        // A data node cannot judge a last known good version against text that it does not get.
        let is_unreadable = merged.router(id).is_some_and(|router| router.is_unreadable);
        let must_stay_closed =
            is_unreadable || evaluated.closed_routers.contains(id) || evaluated.is_reassigned(id);
        let suffixes: &[&str] = match (must_stay_closed, evaluated.closed_routes.contains(id)) {
            (true, _) => &[CLOSED_SUFFIX],
            (false, true) => &[CLOSED_SUFFIX, RESTORABLE_SUFFIX],
            (false, false) => &[""],
        };
        suffixes.iter().for_each(|suffix| given.disabled.insert(id.kind, &[name, suffix].concat()));
    }
    for (provider, given) in &mut all {
        given.reuses_addresses = merged.reuses_addresses(provider);
        given.provider.clone_from(provider);
    }
    all
}

/// Stands for an object with access control that failed to parse. No release can build it. If it were
/// absent, the cluster could take that for a lost file, and keep the last version.
fn insert_invalid(objects: &mut Configuration, kind: ConfigObjectKind, name: String) {
    let Configuration { http, tcp, tls, .. } = objects;
    match kind {
        ConfigObjectKind::Middleware => _ = http.middlewares.insert(name, Arc::default()),
        ConfigObjectKind::Service => _ = http.services.insert(name, Arc::default()),
        ConfigObjectKind::TcpMiddleware => _ = tcp.middlewares.insert(name, Default::default()),
        ConfigObjectKind::TlsOptions => {
            // An unreadable revocation list is never rolled back.
            let client_auth = ClientAuth {
                client_auth_type: "RequireAndVerifyClientCert".to_owned(),
                ca_files: Vec::new(),
                crl_files: vec![format!("-----BEGIN {REVOCATION_LIST}-----")],
            };
            tls.options.insert(name, TlsOptions { client_auth, ..TlsOptions::default() });
        }
        _ => {}
    }
}

fn distribute_objects<'a, T: Clone + 'a, Map: Extend<(String, T)>>(
    all: &mut BTreeMap<String, ExportedProviderConfig>,
    from: impl IntoIterator<Item = (&'a String, &'a T)>,
    into: fn(&mut Configuration) -> &mut Map,
) {
    for (qualified, object) in from {
        let Some((name, provider)) = qualified.rsplit_once('@') else { continue };
        if provider != INTERNAL_PROVIDER {
            let given = all.entry(provider.to_owned()).or_default();
            into(&mut given.configuration).extend([(name.to_owned(), object.clone())]);
        }
    }
}

/// Collects the contents of referenced files. Certificates and user lists are inlined.
pub(super) struct FileEmbedder<'a> {
    factory: &'a dyn MiddlewareFactory,
    pub(super) file_versions: ExportedFileVersions,
    pub(super) contents: BTreeMap<String, Bytes>,
    /// The `contents` of the previous export.
    pub(super) previous_contents: BTreeMap<String, Bytes>,
    /// The files that could not be read.
    pub(super) missing: Vec<String>,
    /// On-demand TLS resolvers, whose certificates a data node fetches when a client connects.
    pub(super) on_demand_resolvers: BTreeSet<String>,
}

impl<'a> FileEmbedder<'a> {
    pub(super) fn new(factory: &'a dyn MiddlewareFactory) -> Self {
        Self {
            factory,
            file_versions: ExportedFileVersions::default(),
            contents: BTreeMap::new(),
            previous_contents: BTreeMap::new(),
            missing: Vec::new(),
            on_demand_resolvers: BTreeSet::new(),
        }
    }

    pub(super) fn embed(&mut self, configuration: &mut Configuration) {
        let Configuration { http, tcp, udp: _, tls } = configuration;
        let polled_count = self.file_versions.0.len();
        for certificate in &mut tls.certificates {
            self.inline_key_pair(&mut certificate.cert_file, &mut certificate.key_file);
        }
        self.file_versions.0.truncate(polled_count);
        let defaults = tls.stores.values_mut().filter_map(|it| it.default_certificate.as_mut());
        defaults.for_each(|pair| self.inline_key_pair(&mut pair.cert_file, &mut pair.key_file));
        let authorities = tls.options.values_mut().flat_map(|it| &mut it.client_auth.ca_files);
        authorities.for_each(|file| self.inline_pem(file, CERTIFICATE));
        let lists = tls.options.values_mut().flat_map(|it| &mut it.client_auth.crl_files);
        lists.for_each(|file| self.inline_pem(file, REVOCATION_LIST));
        for transport in http.servers_transports.values_mut() {
            transport.root_cas.iter_mut().for_each(|file| self.inline_pem(file, CERTIFICATE));
            self.inline_key_pairs(&mut transport.certificates);
        }
        for tls in tcp.servers_transports.values_mut().filter_map(|it| it.tls.as_mut()) {
            tls.root_cas.iter_mut().for_each(|file| self.inline_pem(file, CERTIFICATE));
            self.inline_key_pairs(&mut tls.certificates);
        }
        for middleware in http.middlewares.values_mut() {
            self.embed_middleware(middleware);
        }
        // Other resolvers order their certificates on the control node.
        let is_elsewhere = |tls: &RouterTls| !self.on_demand_resolvers.contains(&tls.cert_resolver);
        let routers = http.routers.values_mut();
        let routers = routers.filter(|it| it.tls.as_ref().is_some_and(is_elsewhere));
        for tls in routers.filter_map(|router| Arc::make_mut(router).tls.as_mut()) {
            tls.cert_resolver.clear();
        }
        for tls in tcp.routers.values_mut().filter_map(|router| router.tls.as_mut()) {
            tls.cert_resolver.clear();
        }
    }

    fn embed_middleware(&mut self, middleware: &mut Arc<Middleware>) {
        self.inline_middleware_files(middleware);
        self.withhold_protected_pages(middleware);
        middleware.visit_references(&mut |reference| {
            let (Some(name), Some(outside)) = (export_key(&reference), reference.local_resource())
            else {
                return;
            };
            let content = match outside {
                LocalResource::Variable(variable) => std::env::var(variable).ok().map(Bytes::from),
                LocalResource::Database(file) if Path::new(file).is_dir() => {
                    self.read_content(&Path::new(file).join(DEFAULT_GEOIP_DATABASE))
                }
                LocalResource::Rules(folder) => self.bundle_rules(folder),
                _ => self.read_content(Path::new(&name)),
            };
            self.contents.extend(content.map(|content| (name, content)));
        });
    }

    /// Makes a protected page a missing one, because other nodes trust their copy of a page.
    fn withhold_protected_pages(&mut self, middleware: &mut Arc<Middleware>) {
        let changed = middleware.visit_references(&mut |mut reference| {
            if let Some(LocalResource::File(file)) = reference.local_resource()
                && page_file::is_page_option(reference.path)
                && page_file::is_protected(Path::new(file))
            {
                self.file_versions.record(Path::new(file));
                reference.set_file(WITHHELD_PAGE);
            }
        });
        if let Some(changed) = changed {
            *middleware = Arc::new(changed);
        }
    }

    /// Bundles all files of a rules directory into one. If they have vanished, this node keeps its
    /// last good rules, so data nodes keep their bundle.
    fn bundle_rules(&mut self, dir: &str) -> Option<Bytes> {
        let files = WatchedPath::Folder(dir.into()).paths_to_watch();
        files.into_iter().for_each(|file| self.file_versions.record(&file));
        self.factory.bundle_waf_rules(dir).or_else(|| self.previous_contents.get(dir).cloned())
    }

    fn read_content(&mut self, file: &Path) -> Option<Bytes> {
        self.file_versions.record(file);
        let content = WatchedPath::File(file.to_owned()).read_content();
        content.inspect_err(|_| self.missing.push(file.to_string_lossy().into_owned())).ok()
    }

    fn inline_middleware_files(&mut self, middleware: &mut Arc<Middleware>) {
        if !middleware.has_inlinable_files() {
            return;
        }
        Arc::make_mut(middleware).visit_inlinable_files(&mut |option| {
            let (text, label) = match option {
                InlinableFile::Users { file, users, format } => {
                    return self.inline_users(file, users, format);
                }
                InlinableFile::Certificate(text) => (text, CERTIFICATE),
                InlinableFile::PrivateKey(text) => (text, PRIVATE_KEY),
            };
            let mut read = text.to_string();
            self.inline_pem(&mut read, label);
            *text = read.into();
        });
    }

    fn inline_key_pairs(&mut self, pairs: &mut [TlsCertificate]) {
        pairs
            .iter_mut()
            .for_each(|pair| self.inline_key_pair(&mut pair.cert_file, &mut pair.key_file));
    }

    fn inline_key_pair(&mut self, certificate: &mut String, key: &mut String) {
        self.inline_pem(certificate, CERTIFICATE);
        self.inline_pem(key, PRIVATE_KEY);
    }

    /// Inlines a file as PEM. `label` is the PEM label for a DER file.
    fn inline_pem(&mut self, file: &mut String, label: &str) {
        if file.is_empty() || file.contains("-----BEGIN") {
            return;
        }
        if let Ok(bytes) = self.read_file(file) {
            *file = String::from_utf8(bytes)
                .unwrap_or_else(|error| tls::encode_pem(label, error.as_bytes()));
        }
    }

    /// Lists the users as the middleware loads them: it skips invalid lines on a reload, and the last
    /// entry for a name wins, so `users` follows the file.
    fn inline_users(
        &mut self,
        file: &mut FilePath,
        users: &mut Vec<Account>,
        format: UsersFileFormat,
    ) {
        if file.is_empty() {
            return;
        }
        if let Ok(bytes) = self.read_file(file) {
            let lines = user_lines(bytes);
            let accounts = lines.iter().filter_map(|(_, line)| format.account(line));
            *users = accounts.map(Account::from).chain(users.drain(..)).collect();
            *file = FilePath::default();
        }
    }

    fn read_file(&mut self, file: &str) -> io::Result<Vec<u8>> {
        self.file_versions.record(Path::new(file));
        fs::read(file).inspect_err(|_| self.missing.push(file.to_owned()))
    }
}

/// A path that no node can open.
const WITHHELD_PAGE: &str = "/dev/null/protected-file";

const CERTIFICATE: &str = "CERTIFICATE";

const REVOCATION_LIST: &str = "X509 CRL";

const PRIVATE_KEY: &str = "PRIVATE KEY";

#[cfg(test)]
mod tests {
    use config::dynamic::{BasicAuth, CertificateAndStores};
    use provider_api::MergedProviderConfig;
    use registry::MiddlewareAndServiceFactory;
    use testkit::temp_dir::TempDir;

    use super::*;
    use crate::evaluate::evaluate_next;
    use crate::remote_configuration::{WireFormatVersion, decode_providers, encode_providers};
    use crate::testing::{built_in_services, parse_static_config, provider_update};

    #[test]
    fn export_inlines_referenced_files() {
        let directory = TempDir::create("given").expect("a folder");
        let file = |name: &str, text: &[u8]| {
            let path = directory.0.join(name);
            fs::write(&path, text).expect("a file");
            path.display().to_string()
        };
        let mut configuration = Configuration::default();
        configuration.tls.certificates.push(CertificateAndStores {
            cert_file: file("a.pem", b"-----BEGIN CERTIFICATE-----\nAA==\n"),
            key_file: file("a.key", &[0x30, 0x82, 0xff]),
            stores: Vec::new(),
        });
        let users_file = file("users", b"\xef\xbb\xbf# staff\r\nann:x\r\n\r\n");
        let users = vec!["bob:y".into()];
        let auth = BasicAuth { users, users_file: users_file.into(), ..Default::default() };
        let auth = Middleware { basic_auth: Some(auth), ..Middleware::default() };
        configuration.http.middlewares.insert("auth".to_owned(), auth.into());
        let mut files = FileEmbedder::new(&MiddlewareAndServiceFactory);
        files.embed(&mut configuration);

        let certificate = &configuration.tls.certificates[0];
        assert!(certificate.cert_file.starts_with("-----BEGIN CERTIFICATE-----"));
        assert_eq!(
            certificate.key_file,
            "-----BEGIN PRIVATE KEY-----\nMIL/\n-----END PRIVATE KEY-----\n"
        );
        let auth = configuration.http.middlewares["auth"].basic_auth.as_ref().expect("users");
        assert_eq!(
            (&auth.users[..], &*auth.users_file),
            (&["ann:x", "bob:y"].map(Account::from)[..], "")
        );
        assert_eq!(files.file_versions.0.len(), 1);
        // Nothing is lost on the way.
        let given = ExportedProviderConfig {
            provider: "file".to_owned(),
            configuration,
            ..ExportedProviderConfig::default()
        };
        let given = vec![given];
        let read =
            decode_providers(encode_providers(&given).into(), WireFormatVersion::CURRENT, None);
        assert_eq!(read, Ok(given));
    }

    #[test]
    fn replaced_file_outdates_the_export_even_with_the_same_modification_time() {
        let directory = TempDir::create("replaced").expect("a folder");
        let write = |name: &str, text: &str| {
            let path = directory.0.join(name);
            fs::write(&path, text).expect("a file");
            let file = fs::File::options().write(true).open(&path).expect("the file");
            file.set_modified(std::time::UNIX_EPOCH).expect("a time");
            path
        };
        let users = write("users", "ann:x\nbob:y");
        let mut files = FileEmbedder::new(&MiddlewareAndServiceFactory);
        assert!(files.read_content(&users).is_some());
        assert!(files.file_versions.are_current());
        fs::rename(write("next", "ann:x"), &users).expect("a new version");
        assert!(!files.file_versions.are_current());
    }

    #[test]
    fn users_file_is_exported_as_the_middleware_reads_it() {
        let directory = TempDir::create("users").expect("a folder");
        let check = |format, content: &[u8], expected: &[&str]| {
            let path = directory.0.join("users");
            fs::write(&path, content).expect("a file");
            let mut file = FilePath::from(path.display().to_string());
            let mut users = Vec::new();
            FileEmbedder::new(&MiddlewareAndServiceFactory)
                .inline_users(&mut file, &mut users, format);
            assert_eq!(users.into_iter().map(String::from).collect::<Vec<_>>(), expected);
        };
        check(UsersFileFormat::Htpasswd, b"ann:x:Ann Lee\ncarl\nbob:y", &["ann:x", "bob:y"]);
        check(UsersFileFormat::Htpasswd, b"\xff\xfea\0:\0x\0", &["a:x"]);
        check(UsersFileFormat::Htdigest, b"ann:realm:x\nbob:y", &["ann:realm:x"]);
    }

    #[test]
    fn invalid_default_tls_options_are_not_reset_on_data_nodes() {
        let static_configuration = parse_static_config("entryPoints: {web: {address: ':80'}}");
        let evaluate = |updates: &[MergedProviderConfig], before: Option<&EvaluatedConfig>| {
            let updates: Vec<&MergedProviderConfig> = updates.iter().collect();
            evaluate_next(&static_configuration, &updates, &built_in_services(), before, None, 1)
        };
        // What a data node has of a control node with this file.
        let follow = |text: &str, before: Option<&EvaluatedConfig>| {
            let given =
                group_by_provider(&evaluate(&[provider_update("file", text)], None)).into_values();
            let written = encode_providers(&given.collect::<Vec<_>>());
            let given = decode_providers(written.into(), WireFormatVersion::CURRENT, None)
                .expect("the same");
            let updates: Vec<MergedProviderConfig> =
                given.iter().map(ExportedProviderConfig::to_update).collect();
            evaluate(&updates, before)
        };
        let options = |evaluated: &EvaluatedConfig| {
            evaluated.configuration().tls.options.get(DEFAULT_TLS_NAME).cloned()
        };
        let unreadable = "tls: {options: {default: {minVersoin: x}}}";
        assert_eq!(options(&follow("{}", None)), Some(TlsOptions::default()));
        assert_eq!(options(&follow(unreadable, None)), None);
        let good = follow("tls: {options: {default: {minVersion: VersionTLS13}}}", None);
        assert!(options(&good).is_some_and(|options| options.min_version == "VersionTLS13"));
        assert_eq!(options(&follow(unreadable, Some(&good))), options(&good));
        let closed = follow("tls: {options: {default: {clientAuht: {}}}}", Some(&good));
        assert!(options(&closed).is_some_and(|options| options.client_auth.is_required()));
    }
}
