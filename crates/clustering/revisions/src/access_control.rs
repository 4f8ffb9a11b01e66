//! Decides whether the loss of an edit may have discarded access control.

use std::collections::{BTreeMap, BTreeSet};

use config::decode_dynamic::ConfigObjectKind as Kind;
use config::dynamic::{AccessRestriction, Configuration};

use crate::references::{ObjectId, decode, list_objects, references};
use crate::repository::Repository;
use crate::revision::Edit;

impl Repository {
    /// Returns `true` if an edit writes an object that restricts access, or that refers to one.
    /// `active` has the configuration of each provider. What cannot be read counts as a restriction.
    pub fn writes_access_control(
        &self,
        edit: &Edit,
        active: &BTreeMap<&str, &Configuration>,
    ) -> bool {
        let mut written = Vec::new();
        let mut pending: Vec<ObjectId> = Vec::new();
        for (file, change) in &edit.changes {
            let read = |hash: &String| Some(decode(file, &self.text(hash)?).configuration);
            let Some((before, after)) = read(&change.before).zip(read(&change.after)) else {
                return true;
            };
            let objects = list_objects(&after).into_iter();
            pending.extend(
                objects.filter(|(kind, name)| !after.has_equal_object(&before, *kind, name)),
            );
            written.push(after);
        }
        let mut visited = BTreeSet::new();
        while let Some((kind, qualified)) = pending.pop() {
            let (name, provider) = qualified.rsplit_once('@').unwrap_or((&qualified, "file"));
            let own = written.iter().filter(|_| provider == "file");
            let mut sources = own.chain(active.get(provider).copied());
            let source = sources.find(|source| source.contains(kind, name));
            if restricts_access(source, kind, name) {
                return true;
            }
            let targets = source.map(|source| references(source, kind, name)).unwrap_or_default();
            for (kind, target) in targets {
                let target =
                    if target.contains('@') { target } else { format!("{target}@{provider}") };
                if visited.insert((kind, target.clone())) {
                    pending.push((kind, target));
                }
            }
        }
        false
    }
}

fn restricts_access(source: Option<&Configuration>, kind: Kind, name: &str) -> bool {
    let is_open = |restriction| restriction == AccessRestriction::AllClients;
    match kind {
        Kind::Middleware => source
            .and_then(|source| source.http.middlewares.get(name))
            .is_none_or(|middleware| !is_open(middleware.access_restriction())),
        Kind::TcpMiddleware => source
            .and_then(|source| source.tcp.middlewares.get(name))
            .is_none_or(|middleware| !is_open(middleware.access_restriction())),
        Kind::TlsOptions => source
            .and_then(|source| source.tls.options.get(name))
            .is_none_or(|options| options.client_auth.is_required()),
        // Its directives are opaque here.
        Kind::Service => source
            .and_then(|source| source.http.services.get(name))
            .is_some_and(|service| service.nginx.is_some()),
        _ => false,
    }
}
