//! Keeps the certificates that data nodes need, although this node's resolvers do not have them.

use std::collections::BTreeSet;

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::host_limit::patterns_overlap;

use super::commit::Commit;
use super::output::{LOCAL_CA_PROVIDER, SourceKind, object_kind, split_object_key};
use super::tree::ConfigObject;

/// A certificate from a resolver.
struct Leaf {
    key: String,
    names: BTreeSet<String>,
    /// A common name.
    issuer: String,
    not_after: i64,
}

impl Leaf {
    fn parse(key: &str, object: Option<&ConfigObject>) -> Option<Self> {
        let settings = object?.decode()?.tls.certificates.pop()?;
        // Any other value would be read as a path.
        [&settings.cert_file, &settings.key_file]
            .iter()
            .all(|it| it.contains("-----BEGIN"))
            .then_some(())?;
        let certificate = tls::Certificate::load(&settings.cert_file, &settings.key_file).ok()?;
        let info = certificate.info();
        Some(Self {
            key: key.to_owned(),
            names: info.server_names.iter().cloned().collect(),
            issuer: info.issuer_name.common_name.clone(),
            not_after: info.not_after,
        })
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.names.iter().any(|name| other.names.iter().any(|it| patterns_overlap(name, it)))
    }
}

impl Commit<'_> {
    /// A certificate stays while the head has a router for it that this node lacks.
    pub(super) fn keep_certificates_in_use(&mut self) {
        let changed =
            self.writes.keys().filter(|key| SourceKind::of_key(key) == SourceKind::Resolver);
        let (removed, added): (Vec<_>, Vec<_>) = changed.partition(|key| self.own(key).is_none());
        let routers = self.checkout.divergences.keys().filter(|key| {
            !removed.is_empty() && matches!(object_kind(key), Some(Kind::Router | Kind::TcpRouter))
        });
        let routers = routers.filter_map(|key| self.head.object(key));
        let texts: Vec<_> =
            routers.map(|it| String::from_utf8_lossy(it.content()).to_lowercase()).collect();
        if texts.is_empty() {
            return;
        }
        let renewed = added.iter().filter_map(|key| Leaf::parse(key, self.own(key)));
        let renewed: BTreeSet<String> = renewed.flat_map(|leaf| leaf.names).collect();
        let is_routed =
            |name: &String| texts.iter().any(|it| it.contains(name.trim_start_matches('*')));
        let removed = removed.iter().filter_map(|key| Leaf::parse(key, self.head.object(key)));
        let kept: Vec<_> =
            removed.filter(|it| it.names.difference(&renewed).any(is_routed)).collect();
        kept.iter().for_each(|leaf| self.keep_head(&leaf.key));
    }

    /// A valid certificate from a root that clients trust is not replaced by one from another root.
    /// A root that this node does not know may have been exported.
    pub(super) fn keep_trusted_roots(&mut self) {
        let is_local = |key: &&str| split_object_key(key).0 == LOCAL_CA_PROVIDER;
        let mut differing = self.writes.keys().chain(self.checkout.divergences.keys());
        if !differing.any(|key| is_local(&key.as_str())) {
            return;
        }
        let (head, output) = (self.head, self.output);
        let keys =
            head.objects().map(|(key, _)| key).chain(output.objects.keys().map(String::as_str));
        let keys: BTreeSet<&str> = keys.filter(is_local).collect();
        let leaves =
            keys.iter().filter_map(|key| Leaf::parse(key, head.object(key).or(self.own(key))));
        let (mut trusted, others): (Vec<_>, Vec<_>) =
            leaves.partition(|leaf| output.local_roots.get(&leaf.issuer) != Some(&false));
        trusted.retain(|leaf| leaf.not_after > output.read_at && head.object(&leaf.key).is_some());
        for leaf in &trusted {
            for rival in others.iter().filter(|other| other.overlaps(leaf)) {
                // A graft may have added it already.
                self.substitute(&rival.key, None);
                if self.own(&rival.key).is_some() {
                    self.keep_head(&leaf.key);
                }
            }
        }
    }
}
