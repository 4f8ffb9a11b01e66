//! Maps `http` and `https`, the usual entry points of Traefik 1, to the configured ones.

use std::collections::{BTreeMap, BTreeSet};

use config::static_config::StaticConfiguration;

/// The entry points that the two names stand for. Both are empty if the names apply as written.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct EntryPointAliases {
    /// All default entry points.
    http: BTreeSet<String>,
    /// Those with TLS. If none has it, a load balancer terminates TLS, and all of them count.
    https: BTreeSet<String>,
}

impl EntryPointAliases {
    pub(crate) fn new(configuration: &StaticConfiguration) -> Self {
        let configured = &configuration.entry_points;
        if configured.contains_key("http") || configured.contains_key("https") {
            return Self::default();
        }
        let http: BTreeSet<String> =
            configuration.default_entry_points().into_iter().map(str::to_owned).collect();
        let mut https = http.clone();
        https.retain(|name| configured.get(name.as_str()).is_some_and(|it| it.http.tls.is_some()));
        if https.is_empty() {
            https.clone_from(&http);
        }
        Self { http, https }
    }

    /// Returns the labels with the names replaced. A label that then names just the default entry
    /// points restricts nothing, and is omitted.
    pub(super) fn resolve(&self, labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
        let mut labels = labels.clone();
        labels.retain(|label, value| {
            if self.http.is_empty() || !label.to_ascii_lowercase().ends_with(LABEL_SUFFIX) {
                return true;
            }
            let names = self.expand(value);
            let restricts = names != self.http;
            *value = Vec::from_iter(names).join(",");
            restricts
        });
        labels
    }

    fn expand(&self, list: &str) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for name in list.split(',').map(str::trim) {
            match name {
                "http" => names.extend(self.http.iter().cloned()),
                "https" => names.extend(self.https.iter().cloned()),
                _ => _ = names.insert(name.to_owned()),
            }
        }
        names
    }
}

const LABEL_SUFFIX: &str = ".frontend.entrypoints";
