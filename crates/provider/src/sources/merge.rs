//! All sources' objects in one update.

use std::collections::HashSet;
use std::sync::Arc;

use config::Diagnostic;
use config::decode_dynamic::{DynamicDecoded, Kind, Rejected};
use config::dynamic::Configuration;

use super::Known;
use super::patch::Merged;
use super::replicas::add_servers;
use crate::provider::SameNames;
use crate::update::Update;

/// Makes an update of sources, in their order.
pub(super) fn merge(sources: &[Known], same_names: SameNames) -> Merged {
    let reuses_addresses = same_names != SameNames::Conflict;
    let update = Update { reuses_addresses, same_names, ..Update::new("".into()) };
    let (unreadable, shared) = (HashSet::new(), HashSet::new());
    let mut merging = Merging { update, unreadable, shared, same_names };
    for source in sources {
        merging.add(source);
    }
    Merged { update: merging.update, shared: merging.shared }
}

struct Merging<'a> {
    /// What the sources so far say.
    update: Update,
    /// Their rejected objects.
    unreadable: HashSet<(Kind, &'a str)>,
    shared: HashSet<(Kind, String)>,
    same_names: SameNames,
}

impl<'a> Merging<'a> {
    fn add(&mut self, source: &'a Known) {
        self.update.diagnostics.extend(source.problem.clone());
        let Some(content) = &source.good else { return };
        self.update.has_last_good |= source.problem.is_some();
        self.update.diagnostics.extend(content.diagnostics.iter().cloned());
        for rejected in content.rejected.iter().chain(&source.hidden) {
            self.reject(rejected, content);
        }
        // Certificates have no names; all of them count.
        let certificates = &content.configuration.tls.certificates;
        if self.update.places.sources.is_empty() && self.unreadable.is_empty() {
            // One source alone is the common case, and this is the fastest way.
            self.update.configuration = content.configuration.clone();
        } else {
            self.objects(content);
            self.update.configuration.tls.certificates.extend_from_slice(certificates);
        }
        let places = content.certificate_places().into_iter().map(Some);
        let places = places.chain(std::iter::repeat(None)).take(certificates.len());
        self.update.places.certificates.extend(places);
        self.update.places.sources.push(Arc::clone(content));
    }

    fn reject(&mut self, rejected: &'a Rejected, content: &DynamicDecoded) {
        let Rejected { kind, name, .. } = rejected;
        if *kind != Kind::Certificate {
            self.shared.insert((*kind, name.clone()));
            if self.is_taken(*kind, name) {
                if self.same_names == SameNames::Conflict {
                    self.warn_of_conflict(*kind, name, content);
                }
                return;
            }
            self.unreadable.insert((*kind, name));
        }
        self.update.rejected.push(rejected.clone());
    }

    fn objects(&mut self, content: &DynamicDecoded) {
        let from = &content.configuration;
        for kind in Kind::ALL {
            for name in from.names(kind) {
                if !self.is_taken(kind, name) {
                    self.update.configuration.copy(from, kind, name);
                    continue;
                }
                self.shared.insert((kind, name.clone()));
                if !self.is_replica(kind, name, from) {
                    self.warn_of_conflict(kind, name, content);
                }
            }
        }
    }

    /// Tells whether a source before has an object of this name, readable or not.
    fn is_taken(&self, kind: Kind, name: &str) -> bool {
        self.unreadable.contains(&(kind, name)) || self.update.configuration.has(kind, name)
    }

    /// Tells whether an object that is there already stands for this one, too. Its servers are added
    /// then.
    fn is_replica(&mut self, kind: Kind, name: &str, from: &Configuration) -> bool {
        let into = &mut self.update.configuration;
        match self.same_names {
            SameNames::Conflict => false,
            SameNames::Equals => into.has_same(from, kind, name),
            SameNames::Replicas => {
                into.has_same(from, kind, name) || add_servers(into, from, kind, name)
            }
        }
    }

    /// Says that another source has a name already.
    fn warn_of_conflict(&mut self, kind: Kind, name: &str, content: &DynamicDecoded) {
        let elsewhere = match self.update.places.find(kind, name, "") {
            Some(place) => format!("is already defined at {place}; that one is used, this one not"),
            None => "is already defined elsewhere; that one is used, this one not".to_owned(),
        };
        let diagnostic = Diagnostic::warning("duplicate-name", elsewhere)
            .about(format!("{kind} {name:?}"))
            .at(content.place(kind, name, ""));
        self.update.diagnostics.push(diagnostic);
    }
}
