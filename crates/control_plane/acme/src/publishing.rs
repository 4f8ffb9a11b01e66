//! Publishes the certificates of all resolvers as dynamic configuration.

use std::rc::Rc;
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::DecodedConfig;
use config::dynamic::CertificateAndStores;
use provider_api::{ConfigFragment, UnmergedProviderConfig};

use crate::certificate_manager::CertificateManager;
use crate::environment::ControlLink;

impl CertificateManager {
    /// `knows_routers` is `false` until the first configuration, which includes this delivery, is
    /// active. A directory cannot tell until then which of its certificates the routers need.
    pub(crate) fn publish(
        &mut self,
        context: &impl ControlLink,
        findings: &[Diagnostic],
        knows_routers: bool,
    ) {
        let mut sources = Vec::new();
        let certificate = |cert_file: &str, key_file: &str, stores: &[&str]| CertificateAndStores {
            cert_file: cert_file.to_owned(),
            key_file: key_file.to_owned(),
            stores: stores.iter().map(|&store| store.to_owned()).collect(),
        };
        let content = |certificates: Vec<CertificateAndStores>| {
            let mut content = DecodedConfig::default();
            content.configuration.tls.certificates = certificates;
            Arc::new(content)
        };
        let mut add = |name: &str, content: &Arc<DecodedConfig>| {
            sources.push(ConfigFragment { name: name.into(), content: Ok(Arc::clone(content)) });
        };
        for resolver in &self.resolvers {
            let issued = match resolver.storage.files() {
                Some(files) if !knows_routers => Rc::from(files.read_all(STARTUP_FILES_MAX)),
                _ => resolver.storage.certificates(&resolver.name),
            };
            let known = self.published.get(&resolver.name);
            if !known.is_some_and(|(known, _)| Rc::ptr_eq(known, &issued)) {
                let served =
                    issued.iter().filter(|it| !self.abandoned.replaced.contains(&it.chain));
                let all = served.map(|it| certificate(&it.chain, &it.key, &[]));
                let content = content(all.collect());
                self.published.insert(resolver.name.clone(), (issued, content));
            }
            add(&resolver.name, &self.published[&resolver.name].1);
        }
        let answers = self.alpn_certificates.snapshot();
        let others = self
            .replicator
            .iter()
            .flat_map(|replicator| replicator.peer_alpn_certificates.values());
        let answers = answers.values().chain(others);
        let answers = answers.map(|(chain, key)| certificate(chain, key, &["acme-tls/1"]));
        add("challenges", &content(answers.collect()));
        context.publish(UnmergedProviderConfig {
            sources,
            diagnostics: findings.to_vec(),
            ..UnmergedProviderConfig::default()
        });
    }
}

/// Loading a larger directory would delay the start. Most of its certificates load on demand.
const STARTUP_FILES_MAX: usize = 1000;
